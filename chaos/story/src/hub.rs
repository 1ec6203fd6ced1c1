//! The hub processes, with a client for their API and a way to run the CLI against them.

use std::{
    fs,
    path::PathBuf,
    process::{Command, Output, Stdio},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use reqwest::{Certificate, Client, Method};
use serde_json::Value;
use windlass_test_host::{Process, Programs, START_DEADLINE, Workdir, free_port, wait_until};

use crate::views::{items, text};

pub(crate) const APPLICATIONS: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applications";
pub(crate) const ROLLOUTS: &str = "/apis/windlass.io/v1alpha1/namespaces/argocd/rollouts";
pub(crate) const CLUSTERS: &str = "/apis/windlass.io/v1alpha1/clusters";

/// The time after which a request or a command counts as hanging. Commands that wait get shorter timeouts of their own.
const HANG_DEADLINE: Duration = Duration::from_secs(120);

/// The hubs. All requests of the story go to the first one.
#[derive(Debug)]
pub(crate) struct Hub {
    /// The process and the address of each hub.
    pub(crate) members: Vec<(Process, String)>,
    pub(crate) address: String,
    client: Client,
    token: String,
    cli: PathBuf,
    home: PathBuf,
}

/// The configuration file and the addresses of a hub.
struct HubSettings {
    config: PathBuf,
    address: String,
    peer_address: String,
}

impl HubSettings {
    fn write(directory: &Workdir, name: &str) -> Result<Self> {
        let (address, peer_address) = (format!("127.0.0.1:{}", free_port()?), format!("127.0.0.1:{}", free_port()?));
        let (data, key) = (directory.join(name), directory.join("operator.key"));
        let settings = format!(
            "data = {data:?}\noperator_key_file = {key:?}\nlisten_agents = {address:?}\nlisten_api = {address:?}\n\
             advertise = [{address:?}]\nlisten_peers = {peer_address:?}\nadvertise_peers = {peer_address:?}\n\
             agent_silence_seconds = 20\n[git]\npoll_seconds = 1\njitter_seconds = 0\n"
        );
        Ok(Self { config: directory.write(format!("{name}.toml"), settings)?, address, peer_address })
    }
}

impl Hub {
    pub(crate) async fn start(programs: &Programs, directory: &Workdir, count: usize) -> Result<Self> {
        let (first, program) = (HubSettings::write(directory, "hub")?, programs.path("windlass-hub")?);
        let command = |settings: &HubSettings, arguments: &[&str]| {
            let mut command = Command::new(&program);
            command.args(arguments).arg("--config").arg(&settings.config).env("HOME", directory.path());
            command
        };
        let run = |subcommand: &str| {
            let result = command(&first, &[subcommand]).output().context("failed to run windlass-hub")?;
            let errors = String::from_utf8_lossy(&result.stderr);
            ensure!(result.status.success(), "windlass-hub {subcommand} failed: {errors}");
            Ok(String::from_utf8_lossy(&result.stdout).into_owned())
        };
        run("init")?;
        let members =
            vec![(Process::start("hub", directory.path(), command(&first, &["serve"]))?, first.address.clone())];
        let kubeconfig = wait_until(START_DEADLINE, "the hub's kubeconfig", async || {
            Ok(Some(fs::read_to_string(directory.join("hub/admin.kubeconfig"))?))
        })
        .await?;
        let field = |name: &str| {
            let value = kubeconfig.lines().find_map(|line| line.trim().strip_prefix(name));
            value.map(str::trim).with_context(|| format!("the hub's kubeconfig has no {name}"))
        };
        // This fails only if a provider is already installed.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let roots = Certificate::from_pem_bundle(&STANDARD.decode(field("certificate-authority-data:")?)?)?;
        let client = Client::builder().tls_certs_only(roots).no_proxy().timeout(HANG_DEADLINE).build()?;
        let (token, cli, home) = (field("token:")?.to_owned(), programs.path("windlass")?, directory.path().to_owned());
        let mut hub = Self { members, address: first.address.clone(), client, token, cli, home };
        hub.wait_for_leader().await?;
        for name in (2..=count).map(|number| format!("hub-{number}")) {
            let (settings, output) = (HubSettings::write(directory, &name)?, run("token")?);
            let token = output.split_whitespace().last().context("windlass-hub token printed nothing")?;
            let serve = command(&settings, &["serve", "--join", &first.peer_address, "--token", token]);
            hub.members.push((Process::start(&name, directory.path(), serve)?, settings.address));
            hub.wait_for_leader().await?;
        }
        Ok(hub)
    }

    /// Waits until all hubs are ready and are voters. Returns the index of the leader.
    async fn wait_for_leader(&self) -> Result<usize> {
        wait_until(START_DEADLINE, "the hubs", async || {
            let mut leader = None;
            for (index, (_, address)) in self.members.iter().enumerate() {
                let get = async |path| self.send_to(address, Method::GET, path, "", &Value::Null).await;
                get("/readyz").await?;
                let status = get("/hub/status").await?;
                if text(&status, "/status/role") == "Leader"
                    && items(&status, "/status/voters").len() == self.members.len()
                {
                    leader = Some(index);
                }
            }
            Ok(leader)
        })
        .await
    }

    /// Kills the leader, starts it again, and waits for the election.
    pub(crate) async fn restart_leader(&mut self) -> Result<()> {
        let leader = self.wait_for_leader().await?;
        self.members.get_mut(leader).context("unknown hub")?.0.restart()?;
        self.wait_for_leader().await.map(drop)
    }

    /// Returns the last lines of each hub's log.
    pub(crate) fn log_tails(&self) -> String {
        self.members.iter().map(|(process, _)| process.tail() + "\n").collect()
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Value> {
        self.send(Method::GET, path, "application/json", &Value::Null).await
    }

    pub(crate) async fn post(&self, path: &str, body: &Value) -> Result<Value> {
        self.send(Method::POST, path, "application/json", body).await
    }

    pub(crate) async fn patch(&self, path: &str, patch: &Value) -> Result<Value> {
        self.send(Method::PATCH, path, "application/merge-patch+json", patch).await
    }

    /// Creates or updates a namespaced object with a server-side apply.
    pub(crate) async fn apply(&self, object: &Value) -> Result<Value> {
        let field = |pointer| text(object, pointer);
        let plural = field("/kind").to_lowercase().replace("policy", "policie") + "s";
        let path = format!(
            "/apis/{}/namespaces/argocd/{plural}/{}?fieldManager=story&force=true&fieldValidation=Strict",
            field("/apiVersion"),
            field("/metadata/name")
        );
        self.send(Method::PATCH, &path, "application/apply-patch+yaml", object).await
    }

    async fn send(&self, method: Method, path: &str, content_type: &str, body: &Value) -> Result<Value> {
        self.send_to(&self.address, method, path, content_type, body).await
    }

    async fn send_to(&self, hub: &str, method: Method, path: &str, content_type: &str, body: &Value) -> Result<Value> {
        let mut request = self.client.request(method, format!("https://{hub}{path}")).bearer_auth(&self.token);
        if !body.is_null() {
            request = request.header("Content-Type", content_type).body(body.to_string());
        }
        let response = request.send().await.with_context(|| format!("the request for {path} failed"))?;
        let (status, text) = (response.status(), response.text().await?);
        ensure!(status.is_success(), "the request for {path} returned {status}: {text}");
        Ok(serde_json::from_str(&text).unwrap_or_default())
    }

    /// Runs the CLI as an administrator. Returns `None` if it hangs.
    pub(crate) async fn run_cli(&self, arguments: &[&str]) -> Result<Option<Output>> {
        let mut command = tokio::process::Command::new(&self.cli);
        // No variable of the caller may point the CLI at another hub.
        command.args(arguments).env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.env("HOME", &self.home).env("WINDLASS_KUBECONFIG", self.home.join("hub/admin.kubeconfig"));
        command.env("EDITOR", "true").stdin(Stdio::null()).kill_on_drop(true);
        let output = tokio::time::timeout(HANG_DEADLINE, command.output()).await;
        output.ok().transpose().context("failed to run windlass")
    }
}

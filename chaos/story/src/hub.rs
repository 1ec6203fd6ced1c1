//! The hub processes, with a client for their API and a way to run the CLI against them.

mod recovery;

use std::{
    fs,
    path::PathBuf,
    process::{Command, Output, Stdio},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use reqwest::{Certificate, Client, Method, StatusCode};
use serde_json::{Value, json};
use windlass_test_host::{Process, Programs, START_DEADLINE, Workdir, free_port, wait_until};

use crate::{
    machines::{Machine, Machines, run},
    manifests::merged,
    views::{items, text},
};

pub(crate) const APPLICATIONS: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applications";
pub(crate) const ROLLOUTS: &str = "/apis/windlass.io/v1alpha1/namespaces/argocd/rollouts";
pub(crate) const CLUSTERS: &str = "/apis/windlass.io/v1alpha1/clusters";

/// The time after which a request or a command counts as hanging. Commands that wait get shorter timeouts of their own.
pub(crate) const HANG_DEADLINE: Duration = Duration::from_secs(120);

/// The name of a hub's data directory on its disk.
const DATA: &str = "data";
/// The name of the administrator's kubeconfig, in the data directory and in the story's own directory.
const KUBECONFIG: &str = "admin.kubeconfig";
/// The field of a kubeconfig that has the root certificates.
const ROOTS: &str = "certificate-authority-data:";

/// The hubs. All requests of the story go to the first one.
#[derive(Debug)]
pub(crate) struct Hub {
    pub(crate) members: Vec<Member>,
    pub(crate) address: String,
    /// The administrator's token.
    pub(crate) token: String,
    client: Client,
    cli: PathBuf,
    home: PathBuf,
}

#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) process: Process,
    settings: HubSettings,
}

/// The machine, the configuration file and the addresses of a hub.
#[derive(Debug)]
struct HubSettings {
    name: String,
    program: PathBuf,
    machine: Machine,
    home: PathBuf,
    config: PathBuf,
    address: String,
    peer_address: String,
}

impl HubSettings {
    fn write(programs: &Programs, directory: &Workdir, machines: &Machines, name: String) -> Result<Self> {
        let (address, peer_address) = (format!("127.0.0.1:{}", free_port()?), format!("127.0.0.1:{}", free_port()?));
        let machine = machines.add(&name)?;
        let (data, key) = (machine.path(DATA), directory.join("operator.key"));
        let settings = format!(
            "data = {data:?}\noperator_key_file = {key:?}\nlisten_agents = {address:?}\nlisten_api = {address:?}\n\
             advertise = [{address:?}]\nlisten_peers = {peer_address:?}\nadvertise_peers = {peer_address:?}\n\
             agent_silence_seconds = 20\n[git]\npoll_seconds = 1\njitter_seconds = 0\n"
        );
        let (config, home) = (directory.write(format!("{name}.toml"), settings)?, directory.path().to_owned());
        Ok(Self { name, program: programs.path("windlass-hub")?, machine, home, config, address, peer_address })
    }

    fn command(&self, arguments: &[&str]) -> Result<Command> {
        let mut command = self.machine.command(&self.program)?;
        command.args(arguments).arg("--config").arg(&self.config).env("HOME", &self.home);
        Ok(command)
    }

    fn serve(self, flags: &[&str]) -> Result<Member> {
        let process = Process::start(&self.name, &self.home, self.command(&[&["serve"], flags].concat())?)?;
        Ok(Member { process, settings: self })
    }
}

impl Hub {
    pub(crate) async fn start(
        programs: &Programs,
        directory: &Workdir,
        machines: &Machines,
        count: usize,
    ) -> Result<Self> {
        let first = HubSettings::write(programs, directory, machines, "hub".to_owned())?;
        run(&mut first.command(&["init"])?)?;
        let (address, original) = (first.address.clone(), first.machine.outside_path(DATA).join(KUBECONFIG));
        let members = vec![first.serve(&[])?];
        let kubeconfig =
            wait_until(START_DEADLINE, "the hub's kubeconfig", async || Ok(Some(fs::read_to_string(&original)?)))
                .await?;
        fs::copy(&original, directory.join(KUBECONFIG))?;
        // This fails only if a provider is already installed.
        #[expect(deprecated, reason = "ring lacks post-quantum algorithms, but is the only provider in this build")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let (client, token) = (client(&kubeconfig)?, field(&kubeconfig, "token:")?.to_owned());
        let (cli, home) = (programs.path("windlass")?, directory.path().to_owned());
        let mut hub = Self { members, address, token, client, cli, home };
        hub.wait_for_leader().await?;
        for number in 2..=count {
            hub.join(HubSettings::write(programs, directory, machines, format!("hub-{number}"))?).await?;
        }
        Ok(hub)
    }

    async fn join(&mut self, settings: HubSettings) -> Result<()> {
        let first = &self.members.first().context("there is no hub")?.settings;
        let output = self.run_cli(&["hub", "token"]).await?.context("windlass hub token hangs")?.stdout;
        let output = String::from_utf8_lossy(&output);
        let token = output.split_whitespace().last().context("windlass hub token printed nothing")?;
        let member = settings.serve(&["--join", &first.peer_address, "--token", token])?;
        self.members.push(member);
        self.wait_for_leader().await.map(drop)
    }

    /// Copies the administrator's kubeconfig again, once the hub has written other root certificates into it.
    pub(crate) async fn reload_roots(&mut self) -> Result<()> {
        let (original, copy) = (self.machine(0)?.outside_path(DATA).join(KUBECONFIG), self.home.join(KUBECONFIG));
        let old = fs::read_to_string(&copy)?;
        let new = wait_until(START_DEADLINE, "new root certificates in the hub's kubeconfig", async || {
            let new = fs::read_to_string(&original)?;
            Ok((field(&new, ROOTS)? != field(&old, ROOTS)?).then_some(new))
        })
        .await?;
        self.client = client(&new)?;
        fs::write(copy, new)?;
        self.wait_for_leader().await.map(drop)
    }

    pub(crate) fn machine(&self, index: usize) -> Result<&Machine> {
        Ok(&self.members.get(index).context("unknown hub")?.settings.machine)
    }

    /// Waits until all hubs are ready and are voters. Returns the index of the leader.
    pub(crate) async fn wait_for_leader(&self) -> Result<usize> {
        wait_until(START_DEADLINE, "the hubs", async || {
            let mut leader = None;
            for (index, member) in self.members.iter().enumerate() {
                let get = async |path| {
                    let url = format!("https://{}{path}", member.settings.address);
                    parse(path, self.request_url(&self.token, Method::GET, &url, &Value::Null).await?)
                };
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
        self.members.get_mut(leader).context("unknown hub")?.process.restart()?;
        self.wait_for_leader().await.map(drop)
    }

    /// Returns the last lines of each hub's log.
    pub(crate) fn log_tails(&self) -> String {
        self.members.iter().map(|member| member.process.tail() + "\n").collect()
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Value> {
        self.send(&self.token, Method::GET, path, &Value::Null).await
    }

    pub(crate) async fn post(&self, path: &str, body: &Value) -> Result<Value> {
        self.send(&self.token, Method::POST, path, body).await
    }

    pub(crate) async fn patch(&self, path: &str, patch: &Value) -> Result<Value> {
        self.send(&self.token, Method::PATCH, path, patch).await
    }

    /// Creates or updates a namespaced object with a server-side apply.
    pub(crate) async fn apply_as(&self, token: &str, object: &Value) -> Result<Value> {
        let path = path_of(object) + "?fieldManager=story&force=true&fieldValidation=Strict";
        self.send(token, Method::PATCH, &path, object).await
    }

    /// Sends a request that must succeed.
    pub(crate) async fn send(&self, token: &str, method: Method, path: &str, body: &Value) -> Result<Value> {
        parse(path, self.request(token, method, path, body).await?)
    }

    /// Returns the status and the body of a response. A patch with a `kind` is an apply, and any other a merge patch.
    pub(crate) async fn request(
        &self,
        token: &str,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<(StatusCode, String)> {
        self.request_url(token, method, &format!("https://{}{path}", self.address), body).await
    }

    async fn request_url(&self, token: &str, method: Method, url: &str, body: &Value) -> Result<(StatusCode, String)> {
        let content_type = match (&method, body.get("kind")) {
            (&Method::PATCH, Some(_)) => "application/apply-patch+yaml",
            (&Method::PATCH, None) => "application/merge-patch+json",
            _ => "application/json",
        };
        let mut request = self.client.request(method, url).bearer_auth(token);
        if !body.is_null() {
            request = request.header("Content-Type", content_type).body(body.to_string());
        }
        let response = request.send().await.with_context(|| format!("the request for {url} failed"))?;
        Ok((response.status(), response.text().await?))
    }

    /// Creates a Cluster with the given fields as the owner of `token`, and returns the response with its join token.
    pub(crate) async fn register(&self, token: &str, fields: &Value) -> Result<Value> {
        let cluster = merged(json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "spec": {}}), fields);
        self.send(token, Method::POST, CLUSTERS, &cluster).await?;
        self.send(token, Method::POST, &format!("{CLUSTERS}/{}/token", text(fields, "/metadata/name")), &json!({}))
            .await
    }

    /// Runs a command of the CLI that must succeed, and returns its output.
    pub(crate) async fn succeed(&self, arguments: &[&str]) -> Result<String> {
        let line = arguments.join(" ");
        let output = self.run_cli(arguments).await?.with_context(|| format!("windlass {line} hangs"))?;
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        ensure!(output.status.success(), "windlass {line} failed: {text}");
        Ok(text)
    }

    /// Runs the CLI as an administrator. Returns `None` if it hangs.
    pub(crate) async fn run_cli(&self, arguments: &[&str]) -> Result<Option<Output>> {
        let mut command = tokio::process::Command::new(&self.cli);
        // No variable of the caller may point the CLI at another hub.
        command.args(arguments).env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.env("HOME", &self.home).env("WINDLASS_KUBECONFIG", self.home.join(KUBECONFIG));
        command.env("EDITOR", "true").stdin(Stdio::null()).kill_on_drop(true);
        let output = tokio::time::timeout(HANG_DEADLINE, command.output()).await;
        output.ok().transpose().context("failed to run windlass")
    }
}

fn field<'a>(kubeconfig: &'a str, name: &str) -> Result<&'a str> {
    let value = kubeconfig.lines().find_map(|line| line.trim().strip_prefix(name));
    value.map(str::trim).with_context(|| format!("the hub's kubeconfig has no {name}"))
}

fn client(kubeconfig: &str) -> Result<Client> {
    let roots = Certificate::from_pem_bundle(&STANDARD.decode(field(kubeconfig, ROOTS)?)?)?;
    Ok(Client::builder().tls_certs_only(roots).no_proxy().timeout(HANG_DEADLINE).build()?)
}

/// Returns the API path of a namespaced object.
pub(crate) fn path_of(object: &Value) -> String {
    let [version, kind, namespace, name] =
        ["/apiVersion", "/kind", "/metadata/namespace", "/metadata/name"].map(|it| text(object, it));
    let plural = kind.to_lowercase().replace("policy", "policie") + "s";
    format!("/{}/{version}/namespaces/{namespace}/{plural}/{name}", if version == "v1" { "api" } else { "apis" })
}

fn parse(path: &str, (status, body): (StatusCode, String)) -> Result<Value> {
    ensure!(status.is_success(), "the request for {path} returned {status}: {body}");
    Ok(serde_json::from_str(&body).unwrap_or_default())
}

//! A hub process, with a client for its API and a way to run the CLI against it.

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

pub(crate) const APPLICATIONS: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applications";
pub(crate) const ROLLOUTS: &str = "/apis/windlass.io/v1alpha1/namespaces/argocd/rollouts";
pub(crate) const CLUSTERS: &str = "/apis/windlass.io/v1alpha1/clusters";

/// The time after which a request or a command counts as hanging. Commands that wait get shorter timeouts of their own.
const HANG_DEADLINE: Duration = Duration::from_secs(120);

#[derive(Debug)]
pub(crate) struct Hub {
    pub(crate) process: Process,
    pub(crate) address: String,
    client: Client,
    token: String,
    cli: PathBuf,
    home: PathBuf,
}

impl Hub {
    pub(crate) async fn start(programs: &Programs, directory: &Workdir) -> Result<Self> {
        let (address, data) = (format!("127.0.0.1:{}", free_port()?), directory.join("hub"));
        let settings = format!(
            "data = {data:?}\nlisten_agents = {address:?}\nlisten_api = {address:?}\nadvertise = [{address:?}]\n\
             listen_peers = \"127.0.0.1:0\"\nagent_silence_seconds = 20\n[git]\npoll_seconds = 1\njitter_seconds = 0\n"
        );
        let (config, program) = (directory.write("hub.toml", settings)?, programs.path("windlass-hub")?);
        let command = |subcommand: &str| {
            let mut command = Command::new(&program);
            command.arg(subcommand).arg("--config").arg(&config).env("HOME", directory.path());
            command
        };
        let init = command("init").output().context("failed to run windlass-hub")?;
        ensure!(init.status.success(), "windlass-hub init failed: {}", String::from_utf8_lossy(&init.stderr));
        let process = Process::start("hub", directory.path(), command("serve"))?;
        let kubeconfig = wait_until(START_DEADLINE, "the hub's kubeconfig", async || {
            Ok(Some(fs::read_to_string(data.join("admin.kubeconfig"))?))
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
        let hub = Self { process, address, client, token, cli, home };
        hub.wait_until_ready().await?;
        Ok(hub)
    }

    pub(crate) async fn wait_until_ready(&self) -> Result<()> {
        wait_until(START_DEADLINE, "the hub", async || self.get("/readyz").await.map(|_| Some(()))).await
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
        let field = |pointer| crate::views::text(object, pointer);
        let plural = field("/kind").to_lowercase().replace("policy", "policie") + "s";
        let path = format!(
            "/apis/{}/namespaces/argocd/{plural}/{}?fieldManager=story&force=true&fieldValidation=Strict",
            field("/apiVersion"),
            field("/metadata/name")
        );
        self.send(Method::PATCH, &path, "application/apply-patch+yaml", object).await
    }

    async fn send(&self, method: Method, path: &str, content_type: &str, body: &Value) -> Result<Value> {
        let mut request =
            self.client.request(method, format!("https://{}{path}", self.address)).bearer_auth(&self.token);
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

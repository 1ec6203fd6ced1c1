//! Runs a hub process and accesses it as an administrator, through kubectl, the CLI and the API.

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result};
use kube::{
    Client, Config,
    config::{KubeConfigOptions, Kubeconfig},
};
use ring::hmac;
use serde_json::{Value, json};
use tokio::time::timeout;
use windlass_chaos::cluster::group::FAST_GIT_POLLING;
use windlass_tests::{Binaries, Kubectl, Process, START_DEADLINE, WAIT_DEADLINE, Workdir, free_port, wait_until};

use super::{FleetBuilder, Join, ObjectReader, same};

/// The maximum number of characters to print from the stderr of a failed command.
const STDERR_CHARS_MAX: usize = 300;
const WEBHOOK_SECRET: &str = "webhook secret of the tests";

/// A single-node hub process that polls Git every second.
pub(crate) struct Hub {
    pub(crate) process: Process,
    pub(crate) look: ObjectReader,
    pub(crate) kubectl: Kubectl,
    client: Client,
    pub(crate) kubeconfig: PathBuf,
    /// The address for agents and for the API.
    pub(crate) address: String,
    _dir: Workdir,
}

impl Hub {
    /// Initializes a new hub, starts it, and waits until it is ready.
    pub(crate) async fn start() -> Result<Self> {
        FleetBuilder::new().start_hub().await
    }

    /// As [`Self::start`], with another hub binary.
    pub(crate) async fn start_program(program: PathBuf) -> Result<Self> {
        FleetBuilder::new().hub_program(program).start_hub().await
    }

    /// Starts a hub on a data directory that `prepare` fills.
    ///
    /// `prepare` receives the paths of the configuration file and the data directory. The server address in its
    /// kubeconfig is overwritten.
    pub(crate) async fn start_with(prepare: impl FnOnce(&Path, &Path) -> Result<()>) -> Result<Self> {
        Self::serve(&Binaries::locate()?.path("windlass-hub")?, &[], prepare).await
    }

    pub(super) async fn serve(
        program: &Path,
        environment: &[(String, OsString)],
        prepare: impl FnOnce(&Path, &Path) -> Result<()>,
    ) -> Result<Self> {
        let dir = Workdir::new("hub")?;
        let address = format!("127.0.0.1:{}", free_port()?);
        let data = dir.join("data");
        let secret = dir.write("webhook.secret", WEBHOOK_SECRET)?;
        let config = format!(
            "data = {data:?}\nlisten_agents = {address:?}\nlisten_api = {address:?}\nadvertise = [{address:?}]\n\
             listen_peers = \"127.0.0.1:0\"\nwebhook_secret_file = {secret:?}\n{FAST_GIT_POLLING}",
        );
        let config = dir.write("hub.toml", config)?;
        prepare(&config, &data)?;

        let mut serve = Command::new(program);
        serve
            .args(["serve", "--config"])
            .arg(&config)
            .env("RUST_LOG", "warn,windlass=debug,windlass_hub_api::server::entry=info")
            .envs(environment.iter().cloned());
        let process = Process::start("windlass-hub", dir.path(), serve)?;
        let kubeconfig = data.join("admin.kubeconfig");
        let mut read = Kubeconfig::read_from(&kubeconfig).context("read the hub's kubeconfig")?;
        for cluster in read.clusters.iter_mut().filter_map(|named| named.cluster.as_mut()) {
            cluster.server = Some(format!("https://{address}"));
        }
        std::fs::write(&kubeconfig, serde_json::to_vec(&read)?)?;
        let options = KubeConfigOptions::default();
        let client = Client::try_from(Config::from_custom_kubeconfig(read, &options).await?)?;
        let kubectl = Kubectl::new("the hub", &kubeconfig, &dir.join("kubectl-cache"))?;
        let mut hub =
            Self { process, look: ObjectReader::new(client.clone()), kubectl, client, kubeconfig, address, _dir: dir };
        wait_until_ready(&mut hub.process, &hub.client).await?;
        Ok(hub)
    }

    /// Restarts the hub process and waits until it is ready.
    pub(crate) async fn restart(&mut self) -> Result<()> {
        self.process.restart()?;
        wait_until_ready(&mut self.process, &self.client).await
    }

    /// Returns a client that is authenticated as the administrator.
    pub(crate) fn client(&self) -> Client {
        self.client.clone()
    }

    /// Applies one object with `kubectl apply`.
    pub(crate) async fn apply(&self, object: &Value) -> Result<()> {
        self.kubectl.apply(&object.to_string()).await.map(drop)
    }

    /// Applies a merge patch to an Application with kubectl.
    pub(crate) async fn patch(&self, application: &str, patch: &Value) -> Result<()> {
        let patch = patch.to_string();
        let arguments = ["patch", "applications.argoproj.io", application, "--type=merge", "-p", &patch];
        self.kubectl.run(&arguments).await.map(drop)
    }

    /// Runs `windlass` as the administrator, and returns its exit code and stdout.
    pub(crate) async fn windlass(&self, arguments: &[&str]) -> Result<(i32, String)> {
        let mut command = tokio::process::Command::new(Binaries::locate()?.path("windlass")?);
        command.args(arguments).env("WINDLASS_KUBECONFIG", &self.kubeconfig).stdin(Stdio::null()).kill_on_drop(true);
        command.env("XDG_STATE_HOME", self.kubeconfig.with_file_name("user-state"));
        let what = format!("windlass {}", arguments.join(" "));
        let output = timeout(WAIT_DEADLINE, command.output()).await.with_context(|| format!("{what} hangs"))??;
        let code = output.status.code().with_context(|| format!("{what} was killed"))?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        let printed = String::from_utf8(output.stdout).context("not UTF-8")?;
        if code != 0 {
            // Truncate, because many cases share one log and CI may show only part of it.
            let words: String = stderr.trim().chars().take(STDERR_CHARS_MAX).collect();
            eprintln!("{what} exited with {code}: {words}");
        }
        Ok((code, printed))
    }

    /// Registers a cluster and creates a join token for its agent.
    pub(crate) async fn add_cluster(&self, name: &str, server: &str) -> Result<Join> {
        let labels = json!({"env": "test", "site": name});
        self.apply(&json!({
            "apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": name, "labels": labels},
            "spec": {"servers": [server]},
        }))
        .await?;
        let path = format!("/apis/windlass.io/v1alpha1/clusters/{name}/token");
        let request = http::Request::post(path).header("Content-Type", "application/json");
        Join::from_response(&self.client.request::<Value>(request.body(b"{}".to_vec())?).await?)
    }

    /// Waits until the agent of a cluster is connected.
    pub(crate) async fn connected(&self, cluster: &str) -> Result<()> {
        self.look.until("clusters", "", cluster, |cluster| same(cluster, "/status/phase", "Connected")).await.map(drop)
    }

    /// Sends the hub a signed GitHub push webhook for a repository.
    pub(crate) async fn push_event(&self, repository: &str, commit: &str) -> Result<()> {
        let event = json!({"ref": "refs/heads/main", "after": commit, "repository": {"clone_url": repository}});
        let body = event.to_string().into_bytes();
        let key = hmac::Key::new(hmac::HMAC_SHA256, WEBHOOK_SECRET.as_bytes());
        let signature: String = hmac::sign(&key, &body).as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        let request = http::Request::post("/api/webhook")
            .header("Content-Type", "application/json")
            .header("X-GitHub-Event", "push")
            .header("X-Hub-Signature-256", format!("sha256={signature}"));
        self.client.request_text(request.body(body)?).await.map(drop).context("the hub rejected the webhook")
    }

    /// Waits until an Application passes `check`. The timeout error includes its last status.
    pub(crate) async fn until(&self, name: &str, check: impl Fn(&Value) -> Result<()>) -> Result<Value> {
        wait_until(WAIT_DEADLINE, format!("Application {name}"), async || {
            let application = self.look.get("applications", "argocd", name).await?;
            check(&application).with_context(|| describe(&application))?;
            Ok(Some(application))
        })
        .await
    }

    /// Waits until an Application is Synced to `revision` and Healthy, and its last operation has succeeded.
    pub(crate) async fn settled(&self, name: &str, revision: &str) -> Result<Value> {
        self.until(name, |application| {
            same(application, "/status/sync/revision", revision)?;
            same(application, "/status/sync/status", "Synced")?;
            same(application, "/status/health/status", "Healthy")?;
            same(application, "/status/operationState/phase", "Succeeded")
        })
        .await
    }
}

/// Waits until the hub that runs as `process` reports to `client` that it is ready.
pub(crate) async fn wait_until_ready(process: &mut Process, client: &Client) -> Result<()> {
    wait_until(START_DEADLINE, "the hub", async || {
        process.ensure_running()?;
        client.request_text(http::Request::get("/readyz").body(Vec::new())?).await?;
        Ok(Some(()))
    })
    .await
}

/// Returns a `syncPolicy` with automated sync and `CreateNamespace=true`.
pub(crate) fn automated(prune: bool, self_heal: bool) -> Value {
    json!({"automated": {"prune": prune, "selfHeal": self_heal}, "syncOptions": ["CreateNamespace=true"]})
}

/// Summarizes an Application's status for error messages.
pub(crate) fn describe(application: &Value) -> String {
    let status = |pointer: &str| application.pointer(pointer).cloned().unwrap_or_default();
    format!(
        "sync {} to {}, health {}, operation {} {}, resources {}, conditions {}",
        status("/status/sync/status"),
        status("/status/sync/revision"),
        status("/status/health"),
        status("/status/operationState/phase"),
        status("/status/operationState/message"),
        status("/status/resources"),
        status("/status/conditions"),
    )
}

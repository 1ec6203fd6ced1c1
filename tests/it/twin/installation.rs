//! Runs Argo CD and Windlass against one control plane, and gives both the same interface.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Stdio,
    time::{Duration, UNIX_EPOCH},
};

use anyhow::{Context as _, Result};
use http::Method;
use kube::{Client, Config};
use serde_json::{Value, json};
use tokio::{process::Command, time::sleep};
use windlass_chaos::cluster::group::FAST_GIT_POLLING;
use windlass_tests::{ArgoCdInstallation, ArgoCdOptions, ControlPlane, GitServer, Process, START_DEADLINE, wait_until};

use super::{
    cluster::{self, CLUSTER, Product, Twin, send},
    history::{Event, Policy, SyncMode},
    manifests::{RESOURCES, locate},
    recorder::Recorder,
};
use crate::fleet::{AgentOptions, FleetBuilder, Hub, ObjectReader, Site, agent_program};

pub(super) const APPLICATIONS: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applications";
pub(super) const REFRESH_ANNOTATION: &str = "argocd.argoproj.io/refresh";
/// The interval between refreshes of Argo CD, which can miss the event that a sync or a command waits for.
pub(super) const REFRESH_INTERVAL: Duration = Duration::from_secs(8);

/// Both products, their cluster and their Git server. Dropping it stops all processes.
pub(super) struct Installation {
    pub(super) recorder: Recorder,
    pub(super) argo_cd: ArgoCdInstallation,
    argocd_program: PathBuf,
    pub(super) site: Site,
    pub(super) hub: Hub,
    pub(super) git: GitServer,
}

/// The parts of Argo CD that run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Components {
    /// No ApplicationSet controller, and no kind that `resources.yaml` lacks.
    ForHistories,
    All,
}

/// The result of a CLI command.
#[derive(Clone, Default)]
pub(super) struct CommandResult {
    pub(super) exit_code: Option<i32>,
    pub(super) output: String,
}

impl Installation {
    pub(super) async fn start(argocd: &Path, redis: &Path, components: Components) -> Result<Self> {
        // Each history has its own repository, so a webhook is much cheaper than fast polling.
        let hub = FleetBuilder::new().hub_config(|config| Ok(config.replace(FAST_GIT_POLLING, "")));
        let (plane, hub) = tokio::try_join!(Box::pin(ControlPlane::start(CLUSTER)), hub.start_hub())?;
        cluster::prepare(&plane).await?;
        let argo_cd = start_argo_cd(&plane, argocd.to_owned(), redis.to_owned(), components).await?;
        let recorder = Recorder::start(&plane.client());
        let site = Site::join(&hub, plane, &AgentOptions::default()).await?;
        hub.connected(CLUSTER).await?;
        let git = GitServer::temporary().await?;
        Ok(Self { recorder, argo_cd, argocd_program: argocd.to_owned(), site, hub, git })
    }

    /// Stops the processes that an event replaces. Argo CD's controller does the work of both the hub and the agent.
    pub(super) async fn begin(&mut self, event: Event) -> Result<()> {
        match event {
            // A running Argo CD does not always deliver the new field, so it restarts. Windlass keeps running.
            Event::CrdUpgrade => {}
            Event::NewAgentPod | Event::Reenrolment => drop(self.site.agent.terminate().await?),
            Event::NewLeader => self.hub.process.kill()?,
        }
        self.argo_cd_controller()?.kill()
    }

    /// Completes an event, and waits until the agent is connected.
    pub(super) async fn finish(&mut self, event: Event) -> Result<()> {
        match event {
            Event::CrdUpgrade => cluster::apply_definitions(&self.site.plane, "backup").await?,
            Event::NewAgentPod => self.replace_agent_pod()?,
            Event::Reenrolment => self.enrol_again().await?,
            Event::NewLeader => self.hub.restart().await?,
        }
        self.argo_cd_controller()?.restart()?;
        self.site.agent.wait_for_line("connected to the hub", START_DEADLINE).await?;
        self.hub.connected(CLUSTER).await
    }

    /// Starts the agent with only the files that a Pod gets from its Secret.
    fn replace_agent_pod(&mut self) -> Result<()> {
        for entry in fs::read_dir(self.site.directory().join("data"))? {
            let path = entry?.path();
            if path.is_dir() {
                fs::remove_dir_all(path)?;
            } else if !path.ends_with("identity.json") && path.extension().is_none_or(|extension| extension != "key") {
                fs::remove_file(path)?;
            }
        }
        self.site.agent.restart()
    }

    async fn enrol_again(&mut self) -> Result<()> {
        let join = self.hub.add_cluster(CLUSTER, self.site.plane.url()).await?;
        let mut command = join.agent_command(agent_program()?, &self.site.directory().join("new-data"));
        command.arg("--kubeconfig").arg(self.site.plane.kubeconfig()).env("RUST_LOG", "warn,windlass=debug");
        self.site.agent = Process::start("new-agent", self.site.directory(), command)?;
        Ok(())
    }

    fn argo_cd_controller(&mut self) -> Result<&mut Process> {
        let mut processes = self.argo_cd.processes.iter_mut();
        processes.find(|process| process.name() == "argocd-application-controller").context("Argo CD has no controller")
    }

    /// Returns an object of the cluster, or `null`.
    pub(super) async fn live_object(&self, path: &str) -> Result<Value> {
        match send(&self.site.plane.client(), Method::GET, path, &Value::Null).await {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(Value::Null),
            result => Ok(result?),
        }
    }

    /// Returns a client for the API that stores a product's Applications.
    pub(super) fn client(&self, product: Product) -> Client {
        match product {
            Product::ArgoCd => self.site.plane.client(),
            Product::Windlass => self.hub.client(),
        }
    }

    /// Returns a twin's Application, or `null`.
    pub(super) async fn application(&self, twin: &Twin) -> Result<Value> {
        Ok(ObjectReader::new(self.client(twin.product))
            .find("applications", "argocd", &twin.name)
            .await?
            .unwrap_or_default())
    }

    /// Creates or updates a twin's Application.
    pub(super) async fn apply_application(&self, twin: &Twin, repository: &str, policy: &Policy) -> Result<()> {
        let automated = json!({"enabled": policy.sync != SyncMode::Manual, "prune": true, "selfHeal": policy.sync == SyncMode::SelfHeal});
        let ignored = policy.ignore.as_deref().map(locate).map(|(name, path)| {
            let kind = RESOURCES[name].api_resource(&twin.product.group());
            json!([{"group": kind.group, "kind": kind.kind, "jsonPointers": [format!("/{}", path.join("/"))]}])
        });
        let application = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": twin.name},
            "spec": {
                "project": "default",
                "ignoreDifferences": ignored.unwrap_or_else(|| json!([])),
                "source": {"repoURL": self.git.repository_url(repository), "path": twin.name, "targetRevision": "main"},
                "destination": {"name": twin.product.cluster(), "namespace": twin.name},
                // A retry would make the result depend on when the next step comes.
                "syncPolicy": {"automated": automated, "syncOptions": policy.options, "retry": {"limit": 0}},
            },
        });
        if self.application(twin).await?.is_null() {
            send(&self.client(twin.product), Method::POST, APPLICATIONS, &application).await?;
        } else {
            send(&self.client(twin.product), Method::PATCH, &format!("{APPLICATIONS}/{}", twin.name), &application)
                .await?;
        }
        Ok(())
    }

    /// Requests a refresh of a twin's Application, if that exists.
    pub(super) async fn refresh(&self, twin: &Twin) -> Result<()> {
        // Argo CD can overlook a request. Without the time, the next one would not change the Application.
        let time = format!("{:?}", UNIX_EPOCH.elapsed()?);
        let patch = json!({"metadata": {"annotations": {REFRESH_ANNOTATION: "normal", "twin.test/refreshed": time}}});
        match send(&self.client(twin.product), Method::PATCH, &format!("{APPLICATIONS}/{}", twin.name), &patch).await {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
            result => result.map(drop).context("request a refresh"),
        }
    }

    /// Runs the real `argocd` CLI against a twin's product.
    pub(super) async fn argocd(&self, twin: &Twin, arguments: &[&str]) -> Result<CommandResult> {
        let mut command = Box::pin(wait_until(START_DEADLINE, format!("argocd {}", arguments.join(" ")), async || {
            let result = self.run_argocd(twin.product, arguments).await?;
            // A self-heal that has no effect repeats without end, and a command can meet it.
            let is_busy =
                twin.product == Product::ArgoCd && result.output.contains("another operation is already in progress");
            Ok((!is_busy).then_some(result))
        }));
        loop {
            tokio::select! {
                result = &mut command => return result,
                () = sleep(REFRESH_INTERVAL), if twin.product == Product::ArgoCd => self.refresh(twin).await?,
            }
        }
    }

    /// Runs the real `argocd` CLI once.
    pub(super) async fn run_argocd(&self, product: Product, arguments: &[&str]) -> Result<CommandResult> {
        let mut command = Command::new(&self.argocd_program);
        command.args(arguments).env_clear().env("HOME", self.argo_cd.home.path()).env("PATH", env::var("PATH")?);
        command.env("TMPDIR", self.argo_cd.home.join("tmp"));
        match product {
            Product::ArgoCd => {
                command.args(["--plaintext", "--server", self.argo_cd.url.trim_start_matches("http://")])
            }
            Product::Windlass => {
                let kubeconfig: Value = serde_json::from_slice(&fs::read(&self.hub.kubeconfig)?)?;
                let token = kubeconfig["users"][0]["user"]["token"].as_str().context("the kubeconfig has no token")?;
                command.args(["--insecure", "--server", &self.hub.address]).env("ARGOCD_AUTH_TOKEN", token)
            }
        };
        let output = command.stdin(Stdio::null()).kill_on_drop(true).output().await?;
        let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        Ok(CommandResult { exit_code: output.status.code(), output: printed })
    }
}

async fn start_argo_cd(
    plane: &ControlPlane,
    argocd: PathBuf,
    redis: PathBuf,
    components: Components,
) -> Result<ArgoCdInstallation> {
    let options = ArgoCdOptions {
        argocd,
        redis,
        // A fixed pause replaces the backoff of self-heal. It lets Argo CD's cache see one sync before the next starts.
        controller_flags: "--self-heal-backoff-timeout-seconds 0 --self-heal-timeout-seconds 4 --app-resync 3600",
        environment: &[("ARGOCD_SERVER_DISABLE_AUTH", "true"), ("ARGOCD_K8S_CLIENT_QPS", "500"), ("GOGC", "400")],
        ..ArgoCdOptions::default()
    };
    let mut argo_cd = ArgoCdInstallation::start(plane, &options).await?;
    if components == Components::ForHistories {
        argo_cd.processes.retain(|process| process.name() != "argocd-applicationset-controller");
        // Otherwise Argo CD lists every kind after each restart, and refreshes an Application for each change of a Pod.
        let kinds: Vec<&Value> = RESOURCES.values().map(|resource| &resource.manifest["kind"]).collect();
        let inclusions = json!([{"kinds": kinds}, {"kinds": ["CustomResourceDefinition"]}]);
        let settings = json!({"data": {"resource.inclusions": inclusions.to_string()}});
        send(&plane.client(), Method::PATCH, "/api/v1/namespaces/argocd/configmaps/argocd-cm", &settings).await?;
    }
    let server = Client::try_from(Config::new(argo_cd.url.parse()?))?;
    wait_until(START_DEADLINE, "the default project of Argo CD", async || {
        Ok(Some(send(&server, Method::GET, "/api/v1/projects/default", &Value::Null).await?))
    })
    .await?;
    Ok(argo_cd)
}

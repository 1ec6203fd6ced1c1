//! The demo's hubs and in-process agents, which are managed through the ordinary hub API.

use std::{
    fs::File,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context as _, ensure};
use kube::{
    Api, Client,
    api::{ApiResource, DynamicObject, GroupVersionKind, ListParams, Patch, PatchParams, PostParams},
};
use serde_json::{Value, json};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing_subscriber::EnvFilter;
use windlass_agent::{Config as AgentConfig, cluster::EmbeddedCluster, config::Token, limits::Limits};
use windlass_model::{
    application_status::ApplicationStatus,
    resource::{ROLLOUT_POLICY_ANNOTATION, RolloutPhase},
    views::{ExplanationRef, RolloutRef},
};

use super::{hubs::Hubs, screen::Row};
use crate::command::rollout::explained;

const NAMESPACE: &str = "argocd";
const ENVIRONMENTS: [&str; 3] = ["development", "staging", "production"];

/// The maximum number of Applications to list for each waiting reason in a rollout explanation.
const EXPLAINED_MAX: usize = 3;

/// The demo's hub processes and in-process agents.
pub(super) struct Fleet {
    folder: PathBuf,
    repository: String,
    pub(super) hubs: Hubs,
    agents: TaskTracker,
    shutdown: CancellationToken,
}

impl std::fmt::Debug for Fleet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Fleet").field("hubs", &self.hubs).finish_non_exhaustive()
    }
}

impl Fleet {
    pub(super) async fn start(folder: &Path, repository: String) -> anyhow::Result<Self> {
        Ok(Self {
            folder: folder.to_owned(),
            repository,
            hubs: Hubs::start(folder).await?,
            agents: TaskTracker::new(),
            shutdown: CancellationToken::new(),
        })
    }

    fn client(&self) -> anyhow::Result<Client> {
        self.hubs.clients().next().cloned().context("no hub is running")
    }

    /// Registers clusters and starts an agent for each.
    pub(super) async fn join(&self, count: u16) -> anyhow::Result<()> {
        let clusters: Api<DynamicObject> =
            Api::all_with(self.client()?, &resource("windlass.io", "Cluster", "clusters"));
        for (number, environment) in (1..=count).zip(ENVIRONMENTS.iter().cycle()) {
            let name = format!("cluster-{number}");
            let cluster: DynamicObject = serde_json::from_value(json!({
                "apiVersion": "windlass.io/v1alpha1", "kind": "Cluster",
                "metadata": {"name": name, "labels": {"environment": environment}},
                "spec": {},
            }))?;
            clusters.create(&PostParams::default(), &cluster).await?;
            let path = format!("/apis/windlass.io/v1alpha1/clusters/{name}/token");
            let reply = self.hubs.request("POST", &path).await?;
            let status = reply.get("status").context("the hub's response to the join token request has no status")?;
            let token =
                status.get("token").and_then(Value::as_str).context("the hub's response contains no join token")?;
            let (token, pin) = (Some(Token::new(token)), Some(self.hubs.pin().to_owned()));
            let config = AgentConfig {
                // A short keep-alive lets agents notice the killed hub within seconds, while the user is watching.
                limits: Limits { keep_alive_seconds: 1, ..Limits::default() },
                ..AgentConfig::embedded(self.folder.join(&name), self.hubs.addresses(), token, pin)
            };
            let (port, shutdown) = (Arc::new(EmbeddedCluster::new(u64::from(number))), self.shutdown.clone());
            self.agents.spawn(async move {
                if let Err(error) = windlass_agent::run_with_cluster(config, port, shutdown).await {
                    tracing::error!(cluster = name, error = format!("{error:#}"), "agent stopped with an error");
                }
            });
        }
        Ok(())
    }

    /// Deploys the application to every cluster with one ApplicationSet.
    pub(super) async fn deploy(&self) -> anyhow::Result<()> {
        let namespace = NAMESPACE;
        let resource = resource("argoproj.io", "ApplicationSet", "applicationsets");
        let sets: Api<DynamicObject> = Api::namespaced_with(self.client()?, namespace, &resource);
        let set: DynamicObject = serde_json::from_value(json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
            "metadata": {"name": "shop", "namespace": namespace},
            "spec": {
                "generators": [{"clusters": {}}],
                "template": {
                    "metadata": {"name": "shop-{{name}}", "labels": {"environment": "{{metadata.labels.environment}}"}},
                    "spec": {
                        "project": "default",
                        "source": {
                            "repoURL": self.repository, "targetRevision": "main",
                            "path": "overlays/{{metadata.labels.environment}}",
                        },
                        "destination": {"name": "{{name}}", "namespace": "shop"},
                        "syncPolicy": {
                            "automated": {"prune": true, "selfHeal": true},
                            "syncOptions": ["CreateNamespace=true"],
                        },
                    },
                },
            },
        }))?;
        sets.create(&PostParams::default(), &set).await?;
        Ok(())
    }

    /// Adds a RolloutPolicy to the ApplicationSet, so that later changes reach one canary cluster first.
    pub(super) async fn add_rollout_policy(&self) -> anyhow::Result<()> {
        let policies = resource("windlass.io", "RolloutPolicy", "rolloutpolicies");
        let policies: Api<DynamicObject> = Api::namespaced_with(self.client()?, NAMESPACE, &policies);
        let policy: DynamicObject = serde_json::from_value(json!({
            "apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy",
            "metadata": {"name": "canary", "namespace": NAMESPACE},
            "spec": {"minReady": "0s", "steps": [{"name": "canary", "take": 1}, {"name": "fleet"}]},
        }))?;
        policies.create(&PostParams::default(), &policy).await?;
        let sets = resource("argoproj.io", "ApplicationSet", "applicationsets");
        let sets: Api<DynamicObject> = Api::namespaced_with(self.client()?, NAMESPACE, &sets);
        let follows = json!({"metadata": {"annotations": {ROLLOUT_POLICY_ANNOTATION: "canary"}}});
        sets.patch("shop", &PatchParams::default(), &Patch::Merge(&follows)).await?;
        Ok(())
    }

    /// Returns the `windlass rollout explain` output for the Rollout of `commit`, or `None` if it is not rolled back
    /// yet.
    pub(super) async fn rollback_explanation(&self, commit: &str) -> anyhow::Result<Option<Vec<String>>> {
        let rollouts = resource("windlass.io", "Rollout", "rollouts");
        let rollouts: Api<DynamicObject> = Api::namespaced_with(self.client()?, NAMESPACE, &rollouts);
        let rollouts = rollouts.list(&ListParams::default()).await?;
        let rollouts = rollouts.items.iter().map(serde_json::to_value).collect::<Result<Vec<_>, _>>()?;
        let rolled_back = rollouts
            .iter()
            .map(RolloutRef::new)
            .find(|it| it.spec().revision() == commit && it.status().phase() == RolloutPhase::RolledBack);
        let Some(rollout) = rolled_back else { return Ok(None) };
        let name = rollout.metadata().name();
        let path = format!("/apis/windlass.io/v1alpha1/namespaces/{NAMESPACE}/rollouts/{name}/explanation");
        let explanation = self.hubs.request("GET", &path).await?;
        Ok(Some(explained(rollout, ExplanationRef::of(&explanation), EXPLAINED_MAX)))
    }

    /// Returns the current status of each Application as a table row.
    pub(super) async fn application_rows(&self) -> anyhow::Result<Vec<Row>> {
        ensure!(!self.agents.is_closed(), "the demo's agents have stopped");
        let resource = resource("argoproj.io", "Application", "applications");
        let mut list = None;
        // The hub that is being killed does not respond, so try each hub in turn.
        for client in self.hubs.clients() {
            let applications: Api<DynamicObject> = Api::namespaced_with(client.clone(), NAMESPACE, &resource);
            if let Ok(found) = applications.list(&ListParams::default()).await {
                list = Some(found);
                break;
            }
        }
        let list = list.context("cannot list Applications: no hub responded")?;
        let row = |application: DynamicObject| {
            let status = ApplicationStatus::of(&application.data);
            let cluster = application.data.pointer("/spec/destination/name").and_then(Value::as_str);
            Row {
                cluster: cluster.unwrap_or_default().to_owned(),
                revision: status.sync().revision().to_owned(),
                sync: status.sync().status_text().to_owned(),
                health: status.health().status_text().to_owned(),
                name: application.metadata.name.unwrap_or_default(),
            }
        };
        Ok(list.items.into_iter().map(row).collect())
    }

    /// Stops the agents and then the hubs.
    pub(super) async fn stop(self) {
        self.shutdown.cancel();
        self.agents.close();
        self.agents.wait().await;
        self.hubs.stop().await;
    }
}

fn resource(group: &str, kind: &str, plural: &str) -> ApiResource {
    ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk(group, "v1alpha1", kind), plural)
}

/// Sends this process's logs to a file, to keep the terminal free for the demo's output.
pub(super) fn log_to(path: &Path) -> anyhow::Result<()> {
    let file = File::create(path).with_context(|| format!("cannot write {}", path.display()))?;
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info,openraft=off"));
    tracing_subscriber::fmt()
        .fmt_fields(windlass_hub::telemetry::PrintableFields)
        .with_env_filter(filter)
        .with_ansi(false)
        .with_writer(Arc::new(file))
        .try_init()
        .map_err(|error| anyhow::anyhow!("cannot set up logging: {error}"))
}

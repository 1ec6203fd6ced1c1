//! Runs hubs and agents on the data of an archive, and reads their clusters.

use std::{collections::BTreeMap, fs, path::Path};

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use windlass_agent::{Config, cluster::EmbeddedCluster};
use windlass_model::{manifest::ResourceKey, status::conditions};
use windlass_tests::{WAIT_DEADLINE, Workdir, wait_until};

use super::{archives, copy_directory, has_safeguards, take_over};
use crate::fleet::{AgentTask, Hub, same};

/// The encrypted value of the Secret `database`.
const PASSWORD: &str = "only-for-the-archive";
/// The color of the ConfigMap `settings` in each self-healing namespace of `in-cluster`, when the archive was made.
const COLORS: [(&str, &str); 4] = [
    ("gated-canary", "blue"),
    ("gated-fleet", "green"),
    ("quarantined-canary", "green"),
    ("quarantined-fleet", "green"),
];
/// The additional namespaces of an archive with safeguards.
const SAFEGUARD_COLORS: [(&str, &str); 4] =
    [("frozen", "green"), ("held", "red"), ("tested-canary", "blue"), ("tested-fleet", "green")];

/// The cluster `in-cluster` of an archive, whose agent is connected to a hub.
pub(super) struct ConnectedCluster {
    pub(super) cluster: EmbeddedCluster,
    pub(super) agent: AgentTask,
    /// The cluster's [`contents`] before the agent connected.
    pub(super) expected: BTreeMap<ResourceKey, Value>,
}

impl ConnectedCluster {
    /// Starts an agent on the archive's directory `data`.
    pub(super) async fn start(hub: &Hub, archive: &Workdir, data: &str) -> Result<Self> {
        // The simulated cluster is not in the archive, so the agent first fills it from its checkpoint.
        let (cluster, data) = (EmbeddedCluster::new(1), archive.join(data));
        let agent = start_agent(&data, &cluster, None);
        for (namespace, color) in COLORS.iter().chain(SAFEGUARD_COLORS.iter().filter(|_| has_safeguards(archive))) {
            until_data(&cluster, namespace, "settings", json!({"color": color})).await?;
        }
        until_decrypted(&cluster, "encrypted").await?;
        wait_until(WAIT_DEADLINE, "the Deployments and Secrets of shop", async || {
            Ok((contents(&cluster).keys().filter(|key| key.name == "web").count() == 4).then_some(()))
        })
        .await?;
        agent.stop().await?;
        let expected = contents(&cluster);

        let agent = start_agent(&data, &cluster, Some(hub));
        // The hub's record of a session survives its restart, so only a response proves that the agent is connected.
        wait_until(WAIT_DEADLINE, "the agent", async || {
            succeed(hub, &["app", "manifests", "encrypted", "--source", "live"]).await.map(Some)
        })
        .await?;
        Ok(Self { cluster, agent, expected })
    }
}

/// Runs `test` with a hub on the directory `data` of each selected archive.
pub(super) async fn with_hubs(
    data: &str,
    is_selected: impl Fn(&Workdir) -> bool,
    test: impl AsyncFn(&Hub, &Workdir) -> Result<()>,
) -> Result<()> {
    let mut archives = archives()?;
    archives.retain(is_selected);
    ensure!(!archives.is_empty(), "no archive has this work");
    for archive in archives {
        restore_repository(&archive)?;
        let hub = Hub::start_with(|_, folder| take_over(&archive, data, folder)).await?;
        test(&hub, &archive).await.with_context(|| format!("the directory {data}"))?;
    }
    Ok(())
}

pub(super) fn archived_applications(archive: &Workdir) -> Result<Vec<Value>> {
    let list: Value = serde_json::from_slice(&fs::read(archive.join("objects/applications.argoproj.io.json"))?)?;
    list["items"].as_array().cloned().context("no Applications")
}

/// Puts the Git repository at the path that the Applications name. It stays there, because other test runs share it.
fn restore_repository(archive: &Workdir) -> Result<()> {
    let url = archived_applications(archive)?[0]["spec"]["source"]["repoURL"].clone();
    let path = Path::new(url.as_str().and_then(|url| url.strip_prefix("file://")).context("no local repository")?);
    if !path.exists() {
        let parent = path.parent().context("the repository has no parent directory")?;
        fs::create_dir_all(parent)?;
        let staged = tempfile::tempdir_in(parent)?;
        copy_directory(&archive.join("repository"), &staged.path().join("repository"))?;
        let renamed = fs::rename(staged.path().join("repository"), path);
        ensure!(path.exists(), "cannot create {}: {renamed:?}", path.display());
    }
    Ok(())
}

/// Starts an agent, which is air-gapped unless it has a hub.
pub(super) fn start_agent(data: &Path, cluster: &EmbeddedCluster, hub: Option<&Hub>) -> AgentTask {
    let mut config = Config::embedded(data.to_owned(), Vec::from_iter(hub.map(|it| it.address.clone())), None, None);
    config.air_gapped = hub.is_none();
    AgentTask::start_on(config, cluster)
}

/// Returns the UID and content of each Secret, ConfigMap, Deployment and Namespace.
pub(super) fn contents(cluster: &EmbeddedCluster) -> BTreeMap<ResourceKey, Value> {
    let kinds = ["Secret", "ConfigMap", "Deployment", "Namespace"];
    cluster.with(|cluster| {
        let deployed = cluster.iter().filter(|(key, _)| kinds.contains(&key.kind.as_str()));
        let content = |it: &Value| json!({"uid": it["metadata"]["uid"], "spec": it["spec"], "data": it["data"]});
        deployed.map(|(key, object)| (key.clone(), content(object))).collect()
    })
}

pub(super) async fn until_data(cluster: &EmbeddedCluster, namespace: &str, name: &str, data: Value) -> Result<()> {
    wait_until(WAIT_DEADLINE, format!("{namespace}/{name}"), async || {
        let found = contents(cluster).into_iter().find(|(key, _)| key.namespace == namespace && key.name == name);
        found.map(|(_, content)| same(&content, "/data", data.clone())).transpose()
    })
    .await
}

pub(super) async fn until_decrypted(cluster: &EmbeddedCluster, namespace: &str) -> Result<()> {
    until_data(cluster, namespace, "database", json!({"password": STANDARD.encode(PASSWORD)})).await
}

pub(super) async fn succeed(hub: &Hub, arguments: &[&str]) -> Result<String> {
    let (code, output) = hub.windlass(arguments).await?;
    ensure!(code == 0, "windlass {arguments:?} exits with {code}: {output}");
    Ok(output)
}

/// Refreshes every Application, and checks that it can be rendered and that its history has no new entry.
pub(super) async fn refresh_without_a_sync(hub: &Hub, applications: &[Value]) -> Result<()> {
    for before in applications.iter().filter(|it| it["metadata"]["deletionTimestamp"].is_null()) {
        let name = before["metadata"]["name"].as_str().context("no name")?;
        succeed(hub, &["app", "get", name, "--refresh"]).await?;
        let application = hub.look.get("applications", "argocd", name).await?;
        ensure!(!has_condition(&application, conditions::COMPARISON_ERROR), "{application}");
        ensure!(!has_condition(&application, conditions::RENDERING_CHANGED), "{application}");
        ensure!(application["status"]["history"] == before["status"]["history"], "{name} was synced: {application}");
    }
    Ok(())
}

pub(super) fn has_condition(application: &Value, kind: &str) -> bool {
    application["status"]["conditions"].as_array().into_iter().flatten().any(|condition| condition["type"] == kind)
}

//! Runs hubs and agents on the data of an archive, and reads their clusters.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use windlass_agent::{Config, cluster::EmbeddedCluster};
use windlass_engine::DryRun;
use windlass_formats::yaml;
use windlass_model::{manifest::ResourceKey, status::conditions};
use windlass_tests::{WAIT_DEADLINE, Workdir, wait_until};

use super::{
    archives::{for_each_archive, unpack},
    copy_directory, has_safeguards, has_tenant, has_waits, take_over,
};
use crate::fleet::{AgentTask, Hub, same};

pub(super) const CLAIM: &str = "PersistentVolumeClaim";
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
        if has_tenant(archive) {
            restore_objects(archive, &cluster, "pruning")?;
        }
        if has_waits(archive) {
            restore_objects(archive, &cluster, "swapping")?;
            restore_objects(archive, &cluster, "confirming")?;
        }
        let agent = start_agent(&data, &cluster, None);
        if has_tenant(archive) {
            until_image(&cluster, "promoted-canary", 2).await?;
            until_image(&cluster, "promoted-fleet", 1).await?;
        }
        for (namespace, color) in COLORS.iter().chain(SAFEGUARD_COLORS.iter().filter(|_| has_safeguards(archive))) {
            until_data(&cluster, namespace, "settings", json!({"color": color})).await?;
        }
        until_decrypted(&cluster, "encrypted").await?;
        if has_waits(archive) {
            wait_until(WAIT_DEADLINE, "the generated password", async || Ok(find(&cluster, "Secret", "chart"))).await?;
        }
        wait_until(WAIT_DEADLINE, "the Deployments and Secrets of shop", async || {
            Ok((contents(&cluster).keys().filter(|key| key.name == "web").count() == 4).then_some(()))
        })
        .await?;
        agent.stop().await?;
        let expected = contents(&cluster);

        let agent = start_agent(&data, &cluster, Some(hub));
        // The hub's record of a session survives its restart, so only a response proves that the agent is connected.
        wait_until(WAIT_DEADLINE, "the agent", async || {
            read(hub, "/apis/argoproj.io/v1alpha1/namespaces/argocd/applications/encrypted/managedresources")
                .await
                .map(Some)
        })
        .await?;
        Ok(Self { cluster, agent, expected })
    }
}

/// Runs `test` with a hub on the directory `data` of each selected archive.
pub(super) fn with_hubs(
    data: &str,
    is_selected: fn(&Workdir) -> bool,
    test: impl AsyncFn(&Hub, &Workdir) -> Result<()>,
) -> Result<()> {
    for_each_archive(is_selected, with_hub(data, test))
}

/// Runs `test` with a hub on the directory `data` of the archive under test.
pub(super) async fn with_hub(data: &str, test: impl AsyncFn(&Hub, &Workdir) -> Result<()>) -> Result<()> {
    let archive = unpack()?;
    restore_repository(&archive)?;
    let hub = Hub::start_with(|_, folder| take_over(&archive, data, folder)).await?;
    test(&hub, &archive).await.with_context(|| format!("the directory {data}"))
}

/// Returns the hub's response to a GET request.
pub(super) async fn read(hub: &Hub, path: &str) -> Result<Value> {
    hub.client().request(http::Request::get(path).body(Vec::new())?).await.with_context(|| format!("read {path}"))
}

/// Creates the archived objects of an Application. Some have left Git, so the agent would not create them.
fn restore_objects(archive: &Workdir, cluster: &EmbeddedCluster, application: &str) -> Result<()> {
    let documents = yaml::values(&fs::read(archive.join(format!("{application}.yaml")))?, &yaml::Options::default())?;
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": application}});
    for mut object in [namespace].into_iter().chain(documents.into_iter().map(|it| it.value)) {
        for field in ["uid", "resourceVersion", "managedFields"] {
            windlass_formats::json::remove(&mut object, &["metadata", field]);
        }
        cluster.with(|cluster| cluster.apply(&object, "windlass", DryRun::No))?;
    }
    Ok(())
}

/// Returns the [`contents`] of a namespace's first object of this kind.
pub(super) fn find(cluster: &EmbeddedCluster, kind: &str, namespace: &str) -> Option<Value> {
    contents(cluster).into_iter().find(|(key, _)| key.kind == kind && key.namespace == namespace).map(|(_, it)| it)
}

pub(super) async fn until_image(cluster: &EmbeddedCluster, namespace: &str, tag: u8) -> Result<()> {
    wait_until(WAIT_DEADLINE, format!("the image of {namespace}"), async || {
        let (found, image) = (find(cluster, "Deployment", namespace), format!("registry.example.com/api:{tag}"));
        found.map(|it| same(&it, "/spec/template/spec/containers/0/image", image)).transpose()
    })
    .await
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

/// Returns the UID and content of each Secret, ConfigMap, Deployment, Namespace and claim.
pub(super) fn contents(cluster: &EmbeddedCluster) -> BTreeMap<ResourceKey, Value> {
    let kinds = ["Secret", "ConfigMap", "Deployment", "Namespace", CLAIM];
    cluster.with(|cluster| {
        let deployed = cluster.iter().filter(|(key, _)| kinds.contains(&key.kind.as_str()));
        let content = |it: &Value| json!({"uid": it["metadata"]["uid"], "spec": it["spec"], "data": it["data"]});
        deployed.map(|(key, object)| (key.clone(), content(object))).collect()
    })
}

/// Fails with the objects of `cluster` that differ from the `expected` [`contents`].
pub(super) fn ensure_contents(cluster: &EmbeddedCluster, expected: &BTreeMap<ResourceKey, Value>) -> Result<()> {
    let found = contents(cluster);
    let mut differences = BTreeSet::new();
    for key in expected.keys().chain(found.keys()) {
        if expected.get(key) != found.get(key) {
            differences.insert(format!(
                "{key}: expected {}, found {}",
                json!(expected.get(key)),
                json!(found.get(key))
            ));
        }
    }
    ensure!(differences.is_empty(), "the cluster has changed: {differences:#?}");
    Ok(())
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

/// Refreshes every Application, and checks that it renders as before and that its history has no new entry.
pub(super) async fn refresh_without_a_sync(hub: &Hub, applications: &[Value]) -> Result<()> {
    for before in applications.iter().filter(|it| it["metadata"]["deletionTimestamp"].is_null()) {
        let name = before["metadata"]["name"].as_str().context("no name")?;
        let namespace = before["metadata"]["namespace"].as_str().context("no namespace")?;
        succeed(hub, &["app", "get", &format!("{namespace}/{name}"), "--refresh"]).await?;
        let application = hub.look.get("applications", namespace, name).await?;
        let is_offline =
            ["lost", "unsent"].iter().any(|cluster| application["spec"]["destination"]["name"] == *cluster);
        let has_error = has_condition(&application, conditions::COMPARISON_ERROR);
        ensure!(is_offline || has_error == (name == "receiver"), "{application}");
        ensure!(!has_condition(&application, conditions::RENDERING_CHANGED), "{application}");
        ensure!(application["status"]["history"] == before["status"]["history"], "{name} was synced: {application}");
    }
    Ok(())
}

pub(super) fn has_condition(application: &Value, kind: &str) -> bool {
    application["status"]["conditions"].as_array().into_iter().flatten().any(|condition| condition["type"] == kind)
}

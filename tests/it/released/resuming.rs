//! Tests that a fleet resumes the work that a released version left unfinished, and repeats none of its finished work.

use std::{collections::BTreeMap, fs, path::Path};

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use windlass_agent::{Config, cluster::EmbeddedCluster};
use windlass_model::{manifest::ResourceKey, status::conditions};
use windlass_tests::{WAIT_DEADLINE, Workdir, scenario, wait_until};

use super::{archives, copy_directory, take_over};
use crate::{
    airgap::{Plant, text},
    fleet::{AgentTask, Hub, same},
    notifications::mock::MockService,
};

/// The encrypted value of the Secret `database`.
const PASSWORD: &str = "only-for-the-archive";
/// The color of the ConfigMap `settings` in each self-healing namespace of `in-cluster`, when the archive was made.
const COLORS: [(&str, &str); 4] = [
    ("gated-canary", "blue"),
    ("gated-fleet", "green"),
    ("quarantined-canary", "green"),
    ("quarantined-fleet", "green"),
];

/// Starts a hub on the log, and then on the snapshot, of each archive with unfinished work, and runs `test`.
async fn with_each_hub(test: impl AsyncFn(&Hub, &Workdir) -> Result<()>) -> Result<()> {
    for data in ["hub", "restored"] {
        let mut archives = archives()?;
        archives.retain(|archive| archive.join("repository").exists());
        ensure!(!archives.is_empty(), "no archive has unfinished work");
        for archive in archives {
            restore_repository(&archive)?;
            let hub = Hub::start_with(|_, folder| take_over(&archive, data, folder)).await?;
            test(&hub, &archive).await.with_context(|| format!("the directory {data}"))?;
        }
    }
    Ok(())
}

fn archived_applications(archive: &Workdir) -> Result<Vec<Value>> {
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
fn start_agent(data: &Path, cluster: &EmbeddedCluster, hub: Option<&Hub>) -> AgentTask {
    let mut config = Config::embedded(data.to_owned(), Vec::from_iter(hub.map(|it| it.address.clone())), None, None);
    config.air_gapped = hub.is_none();
    AgentTask::start_on(config, cluster)
}

/// Returns the UID and content of each Secret, ConfigMap, Deployment and Namespace.
fn contents(cluster: &EmbeddedCluster) -> BTreeMap<ResourceKey, Value> {
    let kinds = ["Secret", "ConfigMap", "Deployment", "Namespace"];
    cluster.with(|cluster| {
        let deployed = cluster.iter().filter(|(key, _)| kinds.contains(&key.kind.as_str()));
        let content = |it: &Value| json!({"uid": it["metadata"]["uid"], "spec": it["spec"], "data": it["data"]});
        deployed.map(|(key, object)| (key.clone(), content(object))).collect()
    })
}

async fn until_data(cluster: &EmbeddedCluster, namespace: &str, name: &str, data: Value) -> Result<()> {
    wait_until(WAIT_DEADLINE, format!("{namespace}/{name}"), async || {
        let found = contents(cluster).into_iter().find(|(key, _)| key.namespace == namespace && key.name == name);
        found.map(|(_, content)| same(&content, "/data", data.clone())).transpose()
    })
    .await
}

async fn until_decrypted(cluster: &EmbeddedCluster, namespace: &str) -> Result<()> {
    until_data(cluster, namespace, "database", json!({"password": STANDARD.encode(PASSWORD)})).await
}

async fn succeed(hub: &Hub, arguments: &[&str]) -> Result<String> {
    let (code, output) = hub.windlass(arguments).await?;
    ensure!(code == 0, "windlass {arguments:?} exits with {code}: {output}");
    Ok(output)
}

/// Refreshes every Application, and checks that it can be rendered and that its history has no new entry.
async fn refresh_without_a_sync(hub: &Hub, applications: &[Value]) -> Result<()> {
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

fn has_condition(application: &Value, kind: &str) -> bool {
    application["status"]["conditions"].as_array().into_iter().flatten().any(|condition| condition["type"] == kind)
}

async fn rollout_phases(hub: &Hub) -> Result<Vec<String>> {
    let rollouts = hub.look.list("rollouts", "argocd").await?;
    let gated = rollouts.iter().filter_map(|rollout| {
        let owner = rollout["spec"]["owner"]["name"].as_str().filter(|it| ["gated", "quarantined"].contains(it))?;
        Some(format!("{owner} {}", rollout["status"]["phase"].as_str()?))
    });
    let mut phases: Vec<String> = gated.collect();
    phases.sort();
    Ok(phases)
}

#[test]
fn an_upgrade_deploys_and_deletes_nothing_until_the_rollout_is_approved() -> Result<()> {
    scenario(with_each_hub(async |hub, archive| {
        // The simulated cluster is not in the archive, so the agent first fills it from its checkpoint.
        let (cluster, data) = (EmbeddedCluster::new(1), archive.join("agent"));
        let agent = start_agent(&data, &cluster, None);
        for (namespace, color) in COLORS {
            until_data(&cluster, namespace, "settings", json!({"color": color})).await?;
        }
        until_decrypted(&cluster, "encrypted").await?;
        wait_until(WAIT_DEADLINE, "the Deployments and Secrets of shop", async || {
            Ok((contents(&cluster).keys().filter(|key| key.name == "web").count() == 4).then_some(()))
        })
        .await?;
        agent.stop().await?;
        let (mut expected, mut applications) = (contents(&cluster), archived_applications(archive)?);

        let agent = start_agent(&data, &cluster, Some(hub));
        // The hub's record of a session survives its restart, so only a response proves that the agent is connected.
        wait_until(WAIT_DEADLINE, "the agent", async || {
            succeed(hub, &["app", "manifests", "encrypted", "--source", "live"]).await.map(Some)
        })
        .await?;
        refresh_without_a_sync(hub, &applications).await?;
        ensure!(contents(&cluster) == expected, "the cluster has changed: {:#?}", contents(&cluster));
        let phases = rollout_phases(hub).await?;
        ensure!(
            phases == ["gated Paused", "gated Succeeded", "quarantined RolledBack", "quarantined Succeeded"],
            "{phases:?}"
        );

        succeed(hub, &["rollout", "approve", "gated"]).await?;
        wait_until(WAIT_DEADLINE, "the approved rollout", async || {
            let phases = rollout_phases(hub).await?;
            ensure!(phases[..2] == ["gated Succeeded"; 2] && phases.len() == 4, "{phases:?}");
            Ok(Some(()))
        })
        .await?;
        applications.retain(|application| application["metadata"]["name"] != "gated-fleet");
        refresh_without_a_sync(hub, &applications).await?;
        let approved = expected.iter_mut().find(|(key, _)| key.namespace == "gated-fleet" && key.name == "settings");
        approved.context("no ConfigMap")?.1["data"]["color"] = json!("blue");
        ensure!(contents(&cluster) == expected, "the cluster has other changes: {:#?}", contents(&cluster));
        for name in ["quarantined-canary", "quarantined-fleet"] {
            let application = hub.look.get("applications", "argocd", name).await?;
            ensure!(has_condition(&application, conditions::QUARANTINED), "{application}");
        }
        agent.stop().await
    }))
}

#[test]
fn a_queued_notification_is_delivered_once() -> Result<()> {
    scenario(with_each_hub(async |hub, archive| {
        let archived: Value = serde_json::from_slice(&fs::read(archive.join("notifications.json"))?)?;
        let service = MockService::start().await?;
        let settings = json!({"url": format!("{}/hook", service.url)}).to_string();
        let patch = json!({"data": {"service.webhook.tracker": settings}}).to_string();
        hub.kubectl.run(&["patch", "configmap", "argocd-notifications-cm", "-n", "argocd", "-p", &patch]).await?;
        wait_until(WAIT_DEADLINE, "the delivery", async || {
            let listed: Value = serde_json::from_str(&succeed(hub, &["notifications", "list", "-o", "json"]).await?)?;
            ensure!(listed.as_array().map(Vec::len) == Some(1), "{listed}");
            same(&listed, "/0/status", "Delivered")?;
            for field in ["trigger", "createdAt", "object"] {
                ensure!(listed[0].get(field).is_some() && listed[0][field] == archived[0][field], "{listed}");
            }
            Ok(Some(()))
        })
        .await?;
        let requests = service.accepted("/hook");
        ensure!(requests.len() == 1, "{requests:?}");
        Ok(())
    }))
}

#[test]
fn an_air_gapped_site_exchanges_files_of_both_versions_and_keeps_its_key_group() -> Result<()> {
    scenario(with_each_hub(async |hub, archive| {
        let plant = Plant { name: "plant".to_owned(), agent: None, folder: Workdir::new("plant")? };
        copy_directory(&archive.join("airgap/site"), &plant.folder.join("data"))?;
        let cluster = EmbeddedCluster::new(1);
        let agent = start_agent(&plant.folder.join("data"), &cluster, None);
        until_data(&cluster, "plant", "settings", json!({"color": "green"})).await?;
        until_decrypted(&cluster, "plant").await?;

        succeed(hub, &["airgap", "import", text(&archive.join("airgap/plant.report"))?]).await?;
        plant.import(&archive.join("airgap/export"), &[]).await?;
        until_data(&cluster, "plant", "settings", json!({"color": "blue"})).await?;
        let deployed = contents(&cluster);

        // A rotation fails unless the key file and the record of each member are intact.
        let key_file = archive.join("keys/shared.agekey");
        let rotate = ["key-group", "rotate", "shared", "--key-file", text(&key_file)?];
        let status: Value = serde_json::from_str(&hub.kubectl.run(&["get", "--raw", "/hub/status"]).await?)?;
        if status["status"]["epoch"].as_u64().context("no epoch")? > 1 {
            ensure!(hub.windlass(&rotate).await?.0 == 1, "a restore may bring back a removed member");
            succeed(hub, &["key-group", "add", "shared", "in-cluster", "plant", "--key-file", text(&key_file)?])
                .await?;
        }
        if status["status"]["epoch"] == 1 {
            ensure!(hub.windlass(&rotate).await?.0 == 1, "an air-gapped site cannot reveal a reverted hub");
            ensure!(hub.windlass(&["key-group", "list"]).await?.1.contains("Unverified"));
        }
        succeed(hub, &[&rotate[..], &["--confirm-members", "in-cluster,plant"]].concat()).await?;
        ensure!(hub.windlass(&["key-group", "list"]).await?.1.contains("Ready"));
        let (export, report) = (plant.folder.join("export"), plant.folder.join("report"));
        succeed(hub, &["airgap", "export", "--cluster", "plant", "-o", text(&export)?]).await?;
        plant.import(&export, &[]).await?;
        wait_until(WAIT_DEADLINE, "a report of the sync", async || {
            plant.run(&["report", "-o", text(&report)?]).await?;
            succeed(hub, &["airgap", "import", text(&report)?]).await?;
            let application = hub.look.get("applications", "argocd", "plant").await?;
            same(&application, "/status/sync/status", "Synced")?;
            same(&application, "/status/history/1/revision", application["status"]["sync"]["revision"].clone())
                .map(Some)
        })
        .await?;
        ensure!(contents(&cluster) == deployed, "the site has changed: {:#?}", contents(&cluster));
        agent.stop().await
    }))
}

//! Tests that a fleet resumes the work that a released version left unfinished, and repeats none of its finished work.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_agent::cluster::EmbeddedCluster;
use windlass_model::status::conditions;
use windlass_tests::{WAIT_DEADLINE, Workdir, wait_until};

use super::{
    archives::for_each_archive,
    copy_directory,
    fixture::{
        ConnectedCluster, archived_applications, contents, ensure_contents, has_condition, read,
        refresh_without_a_sync, start_agent, succeed, until_data, until_decrypted, with_hub,
    },
    has_safeguards,
};
use crate::{
    airgap::{Plant, text},
    fleet::{Hub, same},
    notifications::mock::MockService,
};

/// Runs `test` with a hub on the log, and then on the snapshot, of each archive with unfinished work.
fn with_each_hub(test: impl AsyncFn(&Hub, &Workdir) -> Result<()>) -> Result<()> {
    let has_work = |archive: &Workdir| archive.join("repository").exists();
    for_each_archive(has_work, async {
        with_hub("hub", &test).await?;
        with_hub("restored", &test).await
    })
}

async fn is_restored(hub: &Hub) -> Result<bool> {
    let status = read(hub, "/hub/status").await?;
    Ok(status["status"]["epoch"].as_u64().context("no epoch")? > 1)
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
    with_each_hub(async |hub, archive| {
        let ConnectedCluster { cluster, agent, mut expected } = ConnectedCluster::start(hub, archive, "agent").await?;
        let mut applications = archived_applications(archive)?;
        refresh_without_a_sync(hub, &applications).await?;
        ensure_contents(&cluster, &expected)?;
        if has_safeguards(archive) && is_restored(hub).await? {
            // From state version 8, a restore ends the rollouts and holds their Applications.
            let application = hub.look.get("applications", "argocd", "gated-fleet").await?;
            ensure!(has_condition(&application, conditions::HELD), "{application}");
            return agent.stop().await;
        }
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
        ensure_contents(&cluster, &expected)?;
        for name in ["quarantined-canary", "quarantined-fleet"] {
            let application = hub.look.get("applications", "argocd", name).await?;
            ensure!(has_condition(&application, conditions::QUARANTINED), "{application}");
        }
        agent.stop().await
    })
}

#[test]
fn a_queued_notification_is_delivered_once() -> Result<()> {
    with_each_hub(async |hub, archive| {
        let archived: Vec<Value> = serde_json::from_slice(&fs::read(archive.join("notifications.json"))?)?;
        let service = MockService::start().await?;
        let settings = json!({"url": format!("{}/hook", service.url)}).to_string();
        let patch = json!({"data": {"service.webhook.tracker": settings}}).to_string();
        let request = http::Request::patch("/api/v1/namespaces/argocd/configmaps/argocd-notifications-cm");
        let request = request.header("Content-Type", "application/merge-patch+json").body(patch.into_bytes())?;
        hub.client().request_text(request).await?;
        wait_until(WAIT_DEADLINE, "the delivery", async || {
            let listed = succeed(hub, &["notifications", "list", "-o", "json"]).await?;
            let listed: Vec<Value> = serde_json::from_str(&listed)?;
            ensure!(!listed.is_empty() && listed.len() == archived.len(), "{listed:?}");
            for queued in &archived {
                let found = listed.iter().find(|it| it["object"] == queued["object"]).context("a message is lost")?;
                same(found, "/status", "Delivered")?;
                for field in ["trigger", "createdAt", "object"] {
                    ensure!(found.get(field).is_some() && found[field] == queued[field], "{found}");
                }
            }
            Ok(Some(()))
        })
        .await?;
        let requests = service.accepted("/hook");
        ensure!(requests.len() == archived.len(), "{requests:?}");
        Ok(())
    })
}

#[test]
fn an_air_gapped_site_exchanges_files_of_both_versions_and_keeps_its_key_group() -> Result<()> {
    with_each_hub(async |hub, archive| {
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
        if is_restored(hub).await? {
            ensure!(hub.windlass(&rotate).await?.0 == 1, "a restore may bring back a removed member");
            succeed(hub, &["key-group", "add", "shared", "in-cluster", "plant", "--key-file", text(&key_file)?])
                .await?;
        }
        succeed(hub, &rotate).await?;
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
        ensure_contents(&cluster, &deployed)?;
        agent.stop().await
    })
}

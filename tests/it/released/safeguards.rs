//! Tests that a released version's freeze, hold, unsent deletion, Job check and kit still apply, and that each can end.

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
        ConnectedCluster, contents, ensure_contents, has_condition, start_agent, succeed, until_data, until_decrypted,
        with_hub, with_hubs,
    },
    has_safeguards,
};
use crate::{
    airgap::{Plant, text},
    fleet::{AgentTask, Hub, same},
};

async fn until_condition(hub: &Hub, name: &str, kind: &str) -> Result<Value> {
    hub.until(name, |application| has_condition(application, kind).then_some(()).context("no condition")).await
}

/// Checks that an Application differs from Git because of the condition `kind`, and that its cluster is unchanged.
async fn stays_blocked(hub: &Hub, site: &ConnectedCluster, name: &str, kind: &str) -> Result<()> {
    succeed(hub, &["app", "get", name, "--refresh"]).await?;
    until_condition(hub, name, kind).await?;
    hub.until(name, |application| same(application, "/status/sync/status", "OutOfSync")).await?;
    ensure_contents(&site.cluster, &site.expected)?;
    Ok(())
}

#[test]
fn a_commit_waits_until_the_freeze_ends() -> Result<()> {
    with_hubs("hub", has_safeguards, async |hub, archive| {
        let site = ConnectedCluster::start(hub, archive, "agent").await?;
        stays_blocked(hub, &site, "frozen", conditions::FROZEN).await?;
        succeed(hub, &["unfreeze"]).await?;
        until_data(&site.cluster, "frozen", "settings", json!({"color": "blue"})).await?;
        site.agent.stop().await
    })
}

#[test]
fn a_held_application_keeps_its_lost_edit_until_it_is_resumed() -> Result<()> {
    with_hubs("held/hub", has_safeguards, async |hub, archive| {
        // No agent is connected, so the hub knows the cluster's manifests only from the stored hold.
        wait_until(WAIT_DEADLINE, "the review", async || {
            let (_, review) = hub.windlass(&["recovery", "review", "held", "-o", "json"]).await?;
            ensure!(review.contains("ManifestsUnknown"), "{review}");
            Ok(Some(()))
        })
        .await?;
        let site = ConnectedCluster::start(hub, archive, "held/agent").await?;
        ensure!(hub.windlass(&["recovery", "resume", "held"]).await?.0 == 1, "the resume needs no --force");
        stays_blocked(hub, &site, "held", conditions::HELD).await?;
        succeed(hub, &["recovery", "resume", "held", "--force", "--confirm-deletions"]).await?;
        until_data(&site.cluster, "held", "settings", json!({"color": "green"})).await?;
        site.agent.stop().await
    })
}

/// Waits until the check of the rollout `tested` has passed with a Job other than `earlier`, and returns that Job's name.
async fn until_check_passed(hub: &Hub, earlier: &str) -> Result<String> {
    wait_until(WAIT_DEADLINE, "the Job check", async || {
        let explanation = succeed(hub, &["rollout", "explain", "tested", "-o", "json"]).await?;
        let explanation: Value = serde_json::from_str(&explanation)?;
        same(&explanation, "/status/checks/0/job/outcome", "Succeeded")?;
        same(&explanation, "/status/waitingFor", "Approval")?;
        let name = explanation["status"]["checks"][0]["job"]["name"].as_str().context("the Job has no name")?;
        Ok((name != earlier).then(|| name.to_owned()))
    })
    .await
}

#[test]
fn a_job_check_keeps_its_result_and_runs_again_only_on_request() -> Result<()> {
    with_hubs("hub", has_safeguards, async |hub, archive| {
        let archived = until_check_passed(hub, "").await?;
        let site = ConnectedCluster::start(hub, archive, "agent").await?;
        let jobs = || -> Vec<String> {
            site.cluster
                .with(|it| it.iter().filter(|(key, _)| key.kind == "Job").map(|(key, _)| key.name.clone()).collect())
        };
        succeed(hub, &["app", "get", "tested-canary", "--refresh"]).await?;
        ensure!(jobs().is_empty() && until_check_passed(hub, "").await? == archived, "the check ran again");

        // Right after the agent has reconnected, the rollout can briefly refuse the command.
        wait_until(WAIT_DEADLINE, "an accepted `rollout verify`", async || {
            succeed(hub, &["rollout", "verify", "tested"]).await.map(Some)
        })
        .await?;
        let repeated = until_check_passed(hub, &archived).await?;
        ensure!(jobs() == [repeated], "{:?}", jobs());
        succeed(hub, &["rollout", "approve", "tested"]).await?;
        until_data(&site.cluster, "tested-fleet", "settings", json!({"color": "blue"})).await?;
        site.agent.stop().await
    })
}

/// The air-gapped site `depot`, which was installed from a kit.
struct KitSite {
    plant: Plant,
    cluster: EmbeddedCluster,
    agent: AgentTask,
}

impl KitSite {
    /// Starts the agent, and enrols it with the archived report.
    async fn enrol(hub: &Hub, archive: &Workdir) -> Result<Self> {
        let plant = Plant { name: "depot".to_owned(), agent: None, folder: Workdir::new("depot")? };
        copy_directory(&archive.join("kit/site"), &plant.folder.join("data"))?;
        let cluster = EmbeddedCluster::new(1);
        let agent = start_agent(&plant.folder.join("data"), &cluster, None);
        until_decrypted(&cluster, "depot").await?;
        for namespace in ["depot", "retired"] {
            until_data(&cluster, namespace, "settings", json!({"color": "green"})).await?;
        }
        let (report, key) = (archive.join("kit/depot.report"), fs::read_to_string(archive.join("kit/fingerprint"))?);
        ensure!(hub.windlass(&["airgap", "import", text(&report)?]).await?.0 != 0, "the hub has not required the key");
        succeed(hub, &["airgap", "import", text(&report)?, "--key", key.trim()]).await?;
        Ok(Self { plant, cluster, agent })
    }

    async fn import_export(&self, hub: &Hub) -> Result<()> {
        let export = self.plant.folder.join("export");
        succeed(hub, &["airgap", "export", "--cluster", "depot", "-o", text(&export)?]).await?;
        self.plant.import(&export, &[]).await.map(drop)
    }

    async fn carry_report(&self, hub: &Hub) -> Result<()> {
        let report = self.plant.folder.join("report");
        self.plant.run(&["report", "-o", text(&report)?]).await?;
        succeed(hub, &["airgap", "import", text(&report)?]).await.map(drop)
    }

    fn has_kit_key(&self) -> Result<bool> {
        Ok(fs::read_to_string(self.plant.folder.join("data/kit.json"))?.contains("AGE-SECRET"))
    }
}

#[test]
fn a_site_from_a_kit_enrols_and_gets_the_waiting_deletion_with_its_next_export() -> Result<()> {
    with_hubs("hub", has_safeguards, async |hub, archive| {
        let site = KitSite::enrol(hub, archive).await?;
        until_condition(hub, "retired", conditions::DELETION_NOT_SENT).await?;
        ensure!(site.has_kit_key()?, "the agent has lost the kit's key");
        let mut expected = contents(&site.cluster);
        expected.retain(|key, _| key.namespace != "retired");

        // The archived report is from an agent that may be too old for a deletion.
        site.carry_report(hub).await?;
        site.import_export(hub).await?;
        wait_until(WAIT_DEADLINE, "a report of the deletion", async || {
            site.carry_report(hub).await?;
            same(&hub.look.get("applications", "argocd", "depot").await?, "/status/sync/status", "Synced")?;
            Ok(hub.look.find("applications", "argocd", "retired").await?.is_none().then_some(()))
        })
        .await?;
        ensure_contents(&site.cluster, &expected)?;
        ensure!(!site.has_kit_key()?, "the agent has kept the kit's key");
        site.agent.stop().await
    })
}

#[test]
fn the_waiting_deletion_can_be_cancelled() -> Result<()> {
    for_each_archive(has_safeguards, async {
        for data in ["hub", "restored", "held/hub"] {
            with_hub(data, async |hub, archive| {
                let site = KitSite::enrol(hub, archive).await?;
                let expected = contents(&site.cluster);
                succeed(hub, &["app", "undelete", "retired"]).await?;
                site.import_export(hub).await?;
                site.carry_report(hub).await?;
                let application = hub.look.get("applications", "argocd", "retired").await?;
                ensure!(application["metadata"]["deletionTimestamp"].is_null(), "{application}");
                ensure_contents(&site.cluster, &expected)?;
                site.agent.stop().await
            })
            .await?;
        }
        Ok(())
    })
}

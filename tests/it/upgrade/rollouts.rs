//! Tests that an upgrade keeps the quarantine and the pending approval of a Rollout of state version 6.

use anyhow::{Result, ensure};
use serde_json::json;
use windlass_tests::scenario;

use super::older_hub::OlderHub;
use crate::{
    fleet::{Fleet, same},
    rollbacks::{create_gated, decide, until_phase, write_settings},
};

#[test]
fn an_upgrade_releases_nothing_that_was_blocked() -> Result<()> {
    scenario(async {
        let older = OlderHub::new()?;
        let mut fleet = Fleet::start_around(older.start_peer(), ["east"], Default::default()).await?;
        let repository = fleet.repository("shop")?;
        let commit =
            |content: &str| write_settings(&repository, content).and_then(|()| repository.commit_and_push(content));
        commit("one")?;
        create_gated(&fleet, &repository, json!({"approval": true})).await?;
        until_phase(&fleet, "Paused", 1).await?;
        decide(&fleet, "approve").await?;
        until_phase(&fleet, "Succeeded", 1).await?;
        commit("bad")?;
        until_phase(&fleet, "Paused", 1).await?;
        decide(&fleet, "rollback").await?;
        until_phase(&fleet, "RolledBack", 1).await?;
        commit("two")?;
        until_phase(&fleet, "Paused", 1).await?;

        fleet.hub.process.kill()?;
        fleet.hub.restart().await?;
        older.remove(&fleet.hub).await?;
        // Only the new model sets this field, so the rollout has been converted and evaluated.
        windlass_tests::wait_until(windlass_tests::WAIT_DEADLINE, "the converted Rollout", async || {
            let rollouts = fleet.hub.look.list("rollouts", "argocd").await?;
            ensure!(rollouts.len() == 3, "{rollouts:?}");
            Ok(rollouts.iter().any(|rollout| rollout["status"]["waitingFor"] == "Approval").then_some(()))
        })
        .await?;
        let site = fleet.first()?;
        same(&site.look.get("configmaps", "shop", "settings").await?, "/data/content", "one")?;
        decide(&fleet, "approve").await?;
        until_phase(&fleet, "Succeeded", 2).await?;
        same(&site.look.get("configmaps", "shop", "settings").await?, "/data/content", "two")?;

        commit("bad")?;
        let is_quarantined = |application: &serde_json::Value| {
            let conditions = &application["status"]["conditions"];
            ensure!(conditions.as_array().into_iter().flatten().any(|it| it["type"] == "Quarantined"), "{conditions}");
            Ok(())
        };
        fleet.hub.until("shop", is_quarantined).await.map(drop)
    })
}

//! The faults of an audit. Each begins after a release has succeeded, and has ended when it returns.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_test_host::{START_DEADLINE, wait_until};
use windlass_test_support::Random;

use super::{
    RealCluster,
    shop::{self, ENVIRONMENTS, GROUP},
    stage::Stage,
};
use crate::{
    hub::ROLLOUTS,
    manifests::merged,
    views::{items, text},
};

/// The least time for which the claims are read after a fault. A correct product passes however long it is.
const AUDIT_TIME: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    RestoredEtcd,
    RevokedPermission,
    RemovedVersion,
    UnreachableGit,
    AbortedRelease,
    ServerSideHotfix,
    BrokenImage,
}

impl Fault {
    pub(super) const ALL: [Self; 7] = [
        Self::RestoredEtcd,
        Self::RevokedPermission,
        Self::RemovedVersion,
        Self::UnreachableGit,
        Self::AbortedRelease,
        Self::ServerSideHotfix,
        Self::BrokenImage,
    ];

    /// Causes the fault, and returns the false claim that it leads to.
    pub(super) async fn play(
        self,
        stage: &mut Stage<'_, impl RealCluster>,
        random: &mut Random,
    ) -> Result<Option<String>> {
        let place = json!({"metadata": {"namespace": random.pick(&ENVIRONMENTS)}});
        match self {
            Self::RestoredEtcd => {
                stage.cluster.save().await?;
                stage.release().await?;
                stage.cluster.restore().await?;
                stage.audit_for(AUDIT_TIME).await
            }
            Self::RevokedPermission => revoke(stage, &merged(shop::widget("v1", "edited"), &place)).await,
            Self::RemovedVersion => {
                stage.cluster.apply(&shop::definition("v2")).await?;
                edit(stage, &merged(shop::widget("v2", "edited"), &place)).await?;
                let found = stage.audit_for(AUDIT_TIME).await?;
                stage.cluster.apply(&shop::definition("v1")).await.map(|()| found)
            }
            Self::UnreachableGit => watch_unread_commit(stage).await,
            Self::AbortedRelease => abort(stage).await,
            Self::ServerSideHotfix => {
                edit(stage, &merged(shop::config_map("settings", "edited"), &place)).await?;
                stage.audit_for(AUDIT_TIME).await
            }
            Self::BrokenImage => {
                let commit = stage.commit("broken")?;
                let has_failed =
                    |it: &Value| text(it, "/spec/revision") == commit && text(it, "/status/phase") == "RolledBack";
                stage.audit_until(|reading| reading.rollouts.iter().any(has_failed)).await
            }
        }
    }
}

/// Applies an object as soon as its version is served.
async fn edit(stage: &Stage<'_, impl RealCluster>, object: &Value) -> Result<()> {
    wait_until(START_DEADLINE, "an edit", async || stage.cluster.apply(object).await.map(Some)).await
}

/// Applies `edited` while the agent may not read its kind.
async fn revoke(stage: &mut Stage<'_, impl RealCluster>, edited: &Value) -> Result<Option<String>> {
    let served = stage.cluster.get("/apis").await?;
    let others = items(&served, "/groups").iter().map(|it| text(it, "/name")).filter(|it| *it != GROUP);
    stage.cluster.apply(&shop::role(&Vec::from_iter(others.chain([""])))).await?;
    // Kubernetes checks the permission only when a watch begins.
    stage.cluster.restart().await?;
    edit(stage, edited).await?;
    let found = stage.audit_for(AUDIT_TIME).await?;
    stage.cluster.apply(&shop::role(&["*"])).await.map(|()| found)
}

/// Runs `rollout watch` for a commit that the hub cannot read.
async fn watch_unread_commit(stage: &mut Stage<'_, impl RealCluster>) -> Result<Option<String>> {
    stage.repository.set_reachable(false)?;
    let commit = stage.commit("good")?;
    let watch = stage.hub.run_cli(&["rollout", "watch", "shop", "--timeout", "5"]).await?.context("the watch hangs")?;
    let found = stage.audit_for(Duration::ZERO).await?;
    stage.repository.set_reachable(true)?;
    stage.await_rollout(&commit).await?;
    Ok(found.or_else(|| watch.status.success().then(|| format!("rollout watch passed before {commit:.7} was read"))))
}

/// Aborts a release that waits for the sync window of production, and then opens the window.
async fn abort(stage: &mut Stage<'_, impl RealCluster>) -> Result<Option<String>> {
    let production = shop::application(ENVIRONMENTS[1]);
    stage.hub.apply_as(&stage.hub.token, &shop::project(std::slice::from_ref(&production))).await?;
    stage.audit_for(AUDIT_TIME).await?;
    let commit = stage.commit("good")?;
    let is_waiting =
        |it: &Value| text(it, "/spec/revision") == commit && text(it, "/status/stepName") == ENVIRONMENTS[1];
    stage.audit_until(|reading| reading.rollouts.iter().any(is_waiting)).await?;
    stage.audit_for(AUDIT_TIME).await?;
    ensure!(!stage.auditor.has_seen(&production, &commit), "the sync window has not held the release");
    let rollout = stage.read().await?.rollouts.into_iter().find(is_waiting).context("no rollout waits")?;
    let decision = json!({"metadata": {"annotations": {"windlass.io/decision": "abort"}}});
    stage.hub.patch(&format!("{ROLLOUTS}/{}", text(&rollout, "/metadata/name")), &decision).await?;
    stage.auditor.withdraw(&production, &commit);
    stage.hub.apply_as(&stage.hub.token, &shop::project(&[])).await?;
    stage.audit_for(AUDIT_TIME * 3).await
}

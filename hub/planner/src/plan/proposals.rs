//! Proposes the Application changes of a planning pass. They are staged in the Raft log while other Applications are
//! still rendering, and activated at the end.

use std::sync::Arc;

use tokio::task::JoinSet;
use windlass_decide::planner::{self, PlanLimits, Plans, SourceResolution};
use windlass_hub_core::{
    Command, ObjectKey, ObjectRecord, State,
    command::{ENVELOPE_OBJECTS_MAX, TargetChange},
    state::{Rerendered, TriedRecord},
};
use windlass_hub_state::replica::Replica;
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::RolloutCause,
};
use windlass_store::blobs::BlobLease;

use super::propose;
use crate::rendering::Renderer;

/// The maximum number of plan parts that are being proposed at the same time.
const STAGING_MAX: usize = 4;

/// Collects and proposes the Application changes that were computed from one snapshot of the state.
pub(super) struct Proposals {
    replica: Replica,
    renderer: Renderer,
    state: Arc<State>,
    plans: Plans,
    /// Leases that protect new bundles from garbage collection until a committed command references them.
    leases: Vec<BlobLease>,
    staging: JoinSet<bool>,
    failed: bool,
    /// The changed Applications, each with the digests of its old and new target manifests.
    targets: Vec<(NamespacedName, Option<Digest>, Digest)>,
    /// The outcomes of commits that did not change an Application's target manifests.
    tried: Vec<(NamespacedName, TriedRecord)>,
    /// Results for Applications whose targets an earlier Windlass version rendered.
    rerendered: Vec<Rerendered>,
}

impl Proposals {
    pub(super) fn new(replica: &Replica, renderer: &Renderer, state: Arc<State>) -> Self {
        let plans = Plans::new(&state, RolloutCause::Commit, PlanLimits::default());
        let (replica, renderer) = (replica.clone(), renderer.clone());
        let (leases, staging, targets) = (Vec::new(), JoinSet::new(), Vec::new());
        let (tried, rerendered) = (Vec::new(), Vec::new());
        Self { replica, renderer, state, plans, leases, staging, failed: false, targets, tried, rerendered }
    }

    /// Adds the result for an Application with an outdated target. It is committed before any plan takes effect.
    pub(super) fn add_rerendered(&mut self, result: Option<Rerendered>) {
        self.rerendered.extend(result);
    }

    /// Stores a bundle on a majority of hubs although no change refers to it, because a rollout may release it.
    pub(super) fn keep(&mut self, lease: Option<BlobLease>) {
        self.leases.extend(lease);
    }

    /// Adds the result of planning one Application. A result that the state already contains is not proposed.
    pub(super) async fn add(
        &mut self,
        record: &ObjectRecord,
        change: TargetChange,
        found: &SourceResolution,
        lease: Option<BlobLease>,
    ) {
        if let Some(tried) = planner::tried(&self.state, &change, found) {
            self.tried.push((change.application.clone(), tried));
        }
        let stored = self.state.assignment(&change.application).and_then(|known| known.target.as_ref());
        let is_stored = stored.map(|bundle| bundle.digest) == change.target.as_ref().map(|bundle| bundle.digest);
        let Some(planned) = planner::change_to_propose(&self.state, record, change) else {
            // A rollout may release the bundle, so it must be on a majority of hubs even if it is not the target.
            self.leases.extend(lease.filter(|_| !is_stored));
            return;
        };
        if let Some(target) = &planned.change.target {
            self.targets.push((planned.change.application.clone(), planned.replaces, target.digest));
        }
        let replica = &self.replica;
        let staged = self.plans.add(record, planned, |owner| rollout_name(replica, owner));
        if let Some(command) = staged {
            let leases = std::mem::take(&mut self.leases);
            while self.staging.len() >= STAGING_MAX {
                self.staged().await;
            }
            let (replica, renderer) = (self.replica.clone(), self.renderer.clone());
            self.staging
                .spawn(async move { secure(&renderer, &leases).await && propose(&replica, "plan", command).await });
        }
        self.leases.extend(lease);
    }

    /// Activates the staged changes. Returns `None` if a proposal failed. Otherwise returns the Applications that got a
    /// different target in the meantime, as a late proposal from a previous leader can cause.
    pub(super) async fn finish(mut self) -> Option<Vec<NamespacedName>> {
        while !self.staging.is_empty() {
            self.staged().await;
        }
        drop(self.state);
        if self.failed || !secure(&self.renderer, &self.leases).await {
            // Staged parts that are never activated are discarded.
            return None;
        }
        for results in self.rerendered.chunks(ENVELOPE_OBJECTS_MAX) {
            // Without these results, a plan would roll out manifests that only an upgrade changed, which must wait.
            if !propose(&self.replica, "plan", Command::Rerendered { results: results.to_vec() }).await {
                return None;
            }
        }
        for command in self.plans.finish() {
            if !propose(&self.replica, "plan", command).await || !execute_plans(&self.replica).await {
                self.failed = true;
            }
        }
        // Record this last, so that the failure's condition is already visible when a client sees that the commit
        // failed.
        self.failed |= !note_tried(&self.replica, self.tried).await;
        let state = self.replica.state();
        let is_other = |(name, before, after): &(NamespacedName, Option<Digest>, Digest)| {
            let target = state.assignment(name).and_then(|record| Some(record.target.as_ref()?.digest));
            target != *before && target != Some(*after)
        };
        let others = self.targets.into_iter().filter(is_other);
        (!self.failed).then(|| others.map(|(name, ..)| name).collect())
    }

    async fn staged(&mut self) {
        let staged = self.staging.join_next().await;
        self.failed |= !matches!(staged, None | Some(Ok(true)));
    }
}

/// Records the outcomes of commits that did not change an Application's target manifests. Returns whether all proposals
/// succeeded.
pub(super) async fn note_tried(replica: &Replica, tried: Vec<(NamespacedName, TriedRecord)>) -> bool {
    let mut taken = true;
    for part in tried.chunks(ENVELOPE_OBJECTS_MAX) {
        taken &= propose(replica, "plan", Command::Tried { tried: part.to_vec() }).await;
    }
    taken
}

/// Executes the remaining parts of all activated plans, including those of a previous leader. Returns whether all are
/// complete.
pub(super) async fn execute_plans(replica: &Replica) -> bool {
    while let Some(command) = planner::proceed(&replica.state()) {
        if !propose(replica, "plan", command).await {
            return false;
        }
    }
    true
}

async fn secure(renderer: &Renderer, leases: &[BlobLease]) -> bool {
    let secured = renderer.replicate(leases).await;
    if let Err(error) = &secured {
        tracing::warn!(%error, "failed to store rendered manifests on a majority of hubs; will retry");
    }
    secured.is_ok()
}

fn rollout_name(replica: &Replica, owner: &ObjectKey) -> (NamespacedName, String) {
    let uid = replica.new_uid().unwrap_or_default();
    let suffix: String = uid.chars().filter(char::is_ascii_hexdigit).take(10).collect();
    // Leave room for the suffix within the limit of 253 characters for a name.
    let stem: String = owner.name.name.chars().take(240).collect();
    (NamespacedName::new(owner.name.namespace.clone(), format!("{stem}-{suffix}")), uid)
}

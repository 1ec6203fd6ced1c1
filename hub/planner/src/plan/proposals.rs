//! What a pass proposes for Applications: staged while others are still being rendered, activated at the end.

use std::{collections::BTreeSet, sync::Arc};

use tokio::task::JoinSet;
use windlass_hub_core::{
    Command, ObjectKey, ObjectRecord, State,
    command::{ENVELOPE_OBJECTS_MAX, TargetChange},
    planner::{self, Found, PlanLimits, Plans},
    state::{Rerendered, TriedRecord},
};
use windlass_hub_state::{calendar::Almanac, replica::Replica};
use windlass_protocol::{
    ids::{Digest, NamespacedName},
    resource::RolloutCause,
};
use windlass_store::blobs::BlobLease;

use super::propose;
use crate::rendering::Renderer;

/// Parts that are on their way into the log at a time.
const STAGING_MAX: usize = 4;

/// The proposals of one pass, for the Applications of one state.
pub(super) struct Proposals {
    replica: Replica,
    renderer: Renderer,
    state: Arc<State>,
    plans: Plans,
    /// Bundles that no committed command names yet.
    leases: Vec<BlobLease>,
    staging: JoinSet<bool>,
    failed: bool,
    /// Applications with the target that each had, and the one that it is to get.
    targets: Vec<(NamespacedName, Option<Digest>, Digest)>,
    /// What became of commits that changed no target.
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

    /// Takes what planning an Application gave; nothing comes of what the state holds already.
    pub(super) async fn add(
        &mut self,
        record: &ObjectRecord,
        change: TargetChange,
        found: &Found,
        lease: Option<BlobLease>,
    ) {
        if let Some(tried) = planner::tried(&self.state, &change, found) {
            self.tried.push((change.application.clone(), tried));
        }
        let Some(planned) = planner::news(&self.state, record, change) else { return };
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

    /// Has everything take effect, if it can. Gives the Applications that somebody else gave another target meanwhile: a planner
    /// that is no longer to lead may have been late.
    pub(super) async fn finish(mut self) -> Option<Vec<NamespacedName>> {
        while !self.staging.is_empty() {
            self.staged().await;
        }
        if self.failed || !secure(&self.renderer, &self.leases).await {
            // What is staged and never activated is forgotten.
            return None;
        }
        for results in self.rerendered.chunks(ENVELOPE_OBJECTS_MAX) {
            // Without it, a plan would release manifests that must be held.
            if !propose(&self.replica, "plan", Command::Rerendered { results: results.to_vec() }).await {
                return None;
            }
        }
        for command in self.plans.finish() {
            if !propose(&self.replica, "plan", command).await || !carry_out(&self.replica).await {
                self.failed = true;
            }
        }
        // Last, so that whoever sees that a commit failed finds the reason beside it.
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

/// Notes what became of commits; says whether that was taken.
pub(super) async fn note_tried(replica: &Replica, tried: Vec<(NamespacedName, TriedRecord)>) -> bool {
    let mut taken = true;
    for part in tried.chunks(ENVELOPE_OBJECTS_MAX) {
        let command = Command::Tried { tried: part.to_vec() };
        // While older hubs are among the members, nobody notes it.
        if command.since_version() <= replica.state().meta().version {
            taken &= propose(replica, "plan", command).await;
        }
    }
    taken
}

/// Carries out what is activated, also by a leader before; says whether nothing is left.
pub(super) async fn carry_out(replica: &Replica) -> bool {
    while let Some(command) = planner::proceed(&replica.state(), &Almanac) {
        if !propose(replica, "plan", command).await {
            return false;
        }
    }
    true
}

/// Begins the Rollouts that may begin, but those of owners with an Application that is `unplanned`.
pub(super) async fn release(replica: &Replica, renderer: &Renderer, unplanned: &BTreeSet<NamespacedName>) {
    let name = |owner: &ObjectKey| rollout_name(replica, owner);
    loop {
        // Of one state, so that nothing begins that is yet to be compared with a failure.
        let state = replica.state();
        let comparisons = planner::comparisons(&state);
        let next = if comparisons.is_empty() {
            planner::begin(&state, unplanned, name)
        } else {
            Some(renderer.compare(comparisons).await)
        };
        let Some(command) = next else { return };
        if !propose(replica, "plan", command).await || !carry_out(replica).await {
            return;
        }
    }
}

async fn secure(renderer: &Renderer, leases: &[BlobLease]) -> bool {
    let secured = renderer.secure(leases).await;
    if let Err(error) = &secured {
        tracing::warn!(%error, "nothing is proposed; the next pass tries again");
    }
    secured.is_ok()
}

fn rollout_name(replica: &Replica, owner: &ObjectKey) -> (NamespacedName, String) {
    let uid = replica.new_uid().unwrap_or_default();
    let suffix: String = uid.chars().filter(char::is_ascii_hexdigit).take(10).collect();
    // Room for the suffix within the 253 characters of a name.
    let stem: String = owner.name.name.chars().take(240).collect();
    (NamespacedName::new(owner.name.namespace.clone(), format!("{stem}-{suffix}")), uid)
}

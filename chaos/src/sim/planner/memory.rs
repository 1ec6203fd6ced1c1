//! The data that a simulated leader keeps between planning passes. The hub's own [`Tracker`] decides what is planned.

use std::collections::{BTreeMap, BTreeSet};

use windlass_decide::planner::{
    self, ApplicationIndex, ClusterCache,
    references::{RefName, RefSnapshot, SourceTypes},
    tracker::{PlanOutcome, Tracker},
};
use windlass_formats::time::Millis;
use windlass_hub_core::{ObjectKey, State, command::PlannedChange};
use windlass_model::ids::{Digest, NamespacedName};

use crate::sim::git::Git;

/// The version of the repository Secrets, of which the simulation has none.
pub(super) const CREDENTIALS: Digest = Digest([0; 32]);
/// The number of Applications from which commits are compared. It is small, so that simulated fleets reach it.
const COMPARED_MIN: usize = 2;
/// The number of passes after which every Application is planned again, as the hub does periodically.
const FULL_EVERY: u32 = 10;

/// The simulation's sources: a reference is a URL and a branch, and a commit is its index in hexadecimal.
#[derive(Debug)]
pub(crate) struct Simulated;

impl SourceTypes for Simulated {
    type Key = (String, String);
    type Commit = String;
    type Time = Millis;

    fn name((url, reference): &Self::Key) -> RefName<'_> {
        RefName { url, chart: "", reference, is_git: true }
    }
}

/// The caches and results of one leader's planner.
#[derive(Debug)]
pub(crate) struct PlannerMemory {
    pub(crate) tracker: Tracker<Simulated>,
    pub(super) index: ApplicationIndex,
    pub(super) clusters: ClusterCache,
    /// By the UID of each ApplicationSet, the digest of its last committed run and the names that other owners have.
    pub(super) sets: BTreeMap<String, (Option<Digest>, Vec<ObjectKey>)>,
    /// The directories that have been rendered.
    pub(super) directories: BTreeSet<String>,
    /// The outcomes whose changes the last pass has proposed.
    proposed: Vec<PlanOutcome<Simulated>>,
    passes: u32,
}

impl Default for PlannerMemory {
    fn default() -> Self {
        Self {
            tracker: Tracker::new(COMPARED_MIN),
            index: ApplicationIndex::default(),
            clusters: ClusterCache::default(),
            sets: BTreeMap::new(),
            directories: BTreeSet::new(),
            proposed: Vec::new(),
            passes: 0,
        }
    }
}

impl PlannerMemory {
    /// Starts a pass. A change of the last pass counts as committed if the state contains it now.
    pub(super) fn begin(&mut self, state: &State) {
        self.tracker.begin(state);
        self.tracker.renders.remove_deleted_sets(state);
        self.index.refresh(state);
        self.clusters.refresh(state);
        for outcome in std::mem::take(&mut self.proposed) {
            match difference(state, &outcome) {
                None => self.tracker.commit(outcome),
                Some(_) => self.tracker.retry([outcome.name]),
            }
        }
        self.tracker.follow();
        self.passes += 1;
        if self.passes.is_multiple_of(FULL_EVERY) {
            self.tracker.plan_all();
        }
    }

    /// Returns the Applications to plan, now that the hub has fetched `commit`.
    pub(super) fn applications_to_plan(
        &mut self,
        state: &State,
        context: Digest,
        git: &Git,
        commit: usize,
    ) -> BTreeSet<NamespacedName> {
        let mut wanted = self.tracker.applications_to_plan(state, context, self.index.take_changed());
        let content = |commit, directory: &str| git.render(commit, directory).ok().map(|it| it.bundle.digest);
        for (key, now) in self.tracker.moved_references(|_| RefSnapshot::at(format!("{commit:040x}"))) {
            let compare = |old: String| {
                let before = usize::from_str_radix(&old, 16).ok()?;
                let changed = self.directories.iter().filter(|it| content(before, it) != content(commit, it));
                Some((old, changed.cloned().collect()))
            };
            let changes = self.tracker.commits_to_compare(&key, &now).into_iter().filter_map(compare).collect();
            wanted.extend(self.tracker.move_reference(key, now, &changes, |_| false));
        }
        wanted
    }

    /// Returns the change that an outcome needs, and keeps the outcome until the next pass. Without one, commits it.
    pub(super) fn propose(&mut self, state: &State, outcome: PlanOutcome<Simulated>) -> Option<PlannedChange> {
        let planned = difference(state, &outcome);
        match planned {
            Some(_) => self.proposed.push(outcome),
            None => self.tracker.commit(outcome),
        }
        planned
    }
}

fn difference(state: &State, outcome: &PlanOutcome<Simulated>) -> Option<PlannedChange> {
    let (change, _) = outcome.change.as_ref()?;
    planner::change_to_propose(state, &outcome.record, change.clone())
}

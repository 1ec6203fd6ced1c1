//! The options and outcome of a simulation run.

use std::{fmt, sync::Arc};

use windlass_decide::rollouts::RolloutView;
use windlass_formats::time::Millis;
use windlass_hub_core::{Envelope, State};
use windlass_model::resource::RolloutPhase;

use crate::{Plant, Trouble};

/// The inputs of a simulation run. Equal options produce equal traces.
#[derive(Clone, Debug)]
pub struct Options {
    /// The random seed, which determines every fault, delay and choice.
    pub seed: u64,
    /// The number of events to simulate with faults enabled (the safety phase).
    pub steps: u64,
    /// A deliberate bug that the run is expected to detect.
    pub plant: Option<Plant>,
    /// A misbehaviour to simulate for the whole run, in addition to the random faults.
    pub trouble: Option<Trouble>,
    /// Whether to print every event.
    pub print: bool,
}

impl Options {
    /// The default for [`Self::steps`]: about a minute of virtual time, in which most seeds inject every kind of fault.
    pub const STEPS: u64 = 6_000;

    /// Returns the default options for `seed`.
    #[must_use]
    pub const fn new(seed: u64) -> Self {
        Self { seed, steps: Self::STEPS, plant: None, trouble: None, print: false }
    }
}

#[derive(Clone, Debug)]
pub struct Outcome {
    pub coverage: Coverage,
    /// The hash of the event trace, which is equal for equal options.
    pub trace: u64,
    /// The first invariant violation, if any.
    pub failure: Option<Failure>,
    /// The Raft log at the end of the run.
    pub log: Vec<Arc<Envelope>>,
}

/// An invariant violation with its time and the events that led to it.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The name of the violated invariant.
    pub invariant: &'static str,
    /// A description of the guarantee that was violated.
    pub rule: &'static str,
    /// A description of the violation.
    pub message: String,
    /// Virtual time since the start of the run.
    pub at: Millis,
    /// The last lines of the trace.
    pub last: Vec<String>,
}

/// Counts of the faults and actions in a run. They show which situations the run actually tested.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs, reason = "the fields are self-explanatory counters")]
pub struct Coverage {
    pub events: u64,
    pub entries: u64,
    pub rejected: u64,
    pub acknowledged: u64,
    pub commits: u64,
    pub hub_restarts: u64,
    pub elections: u64,
    pub agent_restarts: u64,
    pub lost: u64,
    pub duplicated: u64,
    pub delayed: u64,
    pub drops: u64,
    pub drift: u64,
    pub api_errors: u64,
    pub disks_lost: u64,
    pub sets: u64,
    pub approvals: u64,
    pub undeletes: u64,
    pub policies: u64,
    pub moves: u64,
    pub deletes: u64,
    pub clusters_removed: u64,
    pub operations_asked: u64,
    pub operations_run: u64,
    pub checkpoints: u64,
    pub orphaned: u64,
    pub applied: u64,
    pub deleted: u64,
    pub ended: u64,
    pub batched: u64,
    pub refused_parts: u64,
    pub mischief: u64,
    pub restores: u64,
    pub releases: u64,
    pub crashes: u64,
    pub errs: u64,
    pub answers: u64,
    pub decisions: u64,
    pub joins: u64,
    /// The number of syncs of dependants whose order was checked.
    pub ordered: u64,
    pub succeeded: u64,
    pub rolled_back: u64,
    pub claims_deleted: u64,
    pub secrets_applied: u64,
    /// The number of changes that the agent of the tenant's cluster has stored.
    pub tenant_checkpoints: u64,
    pub tenants_deleted: u64,
}

impl Coverage {
    /// Counts the gated rollouts that a log entry ends, and the new Applications that it gives an earlier revision.
    pub(crate) fn count_rollouts(&mut self, before: &State, state: &State) {
        for view in RolloutView::all(state).filter(|view| view.rollout.is_finished()) {
            if RolloutView::find(before, view.name).is_none_or(|earlier| !earlier.rollout.is_finished()) {
                self.succeeded += u64::from(view.phase() == RolloutPhase::Succeeded);
                self.rolled_back += u64::from(view.phase() == RolloutPhase::RolledBack);
            }
        }
        for (name, record) in state.assignments().filter(|(name, _)| state.is_tracked(name)) {
            let is_new = before.assignment(name).is_some_and(|earlier| earlier.released.is_none());
            let is_behind =
                record.released.as_ref().zip(record.target.as_ref()).is_some_and(|(a, b)| a.digest != b.digest);
            let has_joined = state.ledger().track(name).is_some_and(|(_, scope, track)| {
                scope.member(track.reached, name).is_some_and(|member| member.is_late)
            });
            self.joins += u64::from(is_new && is_behind && has_joined);
        }
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} events, {} entries ({} rejected, {} acknowledged), proposals lost {} duplicated {} delayed {}, commits {}, \
             restarts hub {} agent {}, elections {}, drops {}, drift {}, API errors {}, disks lost {}, sets {} (approvals {}, undeletes {}), policies {}, \
             moves {}, deletes {}, clusters removed {}, operations {} of {}, checkpoints {}, orphaned {}, objects applied {} \
             deleted {}, ended {}, batches of several agents {}, parts refused {}, bad frames {}, restores {}, releases {} (crashing {}, erring {}, answers of checks {}, decisions {}, joins {}, ordered syncs {}), \
             rollouts succeeded {} rolled back {}, claims deleted {}, Secrets applied {}, tenant (checkpoints {}, deletions {})",
            self.events,
            self.entries,
            self.rejected,
            self.acknowledged,
            self.lost,
            self.duplicated,
            self.delayed,
            self.commits,
            self.hub_restarts,
            self.agent_restarts,
            self.elections,
            self.drops,
            self.drift,
            self.api_errors,
            self.disks_lost,
            self.sets,
            self.approvals,
            self.undeletes,
            self.policies,
            self.moves,
            self.deletes,
            self.clusters_removed,
            self.operations_run,
            self.operations_asked,
            self.checkpoints,
            self.orphaned,
            self.applied,
            self.deleted,
            self.ended,
            self.batched,
            self.refused_parts,
            self.mischief,
            self.restores,
            self.releases,
            self.crashes,
            self.errs,
            self.answers,
            self.decisions,
            self.joins,
            self.ordered,
            self.succeeded,
            self.rolled_back,
            self.claims_deleted,
            self.secrets_applied,
            self.tenant_checkpoints,
            self.tenants_deleted,
        )
    }
}

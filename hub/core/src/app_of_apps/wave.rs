//! Derives the state of the sync wave that a parent has sent to its agent.
//!
//! Invariant: only a status report on the part's current ordinal ends a wave. Each release and each termination has its own
//! ordinal, so that report was made after the agent had received it. The parent's operation phase follows this state.

use windlass_formats::time::Millis;
use windlass_model::{
    ids::Digest,
    status::{OperationPhase, SyncStatus},
};
use windlass_protocol::message::{AssignmentReceipt, Operation, OperationReport};

use crate::state::AssignmentRecord;

/// The prefix of the sync option that marks a wave whose bundle the agent may have applied before. Its value is the finish time
/// of the agent's last operation at the release, which identifies that operation without comparing clocks.
pub const REPEATED_AFTER_OPTION: &str = "windlass.io/repeated-after=";
/// The sync option that marks a wave whose hooks an older agent must run. No comparison shows that such a wave is applied.
pub const RUNS_HOOKS_OPTION: &str = "windlass.io/runs-hooks=true";

/// The state of a part's current wave, according to its agent's reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaveState<'a> {
    /// The agent has not reported a sync of the wave.
    Waiting,
    /// The agent has started no sync of a repeated bundle, but is OutOfSync. Only its per-resource status shows whether it
    /// has anything to apply.
    Idle,
    Running(&'a OperationReport),
    Failed(&'a OperationReport),
    Applied,
    /// A user has terminated the sync, and the agent has not confirmed that it has stopped.
    Stopping,
    /// The agent has stopped without applying the wave.
    Terminated,
}

/// Returns the [`REPEATED_AFTER_OPTION`] for the next release to a part.
fn after_option(part: Option<&AssignmentRecord>) -> String {
    let finished_at = part.and_then(|part| part.receipt.as_ref()?.operation.as_ref()?.finished_at);
    format!("{REPEATED_AFTER_OPTION}{}", finished_at.unwrap_or_default().0)
}

impl AssignmentRecord {
    /// Returns the operation that the agent of a part has not finished. A request from before the Application became a parent
    /// does not count.
    #[must_use]
    pub fn part_request(&self) -> Option<&Operation> {
        let is_wave = self.policy.sync_options.iter().any(|it| it == windlass_model::resource::RESYNC_OPTION);
        self.operation.as_deref().filter(|asked| is_wave && !asked.terminate)
    }

    /// Returns the sync option for a release of `bundle` to a part, if the agent may report it as applied without a new sync.
    #[must_use]
    pub fn repetition_option(&self, bundle: Digest) -> Option<String> {
        let is_repeated = self.released.as_ref().is_some_and(|it| it.digest == bundle)
            || self.receipt.as_ref().is_some_and(|it| it.applied == Some(bundle));
        is_repeated.then(|| after_option(Some(self)))
    }

    /// Returns the value of a part's [`REPEATED_AFTER_OPTION`].
    #[must_use]
    pub fn repeated_after(&self) -> Option<Millis> {
        let mut options = self.policy.sync_options.iter().rev();
        options.find_map(|it| it.strip_prefix(REPEATED_AFTER_OPTION)?.parse().ok()).map(Millis)
    }

    /// Returns the state of a part's current wave. `is_confirmed` is whether the caller knows that a repeated bundle has been
    /// applied, from an earlier report on this ordinal or from the per-resource status.
    #[must_use]
    pub fn wave_state(&self, is_confirmed: bool) -> WaveState<'_> {
        let is_terminated = self.operation.as_ref().is_some_and(|asked| asked.terminate);
        let Some(receipt) = self.receipt.as_ref().filter(|receipt| receipt.ordinal == self.ordinal) else {
            return if is_terminated { WaveState::Stopping } else { WaveState::Waiting };
        };
        let is_busy = receipt.operation.as_ref().is_some_and(|it| !it.phase.is_final());
        match self.reported_state(receipt, is_busy, is_confirmed) {
            WaveState::Applied => WaveState::Applied,
            _ if is_terminated && is_busy => WaveState::Stopping,
            _ if is_terminated => WaveState::Terminated,
            state => state,
        }
    }

    /// Returns the state that a report on the current ordinal shows, regardless of a termination.
    fn reported_state<'a>(&self, receipt: &'a AssignmentReceipt, is_busy: bool, is_confirmed: bool) -> WaveState<'a> {
        let released = self.released.as_ref().map(|bundle| bundle.digest);
        let (request, after) = (self.part_request(), self.repeated_after());
        let report = receipt.operation.as_ref().filter(|it| {
            Some(it.bundle) == released
                && request.is_none_or(|asked| it.id == Some(asked.id))
                && (after.is_none() || it.finished_at != after)
        });
        let has_bundle = request.is_none() && receipt.applied == released;
        if has_bundle && (after.is_none() || is_confirmed) {
            return WaveState::Applied;
        }
        match report {
            Some(report) => match report.phase {
                OperationPhase::Running | OperationPhase::Terminating => WaveState::Running(report),
                OperationPhase::Failed | OperationPhase::Error => WaveState::Failed(report),
                OperationPhase::Succeeded if has_bundle => WaveState::Applied,
                OperationPhase::Succeeded => WaveState::Waiting,
            },
            None if !has_bundle || is_busy || receipt.target != released => WaveState::Waiting,
            None if self.policy.sync_options.iter().any(|it| it == RUNS_HOOKS_OPTION) => WaveState::Waiting,
            None if receipt.sync == SyncStatus::Synced => WaveState::Applied,
            None if receipt.sync == SyncStatus::OutOfSync => WaveState::Idle,
            None => WaveState::Waiting,
        }
    }

    /// Returns whether a user has terminated the sync of a part's current wave before the agent applied it.
    #[must_use]
    pub fn is_part_terminated(&self) -> bool {
        matches!(self.wave_state(false), WaveState::Stopping | WaveState::Terminated)
    }

    /// Returns whether the agent of a part runs its wave, which is in the state `wave`, or may still start it.
    #[must_use]
    pub fn may_deploy_wave(&self, wave: WaveState<'_>) -> bool {
        match wave {
            WaveState::Running(_) | WaveState::Stopping => true,
            WaveState::Waiting | WaveState::Idle => {
                self.released.is_some() && (self.policy.automated.is_some() || self.part_request().is_some())
            }
            WaveState::Failed(_) | WaveState::Applied | WaveState::Terminated => false,
        }
    }
}

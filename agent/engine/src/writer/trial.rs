//! Decides when a new Pod of a rolling update takes over, and when it is Ready.
//!
//! Kubernetes deletes the old Pod, and with it the checkpoint, once the new Pod is Ready. A process is therefore Ready only
//! after its Pod template has worked as the active agent. The first process of a template requests the Lease for a *trial*,
//! which it passes with a session and the desired state on its disk. If it fails, the ordinary failover rules return the
//! Lease to the old Pod, which can then roll the Deployment back.
//!
//! An agent that predates the Lease cannot stand by. Its replacement is Ready without a trial, and starts when it is gone.

use windlass_formats::{backoff::Backoff, time::Millis};
use windlass_protocol::message::Occupancy;

use super::{
    Admission, Role, Writer,
    lease::{LeaseRecord, LeaseState},
};

/// The time from the first trial to the second. It doubles with each trial, because a failed one interrupts the active agent.
pub const RETRY_MIN: Millis = Millis(120_000);
/// The longest time between two trials.
const RETRY_MAX: Millis = Millis(3_600_000);

/// The progress of a process towards showing that its Pod template works.
#[derive(Clone, Debug)]
pub(super) struct Trial {
    /// The identifier of the Pod template.
    pub(super) template: String,
    /// Whether this process, or a holder of the Lease with the same template, has had a session and the desired state.
    pub(super) is_passed: bool,
    due_at: Millis,
    retry: Millis,
    unleased: UnleasedAgent,
}

/// The knowledge about an agent that works without the Lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum UnleasedAgent {
    /// No hub has responded yet.
    Possible,
    /// A hub has a session although the Lease has no holder.
    Connected,
    Absent,
}

impl Writer {
    /// Returns this initial state for a Pod of a Deployment. `template` differs between the old and new Pods of an update.
    #[must_use]
    pub fn with_pod_template(mut self, template: String) -> Self {
        // A process with a checkpoint must self-heal without a hub. A process without one loses nothing by waiting for a hub.
        let unleased = if self.continuous_to.is_some() { UnleasedAgent::Absent } else { UnleasedAgent::Possible };
        self.trial = Some(Trial { template, is_passed: false, due_at: Millis(0), retry: RETRY_MIN, unleased });
        self
    }

    /// Returns whether Kubernetes may delete an older Pod in favour of this one.
    pub(super) fn may_replace_pods(&self) -> bool {
        let Some(trial) = &self.trial else { return true };
        trial.is_passed
            || match (self.role(), self.lease) {
                (Role::Active, _) => self.continuous_to.is_some(),
                // Without the Lease, replicas cannot compare their templates.
                (_, LeaseState::Denied) => true,
                (_, LeaseState::Foreign) => trial.unleased == UnleasedAgent::Connected,
                (_, LeaseState::Pending | LeaseState::Unreachable | LeaseState::Held { .. }) => false,
            }
    }

    /// Returns whether a free Lease must be left alone, because an agent may be working without it.
    pub(super) fn awaits_unleased_agent(&self) -> bool {
        self.trial.as_ref().is_some_and(|trial| trial.unleased != UnleasedAgent::Absent)
    }

    /// Returns whether this process should request the Lease from its holder for a trial.
    pub(super) fn is_trial_due(&self, found: &LeaseRecord, now: Millis) -> bool {
        let is_due = |trial: &Trial| {
            !trial.is_passed && now >= trial.due_at && found.pod_template.as_ref() != Some(&trial.template)
        };
        self.has_reached_hub && self.trial.as_ref().is_some_and(is_due)
    }

    /// Records the holder of the Lease, whose passed trial applies to every process with the same template.
    pub(super) fn observe_trial(&mut self, found: &LeaseRecord) {
        let Some(trial) = self.trial.as_mut().filter(|_| found.holder.is_some()) else { return };
        trial.unleased = UnleasedAgent::Absent;
        // A record with this process's name was written before a restart, which may have been a crash.
        let is_replica = found.holder != self.name && found.pod_template.as_ref() == Some(&trial.template);
        trial.is_passed |= is_replica && found.has_passed_trial;
    }

    /// Records a hub's report on whether another agent is connected.
    pub(super) fn observe_occupancy(&mut self, occupancy: Occupancy, is_vacant: bool) {
        let Some(trial) = self.trial.as_mut().filter(|trial| trial.unleased != UnleasedAgent::Absent) else { return };
        trial.unleased = match occupancy {
            Occupancy::Active | Occupancy::Blocked => UnleasedAgent::Connected,
            Occupancy::Vacant if !is_vacant => UnleasedAgent::Possible,
            Occupancy::Vacant => UnleasedAgent::Absent,
        };
    }

    /// Records that this process has acquired the Lease, and schedules the next trial in case this one fails.
    pub(super) fn begin_trial(&mut self, now: Millis) {
        if let Some(trial) = &mut self.trial {
            trial.due_at = now.plus(trial.retry);
            trial.retry = Backoff::doubling(RETRY_MIN, RETRY_MAX).delay_after(trial.retry);
        }
    }

    /// Passes the trial if a hub has admitted this process and its checkpoint has the desired state.
    pub(super) fn evaluate_trial(&mut self) {
        let is_working = self.admission == Admission::Admitted && self.continuous_to.is_some() && !self.must_discard;
        if let Some(trial) = self.trial.as_mut().filter(|_| is_working) {
            (trial.is_passed, trial.unleased) = (true, UnleasedAgent::Absent);
        }
    }
}

//! Turns the answer of [`may_release`] into the behaviour of a rollout. No rule reads a guard itself.

use windlass_model::status::{
    HealthStatus,
    blocker::{Guard, Guards, ReleaseAction, may_release},
};

use crate::{Facts, Link};

/// The way in which a rollout treats an Application while a guard stops its release or rollback.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Treatment {
    /// The agent gets the version and applies it later. No deadline runs until then.
    Delayed,
    /// The agent gets the version, but only another tool can deploy it.
    Observed,
    /// The Application waits for its turn.
    Queued,
    /// The step continues without the Application, which catches up later.
    Deferred,
    /// The Application does not get the version.
    Excluded,
}

impl Treatment {
    const fn of(guard: Guard, action: ReleaseAction) -> Self {
        match guard {
            // The hub does not know what a held Application runs, so a rollback has no valid target.
            Guard::Held if matches!(action, ReleaseAction::Rollback) => Self::Excluded,
            Guard::Quarantined => Self::Excluded,
            Guard::Paused | Guard::UndeletePeriod | Guard::Held | Guard::Frozen => Self::Deferred,
            Guard::RolloutStep | Guard::RolloutDecision | Guard::UnverifiedImage | Guard::Dependency => Self::Queued,
            Guard::ObserveMode => Self::Observed,
            Guard::SyncWindow
            | Guard::LocalHold
            | Guard::AgentTooOld
            | Guard::UnverifiedSignature
            | Guard::Undecryptable
            | Guard::DataSwap
            | Guard::GeneratedValue => Self::Delayed,
        }
    }
}

fn is_treated(guards: Guards, action: ReleaseAction, treatments: &[Treatment]) -> bool {
    match may_release(guards, action) {
        Ok(_) => false,
        Err(stopped) => stopped.guards().any(|guard| treatments.contains(&Treatment::of(guard, action))),
    }
}

/// The proof that an agent may get a version. Any guard that still applies is one that the agent enforces.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SendPermit(());

impl SendPermit {
    pub(crate) fn for_release(guards: Guards) -> Option<Self> {
        let refusing = [Treatment::Queued, Treatment::Deferred, Treatment::Excluded];
        if is_treated(guards, ReleaseAction::AutomaticSync, &refusing) { None } else { Some(Self(())) }
    }

    /// A step verifies a version that the Application `already_runs`, even if a newer target is excluded.
    pub(crate) fn for_step(guards: Guards, already_runs: bool) -> Option<Self> {
        if already_runs && excludes(guards) { Some(Self(())) } else { Self::for_release(guards) }
    }

    /// A deferred Application gets its rollback at once, because no later rule would send it.
    pub(crate) fn for_rollback(guards: Guards) -> Option<Self> {
        let refusing = [Treatment::Queued, Treatment::Excluded];
        if is_treated(guards, ReleaseAction::Rollback, &refusing) { None } else { Some(Self(())) }
    }
}

/// Returns whether guards take an Application out of a rollout.
pub(crate) fn excludes(guards: Guards) -> bool {
    is_treated(guards, ReleaseAction::AutomaticSync, &[Treatment::Excluded])
}

impl Facts {
    /// Returns whether no rollout may deploy the Application's target.
    #[must_use]
    pub fn is_excluded(&self) -> bool {
        !self.is_assigned || excludes(self.guards)
    }

    /// Returns whether steps continue without the Application for now.
    #[must_use]
    pub fn is_deferred(&self) -> bool {
        is_treated(self.guards, ReleaseAction::AutomaticSync, &[Treatment::Deferred])
    }

    /// Returns whether the agent would get a version now.
    #[must_use]
    pub fn can_receive(&self) -> bool {
        self.link == Link::Connected && !self.is_deferred()
    }

    /// Returns whether the agent would wait before it applies a release.
    pub(crate) fn delays_release(&self) -> bool {
        is_treated(self.guards, ReleaseAction::AutomaticSync, &[Treatment::Delayed])
    }

    pub(crate) fn delays_rollback(&self) -> bool {
        is_treated(self.guards, ReleaseAction::Rollback, &[Treatment::Delayed])
    }

    /// Returns whether only another tool can deploy a release.
    pub(crate) fn is_observed(&self) -> bool {
        is_treated(self.guards, ReleaseAction::AutomaticSync, &[Treatment::Observed])
    }

    /// Returns whether the agent applies a rollback without a user's help.
    pub(crate) fn applies_rollback(&self) -> bool {
        let unable = [Treatment::Observed, Treatment::Deferred, Treatment::Excluded];
        !is_treated(self.guards, ReleaseAction::Rollback, &unable)
    }

    /// Returns whether reports count as evidence about the current release. Those of a deferred Application do if it has
    /// deployed the release and a failure can still be rolled back, as during a freeze.
    pub(crate) fn is_watched(&self) -> bool {
        let report = self.report;
        let has_outcome = report.is_applied
            || report.has_sync_failed
            || (report.has_synced && report.new_health == HealthStatus::Degraded);
        !self.is_deferred() || (has_outcome && self.applies_rollback())
    }

    /// Returns whether the agent is connected and its reports count.
    pub(crate) fn is_reporting(&self) -> bool {
        self.link == Link::Connected && self.is_watched()
    }
}

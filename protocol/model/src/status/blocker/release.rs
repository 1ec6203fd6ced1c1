//! Decides whether a sync may start, or a version may be given to an agent. The hub and the agent each collect all
//! [`Guards`] of an Application, and call [`may_release`].
//!
//! Invariant: a mechanism only reports its guard, and the table of reasons specifies the actions that the guard stops.

use super::{Guard, Guards, Stopped};

/// A way in which an Application changes its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleaseAction {
    AutomaticSync,
    ManualSync,
    DryRun,
    Rollback,
    SelfHeal,
    /// A prune that happens after the sync of its revision has finished.
    DelayedPrune,
    /// The creation or deletion of the Job of a rollout check.
    JobCheck,
    /// A sync or a confirmation that a user requests at an air-gapped site.
    SiteRequest,
    /// The early end of a running sync in favour of a newer release.
    Supersede,
    /// The transfer of a released version from the hub to the agent.
    Delivery,
}

/// The proof that [`may_release`] has allowed an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReleasePermit(());

use ReleaseAction::{
    AutomaticSync, DelayedPrune, Delivery, DryRun, JobCheck, ManualSync, Rollback, SelfHeal, SiteRequest, Supersede,
};

/// Returns the permit for an action.
///
/// # Errors
/// Returns the guards that stop the action.
pub fn may_release(guards: Guards, action: ReleaseAction) -> Result<ReleasePermit, Stopped> {
    if guards.is_empty() {
        return Ok(ReleasePermit(()));
    }
    let all = Guards::collect(|guard| guards.has(guard) && guard.stops(action));
    match Guard::ALL.iter().filter(|guard| all.has(**guard)).min() {
        Some(first) => Err(Stopped { first: *first, all }),
        None => Ok(ReleasePermit(())),
    }
}

impl ReleaseAction {
    /// The actions that an agent carries out.
    pub const OF_AGENT: [Self; 9] =
        [AutomaticSync, ManualSync, DryRun, Rollback, SelfHeal, DelayedPrune, JobCheck, SiteRequest, Supersede];
    /// The actions that send write requests to the cluster.
    pub const WRITES: [Self; 8] =
        [AutomaticSync, ManualSync, DryRun, Rollback, SelfHeal, DelayedPrune, JobCheck, SiteRequest];

    /// Returns the action's name for users.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            AutomaticSync => "automatic syncs",
            ManualSync => "manual syncs",
            DryRun => "dry runs",
            Rollback => "rollbacks",
            SelfHeal => "self-heal",
            DelayedPrune => "delayed prunes",
            JobCheck => "Job checks",
            SiteRequest => "site requests",
            Supersede => "superseding a sync",
            Delivery => "delivery to the agent",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_guards_that_stop_an_action_are_returned() {
        let guards = Guards::collect(|guard| matches!(guard, Guard::RolloutStep | Guard::Frozen));
        let stopping = |action| may_release(guards, action).map_err(|stopped| Vec::from_iter(stopped.guards()));
        assert_eq!(stopping(AutomaticSync), Err(vec![Guard::Frozen, Guard::RolloutStep]));
        assert_eq!(stopping(ManualSync), Err(vec![Guard::Frozen]));
        assert!(stopping(Rollback).is_ok());
    }
}

//! Decides whether a sync may start, or a version may be given to an agent. The hub's rollouts, its admission of manual
//! syncs and the agent all call [`may_release_listed`], each with the facts that it has.
//!
//! Invariant: a mechanism only reports its blocker, and [`RELEASE_RULES`] says what that blocker stops. A new guard is one
//! [`Reason`] and one row. The manual's table is generated from the rows. `Throttled` and `RenderingChanged` reach no caller,
//! because the hub has no new target to release during those waits.

use super::{Blocker, Guard, Guards, Reason, Stopped};

/// A way in which manifests reach a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleaseAction {
    AutomaticSync,
    ManualSync,
    DryRun,
    Rollback,
    SelfHeal,
}

/// The proof that [`may_release_listed`] has allowed an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReleasePermit(());

use ReleaseAction::{AutomaticSync, DryRun, ManualSync, Rollback, SelfHeal};

/// The actions that each reason stops. Any other reason stops none.
pub const RELEASE_RULES: [(Reason, &[ReleaseAction]); 15] = [
    (Reason::Paused, &ReleaseAction::ALL),
    (Reason::ObserveMode, &ReleaseAction::ALL),
    (Reason::SyncWindow, &ReleaseAction::ALL),
    (Reason::Held, &[AutomaticSync, ManualSync, Rollback]),
    (Reason::LocalHold, &[AutomaticSync, ManualSync, Rollback]),
    (Reason::AgentTooOld, &[AutomaticSync, ManualSync, DryRun, Rollback]),
    (Reason::UnverifiedSignature, &[AutomaticSync, ManualSync, DryRun]),
    (Reason::Frozen, &[AutomaticSync, ManualSync]),
    (Reason::Dependency, &[AutomaticSync, ManualSync]),
    (Reason::Quarantined, &[AutomaticSync, ManualSync]),
    (Reason::RolloutStep, &[AutomaticSync]),
    (Reason::RolloutDecision, &[AutomaticSync]),
    (Reason::UnverifiedImage, &[AutomaticSync]),
    (Reason::RenderingChanged, &[AutomaticSync]),
    (Reason::Throttled, &[AutomaticSync]),
];

/// Returns the permit for an action.
///
/// # Errors
/// Returns the guards that stop the action.
pub fn may_release(guards: Guards, action: ReleaseAction) -> Result<ReleasePermit, Stopped> {
    let all = Guards::collect(|guard| guards.has(guard) && guard.reason().stopped_actions().contains(&action));
    match Guard::ALL.iter().find(|guard| all.has(**guard)) {
        Some(first) => Err(Stopped { first: *first, all }),
        None => Ok(ReleasePermit(())),
    }
}

/// Returns the permit for an action. `facts` are the blockers, or only the reasons, that apply to the Application.
///
/// # Errors
/// Returns the facts that stop the action, in their order.
pub fn may_release_listed<T: AsRef<Reason>>(
    facts: impl IntoIterator<Item = T>,
    action: ReleaseAction,
) -> Result<ReleasePermit, Vec<T>> {
    let blockers: Vec<T> = facts.into_iter().filter(|fact| fact.as_ref().stopped_actions().contains(&action)).collect();
    if blockers.is_empty() { Ok(ReleasePermit(())) } else { Err(blockers) }
}

impl ReleaseAction {
    pub const ALL: [Self; 5] = [AutomaticSync, ManualSync, DryRun, Rollback, SelfHeal];

    /// Returns the action's name for users.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            AutomaticSync => "automatic syncs",
            ManualSync => "manual syncs",
            DryRun => "dry runs",
            Rollback => "rollbacks",
            SelfHeal => "self-heal",
        }
    }
}

impl Reason {
    /// Returns the actions that the reason stops.
    #[must_use]
    pub fn stopped_actions(self) -> &'static [ReleaseAction] {
        RELEASE_RULES.iter().find(|(reason, _)| *reason == self).map_or(&[], |(_, actions)| actions)
    }
}

impl AsRef<Self> for Reason {
    fn as_ref(&self) -> &Self {
        self
    }
}

impl AsRef<Reason> for Blocker {
    fn as_ref(&self) -> &Reason {
        &self.reason
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_facts_that_stop_an_action_are_returned() {
        let facts = [Reason::Drift, Reason::RolloutStep, Reason::Frozen];
        assert_eq!(may_release_listed(facts, AutomaticSync), Err(vec![Reason::RolloutStep, Reason::Frozen]));
        assert_eq!(may_release_listed(facts, ManualSync), Err(vec![Reason::Frozen]));
        assert!(may_release_listed(facts, Rollback).is_ok() && may_release_listed(facts, SelfHeal).is_ok());
    }
}

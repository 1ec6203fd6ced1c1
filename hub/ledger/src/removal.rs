//! The record of an Application that Git no longer specifies, and whose deletion must pass the gates of its step.
//!
//! In a rollout, the deletion is a [`Member`] with an absent version. [`Scope::removals`] lists these members, and
//! [`Scope::members`] does not, because a deletion is never a canary, evidence or a failure. They have these states:
//!
//! | state | meaning |
//! |---|---|
//! | `Waiting` | The step has not started. |
//! | `Updating` | The deletion is released, and the Application still exists. |
//! | `Gone` | The Application is gone after the release. |
//! | `Quarantined` | A rollout with the deletion was aborted or rolled back. |
//! | `Superseded` | The deletion is no longer needed, or another rollout has it. |

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_model::{ids::NamespacedName, resource::StepWindow};

use crate::{Member, MemberState, RolloutId, Rules, Scope, Step, Track};

/// The deletion that an Application's ApplicationSet or parent is waiting to carry out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Removal {
    /// The commit that dropped the Application. It is empty if an edit did.
    pub revision: String,
    /// The replicated time at which the deletion was recorded.
    pub since: Millis,
    /// The rollout whose abort or rollback blocks the deletion.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stopped_by: Option<RolloutId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub release: Option<RemovalRelease>,
}

/// The permission to delete an Application.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RemovalRelease {
    pub rollout: NamespacedName,
    #[serde(default)]
    pub step: String,
    /// The user who approved or promoted the step, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approved_by: Option<String>,
}

/// The gates that a step has for a deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RemovalGates {
    /// The name of the step.
    pub step: String,
    pub needs_approval: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub window: Option<StepWindow>,
}

impl RemovalGates {
    /// Returns `None` if the step lets a deletion begin at once.
    pub fn of(step: &Step) -> Option<Self> {
        let (needs_approval, window) = (step.rules.needs_approval_to_delete(), step.rules.window.clone());
        (needs_approval || window.is_some()).then(|| Self { step: step.name.clone(), needs_approval, window })
    }

    /// Returns the gates of both. A step can have only one window, so an approval replaces the older of two.
    fn and(self, newer: Self) -> Self {
        let has_two = self.window.is_some() && newer.window.is_some() && self.window != newer.window;
        Self {
            step: if self.needs_approval && !newer.needs_approval { self.step } else { newer.step },
            needs_approval: self.needs_approval || newer.needs_approval || has_two,
            window: newer.window.or(self.window),
        }
    }

    /// Returns whether a step with these rules has all of the gates.
    pub fn are_in(&self, rules: &Rules) -> bool {
        (!self.needs_approval || rules.needs_approval_to_delete())
            && (self.window.is_none() || self.window == rules.window)
    }

    pub fn add_to(&self, rules: &mut Rules) {
        let has_two = self.window.is_some() && rules.window.is_some() && self.window != rules.window;
        rules.approval |= (self.needs_approval || has_two) && !rules.is_manual();
        rules.window = rules.window.take().or_else(|| self.window.clone());
    }
}

/// The gates that an Application has had since its last completed rollout. Its deletion must pass all of them, because
/// one edit of labels or of a policy can both drop the Application and move it to another step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GateHistory {
    #[serde(skip_serializing_if = "Option::is_none")]
    current: Option<Box<RemovalGates>>,
    /// The gates that have been replaced, with the scope's newest rollout when that last happened.
    #[serde(skip_serializing_if = "Option::is_none")]
    earlier: Option<(Box<RemovalGates>, RolloutId)>,
}

impl GateHistory {
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.current.is_none() && self.earlier.is_none()
    }

    /// Returns the history with the gates that the Application has now, or `None` if they are already recorded.
    pub fn with(&self, current: Option<RemovalGates>, newest: RolloutId) -> Option<Self> {
        (current.as_ref() != self.current.as_deref()).then(|| Self {
            current: current.map(Box::new),
            earlier: self.all().map(|gates| (Box::new(gates), newest)),
        })
    }

    /// Returns the history without the gates that were replaced before the rollout `completed` started, if it has any.
    pub fn since(&self, completed: RolloutId) -> Option<Self> {
        let is_outdated = self.earlier.as_ref().is_some_and(|(_, newest)| *newest < completed);
        is_outdated.then(|| Self { current: self.current.clone(), earlier: None })
    }

    pub fn all(&self) -> Option<RemovalGates> {
        let earlier = self.earlier.as_ref().map(|(gates, _)| &**gates);
        earlier.into_iter().chain(self.current.as_deref()).cloned().reduce(RemovalGates::and)
    }
}

impl Member {
    /// Returns whether the rollout deletes the Application.
    #[must_use]
    pub fn is_removal(&self) -> bool {
        self.version.as_ref().is_some_and(|version| version.extension.is_absent)
    }
}

impl Track {
    /// Returns whether the Application is waiting for its deletion. It then joins no new rollout of other changes.
    #[must_use]
    pub const fn is_leaving(&self) -> bool {
        self.extension.removal.is_some()
    }
}

impl Scope {
    /// Returns whether the deletion of an Application has passed its gates, and no pause blocks it.
    #[must_use]
    pub fn may_delete(&self, application: &NamespacedName, uid: &str) -> bool {
        let track = self.track(application).filter(|track| track.uid == uid);
        let removal = track.and_then(|track| track.extension.removal.as_ref());
        removal.is_some_and(|removal| removal.release.is_some()) && self.pause().is_none()
    }

    /// Returns whether a rollout has released the deletion of an Application, has it waiting for a step, or blocks it.
    /// The deletion then stays with that rollout, even if the policy is removed.
    #[must_use]
    pub fn controls_removal(&self, application: &NamespacedName) -> bool {
        let removal = self.track(application).and_then(|track| track.extension.removal.as_ref());
        removal.is_some_and(|removal| {
            removal.release.is_some()
                || removal.stopped_by.is_some()
                || self.rollouts_removing(application).next().is_some()
        })
    }

    /// Returns the rollouts in which the deletion of an Application waits for its step, oldest first.
    pub fn rollouts_removing<'a>(
        &'a self,
        application: &'a NamespacedName,
    ) -> impl DoubleEndedIterator<Item = RolloutId> + 'a {
        let is_waiting =
            move |id: &RolloutId| self.removal(*id, application).is_some_and(|it| it.state == MemberState::Waiting);
        self.rollouts().map(|(id, _)| id).filter(is_waiting)
    }

    /// Returns whether a rollout has a deletion that waits for its step.
    pub fn has_waiting_removal(&self, id: RolloutId) -> bool {
        self.removals(id).any(|(_, member)| member.state == MemberState::Waiting)
    }

    /// Returns whether the abort or rollback of a rollout blocks a deletion.
    pub(crate) fn has_stopped_removal(&self, id: RolloutId) -> bool {
        let mut removals = self.removals(id).filter_map(|(name, _)| self.track(name)?.extension.removal.as_ref());
        removals.any(|removal| removal.stopped_by == Some(id))
    }
}

//! The record of an Application that Git no longer specifies, and whose deletion must pass the gates of its step.
//!
//! In a rollout, the deletion is a [`Member`] with an absent version. [`Scope::removals`] lists these members, and
//! [`Scope::members`] does not, because a deletion is never a canary, evidence or a failure. They have these states:
//!
//! | state | meaning |
//! |---|---|
//! | `Waiting` | The step has not started. |
//! | `Updating` | The deletion is released. |
//! | `Gone` | The deletion has begun after the release. |
//! | `Quarantined` | A rollout with the deletion was aborted or rolled back. |
//! | `Superseded` | The deletion is no longer needed, or another rollout has it. |

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_model::ids::NamespacedName;

use crate::{Member, MemberState, RolloutId, Scope, Step, Track};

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

/// The identity of a step, by which it is found again in a later plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StepRef {
    pub name: String,
    /// The index of the policy step that the step comes from.
    pub origin: usize,
}

impl StepRef {
    pub(crate) fn of(step: &Step) -> Self {
        Self { name: step.name.clone(), origin: step.origin }
    }

    /// Returns the index of the step with this name, or else of the last one from the same policy step.
    pub(crate) fn find_in(&self, steps: &[Step]) -> Option<usize> {
        let named = steps.iter().rposition(|step| step.name == self.name);
        named.or_else(|| steps.iter().rposition(|step| step.origin == self.origin))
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
    pub(crate) fn has_waiting_removal(&self, id: RolloutId) -> bool {
        self.removals(id).any(|(_, member)| member.state == MemberState::Waiting)
    }

    /// Returns whether the abort or rollback of a rollout blocks a deletion.
    pub(crate) fn has_stopped_removal(&self, id: RolloutId) -> bool {
        let mut removals = self.removals(id).filter_map(|(name, _)| self.track(name)?.extension.removal.as_ref());
        removals.any(|removal| removal.stopped_by == Some(id))
    }
}

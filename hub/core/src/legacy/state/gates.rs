//! The progress of gated Rollouts, which follow a policy or RollingSync steps.

use std::sync::Arc;

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::{Decision, RolloutPhase, RolloutSpec},
    status::HealthStatus,
};
use windlass_protocol::message::ReleaseHealth;

use crate::{
    gating::{FailureAction, Opening, StepRules},
    state::{Meta, Owner, RolloutRecord, State},
};

/// The progress of one gated Rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatesRecord {
    /// The rules of each step, copied from the policy when the Rollout is created.
    pub rules: Vec<StepRules>,
    /// The repository of the members if the owner is a project, or else empty.
    pub repository: String,
    pub stage: Stage,
    /// The index of the next member to update in the current step. During a rollback, it is an index into the members
    /// of all steps.
    pub next: usize,
    /// The members that have been updated or rolled back, and are not verified as healthy at the moment.
    pub open: RedBlackTreeMapSync<NamespacedName, OpenMember>,
    /// The health, excluding pre-existing failures, of each updated member that had unhealthy resources before.
    pub excused: RedBlackTreeMapSync<NamespacedName, ReleaseHealth>,
    /// `state.now` at the start of the soak. It is reset whenever a member becomes healthy.
    pub calm_since: Millis,
    /// The number of failures that count against the current step.
    pub failures: usize,
    /// Whether a user has waived the soak of the current step.
    pub is_promoted: bool,
    /// The next opening of the current step's window, once the leader has calculated it.
    pub opening: Option<Opening>,
    /// The user who paused the Rollout, or empty if it is not paused.
    pub paused_by: String,
    /// `state.now` at the start of the pause. Paused time counts toward neither deadlines nor the soak.
    pub paused_at: Millis,
    /// The message that explains why the Rollout is rolling back or is blocked.
    pub reason: String,
    /// The failure message of each failed member, kept even after its rollback. At most [`FAILED_MAX`] are stored.
    pub failed: RedBlackTreeMapSync<NamespacedName, String>,
    /// The decisions of users, oldest first. At most [`DECISIONS_MAX`] are stored.
    pub decisions: Vec<DecisionRecord>,
    /// The digests of the bundles that the Rollout may still deploy. They are shared, because the record is cloned for
    /// each status report.
    pub frozen: Arc<[Digest]>,
    /// The members that were already unhealthy when the Rollout began, with their health at that time.
    pub unwell: RedBlackTreeMapSync<NamespacedName, HealthStatus>,
    /// Set while the soak is blocked by a check without a passing result.
    pub stalled: Option<Stall>,
}

/// The start time and the cause of a blocked soak.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stall {
    /// `state.now` when the soak became blocked.
    pub since: Millis,
    pub why: String,
}

/// The maximum number of failure messages that a Rollout stores.
const FAILED_MAX: usize = 200;
/// The maximum number of user decisions that a Rollout stores.
pub(crate) const DECISIONS_MAX: usize = 20;

/// A decision that a user made about a Rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DecisionRecord {
    pub decision: Decision,
    pub by: String,
    /// The wall-clock time of the decision.
    pub at: Millis,
}

/// The state of a gated Rollout. Variants are stored by position, so add new ones at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// The current step is waiting for a user's approval.
    Approval,
    /// The Applications of the current step are being updated and verified.
    Releasing,
    /// The updated Applications are being rolled back.
    Returning,
    /// The Rollout has stopped and is waiting for a user's decision.
    Halted,
    Succeeded,
    RolledBack,
    Superseded,
    /// Applications have failed, and the Rollout continues automatically when they are healthy.
    Unhealthy,
    /// The current step is waiting for its window to open.
    Window,
    /// A user has aborted the Rollout.
    Aborted,
    /// Applications did not become healthy in time after the rollback. The rollback completes when they do, and a user
    /// can retry it.
    Stranded,
}

/// A member that has been updated and is not verified as healthy at the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenMember {
    /// `state.now` when the member was updated or stopped being healthy.
    pub since: Millis,
    /// `state.now` when the member was first reported as Degraded.
    pub degraded: Option<Millis>,
    /// The wall-clock time until which a sync window or another wait blocks the member. The deadline starts after it.
    pub closed_until: Option<Millis>,
}

/// The time for which a member may be Degraded before it fails.
const DEGRADED_MAX: Millis = Millis::from_secs(30);

impl OpenMember {
    /// Returns the `state.now` at which the member fails for being Degraded, if it is Degraded.
    pub(crate) fn fails_at(&self) -> Option<Millis> {
        self.degraded.map(|since| since.plus(DEGRADED_MAX))
    }

    /// Returns the record of a member that was updated at `since`.
    pub(crate) const fn since(since: Millis) -> Self {
        Self { since, degraded: None, closed_until: None }
    }

    /// Returns the `state.now` at which the member's deadline for becoming healthy expires.
    pub(crate) fn deadline_at(&self, deadline: Millis, meta: &Meta) -> Millis {
        let opened = |until: Millis| Millis(meta.now.plus(until).0.saturating_sub(meta.wall.0));
        self.closed_until.map_or(self.since, |until| self.since.max(opened(until))).plus(deadline)
    }
}

impl GatesRecord {
    /// Stores the failure message of a member, unless the limit on stored messages is reached.
    pub(crate) fn note_failure(&mut self, application: &NamespacedName, words: String) {
        if self.failed.size() < FAILED_MAX || self.failed.contains_key(application) {
            self.failed.insert_mut(application.clone(), words);
        }
    }

    /// Ends a pause, and extends the soak and the deadlines by its length.
    pub(crate) fn resume(&mut self, now: Millis) {
        let pause = now.since(self.paused_at);
        self.paused_by.clear();
        self.calm_since = self.calm_since.plus(pause);
        // `degraded` is not extended, so a member that was Degraded throughout the pause still fails.
        let later = |open: &OpenMember| OpenMember { since: open.since.plus(pause), ..*open };
        self.open = self.open.iter().map(|(name, open)| (name.clone(), later(open))).collect();
    }

    /// Returns whether the Rollout has finished.
    pub(crate) const fn is_finished(&self) -> bool {
        matches!(self.stage, Stage::Succeeded | Stage::RolledBack | Stage::Superseded | Stage::Aborted)
    }

    /// Returns whether a rollback is in progress or has failed. In these stages, members are verified at their previous
    /// revision.
    pub(crate) const fn is_rolling_back(&self) -> bool {
        matches!(self.stage, Stage::Returning | Stage::Stranded)
    }

    pub(crate) const fn phase(&self) -> RolloutPhase {
        match self.stage {
            Stage::Succeeded => RolloutPhase::Succeeded,
            Stage::RolledBack => RolloutPhase::RolledBack,
            Stage::Superseded => RolloutPhase::Superseded,
            Stage::Aborted => RolloutPhase::Aborted,
            Stage::Releasing if self.paused_by.is_empty() => RolloutPhase::Progressing,
            Stage::Approval | Stage::Window | Stage::Releasing => RolloutPhase::Paused,
            Stage::Returning | Stage::Stranded | Stage::Halted | Stage::Unhealthy => RolloutPhase::Degraded,
        }
    }

    /// Returns the stage in which a step starts. Approval comes before the window, so a step can be approved in
    /// advance.
    pub(crate) const fn first_stage(rules: &StepRules) -> Stage {
        if rules.approval { Stage::Approval } else { Self::after_approval(rules) }
    }

    pub(crate) const fn after_approval(rules: &StepRules) -> Stage {
        if rules.window.is_some() { Stage::Window } else { Stage::Releasing }
    }

    /// Returns whether the leader must calculate when the current step's window opens.
    pub(crate) fn needs_calendar(&self, now: Millis) -> bool {
        let is_known = self.opening.as_ref().is_some_and(|opening| now < opening.until);
        self.stage == Stage::Window && self.paused_by.is_empty() && !is_known
    }

    /// Returns the rules of the step with this index.
    pub(crate) fn rule(&self, step: usize) -> Option<&StepRules> {
        self.rules.get(step)
    }

    /// Returns how many members may be updated or rolled back now.
    pub(crate) fn available_slots(&self, rollout: &RolloutRecord) -> usize {
        if !self.paused_by.is_empty() {
            return 0;
        }
        match self.stage {
            Stage::Releasing if self.next == 0 && self.waits_for_earlier(rollout) => 0,
            Stage::Releasing => {
                let size = rollout.spec.steps.get(rollout.step).map_or(0, |step| step.members.len());
                let most = self.rule(rollout.step).and_then(|rules| rules.max_update).unwrap_or(usize::MAX);
                size.saturating_sub(self.next).min(most.saturating_sub(self.open.size()))
            }
            Stage::Returning => size(&rollout.spec).saturating_sub(self.next),
            Stage::Approval
            | Stage::Window
            | Stage::Halted
            | Stage::Unhealthy
            | Stage::Stranded
            | Stage::Succeeded
            | Stage::RolledBack
            | Stage::Superseded
            | Stage::Aborted => 0,
        }
    }

    /// Returns whether a member of an earlier step is not healthy. The current step may not start then, even if it is
    /// approved.
    fn waits_for_earlier(&self, rollout: &RolloutRecord) -> bool {
        let is_earlier = |name: &NamespacedName| rollout.step_of(name).is_some_and(|step| step < rollout.step);
        rollout.step > 0 && self.open.keys().any(is_earlier)
    }

    /// Returns whether a newer Rollout may supersede this one, because this one is not paused and will update no
    /// further Application on its own for now.
    pub(crate) fn may_be_replaced(&self, rollout: &RolloutRecord) -> bool {
        self.paused_by.is_empty()
            && match self.stage {
                Stage::Releasing => {
                    let waits_for_people = self.rule(rollout.step).is_some_and(|rules| rules.max_update == Some(0));
                    waits_for_people && self.open.is_empty()
                }
                Stage::Returning => self.next >= size(&rollout.spec),
                Stage::Approval
                | Stage::Window
                | Stage::Halted
                | Stage::Unhealthy
                | Stage::Stranded
                | Stage::Succeeded
                | Stage::RolledBack
                | Stage::Superseded
                | Stage::Aborted => true,
            }
    }
}

impl GatesRecord {
    /// Returns whether a Rollout of `revision` may supersede this one. With plain RollingSync steps, a different commit
    /// does so at once, as in Argo CD, because it may be the fix.
    pub(crate) fn gives_way_to(&self, rollout: &RolloutRecord, revision: Option<&str>) -> bool {
        let is_other = revision.is_some_and(|revision| revision != rollout.spec.revision);
        let is_argos = self.rule(rollout.step).is_some_and(|rules| rules.failure == FailureAction::Wait);
        let is_on_way = self.stage == Stage::Releasing && self.paused_by.is_empty();
        self.may_be_replaced(rollout) || (is_other && is_argos && is_on_way)
    }

    /// Returns whether the Rollout has failed or was aborted and is no longer progressing. The commands that its
    /// message suggests can then change without an update to the Rollout.
    pub(crate) const fn is_at_rest(&self) -> bool {
        matches!(self.stage, Stage::Halted | Stage::Unhealthy | Stage::Stranded | Stage::RolledBack | Stage::Aborted)
    }
}

/// Returns the number of members in all steps.
fn size(spec: &RolloutSpec) -> usize {
    spec.steps.iter().map(|step| step.members.len()).sum()
}

impl State {
    /// Returns the progress of a gated Rollout, or `None` if the Rollout has no gates.
    pub(crate) fn gates(&self, rollout: &NamespacedName) -> Option<&GatesRecord> {
        self.legacy.gates.get(rollout).map(|record| &**record)
    }

    /// Returns the paused Rollouts. A pause on a finished Rollout keeps the next one from starting.
    pub(crate) fn paused(&self) -> impl Iterator<Item = (&NamespacedName, &GatesRecord)> {
        self.legacy.gates.iter().filter(|(_, gates)| !gates.paused_by.is_empty()).map(|(name, gates)| (name, &**gates))
    }

    /// Returns the paused Rollout that blocks all Rollouts of an owner, if there is one.
    pub(crate) fn pause_of(&self, owner: &Owner) -> Option<(&NamespacedName, &GatesRecord)> {
        self.paused().find(|(name, gates)| self.rollout(name).is_some_and(|rollout| owner.has(Some(gates), rollout)))
    }

    /// Returns the gated Rollouts that have not finished.
    pub(crate) fn gated(&self) -> impl Iterator<Item = (&NamespacedName, &GatesRecord, &RolloutRecord)> {
        let known = self.legacy.gates.iter().filter(|(_, gates)| !gates.is_finished());
        known.filter_map(|(name, gates)| Some((name, &**gates, &**self.rollouts.get(name)?)))
    }
}

impl Owner {
    /// Returns whether a Rollout belongs to this owner.
    pub(crate) fn has(&self, gates: Option<&GatesRecord>, rollout: &RolloutRecord) -> bool {
        let (spec, kind) = (&rollout.spec, self.key.kind.info().name);
        let repository = gates.map(|gates| gates.repository.as_str()).unwrap_or_default();
        spec.owner == self.key.name && spec.owner_kind == kind && repository == self.repository
    }
}

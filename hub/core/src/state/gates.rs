//! Rollouts that follow a policy: how far each is between its gates.

use std::sync::Arc;

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};
use windlass_protocol::{
    ids::{Digest, NamespacedName},
    message::ReleaseHealth,
    resource::{Decision, RolloutMember, RolloutPhase, RolloutSpec, RolloutStep},
    status::HealthStatus,
    time::Millis,
};

use super::{MemberState, Meta, Owner, RolloutRecord, State};
use crate::gating::{Failure, Opening, StepRules};

/// Where a Rollout stands between its gates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatesRecord {
    /// Frozen at creation: one for each step.
    pub rules: Vec<StepRules>,
    /// Where its members come from, if its owner is a project; else empty.
    pub repository: String,
    pub stage: Stage,
    /// Members of the current step that are decided; of all steps, while the Rollout goes back.
    pub next: usize,
    /// Released members that have no proof at present.
    pub open: RedBlackTreeMapSync<NamespacedName, OpenMember>,
    /// Released members that had sick objects before, with what their agents say of the rest.
    pub excused: RedBlackTreeMapSync<NamespacedName, ReleaseHealth>,
    /// `state.now` when all of them were last known to be fine.
    pub calm_since: Millis,
    /// Failed members of the current step.
    pub failures: usize,
    /// A person has waived the soak of the current step.
    pub is_promoted: bool,
    /// When the window of the current step is open, as far as a leader has told.
    pub opening: Option<Opening>,
    /// Who holds it; empty for nobody.
    pub paused_by: String,
    /// `state.now` when somebody did: that time counts for no deadline and no soak.
    pub paused_at: Millis,
    /// Why it goes back, or stands still.
    pub reason: String,
    /// Members that have failed, with the words of their agents, also after they went back; at most [`FAILED_MAX`].
    pub failed: RedBlackTreeMapSync<NamespacedName, String>,
    /// What people have decided, the newest last; at most [`DECISIONS_MAX`].
    pub decisions: Vec<Decided>,
    /// The bundles that it may still release; shared, since the record is copied for each receipt.
    pub frozen: Arc<[Digest]>,
    /// Members that were not healthy when it began: what they say later is no news.
    pub unwell: RedBlackTreeMapSync<NamespacedName, HealthStatus>,
    /// Why the soak of the current step stands still, if a check has no good answer.
    pub stalled: Option<Stall>,
}

/// A soak that stands still.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stall {
    /// `state.now` when it began.
    pub since: Millis,
    pub why: String,
}

/// Failed members that are remembered with their words.
const FAILED_MAX: usize = 200;
/// Decisions that are remembered.
pub const DECISIONS_MAX: usize = 20;

/// What a person has decided about a Rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decided {
    pub decision: Decision,
    pub by: String,
    /// Wall time.
    pub at: Millis,
}

/// What a Rollout does or waits for. Stored: it grows at its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// A person has to approve the current step.
    Approval,
    /// Members of the current step are released and proven.
    Releasing,
    /// Members go back to what they ran before.
    Returning,
    /// A person has to decide.
    Halted,
    Succeeded,
    RolledBack,
    Superseded,
    /// Members have failed: it goes on by itself when they are healthy.
    Unhealthy,
    /// The window of the current step has to open.
    Window,
    /// A person has ended it.
    Aborted,
    /// Members went back and were not healthy in time: it is over when they are, and a person may send them again.
    Stranded,
}

/// A released member without a proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenMember {
    /// `state.now` when it was released, or left its proof.
    pub since: Millis,
    /// `state.now` when it was first said to be Degraded.
    pub degraded: Option<Millis>,
    /// Wall time until which its project let nobody sync it, as far as a leader has told: that counts for no deadline.
    pub closed_until: Option<Millis>,
}

/// A member that is Degraded for so long has failed.
const DEGRADED_MAX: Millis = Millis::from_secs(30);

impl OpenMember {
    /// `state.now` at which it fails for being Degraded.
    #[must_use]
    pub fn fails_at(&self) -> Option<Millis> {
        self.degraded.map(|since| since.plus(DEGRADED_MAX))
    }

    /// Released at this `state.now`.
    #[must_use]
    pub const fn since(since: Millis) -> Self {
        Self { since, degraded: None, closed_until: None }
    }

    /// `state.now` at which a member has been not healthy for as long as it may.
    #[must_use]
    pub fn patience_ends(&self, deadline: Millis, meta: &Meta) -> Millis {
        let opened = |until: Millis| Millis(meta.now.plus(until).0.saturating_sub(meta.wall.0));
        self.closed_until.map_or(self.since, |until| self.since.max(opened(until))).plus(deadline)
    }
}

impl GatesRecord {
    /// Notes why a member has failed.
    pub fn note_failure(&mut self, application: &NamespacedName, words: String) {
        if self.failed.size() < FAILED_MAX || self.failed.contains_key(application) {
            self.failed.insert_mut(application.clone(), words);
        }
    }

    /// Ends a pause.
    pub fn resume(&mut self, now: Millis) {
        let pause = now.since(self.paused_at);
        self.paused_by.clear();
        self.calm_since = self.calm_since.plus(pause);
        // Who was Degraded all the time has failed nevertheless.
        let later = |open: &OpenMember| OpenMember { since: open.since.plus(pause), ..*open };
        self.open = self.open.iter().map(|(name, open)| (name.clone(), later(open))).collect();
    }

    /// Whether nothing more will happen.
    #[must_use]
    pub const fn is_over(&self) -> bool {
        matches!(self.stage, Stage::Succeeded | Stage::RolledBack | Stage::Superseded | Stage::Aborted)
    }

    /// Whether members are sent back, or were: what they prove then is that.
    #[must_use]
    pub const fn is_returning(&self) -> bool {
        matches!(self.stage, Stage::Returning | Stage::Stranded)
    }

    #[must_use]
    pub const fn phase(&self) -> RolloutPhase {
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

    /// What a step waits for before its members are released; an approval comes before the window that it is good for.
    #[must_use]
    pub const fn first_stage(rules: &StepRules) -> Stage {
        if rules.approval { Stage::Approval } else { Self::after_approval(rules) }
    }

    #[must_use]
    pub const fn after_approval(rules: &StepRules) -> Stage {
        if rules.window.is_some() { Stage::Window } else { Stage::Releasing }
    }

    /// Whether somebody has to look when the window of the current step opens.
    #[must_use]
    pub fn needs_calendar(&self, now: Millis) -> bool {
        let is_known = self.opening.as_ref().is_some_and(|opening| now < opening.until);
        self.stage == Stage::Window && self.paused_by.is_empty() && !is_known
    }

    /// The rules of the current step.
    #[must_use]
    pub fn rule(&self, step: usize) -> Option<&StepRules> {
        self.rules.get(step)
    }

    /// How many members may be released or taken back now.
    #[must_use]
    pub fn room(&self, rollout: &RolloutRecord) -> usize {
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

    /// Whether a member of an earlier step is not healthy, so that the current one may not begin, whoever has approved it.
    fn waits_for_earlier(&self, rollout: &RolloutRecord) -> bool {
        let is_earlier = |name: &NamespacedName| rollout.step_of(name).is_some_and(|step| step < rollout.step);
        rollout.step > 0 && self.open.keys().any(is_earlier)
    }

    /// Whether a newer candidate may take its place: nothing of it is on its way.
    #[must_use]
    pub fn may_be_replaced(&self, rollout: &RolloutRecord) -> bool {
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
    /// Whether a commit may take its place. Where nothing but the steps of an ApplicationSet is followed, another one does so at once, as
    /// with Argo CD: it may be the mend.
    #[must_use]
    pub fn gives_way_to(&self, rollout: &RolloutRecord, revision: Option<&str>) -> bool {
        let is_other = revision.is_some_and(|revision| revision != rollout.spec.revision);
        let is_argos = self.rule(rollout.step).is_some_and(|rules| rules.failure == Failure::Wait);
        let is_on_way = self.stage == Stage::Releasing && self.paused_by.is_empty();
        self.may_be_replaced(rollout) || is_other && is_argos && is_on_way
    }

    /// Whether it stands still for good, or until a person decides: what can be done then changes without it.
    #[must_use]
    pub const fn is_at_rest(&self) -> bool {
        matches!(self.stage, Stage::Halted | Stage::Unhealthy | Stage::Stranded | Stage::RolledBack | Stage::Aborted)
    }
}

/// Members of all steps.
fn size(spec: &RolloutSpec) -> usize {
    spec.steps.iter().map(|step| step.members.len()).sum()
}

impl State {
    /// How far a Rollout is between its gates; `None` for one that follows no policy.
    #[must_use]
    pub fn gates(&self, rollout: &NamespacedName) -> Option<&GatesRecord> {
        self.gates.get(rollout).map(|record| &**record)
    }

    /// Rollouts that a person has paused. One that is over holds the next.
    pub fn paused(&self) -> impl Iterator<Item = (&NamespacedName, &GatesRecord)> {
        self.gates.iter().filter(|(_, gates)| !gates.paused_by.is_empty()).map(|(name, gates)| (name, &**gates))
    }

    /// The pause that holds everything of an owner.
    pub(crate) fn pause_of(&self, owner: &Owner) -> Option<(&NamespacedName, &GatesRecord)> {
        self.paused().find(|(name, gates)| self.rollout(name).is_some_and(|rollout| owner.has(Some(gates), rollout)))
    }

    /// Rollouts that follow a policy and are not over.
    pub fn gated(&self) -> impl Iterator<Item = (&NamespacedName, &GatesRecord, &RolloutRecord)> {
        let known = self.gates.iter().filter(|(_, gates)| !gates.is_over());
        known.filter_map(|(name, gates)| Some((name, &**gates, &**self.rollouts.get(name)?)))
    }
}

impl RolloutRecord {
    /// Whether nobody has anything to go back to.
    #[must_use]
    pub fn is_first_install(&self) -> bool {
        self.members().all(|member| member.previous.is_none())
    }

    /// Those of all steps.
    pub fn members(&self) -> impl Iterator<Item = &RolloutMember> {
        self.spec.steps.iter().flat_map(|step| &step.members)
    }

    /// How many there are by now: who was deleted on the way is none any more.
    #[must_use]
    pub fn members_left(&self) -> usize {
        size(&self.spec).saturating_sub(self.done.count(MemberState::Gone))
    }

    /// Whether an Application is among its members, which are sorted in each step.
    #[must_use]
    pub fn has(&self, application: &NamespacedName) -> bool {
        self.step_of(application).is_some()
    }

    /// The step that an Application is in, from 0.
    #[must_use]
    pub fn step_of(&self, application: &NamespacedName) -> Option<usize> {
        let is_in = |step: &RolloutStep| step.members.binary_search_by(|one| one.application.cmp(application)).is_ok();
        self.spec.steps.iter().position(is_in)
    }
}

//! Applies plans of any size. A plan becomes visible at once, and is carried out in small parts so that it does not
//! block other commands.
//!
//! ```text
//! Stage ─► Stage ─► … ─► Activate ─► Proceed ─► Proceed ─► …
//! nothing is visible     the Rollout      each carries
//!                        and its members  one part out
//! ```
//!
//! A plan without parts is one `Activate`.

use std::{borrow::Cow, sync::Arc};

use windlass_formats::time::Millis;
use windlass_model::{
    ids::NamespacedName,
    resource::{RolloutCause, RolloutMember, RolloutStep},
    status::{Condition, conditions},
};
use windlass_protocol::message::BundleRef;

use crate::{
    apply::{Transaction, within_limit},
    command::{PlannedChange, Rejection, TargetChange},
    feature::Feature,
    operations::has_rollback_request,
    rollouts,
    state::{MemberState, ObjectKey, PlanRecord},
};

/// The maximum number of Applications in one Rollout. It allows one ApplicationSet to cover the largest supported
/// fleet.
pub const ROLLOUT_MEMBERS_MAX: usize = 10_000;
pub const PLAN_PARTS_MAX: u32 = 1_000;
/// The maximum number of plans that can be staged or in progress at the same time.
const PLANS_MAX: usize = 100;
/// The time after which a staged plan that was never activated is discarded. It is long, because rendering a whole
/// fleet can take many minutes.
const STAGED_MAX: Millis = Millis::from_secs(3_600);

/// The arguments of the command that activates a plan.
pub(in crate::apply) struct Activation<'a> {
    pub(in crate::apply) rollout: &'a NamespacedName,
    pub(in crate::apply) uid: &'a str,
    pub(in crate::apply) owner: &'a ObjectKey,
    pub(in crate::apply) cause: RolloutCause,
    pub(in crate::apply) parts: u32,
}

impl Transaction {
    pub(in crate::apply) fn stage(
        &mut self,
        plan: &str,
        part: u32,
        changes: &[PlannedChange],
    ) -> Result<(), Rejection> {
        within_limit(changes.len())?;
        if part >= PLAN_PARTS_MAX {
            return Err(Rejection::Invalid(format!("part {part} of a plan; the limit is {PLAN_PARTS_MAX} parts")));
        }
        match self.state.plans.get(plan) {
            Some(known) if known.next.is_some() => {
                return Err(Rejection::Precondition(format!("plan {plan} has begun: plan again")));
            }
            None if self.state.plans.size() >= PLANS_MAX => self.make_room()?,
            _ => {}
        }
        let record = PlanRecord { staged_at: self.state.meta.now, ..PlanRecord::default() };
        self.state.plans.insert_mut(plan.to_owned(), Arc::new(record));
        self.state.staged.insert_mut((plan.to_owned(), part), Arc::new(changes.to_vec()));
        Ok(())
    }

    pub(in crate::apply) fn activate(
        &mut self,
        plan: &Activation<'_>,
        changes: &[PlannedChange],
    ) -> Result<(), Rejection> {
        within_limit(changes.len())?;
        let mut parts = Vec::new();
        for part in 0..plan.parts {
            let staged = self.state.staged.get(&(plan.uid.to_owned(), part)).cloned();
            let missing =
                || Rejection::Precondition(format!("part {part} of plan {} is missing: plan again", plan.uid));
            parts.push(staged.ok_or_else(missing)?);
        }
        let all = parts.iter().flat_map(|part| part.iter()).chain(changes);
        let revision = |planned: &PlannedChange| planned.change.target.as_ref().map(|bundle| bundle.revision.clone());
        let revision = all.clone().find_map(revision).unwrap_or_default();
        let mut members = Vec::new();
        for planned in all {
            // A gated Rollout selects its members later, when it begins.
            let cluster = planned.change.cluster.as_deref().unwrap_or_default();
            if !self.is_gated(&planned.change.application, cluster) {
                members.extend(self.member(planned));
            }
        }
        if members.len() > ROLLOUT_MEMBERS_MAX {
            let count = members.len();
            return Err(Rejection::Invalid(format!(
                "{count} members of a Rollout; the limit is {ROLLOUT_MEMBERS_MAX}"
            )));
        }
        members.sort_by(|a, b| a.application.cmp(&b.application));
        let rollout = (!members.is_empty()).then(|| plan.rollout.clone());
        if let Some(name) = &rollout {
            // The list is kept for a long time, so it moves to an allocation without spare capacity.
            let steps = vec![RolloutStep { members: members.split_off(0) }];
            self.open_rollout(name, plan.uid, (plan.owner, plan.cause, revision), steps)?;
            self.forget_finished(name, plan.owner);
        }
        if plan.parts > 0 {
            let staged_at = self.state.meta.now;
            let record = PlanRecord { staged_at, rollout: rollout.clone(), parts: plan.parts, next: Some(0) };
            self.state.plans.insert_mut(plan.uid.to_owned(), Arc::new(record));
        }
        self.carry_out(rollout.as_ref(), changes);
        Ok(())
    }

    pub(in crate::apply) fn proceed(&mut self, plan: &str, part: u32) -> Result<(), Rejection> {
        let record = self.state.plans.get(plan).filter(|record| record.next == Some(part)).cloned();
        let record =
            record.ok_or_else(|| Rejection::Precondition(format!("part {part} of plan {plan} is not the next one")))?;
        let key = (plan.to_owned(), part);
        let changes = self.state.staged.get(&key).cloned().unwrap_or_default();
        self.state.staged.remove_mut(&key);
        let next = part.saturating_add(1);
        if next < record.parts {
            let record = PlanRecord { next: Some(next), ..(*record).clone() };
            self.state.plans.insert_mut(plan.to_owned(), Arc::new(record));
        } else {
            self.state.plans.remove_mut(plan);
        }
        self.carry_out(record.rollout.as_ref(), &changes);
        Ok(())
    }

    /// Discards staged plans that were not activated in time.
    pub(in crate::apply) fn forget_plans(&mut self) {
        let now = self.state.meta.now;
        let plans = self.state.plans.iter();
        let lost = plans.filter(|(_, record)| record.next.is_none() && record.staged_at.plus(STAGED_MAX) <= now);
        let lost: Vec<String> = lost.map(|(uid, _)| uid.clone()).collect();
        lost.iter().for_each(|uid| self.forget_plan(uid));
    }

    /// Discards the oldest plan that was never activated. A planner stages only a few plans at a time, so that plan was
    /// left by a former planner.
    fn make_room(&mut self) -> Result<(), Rejection> {
        let staged = self.state.plans.iter().filter(|(_, record)| record.next.is_none());
        let oldest = staged.min_by_key(|(uid, record)| (record.staged_at, *uid)).map(|(uid, _)| uid.clone());
        let oldest = oldest
            .ok_or_else(|| Rejection::Precondition(format!("{PLANS_MAX} plans are carried out: try again later")))?;
        self.forget_plan(&oldest);
        Ok(())
    }

    fn forget_plan(&mut self, uid: &str) {
        self.state.plans.remove_mut(uid);
        let all = (uid.to_owned(), 0)..=(uid.to_owned(), u32::MAX);
        let parts: Vec<_> = self.state.staged.range(all).map(|(part, _)| part.clone()).collect();
        for part in parts {
            self.state.staged.remove_mut(&part);
        }
    }

    /// Returns whether the Application and its target are unchanged since the planner read them.
    fn is_current(&self, planned: &PlannedChange) -> bool {
        let change = &planned.change;
        let object = self.state.object(&ObjectKey::application(&change.application));
        let target = self.state.assignment(&change.application).and_then(|record| record.target.as_ref());
        target.map(|bundle| bundle.digest) == planned.replaces
            && object.is_some_and(|object| {
                object.uid == change.uid && object.generation == planned.generation && !object.deleting
            })
    }

    /// Returns the Rollout member for a planned change, or `None` if the change is outdated or has no new bundle to
    /// deploy.
    fn member(&self, planned: &PlannedChange) -> Option<RolloutMember> {
        let change = &planned.change;
        let (cluster, target) = (change.cluster.as_ref()?, change.target.as_ref()?);
        let known = self.state.assignment(&change.application);
        let known = known.filter(|record| record.cluster == *cluster && record.uid == change.uid);
        let same = known.and_then(|record| record.target.as_ref()).is_some_and(|bundle| bundle.digest == target.digest);
        let same = same && !self.state.has_postponed_target(&change.application);
        let is_held = self.state.is_deferred_rendering(&change.application, &change.uid, &target.digest)
            || self.state.restraint(&change.application).is_some()
            || self.inherited_quarantine(change).is_some();
        (!same && !is_held && self.is_current(planned)).then(|| RolloutMember {
            application: change.application.clone(),
            cluster: cluster.clone(),
            digest: target.digest,
            previous: known.and_then(|record| Some(record.released.as_ref()?.digest)),
        })
    }

    fn carry_out(&mut self, rollout: Option<&NamespacedName>, changes: &[PlannedChange]) {
        let mut done = Vec::new();
        for planned in changes {
            let change = &planned.change;
            let has = |name: &NamespacedName| self.state.rollout(name).is_some_and(|it| it.has(&change.application));
            let member = rollout.filter(|name| has(name));
            let state = if self.is_current(planned) {
                self.dirty_applications.insert(change.application.clone());
                let mut conditions = change.conditions.clone();
                let state = self.release(member, change).unwrap_or_else(|rejection| {
                    conditions.push(Condition::new(conditions::SYNC_ERROR, rejection.to_string()));
                    Some(MemberState::Failed)
                });
                self.planned.insert(change.application.clone(), TargetChange { conditions, ..change.clone() });
                state
            } else {
                Some(MemberState::Superseded)
            };
            done.extend(member.and(state).map(|state| (change.application.clone(), state)));
        }
        if let Some(name) = rollout {
            self.note_members(name, done);
        }
    }

    /// Stores a planned change and, if its bundle is new, allows the agent to apply it. Returns the member's state if
    /// that is already decided.
    fn release(
        &mut self,
        rollout: Option<&NamespacedName>,
        change: &TargetChange,
    ) -> Result<Option<MemberState>, Rejection> {
        let cluster = change.cluster.as_deref().unwrap_or_default();
        let is_gated = !self.state.has_legacy_rollouts() && self.is_gated(&change.application, cluster);
        self.hold_namesake(change);
        self.follow_cluster_freezes(&change.application, change.cluster.as_deref());
        let is_restrained = self.state.restraint(&change.application).is_some();
        let requested = rollouts::requested_placement(change).filter(|_| is_restrained && !is_gated);
        let inherited = self.inherited_quarantine(change);
        let mut change = Cow::Borrowed(change);
        if is_gated || is_restrained {
            rollouts::keep_placement(&self.state, change.to_mut());
        }
        let change = &*change;
        if is_restrained && self.ends_running_assignment(change) {
            self.postpone_change(&change.application, false, None);
            let why = "the new manifests move between the hub and an agent, which waits while the Application is frozen or held";
            return Err(Rejection::Precondition(why.to_owned()));
        }
        let is_due = !is_restrained && change.target.is_some() && self.state.has_postponed_target(&change.application);
        let released = (is_gated || is_restrained).then(|| self.released_settings(change)).flatten();
        let Some(mut draft) = self.draft(change)? else { return Ok(Some(MemberState::Superseded)) };
        let mut state = None;
        let is_held =
            |target: &BundleRef| self.state.is_deferred_rendering(&change.application, &change.uid, &target.digest);
        if is_restrained || inherited.is_some() || (draft.is_new && change.target.as_ref().is_some_and(is_held)) {
            state = Some(MemberState::Superseded);
        } else if draft.is_new && (is_gated || self.legacy_target(&change.application, &draft.record)) {
            // The Application got a rollout policy after this change was planned.
            state = Some(MemberState::Superseded);
        } else if draft.is_new || (is_due && !is_gated) {
            // The Rollout was deleted in the meantime. Nothing is deployed without one, and the next plan creates
            // another.
            let Some(name) = rollout else { return Ok(None) };
            let object = self.state.object(&ObjectKey::application(&change.application));
            let record = &mut draft.record;
            if self.state.has(Feature::GoingBack) && object.is_some_and(|object| has_rollback_request(object)) {
                // A user has requested a rollback, which takes precedence. If the rollback is rejected, this target is
                // deployed then.
                state = Some(MemberState::Superseded);
            } else {
                if let Some(target) = record.target.clone() {
                    self.release_bundle(&change.application, record, target, Some(name));
                }
                state = self.state_after_release(record);
            }
        }
        self.restrict_policy(&change.application, &mut draft.record, released.as_ref());
        let has_new_target = draft.is_new;
        self.keep_draft(&change.application, draft);
        if let Some((target, record)) = inherited {
            self.state.quarantined.insert_mut((ObjectKey::application(&change.application), target), Arc::new(record));
        }
        if requested.is_some() {
            self.postpone_change(&change.application, has_new_target, requested);
        } else if change.target.is_some() {
            self.forget_postponed_change(&change.application, &change.uid);
        }
        self.note_rendered_sources(change);
        Ok(state)
    }

    /// Returns whether storing a change would end an assignment that has a release, because it has another cluster.
    fn ends_running_assignment(&self, change: &TargetChange) -> bool {
        let running =
            self.state.assignment(&change.application).filter(|it| it.uid == change.uid && it.released.is_some());
        running.zip(change.cluster.as_ref()).is_some_and(|(record, cluster)| record.cluster != *cluster)
    }
}

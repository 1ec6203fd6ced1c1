//! Builds the message that describes what a Rollout is doing or waiting for, with the commands that unblock it.
//!
//! `apply` stores these messages, so their text must not change. `windlass_decide::status::wording` translates them when they are read.

use windlass_formats::time::Millis;
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::{Decision, RolloutMember},
};

use crate::{
    gating::{Opening, StepRules},
    legacy::{GatesRecord, Stage},
    state::{AssignmentRecord, MemberState, Meta, RolloutRecord, State, Wait},
};

impl State {
    /// Returns what a gated Rollout is doing or waiting for, or an empty message for a Rollout without gates. It
    /// suggests only commands that would currently have the described effect.
    pub(crate) fn wait(&self, name: &NamespacedName) -> Wait {
        let Some((gates, rollout)) = self.gates(name).zip(self.rollout(name)) else { return Wait::default() };
        let paused = |why: &str| {
            Wait::new(format!("paused by {}{why}", gates.paused_by)).offer(self, name, Decision::Resume, "")
        };
        match (gates.paused_by.is_empty(), gates.is_finished()) {
            (true, _) => self.wait_of_stage(name, gates, rollout),
            (false, true) => self.wait_of_stage(name, gates, rollout).and(&paused(", so no other one begins")),
            (false, false) => paused(&self.yet_to_apply(gates)),
        }
    }

    /// Returns a message suffix that names the updated Applications whose agents have not applied the change yet, for
    /// example because of a sync window. Pausing or aborting does not cancel those updates.
    pub(in crate::legacy) fn yet_to_apply(&self, gates: &GatesRecord) -> String {
        let is_behind = |record: &AssignmentRecord| {
            record.receipt.as_ref().and_then(|it| it.applied) != record.released.as_ref().map(|it| it.digest)
        };
        let behind = gates.open.keys().filter(|name| self.assignment(name).is_some_and(|record| is_behind(record)));
        some(behind).map(|it| format!("; what was released to {it} before is still applied")).unwrap_or_default()
    }

    fn wait_of_stage(&self, name: &NamespacedName, gates: &GatesRecord, rollout: &RolloutRecord) -> Wait {
        let Some(rules) = gates.rule(rollout.step) else { return Wait::default() };
        let step = format!("step {}", rules.name);
        let offer = |wait: Wait, decision: Decision, effect: &'static str| wait.offer(self, name, decision, effect);
        match gates.stage {
            Stage::Approval => {
                let health = gates.unhealthy().map(|members| format!(", and for {members} to be healthy"));
                let wait = Wait::new(format!("{step} waits for an approval{}", health.unwrap_or_default()));
                offer(wait, Decision::Approve, "")
            }
            Stage::Window => offer(gates.wait_for_window(&step), Decision::Promote, "starts it now"),
            Stage::Releasing => self.wait_of_step(name, gates, rollout, rules),
            Stage::Returning => Wait::new(format!("goes back to what ran before: {}", gates.reason)),
            Stage::Halted => {
                let wait = offer(Wait::new(gates.reason.clone()), Decision::Retry, "begins anew");
                let is_proven = rollout.done.count(MemberState::Proven) > 0;
                let skips = if is_proven { "goes on all the same" } else { "releases the rest without any proof" };
                offer(offer(wait, Decision::Rollback, "goes back"), Decision::Skip, skips)
            }
            Stage::Stranded => {
                let wait = Wait::new(format!("{}; it is over when that is healthy", gates.reason));
                offer(offer(wait, Decision::Rollback, "sends it back once more"), Decision::Retry, "begins anew")
            }
            Stage::Unhealthy => {
                let wait = Wait::new(format!("{}, and goes on when that is healthy", gates.reason));
                offer(offer(wait, Decision::Skip, "does not wait for it"), Decision::Rollback, "goes back instead")
            }
            Stage::Succeeded => {
                let is_left = |it| matches!(it, MemberState::Failed | MemberState::Skipped | MemberState::Unreached);
                let left = rollout.done.iter().filter(|(_, it)| is_left(*it));
                let left = some(left.map(|(name, _)| name));
                Wait::new(left.map(|left| format!("went on without a proof from {left}")).unwrap_or_default())
            }
            Stage::RolledBack => {
                let ahead = rollout.members().filter(|member| self.unproven_commit(member).is_some());
                let ahead = some(ahead.map(|member| &member.application));
                let ahead = ahead.map(|it| format!("; an earlier commit that no rollout has completed stays on {it}"));
                let by_hand = rollout.members().filter(|member| self.is_overridden(name, member));
                let by_hand = some(by_hand.map(|member| &member.application));
                let by_hand = by_hand.map(|it| format!("; a person has synced it to {it} all the same"));
                let away =
                    some(rollout.members().filter(|it| self.may_have_change(rollout, it)).map(|it| &it.application));
                let away =
                    away.map(|it| format!("; {it} could not be reached, and may run the change until it is back"));
                let beside: String = ahead.into_iter().chain(by_hand).chain(away).collect();
                let wait = Wait::new(format!("went back to what ran before: {}{beside}", gates.reason));
                offer(wait, Decision::Retry, "tries it again")
            }
            Stage::Superseded if gates.decisions.last().is_some_and(|last| last.decision == Decision::Retry) => {
                Wait::new("it is tried again as another rollout")
            }
            Stage::Superseded => Wait::new("a newer change took its place"),
            Stage::Aborted => offer(Wait::new(gates.reason.clone()), Decision::Retry, "begins anew"),
        }
    }

    /// Returns whether an unreachable member may still run the change, because it has not reported its rollback.
    pub(crate) fn may_have_change(&self, rollout: &RolloutRecord, member: &RolloutMember) -> bool {
        let is_unsure = |record: &AssignmentRecord| {
            record.receipt.as_ref().is_some_and(|it| it.ordinal != record.ordinal || it.applied == Some(member.digest))
        };
        rollout.done.get(&member.application) == Some(MemberState::Unreached)
            && self.assignment(&member.application).is_some_and(|record| is_unsure(record))
    }

    /// Returns whether a user has manually synced the change to a member although the Rollout was rolled back.
    pub(crate) fn is_overridden(&self, name: &NamespacedName, member: &RolloutMember) -> bool {
        let is_back = self.gates(name).is_some_and(|gates| matches!(gates.stage, Stage::RolledBack | Stage::Stranded));
        let is_its = |digest: Option<Digest>| digest == Some(member.digest);
        let brought = |other: &NamespacedName| {
            let (own, other) = (self.rollout(name), self.rollout(other));
            own.zip(other).is_some_and(|(own, other)| other.created_at > own.created_at)
        };
        is_back
            && !is_its(member.previous)
            && self.assignment(&member.application).is_some_and(|record| {
                record.last_good.is_some()
                    && is_its(record.released.as_ref().map(|bundle| bundle.digest))
                    && !record.rollout.as_ref().is_some_and(brought)
            })
    }

    /// Returns the commit that a member still runs from an earlier Rollout which was superseded before it completed.
    pub(crate) fn unproven_commit(&self, member: &RolloutMember) -> Option<&str> {
        let record = self.assignment(&member.application)?;
        let (released, good) = record.released.as_ref().zip(record.last_good.as_ref())?;
        let is_left = self.gates(record.rollout.as_ref()?)?.stage == Stage::Superseded;
        (is_left && member.previous == Some(released.digest) && released.digest != good.digest)
            .then_some(released.revision.as_str())
    }

    /// Returns what the current step is waiting for while it updates its Applications.
    fn wait_of_step(
        &self,
        name: &NamespacedName,
        gates: &GatesRecord,
        rollout: &RolloutRecord,
        rules: &StepRules,
    ) -> Wait {
        let step = format!("step {}", rules.name);
        let offer = |wait: Wait, decision: Decision, effect: &'static str| wait.offer(self, name, decision, effect);
        let undecided = gates.undecided(rollout).filter(|_| rules.max_update == Some(0));
        if let Some(next) = undecided {
            let wait = Wait::new(format!("{step} releases nobody by itself (maxUpdate: 0)"))
                .or(format!("windlass app sync {next}"), "releases a member");
            return offer(wait, Decision::Skip, "goes on without the others");
        }
        if gates.available_slots(rollout) > 0 {
            return Wait::new(format!("{step} is being released"));
        }
        if let Some(members) = gates.unhealthy() {
            let wait = Wait::new(format!("{step} waits for {members} to be healthy"));
            let wait = offer(wait, Decision::Rollback, "takes everyone back now");
            return offer(wait, Decision::Skip, "goes on without who is not");
        }
        if let Some(stalled) = gates.stalled.as_ref().filter(|_| !gates.is_promoted) {
            let wait = Wait::new(format!("the soak of {step} stands still: {}", stalled.why));
            let wait = offer(wait, Decision::Promote, "does not wait for checks");
            return offer(wait, Decision::Rollback, "goes back");
        }
        if !gates.reason.is_empty() {
            let wait = offer(Wait::new(gates.reason.clone()), Decision::Promote, "goes on with what they said last");
            return offer(wait, Decision::Rollback, "takes everyone back now");
        }
        let until = gates.soaks_until(rules.soak, self.meta());
        let what = if rules.soak == Millis(0) { "listens for its members" } else { "soaks" };
        let wait = Wait::new(format!("{step} is healthy and {what} until {}", until.rfc3339())).until(until);
        offer(wait, Decision::Promote, "ends that")
    }
}

impl GatesRecord {
    /// Returns the first Application that the step is waiting for and the number of others, for a message.
    fn unhealthy(&self) -> Option<String> {
        let first = self.open.keys().next()?;
        Some(match self.open.size() {
            0 | 1 => first.to_string(),
            count => format!("{first} and {} more", count - 1),
        })
    }

    fn wait_for_window(&self, step: &str) -> Wait {
        let opens = self.opening.as_ref().map(opens).unwrap_or_default();
        let wait = Wait::new(format!("{step} waits for its window{opens}"));
        match self.opening.as_ref().filter(|opening| opening.problem.is_empty()) {
            Some(opening) => wait.until(opening.from),
            None => wait,
        }
    }

    /// Returns the wall-clock time at which the current step's soak ends, unless it is interrupted.
    pub(crate) fn soaks_until(&self, soak: Millis, meta: &Meta) -> Millis {
        meta.wall.plus(self.calm_since.plus(soak).since(meta.now))
    }

    /// Returns the next Application of the current step that has not been updated.
    fn undecided<'a>(&self, rollout: &'a RolloutRecord) -> Option<&'a NamespacedName> {
        Some(&rollout.spec.steps.get(rollout.step)?.members.get(self.next)?.application)
    }
}

/// Formats Applications as "NAME" or "NAME and N more", or returns `None` if there are none.
fn some<'a>(mut members: impl Iterator<Item = &'a NamespacedName>) -> Option<String> {
    let first = members.next()?;
    Some(match members.count() {
        0 => first.to_string(),
        more => format!("{first} and {more} more"),
    })
}

fn opens(opening: &Opening) -> String {
    if opening.problem.is_empty() {
        format!(", which opens at {}", opening.from.rfc3339())
    } else {
        format!(", and nobody knows when it opens: {}", opening.problem)
    }
}

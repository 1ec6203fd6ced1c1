//! Checks each release that moves an Application forward: invariants 1 to 4 and 6.

use windlass_model::ids::NamespacedName;
use windlass_rollout::{MemberState, RolloutId, Scope, Share};

use super::{Checked, Oracle, Release, Rule, Undone, ensure};
use crate::{
    git::{Content, OBJECTS, Value},
    world::{Application, World},
};

/// One release, with the rollout and step that the ledger names for it.
#[derive(Clone, Copy)]
struct Claim<'a> {
    name: &'a NamespacedName,
    content: Content,
    id: RolloutId,
    step: usize,
    is_late: bool,
}

impl Claim<'_> {
    const fn rule(self, rule: Rule) -> Rule {
        if self.is_late { Rule::CatchUp } else { rule }
    }
}

impl Oracle {
    pub(super) fn check_release(
        &mut self,
        world: &World,
        after: &Scope,
        name: &NamespacedName,
        it: Content,
    ) -> Checked {
        let (place, last) = (world.applications[name].place, self.history(world, name).releases.last().copied());
        if last.is_some_and(|last| last.content == it) {
            return Ok(());
        }
        let id = after.track(name).map(|track| track.reached).unwrap_or_default();
        let member = after.member(id, name).filter(|member| member.version.as_deref().map(Content::of) == Some(it));
        let (step, is_late) = member.map_or((0, false), |member| (member.step, member.is_late));
        let claim = Claim { name, content: it, id, step, is_late };
        let mut commits = last.map_or(0, |last| last.commit)..=world.git.head();
        let commit = commits.find(|commit| world.git.content(*commit, place) == it);
        if world.is_governed {
            ensure!(member.is_some(), Rule::Order, "{name} gets {it:?} outside a rollout");
            ensure!(commit.is_some(), claim.rule(Rule::Order), "{name} gets {it:?}, which is older or in no commit");
            ensure!(self.paused_by.is_none(), Rule::Order, "{name} is updated during a pause");
            self.check_quarantine(world, claim)?;
            if !self.emergencies.contains(&id) {
                self.check_gates(world, claim)?;
                self.check_order(world, after, claim)?;
                self.check_max_update(world, claim)?;
            }
            if is_late {
                self.check_newest_offer(world, after, claim)?;
                if after.rollout(id).is_some_and(|rollout| rollout.has_succeeded()) {
                    self.history_mut(world, name).succeeded.insert(it);
                }
            }
        }
        let release =
            Release { content: it, commit: commit.unwrap_or(0), by: Some((id, step)), is_manual: false, is_late };
        self.history_mut(world, name).releases.push(release);
        Ok(())
    }

    /// Returns the values that the Application has never received, and whose order no user has waived.
    fn new_values(&self, world: &World, claim: Claim<'_>) -> impl Iterator<Item = usize> {
        let releases = &self.history(world, claim.name).releases;
        claim
            .content
            .values()
            .filter(|it| !self.waived.contains(it) && !releases.iter().any(|old| old.content.has(*it)))
    }

    fn check_gates(&self, world: &World, claim: Claim<'_>) -> Checked {
        let Claim { name, id, step, is_late, .. } = claim;
        let (place, rules) = (world.applications[name].place, &world.policy.steps[step].rules);
        let is_selected = world.policy.selection(place.environment).any(|it| it == step);
        ensure!(is_selected, claim.rule(Rule::Order), "step {step} does not select {name}");
        let is_canary = step != world.policy.home(place.environment) && !is_late;
        let is_reachable = world.cluster(name).is_reachable();
        ensure!(!is_canary || is_reachable, Rule::Canary, "the canary {name} is unreachable or in a deny window");
        let is_open = world.is_window_open || (!is_late && self.opened.contains(&(id, step)));
        let is_allowed = rules.window.is_none() || is_open || self.promoted.contains(&(id, step));
        ensure!(is_allowed, claim.rule(Rule::Order), "{name} is updated in a closed window");
        for value in self.new_values(world, claim).filter(|_| rules.approval) {
            // A step that the change did not affect passes without an approval, and a cluster can join it afterwards.
            let is_joiner = self.is_newer_than(world, name, id);
            let needs_approval = !is_joiner || readers(world, value).any(|it| self.was_due(world, it, step, value));
            let is_approved = self.approved.contains(&(step, value))
                || (is_joiner && self.approved_unrendered.contains(&(step, value)));
            ensure!(is_approved || !needs_approval, claim.rule(Rule::Order), "{name} gets {value} without approval");
        }
        Ok(())
    }

    /// Returns whether an Application belongs to a step, and has not received the value in another way.
    fn was_due(&self, world: &World, (name, it): (&NamespacedName, &Application), step: usize, value: usize) -> bool {
        let is_elsewhere = |it: &Release| it.content.has(value) && it.by.is_none_or(|(_, by)| by != step);
        let is_synced = self.history(world, name).releases.iter().any(is_elsewhere);
        world.policy.home(it.place.environment) == step && !is_synced
    }

    fn check_order(&self, world: &World, after: &Scope, claim: Claim<'_>) -> Checked {
        let Claim { name, step, .. } = claim;
        let policy = &world.policy;
        // A value that a rollout has completed is no change for a new Application.
        let is_first = !claim.is_late && self.history(world, name).succeeded.is_empty();
        let is_completed = |value| self.histories.values().any(|it| it.succeeded.iter().any(|it| it.has(value)));
        for value in self.new_values(world, claim).filter(|value| !(is_first && is_completed(*value))) {
            for earlier in 0..step {
                let selects = |environment| policy.selection(environment).any(|it| it == earlier);
                // A canary step verifies a value for its Application's later step too.
                let is_verified = self.histories.values().any(|history| {
                    selects(history.environment) && history.healthy.keys().any(|content| content.has(value))
                });
                let is_rendered = |name: &NamespacedName| {
                    if world.dropped.ever.contains(name) {
                        return false;
                    }
                    let member = after.member(claim.id, name);
                    member.map_or_else(|| self.history(world, name).unrendered_in.is_none(), |it| it.version.is_some())
                };
                let lacks_it = |name| !self.history(world, name).succeeded.iter().any(|content| content.has(value));
                let is_shared =
                    readers(world, value).filter(|(name, _)| is_rendered(name) && lacks_it(name)).count() > 1;
                // A rollout leaves out an Application that Git has dropped.
                let readers = readers(world, value).filter(|(name, _)| !world.dropped.ever.contains(*name));
                let mut readers = readers.map(|(_, it)| it.place.environment);
                if policy.steps[earlier].take.is_none() {
                    let is_affected = readers.any(|environment| policy.home(environment) == earlier);
                    ensure!(
                        is_verified || !is_affected,
                        claim.rule(Rule::Order),
                        "{name} gets {value} before step {earlier}"
                    );
                } else {
                    let is_affected = is_shared && readers.any(selects);
                    ensure!(
                        is_verified || !is_affected,
                        claim.rule(Rule::Coverage),
                        "no canary of step {earlier} ran {value}"
                    );
                }
            }
        }
        Ok(())
    }

    fn check_max_update(&self, world: &World, claim: Claim<'_>) -> Checked {
        let Some(most) = world.policy.steps[claim.step].rules.max_update else { return Ok(()) };
        let most = if let Share::Count(count) = most { count } else { most.of(world.created) };
        let holds_slot = |name: &NamespacedName| {
            world.cluster(name).site.is_none() || !world.policy.steps[claim.step].rules.skips_unreachable
        };
        let is_updating = |(name, application): &(&NamespacedName, &Application)| {
            let history = self.history(world, name);
            holds_slot(name)
                && history.releases.last().is_some_and(|last| {
                    let is_fresh = application.released != Some(last.content);
                    last.by == Some((claim.id, claim.step)) && last.is_late == claim.is_late && is_fresh
                })
        };
        let count = world.applications.iter().filter(is_updating).count();
        ensure!(count < most || !holds_slot(claim.name), claim.rule(Rule::Order), "{} exceeds maxUpdate", claim.name);
        Ok(())
    }

    fn check_newest_offer(&self, world: &World, after: &Scope, claim: Claim<'_>) -> Checked {
        let is_calm = !self.needs_help && world.git.values.iter().all(|value| value.fault.is_none());
        let newer = after.rollouts().find(|(id, rollout)| {
            let is_deferred = after.member(*id, claim.name).is_some_and(|it| it.state == MemberState::Deferred);
            *id > claim.id && rollout.has_succeeded() && is_deferred && is_calm
        });
        ensure!(newer.is_none(), Rule::CatchUp, "{} catches up with an old rollout", claim.name);
        Ok(())
    }

    fn check_quarantine(&self, world: &World, claim: Claim<'_>) -> Checked {
        let Claim { name, content, id, .. } = claim;
        let (history, place) = (self.history(world, name), world.applications[name].place);
        for undone in self.undone.iter().filter(|it| it.rollout > history.overridden && it.rollout <= id) {
            let is_own = undone.uid == world.facts[name].uid;
            ensure!(!is_own || content != undone.failed, Rule::Quarantine, "{name} gets {content:?} again");
            let has_passed = history.releases.iter().any(|it| {
                it.by.map_or(it.is_manual, |(by, _)| by > undone.rollout) && history.healthy.contains_key(&it.content)
            });
            let is_newest = self.undone.iter().all(|it| it.uid != undone.uid || it.rollout <= undone.rollout);
            let is_free = self.consented.contains_key(&(id, claim.step))
                || self.promoted.contains(&(id, claim.step))
                || self.emergencies.contains(&id)
                || !world.applications.values().any(|it| world.policy.home(it.place.environment) < claim.step);
            ensure!(
                !(is_own && is_newest && !undone.is_by_user && keeps_whole_change(undone, content))
                    || is_free
                    || has_passed
                    || claim.is_late,
                Rule::Quarantine,
                "{name} gets the whole change {:?} without an approval",
                undone.failed
            );
            // A cluster that joins later does not get a change that a user has rolled back.
            let is_joiner =
                undone.is_by_user && self.is_newer_than(world, name, undone.rollout) && history.releases.is_empty();
            let is_rejected = is_joiner
                && content == undone.failed
                && undone.failed != undone.good
                && world.git.head() == undone.head;
            let is_current = world.git.content(undone.head, undone.place) == undone.failed
                && world.facts.values().any(|facts| facts.uid == undone.uid);
            let is_new = |value: usize| {
                !undone.good.has(value)
                    && !self.histories.values().any(|it| it.releases.last().is_some_and(|it| it.content.has(value)))
            };
            ensure!(
                !(is_rejected && is_current && content.values().any(is_new)),
                Rule::CatchUp,
                "{name} joins a change that was undone"
            );
            let Some(failed_at) = (undone.is_shared && !is_own).then_some(undone.place) else { continue };
            let is_faulty = |value: &usize| !undone.good.has(*value) && world.git.values[*value].fault.is_some();
            let mut culprits = undone.failed.values().filter(is_faulty);
            let is_new = |value: usize| content.has(value) && !history.succeeded.iter().any(|it| it.has(value));
            let mut commits = (0..=world.git.head()).filter(|commit| world.git.content(*commit, place) == content);
            let is_unfixed = commits.all(|commit| world.git.content(commit, failed_at) == undone.failed);
            ensure!(!is_unfixed || !culprits.any(is_new), Rule::Quarantine, "{name} gets a failed shared change");
        }
        Ok(())
    }
}

/// Returns the Applications that read a value's input, and that existed when the value was committed.
fn readers(world: &World, value: usize) -> impl Iterator<Item = (&NamespacedName, &Application)> {
    let Value { slot, commit, .. } = world.git.values[value];
    let is_added = move |it: &Application| {
        slot.0 == crate::git::Kind::Element && it.born == commit && it.place.cluster < world.first_clusters
    };
    world.applications.iter().filter(move |(_, it)| it.place.slot(slot.0) == slot && (it.born < commit || is_added(it)))
}

/// Returns whether a version keeps every object of a failed change, and its placement.
fn keeps_whole_change(undone: &Undone, content: Content) -> bool {
    let (failed, good) = (undone.failed.0, undone.good.0);
    let mut changed = (0..OBJECTS).filter(|kind| failed[*kind] != good[*kind]).peekable();
    changed.peek().is_some() && changed.chain(OBJECTS..failed.len()).all(|kind| content.0[kind] == failed[kind])
}

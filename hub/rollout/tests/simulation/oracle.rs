//! The judge of a run. It keeps its own history of Git, releases, reports and commands.
//!
//! From the ledger it reads only the claims that users see, such as the rollout and step of a release, and checks them
//! against that history. It never reads a change, a hold, a quarantine or the flags of a history entry.

mod blame;
mod losses;
mod rejections;
mod releases;
mod removals;
mod rollbacks;
mod sites;
mod status;

use std::collections::{BTreeMap, BTreeSet};

use windlass_formats::time::Millis;
use windlass_model::{ids::NamespacedName, resource::Decision};
use windlass_rollout::{Action, Event, EventKind, Fleet, Outcome, RolloutId, Scope, Stage};

use crate::{git::Content, sites::Measurement, world::World};

/// The invariants of `.github/ROLLOUTS.md`, followed by those of the implementation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rule {
    Order,
    Coverage,
    Canary,
    CatchUp,
    Rollback,
    Quarantine,
    Data,
    Convergence,
    Success,
    Site,
    Blame,
    Permissions,
    Removal,
    Loss,
    FixedPoint,
    Records,
    Independence,
    Effect,
}

#[derive(Clone, Debug)]
pub(crate) struct Violation {
    pub(crate) rule: Rule,
    pub(crate) message: String,
}

impl Violation {
    pub(crate) const fn new(rule: Rule, message: String) -> Self {
        Self { rule, message }
    }
}

type Checked = Result<(), Violation>;

macro_rules! ensure {
    ($condition:expr, $rule:expr, $($message:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err($crate::oracle::Violation::new($rule, format!($($message)+)));
        }
    };
}
use ensure;

#[derive(Clone, Copy, Debug)]
struct Release {
    content: Content,
    /// The oldest commit that the release can stand for.
    commit: usize,
    /// The rollout and step of an automatic release that moved the Application forward.
    by: Option<(RolloutId, usize)>,
    is_manual: bool,
    is_late: bool,
}

/// The history of one Application.
#[derive(Clone, Debug, Default)]
struct History {
    environment: usize,
    releases: Vec<Release>,
    /// The longest time for which each version was reported healthy without interruption.
    healthy: BTreeMap<Content, Millis>,
    healthy_since: Option<(Content, Millis)>,
    /// The state of the released version in the last report of an air-gapped site.
    measured: Option<(Content, Measurement)>,
    /// The versions that were not healthy at some time after their release, or failed a check.
    troubled: BTreeSet<Content>,
    /// The version that the Application runs although a rollout has reported it as failed, with that rollout.
    left_failing: Option<(Content, RolloutId)>,
    /// The versions in rollouts that succeeded.
    succeeded: BTreeSet<Content>,
    /// The rollouts in which the Application caught up, without a soak.
    late_in: BTreeSet<RolloutId>,
    /// The first rollout for which the Application could not be rendered.
    unrendered_in: Option<RolloutId>,
    /// The newest rollout when a user last overrode a quarantine.
    overridden: RolloutId,
}

/// A change that was rolled back and must not be released again.
#[derive(Clone, Debug)]
struct Undone {
    rollout: RolloutId,
    uid: String,
    failed: Content,
    good: Content,
    place: crate::git::Place,
    /// The newest commit at the time of the rollback.
    head: usize,
    /// Whether the Application's failure rolled back others too.
    is_shared: bool,
    is_by_user: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Oracle {
    /// The histories by UID, including those of deleted Applications.
    histories: BTreeMap<String, History>,
    /// The values that users have approved for each step.
    approved: BTreeSet<(usize, usize)>,
    /// The values that an approved rollout has for members without a render. A cluster that joins may get them.
    approved_unrendered: BTreeSet<(usize, usize)>,
    /// The rollouts and steps that a user has promoted, or that were eligible in an open window.
    promoted: BTreeSet<(RolloutId, usize)>,
    opened: BTreeSet<(RolloutId, usize)>,
    /// The rollouts and steps that a user has approved, each with the number of rollbacks by users until then.
    consented: BTreeMap<(RolloutId, usize), usize>,
    rejections: usize,
    /// The values for which a user has waived the order of steps, with `skip` or `emergency`.
    waived: BTreeSet<usize>,
    emergencies: BTreeSet<RolloutId>,
    paused_by: Option<RolloutId>,
    undone: Vec<Undone>,
    sent: losses::Sent,
    rejected: Vec<rejections::Rejected>,
    removals: removals::Removals,
    /// The newest commit and the number of Applications that were ever created, when each rollout started.
    started: BTreeMap<RolloutId, (usize, usize)>,
    /// The commit of the last rollout that started with all renders complete.
    complete_at: Option<usize>,
    newest: RolloutId,
    /// Whether a user, an outage, a deletion or an older fault may have stopped a healthy change.
    pub(crate) needs_help: bool,
}

impl Oracle {
    pub(crate) fn new(world: &World) -> Self {
        let mut oracle = Self { complete_at: Some(0), ..Self::default() };
        oracle.observe(world);
        for history in oracle.histories.values_mut() {
            let content = Content::default();
            history.releases.push(Release { content, commit: 0, by: None, is_manual: false, is_late: false });
            history.succeeded.insert(content);
        }
        oracle
    }

    fn history(&self, world: &World, name: &NamespacedName) -> &History {
        &self.histories[&world.facts[name].uid]
    }

    fn history_mut(&mut self, world: &World, name: &NamespacedName) -> &mut History {
        self.histories.entry(world.facts[name].uid.clone()).or_default()
    }

    /// Returns whether an Application was created after a rollout started.
    fn is_newer_than(&self, world: &World, name: &NamespacedName, id: RolloutId) -> bool {
        let created = self.started.get(&id).map_or(0, |(_, created)| *created);
        world.facts[name].uid.parse().is_ok_and(|uid: usize| uid > created)
    }

    /// Records the reports that the hub has received.
    pub(crate) fn observe(&mut self, world: &World) {
        self.forget_disturbed(world);
        for ((name, application), facts) in world.applications.iter().zip(world.facts.values()) {
            if !self.histories.contains_key(&facts.uid) {
                self.history_mut(world, name).environment = application.place.environment;
            }
            let Some((history, content)) = self.histories.get_mut(&facts.uid).zip(application.released) else {
                continue;
            };
            history.measured = world.measurement(name).map(|measurement| (content, measurement));
            if let Some((_, measurement)) = history.measured.filter(|_| facts.report.is_healthy()) {
                let longest = history.healthy.entry(content).or_default();
                *longest = measurement.healthy_for.max(*longest);
            } else if facts.report.is_healthy() {
                let since = history.healthy_since.filter(|(it, _)| *it == content).map_or(world.now, |(_, at)| at);
                history.healthy_since = Some((content, since));
                let longest = history.healthy.entry(content).or_default();
                *longest = world.now.since(since).max(*longest);
            } else {
                history.healthy_since = None;
            }
            if !facts.report.is_healthy() || world.fails_check(name) {
                history.troubled.insert(content);
            }
            // A fault that shows only in a later rollout quarantines that rollout's healthy change.
            let is_old = |value| history.healthy.keys().any(|old| *old != content && old.has(value));
            self.needs_help |= content.values().any(|value| world.git.values[value].fault.is_some() && is_old(value));
        }
        self.needs_help |= !world.is_governed || self.histories.len() > world.facts.len();
    }

    /// Returns the version that an Application ran before its current one.
    pub(crate) fn previous(&self, world: &World, name: &NamespacedName) -> Option<Content> {
        let (history, released) = (self.histories.get(&world.facts[name].uid)?, world.applications[name].released);
        history
            .releases
            .iter()
            .map(|it| it.content)
            .rfind(|it| Some(*it) != released && history.healthy.contains_key(it))
    }

    pub(crate) fn note_manual(&mut self, world: &World, name: &NamespacedName, content: Content, is_override: bool) {
        self.note_manual_rejection(world, name, content);
        let (newest, place) = (self.newest, world.applications[name].place);
        self.needs_help |= is_override || world.target(name) != Some(content);
        let commit = (0..=world.git.head()).find(|it| world.git.content(*it, place) == content).unwrap_or(0);
        let history = self.history_mut(world, name);
        let replaced = history.releases.last().map(|it| it.content).filter(|it| *it != content);
        history.troubled.extend(replaced);
        history.releases.push(Release { content, commit, by: None, is_manual: true, is_late: false });
        if is_override {
            history.overridden = newest;
        }
    }

    pub(crate) fn check_transition(
        &mut self,
        world: &World,
        (before, after): (&Scope, &Scope),
        events: &[Event],
        deploys: &[(NamespacedName, Content)],
    ) -> Checked {
        self.newest = after.header().newest;
        let mut is_commanded = false;
        for event in events {
            match &event.kind {
                EventKind::Requested(action, _) => {
                    is_commanded |= matches!(
                        action,
                        Action::RollBackTo | Action::RollBackStep(_) | Action::Decide(Decision::Rollback)
                    );
                    self.note_action(before, event, *action);
                    if matches!(action, Action::Decide(Decision::Approve | Decision::Promote)) {
                        self.note_unrendered_approval(world, before, event);
                    }
                    Self::check_effect(world, (before, after), event.rollout, *action, deploys)?;
                }
                EventKind::Started => self.check_start(world, after, event.rollout)?,
                _ => {}
            }
        }
        for (id, rollout) in after.rollouts().filter(|_| world.is_window_open) {
            let old = before.rollout(id);
            if old.is_none_or(|old| old.is_open()) {
                self.opened.extend((old.map_or(0, |old| old.step)..=rollout.step).map(|step| (id, step)));
            }
        }
        for (id, _) in after.rollouts().filter(|(_, rollout)| rollout.has_late_members) {
            for (name, _) in
                after.members(id).filter(|(name, member)| member.is_late && world.facts.contains_key(*name))
            {
                self.history_mut(world, name).late_in.insert(id);
            }
        }
        self.check_sites(world, (before, after))?;
        self.check_removals(world, (before, after), events)?;
        self.check_blame(world, (before, after), deploys)?;
        self.undone.retain(|undone| after.rollout(undone.rollout).is_some());
        self.check_rejections(world, (before, after), events, deploys)?;
        let (back, forward): (Vec<_>, Vec<_>) =
            deploys.iter().partition(|(name, _)| after.track(name).is_some_and(|track| track.is_rolled_back));
        for (name, content) in back {
            self.check_rollback(world, (before, after), events, (name, *content), is_commanded)?;
        }
        for (name, content) in forward {
            self.check_release(world, after, name, *content)?;
        }
        for event in events {
            match &event.kind {
                EventKind::Entered(Stage::Ended(Outcome::Succeeded)) => {
                    self.check_success(world, after, event.rollout)?
                }
                EventKind::Entered(Stage::Undoing(windlass_rollout::Cause::SharedFailure)) => {
                    self.check_shared_rollback(world, after, event.rollout)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn note_action(&mut self, before: &Scope, event: &Event, action: Action) {
        let (id, step) = (event.rollout, event.step);
        let versions = before.members(id).filter_map(|(_, member)| member.version.as_deref());
        let values = versions.flat_map(|version| Content::of(version).values());
        let ends_pause =
            matches!(action, Action::Decide(Decision::Rollback | Decision::Abort) | Action::RollBackStep(_));
        if (ends_pause && self.paused_by == Some(id)) || action == Action::Decide(Decision::Resume) {
            self.paused_by = None;
        }
        match action {
            Action::Decide(Decision::Approve) => {
                self.approved.extend(values.map(|value| (step, value)));
                self.consented.insert((id, step), self.rejections);
            }
            Action::Decide(Decision::Promote) => {
                self.approved.extend(values.map(|value| (step, value)));
                self.promoted.insert((id, step));
            }
            Action::Decide(Decision::Emergency) => {
                self.waived.extend(values);
                self.emergencies.insert(id);
            }
            Action::Decide(Decision::Skip) => {
                self.waived.extend(values);
                self.undone.iter_mut().filter(|it| it.rollout == id).for_each(|it| it.is_shared = false);
                self.needs_help = true;
            }
            Action::Decide(Decision::Pause) => self.paused_by = Some(id),
            Action::Decide(Decision::Retry) => {
                self.undone.retain(|undone| undone.rollout != id);
                self.complete_at = None;
            }
            Action::Decide(Decision::Abort | Decision::Rollback) | Action::RollBackTo | Action::RollBackStep(_) => {
                self.needs_help = true
            }
            Action::Decide(Decision::Resume) | Action::Verify | Action::ApproveSwap => {}
        }
    }

    fn note_unrendered_approval(&mut self, world: &World, before: &Scope, event: &Event) {
        let Some((commit, _)) = self.started.get(&event.rollout).copied() else { return };
        let unrendered = before.members(event.rollout).filter(|(_, member)| member.version.is_none());
        let places = unrendered.filter_map(|(name, _)| world.applications.get(name)).map(|it| it.place);
        let values = places.flat_map(|place| world.git.content(commit, place).values());
        self.approved_unrendered.extend(values.map(|value| (event.step, value)));
    }

    /// Checks that a rollout has a reason to start. A cluster that joins or returns is none.
    fn check_start(&mut self, world: &World, after: &Scope, id: RolloutId) -> Checked {
        let head = world.git.head();
        self.started.insert(id, (head, world.created));
        for (name, _) in after.members(id).filter(|(_, member)| member.version.is_none()) {
            self.history_mut(world, name).unrendered_in.get_or_insert(id);
        }
        let is_same_pass = self.started.range(..id).next_back().is_some_and(|(older, _)| {
            after.rollout(*older).is_some_and(|rollout| !rollout.is_finished()) || self.complete_at != Some(head)
        });
        let is_calm = !self.needs_help
            && world.git.values.iter().all(|value| value.fault.is_none())
            && world.policy.kind != crate::policy::ScopeKind::Project
            && self.histories.values().all(|history| history.releases.iter().all(|it| !it.is_manual))
            && after.rollouts().all(|(other, rollout)| {
                // A retry starts its rollout only when a member is reachable.
                rollout.rollback_cause().is_none()
                    && rollout.stage != Stage::Ended(Outcome::Retried)
                    && after.members(other).all(|(_, it)| it.state != windlass_rollout::MemberState::Excluded)
            });
        let is_repeat = self.complete_at == Some(head) && !is_same_pass;
        // A cluster that joins a step needs the approval for which an earlier rollout had no reason to ask.
        let is_unasked = |member: &windlass_rollout::Member| {
            let mut earlier = after.rollouts().filter(|(other, _)| *other < id);
            earlier.any(|(_, rollout)| {
                let step = rollout.steps.get(member.step).filter(|_| member.step < rollout.step);
                step.is_some_and(|it| it.rules.approval && !rollout.extension.approvers.contains_key(&it.name))
            })
        };
        let asks_approval = after.members(id).any(|(_, member)| is_unasked(member));
        ensure!(!(is_calm && is_repeat) || asks_approval, Rule::CatchUp, "R{} starts without a change", id.0);
        self.complete_at = (world.is_consistent() && after.recipe(id).is_some()).then_some(head);
        Ok(())
    }
}

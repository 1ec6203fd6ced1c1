//! The simulated hub: it evaluates the rules, stores their transitions, and shows each one to the oracle.

use std::{collections::BTreeMap, fmt::Write as _};

use windlass_formats::time::Millis;
use windlass_model::ids::NamespacedName;
use windlass_rollout::{
    Action, EventKind, JoinRender, JoinRequest, Ledger, MemberState, Request, RolloutId, Scope, ScopeId, Stage,
    Transition, Write, decide, refusal,
};

use crate::{
    git::{Content, compare},
    oracle::{Oracle, Rule, Violation},
    planted::Bug,
    world::World,
};

/// The number of passes within which the rules must have nothing left to do.
const PASSES_MAX: usize = 16;

pub(crate) type Counters = BTreeMap<&'static str, u64>;

pub(crate) struct Hub {
    pub(crate) world: World,
    pub(crate) oracle: Oracle,
    pub(crate) ledger: Ledger,
    pub(crate) id: ScopeId,
    pub(crate) counters: Counters,
    /// The readable history. It is only recorded on request, because formatting takes longer than the rules.
    pub(crate) trace: Option<String>,
    pub(crate) violation: Option<Violation>,
}

impl Hub {
    pub(crate) fn new(world: World, is_traced: bool) -> Self {
        let id = ScopeId { kind: "a".to_owned(), name: NamespacedName::new("a", "a"), repository: "a".to_owned() };
        let environments = || world.clusters.iter().map(|cluster| cluster.environment).collect::<Vec<_>>();
        let trace = is_traced.then(|| format!("{}\nenvironments {:?}\n", world.policy.describe(), environments()));
        let (oracle, mut ledger) = (Oracle::new(&world), Ledger::default());
        ledger.store(&id, []);
        let mut hub = Self { world, oracle, ledger, id, counters: Counters::new(), trace, violation: None };
        hub.settle();
        hub
    }

    pub(crate) fn scope(&self) -> &Scope {
        self.ledger.scope(&self.id).expect("the scope is never removed")
    }

    pub(crate) fn count(&mut self, counter: &'static str) {
        *self.counters.entry(counter).or_default() += 1;
    }

    pub(crate) fn log(&mut self, line: impl FnOnce(&Self) -> String) {
        if self.trace.is_some() && self.violation.is_none() {
            let line = format!("{:>5} {}\n", self.world.now.as_secs(), line(self));
            self.trace.iter_mut().for_each(|trace| trace.push_str(&line));
        }
    }

    pub(crate) fn report(&mut self, result: Result<(), Violation>) {
        if let Err(violation) = result {
            self.log(|hub| format!("VIOLATION {violation:?}\n{}", hub.describe()));
            self.violation.get_or_insert(violation);
        }
    }

    /// Evaluates the rules until they return no transition.
    pub(crate) fn settle(&mut self) {
        self.world.refresh();
        self.oracle.observe(&self.world);
        for _ in 0..PASSES_MAX {
            if self.violation.is_some() {
                return;
            }
            let Some(transition) = self.decide() else {
                if self.delete_released() {
                    return self.settle();
                }
                let result = self.oracle.check_rest(&self.world, self.scope());
                let result = result.and_then(|()| self.oracle.check_waiting_removals(&self.world, self.scope()));
                return self.report(result);
            };
            self.store(transition);
        }
        self.report(Err(Violation::new(Rule::FixedPoint, "the rules keep returning transitions".to_owned())));
    }

    /// Evaluates the rules, and makes the comparisons and renders that they request.
    pub(crate) fn decide(&mut self) -> Option<Transition> {
        for _ in 0..PASSES_MAX {
            let decided = decide(self.scope(), &self.world);
            let result = Oracle::check_comparisons(&self.world, &self.ledger);
            self.report(result);
            self.world.comparisons.extend(decided.comparisons.iter().map(|it| (*it, compare(it))));
            let is_joining = !decided.joins.is_empty() && self.world.bug != Some(Bug::NeverRendersJoiners);
            let rendered = decided.joins.into_iter().filter(|_| is_joining).filter(|it| self.render_joiner(it)).count();
            if decided.transition.is_some() || (decided.comparisons.is_empty() && rendered == 0) {
                return decided.transition;
            }
        }
        self.report(Err(Violation::new(Rule::FixedPoint, "the rules keep requesting work".to_owned())));
        None
    }

    fn render_joiner(&mut self, JoinRequest { rollout, application }: &JoinRequest) -> bool {
        let Some(recipe) = self.scope().recipe(*rollout) else { return false };
        let is_faulty = self.world.bug == Some(Bug::JoinsAtNewestCommit);
        let commit = if is_faulty { self.world.git.head() } else { recipe.spec.parse().expect("a commit number") };
        let place = self.world.applications[application].place;
        let render = match self.world.render_at(commit, place) {
            _ if !self.world.git.generates(commit, place.element) => JoinRender::Absent,
            Some(version) => JoinRender::Done(version),
            None => JoinRender::Failed,
        };
        self.world.joins.insert((*rollout, application.clone()), render);
        true
    }

    /// Stores a transition unless the scope has changed since it was decided.
    pub(crate) fn store(&mut self, mut transition: Transition) {
        if transition.serial != self.scope().serial() {
            return self.count("stale transition");
        }
        self.world.bug.inspect(|bug| bug.tamper_with_transition(&mut transition));
        let before = self.scope().clone();
        self.ledger.store(&self.id, &transition.writes);
        self.store_rules(&transition);
        let mut deploys = Vec::new();
        for write in &transition.writes {
            let Write::Track(name, track, Some(deploy)) = write else { continue };
            let Some(running) = track.running() else { continue };
            if self.world.facts[name].ordinal == deploy.replaces {
                deploys.push((name.clone(), Content::of(&running.version)));
                self.count(if track.is_rolled_back { "release of an older version" } else { "release" });
            } else {
                self.count("release lost to a manual sync");
            }
        }
        transition.events.iter().for_each(|event| self.count(counter(&event.kind)));
        self.count_site_outcomes(&before, &transition);
        self.log(|hub| hub.describe_transition(&before, &transition, &deploys));
        let after = self.scope().clone();
        let result = self.oracle.check_transition(&self.world, (&before, &after), &transition.events, &deploys);
        let result = result.and_then(|()| self.oracle.check_losses(&self.world, &transition.events, &deploys));
        self.report(result);
        deploys.iter().for_each(|(name, content)| self.world.release(name, *content));
        // Applications without a record follow their own sync policy.
        for name in if self.world.is_governed { Vec::new() } else { self.world.names() } {
            self.sync_ungoverned(&name);
        }
        let result = self.oracle.check_data(&self.world, &after);
        self.report(result);
    }

    fn count_site_outcomes(&mut self, before: &Scope, transition: &Transition) {
        for write in &transition.writes {
            let Write::Member(id, name, new) = write else { continue };
            let is_updating = before.member(*id, name).is_some_and(|old| old.state == MemberState::Updating);
            let Some(facts) = self.world.facts.get(name).filter(|it| it.site.is_some() && is_updating) else {
                continue;
            };
            match new.state {
                MemberState::Verified => self.count("site: verified"),
                MemberState::Deferred if facts.can_receive() => self.count("site: report overdue"),
                _ if new.failure.is_some() => self.count("site: failed"),
                _ => {}
            }
        }
    }

    pub(crate) fn sync_ungoverned(&mut self, name: &NamespacedName) {
        let is_free =
            !self.world.is_governed && self.scope().track(name).is_none() && !self.world.facts[name].is_excluded();
        let target = self.world.target(name).filter(|_| is_free);
        if let Some(target) = target.filter(|it| self.world.applications[name].released != Some(*it)) {
            self.world.release(name, target);
        }
    }

    /// Queues a user's action if the rollout accepts it. Returns whether it does.
    pub(crate) fn request(&mut self, rollout: RolloutId, action: Action) -> bool {
        let is_accepted = refusal(self.scope(), rollout, action).is_none();
        if is_accepted {
            self.count(action.as_str());
            self.log(|_| format!("user: {} R{}", action.as_str(), rollout.0));
            self.ledger.request(&self.id, Request { rollout, action, by: "user".to_owned(), resources: Vec::new() });
        }
        is_accepted
    }

    /// Lets time pass, after which the agents that `is_running` selects apply and report.
    pub(crate) fn tick(&mut self, seconds: u64, mut is_running: impl FnMut() -> bool) {
        self.world.now = self.world.now.plus(Millis::from_secs(seconds));
        for name in self.world.names() {
            self.sync_ungoverned(&name);
            if is_running() {
                self.world.run_agent(&name);
            }
        }
        self.run_sites();
        self.settle();
    }

    /// Replaces the leader by one that has loaded a snapshot and has empty caches.
    pub(crate) fn change_leader(&mut self) {
        let mut loaded = Ledger::default();
        self.ledger.records().for_each(|(id, record)| loaded.load(id, record));
        let is_indexed = |(name, _): (&NamespacedName, _)| loaded.track(name).is_some();
        if !loaded.records().eq(self.ledger.records()) || !self.scope().tracks().all(is_indexed) {
            self.report(Err(Violation::new(Rule::Records, "a snapshot changes the ledger".to_owned())));
        }
        self.ledger = loaded;
        self.world.led_since = self.world.now;
        self.world.comparisons.clear();
        self.world.joins.clear();
    }

    fn describe_transition(&self, before: &Scope, it: &Transition, deploys: &[(NamespacedName, Content)]) -> String {
        let mut text = "   ".to_owned();
        for event in &it.events {
            let _ = write!(text, " R{}:{:?}", event.rollout.0, event.kind);
        }
        for write in &it.writes {
            let _ = match write {
                Write::Member(id, name, new)
                    if before.member(*id, name).is_none_or(|old| (old.state, old.step) != (new.state, new.step)) =>
                {
                    write!(text, " R{}.{name}@{}={:?}", id.0, new.step, new.state)
                }
                Write::Rollout(id, new) if !new.is_finished() => write!(text, " R{}@{}:{:?}", id.0, new.step, new.wait),
                _ => Ok(()),
            };
        }
        for (name, content) in deploys {
            let is_back = self.scope().track(name).is_some_and(|track| track.is_rolled_back);
            let _ = write!(text, " {name}{}{content:?}", if is_back { "<<" } else { ">>" });
        }
        text
    }

    pub(crate) fn describe(&self) -> String {
        let mut text = String::new();
        for (id, it) in self.scope().rollouts() {
            let _ = write!(text, "R{} commit {} step {} {:?} {:?}:", id.0, it.revision, it.step, it.stage, it.wait);
            for (name, member) in self.scope().members(id) {
                let content = member.version.as_deref().map(Content::of).unwrap_or_default();
                let hold = member.hold.map_or("", |hold| match hold {
                    windlass_rollout::QuarantineScope::Own { .. } => "/own",
                    _ => "/held",
                });
                let _ = write!(text, " {name}@{}={:?}{content:?}{hold}", member.step, member.state);
            }
            text.push('\n');
        }
        for (name, it) in &self.world.applications {
            let (target, block) = (self.world.target(name), self.scope().track(name).and_then(|track| track.block));
            let _ = writeln!(text, "{name} released {:?} target {target:?} {block:?}", it.released);
        }
        text
    }
}

const fn counter(event: &EventKind) -> &'static str {
    use windlass_rollout::{Cause, Halt, Outcome};
    match event {
        EventKind::Started => "started",
        EventKind::AwaitsApproval => "awaits approval",
        EventKind::WindowOpened => "window opened",
        EventKind::StepPassed => "step passed",
        EventKind::Blocked => "blocked",
        EventKind::Entered(Stage::Halted(Halt::Failed)) => "halted: failed",
        EventKind::Entered(Stage::Halted(Halt::NothingToRestore)) => "halted: nothing to restore",
        EventKind::Entered(Stage::Halted(Halt::Unrelated { .. })) => "halted: unrelated failure",
        EventKind::Entered(Stage::Halted(Halt::ChecksStalled)) => "halted: checks stalled",
        EventKind::Entered(Stage::Undoing(Cause::SharedFailure)) => "undoing: shared failure",
        EventKind::Entered(Stage::Undoing(Cause::PrivateFailure)) => "undoing: private failure",
        EventKind::Entered(Stage::Undoing(Cause::Revert(_))) => "undoing: revert",
        EventKind::Entered(Stage::Ended(Outcome::Succeeded)) => "succeeded",
        EventKind::Entered(Stage::Ended(Outcome::Superseded)) => "superseded",
        EventKind::Entered(Stage::Ended(Outcome::RolledBack(_))) => "rolled back",
        EventKind::Entered(_) | EventKind::Requested(..) => "decided by a user",
        EventKind::RolledBackAlone(_) => "rolled back alone",
        EventKind::Synced(_) => "synced in a rollout",
    }
}

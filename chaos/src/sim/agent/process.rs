//! The simulated agent process. It polls one reconciler per assignment after each input and turns their actions into
//! events.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_engine::{
    Action, ActionId, DeletionProgress, Environment, LiveChange, Outcome, Reconciler, ResumePoint, Work,
    resume::RunningPoint, sync::dependency_statuses,
};
use windlass_formats::time::Millis;
use windlass_model::{
    ids::{Digest, Incarnation, NamespacedName},
    manifest::{self, ResourceKey, TRACKING_ANNOTATION},
    status::blocker::Reason,
};
use windlass_protocol::{
    dependencies::LogPosition,
    message::{Assignment, Cascade, Tombstone},
    rules::ApplicationRules,
    session::DesiredChange,
};

use super::{disk::Disk, reports::Reports, uplink::Uplink};
use crate::{
    Plant,
    sim::{
        World,
        checks::CheckRunner,
        event::{Event, Key},
        kubernetes,
    },
};

/// The maximum number of actions taken from one reconciler per poll. It is polled again at the next event.
const ACTIONS_PER_TURN: usize = 64;

/// The agent's in-memory state, which a crash discards.
#[derive(Debug)]
pub(in crate::sim) struct Process {
    pub(in crate::sim) incarnation: Incarnation,
    environment: Arc<Environment>,
    slots: BTreeMap<Key, Slot>,
    /// New assignments that wait until an older assignment with the same name is deleted.
    waiting: BTreeMap<NamespacedName, Assignment>,
    dirty: BTreeSet<Key>,
    pub(in crate::sim) reports: Reports,
    pub(in crate::sim) check_runner: CheckRunner,
    pub(super) uplink: Option<Uplink>,
    /// Whether a hub has permanently refused the agent's current identity.
    pub(super) refused: bool,
    wake_at: Option<Millis>,
}

/// The reconciler of one assignment and its bookkeeping.
#[derive(Debug)]
struct Slot {
    machine: Reconciler,
    ending: bool,
    failed: BTreeSet<Digest>,
    /// The list requests in progress, with the watch events buffered for each. Events are applied after the response,
    /// which may be older than them.
    observing: BTreeMap<ActionId, (windlass_engine::GroupKind, Vec<LiveChange>)>,
}

impl Process {
    pub(super) fn new(incarnation: Incarnation, environment: Arc<Environment>) -> Self {
        Self {
            incarnation,
            environment,
            slots: BTreeMap::new(),
            waiting: BTreeMap::new(),
            dirty: BTreeSet::new(),
            reports: Reports::default(),
            check_runner: CheckRunner::default(),
            uplink: None,
            refused: false,
            wake_at: None,
        }
    }

    /// Returns the Applications whose sync waits for the approval of a swap, each with the old resources.
    pub(in crate::sim) fn waiting_swaps(&self) -> impl Iterator<Item = (NamespacedName, Vec<ResourceKey>)> {
        self.slots.iter().filter_map(|((name, _), slot)| {
            let wait = slot.machine.status().blockers.into_iter().find(|it| it.reason == Reason::DataSwap)?;
            Some((name.clone(), wait.resources))
        })
    }

    pub(super) fn link(&self) -> Option<u64> {
        self.uplink.as_ref().map(|uplink| uplink.link)
    }

    /// Restores the assignments and tombstones from the disk.
    pub(super) fn restore(&mut self, disk: &Disk) {
        for (name, (assignment, orphaned)) in &disk.assignments {
            let key = (name.clone(), assignment.uid.clone());
            // Round-trip through JSON, as the real checkpoint does.
            let resume = disk.resume.get(&key).and_then(|point| serde_json::to_vec(point).ok());
            let resume = resume.and_then(|text| serde_json::from_slice::<ResumePoint>(&text).ok());
            self.insert(assignment.clone(), resume);
            if *orphaned {
                self.reports.orphaned(name, &assignment.uid);
            }
        }
        for tombstone in disk.tombstones.values() {
            self.handle_tombstone(tombstone);
        }
    }

    /// Applies a desired-state change that has been written to disk.
    pub(super) fn handle_desired(&mut self, change: DesiredChange, orphaned: &BTreeSet<NamespacedName>) {
        for tombstone in &change.tombstones {
            self.handle_tombstone(tombstone);
        }
        for (_, assignment) in change.assignments {
            self.assign(assignment);
        }
        for name in orphaned {
            let uids: Vec<String> = self.slots.keys().filter(|key| key.0 == *name).map(|key| key.1.clone()).collect();
            for uid in uids {
                self.reports.orphaned(name, &uid);
            }
        }
    }

    fn assign(&mut self, assignment: Assignment) {
        let key = (assignment.application.clone(), assignment.uid.clone());
        if let Some(slot) = self.slots.get_mut(&key) {
            slot.machine.handle_assignment(assignment);
            slot.failed.clear();
            self.dirty.insert(key);
            return;
        }
        let mut ending = false;
        let others: Vec<Key> = self.slots.keys().filter(|other| other.0 == key.0).cloned().collect();
        for other in others {
            if self.slots.get(&other).is_some_and(|slot| slot.ending) {
                ending = true;
            } else {
                self.slots.remove(&other);
            }
        }
        if ending {
            self.waiting.insert(key.0, assignment);
        } else {
            self.insert(assignment, None);
        }
    }

    fn insert(&mut self, assignment: Assignment, resume: Option<ResumePoint>) {
        let key = (assignment.application.clone(), assignment.uid.clone());
        let mut machine = Reconciler::new(assignment, resume, Arc::clone(&self.environment));
        machine.handle_kinds(kubernetes::kinds());
        machine.handle_rules(self.check_runner.last_report(&key.0, &key.1));
        let slot = Slot { machine, ending: false, failed: BTreeSet::new(), observing: BTreeMap::new() };
        self.slots.insert(key.clone(), slot);
        self.dirty.insert(key);
    }

    /// Starts the deletion that a tombstone requests. If the assignment is unknown, reports it as deleted immediately.
    pub(super) fn handle_tombstone(&mut self, tombstone: &Tombstone) {
        let key = (tombstone.application.clone(), tombstone.uid.clone());
        if self.waiting.get(&key.0).is_some_and(|assignment| assignment.uid == key.1) {
            self.waiting.remove(&key.0);
        }
        if let Some(slot) = self.slots.get_mut(&key) {
            if !slot.ending {
                slot.ending = true;
                slot.machine.end(tombstone.cascade);
            }
            self.dirty.insert(key);
        } else {
            self.reports.ended(&key.0, &key.1);
        }
    }

    /// Deletes all assignments that are not in `known`. This is the planted bug `AbsenceDeletes`.
    pub(super) fn delete_unlisted(&mut self, known: &BTreeSet<NamespacedName>) {
        let absent: Vec<Key> = self.slots.keys().filter(|key| !known.contains(&key.0)).cloned().collect();
        for (application, uid) in absent {
            self.handle_tombstone(&Tombstone { application, uid, cascade: Cascade::Background });
        }
    }

    pub(super) fn refresh(&mut self, application: &NamespacedName) {
        for (key, slot) in self.slots.iter_mut().filter(|(key, _)| key.0 == *application) {
            slot.machine.handle_refresh();
            self.dirty.insert(key.clone());
        }
    }

    /// Passes a watch event to every reconciler that is interested in the resource.
    pub(super) fn observe_change(&mut self, change: &LiveChange) {
        let (key, tracking) = match change {
            LiveChange::Present(object) => {
                (ResourceKey::of(object), manifest::annotation(object, TRACKING_ANNOTATION).map(ToOwned::to_owned))
            }
            LiveChange::Gone { key, .. } | LiveChange::Vanished { key, .. } => (key.clone(), None),
        };
        let kind = windlass_engine::GroupKind::of(&key);
        for (name, slot) in &mut self.slots {
            if !slot.machine.wants(&key, tracking.as_deref()) {
                continue;
            }
            match slot.observing.values_mut().find(|(observed, _)| *observed == kind) {
                Some((_, waiting)) => waiting.push(change.clone()),
                None => slot.machine.handle_live(change.clone()),
            }
            self.dirty.insert(name.clone());
        }
    }

    pub(super) fn handle_outcome(&mut self, key: &Key, action: ActionId, outcome: Outcome, now: Millis) {
        let Some(slot) = self.slots.get_mut(key) else { return };
        slot.machine.handle_outcome(action, outcome, now);
        if let Some((_, waiting)) = slot.observing.remove(&action) {
            for change in waiting {
                slot.machine.handle_live(change);
            }
        }
        self.dirty.insert(key.clone());
    }

    /// Returns the assignment for `key`, if the process still has it.
    pub(super) fn assignment(&self, key: &Key) -> Option<&Assignment> {
        self.slots.get(key).map(|slot| slot.machine.assignment())
    }

    /// Polls the reconcilers that have new input or an expired timer, and returns their actions.
    fn poll(&mut self, disk: &Disk, plant: Option<Plant>, now: Millis) -> Vec<(Key, Action)> {
        let due = self.slots.iter().filter(|(_, slot)| slot.machine.poll_timeout().is_some_and(|at| at <= now));
        let due: Vec<Key> = due.map(|(key, _)| key.clone()).collect();
        self.dirty.extend(due);
        let mut actions = Vec::new();
        for key in std::mem::take(&mut self.dirty) {
            self.share_dependencies(&key, disk, plant);
            let Some(slot) = self.slots.get_mut(&key) else { continue };
            if plant == Some(Plant::PrunesAlways) {
                prune_always(&mut slot.machine);
            }
            for digest in slot.machine.missing_bundles() {
                if !slot.failed.contains(&digest) {
                    let manifests = disk.bundle(digest);
                    if manifests.is_err() {
                        slot.failed.insert(digest);
                    }
                    slot.machine.handle_desired(digest, manifests);
                }
            }
            for _ in 0..ACTIONS_PER_TURN {
                let Some(action) = slot.machine.poll_action(now) else { break };
                if let Work::Observe { kind, .. } = &action.work {
                    slot.observing.insert(action.id, (kind.clone(), Vec::new()));
                }
                actions.push((key.clone(), action));
            }
            self.report(&key, now);
        }
        for key in self.slots.keys().cloned().collect::<Vec<_>>() {
            if self.share_dependencies(&key, disk, plant) {
                self.dirty.insert(key);
            }
        }
        actions
    }

    /// Gives a reconciler its dependency rules and the status of the Applications that it waits for. Returns whether
    /// either has changed.
    fn share_dependencies(&mut self, key: &Key, disk: &Disk, plant: Option<Plant>) -> bool {
        let mut dependencies = disk.rules.of(&key.0, &key.1).dependencies;
        for rules in dependencies.iter_mut().filter(|_| plant == Some(Plant::AcceptsAnyCommit)) {
            rules.positions.iter_mut().for_each(|(_, position)| *position = LogPosition::ANY);
        }
        let rules = ApplicationRules { dependencies, ..ApplicationRules::default() };
        let is_new = self.slots.get_mut(key).is_some_and(|slot| slot.machine.handle_rules(rules));
        let awaited = self.slots.get(key).map(|slot| slot.machine.awaited_applications()).unwrap_or_default();
        let find = |name: &NamespacedName| self.slots.iter().find(|(key, _)| key.0 == *name).map(|it| &it.1.machine);
        let statuses = dependency_statuses(awaited, &mut BTreeMap::new(), find);
        self.slots.get_mut(key).is_some_and(|slot| slot.machine.handle_dependencies(statuses)) || is_new
    }

    /// Returns the operation that the Application with this name is running.
    pub(in crate::sim) fn running(&self, name: &str) -> Option<RunningPoint> {
        let (_, slot) = self.slots.iter().find(|(key, slot)| key.0.name == name && slot.machine.is_operating())?;
        slot.machine.resume_point().running
    }

    fn report(&mut self, key: &Key, now: Millis) {
        let Some(slot) = self.slots.get_mut(key) else { return };
        let view = slot.machine.status();
        match &view.end {
            None => {
                self.reports.offer(&view, now);
                slot.machine.acknowledge_report();
            }
            Some(DeletionProgress::Failing(message)) => self.reports.failing(&key.0, &key.1, message),
            Some(DeletionProgress::Pending(_) | DeletionProgress::Done) => {}
        }
    }

    /// Removes and returns the assignments whose deletion has completed. The caller removes them from the disk.
    fn take_ended(&mut self) -> Vec<Key> {
        let done = |slot: &Slot| matches!(slot.machine.status().end, Some(DeletionProgress::Done));
        let ended: Vec<Key> =
            self.slots.iter().filter(|(_, slot)| slot.ending && done(slot)).map(|(key, _)| key.clone()).collect();
        for key in &ended {
            self.slots.remove(key);
            self.reports.ended(&key.0, &key.1);
            if let Some(next) = self.waiting.remove(&key.0) {
                self.insert(next, None);
            }
        }
        ended
    }

    /// Returns the next wake-up time, or `None` if none is needed or an earlier one is already scheduled.
    fn next_wake(&mut self, now: Millis) -> Option<Millis> {
        let session = self.uplink.as_ref().and_then(|uplink| uplink.session.poll_timeout());
        let next = self.slots.values().filter_map(|slot| slot.machine.poll_timeout()).chain(session).min();
        let next = if self.dirty.is_empty() { next? } else { now }.max(now.plus(Millis(1)));
        if self.wake_at.is_some_and(|at| at > now && at <= next) {
            return None;
        }
        self.wake_at = Some(next);
        Some(next)
    }
}

/// Enables pruning regardless of the sync policy. This is the planted bug `PrunesAlways`.
fn prune_always(machine: &mut Reconciler) {
    let mut assignment = machine.assignment().clone();
    if let Some(automated) = assignment.policy.automated.as_mut().filter(|automated| !automated.prune) {
        automated.prune = true;
        machine.handle_assignment(assignment);
    }
}

impl World {
    /// Polls an agent's reconcilers, sends its pending status reports and sets its timers. Call this after every input.
    pub(crate) fn pump(&mut self, name: &str) {
        let (now, plant) = (self.time.now, self.plant);
        let Some(agent) = self.agents.get_mut(name) else { return };
        let Some(process) = agent.process.as_mut() else { return };
        let incarnation = process.incarnation;
        let actions = process.poll(&agent.disk, plant, now);
        let ended = process.take_ended();
        for key in &ended {
            agent.disk.forget(key);
        }
        for (key, action) in actions {
            self.check_request(name, &key, &action.work);
            let delay = Millis(self.time.random.between(1, 40));
            let event = Event::Perform { agent: name.to_owned(), incarnation, key, action: Box::new(action) };
            self.time.after(delay, event);
        }
        if let Some(uid) = self.agents.get(name).and_then(|agent| agent.cluster_uid().map(ToOwned::to_owned)) {
            for key in ended {
                self.coverage.ended += 1;
                self.time.note(format_args!("agent {name} finished deleting {}", key.0));
                self.invariants.releases.forget(&uid, Some(&key.1));
                self.invariants.operations.ended(&uid, &key);
            }
        }
        self.check_dependency_order(name);
        self.upload(name);
        let Some(process) = self.agents.get_mut(name).and_then(|agent| agent.process.as_mut()) else { return };
        if let Some(at) = process.next_wake(now) {
            self.time.at(at, Event::Wake { agent: name.to_owned(), incarnation });
        }
    }

    pub(crate) fn wake(&mut self, name: &str, incarnation: Incarnation) {
        let now = self.time.now;
        let Some(process) = self.agents.get_mut(name).and_then(|agent| agent.process(incarnation)) else { return };
        if let Some(uplink) = &mut process.uplink {
            uplink.session.handle_timeout(now);
        }
        self.drive_agent(name);
        self.pump(name);
    }
}

//! Simulated hubs, which propose commands, apply the log at their own pace, respond to proposers and restart from
//! snapshots.
//!
//! Raft is modelled as a total order of entries. Before it enters that order, a proposal can be lost, delayed or
//! duplicated.

use std::{collections::BTreeMap, sync::Arc};

use windlass_formats::time::Millis;
use windlass_hub_core::{
    Command, Envelope, ObjectKey, Precondition, Rejection, Reply, State, apply::Applied, snapshot,
};
use windlass_model::ids::RequestId;
use windlass_protocol::codec::Layout;

use super::{
    World, checks::with_altered_results, describe::describe, event::Event, outbox::Part, rollouts::RolloutLoop,
};
use crate::{
    Plant, Trouble,
    invariants::{AgentIsolation, HubTime, Plans, Rollouts, Verification, check_summaries},
};

/// The wall-clock time at which the simulation starts.
pub(super) const WALL: Millis = Millis(1_780_000_000_000);
/// The maximum number of log entries that a replica applies per event.
const BATCH: u64 = 6;
/// The timeout after which a proposer treats the outcome as unknown.
const PROPOSAL_TIMEOUT: Millis = Millis(8_000);

#[derive(Debug)]
pub(crate) struct Hub {
    pub(crate) state: State,
    /// The number of applied log entries, which is also the index of the next one.
    pub(crate) applied: usize,
    pub(crate) up: bool,
    /// Whether the hub considers itself the leader. A deposed leader does so for a while.
    pub(crate) leading: bool,
    /// The index of the latest Git commit that the hub has fetched.
    pub(crate) commit: usize,
    /// The planner's caches and results. They are empty unless the hub considers itself the leader.
    pub(crate) planner: super::planner::PlannerMemory,
    pub(crate) rollouts: RolloutLoop,
    pub(crate) waiters: BTreeMap<RequestId, Waiter>,
    /// An outdated copy of the state, used by [`Plant::OlderGeneration`].
    pub(crate) older: Option<State>,
    clock_skew: u64,
    snapshot: Option<Snapshot>,
    apply_due: bool,
}

#[derive(Debug)]
struct Snapshot {
    applied: usize,
    records: Vec<Vec<u8>>,
}

/// The component that waits for the result of a proposal.
#[derive(Clone, Debug)]
pub(crate) enum Waiter {
    Client,
    Planner,
    /// The rollout controller, with the commands that follow this one.
    Rollout(Vec<Command>),
    Gateway,
    Enrol {
        agent: String,
        serial: [u8; 16],
    },
    Batch(Vec<Part>),
}

impl Hub {
    fn stop_leading(&mut self) {
        self.leading = false;
        self.planner = super::planner::PlannerMemory::default();
        self.rollouts = RolloutLoop::default();
    }

    pub(crate) fn new(clock_skew: u64) -> Self {
        Self {
            state: State::default(),
            applied: 0,
            up: true,
            leading: false,
            commit: 0,
            planner: super::planner::PlannerMemory::default(),
            rollouts: RolloutLoop::default(),
            waiters: BTreeMap::new(),
            older: None,
            clock_skew,
            snapshot: None,
            apply_due: false,
        }
    }

    pub(crate) fn wall(&self, now: Millis) -> Millis {
        WALL.plus(now).plus(Millis(self.clock_skew))
    }
}

impl World {
    /// Proposes a command from `hub`. Unless it is lost, `waiter` gets the result when that hub applies the entry.
    pub(crate) fn propose(
        &mut self,
        hub: u64,
        (subject, command): (&str, Command),
        preconditions: Vec<Precondition>,
        waiter: Waiter,
    ) {
        let time = &mut self.time;
        let Some(node) = self.hubs.get_mut(&hub).filter(|node| node.up) else { return };
        let request = RequestId(time.random.bytes16());
        let preconditions = if self.plant == Some(Plant::NoPreconditions) && matches!(waiter, Waiter::Planner) {
            Vec::new()
        } else {
            preconditions
        };
        let is_tick = matches!(command, Command::Tick { .. });
        let envelope = Arc::new(Envelope {
            request,
            subject: subject.to_owned(),
            source: format!("hub:{hub}"),
            proposed_at: node.wall(time.now),
            preconditions,
            command,
        });
        node.waiters.insert(request, waiter);
        self.proposed_requests.insert(request);
        time.after(PROPOSAL_TIMEOUT, Event::GiveUp { hub, request });
        let profile = time.profile.clone();
        if time.fault(profile.lost) {
            self.coverage.lost += 1;
            time.note(format_args!("hub {hub} proposes {request:?}: lost"));
        } else {
            let delay = self.delay();
            self.time.after(delay, Event::Append(Arc::clone(&envelope)));
        }
        // The leader proposes ticks itself and never retries them, so they are never duplicated.
        if !is_tick && self.time.fault(profile.duplicated) {
            self.coverage.duplicated += 1;
            let delay = self.delay().plus(Millis(self.time.random.below_u64(3_000)));
            self.time.after(delay, Event::Append(envelope));
        }
    }

    /// Returns a random network delay: usually milliseconds, but up to seconds when a fault is injected.
    pub(crate) fn delay(&mut self) -> Millis {
        let profile = &self.time.profile;
        let (chance, max) = (profile.delayed, profile.delay_max);
        if self.time.fault(chance) {
            self.coverage.delayed += 1;
            return Millis(self.time.random.between(50, max.0));
        }
        Millis(self.time.random.between(1, 30))
    }

    /// Appends an entry to the log and schedules all hubs to apply it.
    pub(crate) fn append(&mut self, envelope: Arc<Envelope>) {
        if self.lost_requests.contains(&envelope.request) {
            return;
        }
        self.time.note(format_args!("log {} {}", self.log.len(), describe(&envelope)));
        // Round-trip the entry through the codec. An entry that cannot be decoded would be lost on every restart.
        let read = envelope.encode(Layout::Named).and_then(|entry| Ok(Envelope::decode(&entry)?));
        if read.as_ref() != Ok(&*envelope) {
            let message = format!("{envelope:?} is read back as {read:?}");
            let rule = "decoding a log entry must return the command that was proposed";
            self.fail("entries are read back as written", rule, message);
        }
        self.log.push(envelope);
        let hubs: Vec<u64> = self.hubs.keys().copied().collect();
        for hub in hubs {
            self.apply_soon(hub);
        }
    }

    pub(crate) fn apply_soon(&mut self, hub: u64) {
        let slow = self.time.fault(self.time.profile.behind);
        let delay = if slow { self.time.random.between(200, 4_000) } else { self.time.random.between(1, 20) };
        let Some(node) = self.hubs.get_mut(&hub).filter(|node| node.up && !node.apply_due) else { return };
        if node.applied < self.log.len() {
            node.apply_due = true;
            self.time.after(Millis(delay), Event::Apply(hub));
        }
    }

    pub(crate) fn apply(&mut self, hub: u64) {
        let count = self.time.random.between(1, BATCH);
        if let Some(node) = self.hubs.get_mut(&hub) {
            node.apply_due = false;
        }
        for _ in 0..count {
            if !self.apply_one(hub) {
                return;
            }
        }
        self.apply_soon(hub);
    }

    fn apply_one(&mut self, hub: u64) -> bool {
        let Some(node) = self.hubs.get_mut(&hub).filter(|node| node.up) else { return false };
        let index = node.applied;
        let Some(envelope) = self.log.get(index).cloned() else { return false };
        let before = node.state.clone();
        let applied = match self.plant {
            Some(Plant::OwnTime) => {
                let wall = node.wall(self.time.now);
                node.state.apply(&Envelope { proposed_at: wall, ..(*envelope).clone() })
            }
            Some(Plant::NoPreconditions) => node.state.apply(&without_preconditions(&envelope, &before)),
            Some(plant @ (Plant::TakesSilenceForGood | Plant::ForgetsBadAnswers)) => {
                node.state.apply(&with_altered_results(plant, &envelope))
            }
            _ => node.state.apply(&envelope),
        };
        node.applied = index + 1;
        if index % 64 == 0 && self.plant == Some(Plant::OlderGeneration) {
            node.older = Some(node.state.clone());
        }
        self.check_entry(hub, index, &envelope, &applied, &before);
        let waiter = self.hubs.get_mut(&hub).and_then(|node| node.waiters.remove(&envelope.request));
        if let Some(waiter) = waiter {
            self.deliver_result(hub, index, envelope.request, waiter, Some(applied.result.clone()));
        }
        for effect in applied.effects {
            self.effect(hub, effect);
        }
        self.control_soon(hub);
        true
    }

    fn check_entry(&mut self, hub: u64, index: usize, envelope: &Envelope, applied: &Applied, before: &State) {
        let (bad, truth, trouble) = (self.bad_cluster().map(str::to_owned), self.true_time(), self.trouble);
        let Some(node) = self.hubs.get(&hub) else { return };
        let (state, invariants) = (&node.state, &mut self.invariants);
        let revisions = (before.meta().revision, state.meta().revision);
        let mut findings = vec![
            invariants.replicas.applied(hub, index, &applied.result, state),
            invariants.requests.applied(index, envelope.request, applied, revisions),
            invariants.acknowledged.applied(hub, index, envelope.request, &applied.result),
        ];
        if trouble == Some(Trouble::WrongClock) {
            findings.push(HubTime::in_state(before, state, node.wall(self.time.now), truth));
        }
        if index == self.first_applied {
            if let Some(bad) = bad {
                findings.push(AgentIsolation::applied((&bad, &self.forged_reports), envelope, before, state));
            }
            self.first_applied += 1;
            self.history.observe(state);
            findings.push(invariants.generations.in_state(state));
            findings.push(invariants.releases.in_state(state, &self.history, &self.crashing));
            findings.push(Rollouts::in_state(state));
            findings.push(check_summaries(state));
            findings.push(Verification::in_state(&self.crashing, state));
            invariants.checks.record(index, envelope, before, state);
            self.coverage.count_rollouts(before, state);
            findings.push(invariants.brake.applied(envelope, &applied.effects, state));
            let news = applied.result.is_ok() && !applied.effects.is_empty();
            if news {
                findings.push(Plans::applied(envelope, before, state));
            }
            if let Err(rejection) = &applied.result {
                self.coverage.rejected += 1;
                self.time.note(format_args!("entry {index} rejected: {rejection}"));
            }
        }
        for finding in findings {
            self.record_check(finding);
        }
    }

    /// Delivers the result of a proposal to its waiter. `None` means that the outcome is unknown.
    pub(crate) fn deliver_result(
        &mut self,
        hub: u64,
        index: usize,
        request: RequestId,
        waiter: Waiter,
        result: Option<Result<Reply, Rejection>>,
    ) {
        match waiter {
            Waiter::Client => {
                if let Some(Ok(_)) = result {
                    self.invariants.acknowledged.acknowledge(request, index);
                }
            }
            Waiter::Rollout(rest) if matches!(result, Some(Ok(_))) => self.propose_in_order(hub, rest),
            Waiter::Enrol { agent, serial } => self.enrolled(&agent, (hub, serial), result),
            Waiter::Batch(parts) => self.batch_answered(hub, parts, result.as_ref()),
            Waiter::Planner | Waiter::Rollout(_) | Waiter::Gateway => {}
        }
    }

    pub(crate) fn give_up(&mut self, hub: u64, request: RequestId) {
        let waiter = self.hubs.get_mut(&hub).and_then(|node| node.waiters.remove(&request));
        if let Some(waiter) = waiter {
            self.deliver_result(hub, 0, request, waiter, None);
        }
    }

    /// Writes a snapshot of a hub's current state.
    pub(crate) fn take_snapshot(&mut self, hub: u64) {
        // A hub that has applied no entries takes no snapshot.
        let Some(node) = self.hubs.get_mut(&hub).filter(|node| node.applied > 0) else { return };
        let mut records = Vec::new();
        let written = snapshot::write::<snapshot::SnapshotError>(&node.state, |record| {
            records.push(record);
            Ok(())
        });
        let applied = node.applied;
        node.snapshot = Some(Snapshot { applied, records });
        self.time.note(format_args!("hub {hub} writes a snapshot at {applied}"));
        if let Err(error) = written {
            self.fail("snapshots can be written", "every state fits into a snapshot", error.to_string());
        }
    }

    /// Crashes a hub and restarts it after `downtime`. Only its snapshot and the log survive.
    pub(crate) fn stop_hub(&mut self, hub: u64, downtime: Millis) {
        let Some(node) = self.hubs.get_mut(&hub).filter(|node| node.up) else { return };
        node.up = false;
        node.stop_leading();
        node.apply_due = false;
        node.older = None;
        self.outboxes.remove(&hub);
        let waiters = std::mem::take(&mut node.waiters);
        self.coverage.hub_restarts += 1;
        self.time.note(format_args!("hub {hub} stops"));
        self.time.after(downtime, Event::StartHub(hub));
        for (request, waiter) in waiters {
            self.deliver_result(hub, 0, request, waiter, None);
        }
        let links: Vec<u64> = self.links.iter().filter(|(_, link)| link.hub == hub).map(|(id, _)| *id).collect();
        for link in links {
            self.break_link(link);
            self.links.remove(&link);
        }
    }

    pub(crate) fn start_hub(&mut self, hub: u64) {
        let Some(node) = self.hubs.get_mut(&hub).filter(|node| !node.up) else { return };
        node.up = true;
        let restored = node.snapshot.as_ref().map(|snapshot| {
            let state = snapshot::read(snapshot.records.iter().map(Vec::as_slice));
            (snapshot.applied, state)
        });
        let (applied, state) = match restored {
            None => (0, State::default()),
            Some((applied, Ok(state))) => (applied, state),
            Some((_, Err(error))) => {
                self.fail("snapshots can be read", "a hub can always start from its own snapshot", error.to_string());
                return;
            }
        };
        node.applied = applied + usize::from(self.plant == Some(Plant::SkipsEntry));
        node.state = state;
        self.time.note(format_args!("hub {hub} starts from {applied}"));
        self.time.after(Millis(1_000), Event::Review(hub));
        self.apply_soon(hub);
        if !self.hubs.values().any(|node| node.up && node.leading) {
            self.elect();
        }
    }

    /// Elects a random running hub, which fetches the latest commit. Former leaders step down after a delay.
    pub(crate) fn elect(&mut self) {
        let up: Vec<u64> = self.hubs.iter().filter(|(_, node)| node.up).map(|(id, _)| *id).collect();
        let Some(leader) = self.time.random.try_pick(&up).copied() else { return };
        let former: Vec<u64> =
            self.hubs.iter().filter(|(id, node)| **id != leader && node.leading).map(|(id, _)| *id).collect();
        for hub in former {
            let delay = if self.time.faults { self.time.random.below_u64(8_000) } else { 0 };
            self.time.after(Millis(delay), Event::StepDown(hub));
        }
        self.leader = leader;
        self.coverage.elections += 1;
        self.time.note(format_args!("hub {leader} becomes the leader"));
        let head = self.git.head();
        if let Some(node) = self.hubs.get_mut(&leader) {
            node.commit = head;
            if !node.leading {
                node.leading = true;
                self.time.after(Millis(10), Event::Plan(leader));
            }
        }
    }

    pub(crate) fn step_down(&mut self, hub: u64) {
        let leader = self.leader;
        if let Some(node) = self.hubs.get_mut(&hub).filter(|_| hub != leader) {
            node.stop_leading();
        }
    }

    pub(crate) fn tick(&mut self) {
        let period = Millis(500);
        let leader = self.leader;
        self.propose(leader, ("hub", Command::Tick { elapsed: period }), Vec::new(), Waiter::Gateway);
        // A hub cluster starts at the oldest state version and keeps working while the version is raised.
        if let Some(version) = self.hubs.get(&leader).and_then(|node| node.state.next_version()) {
            self.propose(leader, ("hub", Command::RaiseVersion { version }), Vec::new(), Waiter::Gateway);
        }
        if self.hubs.get(&leader).is_none_or(|node| !node.up) && self.time.random.chance_per_mille(500) {
            self.elect();
        }
        self.time.after(period, Event::Tick);
    }
}

/// Rewrites a plan's preconditions to match the current state, so that they always pass. Used by the planted bug
/// `NoPreconditions`.
fn without_preconditions(envelope: &Envelope, state: &State) -> Envelope {
    let mut envelope = envelope.clone();
    if let Command::Activate { changes, .. } = &mut envelope.command {
        for planned in changes {
            let name = &planned.change.application;
            let target = state.assignment(name).and_then(|record| record.target.as_ref());
            planned.replaces = target.map(|bundle| bundle.digest);
            if let Some(object) = state.object(&ObjectKey::application(name)) {
                planned.generation = object.generation;
            }
        }
    }
    envelope
}

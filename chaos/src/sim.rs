//! The simulation: its world state, event loop and outcome.
//!
//! | module | models |
//! |---|---|
//! | `timeline`, `random`, `profile`, `event`, `describe` | virtual time, randomness, run parameters, event types, the trace |
//! | `hub`, `planner`, `rollouts`, `gateway`, `outbox` | replicas, the leader's planner and rollout controller, the hub side of sessions, report batching |
//! | `agent`, `kubernetes` | the agent's process, disk and sessions; its API server |
//! | `client`, `git`, `fault` | users, commits, injected faults |
//! | `bad_agent`, `clocks`, `gated_rollouts`, `checks` | a misbehaving agent; a wrong clock; gated rollouts and their checks |
//! | `restores` | a restore from an earlier backup, and a reverted data directory |
//! | `tenants` | data, the platform's Secrets, and a tenant with its own cluster |
//! | `history`, `liveness` | the reference data for invariants; the final convergence phase |

mod agent;
mod bad_agent;
mod checks;
pub mod cli;
mod client;
mod clocks;
mod dependencies;
mod describe;
pub(crate) mod event;
mod fault;
mod gated_rollouts;
mod gateway;
mod git;
mod history;
mod hub;
mod kubernetes;
mod liveness;
mod outbox;
mod planner;
mod profile;
mod recording;
mod report;
mod restores;
mod rollouts;
mod tenants;
mod timeline;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_formats::time::Millis;
use windlass_hub_core::{Command, Envelope};
use windlass_model::ids::{Digest, ReceiptSeq, RequestId, uuid_v4};

use self::{
    agent::Agent,
    event::Event,
    gateway::Link,
    git::Git,
    hub::{Hub, Waiter},
    outbox::Outbox,
    restores::RestoreStage,
    timeline::Timeline,
};
pub(crate) use self::{checks::is_good, event::Key, history::History, kubernetes::tracked_by};
pub use self::{
    recording::recording,
    report::{Coverage, Failure, Options, Outcome},
};
use crate::{
    Plant, Trouble,
    invariants::{InvariantViolation, Invariants},
};

/// The complete state of one simulation run.
#[derive(Debug)]
pub(crate) struct World {
    time: Timeline,
    plant: Option<Plant>,
    trouble: Option<Trouble>,
    /// The sequence numbers of the status reports that the misbehaving agent forged.
    forged_reports: BTreeSet<ReceiptSeq>,
    log: Vec<Arc<Envelope>>,
    hubs: BTreeMap<u64, Hub>,
    /// The most recently elected hub. It may be down or may have lost its leader state.
    leader: u64,
    /// The number of log entries that at least one replica has applied.
    first_applied: usize,
    git: Git,
    /// Bundles that never become healthy.
    crashing: BTreeSet<Digest>,
    /// The rendered content by digest. Real hubs store it on a quorum before proposing its digest, so the simulation
    /// never loses it.
    blobs: BTreeMap<Digest, Arc<Vec<u8>>>,
    /// The agents, keyed by cluster name.
    agents: BTreeMap<String, Agent>,
    links: BTreeMap<u64, Link>,
    next_link: u64,
    outboxes: BTreeMap<u64, Outbox>,
    /// The clusters that were removed at some point or whose agent lost its disk. They may have leftover resources that
    /// no Application manages.
    clusters_with_leftovers: BTreeSet<String>,
    restore: RestoreStage,
    /// The requests that were proposed since the start or the restore.
    proposed_requests: BTreeSet<RequestId>,
    /// The requests of the hubs from before the restore, which can no longer be committed.
    lost_requests: BTreeSet<RequestId>,
    history: History,
    invariants: Invariants,
    coverage: Coverage,
    failure: Option<Failure>,
}

/// Simulates one seed: first the safety phase with faults, then the liveness phase without them.
#[must_use]
pub fn simulate(options: &Options) -> Outcome {
    let mut world = World::new(options);
    world.begin();
    for _ in 0..options.steps {
        if world.failure.is_some() {
            break;
        }
        world.step();
    }
    if world.failure.is_none() {
        world.liveness();
    }
    Outcome { coverage: world.coverage, trace: world.time.trace(), failure: world.failure, log: world.log }
}

impl World {
    fn new(options: &Options) -> Self {
        let mut time = Timeline::new(options.seed, options.print);
        if let Some(plant) = options.plant {
            time.profile.adjust_for_plant(plant);
        }
        if let Some(trouble) = options.trouble {
            time.profile.adjust_for_trouble(trouble);
        }
        Self {
            time,
            plant: options.plant,
            trouble: options.trouble,
            forged_reports: BTreeSet::new(),
            log: Vec::new(),
            hubs: BTreeMap::new(),
            leader: 1,
            first_applied: 0,
            git: Git::new(options.trouble == Some(Trouble::Tenants)),
            crashing: BTreeSet::new(),
            blobs: BTreeMap::new(),
            agents: BTreeMap::new(),
            links: BTreeMap::new(),
            next_link: 0,
            outboxes: BTreeMap::new(),
            clusters_with_leftovers: BTreeSet::new(),
            restore: RestoreStage::default(),
            proposed_requests: BTreeSet::new(),
            lost_requests: BTreeSet::new(),
            history: History::default(),
            invariants: Invariants::default(),
            coverage: Coverage::default(),
            failure: None,
        }
    }

    /// Bootstraps the hub cluster without faults and schedules the first events.
    fn begin(&mut self) {
        let profile = self.time.profile.clone();
        self.time.note(format_args!("{profile:?}"));
        for id in 1..=profile.hubs {
            let is_wrong = self.trouble == Some(Trouble::WrongClock) && self.time.seed % profile.hubs + 1 == id;
            let skew = self.time.random.below_u64(120_000) + if is_wrong { clocks::YEAR.0 } else { 0 };
            self.hubs.insert(id, Hub::new(skew));
            self.time.after(Millis(3_000), Event::Review(id));
        }
        for index in 0..profile.clusters {
            let name = format!("c{index}");
            self.agents.insert(name.clone(), Agent::new(&name));
            self.time.after(Millis(50), Event::StartAgent(name));
        }
        let uids = (0..3).map(|_| uuid_v4(self.time.random.bytes16())).collect();
        let command = Command::Bootstrap { cluster_id: "sim".to_owned(), trust_domain: "sim".to_owned(), uids };
        self.time.faults = false;
        self.elect();
        // The hub that bootstraps the cluster also admits the other hubs.
        let founder = if self.trouble == Some(Trouble::WrongClock) { clocks::FOUNDER } else { self.leader };
        self.propose(founder, ("hub", command), Vec::new(), Waiter::Gateway);
        let names: Vec<String> = self.agents.keys().cloned().collect();
        while self.log.is_empty() {
            self.step();
        }
        self.register_hubs();
        if self.has_tenant() {
            self.begin_tenancy();
        }
        for name in names {
            self.add_cluster(self.leader, &name);
        }
        if self.trouble.is_some_and(Trouble::is_in_rings) {
            self.begin_rings();
        }
        if self.has_dependants() {
            self.create_dependants();
        }
        self.time.faults = true;
        for event in [Event::Tick, Event::Client, Event::Fault] {
            self.time.after(Millis(100), event);
        }
        if self.has_restores() {
            self.schedule_restore_stage();
        }
        if self.trouble == Some(Trouble::BadAgent) {
            self.time.after(Millis(100), Event::Misbehave);
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Append(envelope) => self.append(envelope),
            Event::Apply(hub) => self.apply(hub),
            Event::GiveUp { hub, request } => self.give_up(hub, request),
            Event::Plan(hub) => self.plan(hub),
            Event::Control(hub) => self.control(hub),
            Event::Review(hub) => self.review_sessions(hub),
            Event::Flush(hub) => self.flush(hub),
            Event::Tick => {
                self.tick();
                self.invite();
            }
            Event::StepDown(hub) => self.step_down(hub),
            Event::StartHub(hub) => self.start_hub(hub),
            Event::Client => self.client(),
            Event::Fault => self.fault(),
            Event::Misbehave => self.misbehave(),
            Event::TellClock(hub) => self.report_clock(hub),
            Event::Restore => self.restore(),
            Event::RestoreStage => self.advance_restore(),
            Event::StartAgent(agent) => self.start_agent(&agent),
            Event::Enrol(agent) => self.enrol(&agent),
            Event::Dial { agent, incarnation } => self.dial(&agent, incarnation),
            Event::Wake { agent, incarnation } => self.wake(&agent, incarnation),
            Event::Deliver { link, frame } => {
                let Some(agent) = self.links.get(&link).filter(|link| link.open).map(|link| link.agent.clone()) else {
                    return;
                };
                self.hub_receives(link, &frame);
                self.agent_receives(&agent, link, &frame);
            }
            Event::NoticeLoss(link) => self.notice_loss(link),
            Event::Perform { agent, incarnation, key, action } => self.perform(&agent, incarnation, key, *action),
            Event::Outcome { agent, incarnation, key, action, outcome } => {
                self.outcome(&agent, incarnation, &key, action, *outcome);
            }
            Event::Ask { agent, incarnation } => self.run_checks(&agent, incarnation),
            Event::Watch { agent, incarnation, change } => self.watch(&agent, incarnation, &change),
            Event::Settle { agent, key } => {
                if let Some(agent) = self.agents.get_mut(&agent) {
                    agent.cluster.settle(&key);
                }
                self.flush_cluster(&agent);
            }
            Event::Vanish { agent, key, uid } => {
                if let Some(agent) = self.agents.get_mut(&agent) {
                    agent.cluster.vanish(&key, &uid);
                }
                self.flush_cluster(&agent);
            }
        }
    }

    /// Records the result of an invariant check. The first violation ends the run.
    fn record_check(&mut self, verdict: Result<(), InvariantViolation>) {
        if let Err(InvariantViolation { invariant, rule, message }) = verdict {
            self.fail(invariant, rule, message);
        }
    }

    fn fail(&mut self, invariant: &'static str, rule: &'static str, message: String) {
        if self.failure.is_none() {
            let (at, last) = (self.time.now, self.time.last());
            self.failure = Some(Failure { invariant, rule, message, at, last });
        }
    }
}

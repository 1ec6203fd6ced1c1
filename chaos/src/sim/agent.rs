//! A simulated agent: its cluster, its disk and a process that can crash at any time.
//!
//! The process drives the real sync engine and session state machine as the real agent does. A crash loses everything
//! that is not on disk.

mod disk;
mod perform;
mod process;
mod reports;
mod uplink;

use std::sync::Arc;

use windlass_engine::{Environment, LiveChange};
use windlass_formats::time::Millis;
use windlass_model::ids::{Digest, Incarnation};

pub(crate) use self::disk::Disk;
use self::process::Process;
use super::{World, event::Event, kubernetes::Cluster};

/// A simulated agent with its cluster and disk.
#[derive(Debug)]
pub(crate) struct Agent {
    pub(crate) cluster: Cluster,
    pub(crate) disk: Disk,
    /// The disk contents at the previous checkpoint, used by [`crate::Plant::DiskRollsBack`].
    pub(crate) older: Option<Disk>,
    /// The running process, or `None` while the agent is down.
    pub(super) process: Option<Process>,
    /// The certificate serial and the Cluster UID. They survive a restart.
    pub(crate) identity: Option<([u8; 16], String)>,
    /// The start and end of the certificate's validity period.
    pub(crate) certificate: (Millis, Millis),
    /// The hash of the join token that the agent will redeem.
    pub(crate) token: Option<Digest>,
    /// The serial of the latest request to enrol. A real agent reads no answer to an earlier one.
    enrolling: Option<[u8; 16]>,
    /// The fingerprint of the agent's key. The hub redeems a token for only one key.
    pub(crate) key: Digest,
    incarnation: Incarnation,
    /// The delivery time of the latest watch event, which keeps watch events in order.
    watch_at: Millis,
}

impl Agent {
    pub(crate) fn new(name: &str) -> Self {
        Self {
            cluster: Cluster::new(name),
            disk: Disk::default(),
            older: None,
            process: None,
            identity: None,
            certificate: Default::default(),
            token: None,
            enrolling: None,
            key: Digest::of(name.as_bytes()),
            incarnation: Incarnation::ZERO,
            watch_at: Millis(0),
        }
    }

    /// Returns the UID of the agent's Cluster, or `None` before enrolment.
    pub(crate) fn cluster_uid(&self) -> Option<&str> {
        self.identity.as_ref().map(|(_, uid)| uid.as_str())
    }

    pub(crate) const fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// Simulates the loss of the disk, including the key and certificate.
    pub(crate) fn forget_everything(&mut self, uid: &str, chance: &[u8; 16]) {
        self.disk = Disk::default();
        self.older = None;
        self.identity = None;
        self.token = None;
        self.key = Digest::of(&[uid.as_bytes(), chance].concat());
        self.incarnation = Incarnation(self.incarnation.0 + 1);
    }

    /// Returns the running process, unless the agent has stopped or restarted since `incarnation`.
    pub(super) fn process(&mut self, incarnation: Incarnation) -> Option<&mut Process> {
        self.process.as_mut().filter(|process| process.incarnation == incarnation)
    }
}

impl World {
    /// Starts an agent's process from the state on its disk.
    pub(crate) fn start_agent(&mut self, name: &str) {
        let Some(agent) = self.agents.get_mut(name).filter(|agent| agent.process.is_none()) else { return };
        agent.incarnation = Incarnation(agent.incarnation.0 + 1);
        let incarnation = agent.incarnation;
        if self.plant == Some(crate::Plant::DiskRollsBack)
            && let Some(older) = agent.older.take()
        {
            agent.disk = older;
        }
        let mut process = Process::new(incarnation, Arc::new(Environment::default()));
        process.restore(&agent.disk);
        let position = agent.disk.position;
        agent.process = Some(process);
        self.time.note(format_args!("agent {name} starts as {incarnation} at {} {}", position.0, position.1));
        if let Some(uid) = agent.cluster_uid().map(ToOwned::to_owned) {
            let finding = self.invariants.generations.on_disk(&uid, position);
            self.record_check(finding);
        }
        let agent = name.to_owned();
        self.time.after(Millis(5), Event::Dial { agent, incarnation });
        self.pump(name);
    }

    /// Crashes an agent's process, discarding all data that is not durable, and restarts it after `downtime`.
    pub(crate) fn stop_agent(&mut self, name: &str, downtime: Millis) {
        let Some(agent) = self.agents.get_mut(name) else { return };
        let Some(process) = agent.process.take() else { return };
        agent.disk.lose_staged();
        self.coverage.agent_restarts += 1;
        self.time.note(format_args!("agent {name} stops"));
        if let Some(link) = process.link() {
            self.break_link(link);
        }
        self.time.after(downtime, Event::StartAgent(name.to_owned()));
    }

    /// Schedules watch events for a cluster's pending changes, in order.
    pub(crate) fn flush_cluster(&mut self, name: &str) {
        let delay = Millis(self.time.random.between(1, 15));
        let slow = self.time.fault(20);
        let Some(agent) = self.agents.get_mut(name) else { return };
        let changes = agent.cluster.take_changes();
        let incarnation = agent.incarnation;
        let running = agent.process.is_some();
        for change in changes {
            if let LiveChange::Present(object) = &change {
                let key = windlass_model::manifest::ResourceKey::of(object);
                let pending = windlass_formats::json::at(object, &["status", "observedGeneration"])
                    != windlass_formats::json::at(object, &["metadata", "generation"]);
                if key.kind == "Deployment" && pending {
                    let wait = Millis(self.time.random.between(100, 2_500));
                    self.time.after(wait, Event::Settle { agent: name.to_owned(), key });
                }
            }
            if running {
                let wait = if slow { Millis(delay.0 * 100) } else { delay };
                agent.watch_at = agent.watch_at.max(self.time.now.plus(wait));
                let event = Event::Watch { agent: name.to_owned(), incarnation, change: Box::new(change) };
                self.time.at(agent.watch_at, event);
            }
        }
    }

    /// Delivers a watch event to the agent.
    pub(crate) fn watch(&mut self, name: &str, incarnation: Incarnation, change: &LiveChange) {
        let Some(process) = self.agents.get_mut(name).and_then(|agent| agent.process(incarnation)) else { return };
        process.observe_change(change);
        self.pump(name);
    }
}

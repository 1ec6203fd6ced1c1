//! The `wrong-clock` simulation: hubs report their clocks, one clock is a year ahead, and the hub cluster is later
//! restored from a backup.

use windlass_formats::time::Millis;
use windlass_hub_core::{Command, Rejection, Reply, STATE_VERSION, command::HubAnnouncement, state::HubRecord};
use windlass_model::ids::Digest;

use super::{
    World,
    event::Event,
    hub::{Hub, WALL, Waiter},
};
use crate::{Plant, Trouble, invariants::HubTime};

/// The ID of the hub that bootstraps the hub cluster and later restores it from a backup.
pub(crate) const FOUNDER: u64 = 1;
/// The offset of the wrong clock.
pub(crate) const YEAR: Millis = Millis::from_secs(365 * 24 * 3600);
/// The interval at which a hub checks its clock, the same as in the real hub.
const CLOCK_CHECK_INTERVAL: Millis = Millis(5_000);
/// The time after the start at which the backup is restored.
const RESTORE_AFTER: Millis = Millis(20_000);
/// The lifetime of an agent certificate. Its validity starts `BACKDATE` before it is issued.
const AGENT_LIFE: Millis = Millis::from_secs(90 * 24 * 3600);
const BACKDATE: Millis = Millis::from_secs(24 * 3600);

impl World {
    /// Returns the true wall-clock time of the simulation.
    pub(crate) fn true_time(&self) -> Millis {
        WALL.plus(self.time.now)
    }

    /// In a `wrong-clock` run, registers the hubs and schedules their clock reports and the restore.
    pub(crate) fn register_hubs(&mut self) {
        if self.trouble != Some(Trouble::WrongClock) {
            return;
        }
        self.propose_and_apply(1, Command::AnnounceHub { node: 1, store: store(1), key: key(1), hub: announcement(1) });
        self.propose_and_apply(1, Command::RaiseVersion { version: STATE_VERSION });
        self.admit_others();
        for hub in [1, 2, 3] {
            self.time.after(CLOCK_CHECK_INTERVAL, Event::TellClock(hub));
        }
        self.time.after(RESTORE_AFTER, Event::Restore);
    }

    fn admit_others(&mut self) {
        for node in [2, 3] {
            let hash = Digest::of(&self.time.random.bytes16());
            let expires_at = self.wall_of(1).plus(Millis::from_secs(3_600));
            self.propose_and_apply(1, Command::AddHubToken { hash, expires_at });
            let hub = announcement(node);
            self.propose_and_apply(1, Command::AdmitHub { hash, key: key(node), store: store(node), hub });
        }
        if self.plant != Some(Plant::TrustsAnyClock) {
            for node in [1, 2, 3] {
                self.propose_and_apply(node, Command::Clock { node });
            }
        }
    }

    /// Proposes a command and runs the simulation until `hub` has applied it. Faults must be disabled.
    pub(super) fn propose_and_apply(&mut self, hub: u64, command: Command) {
        let before = self.log.len();
        self.propose(hub, ("hub", command.clone()), Vec::new(), Waiter::Gateway);
        let is_applied = |world: &Self| {
            let place = world.log.iter().skip(before).position(|entry| entry.command == command);
            let applied = world.hubs.get(&hub).map_or(0, |node| node.applied);
            place.is_some_and(|place| applied > before + place)
        };
        while self.failure.is_none() && !is_applied(self) {
            self.step();
        }
    }

    /// Proposes a hub's clock reading if the replicated state has no matching one.
    pub(crate) fn report_clock(&mut self, hub: u64) {
        self.time.after(CLOCK_CHECK_INTERVAL, Event::TellClock(hub));
        let now = self.time.now;
        let Some(node) = self.hubs.get(&hub).filter(|node| node.up) else { return };
        if self.plant != Some(Plant::TrustsAnyClock) && !node.state.is_clock_current(hub, node.wall(now)) {
            self.propose(hub, ("hub", Command::Clock { node: hub }), Vec::new(), Waiter::Gateway);
        }
    }

    /// Simulates a restore from backup: hub 1 starts a new hub cluster from the existing state, the others rejoin, and
    /// all restart.
    pub(crate) fn restore(&mut self) {
        let faults = std::mem::replace(&mut self.time.faults, false);
        for hub in [1, 2, 3] {
            self.start_hub(hub);
        }
        let Some(record) = self.hubs.get(&1).and_then(|node| node.state.hub(1)).map(|hub| HubRecord::clone(hub)) else {
            return;
        };
        self.time.note(format_args!("the hub cluster is restored from a backup"));
        self.coverage.restores += 1;
        self.propose_and_apply(1, Command::Restored { cluster_id: "restored".to_owned(), node: 1, hub: record });
        self.admit_others();
        for hub in [1, 2, 3] {
            self.stop_hub(hub, Millis(500));
        }
        self.time.faults = faults;
    }

    /// Returns the wall-clock time that `hub` uses for tokens and certificates.
    pub(crate) fn wall_of(&self, hub: u64) -> Millis {
        let wall = |node: &Hub| {
            let own = node.wall(self.time.now);
            if self.plant == Some(Plant::IssuesByOwnClock) { own } else { node.state.time_by(own) }
        };
        self.hubs.get(&hub).map(wall).unwrap_or_default()
    }

    /// Returns whether the agent's certificate is valid by the hub's own clock, which TLS uses. An agent that is
    /// refused tries another hub.
    pub(crate) fn accepts_certificate(&self, hub: u64, agent: &str) -> bool {
        if self.trouble != Some(Trouble::WrongClock) {
            return true;
        }
        let own = self.hubs.get(&hub).map(|node| node.wall(self.time.now)).unwrap_or_default();
        self.agents.get(agent).is_some_and(|agent| (agent.certificate.0..agent.certificate.1).contains(&own))
    }

    /// Checks that a valid join token was accepted and that the issued certificate is valid immediately.
    pub(crate) fn check_enrolment(&mut self, name: &str, hub: u64, result: Option<&Result<Reply, Rejection>>) {
        // A wrong clock can be identified only once all three are known. Planted bugs are checked anyway, because they
        // may suppress the clock reports.
        let knows_all = |node: &Hub| [1, 2, 3].into_iter().all(|hub| node.state.clock(hub).is_some());
        let is_known = self.plant.is_some() || self.hubs.get(&hub).is_some_and(knows_all);
        if self.trouble != Some(Trouble::WrongClock) || !is_known {
            return;
        }
        let finding = match result {
            Some(Ok(_)) => HubTime::issued(self.certificate(hub), self.true_time()),
            Some(Err(rejection)) => {
                let Some((node, agent)) = self.hubs.get(&hub).zip(self.agents.get(name)) else { return };
                let token = agent.token.and_then(|hash| node.state.token(&hash));
                let is_open = token.is_some_and(|token| {
                    node.state.cluster(&token.cluster).is_some() && token.redeemed_by.is_none_or(|key| key == agent.key)
                });
                if is_open { Err(HubTime::refused(name, &rejection.to_string())) } else { Ok(()) }
            }
            None => Ok(()),
        };
        self.record_check(finding);
    }

    /// Returns the validity period of a certificate that `hub` issues now.
    pub(crate) fn certificate(&self, hub: u64) -> (Millis, Millis) {
        let now = self.wall_of(hub);
        (now.since(BACKDATE), now.plus(AGENT_LIFE))
    }
}

/// Returns the record of the hub that restores a backup.
pub(super) fn first_hub() -> HubRecord {
    let HubAnnouncement { name, address, agents, software, state_version } = announcement(FOUNDER);
    let (store, key) = (store(FOUNDER), key(FOUNDER));
    HubRecord { store, name, address, agents, key, software, state_version, joined_at: WALL, removed: false }
}

fn announcement(node: u64) -> HubAnnouncement {
    HubAnnouncement {
        name: format!("hub-{node}"),
        address: format!("hub-{node}.sim:7444"),
        agents: vec![format!("hub-{node}.sim:7443")],
        software: "sim".to_owned(),
        state_version: STATE_VERSION,
    }
}

fn key(node: u64) -> Digest {
    Digest::of(format!("key {node}").as_bytes())
}

fn store(node: u64) -> [u8; 16] {
    u128::from(node).to_be_bytes()
}

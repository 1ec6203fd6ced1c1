//! The `restores` simulations: the hubs return to an earlier state, from a backup or as after a reverted data directory.
//! Users then do nothing for a while, and finally resume everything.

use std::collections::BTreeSet;

use windlass_formats::time::Millis;
use windlass_hub_core::{
    Command, Envelope, STATE_VERSION, State,
    holds::{HoldCommand, Resumption},
};
use windlass_model::ids::RequestId;
use windlass_protocol::{
    history::{HistoryClaim, RunningReport},
    message::{AgentControl, HubControl},
};

use super::{World, clocks, event::Event, hub::Waiter};
use crate::{
    Plant, Trouble,
    invariants::{DeletionBudgets, Generations, Restores, WatchedAgent},
};

/// The range of the times until the backup, and from then until the restore, in milliseconds.
const STAGE_TIME: (u64, u64) = (5_000, 14_000);
/// The time for which users do nothing after the restore.
const IDLE_TIME: Millis = Millis(15_000);

/// The progress of a run's backup and restore.
#[derive(Debug, Default)]
pub(super) enum RestoreStage {
    #[default]
    BeforeBackup,
    BackedUp(Box<State>),
    /// The hubs were restored, and users do nothing.
    Idle,
    Resumed,
}

impl World {
    pub(super) fn has_restores(&self) -> bool {
        matches!(self.trouble, Some(Trouble::Restores | Trouble::RestoredRollouts))
    }

    /// Returns whether the hubs get an earlier state without knowing it.
    fn is_reverted(&self) -> bool {
        self.trouble == Some(Trouble::Restores) && self.time.seed.is_multiple_of(2)
    }

    pub(super) fn schedule_restore_stage(&mut self) {
        let delay = Millis(self.time.random.between(STAGE_TIME.0, STAGE_TIME.1));
        self.time.after(delay, Event::RestoreStage);
    }

    /// Takes the backup, restores it, or resumes the held objects.
    pub(super) fn advance_restore(&mut self) {
        if !self.time.faults {
            return;
        }
        match std::mem::take(&mut self.restore) {
            RestoreStage::BeforeBackup => {
                let state = self.hubs.get(&self.leader).map(|node| &node.state);
                // Earlier state versions have no history to compare.
                let state = state.filter(|state| state.meta().version == STATE_VERSION).cloned();
                self.restore = state.map(Box::new).map_or(RestoreStage::BeforeBackup, RestoreStage::BackedUp);
                self.schedule_restore_stage();
            }
            RestoreStage::BackedUp(state) => {
                self.restore_hubs(*state);
                self.restore = RestoreStage::Idle;
                self.time.after(IDLE_TIME, Event::RestoreStage);
            }
            RestoreStage::Idle | RestoreStage::Resumed => {
                self.resume_holds();
                self.schedule_restore_stage();
            }
        }
    }

    fn restore_hubs(&mut self, mut state: State) {
        self.time.note(format_args!("the hubs return to the state after {} entries", state.meta().applied));
        self.coverage.restores += 1;
        if !self.is_reverted() {
            self.take_over(&mut state);
        }
        self.watch_agents(&state);
        for hub in self.hubs.keys().copied().collect::<Vec<_>>() {
            self.stop_hub(hub, Millis(500));
            let applied = self.log.len();
            self.hubs.get_mut(&hub).into_iter().for_each(|node| (node.state, node.applied) = (state.clone(), applied));
            self.take_snapshot(hub);
        }
        self.first_applied = self.log.len();
        self.lost_requests = std::mem::take(&mut self.proposed_requests);
        (self.invariants.generations, self.invariants.brake) = (Generations::default(), DeletionBudgets::default());
        self.invariants.releases.forget_ordinals();
        self.clusters_with_leftovers.extend(self.agents.keys().cloned());
        for name in self.agents.keys().cloned().collect::<Vec<_>>() {
            let Some(agent) = self.agents.get_mut(&name) else { continue };
            agent.token = None;
            let is_enrolled = agent.identity.as_ref().is_some_and(|(serial, uid)| {
                state.cluster(uid).is_some_and(|record| record.serial.as_ref() == Some(serial))
            });
            if !is_enrolled {
                self.wipe_disk(&name, Millis(500));
            }
        }
    }

    /// Applies the commands of `windlass-hub restore`.
    fn take_over(&mut self, state: &mut State) {
        let restored = Command::Restored { cluster_id: "restored".to_owned(), node: 1, hub: clocks::first_hub() };
        let holds = (self.plant != Some(Plant::TrustsBackups)).then(|| HoldCommand::Begin.into());
        for command in std::iter::once(restored).chain(holds) {
            let (request, proposed_at) = (RequestId(self.time.random.bytes16()), self.true_time());
            let (subject, source) = ("hub".to_owned(), "restore".to_owned());
            let envelope = Envelope { request, subject, source, proposed_at, preconditions: Vec::new(), command };
            if let Err(rejection) = state.apply(&envelope).result {
                self.fail("backups can be restored", "every state can be restored", rejection.to_string());
            }
        }
    }

    /// Records what the agents have. A reverted hub can be wrong only about those that are ahead of it.
    fn watch_agents(&mut self, state: &State) {
        let is_reverted = self.is_reverted();
        for (name, agent) in &self.agents {
            let uid = agent.cluster_uid().unwrap_or_default();
            let is_ahead = state.cluster(uid).is_some_and(|record| agent.disk.position.1 > record.generation);
            let assigned = || state.assignments_of(uid).map(|(name, _)| name.clone()).collect::<BTreeSet<_>>();
            let assignments = agent.disk.assignments.iter().map(|(name, (it, _))| (name.clone(), it.clone())).collect();
            if is_ahead || !is_reverted {
                self.invariants.restores.watch(name, WatchedAgent { assignments, only: is_reverted.then(assigned) });
            }
        }
    }

    /// Resumes all held objects as a user does, and confirms their deletions.
    pub(super) fn resume_holds(&mut self) {
        (self.restore, self.invariants.restores) = (RestoreStage::Resumed, Restores::default());
        let held = self.hubs.get(&self.leader).into_iter().flat_map(|node| node.state.holds());
        let objects: Vec<Resumption> = held
            .map(|(key, hold)| Resumption {
                object: key.clone(),
                uid: hold.uid.clone(),
                confirms_deletion: true,
                has_manifests: false,
            })
            .collect();
        if !objects.is_empty() {
            let command = HoldCommand::Resume { objects }.into();
            self.propose(self.leader, ("user:admin", command), Vec::new(), Waiter::Client);
        }
    }

    /// Handles the part of an agent's message that the session's state machine leaves to its caller. Returns whether
    /// that is the whole message.
    pub(super) fn receive_history(&mut self, id: u64, message: AgentControl) -> bool {
        let is_trusting = self.plant == Some(Plant::TrustsBackups);
        let Some(link) = self.links.get_mut(&id) else { return false };
        match message {
            AgentControl::Releases(report) => {
                let (hub, cluster) = (link.hub, link.cluster.clone());
                self.propose(hub, ("hub", HoldCommand::Report { cluster, report }.into()), Vec::new(), Waiter::Gateway);
                return true;
            }
            AgentControl::Hello { hello, .. } if !is_trusting => link.claim = HistoryClaim::of(&hello),
            _ => {}
        }
        false
    }

    /// Returns whether a hub knows the history of a link's agent. If not, it proposes the hold of the cluster.
    pub(super) fn compare_history(&mut self, id: u64) -> bool {
        let Some((link, claim)) = self.links.get(&id).and_then(|link| Some((link, link.claim?))) else { return true };
        let (hub, cluster) = (link.hub, link.cluster.clone());
        let is_known = self.hubs.get(&hub).is_some_and(|node| node.state.knows_history(&cluster, &claim));
        if !is_known {
            self.propose(hub, ("hub", HoldCommand::Diverged { cluster, claim }.into()), Vec::new(), Waiter::Gateway);
        }
        is_known
    }

    /// Requests the releases of a hub's agents. It is repeated, because the proposals of their reports can be lost.
    pub(super) fn request_releases(&mut self, hub: u64) {
        let Some(node) = self.hubs.get(&hub) else { return };
        let own = self.links.iter().filter(|(_, link)| link.hub == hub && link.admitted && link.claim.is_some());
        let awaited = own.filter(|(_, link)| node.state.awaits_releases(&link.cluster));
        for id in awaited.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.links.get_mut(&id).into_iter().for_each(|link| link.session.send_control(HubControl::ListReleases));
            self.drive_hub(id);
        }
    }

    /// Returns the messages with which an agent lists its releases.
    pub(super) fn list_releases(&self, name: &str) -> Vec<AgentControl> {
        let releases = self.agents.get(name).map(|agent| agent.disk.releases()).unwrap_or_default();
        RunningReport::parts(releases).into_iter().map(AgentControl::Releases).collect()
    }
}

//! Faults other than message loss: process crashes, broken connections, lost disks, leader changes and drift.

use serde_json::json;
use windlass_formats::time::Millis;
use windlass_model::{
    ids::{Epoch, Generation},
    manifest::ResourceKey,
};

use super::{World, event::Event};

impl World {
    /// Injects one random fault and schedules the next.
    pub(crate) fn fault(&mut self) {
        let mean = self.time.profile.fault_pause;
        let pause = self.time.around(mean);
        if !self.time.faults {
            return;
        }
        self.time.after(pause, Event::Fault);
        let names: Vec<String> = self.agents.keys().cloned().collect();
        let Some(agent) = self.time.random.try_pick(&names).cloned() else { return };
        let Some(hub) = self.any_hub() else { return };
        let downtime = Millis(self.time.random.between(50, 6_000));
        match self.time.random.below_u64(20) {
            0..=4 => self.stop_agent(&agent, downtime),
            5..=8 => self.drop_some_link(),
            9..=13 => self.drift(&agent),
            14 => self.take_snapshot(hub),
            15..=16 => self.stop_one_hub(hub, downtime),
            17..=18 => self.elect(),
            _ => self.lose_disk(&agent, downtime),
        }
    }

    fn drop_some_link(&mut self) {
        let open: Vec<u64> =
            self.links.iter().filter(|(_, link)| link.open && link.admitted).map(|(id, _)| *id).collect();
        let Some(link) = self.time.random.try_pick(&open).copied() else { return };
        self.coverage.drops += 1;
        if self.time.random.chance_per_mille(300) {
            self.send_away(link);
        } else {
            self.time.note(format_args!("link {link} breaks"));
            self.break_link(link);
        }
    }

    /// Stops a hub only if a majority keeps running, because the log cannot advance without one.
    fn stop_one_hub(&mut self, hub: u64, downtime: Millis) {
        if self.hubs.values().filter(|node| node.up).count() * 2 > self.hubs.len() + 1 {
            self.stop_hub(hub, downtime);
            if self.leader == hub {
                self.elect();
            }
        }
    }

    /// Causes drift by editing or deleting a random live resource.
    fn drift(&mut self, name: &str) {
        let dice = self.time.random.below_u64(10);
        let Some(agent) = self.agents.get_mut(name) else { return };
        let keys: Vec<ResourceKey> = agent.cluster.objects().map(|(key, _)| key.clone()).collect();
        let Some(key) = self.time.random.try_pick(&keys).cloned() else { return };
        self.coverage.drift += 1;
        self.time.note(format_args!("drift injected into {key} on cluster {name} ({dice})"));
        if dice < 3 {
            if let Some(uid) = agent.cluster.delete(&key, None) {
                let wait = Millis(self.time.random.between(1, 500));
                self.time.after(wait, Event::Vanish { agent: name.to_owned(), key, uid });
            }
        } else {
            let patch = if key.kind == "Deployment" {
                json!({"spec": {"replicas": 7}})
            } else {
                json!({"data": {"commit": "edited", "by": "somebody"}})
            };
            agent.cluster.edit(&key, &patch);
        }
        self.flush_cluster(name);
    }

    /// Occasionally restarts an agent with an empty disk. It loses its key too, so it needs a new join token.
    fn lose_disk(&mut self, name: &str, downtime: Millis) {
        if self.time.random.chance_per_mille(300) {
            self.wipe_disk(name, downtime);
        }
    }

    pub(super) fn wipe_disk(&mut self, name: &str, downtime: Millis) {
        self.stop_agent(name, downtime);
        let Some(agent) = self.agents.get_mut(name) else { return };
        let Some(uid) = agent.cluster_uid().map(ToOwned::to_owned) else { return };
        agent.forget_everything(&uid, &self.time.random.bytes16());
        self.coverage.disks_lost += 1;
        self.clusters_with_leftovers.insert(name.to_owned());
        self.time.note(format_args!("agent {name} loses its disk"));
        self.invariants.generations.disk_lost(&uid);
        self.invariants.operations.disk_lost(&uid);
        self.invariants.restores.disk_lost(name);
        self.invariants.releases.forget(&uid, None);
        debug_assert_eq!(agent.disk.position, (Epoch::ZERO, Generation::ZERO));
    }
}

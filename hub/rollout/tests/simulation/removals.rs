//! Commits that drop an Application or bring it back, and the ApplicationSet that deletes it once that is released.

use std::collections::{BTreeMap, BTreeSet};

use windlass_model::{ids::NamespacedName, resource::Decision};
use windlass_rollout::Action;

use crate::{hub::Hub, planted::Bug, policy::ScopeKind, random::Choices, world::World};

/// The Applications that Git no longer generates.
#[derive(Debug, Default)]
pub(crate) struct Dropped {
    /// The Applications that still exist, each with the newest commit when it was dropped.
    pub(crate) waiting: BTreeMap<NamespacedName, usize>,
    pub(crate) deleted: BTreeSet<NamespacedName>,
    /// The Applications that were dropped at any time. Rollouts have left them out since.
    pub(crate) ever: BTreeSet<NamespacedName>,
    /// Whether the deletion budget delays the deletions that are released.
    pub(crate) is_over_budget: bool,
}

impl World {
    pub(crate) fn gates_removals(&self) -> bool {
        self.is_governed && self.policy.kind != ScopeKind::RollingSync
    }

    pub(crate) fn gated_removals(&self) -> BTreeMap<NamespacedName, String> {
        let gated = self.dropped.waiting.iter().filter(|_| self.gates_removals());
        gated.map(|(name, commit)| (name.clone(), commit.to_string())).collect()
    }
}

impl Hub {
    /// Drops an Application from Git. Call this before the rules run for the newest commit.
    pub(crate) fn drop_application(&mut self, name: &NamespacedName) {
        self.count("removal: dropped");
        self.log(|_| format!("Git drops {name}"));
        self.world.dropped.waiting.insert(name.clone(), self.world.git.head());
        self.world.dropped.ever.insert(name.clone());
        self.oracle.note_dropped(name);
    }

    pub(crate) fn restore_application(&mut self, name: &NamespacedName) {
        self.count("removal: restored");
        self.log(|_| format!("Git restores {name}"));
        self.world.dropped.waiting.remove(name);
    }

    pub(crate) fn random_removal(&mut self, random: &mut Choices) {
        let dropped = &self.world.dropped;
        let Some(name) = random.choose(self.world.applications.keys().cloned()) else { return };
        if random.chance(20) {
            self.world.dropped.is_over_budget ^= true;
        } else if dropped.waiting.contains_key(&name) {
            self.restore_application(&name);
            self.settle();
        } else if self.world.applications[&name].released.is_some()
            && self.world.applications.len() > dropped.waiting.len() + 1
        {
            // The next event may be the other changes of the same commit.
            self.drop_application(&name);
        }
    }

    /// Deletes the dropped Applications that the ledger allows. Returns whether there was one.
    pub(crate) fn delete_released(&mut self) -> bool {
        let is_free = |name: &&NamespacedName| {
            let is_pause_ignored = self.world.bug == Some(Bug::DeletesDuringPause) && self.scope().pause().is_some();
            let is_released = self.scope().may_delete(name, &self.world.facts[*name].uid) || is_pause_ignored;
            !self.world.gates_removals() || (is_released && !self.world.dropped.is_over_budget)
        };
        let due: Vec<NamespacedName> = self.world.dropped.waiting.keys().filter(is_free).cloned().collect();
        for name in &due {
            self.count(if self.world.gates_removals() { "removal: deleted" } else { "removal: not gated" });
            self.log(|_| format!("{name} is deleted"));
            let result = self.oracle.check_deletion(&self.world, name);
            self.report(result);
            self.world.dropped.deleted.insert(name.clone());
            self.world.generate();
        }
        !due.is_empty()
    }

    /// Retries the rollouts whose abort or rollback blocks a deletion, as the Application's condition advises.
    pub(crate) fn retry_removals(&mut self) {
        let removals = self.scope().tracks().filter_map(|(_, track)| track.extension.removal.as_ref());
        let stopped: BTreeSet<_> = removals.filter_map(|removal| removal.stopped_by).collect();
        for id in stopped {
            if self.request(id, Action::Decide(Decision::Retry)) {
                self.count("removal: retried");
            }
        }
    }
}

//! Translates the rules of a hub before 0.4.0, which sends no [`DeletionWaits`]. Remove it with the support for those hubs.

use windlass_protocol::rules::{ApplicationRules, ClusterRules, DeletionWaits, KeptResources};

use super::{Executor, Key};

impl Executor {
    /// Returns the waits of a deleted Application that follow from an older hub's rules.
    pub(super) fn waits_of_older_hub(&self, deleted: &Key) -> DeletionWaits {
        let mut waits = DeletionWaits::default();
        let mut newcomers = self.rules.newcomers.clone();
        let sibling = self.rules.of(&deleted.0, &deleted.1).unknown_sibling;
        for ((name, _), slot) in self.slots.iter().filter(|(_, slot)| !slot.ending) {
            let name = name.to_string();
            let assignment = slot.reconciler.assignment();
            newcomers.remove(&name);
            if assignment.target.is_none() && assignment.released.is_none() {
                waits.keep_in(&assignment.namespace, KeptResources::AllForAnHour);
            } else if is_failing(self.rules.applications.get(&name)) {
                waits.keep_in(&assignment.namespace, KeptResources::Data);
            } else {
                continue;
            }
            // The hub names one unknown Application of a repository to all the others.
            let has_same_link = self.rules.applications.get(&name).is_some_and(|it| it.unknown_sibling == sibling);
            if !sibling.is_empty() && (name == sibling || has_same_link) {
                waits.siblings.insert(deleted.1.clone());
            }
        }
        for (name, namespace) in &newcomers {
            waits.keep_in(namespace, KeptResources::All);
            waits.projects.insert(self.rules.newcomer_projects.get(name).cloned().unwrap_or_default());
        }
        waits
    }

    /// Restarts the delay of all deletions if an older hub's `new` rules end a render failure. The manifests follow them.
    pub(super) fn await_recovered_receivers(&mut self, new: &ClusterRules) {
        let mut failed = self.rules.applications.iter().filter(|(_, rules)| rules.has_render_failure);
        if new.deletion_waits.is_none() && failed.any(|(name, _)| !is_failing(new.applications.get(name))) {
            for since in self.slots.values_mut().filter_map(|slot| slot.ending_since.as_mut()) {
                *since = self.clock.now();
            }
        }
    }
}

fn is_failing(rules: Option<&ApplicationRules>) -> bool {
    rules.is_some_and(|rules| rules.has_render_failure)
}

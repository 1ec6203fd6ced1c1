//! Keeps the statuses that a hub returns to an agent without a checkpoint, until their assignments have arrived.

use std::{collections::BTreeSet, mem};

use windlass_protocol::rules::ClusterRules;

use super::Executor;

impl Executor {
    /// Replaces the rules. The hub sends each last status only once, so those that are still needed are carried over.
    pub(super) fn replace_rules(&mut self, rules: ClusterRules) {
        let previous = mem::replace(&mut self.rules, rules).applications;
        for (name, previous) in previous.into_iter().filter(|(_, previous)| previous.last.is_some()) {
            let rules = self.rules.applications.entry(name).or_default();
            if rules.last.is_none() && (rules.uid.is_empty() || rules.uid == previous.uid) {
                (rules.uid, rules.last) = (previous.uid, previous.last);
            }
        }
    }

    /// Drops the last known statuses that the hub included in the rules. They apply only to the assignments that
    /// arrived with those rules, some of which may still be downloading.
    pub(super) fn clear_last_statuses(&mut self) {
        let downloading: BTreeSet<String> = self.downloading.keys().map(ToString::to_string).collect();
        let arrived = self.rules.applications.iter_mut().filter(|(name, _)| !downloading.contains(*name));
        arrived.for_each(|(_, rules)| rules.last = None);
    }
}

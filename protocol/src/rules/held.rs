//! The rules of a hub that may be behind the agent.
//!
//! Invariant: an agent keeps its own rules for every Application that the hub holds or does not know. The hub's rules
//! for those come from a backup, and could end a pause or the protection of data.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use windlass_model::ids::{Digest, Epoch, NamespacedName, OperationId};

use super::ClusterRules;
use crate::message::{Assignment, history::RunningApplication};

/// The extent to which a rules document applies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HoldRules {
    /// The UIDs of the Applications whose rules apply. The agent drops the other entries.
    pub current: BTreeSet<String>,
    /// The UIDs of the other Applications whose reconciliation a user has stopped.
    pub paused: BTreeSet<String>,
    /// The key groups from which a user has removed the cluster. The agent keeps its keys of other groups that the hub omits.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub removed_groups: BTreeSet<String>,
}

impl ClusterRules {
    /// Returns the epoch against whose backup an agent must protect data, or zero if the hub's holds do that.
    #[must_use]
    pub const fn unheld_epoch(&self, epoch: Epoch) -> Epoch {
        if self.is_restored_with_holds { Epoch::ZERO } else { epoch }
    }

    /// Returns the rules that an agent stores when it receives these. `previous` are its stored rules, and `running` the
    /// name and UID of each of its Applications.
    #[must_use]
    pub fn keeping(mut self, previous: &Self, running: &[(NamespacedName, String)]) -> Self {
        let full_hold = self.hold.as_ref().filter(|hold| hold.current.is_empty() && !running.is_empty());
        let is_fully_held = full_hold.is_some();
        for (group, keys) in &previous.group_keys {
            if self.unconfirmed_groups.contains(group) || full_hold.is_some_and(|it| !it.removed_groups.contains(group))
            {
                self.group_keys.entry(group.clone()).or_insert_with(|| keys.clone());
            }
        }
        let Some(hold) = self.hold.clone() else { return self };
        self.applications.retain(|_, rules| hold.current.contains(&rules.uid));
        if is_fully_held {
            self.settings.clone_from(&previous.settings);
            self.sops.clone_from(&previous.sops);
            self.observes |= previous.observes;
            if self.mirrored_namespace.is_empty() {
                self.mirrored_namespace.clone_from(&previous.mirrored_namespace);
            }
        }
        // Settings and the mode apply to the whole cluster, so the other Applications must stop if they change.
        let loses_own_rules = (previous.observes && !self.observes) || previous.settings != self.settings;
        for (name, uid) in running.iter().filter(|(_, uid)| !hold.current.contains(uid)) {
            let name = name.to_string();
            let mut own = previous.applications.get(&name).filter(|own| own.uid == *uid).cloned().unwrap_or_default();
            own.uid.clone_from(uid);
            if loses_own_rules {
                own.skip_reconcile = true;
            }
            self.applications.entry(name).or_insert(own);
        }
        self
    }

    /// Returns a digest of the rules that decide what an agent writes for an Application, apart from its assignment.
    #[must_use]
    pub fn write_permissions(&self, application: &NamespacedName, uid: &str, is_paused: bool) -> Digest {
        let own = self.applications.get(&application.to_string()).filter(|own| own.uid == uid);
        let windows = own.and_then(|own| own.windows.as_ref()).map(|windows| &windows.definitions);
        let identity = own.and_then(|own| own.acts_as.as_ref());
        let stops = (self.observes, is_paused, own.is_some_and(|own| own.freeze.is_some()));
        // Serializing maps with string keys cannot fail.
        Digest::of(&serde_json::to_vec(&(&self.settings, stops, windows, identity)).unwrap_or_default())
    }
}

impl RunningApplication {
    /// Describes a stored assignment. `progress` is its last applied bundle and its last started operation.
    #[must_use]
    pub fn new(assignment: Assignment, rules: &ClusterRules, progress: (Option<Digest>, OperationId)) -> Self {
        let own = rules.of(&assignment.application, &assignment.uid);
        let requested = assignment.operation.as_ref().map(|operation| operation.id).unwrap_or_default();
        Self {
            applied: progress.0,
            last_operation: progress.1.max(requested),
            keeps_data: own.keeps_data || own.has_pending_prune || own.has_delayed_prune,
            is_frozen: own.freeze.is_some(),
            rolled_back: own.rolled_back,
            permissions: rules.write_permissions(&assignment.application, &assignment.uid, own.skip_reconcile),
            assignment: Assignment { operation: None, ..assignment },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::rules::ApplicationRules;

    fn name(name: &str) -> NamespacedName {
        NamespacedName::new("argocd", name)
    }

    fn rules(applications: &[&str], each: &ApplicationRules) -> ClusterRules {
        let entry = |it: &&str| (name(it).to_string(), ApplicationRules { uid: (*it).to_owned(), ..each.clone() });
        ClusterRules { applications: applications.iter().map(entry).collect(), ..ClusterRules::default() }
    }

    fn hold(current: &[&str], paused: &[&str]) -> Option<HoldRules> {
        let set = |uids: &[&str]| uids.iter().map(|uid| (*uid).to_owned()).collect();
        Some(HoldRules { current: set(current), paused: set(paused), ..HoldRules::default() })
    }

    #[test]
    fn an_agent_keeps_its_rules_for_held_and_unknown_applications() {
        let all = ["held", "paused", "unknown", "current"];
        let running = all.map(|it| (name(it), it.to_owned()));
        let previous = rules(&all, &ApplicationRules { keeps_data: true, ..ApplicationRules::default() });
        let sent =
            rules(&["held", "paused"], &ApplicationRules { skip_reconcile: true, ..ApplicationRules::default() });
        let kept = ClusterRules { hold: hold(&["current"], &["paused"]), ..sent }.keeping(&previous, &running);
        let shown = all.map(|it| kept.of(&name(it), it)).map(|it| (it.keeps_data, it.skip_reconcile));
        assert_eq!(shown, [(true, false), (true, true), (true, false), (false, false)]);
    }

    #[test]
    fn an_unconfirmed_member_gains_and_loses_no_key() {
        let keys = |groups: &[&str], key: &str| groups.iter().map(|it| ((*it).to_owned(), key.to_owned())).collect();
        let previous = ClusterRules { group_keys: keys(&["kept"], "rotated"), ..ClusterRules::default() };
        let sent = ClusterRules {
            group_keys: keys(&["added"], "backup"),
            unconfirmed_groups: ["kept", "removed"].map(str::to_owned).into(),
            ..ClusterRules::default()
        };
        let stored =
            Vec::from_iter(sent.keeping(&previous, &[]).group_keys.into_iter().map(|(a, b)| format!("{a} {b}")));
        assert_eq!(stored, ["added backup", "kept rotated"]);
    }

    #[test]
    fn a_hold_delays_neither_a_removal_nor_a_new_key() {
        let keys = |groups: &[&str], key: &str| groups.iter().map(|it| ((*it).to_owned(), key.to_owned())).collect();
        let previous =
            ClusterRules { group_keys: keys(&["unknown", "removed", "rotated"], "old"), ..ClusterRules::default() };
        let hold = Some(HoldRules { removed_groups: ["removed".to_owned()].into(), ..HoldRules::default() });
        let sent = ClusterRules { group_keys: keys(&["rotated"], "new"), hold, ..ClusterRules::default() };
        let stored = sent.keeping(&previous, &[(name("held"), "held".to_owned())]).group_keys;
        assert_eq!(Vec::from_iter(stored.into_iter().map(|(a, b)| format!("{a} {b}"))), ["rotated new", "unknown old"]);
    }

    #[test]
    fn a_backup_ends_neither_observe_mode_nor_a_setting() {
        let running = [(name("held"), "held".to_owned())];
        let settings = BTreeMap::from([("resource.exclusions".to_owned(), "new".to_owned())]);
        let previous = ClusterRules { settings, observes: true, ..ClusterRules::default() };
        let sent = |current| ClusterRules { hold: hold(current, &[]), ..ClusterRules::default() };
        let kept = sent(&[]).keeping(&previous, &running);
        assert_eq!((&kept.settings, kept.observes), (&previous.settings, true));
        let permissions = |rules: &ClusterRules| rules.write_permissions(&name("held"), "held", false);
        assert_ne!(permissions(&kept), permissions(&sent(&[])));
        assert!(sent(&["resumed"]).keeping(&kept, &running).of(&name("held"), "held").skip_reconcile);
        let managing = ClusterRules { observes: false, ..kept };
        assert!(!sent(&[]).keeping(&managing, &running).of(&name("held"), "held").skip_reconcile);
        assert!(sent(&["resumed"]).keeping(&managing, &running).of(&name("held"), "held").skip_reconcile);
    }
}

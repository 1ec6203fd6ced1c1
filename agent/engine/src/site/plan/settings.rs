//! Describes how an import changes the site's keys, trust, pauses, sync windows and settings.

use std::collections::{BTreeMap, BTreeSet};

use windlass_protocol::{
    message::Assignment,
    rules::{ApplicationRules, ClusterRules},
};

use super::SiteTrust;

/// Returns one line for each change of the root certificates and the hubs' addresses.
pub(super) fn trust_changes(old: &SiteTrust, new: &SiteTrust) -> Vec<String> {
    let changes = [
        (old.roots != new.roots, "The trusted root certificates change."),
        (!new.hubs.is_empty() && old.hubs != new.hubs, "The addresses of the hubs change."),
    ];
    changes.into_iter().filter(|(applies, _)| *applies).map(|(_, line)| line.to_owned()).collect()
}

/// Returns one line for each change of the rules for the whole cluster.
pub(super) fn cluster_changes(old: &ClusterRules, new: &ClusterRules) -> Vec<String> {
    let mut lines = entry_changes("Key group", &old.group_keys, &new.group_keys);
    lines.extend(entry_changes("SOPS keys of project", &old.sops, &new.sops));
    lines.extend(entry_changes("Setting", &old.settings, &new.settings));
    lines.extend(entry_changes("Monitoring of orphaned resources in project", &old.orphans, &new.orphans));
    if old.observes != new.observes {
        lines.push(format!("Observe mode {}.", if new.observes { "begins" } else { "ends" }));
    }
    lines
}

fn entry_changes<T: PartialEq>(subject: &str, old: &BTreeMap<String, T>, new: &BTreeMap<String, T>) -> Vec<String> {
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let line = |name: &String| {
        let change = match (old.get(name), new.get(name)) {
            (None, _) => "added",
            (_, None) => "removed",
            (before, after) if before == after => return None,
            _ => "changed",
        };
        Some(format!("{subject} {name}: {change}"))
    };
    names.into_iter().filter_map(line).collect()
}

/// Returns the changes of an Application's settings. Those that permit deletions are named.
pub(super) fn policy_changes(old: &Assignment, new: &Assignment) -> Vec<String> {
    let prunes = |assignment: &Assignment| assignment.policy.automated.is_some_and(|automated| automated.prune);
    let approval = &new.policy.prune_approval;
    let (from, to) = (&old.namespace, &new.namespace);
    let moved = format!("namespace {from} -> {to}, so a sync that prunes deletes its resources and data in {from}");
    let changes = [
        (from != to, moved.as_str()),
        (old.policy != new.policy, "settings changed"),
        (prunes(new) && !prunes(old), "now prunes automatically"),
        (approval.is_some() && *approval != old.policy.prune_approval, "large prune approved"),
    ];
    changes.iter().filter(|(applies, _)| *applies).map(|(_, part)| (*part).to_owned()).collect()
}

/// Returns the changes of one Application's rules. `old` is `None` for a new Application.
pub(super) fn application_changes(old: Option<&ApplicationRules>, new: &ApplicationRules) -> Vec<String> {
    let was_paused = old.is_some_and(|old| old.skip_reconcile);
    let postpones_prunes =
        |rules: &ApplicationRules| rules.has_render_failure || rules.has_pending_prune || rules.has_delayed_prune;
    let windows = |rules: &ApplicationRules| rules.windows.as_ref().map(|schedule| schedule.definitions.clone());
    let changes = [
        (new.skip_reconcile, "paused, so nothing is applied"),
        (was_paused && !new.skip_reconcile, "no longer paused"),
        (old.is_some_and(|old| windows(old) != windows(new)), "sync windows changed"),
        (old.is_some_and(|old| old.acts_as != new.acts_as), "service account changed"),
        (new.deletion_approved > old.and_then(|old| old.deletion_approved), "deletions approved"),
        (old.is_some_and(|old| old.keeps_data && !new.keeps_data), "may now prune resources with data"),
        (old.is_some_and(postpones_prunes) && !postpones_prunes(new), "postponed prunes may now run"),
        (new.is_in_undelete_period, "its deletion waits at the hub, so nothing is synced"),
        (
            old.is_some_and(|old| old.is_in_undelete_period) && !new.is_in_undelete_period,
            "no longer waits for its deletion",
        ),
    ];
    changes.into_iter().filter(|(applies, _)| *applies).map(|(_, part)| part.to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_pauses_are_listed() {
        let rules = |keys: &[(&str, &str)]| ClusterRules {
            group_keys: keys.iter().map(|(name, key)| ((*name).to_owned(), (*key).to_owned())).collect(),
            ..ClusterRules::default()
        };
        let lines = cluster_changes(&rules(&[("a", "1"), ("b", "1"), ("c", "1")]), &rules(&[("a", "2"), ("c", "1")]));
        assert_eq!(lines, ["Key group a: changed", "Key group b: removed"]);
        let (running, paused) =
            (ApplicationRules::default(), ApplicationRules { skip_reconcile: true, ..ApplicationRules::default() });
        assert_eq!(application_changes(Some(&running), &paused), ["paused, so nothing is applied"]);
        assert_eq!(application_changes(Some(&paused), &running), ["no longer paused"]);
        assert!(application_changes(Some(&running), &running).is_empty());
        let held = ApplicationRules { is_in_undelete_period: true, ..ApplicationRules::default() };
        assert_eq!(application_changes(Some(&running), &held), ["its deletion waits at the hub, so nothing is synced"]);
        let waiting = ApplicationRules { has_pending_prune: true, ..ApplicationRules::default() };
        assert_eq!(application_changes(Some(&waiting), &running), ["postponed prunes may now run"]);
    }
}

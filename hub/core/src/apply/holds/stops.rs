//! Gives a cluster a new generation for the edits that stop or limit its agent, but change only the agent's rules.
//!
//! Only generations have tags, so a reverted hub could otherwise undo such an edit without noticing.

use std::collections::BTreeSet;

use serde_json::Value;
use windlass_model::resource::{Kind, SETTINGS_CONFIG_MAP};

use crate::{
    app_of_apps,
    applications::is_skipped,
    apply::{Transaction, cluster_modes::changes_mode},
    effect::{Change, ChangeType, Effect},
    feature::Feature,
    state::{ObjectKey, ObjectRecord, State},
};

/// The prefixes of the `argocd-cm` keys that can limit what agents write.
const LIMITING_SETTINGS: [&str; 4] = ["resource.", "application.", "installationID", "globalProjects"];

impl Transaction {
    pub(in crate::apply) fn record_stops(&mut self) {
        if !self.state.has(Feature::Holds) {
            return;
        }
        let state = &self.state;
        let mut changes = self.effects.iter().filter_map(|effect| match effect {
            Effect::Object(change) if change.change == ChangeType::Deleted || !change.is_status_only() => Some(change),
            _ => None,
        });
        let mut clusters: BTreeSet<String> = changes.clone().filter_map(|it| stopped_cluster(state, it)).collect();
        if changes.any(|change| changes_shared_limits(state, change)) {
            let working = state.clusters().filter(|(uid, _)| state.assignments_of(uid).next().is_some());
            clusters.extend(working.map(|(uid, _)| uid.clone()));
        }
        clusters.retain(|it| it != app_of_apps::CLUSTER && !self.desired.contains_key(it));
        for cluster in clusters {
            self.next_generation(&cluster);
        }
    }
}

/// Returns the UID of the cluster whose mode a change toggles, or of one whose Application it pauses or undeletes.
fn stopped_cluster(state: &State, change: &Change) -> Option<String> {
    let (before, after) = (change.previous.as_deref()?, &*change.object);
    match change.kind() {
        Kind::Cluster => changes_mode(change).then(|| after.uid.clone()),
        Kind::Application if (before.deleting && !after.deleting) || (is_skipped(after) && !is_skipped(before)) => {
            state.on_agent(&change.key.name).map(|record| record.cluster.clone())
        }
        _ => None,
    }
}

/// Returns whether a change edits sync windows, service accounts or settings. Through global projects, each of those can
/// concern any cluster.
fn changes_shared_limits(state: &State, change: &Change) -> bool {
    let limits: fn(&ObjectRecord) -> Vec<(String, Value)> = match change.kind() {
        Kind::AppProject => project_limits,
        Kind::ConfigMap
            if change.key == ObjectKey::new(Kind::ConfigMap, state.control_namespace(), SETTINGS_CONFIG_MAP) =>
        {
            limiting_settings
        }
        _ => return false,
    };
    let (before, after) = (change.previous.as_deref(), &*change.object);
    let Some(before) = before.filter(|_| change.change == ChangeType::Modified) else {
        return !limits(after).is_empty();
    };
    // The labels of a project select the global projects whose sync windows it inherits.
    let labels = |record: &ObjectRecord| record.value().pointer("/metadata/labels").cloned();
    limits(before) != limits(after) || (change.kind() == Kind::AppProject && labels(before) != labels(after))
}

fn project_limits(project: &ObjectRecord) -> Vec<(String, Value)> {
    entries(project, "spec", |key| ["syncWindows", "destinationServiceAccounts"].contains(&key))
}

fn limiting_settings(settings: &ObjectRecord) -> Vec<(String, Value)> {
    entries(settings, "data", |key| LIMITING_SETTINGS.iter().any(|prefix| key.starts_with(prefix)))
}

fn entries(object: &ObjectRecord, field: &str, is_selected: fn(&str) -> bool) -> Vec<(String, Value)> {
    let value = object.value();
    let entries = value.get(field).and_then(Value::as_object).into_iter().flatten();
    entries.filter(|(key, _)| is_selected(key)).map(|(key, value)| (key.clone(), value.clone())).collect()
}

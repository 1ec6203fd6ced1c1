//! Updates the dependency records of the clusters that an envelope has changed.

use std::{cell::OnceCell, collections::BTreeSet, sync::Arc};

use windlass_model::{ids::NamespacedName, resource::Kind};
use windlass_protocol::{dependencies::ALLOW_DEPENDANTS_ANNOTATION, message::Receipt};

use crate::{
    app_of_apps,
    apply::Transaction,
    command::Command,
    dependencies::{parents::ParentWaves, refresh},
    effect::Effect,
    feature::Feature,
    state::{ObjectKey, ObjectRecord},
};

impl Transaction {
    /// Runs after a command, before the statuses of Applications are written.
    pub(super) fn settle_dependencies(&mut self, command: &Command) {
        // A new session can create tombstones.
        let has_new_desired_state = self.state.has(Feature::DeletionRecords) && !self.desired.is_empty();
        if !self.state.has(Feature::Dependencies) || (has_only_statuses(command) && !has_new_desired_state) {
            return;
        }
        let (state, changed) = (self.state.clone(), self.changed_applications(command));
        let (clusters, unassigned) = (self.clusters_to_resolve(&changed), OnceCell::new());
        let waves = ParentWaves::default();
        for cluster in &clusters {
            let old = state.dependencies.get(cluster).cloned().unwrap_or_default();
            let new = refresh::records(&state, cluster, &old, &waves, || {
                unassigned.get_or_init(|| refresh::unassigned(&state))
            });
            let new = Arc::new(new);
            if new.is_empty() {
                self.state.dependencies.remove_mut(cluster);
            } else if new != old {
                self.state.dependencies.insert_mut(cluster.clone(), Arc::clone(&new));
            }
            self.clusters_with_new_rules.extend((new != old).then(|| cluster.clone()));
            for name in refresh::outdated_statuses(&self.state, (&old, &new), &changed) {
                self.touched.insert(ObjectKey::application(&name));
                self.dirty_applications.insert(name);
            }
        }
    }

    fn changed_applications(&self, command: &Command) -> BTreeSet<NamespacedName> {
        if matches!(command, Command::RaiseVersion { .. }) {
            return self.state.objects(Kind::Application, None).map(|(key, _)| key.name.clone()).collect();
        }
        let written = self.effects.iter().filter_map(|effect| match effect {
            Effect::Object(change) if change.kind() == Kind::Application => Some(&change.key.name),
            _ => None,
        });
        written.chain(&self.dirty_applications).cloned().collect()
    }

    fn clusters_to_resolve(&self, changed: &BTreeSet<NamespacedName>) -> BTreeSet<String> {
        let state = &self.state;
        let has_records = |cluster: &String| state.dependencies.contains_key(cluster);
        let assigned = changed.iter().filter_map(|name| {
            let cluster = &state.assignment(name)?.cluster;
            let is_dependant =
                || state.object(&ObjectKey::application(name)).is_some_and(|it| !it.depends_on().is_empty());
            (has_records(cluster) || is_dependant()).then_some(cluster)
        });
        // These are the clusters that have gained or lost a tombstone, or were removed.
        let written = self.effects.iter().filter_map(|effect| match effect {
            Effect::Object(change) if change.kind() == Kind::Cluster => Some(&change.object.uid),
            _ => None,
        });
        let others =
            self.desired.keys().chain(&self.dirty_clusters).chain(written).filter(|cluster| has_records(cluster));
        let mut clusters: BTreeSet<String> = assigned.chain(others).cloned().collect();
        let is_permission = |project: &Arc<ObjectRecord>| state.is_annotated(project, ALLOW_DEPENDANTS_ANNOTATION);
        let has_new_permissions = self.effects.iter().any(|effect| {
            matches!(effect, Effect::Object(change) if change.kind() == Kind::AppProject
                && std::iter::once(&change.object).chain(&change.previous).any(is_permission))
        });
        if has_new_permissions {
            clusters.extend(state.dependencies.keys().cloned());
        } else if !changed.is_empty() {
            clusters.extend(refresh::clusters_with_departures(state, changed));
        }
        // A parent or an ApplicationSet may have written the spec of a dependency on any cluster.
        let is_parent =
            |name: &NamespacedName| state.assignment(name).is_some_and(|it| it.cluster == app_of_apps::CLUSTER);
        let is_set =
            |effect: &Effect| matches!(effect, Effect::Object(change) if change.kind() == Kind::ApplicationSet);
        if changed.iter().any(is_parent) || self.effects.iter().any(is_set) {
            clusters.extend(refresh::clusters_awaiting_renders(state).cloned());
        }
        clusters
    }
}

/// Returns whether a command only has sessions and statuses of agents. Those are frequent, and change no dependency.
fn has_only_statuses(command: &Command) -> bool {
    let is_status = |receipt: &Receipt| !matches!(receipt, Receipt::Ended { .. });
    match command {
        Command::Receipts { cluster, receipts, .. } => {
            cluster != app_of_apps::CLUSTER && receipts.iter().all(is_status)
        }
        Command::Batch { receipts, .. } => receipts.iter().flat_map(|batch| &batch.receipts).all(is_status),
        _ => false,
    }
}

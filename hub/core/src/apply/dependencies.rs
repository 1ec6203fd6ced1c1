//! Stores the dependencies that the leader has resolved, and follows the changes that it has not seen yet.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_model::{ids::NamespacedName, resource::Kind};
use windlass_protocol::{
    dependencies::{ALLOW_DEPENDANTS_ANNOTATION, LogPosition},
    message::Receipt,
};

use crate::{
    app_of_apps,
    apply::{Transaction, within_limit},
    command::{Command, Rejection},
    dependencies::{DependencyRecord, parents::ParentWaves, refresh, resolver::DependencyChange, unresolved},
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
        if !self.state.has(Feature::LeaderDependencies) {
            self.resolve_in_version_7(command);
        } else if !matches!(command, Command::Dependencies { .. }) {
            self.await_resolution(&self.changed_applications(command));
        }
    }

    /// Stores the changes whose records have not changed since the leader read them. The leader repeats the others.
    pub(super) fn store_dependencies(&mut self, changes: &[DependencyChange]) -> Result<(), Rejection> {
        within_limit(changes.len())?;
        for DependencyChange { cluster, application, replaces, record } in changes {
            let known = self.state.dependency_record(cluster, application).map(DependencyRecord::digest);
            let object = self.state.object(&ObjectKey::application(application));
            let exists = record.as_ref().is_none_or(|record| object.is_some_and(|object| record.is_of(&object.uid)));
            if known == *replaces && exists {
                let mut record = record.as_deref().cloned();
                let assignment = self.state.assignment(application).filter(|it| it.cluster == *cluster);
                if let Some((record, assignment)) = record.as_mut().zip(assignment) {
                    record.follow(assignment, self.position());
                }
                self.put_dependency_record(cluster, application, record);
            }
        }
        Ok(())
    }

    /// Makes the syncs and deletions wait that the changes of these Applications may have to order.
    fn await_resolution(&mut self, changed: &BTreeSet<NamespacedName>) {
        let (mut edited, mut deleted) = (BTreeSet::new(), BTreeSet::new());
        for effect in &self.effects {
            if let Effect::Object(change) = effect
                && let Some(previous) = change.previous.as_ref().filter(|_| change.kind() == Kind::Application)
            {
                let name = || change.key.name.clone();
                edited.extend((previous.depends_on() != change.object.depends_on()).then(name));
                deleted.extend((change.object.deleting && !previous.deleting).then(name));
            }
        }
        let mut recorded = BTreeMap::<String, BTreeSet<&NamespacedName>>::new();
        for name in changed {
            let Some(assignment) = self.state.assignment(name).cloned() else { continue };
            let record =
                unresolved::after_change(&self.state, (name, &*assignment), edited.contains(name), self.position());
            if record.is_some() {
                self.put_dependency_record(&assignment.cluster, name, record);
                recorded.entry(assignment.cluster.clone()).or_default().insert(name);
            }
        }
        for (cluster, changed) in &recorded {
            unresolved::waiting_for(&self.state, cluster, changed).into_iter().for_each(|it| self.touch_dependant(it));
        }
        // An Application that has its tombstone has no assignment.
        let assigned = deleted.iter().filter_map(|name| Some(&self.state.assignment(name)?.cluster));
        let tombstoned = self.desired.keys().chain(&self.dirty_clusters).filter(|_| !deleted.is_empty());
        for cluster in assigned.chain(tombstoned).cloned().collect::<BTreeSet<String>>() {
            for (name, record) in unresolved::after_deletions(&self.state, &cluster, &deleted) {
                self.put_dependency_record(&cluster, &name, Some(record));
            }
        }
    }

    fn put_dependency_record(&mut self, cluster: &str, name: &NamespacedName, record: Option<DependencyRecord>) {
        let known = self.state.dependency_record(cluster, name);
        if known == record.as_ref() {
            return;
        }
        let is_shown = known.and_then(DependencyRecord::shown) != record.as_ref().and_then(DependencyRecord::shown);
        let mut records = self.state.dependencies.get(cluster).cloned().unwrap_or_default();
        // Without the state's reference, only the first change of an envelope copies the cluster's records.
        self.state.dependencies.remove_mut(cluster);
        match record {
            Some(record) => Arc::make_mut(&mut records).insert(name.clone(), Arc::new(record)),
            None => Arc::make_mut(&mut records).remove(name),
        };
        if !records.is_empty() {
            self.state.dependencies.insert_mut(cluster.to_owned(), records);
        }
        self.clusters_with_new_rules.insert(cluster.to_owned());
        if is_shown && self.state.assignment(name).is_some() {
            self.touch_dependant(name.clone());
        }
    }

    fn touch_dependant(&mut self, name: NamespacedName) {
        self.touched.insert(ObjectKey::application(&name));
        self.dirty_applications.insert(name);
    }

    /// Returns the position of this envelope.
    const fn position(&self) -> LogPosition {
        LogPosition(self.state.meta().applied.saturating_add(1))
    }

    fn resolve_in_version_7(&mut self, command: &Command) {
        let (state, changed) = (self.state.clone(), self.changed_applications(command));
        let (clusters, unassigned) = (self.clusters_to_resolve(&changed), OnceCell::new());
        let waves = ParentWaves::default();
        for cluster in &clusters {
            let old = state.dependencies.get(cluster).cloned().unwrap_or_default();
            let new = refresh::records(&state, cluster, &old, (&waves, self.position()), || {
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
                self.touch_dependant(name);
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

//! Gives an object a new resource version after a change of the status that is computed when it is read.
//!
//! Invariant: what a client sees of an object does not change without a new resource version, except for times and until
//! the next ticks. At the end of each envelope, this module compares the inputs of computed statuses with the state before
//! it, and marks the groups of objects that read them. A tick then raises the versions of the members that have not been
//! written since. A mark too many costs one watch event, so every rule errs on that side.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_ledger::{Rollout, RolloutId, Scope, ScopeId, Stage, Wait};
use windlass_model::{
    ids::{NamespacedName, StateRevision},
    resource::{Kind, SETTINGS_CONFIG_MAP},
};

use super::Transaction;
use crate::{
    app_of_apps,
    command::{Command, ENVELOPE_OBJECTS_MAX, SessionChange},
    effect::{Change, ChangeType, Effect},
    feature::Feature,
    state::{
        ObjectKey, ObjectRecord, State,
        announcements::{StatusGroup, is_waiting},
    },
    status_inputs::StatusInputs,
};

/// The records that an envelope has changed, whether or not it has written their objects.
#[derive(Debug, Default)]
pub(super) struct ChangedRecords {
    pub(super) applications: BTreeSet<NamespacedName>,
    pub(super) scopes: BTreeSet<ScopeId>,
}

impl Transaction {
    /// Runs at the end of an envelope, after all other objects are written.
    pub(super) fn announce_computed_statuses(&mut self, before: &State, command: &Command) {
        if !self.state.has(Feature::WatchedComputedStatuses) {
            return;
        }
        let mut marks = Marks { before, after: &self.state, groups: BTreeSet::new() };
        let has_facts = matches!(command, Command::Batch { sessions, .. }
            if sessions.iter().any(|it| matches!(it, SessionChange::Facts { .. })));
        for effect in &self.effects {
            if let Effect::Object(change) = effect {
                marks.object(change, has_facts);
            }
        }
        self.changed.applications.iter().for_each(|name| marks.application(name));
        self.changed.scopes.iter().for_each(|id| marks.scope(id));
        self.clusters_with_new_rules.iter().for_each(|cluster| marks.dependencies(cluster));
        marks.groups.extend(matches!(command, Command::Deletion { .. }).then_some(StatusGroup::Restrained));
        let (groups, revision) = (marks.groups, Arc::new(before.meta.revision));
        for group in groups {
            self.state.unannounced.insert_mut(group, Arc::clone(&revision));
        }
        if matches!(command, Command::Tick { .. }) && !self.state.unannounced.is_empty() {
            self.raise_marked_versions();
        }
    }

    /// Raises the resource versions of the marked objects of each kind, the oldest first. The others wait for the next tick.
    fn raise_marked_versions(&mut self) {
        let state = self.state.clone();
        let sets: BTreeMap<&str, &ObjectKey> =
            state.objects(Kind::ApplicationSet, None).map(|(key, set)| (set.uid.as_str(), key)).collect();
        let mut due: Vec<((StateRevision, &ObjectKey), &Arc<ObjectRecord>, usize)> = Vec::new();
        for (index, (group, revision)) in state.unannounced.iter().enumerate() {
            let members = state.members_of_group(group, &sets);
            let objects = members.iter().filter_map(|key| state.objects.get_key_value(key));
            let unwritten = objects.filter(|(_, object)| object.revision <= **revision);
            due.extend(unwritten.map(|(key, object)| ((object.revision, key), object, index)));
        }
        due.sort_unstable_by_key(|(order, ..)| *order);
        let (mut counts, mut unfinished) = (BTreeMap::<Kind, usize>::new(), BTreeSet::<usize>::new());
        for marks in due.chunk_by(|left, right| left.0 == right.0) {
            let Some(((_, key), object, _)) = marks.first() else { continue };
            let count = counts.entry(key.kind).or_default();
            *count += 1;
            if *count <= ENVELOPE_OBJECTS_MAX {
                self.raise_resource_version(key, object);
            } else {
                unfinished.extend(marks.iter().map(|(.., group)| *group));
            }
        }
        for (_, group) in state.unannounced.keys().enumerate().filter(|(index, _)| !unfinished.contains(index)) {
            self.state.unannounced.remove_mut(group);
        }
    }
}

/// The groups that one envelope affects.
struct Marks<'a> {
    before: &'a State,
    after: &'a State,
    groups: BTreeSet<StatusGroup>,
}

impl Marks<'_> {
    fn object(&mut self, change: &Change, has_facts: bool) {
        let previous = change.previous.as_deref();
        let is_edit =
            || change.change != ChangeType::Modified || previous.is_none_or(|it| !it.has_head_of(&change.object));
        let is_of_parents = matches!(
            change.kind(),
            Kind::Application | Kind::ApplicationSet | Kind::AppProject | Kind::ConfigMap | Kind::Secret
        );
        if is_of_parents && self.after.cluster(app_of_apps::CLUSTER).is_some() && is_edit() {
            self.groups.insert(StatusGroup::UnsyncedParents);
        }
        match change.kind() {
            Kind::Application => {
                let owners = change.object.owners.iter().chain(previous.into_iter().flat_map(|it| &*it.owners));
                self.groups.extend(owners.cloned().map(StatusGroup::Set));
                if is_edit() {
                    self.edited_application(&change.key.name);
                }
            }
            Kind::Cluster => self.cluster(change, is_edit(), has_facts),
            Kind::Rollout => {
                let Some((id, ..)) = self.after.ledger().find(&change.key.name) else { return };
                self.rollouts_of(id);
                // Conditions suggest commands only for a Rollout that exists.
                self.groups.extend((change.change != ChangeType::Modified).then(|| StatusGroup::WaitingIn(id.clone())));
            }
            Kind::RolloutPolicy | Kind::AppProject => {
                self.groups.extend([StatusGroup::EverySet, StatusGroup::Configured]);
            }
            Kind::ApplicationSet if is_edit() => {
                self.step_coverage();
                self.groups.extend([StatusGroup::Configured, StatusGroup::Restrained]);
            }
            Kind::Namespace if change.object.deleting => self.groups.extend([StatusGroup::Restrained]),
            Kind::ConfigMap if change.key == self.after.control_key(Kind::ConfigMap, SETTINGS_CONFIG_MAP) => {
                self.groups.extend([StatusGroup::Configured]);
            }
            _ => {}
        }
    }

    fn edited_application(&mut self, name: &NamespacedName) {
        self.step_coverage();
        self.application(name);
        // The deletion of a parent takes its children along.
        let is_parent = |state: &State| state.assignment(name).is_some_and(|it| it.cluster == app_of_apps::CLUSTER);
        self.groups.extend((is_parent(self.before) || is_parent(self.after)).then_some(StatusGroup::Restrained));
    }

    /// Marks the readers of an Application's assignment, track and other records.
    fn application(&mut self, name: &NamespacedName) {
        let (before, after, key) = (self.before, self.after, ObjectKey::application(name));
        let [old, new] = [before, after].map(|state| state.assignment(name).map(|it| it.cluster.as_str()));
        if old != new {
            self.step_coverage();
        }
        for cluster in old.into_iter().chain(new).filter(|cluster| after.has_dependency_record(cluster, name)) {
            self.dependencies(cluster);
        }
        if let Some((id, ..)) = after.ledger().track(name) {
            self.groups.insert(StatusGroup::RolloutsOf(id.clone()));
        }
        // A rolled-back parent names its frozen children.
        if before.frozen(name).is_some()
            || after.frozen(name).is_some()
            || before.freezes.unannounced.contains_key(name)
        {
            for parent in app_of_apps::ancestors(after, name) {
                self.groups.extend(after.ledger().track(&parent).map(|(id, ..)| StatusGroup::RolloutsOf(id.clone())));
                self.groups.insert(StatusGroup::Object(ObjectKey::application(&parent)));
            }
        }
        let Some(object) = after.object(&key).filter(|it| it.revision <= before.meta.revision) else { return };
        self.groups.extend(object.owners.iter().cloned().map(StatusGroup::Set));
        let old = application_view(before, name, object);
        if old.is_none() || old != application_view(after, name, object) {
            self.groups.insert(StatusGroup::Object(key));
        }
    }

    fn cluster(&mut self, change: &Change, is_edit: bool, has_facts: bool) {
        let (before, after, uid) = (self.before, self.after, &change.object.uid);
        if !(after.freezes.applications.is_empty() && after.holds.objects.is_empty() && after.deletions.is_empty()) {
            self.groups.insert(StatusGroup::BlockedOnCluster(uid.clone()));
        }
        let [old, new] =
            [before, after].map(|state| state.cluster(uid).map(|it| (it.session, it.key, state.silent(uid).is_some())));
        let is_site = before.air_gap(uid).is_some() || after.air_gap(uid).is_some();
        // Each commit changes the counters of a Cluster twice, and nothing else.
        if old == new && !(is_edit || has_facts || is_site) {
            return;
        }
        if is_edit {
            self.step_coverage();
        }
        if cluster_view(before, &change.key) != cluster_view(after, &change.key) {
            self.groups.insert(StatusGroup::OnCluster(uid.clone()));
        }
        let scopes = after.assignments_of(uid).filter_map(|(name, _)| after.ledger().track(name));
        self.groups.extend(scopes.map(|(id, ..)| StatusGroup::RolloutsOf(id.clone())));
    }

    fn scope(&mut self, id: &ScopeId) {
        self.rollouts_of(id);
        self.groups.insert(StatusGroup::AwaitingPeers);
        let [old, new] = [self.before, self.after].map(|state| state.ledger().scope(id));
        if old.map(gates_view) != new.map(gates_view) {
            self.groups.insert(StatusGroup::WaitingIn(id.clone()));
        }
        if old.map(offers_view) != new.map(offers_view) {
            self.groups.insert(StatusGroup::DeferredIn(id.clone()));
        }
    }

    fn rollouts_of(&mut self, id: &ScopeId) {
        self.groups.insert(StatusGroup::RolloutsOf(id.clone()));
        if id.kind == Kind::ApplicationSet.info().name {
            self.groups.insert(StatusGroup::Object(ObjectKey { kind: Kind::ApplicationSet, name: id.name.clone() }));
        }
    }

    fn dependencies(&mut self, cluster: &str) {
        if self.after.dependencies.contains_key(cluster) {
            self.groups.insert(StatusGroup::BlockedOnCluster(cluster.to_owned()));
        }
    }

    /// Marks the readers of the steps that the Applications of any ApplicationSet fill. The warning about a skipped step
    /// compares them between sets.
    fn step_coverage(&mut self) {
        if self.after.objects(Kind::RolloutPolicy, None).next().is_some() {
            self.groups.insert(StatusGroup::EverySet);
        }
    }
}

/// Returns whether an Application has a condition that any of its records can change.
fn has_open_conditions(state: &State, name: &NamespacedName, inputs: &StatusInputs<'_>) -> bool {
    let is_parent = inputs.assignment.is_some_and(|it| it.cluster == app_of_apps::CLUSTER);
    let cluster = || state.object(&ObjectKey::new(Kind::Cluster, "", inputs.cluster?.name.as_str()));
    inputs.waiting.is_some()
        || inputs.quarantine.is_some()
        || inputs.track.is_some_and(is_waiting)
        || state.is_blocked(name)
        || (is_parent && state.freezes().next().is_some())
        || cluster().is_some_and(|cluster| cluster.lacked_features().contains(&true))
}

/// Returns the inputs of the computed status of an Application, or `None` if it has open conditions.
fn application_view<'a>(
    state: &'a State,
    name: &NamespacedName,
    object: &ObjectRecord,
) -> Option<impl PartialEq + use<'a>> {
    let inputs = state.status_inputs(name, &object.uid);
    if has_open_conditions(state, name, &inputs) {
        return None;
    }
    let assignment =
        inputs.assignment.map(|it| (&it.cluster, &it.policy.permitted, it.receipt.as_ref().map(|it| it.detail)));
    let age = state.on_agent(name).map(|it| it.receipt.as_ref().filter(|_| state.air_gap(&it.cluster).is_some()));
    Some((
        assignment,
        age,
        inputs.unsynced_revision(),
        inputs.track.is_some(),
        state.has_details_of_replaced_agent(name),
    ))
}

/// Returns what the conditions of all its Applications show of a Cluster.
fn cluster_view(state: &State, key: &ObjectKey) -> Option<impl PartialEq + use<>> {
    let object = state.object(key)?;
    let (uid, record) = (object.uid.as_str(), state.cluster(&object.uid)?);
    let absence = state.between_connections(uid).map(|it| (it.last_contact, it.schedule.to_string()));
    let site = state.offline_site(uid).map(|it| (it.report, it.imported_at));
    let version = if state.has(Feature::AgentVersions) { object.agent_version() } else { None };
    Some((record.key.is_none() && record.session.is_none(), absence, site, object.lacked_features(), version))
}

/// Returns what the conditions of waiting Applications show of their scope.
fn gates_view(scope: &Scope) -> impl PartialEq {
    let gate = |(id, rollout): (RolloutId, &Arc<Rollout>)| {
        let awaits_user = matches!(rollout.wait, Wait::Approval | Wait::ManualSync);
        let gate = awaits_user.then_some((rollout.step, rollout.wait == Wait::Approval));
        (id, rollout.is_open(), matches!(rollout.stage, Stage::Undoing(_)), rollout.has_late_members, gate)
    };
    (scope.header().gathering_since.is_some(), scope.pause(), scope.rollouts().map(gate).collect::<Vec<_>>())
}

/// Returns the steps in which each rollout still updates the Applications that return.
fn offers_view(scope: &Scope) -> Vec<Option<usize>> {
    scope.rollouts().map(|(_, rollout)| rollout.offers(0).then_some(rollout.step)).collect()
}

//! The one gate for the deletions that the hub starts on its own: an ApplicationSet that stops generating an
//! Application, and a parent that prunes or recreates an Application or an ApplicationSet.
//!
//! Invariant: such a deletion begins only when every Application that it takes with it is released by a rollout or needs
//! none, and none is frozen or held. The cascade that follows waits for no rollout, and neither does that of a user's
//! deletion.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
};

use windlass_formats::command;
use windlass_hub_core::{
    app_of_apps,
    cluster_modes::observe::ObservedCluster,
    gating::{PolicyIndex, named_by},
    state::{AssignmentRecord, ObjectKey, ObjectRecord, State},
};
use windlass_model::{
    deletion_cause::StepApproval,
    ids::{Digest, NamespacedName},
    manifest,
    postponed::PostponedPrune,
    resource::{GATE_DELETIONS_ANNOTATION, Kind, RESOURCES_FINALIZER},
    status::HealthStatus,
};

/// The annotation with the sync options of one resource.
pub(crate) const SYNC_OPTIONS: &str = "argocd.argoproj.io/sync-options";

/// Decides which deletions must wait for a rollout. Build it once for many objects.
#[derive(Debug)]
pub struct RemovalGate<'a> {
    state: &'a State,
    policies: OnceCell<PolicyIndex>,
    /// The Applications and ApplicationSets that each parent manages.
    children: OnceCell<BTreeMap<&'a NamespacedName, Vec<&'a ObjectKey>>>,
}

/// Whether a deletion also deletes the Applications of an ApplicationSet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dependents {
    Deleted,
    Kept,
}

impl From<&PostponedPrune> for Dependents {
    fn from(prune: &PostponedPrune) -> Self {
        if prune.keeps_dependents { Self::Kept } else { Self::Deleted }
    }
}

impl<'a> RemovalGate<'a> {
    #[must_use]
    pub const fn new(state: &'a State) -> Self {
        Self { state, policies: OnceCell::new(), children: OnceCell::new() }
    }

    /// Returns an Application that keeps the hub from deleting an object now.
    #[must_use]
    pub fn obstacle(&self, key: &ObjectKey, dependents: Dependents) -> Option<NamespacedName> {
        let deleted = self.deleted_with(key, dependents, |_| false).into_iter();
        let mut applications = deleted.filter(|key| key.kind == Kind::Application).map(|key| key.name);
        applications
            .find(|name| self.state.restraint(name).is_some() || (self.is_gated(name) && !self.is_released(name)))
    }

    /// Returns the approval that has released the deletion of an object, or of the first Application that it takes along.
    #[must_use]
    pub fn approval(&self, key: &ObjectKey, dependents: Dependents) -> Option<StepApproval> {
        let deleted = self.deleted_with(key, dependents, |_| false).into_iter();
        deleted.filter(|key| key.kind == Kind::Application).find_map(|key| self.state.removal_approval(&key.name))
    }

    /// Returns an object and the Applications and ApplicationSets that would be deleted with it. An object for which
    /// `stays` is true is left out, together with those that it would take along.
    pub(crate) fn deleted_with(
        &self,
        key: &ObjectKey,
        dependents: Dependents,
        mut stays: impl FnMut(&ObjectKey) -> bool,
    ) -> Vec<ObjectKey> {
        let (mut deleted, mut seen, mut open) = (Vec::new(), BTreeSet::new(), vec![key]);
        let keeps_applications = dependents == Dependents::Kept && key.kind == Kind::ApplicationSet;
        // Tracking annotations can form a cycle.
        while let Some(key) = open.pop() {
            let record = self.state.object(key).filter(|it| !it.deleting && seen.insert(key) && !stays(key));
            let Some(record) = record else { continue };
            if key.kind == Kind::ApplicationSet && !keeps_applications {
                open.extend(self.state.applications_owned_by(&record.uid, &key.name.namespace).map(|(key, _)| key));
            } else if key.kind == Kind::Application {
                open.extend(self.deleted_children(&key.name, record));
            }
            deleted.push(key.clone());
        }
        deleted
    }

    /// Returns whether the deletion of an Application needs a rollout.
    #[must_use]
    pub fn is_gated(&self, application: &NamespacedName) -> bool {
        let (state, key) = (self.state, ObjectKey::application(application));
        let Some(record) = state.object(&key) else { return false };
        // An Application loses its assignment with its cluster, and a deletion in observe mode keeps all resources.
        let is_deployed = state.assignment(application).is_some_and(|it| it.uid == record.uid && has_resources(it));
        if !is_deployed || ObservedCluster::of_application(state, application).is_some() {
            return false;
        }
        let scope = state.ledger().track(application).map(|(_, scope, _)| scope);
        match self.policies.get_or_init(|| PolicyIndex::of(state)).of_application(state, application) {
            Some((owner, Some(policy))) => {
                // An ApplicationSet or Application can add a policy to that of its project.
                let added = [&owner.key, &key].into_iter().filter_map(|key| named_by(key, state.object(key)?));
                std::iter::once(policy).chain(added).any(|policy| self.gates_deletions(policy))
            }
            Some((_, None)) => scope.is_some_and(|scope| scope.controls_removal(application)),
            None => scope.is_some_and(|scope| {
                // A commit that also deletes the project must not take the project's gates away.
                let lacks_project = state.object(&state.control_key(Kind::AppProject, record.project())).is_none();
                lacks_project || scope.pause().is_some() || scope.controls_removal(application)
            }),
        }
    }

    fn is_released(&self, application: &NamespacedName) -> bool {
        let found = self.state.ledger().track(application).zip(self.state.object(&ObjectKey::application(application)));
        found.is_some_and(|((_, scope, _), record)| scope.may_delete(application, &record.uid))
    }

    /// Returns whether a policy applies to deletions. A missing one does, as it blocks all other changes.
    fn gates_deletions(&self, name: NamespacedName) -> bool {
        let policy = self.state.object(&ObjectKey { kind: Kind::RolloutPolicy, name });
        let policy = policy.filter(|record| record.has_annotation(GATE_DELETIONS_ANNOTATION));
        policy.is_none_or(|record| manifest::annotation(&record.value(), GATE_DELETIONS_ANNOTATION) != Some("false"))
    }

    /// Returns the objects of the hub's API that the deletion of a parent deletes.
    pub(crate) fn deleted_children(&self, parent: &NamespacedName, record: &ObjectRecord) -> Vec<&'a ObjectKey> {
        let state = self.state;
        let is_parent = state.assignment(parent).is_some_and(|it| it.cluster == app_of_apps::CLUSTER);
        if !is_parent || !deletes_resources(record) {
            return Vec::new();
        }
        let children = self.children.get_or_init(|| {
            let mut children: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for (key, child) in state.objects(Kind::Application, None).chain(state.objects(Kind::ApplicationSet, None))
            {
                if let Some(parent) = child.parent(state.control_namespace()) {
                    children.entry(parent).or_default().push(key);
                }
            }
            children
        });
        let is_kept = |key: &ObjectKey| {
            let child = state.object(key).filter(|child| child.has_annotation(SYNC_OPTIONS));
            child.is_some_and(|child| manifest::annotation_has(&child.value(), SYNC_OPTIONS, "Delete=false"))
        };
        let above = app_of_apps::lineage(state, parent);
        children
            .get(parent)
            .into_iter()
            .flatten()
            .copied()
            .filter(|key| !is_kept(key) && !above.contains(*key))
            .collect()
    }

    /// Returns a string that changes when a recorded deletion is released, blocked again or dropped, or a freeze ends.
    pub(crate) fn fingerprint(&self) -> String {
        let tracks = self.state.ledger().scopes().flat_map(|(_, scope)| scope.tracks());
        let leaving = tracks.filter(|(_, track)| track.is_leaving());
        let lines = leaving.map(|(name, _)| format!("{name} {}", self.is_released(name)));
        let lines: Vec<String> = lines.chain(self.state.freezes().map(|(id, _)| id.clone())).collect();
        Digest::of(lines.join("\n").as_bytes()).short()
    }
}

/// Returns whether the deletion of an Application by its owner also deletes its resources.
pub(crate) fn deletes_resources(record: &ObjectRecord) -> bool {
    manifest::finalizers(&record.value()).iter().any(|it| it.starts_with(RESOURCES_FINALIZER))
}

/// Returns whether an Application may have resources. One that was never synced can have those of another tool.
fn has_resources(record: &AssignmentRecord) -> bool {
    let is_found = |health: HealthStatus| !matches!(health, HealthStatus::Missing | HealthStatus::Unknown);
    record.released.is_some() || record.receipt.as_ref().is_some_and(|receipt| is_found(receipt.health))
}

/// Returns the reason why a dropped Application still exists, for the ApplicationSet or parent that dropped it.
#[must_use]
pub fn waiting_message(state: &State, application: &NamespacedName, others: usize) -> String {
    let more = if others > 0 { format!(" and {others} more") } else { String::new() };
    if let Some(why) = state.restraint_message(application) {
        format!("the deletion of Application {application}{more} waits: {why}")
    } else if state.ledger().track(application).is_some_and(|(.., track)| track.is_leaving()) {
        format!(
            "the deletion of Application {application}{more} waits for a rollout: run `{}` for details",
            command!("windlass app get {}", application)
        )
    } else {
        format!(
            "keeping Application {application}{more} until a rollout has released its deletion or, if it has moved to \
             another ApplicationSet or parent, until that has taken it over"
        )
    }
}

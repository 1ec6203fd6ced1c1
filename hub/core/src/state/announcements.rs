//! The groups of objects whose computed status may have changed, and that the next ticks give a new resource version.
//!
//! A change is recorded for a group, so that its cost does not depend on the group's size. The members are looked up at the tick.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use windlass_ledger::{MemberState, Outcome, Rollout, Scope, ScopeId, Stage, Track};
use windlass_model::{
    ids::{NamespacedName, StateRevision},
    resource::Kind,
    status::SyncStatus,
};

use super::{ObjectKey, ObjectRecord, State};
use crate::state::agent_feature::AgentFeature;
use crate::{app_of_apps, dependencies::Dependant, feature::Feature};

/// Objects whose computed statuses have a common input.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum StatusGroup {
    Object(ObjectKey),
    /// The ApplicationSet with this UID.
    Set(String),
    EverySet,
    /// All Applications of the cluster with this UID.
    OnCluster(String),
    /// Those of them that are frozen, held, being deleted or waiting for a dependency, and the Rollouts of the latter.
    BlockedOnCluster(String),
    /// All Applications that are frozen, held or being deleted.
    Restrained,
    /// The Applications whose change or deletion waits for a rollout of this scope, and their dependants.
    WaitingIn(ScopeId),
    /// The Applications that a rollout of this scope has passed over until their cluster is reachable.
    DeferredIn(ScopeId),
    /// The Rollouts of this scope whose message can describe more than their own members.
    RolloutsOf(ScopeId),
    /// The Rollouts that wait for a step of another scope.
    AwaitingPeers,
    /// The parents that are not Synced. Their resource lists name the hub objects that they may not take over.
    UnsyncedParents,
    /// The objects whose conditions depend on projects, policies or settings.
    Configured,
}

/// A group in a snapshot. Its members need a resource version above `revision`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Announcement {
    pub(crate) group: StatusGroup,
    pub(crate) revision: StateRevision,
}

impl ObjectRecord {
    /// Returns for each reported feature whether the agent of this Cluster lacks it.
    pub(crate) fn lacked_features(&self) -> [bool; AgentFeature::REPORTED.len()] {
        AgentFeature::REPORTED.map(|feature| self.lacks_agent_feature(feature))
    }
}

impl State {
    /// Returns whether the next tick raises resource versions.
    #[must_use]
    pub fn has_unannounced_statuses(&self) -> bool {
        !self.unannounced.is_empty() || !self.freezes.unannounced.is_empty()
    }

    /// Returns the Applications whose computed status may have changed since their resource version was last raised.
    /// Returns `None` if that applies to any Application.
    #[must_use]
    pub fn unannounced_applications(&self) -> Option<BTreeSet<NamespacedName>> {
        if !self.has(Feature::WatchedComputedStatuses) || !self.freezes.unannounced.is_empty() {
            return None;
        }
        let sets = BTreeMap::new();
        let members = self.unannounced.keys().flat_map(|group| self.members_of_group(group, &sets));
        Some(members.filter(|key| key.kind == Kind::Application).map(|key| key.name).collect())
    }

    /// Returns the members of a group. An object may be listed more than once, and need not exist. `sets` has the
    /// ApplicationSets by UID.
    pub(crate) fn members_of_group(&self, group: &StatusGroup, sets: &BTreeMap<&str, &ObjectKey>) -> Vec<ObjectKey> {
        let scope = |id: &ScopeId| self.ledger().scope(id).into_iter();
        match group {
            StatusGroup::Object(key) => vec![key.clone()],
            StatusGroup::Set(uid) => sets.get(uid.as_str()).copied().into_iter().cloned().collect(),
            StatusGroup::EverySet => self.objects(Kind::ApplicationSet, None).map(|(key, _)| key.clone()).collect(),
            StatusGroup::OnCluster(uid) => self.applications_on(uid).map(ObjectKey::application).collect(),
            StatusGroup::BlockedOnCluster(uid) => self.blocked_on(uid),
            StatusGroup::Restrained => {
                let frozen = self.frozen_applications().map(|(name, _)| ObjectKey::application(name));
                let others = self.holds().map(|(key, _)| key).chain(self.deletions().map(|(_, it)| &it.object));
                frozen.chain(others.filter(|key| key.kind == Kind::Application).cloned()).collect()
            }
            StatusGroup::WaitingIn(id) => scope(id).flat_map(waiting_in).chain(self.dependants_of(id)).collect(),
            StatusGroup::DeferredIn(id) => scope(id).flat_map(deferred_in).collect(),
            StatusGroup::RolloutsOf(id) => scope(id).flat_map(live_rollouts).collect(),
            StatusGroup::AwaitingPeers => {
                let rollouts = self.ledger().scopes().flat_map(|(_, scope)| scope.rollouts());
                let waiting = rollouts.filter(|(_, it)| it.is_open() && it.extension.awaited.is_some());
                waiting.filter_map(|(_, rollout)| rollout_key(rollout)).collect()
            }
            StatusGroup::UnsyncedParents => {
                let parents = self.assignments_of(app_of_apps::CLUSTER);
                let unsynced =
                    parents.filter(|(_, it)| it.receipt.as_ref().is_some_and(|it| it.sync != SyncStatus::Synced));
                unsynced.map(|(name, _)| ObjectKey::application(name)).collect()
            }
            StatusGroup::Configured => self.configured_objects(),
        }
    }

    /// Returns whether an Application has conditions that depend on its cluster, or on other Applications of it.
    pub(crate) fn is_blocked(&self, name: &NamespacedName) -> bool {
        self.frozen(name).is_some()
            || self.is_withheld(name)
            || Dependant::of(self, name).is_some_and(|it| it.has_unstarted_release())
            || self.object(&ObjectKey::application(name)).is_some_and(|it| it.deleting)
    }

    fn applications_on<'a>(&'a self, cluster: &'a str) -> impl Iterator<Item = &'a NamespacedName> + 'a {
        self.assignments_of(cluster).chain(self.endings_of(cluster)).map(|(name, _)| name)
    }

    fn blocked_on(&self, cluster: &str) -> Vec<ObjectKey> {
        let (mut members, mut scopes) = (Vec::new(), BTreeMap::new());
        for name in self.applications_on(cluster).filter(|name| self.is_blocked(name)) {
            members.push(ObjectKey::application(name));
            if let Some((id, scope, _)) = Dependant::of(self, name).and_then(|_| self.ledger().track(name)) {
                scopes.insert(id, scope);
            }
        }
        members.extend(scopes.into_values().flat_map(live_rollouts));
        members
    }

    /// Returns the blocked Applications of the clusters on which a member of a scope takes part in dependencies.
    fn dependants_of(&self, id: &ScopeId) -> Vec<ObjectKey> {
        let scope = self.ledger().scope(id).filter(|_| self.has_dependency_records());
        let clusters = scope.into_iter().flat_map(Scope::tracks).filter_map(|(name, _)| {
            let cluster = self.assignment(name)?.cluster.as_str();
            self.has_dependency_record(cluster, name).then_some(cluster)
        });
        clusters.collect::<BTreeSet<_>>().into_iter().flat_map(|cluster| self.blocked_on(cluster)).collect()
    }

    fn configured_objects(&self) -> Vec<ObjectKey> {
        let mut members = Vec::new();
        for (_, scope) in self.ledger().scopes() {
            let known = members.len();
            members.extend(waiting_in(scope));
            if members.len() > known || scope.rollouts().any(|(_, it)| !it.is_finished()) {
                members.extend(live_rollouts(scope));
            }
        }
        for (_, cluster) in self.objects(Kind::Cluster, None).filter(|(_, it)| it.lacked_features().contains(&true)) {
            members.extend(self.applications_on(&cluster.uid).map(ObjectKey::application));
        }
        members
    }
}

/// Returns whether an Application's change or deletion waits for a rollout.
pub(crate) fn is_waiting(track: &Track) -> bool {
    track.pending().is_some() || track.is_leaving()
}

fn waiting_in(scope: &Scope) -> impl Iterator<Item = ObjectKey> {
    scope.tracks().filter(|(_, track)| is_waiting(track)).map(|(name, _)| ObjectKey::application(name))
}

fn deferred_in(scope: &Scope) -> impl Iterator<Item = ObjectKey> {
    let deferred = scope.tracks().filter(|(name, track)| {
        is_waiting(track) && scope.member(track.last, name).is_some_and(|it| it.state == MemberState::Deferred)
    });
    deferred.map(|(name, _)| ObjectKey::application(name))
}

fn live_rollouts(scope: &Scope) -> impl Iterator<Item = ObjectKey> {
    let live = scope.rollouts().filter(|(id, rollout)| {
        let is_past =
            matches!(rollout.stage, Stage::Ended(Outcome::Succeeded | Outcome::Superseded | Outcome::Retried));
        !is_past || *id == scope.header().newest || rollout.pause.is_some()
    });
    live.filter_map(|(_, rollout)| rollout_key(rollout))
}

fn rollout_key(rollout: &Rollout) -> Option<ObjectKey> {
    Some(ObjectKey { kind: Kind::Rollout, name: rollout.name.clone()? })
}

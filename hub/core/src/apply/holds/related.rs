//! Holds the objects that could change a cluster for a hub that is behind it, although they have no assignment there: the
//! owners of its Applications, and a new Application whose name its agent already runs.

use std::collections::{BTreeMap, BTreeSet};

use windlass_model::{ids::NamespacedName, resource::Kind};

use crate::{
    app_of_apps,
    apply::Transaction,
    command::TargetChange,
    state::{
        ObjectKey, State,
        holds::{AgentReport, HoldCause, Resumption},
    },
};

impl Transaction {
    /// Holds the ApplicationSets and parents above Applications. They could otherwise delete one that has continued.
    pub(super) fn hold_owners(&mut self, applications: &BTreeSet<NamespacedName>) {
        let state = self.state.clone();
        let sets: BTreeMap<&String, &ObjectKey> =
            state.objects(Kind::ApplicationSet, None).map(|(key, set)| (&set.uid, key)).collect();
        let owner_of = |key: &ObjectKey| {
            let record = state.object(key)?;
            let set = record.owners.iter().find_map(|uid| sets.get(uid).copied()).cloned();
            set.or_else(|| record.parent(state.control_namespace()).map(ObjectKey::application))
        };
        let mut children: Vec<ObjectKey> = applications.iter().map(ObjectKey::application).collect();
        let mut visited: BTreeSet<ObjectKey> = children.iter().cloned().collect();
        while let Some(child) = children.pop() {
            let Some(owner) = owner_of(&child).filter(|owner| visited.insert(owner.clone())) else { continue };
            if state.hold(&owner).is_none() {
                self.begin_hold(&owner, HoldCause::UnknownHistory);
                if let Some(share) = state.on_agent(&owner.name).filter(|_| owner.kind == Kind::Application) {
                    self.await_releases(&share.cluster);
                }
            }
            children.push(owner);
        }
    }

    /// Holds an Application before its first assignment, if its agent has, or may have, one of that name from a lost
    /// history. The new Application would take over those resources, possibly with a template from the backup.
    pub(in crate::apply) fn hold_namesake(&mut self, change: &TargetChange) {
        let (state, name) = (&self.state, &change.application);
        let Some(cluster) = change.cluster.as_deref() else { return };
        let is_new = state.assignment(name).is_none_or(|it| it.uid != change.uid) && !state.is_withheld(name);
        let Some(record) = state.cluster(cluster).filter(|_| is_new && cluster != app_of_apps::CLUSTER) else { return };
        let cause = match state.cluster_history(cluster).filter(|history| history.was_held && history.full_since.0 > 0)
        {
            Some(history) => {
                // An agent reports the Applications that the hub lacks once it has the full state.
                let is_behind = record.key.is_some() && record.acknowledged < history.full_since;
                ((history.is_unlisted && is_behind) || record.orphaned.contains_key(name))
                    .then_some(HoldCause::Namesake)
            }
            // The cluster may have joined after the backup. Its agent then enrols again, and forgets what it ran.
            None => held_sibling_cause(state, name),
        };
        if let Some(cause) = cause {
            self.begin_hold(&ObjectKey::application(name), cause);
            self.await_releases(cluster);
        }
    }

    /// Records that an agent does not have an Application. That ends a hold that only protected a possible namesake.
    pub(super) fn note_absent(&mut self, application: &NamespacedName) {
        self.edit_hold(application, |hold| hold.agent = AgentReport::Absent);
        let object = ObjectKey::application(application);
        let hold = self.state.hold(&object).filter(|hold| hold.cause == HoldCause::Namesake);
        if let Some(uid) = hold.map(|hold| hold.uid.clone()) {
            self.resume_held(&Resumption { object, uid, confirms_deletion: false, has_manifests: false });
        }
    }

    fn await_releases(&mut self, cluster: &str) {
        self.edit_history(cluster, |history| (history.was_held, history.is_unlisted) = (true, true));
        self.clusters_with_new_rules.insert(cluster.to_owned());
    }
}

/// Returns the cause of a hold in an Application's ApplicationSet that is not explained by a silent agent. The set's
/// template may then be older than the clusters.
fn held_sibling_cause(state: &State, application: &NamespacedName) -> Option<HoldCause> {
    let object = state.object(&ObjectKey::application(application)).filter(|it| !it.owners.is_empty())?;
    let mut reported = state.holds().filter(|(_, hold)| hold.cause == HoldCause::Restore && hold.running().is_some());
    reported
        .any(|(key, _)| state.object(key).is_some_and(|it| it.owners == object.owners))
        .then_some(HoldCause::Restore)
}

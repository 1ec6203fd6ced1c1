//! Commands for app-of-apps Applications, which the hub syncs itself. They store the sync progress for the next leader,
//! and the subset of resources that an agent deploys.

use std::sync::Arc;

use serde_json::Value;
use windlass_model::{
    ids::{Incarnation, NamespacedName},
    resource::{IN_CLUSTER_NAME, IN_CLUSTER_SERVER, Kind},
};
use windlass_protocol::message::{AssignmentPolicy, AssignmentReceipt, BundleRef, Cascade, Operation, Tombstone};

use crate::{
    app_of_apps::{self, ParentRecord, PartRelease, PartUpdate, WaveState},
    apply::Transaction,
    command::{Rejection, TargetChange},
    effect::Effect,
    feature::Feature,
    state::{AssignmentRecord, ClusterRecord, ObjectKey, ObjectRecord, is_proven},
};

/// The maximum size of an Application's saved sync progress, which can include an inventory of thousands of resources.
const RESUME_BYTES_MAX: usize = 768 * 1024;

impl Transaction {
    /// Creates the cluster record that represents the hub itself, when the first Application is assigned to the hub.
    pub(in crate::apply) fn ensure_hub_cluster(&mut self, cluster: &str) {
        if cluster == app_of_apps::CLUSTER && self.state.cluster(cluster).is_none() {
            self.state.insert_cluster(cluster.to_owned(), ClusterRecord::default());
        }
    }

    pub(in crate::apply) fn keep_parent(
        &mut self,
        application: &NamespacedName,
        uid: &str,
        incarnation: Incarnation,
        resume: &str,
    ) -> Result<(), Rejection> {
        let size = resume.len();
        if size > RESUME_BYTES_MAX {
            return Err(Rejection::Invalid(format!("a resume point of {size} bytes; the limit is {RESUME_BYTES_MAX}")));
        }
        let record = self.own_record(application, uid, incarnation)?;
        self.put_parent(application, ParentRecord { resume: resume.to_owned(), ..record });
        Ok(())
    }

    pub(in crate::apply) fn assign_part(
        &mut self,
        application: &NamespacedName,
        uid: &str,
        incarnation: Incarnation,
        (cluster, bundle, policy): (&str, &BundleRef, &AssignmentPolicy),
    ) -> Result<(), Rejection> {
        let record = self.own_record(application, uid, incarnation)?;
        let whole = self.whole_assignment(application, uid, cluster)?;
        let known = record.part.filter(|part| part.cluster == cluster);
        let before = known.as_ref().and_then(|part| part.released.clone());
        let ordinal = known.as_ref().map_or(whole.ordinal, |part| part.ordinal).next();
        let used = known.as_ref().filter(|_| self.state.has(Feature::ParentSettings)).map(|part| part.last_operation);
        let part = AssignmentRecord {
            last_operation: whole.last_operation.max(used.unwrap_or_default()),
            cluster: cluster.to_owned(),
            target: Some(bundle.clone()),
            released: Some(bundle.clone()),
            last_good: before,
            ordinal,
            policy: policy.clone().into(),
            operation: None,
            changed_at: self.next_generation(cluster),
            receipt: known.and_then(|part| part.receipt),
            rollout: None,
            ..(*whole).clone()
        };
        self.end_withholding(application, &part);
        self.put_parent(application, ParentRecord { part: Some(part), ..record });
        Ok(())
    }

    /// Releases a wave together with its operation, so that the agent never has only one of them.
    fn release_part(&mut self, update: &PartUpdate, release: &PartRelease) -> Result<(), Rejection> {
        let PartUpdate { application, uid, incarnation, cluster, target, policy, .. } = update;
        let whole = self.whole_assignment(application, uid, cluster)?;
        if whole.operation.as_ref().is_some_and(|asked| asked.terminate && asked.id > release.seen) {
            return Err(Rejection::Precondition(format!("the sync of {application} was terminated")));
        }
        self.assign_part(application, uid, *incarnation, (cluster.as_str(), target, policy))?;
        if let Some(operation) = &release.operation {
            self.operate_part(application, operation);
        }
        Ok(())
    }

    /// If `operation` terminates a parent's sync, passes it on to an agent that has not applied its wave.
    pub(in crate::apply) fn terminate_part(&mut self, application: &NamespacedName, uid: &str, operation: &Operation) {
        if !operation.terminate || !self.state.has(Feature::ParentSettings) {
            return;
        }
        let part = self.state.parent(application).filter(|record| record.uid == uid).and_then(|it| it.part.as_ref());
        if part.is_some_and(|part| part.released.is_some() && part.wave_state(false) != WaveState::Applied) {
            self.operate_part(application, operation);
        }
    }

    /// Gives a part an operation. Each wave needs its own ID, so a part counts separately, but never below its parent.
    fn operate_part(&mut self, application: &NamespacedName, operation: &Operation) {
        let Some(record) = self.state.parent(application).cloned() else { return };
        let Some(mut part) = record.part.clone() else { return };
        part.last_operation = part.last_operation.next().max(operation.id);
        part.operation = Some(Box::new(Operation { id: part.last_operation, ..operation.clone() }));
        if operation.terminate {
            // An agent that has not started the wave would start it automatically.
            part.policy_mut().automated = None;
            // An idle agent does not report a termination, but it does report a new ordinal.
            part.ordinal = part.ordinal.next();
        }
        part.changed_at = self.next_generation(&part.cluster);
        self.put_parent(application, ParentRecord { part: Some(part), ..(*record).clone() });
    }

    /// Unless the update is a release, keeps the part's release and ordinal, so that the agent's reports still describe it.
    pub(in crate::apply) fn follow_part(&mut self, update: &PartUpdate) -> Result<(), Rejection> {
        let PartUpdate { application, uid, incarnation, cluster, target, policy, release } = update;
        if let Some(release) = release {
            return self.release_part(update, release);
        }
        let record = self.own_record(application, uid, *incarnation)?;
        let whole = self.whole_assignment(application, uid, cluster)?;
        let mut part = record.part.clone().unwrap_or_else(|| AssignmentRecord {
            cluster: cluster.clone(),
            released: None,
            last_good: None,
            operation: None,
            receipt: None,
            rollout: None,
            ..(*whole).clone()
        });
        if part.cluster != *cluster {
            return Err(Rejection::Precondition(format!("another cluster has the resources of {application}")));
        }
        if part.released.is_none() {
            part.namespace.clone_from(&whole.namespace);
        }
        (part.target, part.policy) = (Some(target.clone()), policy.clone().into());
        if part.is_part_terminated() {
            part.policy_mut().automated = None;
        }
        part.changed_at = self.next_generation(cluster);
        self.put_parent(application, ParentRecord { part: Some(part), ..record });
        Ok(())
    }

    /// Returns the assignment of a parent whose share goes to the cluster with the UID `cluster`.
    fn whole_assignment(
        &self,
        application: &NamespacedName,
        uid: &str,
        cluster: &str,
    ) -> Result<Arc<AssignmentRecord>, Rejection> {
        let whole = self.state.assignment(application).filter(|whole| whole.uid == uid).cloned();
        let whole = whole.ok_or_else(|| Rejection::Precondition(format!("{application} is not assigned any more")))?;
        if self.state.cluster(cluster).is_none() {
            return Err(Rejection::Precondition(format!("cluster {cluster} is not registered")));
        }
        Ok(whole)
    }

    /// Returns the record of an Application that the hub is syncing or deleting. Rejects the command if it comes from a
    /// former leader.
    fn own_record(
        &self,
        application: &NamespacedName,
        uid: &str,
        incarnation: Incarnation,
    ) -> Result<ParentRecord, Rejection> {
        let gone = || Rejection::Precondition(format!("the hub does not sync {application} ({uid}) any more"));
        let hub = self.state.cluster(app_of_apps::CLUSTER).ok_or_else(gone)?;
        if incarnation < hub.incarnation {
            return Err(Rejection::Precondition("another hub leads and syncs now".to_owned()));
        }
        let assigned = self.state.assignment(application);
        let assigned = assigned.is_some_and(|record| record.uid == uid && record.cluster == app_of_apps::CLUSTER);
        let ends = |tombstone: &Tombstone| tombstone.application == *application && tombstone.uid == uid;
        if !assigned && !hub.tombstones.values().any(ends) {
            return Err(gone());
        }
        let known = self.state.parent(application).filter(|record| record.uid == uid);
        Ok(known.map_or_else(
            || ParentRecord { uid: uid.to_owned(), ..ParentRecord::default() },
            |record| (**record).clone(),
        ))
    }

    pub(in crate::apply) fn put_parent(&mut self, application: &NamespacedName, record: ParentRecord) {
        self.state.parents.insert_mut(application.clone(), Arc::new(record));
    }

    /// Returns whether `record` assigns the Application in `change` to the `in-cluster` destination.
    pub(in crate::apply) fn is_in_cluster(&self, change: &TargetChange, record: &AssignmentRecord) -> bool {
        let Some(cluster) = self.state.cluster(&record.cluster).filter(|_| record.uid == change.uid) else {
            return false;
        };
        let object = self.state.object(&ObjectKey::new(Kind::Cluster, "", cluster.name.as_str()));
        let claims = |object: &Arc<ObjectRecord>| {
            let value = object.value();
            let servers = value.pointer("/spec/servers").and_then(Value::as_array).into_iter().flatten();
            servers.filter_map(Value::as_str).any(|server| server.trim_end_matches('/') == IN_CLUSTER_SERVER)
        };
        cluster.name == IN_CLUSTER_NAME || object.is_some_and(claims)
    }

    /// Moves an assignment from the `in-cluster` agent to the hub. The agent keeps its resources until it gets a new
    /// bundle for them.
    pub(in crate::apply) fn take_over(&mut self, application: &NamespacedName, record: &AssignmentRecord) {
        self.supersede_member(application, record);
        self.state.remove_assignment(application);
        let part = AssignmentRecord { rollout: None, ..record.clone() };
        self.put_parent(application, ParentRecord { uid: record.uid.clone(), resume: String::new(), part: Some(part) });
    }

    /// Ends the agent's share of an app-of-apps Application, when the Application's own assignment ends.
    pub(in crate::apply) fn end_part(&mut self, application: &NamespacedName, cascade: Cascade) {
        let Some(record) = self.state.parent(application).cloned() else { return };
        let Some(part) = &record.part else { return };
        self.add_tombstone(application, part, cascade);
        self.put_parent(application, ParentRecord { part: None, ..(*record).clone() });
    }

    /// Drops the agent's share of an app-of-apps Application, because the agent's cluster was removed.
    pub(in crate::apply) fn forget_part(&mut self, application: &NamespacedName) {
        if let Some(record) = self.state.parent(application).cloned() {
            self.put_parent(application, ParentRecord { part: None, ..(*record).clone() });
        }
    }

    /// Stores a status report about the resources that an agent deploys for an app-of-apps Application.
    pub(in crate::apply) fn part_receipt(&mut self, cluster: &str, receipt: &AssignmentReceipt) {
        let application = &receipt.application;
        let Some(record) = self.state.parent(application).cloned() else { return };
        let Some(mut part) = record.part.clone().filter(|part| part.cluster == cluster && part.uid == receipt.uid)
        else {
            return;
        };
        if receipt.ordinal > part.ordinal && !self.state.is_withheld(application) {
            return;
        }
        if is_proven(self.state.meta.version, &part, receipt) {
            part.last_good.clone_from(&part.released);
        }
        part.receipt = Some(receipt.clone());
        if self.state.has(Feature::ParentSettings) {
            // Clear the request, or an agent that lost its local state would run it again.
            let is_over = part.has_ended();
            let is_applied = part.wave_state(false) == WaveState::Applied;
            part.operation.take_if(|asked| is_over || (asked.terminate && is_applied));
        }
        self.put_parent(application, ParentRecord { part: Some(part), ..(*record).clone() });
        let (cluster, application) = (app_of_apps::CLUSTER.to_owned(), application.clone());
        self.effects.push(Effect::Refresh { cluster, application, hard: false });
    }
}

//! Creates, updates and ends assignments, which define what each cluster should run.
//!
//! An agent never treats a missing assignment as a deletion. Only a tombstone, created here, ends an assignment on its
//! cluster.

use std::sync::Arc;

use serde_json::Value;
use windlass_formats::json;
use windlass_model::{
    ids::{Generation, NamespacedName, OperationId, Ordinal},
    manifest,
    resource::{Kind, RESOURCES_FINALIZER, RESOURCES_FINALIZER_FOREGROUND, RolloutCause},
};
use windlass_protocol::message::{Cascade, Tombstone};

use crate::{
    app_of_apps,
    applications::{has_no_status, is_skipped},
    apply::{Transaction, objects::drop_resource_finalizers, statuses::partial_status, within_limit},
    cluster_modes::observe::ObservedCluster,
    command::{Rejection, TargetChange},
    feature::Feature,
    legacy::MemberEvent,
    state::{ApplicationBasis, AssignmentRecord, ClusterRecord, ObjectKey, ObjectRecord, PartialStatus, StatusBasis},
    status::{self, DeletingAgent, operation::OperationUpdate},
};

/// The maximum number of Applications on one cluster. An agent keeps all of its assignments in memory.
pub const ASSIGNMENTS_PER_CLUSTER_MAX: usize = 1_000;

/// An updated assignment that has not been stored yet.
pub(in crate::apply) struct AssignmentDraft {
    before: Option<Arc<AssignmentRecord>>,
    pub(in crate::apply) record: AssignmentRecord,
    /// Whether the digest of the target has changed.
    pub(in crate::apply) is_new: bool,
}

impl Transaction {
    pub(in crate::apply) fn targets(
        &mut self,
        rollout: &NamespacedName,
        rollout_uid: &str,
        owner: &ObjectKey,
        cause: RolloutCause,
        changes: &[TargetChange],
    ) -> Result<(), Rejection> {
        within_limit(changes.len())?;
        let mut members = Vec::new();
        for change in changes {
            let key = ObjectKey::new(
                Kind::Application,
                change.application.namespace.as_str(),
                change.application.name.as_str(),
            );
            // The planner may have read an older state, so ignore changes for an Application that was recreated or is
            // being deleted.
            let current = self.state.object(&key).is_some_and(|record| record.uid == change.uid && !record.deleting);
            if !current {
                continue;
            }
            self.hold_namesake(change);
            self.follow_cluster_freezes(&change.application, change.cluster.as_deref());
            match (self.target(change)?, self.state.restraint(&change.application)) {
                (false, _) => {}
                (true, None) => members.push(change.application.clone()),
                (true, Some(_)) => self.postpone_change(&change.application, true, None),
            }
            self.note_conditions(change);
            self.dirty_applications.insert(change.application.clone());
        }
        if !members.is_empty() {
            self.begin_rollout(rollout, rollout_uid, owner, cause, &members)?;
        }
        Ok(())
    }

    /// Stores the planner's result for one Application, and returns whether the target digest changed.
    fn target(&mut self, change: &TargetChange) -> Result<bool, Rejection> {
        let Some(draft) = self.draft(change)? else { return Ok(false) };
        let is_new = draft.is_new;
        self.keep_draft(&change.application, draft);
        Ok(is_new)
    }

    /// Returns the assignment with the planner's change applied, or `None` if the destination is not a registered
    /// cluster.
    pub(in crate::apply) fn draft(&mut self, change: &TargetChange) -> Result<Option<AssignmentDraft>, Rejection> {
        let Some(cluster) = &change.cluster else { return Ok(None) };
        self.ensure_hub_cluster(cluster);
        if self.state.cluster(cluster).is_none() {
            return Ok(None);
        }
        let known = self.state.assignment(&change.application).cloned();
        let moved = known.as_ref().is_some_and(|record| record.cluster != *cluster || record.uid != change.uid);
        match &known {
            Some(record) if moved && cluster == app_of_apps::CLUSTER && self.is_in_cluster(change, record) => {
                self.take_over(&change.application, record);
            }
            // As in Argo CD, resources on the previous destination are orphaned, not deleted.
            Some(_) if moved => self.end_assignment(&change.application, Cascade::Orphan),
            _ => {}
        }
        let earlier = known.iter().filter(|it| it.uid == change.uid).flat_map(|it| it.left_behind.clone());
        let left_behind = earlier.filter(|(former, _)| former != cluster).collect();
        let before = known.filter(|_| !moved);
        let mut record = if let Some(record) = &before {
            (**record).clone()
        } else {
            let count = self.state.count_assignments(cluster);
            if count >= ASSIGNMENTS_PER_CLUSTER_MAX {
                return Err(Rejection::Forbidden(format!(
                    "cluster {cluster} has {count} assignments; the limit is {ASSIGNMENTS_PER_CLUSTER_MAX}"
                )));
            }
            AssignmentRecord { left_behind, ..new_assignment(change, cluster) }
        };
        let approval = record.policy.prune_approval.clone();
        if *record.policy != change.policy {
            record.policy = change.policy.clone().into();
        }
        record.marks = record.marks.or_else(|| change.notes.marks.clone().map(Into::into));
        record.namespace.clone_from(&change.namespace);
        record.tracking_name.clone_from(&change.tracking_name);
        // If a later commit renders the same bundle, the target keeps the revision that first produced it.
        let new_digest = change.target.as_ref().map(|bundle| bundle.digest);
        let is_new = new_digest.is_some() && new_digest != record.target.as_ref().map(|bundle| bundle.digest);
        if is_new {
            record.target.clone_from(&change.target);
        } else if record.policy.prune_approval != approval {
            // A prune approval applies to one target only. A new target needs its own approval.
            record.policy_mut().prune_approval = approval;
        }
        Ok(Some(AssignmentDraft { before, record, is_new }))
    }

    pub(in crate::apply) fn keep_draft(&mut self, application: &NamespacedName, draft: AssignmentDraft) {
        if draft.is_new {
            // The new target now identifies the newest commit.
            self.state.tried.remove_mut(application);
            let before = draft.before.as_ref().and_then(|before| before.target.as_ref());
            if !self.legacy_carry_over(application, before, &draft.record) {
                self.forget_quarantine(&ObjectKey::application(application));
            }
            self.update_rendering(application, &draft.record);
        }
        if draft.before.as_deref() != Some(&draft.record) {
            self.put_assignment(application, draft.record);
        }
        if draft.before.is_none() {
            // The counters of a new assignment start again.
            self.freeze_current_release(application);
            self.legacy_member(application, MemberEvent::Returned);
        }
    }

    /// Returns whether a cluster has no room for another Application.
    pub(in crate::apply) fn is_full(&self, cluster: &str) -> bool {
        self.state.count_assignments(cluster) >= ASSIGNMENTS_PER_CLUSTER_MAX
    }

    /// Stores an assignment and notifies its agent.
    pub(crate) fn put_assignment(&mut self, application: &NamespacedName, mut record: AssignmentRecord) {
        let cluster = record.cluster.clone();
        record.changed_at = self.next_generation(&cluster);
        self.end_withholding(application, &record);
        self.state.insert_assignment(application.clone(), record);
        self.dirty_applications.insert(application.clone());
    }

    /// Stores an assignment without notifying its agent.
    pub(in crate::apply) fn keep_assignment(&mut self, application: &NamespacedName, record: AssignmentRecord) {
        self.state.insert_assignment(application.clone(), record);
        self.dirty_applications.insert(application.clone());
    }

    /// Marks the agent that deploys an Application, or part of it, as needing updated rules.
    pub(crate) fn mark_rules_changed(&mut self, application: &NamespacedName) {
        self.clusters_with_new_rules.extend(self.state.on_agent(application).map(|record| record.cluster.clone()));
    }

    pub(in crate::apply) fn next_generation(&mut self, cluster: &str) -> Generation {
        let Some(record) = self.state.cluster(cluster).cloned() else { return Generation::ZERO };
        let mut record = (*record).clone();
        record.generation = record.generation.next();
        let generation = record.generation;
        self.put_cluster(cluster, record);
        self.desired.insert(cluster.to_owned(), generation);
        generation
    }

    /// Removes an assignment and creates a tombstone, which instructs the agent to delete or orphan the resources.
    pub(in crate::apply) fn end_assignment(&mut self, application: &NamespacedName, cascade: Cascade) {
        let Some(record) = self.state.assignment(application).cloned() else { return };
        self.state.remove_assignment(application);
        self.legacy_member(application, MemberEvent::Dequeued);
        self.remove_member(application, &record);
        self.add_tombstone(application, &record, cascade);
        self.end_part(application, cascade);
    }

    /// Returns whether the cluster with this UID is in observe mode.
    pub(in crate::apply) fn is_observed(&self, cluster: &str) -> bool {
        self.state.has(Feature::ObserveMode) && ObservedCluster::with_uid(&self.state, cluster).is_some()
    }

    pub(in crate::apply) fn add_tombstone(
        &mut self,
        application: &NamespacedName,
        record: &AssignmentRecord,
        cascade: Cascade,
    ) {
        // The hub decides this, because observe mode can end before the agent receives the tombstone.
        let observed = self.state.deletion(&record.uid).and_then(|it| it.observed_cluster.as_ref());
        let is_kept = self.is_observed(&record.cluster) || observed == Some(&record.cluster);
        let cascade = if is_kept { Cascade::Orphan } else { cascade };
        let generation = self.next_generation(&record.cluster);
        if let Some(cluster) = self.state.cluster(&record.cluster).cloned() {
            let mut cluster = (*cluster).clone();
            let tombstone = Tombstone { application: application.clone(), uid: record.uid.clone(), cascade };
            cluster.tombstones.insert(generation, tombstone);
            self.put_cluster(&record.cluster, cluster);
            // Keep the assignment, so that an agent that loses its local state still knows the hooks and the protected
            // resources.
            if self.state.has(Feature::Endings) && cascade != Cascade::Orphan && record.cluster != app_of_apps::CLUSTER
            {
                let key = (record.cluster.clone(), application.clone());
                self.state.endings.insert_mut(key, Arc::new(record.clone()));
            }
        }
    }

    /// Removes the records of an Application whose object has been deleted.
    pub(in crate::apply) fn forget_application(&mut self, application: &NamespacedName, uid: &str) {
        self.state.tried.remove_mut(application);
        self.state.replaced.remove_mut(application);
        self.state.renderings.remove_mut(application);
        self.state.plugin_runs.remove_mut(application);
        self.state.specs.remove_mut(application);
        self.state.holds.unreleased.remove_mut(application);
        self.state.deletions.remove_mut(uid);
        self.forget_quarantine(&ObjectKey::application(application));
        if self.state.assignment(application).is_some_and(|record| record.uid == uid) {
            self.end_assignment(application, Cascade::Orphan);
        }
        if self.state.has(Feature::GivenUpEnds) {
            self.orphan_pending_deletion(application, uid);
        }
    }

    /// Changes a pending cascading deletion so that it orphans the remaining resources. This happens when a user
    /// removes the finalizer or deletes again with `--cascade=orphan`.
    fn orphan_pending_deletion(&mut self, application: &NamespacedName, uid: &str) {
        let is_left = |tombstone: &Tombstone| {
            tombstone.uid == uid && tombstone.application == *application && tombstone.cascade != Cascade::Orphan
        };
        let clusters = self.state.clusters_deleting(application);
        let waiting = clusters.filter(|(_, record)| record.tombstones.values().any(is_left));
        let waiting: Vec<String> = waiting.map(|(cluster, _)| cluster.clone()).collect();
        for cluster in waiting {
            self.forget_ending(&cluster, application, uid);
            let generation = self.next_generation(&cluster);
            let Some(record) = self.state.cluster(&cluster).cloned() else { continue };
            let mut record = (*record).clone();
            if let Some((sent, _)) = record.tombstones.iter().find(|(_, tombstone)| is_left(tombstone)) {
                self.note_recalled_deletion(&cluster, *sent, generation);
            }
            record.tombstones.retain(|_, tombstone| !is_left(tombstone));
            let (application, uid) = (application.clone(), uid.to_owned());
            record.tombstones.insert(generation, Tombstone { application, uid, cascade: Cascade::Orphan });
            self.put_cluster(&cluster, record);
        }
    }

    /// Drops the copy of an assignment that was kept while a cluster deleted the Application's resources.
    pub(in crate::apply) fn forget_ending(&mut self, cluster: &str, application: &NamespacedName, uid: &str) {
        let key = (cluster.to_owned(), application.clone());
        if self.state.endings.get(&key).is_some_and(|record| record.uid == uid) {
            self.state.endings.remove_mut(&key);
        }
    }

    fn note_conditions(&mut self, change: &TargetChange) {
        let now = self.wall.rfc3339();
        let version = self.state.meta.version;
        let assignment = self.state.assignment(&change.application).cloned();
        self.edit_status(&ObjectKey::application(&change.application), |value| {
            status::apply_planned_change(value, change, assignment.as_deref(), version, &now)
        });
    }

    /// Recomputes the status of an Application, and completes its deletion once no cluster has resources left to
    /// delete.
    pub(in crate::apply) fn settle_application(&mut self, application: &NamespacedName) {
        let key = ObjectKey::application(application);
        let Some(record) = self.state.object(&key).cloned() else { return };
        if !record.deleting {
            if self.has_client_status(application, &record) {
                return;
            }
            return self.settle_status(&key, &record);
        }
        let mut value = record.value();
        let is_held = self.is_held(&value);
        if is_held && !self.state.has(Feature::WholeHeldStatus) {
            status::set_undelete_hold(&mut value, self.held_for(application), &self.wall.rfc3339());
        } else if !is_held && self.is_deletion_frozen(application) {
            // The agent keeps running the Application, and the deletion does not wait for a connection.
            let status = self.current_status(application, &record).0.to_text();
            json::set(&mut value, &["status"], serde_json::from_str(&status).unwrap_or_default());
            status::deletion(&mut value, DeletingAgent::Connected, &self.wall.rfc3339());
        } else if !is_held {
            let Some(agent) = self.deleting_agent(application, &record.uid) else {
                drop_resource_finalizers(&mut value);
                if manifest::finalizers(&value).is_empty() {
                    self.remove(&key);
                    self.state.deletions.remove_mut(&record.uid);
                } else {
                    self.put(&key, value, record.sealed.clone());
                }
                return;
            };
            status::deletion(&mut value, agent, &self.wall.rfc3339());
            if agent != DeletingAgent::Connected && self.state.has(Feature::UnknownWhileAway) {
                status::unknown(&mut value);
            }
        } else {
            let status = self.current_status(application, &record).0.to_text();
            json::set(&mut value, &["status"], serde_json::from_str(&status).unwrap_or_default());
            status::set_undelete_hold(&mut value, self.held_for(application), &self.wall.rfc3339());
        }
        self.put(&key, value, record.sealed.clone());
    }

    /// Stores the current status of an Application. It is rebuilt only if something that it shows may have changed.
    fn settle_status(&mut self, key: &ObjectKey, record: &Arc<ObjectRecord>) {
        let has_news = self.planned.contains_key(&key.name) || self.reported.contains_key(&key.name);
        if !has_news
            && let Some(StatusBasis::Application(known)) = record.status_basis()
            && *known == status::basis(&self.state.status_inputs(&key.name, &record.uid))
            && let Some(text) = record.status_text()
        {
            return self.put_status_text(key, record, text, Some(StatusBasis::Application(known.clone())));
        }
        let (rebuilt, basis) = self.current_status(&key.name, record);
        let basis = status::follows_from(&rebuilt.value, &basis).then_some(StatusBasis::Application(basis));
        self.put_status_text(key, record, &rebuilt.to_text(), basis);
    }

    /// Returns whether an Application has `skip-reconcile`, was never deployed, and has a status already. The hub only
    /// initializes such a status. Another controller may have written it after the planner read the Application.
    fn has_client_status(&self, application: &NamespacedName, record: &ObjectRecord) -> bool {
        self.state.has(Feature::ClientStatuses)
            && self.state.assignment(application).is_none()
            && is_skipped(record)
            && !has_no_status(record.value().get("status"))
    }

    /// Returns an Application's status with the planner's results and the agent's reports of this envelope, and its basis.
    fn current_status<'a>(
        &mut self,
        application: &NamespacedName,
        record: &'a ObjectRecord,
    ) -> (PartialStatus<'a>, ApplicationBasis) {
        let mut reported = self.reported.remove(application).unwrap_or_default();
        let is_answer = |one: &OperationUpdate| one.report.id.is_some() && one.report.phase.is_final();
        // An air-gapped site reports all its syncs at once, and none of them again.
        let is_site = self.state.has(Feature::SiteDeliveries)
            && self.state.assignment(application).is_some_and(|it| self.state.offline_site(&it.cluster).is_some());
        let truncates = self.state.has(Feature::ShownOperations) && !is_site;
        if let Some(last) = reported.iter().rposition(is_answer).filter(|_| truncates) {
            // The user who requested the operation must see its result. A later automated sync is shown with the
            // agent's next report.
            reported.truncate(last + 1);
        }
        let inputs = self.state.status_inputs(application, &record.uid);
        let basis = status::basis(&inputs);
        let unread = status::unread_fields(record.status_basis(), &basis, &reported);
        let mut status = record.status_without(unread).unwrap_or_else(|| partial_status(record));
        if let Some(change) = self.planned.remove(application) {
            let (assignment, version) = (self.state.assignment(application).map(|it| &**it), self.state.meta.version);
            status::apply_planned_change(&mut status.value, &change, assignment, version, &self.wall_text);
        }
        // State version 5 derives the history from the newest report, even if that is not new.
        if !reported.is_empty() || !self.state.has(Feature::ShownOperations) {
            status.open_history();
        }
        // The spec is the source of `comparedTo` and of an operation's result, and decides whether revisions are listed.
        let reads_spec = !unread.compared_to || !reported.is_empty() || record.spec_flags().has_sources;
        let spec = if reads_spec { record.spec() } else { None };
        let object: Value = spec.map(|spec| ("spec", spec)).into_iter().collect();
        status::application(&mut status.value, &object, (&inputs, &basis), &reported, unread, &self.wall_text);
        (status, basis)
    }

    /// Returns the state of the agents that still have to process this Application's deletion, or `None` if there are
    /// no such agents.
    fn deleting_agent(&self, application: &NamespacedName, uid: &str) -> Option<DeletingAgent> {
        let holds = |tombstone: &Tombstone| tombstone.uid == uid && tombstone.application == *application;
        let agent = |uid: &String, record: &ClusterRecord| {
            if uid == app_of_apps::CLUSTER || record.session.is_some() {
                DeletingAgent::Connected
            } else if self.state.air_gap(uid).is_some() {
                DeletingAgent::AirGapped
            } else {
                DeletingAgent::Disconnected
            }
        };
        let holders =
            self.state.clusters_deleting(application).filter(|(_, record)| record.tombstones.values().any(holds));
        let unsent = self.state.assignment(application).filter(|_| self.state.has(Feature::DeletionRecords));
        let unsent = unsent.and_then(|it| Some((&it.cluster, self.state.cluster(&it.cluster)?)));
        holders.chain(unsent).map(|(uid, record)| agent(uid, record)).max()
    }
}

fn new_assignment(change: &TargetChange, cluster: &str) -> AssignmentRecord {
    AssignmentRecord {
        displaced: None,
        uid: change.uid.clone(),
        cluster: cluster.to_owned(),
        tracking_name: change.tracking_name.clone(),
        namespace: change.namespace.clone(),
        target: None,
        released: None,
        last_good: None,
        ordinal: Ordinal::ZERO,
        policy: change.policy.clone().into(),
        operation: None,
        last_operation: OperationId::ZERO,
        changed_at: Generation::ZERO,
        receipt: None,
        rollout: None,
        left_behind: Default::default(),
        marks: None,
    }
}

/// Returns the deletion mode that the finalizers of a deleted Application specify.
pub(super) fn cascade(value: &Value) -> Cascade {
    let finalizers = manifest::finalizers(value);
    if finalizers.contains(&RESOURCES_FINALIZER_FOREGROUND) {
        Cascade::Foreground
    } else if finalizers.iter().any(|name| name.starts_with(RESOURCES_FINALIZER)) {
        Cascade::Background
    } else {
        Cascade::Orphan
    }
}

//! Commands that start or terminate a sync operation, or refresh an Application.

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::{
    application_status::ApplicationStatusMut,
    ids::{NamespacedName, OperationId},
    resource::{APPROVE_PRUNE_OPTION, BY_STEP_OPTION, Kind, REFRESH_ANNOTATION},
    status::OperationPhase,
};
use windlass_protocol::message::{BundleRef, Operation};

use crate::{
    apply::{Transaction, holds::REFUSED_BY_HOLD, not_found},
    command::{BundleNotes, Rejection},
    effect::Effect,
    feature::Feature,
    state::{AssignmentRecord, ObjectKey},
    status::version8,
    status::{
        agent_features, cluster_values,
        operation::{self, OperationStart},
        verified_bundles,
    },
};

/// The subject of the commands that the planner proposes.
const HUB: &str = "hub";
/// The message of a terminated operation that an air-gapped site may still import.
const TERMINATED_IN_TRANSIT: &str =
    "Operation terminated at the hub, but an earlier export may carry it; tell the site to import only a newer export";
/// The number of operation IDs that each epoch reserves per Application. It is far more than can be used between two
/// restores.
const RESTORE_OPERATIONS: u64 = 1 << 32;

impl Transaction {
    pub(in crate::apply) fn operate(
        &mut self,
        application: &NamespacedName,
        uid: &str,
        operation: &Operation,
        subject: &str,
    ) -> Result<(), Rejection> {
        let key = ObjectKey::application(application);
        let known = self.state.assignment(application).cloned();
        if !self.state.has(Feature::ShownOperations) {
            self.edit_application(application, uid, |value| drop(json::remove(value, &["operation"])))?;
        }
        let no_assignment = || Rejection::Precondition(format!("{key} has no assignment yet: see its conditions"));
        let mut record = (*known.ok_or_else(no_assignment)?).clone();
        if self.state.application_hold(application).is_some() {
            return self.refuse_operation(application, uid, REFUSED_BY_HOLD);
        }
        // The restraint began after the planner had admitted the request. The planner now refuses it.
        let is_request = || self.state.object(&key).is_some_and(|it| it.has_operation()) && subject == HUB;
        if !operation.terminate && !operation.dry_run && self.state.is_sync_restrained(application) && is_request() {
            return Err(Rejection::Precondition(format!("{key} is frozen or held: plan again")));
        }
        if let Some(why) = self.legacy_sync_rejection(application, &record, operation) {
            return self.refuse_operation(application, uid, &why);
        }
        let is_rollback = self.note_requested_sources(application, uid, operation)
            || self.state.frozen(application).is_some_and(|frozen| frozen.has_rollback_request);
        let mut operation = operation.clone();
        operation.id = self.next_operation(application, Some(&record));
        if operation.dry_run || operation.terminate {
            self.skip_frozen_operation(application, record.last_operation, operation.id);
        }
        record.last_operation = operation.id;
        if operation.initiated_by.is_empty() {
            subject.clone_into(&mut operation.initiated_by);
        }
        let unreported = record.receipt.as_ref().is_none_or(|receipt| receipt.operation.is_none());
        if self.state.has(Feature::ShownOperations) {
            self.show_operation(application, uid, &record, &operation)?;
        } else if operation.terminate && unreported {
            // The agent has not started an operation, so it would never report the termination.
            let now = self.wall.rfc3339();
            self.edit_status(&key, |status| end(status, &now));
        }
        self.select_partial_sync_bundle(application, &record, &mut operation);
        let approves = operation.sync_options.iter().any(|option| option == APPROVE_PRUNE_OPTION)
            && (!operation.dry_run || !self.state.has(Feature::HarmlessDryRuns));
        if approves {
            let bundle = operation.bundle.as_ref().or(record.released.as_ref());
            record.policy_mut().prune_approval = bundle.map(|bundle| bundle.digest.to_string());
        }
        // An approval is for the running release. It neither deploys nor rolls back a change that waits at a gate.
        let is_released = |bundle: &BundleRef| record.released.as_ref().is_some_and(|it| it.digest == bundle.digest);
        let keeps_release = approves
            && operation.bundle.as_ref().is_some_and(is_released)
            && self.state.has(Feature::ReleaseSpecs)
            && self.state.is_tracked(application);
        // For a sync that a rollout step started, the step has already chosen the bundle.
        if operation.terminate {
            self.withdraw_sync(application, &mut record);
        } else if !keeps_release && !operation.sync_options.iter().any(|option| option == BY_STEP_OPTION) {
            let (before, displaced) = (record.clone(), self.displaced_by_sync(application, &record));
            self.decide_release(application, &mut record, &operation, is_rollback);
            Self::note_displaced(&before, &mut record, displaced);
        }
        // The request may wait for weeks, and must not deploy or prune for a commit that its user has not seen.
        let pins = self.is_for_site(&record) && (operation.prune || record.policy.automated.is_none());
        if pins && !operation.terminate && operation.bundle.is_none() {
            operation.bundle.clone_from(&record.released);
        }
        self.terminate_part(application, uid, &operation);
        record.operation = Some(Box::new(operation));
        self.put_assignment(application, record);
        Ok(())
    }

    /// Does the same as [`Self::operate`], and records the notes about the operation's bundle.
    pub(in crate::apply) fn operate_with_notes(
        &mut self,
        application: &NamespacedName,
        uid: &str,
        (operation, notes): (&Operation, &BundleNotes),
        subject: &str,
    ) -> Result<(), Rejection> {
        if !self.state.has(Feature::NeededAgentFeatures) {
            return self.operate(application, uid, operation, subject);
        }
        let mut operation = operation.clone();
        let (features, carried) = version8::take_notes(&mut operation);
        let values = notes.cluster_values.as_ref().or(carried.cluster_values.as_ref());
        let requirement = notes.requirement.or(carried.requirement);
        self.operate(application, uid, &operation, subject)?;
        let has_notes = features.is_some() || values.is_some() || requirement.is_some();
        let record = self.state.assignment(application).filter(|_| has_notes).cloned();
        if let Some((record, bundle)) = record.zip(operation.bundle) {
            self.edit_status(&ObjectKey::application(application), |status| {
                if let Some(names) = features {
                    agent_features::record(status, bundle.digest, &names, Some(&*record));
                }
                if let Some(requirement) = requirement {
                    verified_bundles::record_request(status, requirement, bundle.digest);
                }
                if let Some(values) = values {
                    cluster_values::record(status, bundle.digest, &record.cluster, values);
                }
            });
        }
        Ok(())
    }

    /// Returns whether an assignment reaches its agent only in an export.
    fn is_for_site(&self, record: &AssignmentRecord) -> bool {
        self.state.has(Feature::SiteDeliveries) && self.state.offline_site(&record.cluster).is_some()
    }

    /// Moves a requested operation into the Application's status. This is a single write, so that clients never see the
    /// request gone while the status still shows the previous operation.
    fn show_operation(
        &mut self,
        application: &NamespacedName,
        uid: &str,
        record: &AssignmentRecord,
        operation: &Operation,
    ) -> Result<(), Rejection> {
        let now = self.wall.rfc3339();
        let waits = self.state.status_inputs(application, uid).pending_operation_message();
        let unreported = record.receipt.as_ref().is_none_or(|receipt| receipt.operation.is_none());
        let export = self.state.offline_site(&record.cluster).and_then(|site| site.export);
        let may_be_exported = self.is_for_site(record)
            && export
                .zip(self.state.cluster(&record.cluster))
                .is_some_and(|(it, site)| it.generation > site.acknowledged);
        self.edit_application(application, uid, |value| {
            let mut asked = json::remove(value, &["operation"]).unwrap_or_default();
            let mut status = value.get("status").cloned().unwrap_or_else(|| json!({}));
            if !operation.terminate {
                if json::text(&asked, &["initiatedBy", "username"]).is_empty() {
                    json::set(&mut asked, &["initiatedBy"], json!({"username": operation.initiated_by}));
                }
                operation::record_request(&mut status, asked, operation.id, &OperationStart::Waits(&waits), &now);
            } else if unreported || operation::awaits_first_report(&status) {
                // The agent has not started an operation, so it would never report the termination.
                end(&mut status, &now);
                if may_be_exported {
                    ApplicationStatusMut::new(&mut status).set_operation_message(TERMINATED_IN_TRANSIT);
                }
            }
            json::set(value, &["status"], status);
        })
    }

    /// Ends a requested operation that no agent has reported on, because a hold drops the request.
    pub(in crate::apply) fn end_shown_operation(&mut self, key: &ObjectKey) {
        if self.state.assignment(&key.name).is_some_and(|record| record.operation.is_some()) {
            let now = self.wall.rfc3339();
            self.edit_status(key, |status| {
                if operation::awaits_first_report(status) {
                    end(status, &now);
                }
            });
        }
    }

    /// Marks a pending operation as terminated when a write removes it from the Application, so that waiting clients
    /// see a result. Returns whether it did so.
    pub(in crate::apply) fn cancel_pending_operation(&self, key: &ObjectKey, old: &Value, new: &mut Value) -> bool {
        if key.kind != Kind::Application || !self.state.has(Feature::ShownOperations) {
            return false;
        }
        if self.subject == HUB {
            keep_user_requests(old, new);
            return false;
        }
        let is_asked = |value: &Value| value.get("operation").is_some_and(Value::is_object);
        if !is_asked(old) || is_asked(new) {
            return false;
        }
        let known = self.state.assignment(&key.name).cloned();
        let id = self.next_operation(&key.name, known.as_deref());
        let asked = old.get("operation").cloned().unwrap_or_default();
        let mut status = new.get("status").cloned().unwrap_or_else(|| json!({}));
        operation::record_request(&mut status, asked, id, &OperationStart::Terminated, &self.wall.rfc3339());
        json::set(new, &["status"], status);
        true
    }

    /// Returns the next operation ID of an Application. IDs keep increasing across moves to another cluster and across
    /// rejected operations. After a restore they jump ahead, because agents have seen IDs that the backup lacks.
    fn next_operation(&self, application: &NamespacedName, record: Option<&AssignmentRecord>) -> OperationId {
        let last = record.map(|record| record.last_operation).unwrap_or_default();
        if !self.state.has(Feature::LastingOperationNumbers) {
            return OperationId(last.0.saturating_add(1));
        }
        let object = self.state.object(&ObjectKey::application(application)).map(|record| record.value());
        let shown = object.and_then(|value| operation::number(value.get("status")?)).unwrap_or_default();
        let restored = self.state.meta.epoch.0.saturating_sub(1).saturating_mul(RESTORE_OPERATIONS);
        OperationId(last.0.max(shown).max(restored).saturating_add(1))
    }

    pub(in crate::apply) fn refuse_operation(
        &mut self,
        application: &NamespacedName,
        uid: &str,
        message: &str,
    ) -> Result<(), Rejection> {
        let now = self.wall.rfc3339();
        if self.state.has(Feature::ShownOperations) {
            let known = self.state.assignment(application).cloned();
            let id = self.next_operation(application, known.as_deref());
            let mut is_dry_run = false;
            self.edit_application(application, uid, |value| {
                let asked = json::remove(value, &["operation"]).unwrap_or_default();
                is_dry_run = json::at(&asked, &["sync", "dryRun"]) == Some(&Value::Bool(true));
                let mut status = value.get("status").cloned().unwrap_or_else(|| json!({}));
                operation::record_request(&mut status, asked, id, &OperationStart::Refused(message), &now);
                json::set(value, &["status"], status);
            })?;
            self.state.count_refused_sync(application, uid, is_dry_run);
            self.release_after_refusal(application);
            return Ok(());
        }
        self.edit_application(application, uid, |value| drop(json::remove(value, &["operation"])))?;
        self.edit_status(&ObjectKey::application(application), |status| {
            let state = json!({
                "phase": "Error", "message": message, "startedAt": now, "finishedAt": now,
                "operation": {"sync": {}}, "retryCount": 0,
            });
            ApplicationStatusMut::new(status).set_operation_state(state);
        });
        Ok(())
    }

    pub(in crate::apply) fn refreshed(
        &mut self,
        application: &NamespacedName,
        uid: &str,
        hard: bool,
    ) -> Result<(), Rejection> {
        let now = self.wall.rfc3339();
        self.edit_application(application, uid, |value| {
            json::remove(value, &["metadata", "annotations", REFRESH_ANNOTATION]);
            ApplicationStatusMut::of(value).set_reconciled_at(&now);
        })?;
        if let Some(record) = self.state.assignment(application) {
            let (cluster, application) = (record.cluster.clone(), application.clone());
            self.effects.push(Effect::Refresh { cluster, application, hard });
        }
        Ok(())
    }

    fn edit_application(
        &mut self,
        application: &NamespacedName,
        uid: &str,
        edit: impl FnOnce(&mut Value),
    ) -> Result<(), Rejection> {
        let key = ObjectKey::application(application);
        let record = self.state.object(&key).cloned().ok_or_else(|| not_found(&key))?;
        if record.uid != uid {
            return Err(not_found(&key));
        }
        let mut value = record.value();
        edit(&mut value);
        self.put(&key, value, record.sealed.clone());
        Ok(())
    }
}

/// Copies the pending operation and refresh request from `old` to `new`. An ApplicationSet writes a copy that it read
/// earlier, which must not undo a user's request.
fn keep_user_requests(old: &Value, new: &mut Value) {
    for path in [&["operation"][..], &["metadata", "annotations", REFRESH_ANNOTATION]] {
        match json::at(old, path) {
            Some(asked) => json::set(new, path, asked.clone()),
            None => drop(json::remove(new, path)),
        }
    }
}

/// Marks the operation in a status as terminated before it started.
fn end(status: &mut Value, now: &str) {
    let mut status = ApplicationStatusMut::new(status);
    status.set_operation_phase(OperationPhase::Failed);
    status.set_operation_message(operation::TERMINATED);
    status.set_operation_finished_at(now);
}

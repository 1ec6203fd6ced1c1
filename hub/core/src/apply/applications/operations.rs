//! What people ask of an Application: an operation, its end, or a fresh comparison.

use serde_json::{Value, json};
use windlass_protocol::{
    application_status::ApplicationStatusMut,
    ids::{NamespacedName, OperationId},
    json,
    message::Operation,
    resource::{APPROVE_PRUNE_OPTION, BY_STEP_OPTION, Kind, REFRESH_ANNOTATION},
    status::OperationPhase,
};

use crate::{
    apply::{Transaction, not_found},
    command::Rejection,
    effect::Effect,
    feature::Feature,
    state::{AssignmentRecord, ObjectKey},
    status::operation::{self, Begun},
};

/// Who proposes what planners found.
const HUB: &str = "hub";
/// Operations that nobody asks for of one Application between two restores.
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
        if let Some(why) = self.objection_to(application, &record, operation) {
            return self.refuse_operation(application, uid, &why);
        }
        let mut operation = operation.clone();
        operation.id = self.next_operation(application, Some(&record));
        record.last_operation = operation.id;
        if operation.initiated_by.is_empty() {
            subject.clone_into(&mut operation.initiated_by);
        }
        let unreported = record.receipt.as_ref().is_none_or(|receipt| receipt.operation.is_none());
        if self.state.has(Feature::ShownOperations) {
            self.show_operation(application, uid, &record, &operation)?;
        } else if operation.terminate && unreported {
            // Nothing that began could say that it ended.
            let now = self.wall.rfc3339();
            self.edit_status(&key, |status| end(status, &now));
        }
        self.aim(application, &record, &mut operation);
        let approves = operation.sync_options.iter().any(|option| option == APPROVE_PRUNE_OPTION);
        if approves {
            let bundle = operation.bundle.as_ref().or(record.released.as_ref());
            record.policy.prune_approval = bundle.map(|bundle| bundle.digest.to_string());
        }
        // A step has decided that already.
        if !operation.sync_options.iter().any(|option| option == BY_STEP_OPTION) {
            self.decide_release(application, &mut record, &operation);
        }
        record.operation = Some(operation);
        self.put_assignment(application, record);
        Ok(())
    }

    /// In one change of the object, so that nobody sees it without an operation and with the end of an earlier one.
    fn show_operation(
        &mut self,
        application: &NamespacedName,
        uid: &str,
        record: &AssignmentRecord,
        operation: &Operation,
    ) -> Result<(), Rejection> {
        let now = self.wall.rfc3339();
        let waits = self.state.standing(application, uid).waits_for();
        let unreported = record.receipt.as_ref().is_none_or(|receipt| receipt.operation.is_none());
        self.edit_application(application, uid, |value| {
            let mut asked = json::remove(value, &["operation"]).unwrap_or_default();
            let mut status = value.get("status").cloned().unwrap_or_else(|| json!({}));
            if !operation.terminate {
                if json::text(&asked, &["initiatedBy", "username"]).is_empty() {
                    json::set(&mut asked, &["initiatedBy"], json!({"username": operation.initiated_by}));
                }
                operation::ask(&mut status, asked, operation.id, &Begun::Waits(&waits), &now);
            } else if unreported || operation::is_unheard(&status) {
                // No agent has begun anything that it could end.
                end(&mut status, &now);
            }
            json::set(value, &["status"], status);
        })
    }

    /// Somebody takes an operation back that has not begun: who waits for it has to see its end.
    pub(in crate::apply) fn take_back_operation(&self, key: &ObjectKey, old: &Value, new: &mut Value) -> bool {
        if key.kind != Kind::Application || !self.state.has(Feature::ShownOperations) {
            return false;
        }
        if self.subject == HUB {
            keep_asked(old, new);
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
        operation::ask(&mut status, asked, id, &Begun::Terminated, &self.wall.rfc3339());
        json::set(new, &["status"], status);
        true
    }

    /// Numbers only grow, also where an Application has moved to another cluster or was refused something before it had one. A backup
    /// does not know the newest, but agents do: each restore begins far above.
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
            self.edit_application(application, uid, |value| {
                let asked = json::remove(value, &["operation"]).unwrap_or_default();
                let mut status = value.get("status").cloned().unwrap_or_else(|| json!({}));
                operation::ask(&mut status, asked, id, &Begun::Refused(message), &now);
                json::set(value, &["status"], status);
            })?;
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

/// An ApplicationSet writes what it read a moment ago: what people asked for meanwhile stays.
fn keep_asked(old: &Value, new: &mut Value) {
    for path in [&["operation"][..], &["metadata", "annotations", REFRESH_ANNOTATION]] {
        match json::at(old, path) {
            Some(asked) => json::set(new, path, asked.clone()),
            None => drop(json::remove(new, path)),
        }
    }
}

/// The operation that a status shows ended before it began.
fn end(status: &mut Value, now: &str) {
    let mut status = ApplicationStatusMut::new(status);
    status.set_operation_phase(OperationPhase::Failed);
    status.set_operation_message(operation::TERMINATED);
    status.set_operation_finished_at(now);
}

//! Changes to single fields of an Application's `status`.
//!
//! The replicated state machine stores the result, so every Windlass version must produce the same JSON from the same calls.

use serde_json::{Map, Value, json};
use windlass_formats::json;

use super::REASON;
use crate::status::{HealthStatus, OperationPhase, SyncStatus, blocker::Blocker};

/// A writer for an Application's `status`.
///
/// Setters create missing parent objects and replace parents that are not objects. Removing a field never creates anything.
#[derive(Debug)]
pub struct ApplicationStatusMut<'a> {
    root: &'a mut Value,
    /// Whether `root` is the whole Application rather than the value of its `status` field.
    is_application: bool,
}

impl<'a> ApplicationStatusMut<'a> {
    /// Returns a writer for the status of a whole Application object.
    #[must_use]
    pub const fn of(application: &'a mut Value) -> Self {
        Self { root: application, is_application: true }
    }

    /// Returns a writer for the value of a `status` field that has already been taken out of its Application.
    #[must_use]
    pub const fn new(status: &'a mut Value) -> Self {
        Self { root: status, is_application: false }
    }

    /// Sets `sync.status`.
    pub fn set_sync_status(&mut self, status: SyncStatus) {
        self.set(&["sync", "status"], json!(status.as_str()));
    }

    /// Sets `sync.revision`, the revision that the cluster was compared with.
    pub fn set_sync_revision(&mut self, revision: &str) {
        self.set(&["sync", "revision"], json!(revision));
    }

    /// Removes `sync.revision`.
    pub fn remove_sync_revision(&mut self) {
        self.remove(&["sync", "revision"]);
    }

    /// Sets `sync.comparedTo`, the sources and destination that the sync status refers to.
    pub fn set_compared_to(&mut self, compared_to: Value) {
        self.set(&["sync", "comparedTo"], compared_to);
    }

    /// Removes the whole `sync` field.
    pub fn remove_sync(&mut self) {
        self.remove(&["sync"]);
    }

    /// Replaces the whole `health` field, including its message and transition time.
    pub fn set_health(&mut self, health: Value) {
        self.set(&["health"], health);
    }

    /// Sets `health.status` and keeps the message and transition time.
    pub fn set_health_status(&mut self, status: HealthStatus) {
        self.set(&["health", "status"], json!(status.as_str()));
    }

    /// Sets `health.message`, even if the message is empty.
    pub fn set_health_message(&mut self, message: &str) {
        self.set(&["health", "message"], json!(message));
    }

    /// Removes `health.message`.
    pub fn remove_health_message(&mut self) {
        self.remove(&["health", "message"]);
    }

    /// Replaces the whole `operationState` field, including its sync result.
    pub fn set_operation_state(&mut self, state: Value) {
        self.set(&["operationState"], state);
    }

    /// Sets `operationState.phase`.
    pub fn set_operation_phase(&mut self, phase: OperationPhase) {
        self.set(&["operationState", "phase"], json!(phase.as_str()));
    }

    /// Sets `operationState.message`.
    pub fn set_operation_message(&mut self, message: &str) {
        self.set(&["operationState", "message"], json!(message));
    }

    /// Sets `operationState.finishedAt` to a time in RFC 3339 format.
    pub fn set_operation_finished_at(&mut self, time: &str) {
        self.set(&["operationState", "finishedAt"], json!(time));
    }

    /// Replaces `operationState.syncResult`.
    pub fn set_sync_result(&mut self, result: Value) {
        self.set(&["operationState", "syncResult"], result);
    }

    /// Replaces the list of conditions.
    pub fn set_conditions(&mut self, conditions: Vec<Value>) {
        self.set(&["conditions"], Value::Array(conditions));
    }

    /// Stores one code for each condition, in order, as state version 8 does. `None` leaves a condition as it is.
    pub fn set_condition_reasons<'c>(&mut self, codes: impl IntoIterator<Item = Option<&'c str>>) {
        for (condition, code) in self.conditions_mut().zip(codes) {
            condition.extend(code.map(|code| (REASON.to_owned(), code.into())));
        }
    }

    /// Stores with each of the first conditions the blocker that it shows.
    pub fn set_condition_blockers(&mut self, blockers: &[Blocker]) {
        for (condition, blocker) in self.conditions_mut().zip(blockers) {
            let mut stored = serde_json::json!(blocker);
            json::remove(&mut stored, &["message"]);
            condition.insert(super::BLOCKER.to_owned(), stored);
        }
    }

    /// Leaves only the conditions that clients see, and only the fields of Argo CD's schema.
    pub fn hide_stored_blockers(&mut self) {
        let status = if self.is_application { self.root.get_mut("status") } else { Some(&mut *self.root) };
        let Some(all) = status.and_then(|status| status.get_mut("conditions")?.as_array_mut()) else { return };
        all.retain_mut(|condition| {
            json::remove(condition, &[REASON]);
            let blocker = json::remove(condition, &[super::BLOCKER]).map(serde_json::from_value::<Blocker>);
            !matches!(blocker, Some(Ok(blocker)) if blocker.reason.condition().is_none())
        });
    }

    fn conditions_mut(&mut self) -> impl Iterator<Item = &mut Map<String, Value>> {
        let status = if self.is_application { self.root.get_mut("status") } else { Some(&mut *self.root) };
        let conditions = status.and_then(|status| status.get_mut("conditions")?.as_array_mut());
        conditions.into_iter().flatten().filter_map(Value::as_object_mut)
    }

    /// Replaces the deployment history.
    pub fn set_history(&mut self, entries: Vec<Value>) {
        self.set(&["history"], Value::Array(entries));
    }

    /// Sets the time up to which history entries may name another source than the one that they deployed.
    pub fn set_unverified_sources_until(&mut self, time: &str) {
        self.set(&[super::UNVERIFIED_SOURCES], Value::from(time));
    }

    /// Sets `summary.images`, the container images that the Application uses.
    pub fn set_images(&mut self, images: Value) {
        self.set(&["summary", "images"], images);
    }

    /// Removes `summary.images`.
    pub fn remove_images(&mut self) {
        self.remove(&["summary", "images"]);
    }

    /// Sets `reconciledAt` to a time in RFC 3339 format.
    pub fn set_reconciled_at(&mut self, time: &str) {
        self.set(&["reconciledAt"], json!(time));
    }

    /// Passes the message of each condition, of the health and of the operation through `rewrite`. Missing messages stay missing.
    pub fn rewrite_messages(&mut self, rewrite: impl Fn(&str) -> String) {
        let Some(status) = self.status() else { return };
        let apply = |parent: &mut Value| {
            if let Some(Value::String(message)) = parent.get_mut("message") {
                *message = rewrite(message);
            }
        };
        for condition in status.get_mut("conditions").and_then(Value::as_array_mut).into_iter().flatten() {
            apply(condition);
        }
        for field in ["health", "operationState"] {
            if let Some(parent) = status.get_mut(field) {
                apply(parent);
            }
        }
    }

    fn status(&mut self) -> Option<&mut Value> {
        if self.is_application { self.root.get_mut("status") } else { Some(&mut *self.root) }
    }

    fn set(&mut self, path: &[&str], value: Value) {
        if self.status().is_none() {
            json::set(self.root, &["status"], Value::Null);
        }
        if let Some(status) = self.status() {
            json::set(status, path, value);
        }
    }

    fn remove(&mut self, path: &[&str]) {
        if let Some(status) = self.status() {
            json::remove(status, path);
        }
    }
}

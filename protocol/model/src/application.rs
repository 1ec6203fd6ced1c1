//! Helpers that read an Application's project, annotations and operation state from its JSON.

use serde_json::Value;
use windlass_formats::json;

use crate::{application_status::ApplicationStatus, resource::SKIP_RECONCILE_ANNOTATION, status::OperationReason};

/// The project of an Application whose spec names none.
pub const DEFAULT_PROJECT: &str = "default";

/// Returns `name`, or [`DEFAULT_PROJECT`] if it is empty.
#[must_use]
pub const fn project_or_default(name: &str) -> &str {
    if name.is_empty() { DEFAULT_PROJECT } else { name }
}

/// Returns the name of an Application's project.
#[must_use]
pub fn project(application: &Value) -> &str {
    project_or_default(json::text(application, &["spec", "project"]))
}

/// Returns whether the `skip-reconcile` annotation disables comparing and syncing the Application. It accepts Go's
/// spellings of `true`.
#[must_use]
pub fn is_skipped(application: &Value) -> bool {
    let text = json::text(application, &["metadata", "annotations", SKIP_RECONCILE_ANNOTATION]);
    matches!(text, "1" | "t" | "T" | "true" | "TRUE" | "True")
}

/// Returns whether a sync operation is requested or in progress.
#[must_use]
pub fn is_operating(application: &Value) -> bool {
    let state = ApplicationStatus::of(application).operation_state();
    application.get("operation").is_some_and(Value::is_object) || state.is_in_progress()
}

/// Returns whether a new sync may replace the running operation: that is automated, or is only waiting for a hook that
/// can never start. The agent still waits for hooks that are running. A dry run never replaces an automated sync,
/// because it would have to wait for it to finish.
#[must_use]
pub fn can_replace_operation(application: &Value, is_dry_run: bool) -> bool {
    let state = ApplicationStatus::of(application).operation_state();
    let is_stuck = state.reason() == OperationReason::StuckHook;
    application.get("operation").is_none_or(Value::is_null) && (is_stuck || (!is_dry_run && state.is_automated()))
}

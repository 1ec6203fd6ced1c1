//! What an Application says of itself, read from its JSON.

use serde_json::Value;

use crate::{
    application_status::ApplicationStatus,
    json,
    resource::SKIP_RECONCILE_ANNOTATION,
    status::{HOOK_AWAITED, HOOK_STUCK},
};

/// Where a spec names no project.
pub const DEFAULT_PROJECT: &str = "default";

/// The project that a name stands for.
#[must_use]
pub const fn project_or_default(name: &str) -> &str {
    if name.is_empty() { DEFAULT_PROJECT } else { name }
}

/// The project of an Application.
#[must_use]
pub fn project(application: &Value) -> &str {
    project_or_default(json::text(application, &["spec", "project"]))
}

/// Whether it is left alone: nobody compares or syncs it. A boolean as Go reads it; anything else is false.
#[must_use]
pub fn is_skipped(application: &Value) -> bool {
    let text = json::text(application, &["metadata", "annotations", SKIP_RECONCILE_ANNOTATION]);
    matches!(text, "1" | "t" | "T" | "true" | "TRUE" | "True")
}

/// Whether an operation is asked for or under way.
#[must_use]
pub fn is_operating(application: &Value) -> bool {
    let state = ApplicationStatus::of(application).operation_state();
    application.get("operation").is_some_and(Value::is_object) || state.is_in_progress()
}

/// Whether the operation under way lets another one follow it: the agent began it by itself, or it has nothing left but a hook that can
/// never run. The agent waits for hooks that do run. A dry run interrupts nobody, and would wait until all is over.
#[must_use]
pub fn gives_way(application: &Value, is_dry_run: bool) -> bool {
    let state = ApplicationStatus::of(application).operation_state();
    let message = state.message();
    let is_stuck = message.contains(HOOK_AWAITED) && message.contains(HOOK_STUCK);
    application.get("operation").is_none_or(Value::is_null) && (is_stuck || !is_dry_run && state.is_automated())
}

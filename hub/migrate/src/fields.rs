//! Reads fields from the objects of either system.

use serde_json::Value;
use windlass_formats::json;
use windlass_model::{application_status::ApplicationStatus, manifest, status::conditions};

/// Returns an object's name as `NAMESPACE/NAME`.
pub(crate) fn qualified(object: &Value) -> String {
    format!("{}/{}", manifest::namespace(object), manifest::name(object))
}

/// Returns the items of the array at `path`, or none if there is no array.
pub(crate) fn items<'a>(value: &'a Value, path: &[&str]) -> impl Iterator<Item = &'a Value> {
    json::at(value, path).and_then(Value::as_array).into_iter().flatten()
}

/// Returns whether an Application is Unknown only for lack of dry runs. They follow the cutover, and any edit that they find waits
/// for a manual sync.
pub(crate) fn awaits_dry_runs(application: &Value) -> bool {
    let has = |kind: &str| ApplicationStatus::of(application).conditions().any(|it| it.kind() == kind);
    sync_status(application) == "Unknown"
        && has(conditions::APPROXIMATE_COMPARISON)
        && !has(conditions::COMPARISON_ERROR)
}

/// Returns an Application's sync status, or `Unknown` if it has none.
pub(crate) fn sync_status(application: &Value) -> &str {
    match ApplicationStatus::of(application).sync().status_text() {
        "" => "Unknown",
        status => status,
    }
}

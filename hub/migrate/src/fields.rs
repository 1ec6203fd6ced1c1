//! Reads fields from the objects of either system.

use serde_json::Value;
use windlass_formats::json;
use windlass_model::{application_status::ApplicationStatus, manifest};

/// Returns an object's name as `NAMESPACE/NAME`.
pub(crate) fn qualified(object: &Value) -> String {
    format!("{}/{}", manifest::namespace(object), manifest::name(object))
}

/// Returns the items of the array at `path`, or none if there is no array.
pub(crate) fn items<'a>(value: &'a Value, path: &[&str]) -> impl Iterator<Item = &'a Value> {
    json::at(value, path).and_then(Value::as_array).into_iter().flatten()
}

/// Returns an Application's sync status, or `Unknown` if it has none.
pub(crate) fn sync_status(application: &Value) -> &str {
    match ApplicationStatus::of(application).sync().status_text() {
        "" => "Unknown",
        status => status,
    }
}

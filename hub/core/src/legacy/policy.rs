//! Reads a RolloutPolicy as state version 6 does. A hub of that version rejects the fields that were added later, so
//! every hub must reject them until all are upgraded.

use serde_json::Value;
use windlass_model::resource::{CONFIRM_CONNECTION, FieldError, REQUIRE_VERIFIED_IMAGES};

use crate::State;

const NEW_FIELD: &str = "minReady";
/// A name that no policy has, and that sorts like [`NEW_FIELD`].
const UNKNOWN_FIELD: &str = "minReady\u{1}";
/// The new fields that exist only next to `steps`, each with such a name.
const NEW_TOP_FIELDS: &[(&str, &str)] =
    &[(REQUIRE_VERIFIED_IMAGES, "requireVerifiedImages\u{1}"), (CONFIRM_CONNECTION, "confirmConnection\u{1}")];

/// Returns `spec` with the newer fields made unknown, or `None` if the state version supports them.
pub(crate) fn without_new_fields(state: &State, spec: &Value) -> Option<Value> {
    let hide = |step: &mut Value| {
        if let Some(fields) = step.as_object_mut() {
            fields.remove(NEW_FIELD).into_iter().for_each(|value| drop(fields.insert(UNKNOWN_FIELD.to_owned(), value)));
        }
    };
    let mut spec = state.has_legacy_rollouts().then(|| spec.clone())?;
    spec.get_mut("steps").and_then(Value::as_array_mut).into_iter().flatten().for_each(hide);
    hide(&mut spec);
    if let Some(fields) = spec.as_object_mut() {
        for (name, unknown) in NEW_TOP_FIELDS {
            if let Some(value) = fields.remove(*name) {
                fields.insert((*unknown).to_owned(), value);
            }
        }
    }
    Some(spec)
}

/// Restores the field name in an error about the result of [`without_new_fields`].
pub(crate) fn with_field_names(error: FieldError) -> FieldError {
    let mut path = error.path.replace(UNKNOWN_FIELD, NEW_FIELD);
    for (name, unknown) in NEW_TOP_FIELDS {
        path = path.replace(unknown, name);
    }
    FieldError::new(path, error.message)
}

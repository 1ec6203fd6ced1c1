//! Converts an edit of a live resource's YAML into a JSON patch, for clients without a YAML parser.
//!
//! Only the fields that the user has changed are sent to the cluster. A masked value that is left alone therefore keeps its
//! real value, and so does a field that the editor did not show.

use serde::Deserialize;
use serde_json::{Value, json};
use windlass_protocol::ask::ObjectChange;

use crate::server::{body, error::ApiError};

/// The content type of a [`YamlEdit`].
pub(super) const MEDIA_TYPE: &str = "application/vnd.windlass.edit+json";

/// A resource as YAML, before and after an edit.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct YamlEdit {
    original: String,
    edited: String,
    /// The version that the resource must still have, because the patch addresses list items by position.
    resource_version: String,
}

pub(super) fn to_patch(bytes: &[u8]) -> Result<ObjectChange, ApiError> {
    let edit: YamlEdit = serde_json::from_slice(bytes).map_err(|_| {
        ApiError::bad_request("the request body must have exactly the strings original, edited and resourceVersion")
    })?;
    let (original, edited) = (body::from_yaml(edit.original.as_bytes())?, body::from_yaml(edit.edited.as_bytes())?);
    if !edited.value.is_object() || body::depth(&edited.value) > body::DEPTH_MAX {
        return Err(ApiError::bad_request("the edited YAML must be one Kubernetes object"));
    }
    for field in ["/apiVersion", "/kind", "/metadata/namespace", "/metadata/name"] {
        if original.value.pointer(field) != edited.value.pointer(field) {
            let field = field.trim_start_matches('/').replace('/', ".");
            return Err(ApiError::bad_request(format!("{field} identifies the resource, and cannot be edited")));
        }
    }
    let mut operations =
        vec![json!({"op": "test", "path": "/metadata/resourceVersion", "value": edit.resource_version})];
    operations.extend(json_patch::diff(&original.value, &edited.value).iter().map(|operation| json!(operation)));
    Ok(ObjectChange::Operations { patch: Value::Array(operations).to_string() })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "kind: Secret\nmetadata: {name: db}\ndata: {user: ++++++++, password: ++++++++}\n";

    fn patch(edited: &str) -> Result<ObjectChange, ApiError> {
        to_patch(json!({"original": SECRET, "edited": edited, "resourceVersion": "7"}).to_string().as_bytes())
    }

    #[test]
    fn only_the_edited_fields_are_patched() {
        let Ok(ObjectChange::Operations { patch }) = patch(&SECRET.replace("password: ++++++++", "password: bmV3"))
        else {
            panic!("the edit was not converted");
        };
        let expected = json!([
            {"op": "test", "path": "/metadata/resourceVersion", "value": "7"},
            {"op": "replace", "path": "/data/password", "value": "bmV3"},
        ]);
        assert_eq!(serde_json::from_str::<Value>(&patch).unwrap(), expected);
    }

    #[test]
    fn invalid_yaml_and_another_resource_are_refused() {
        for edited in ["", "[]", "data: {", &SECRET.replace("db", "other"), &format!("{SECRET}---\n{SECRET}")] {
            assert_eq!(patch(edited).unwrap_err().code, 400, "{edited}");
        }
    }
}

//! A subset of the API server's validation, with its original messages, for testing how invalid manifests are handled.

use serde_json::Value;
use windlass_formats::json::{at, text};
use windlass_model::manifest;

use crate::{
    action::{Failure, FailureReason},
    quantity,
};

/// Rejects an object with an invalid name, a wrong field type or a missing required field.
pub(super) fn object(object: &Value) -> Result<(), Failure> {
    let kind = manifest::kind(object);
    let (_, version) = manifest::group_version(object);
    let unmarshal = |found: &Value, field: &str, wanted: &str| {
        let found = match found {
            Value::String(_) => "string",
            Value::Number(_) => "number",
            Value::Bool(_) => "bool",
            Value::Array(_) => "array",
            Value::Object(_) | Value::Null => "object",
        };
        invalid(format!(
            "{kind} in version \"{version}\" cannot be handled as a {kind}: json: cannot unmarshal {found} into Go struct field {field} of type {wanted}"
        ))
    };
    object_name(object)?;
    match kind {
        "ConfigMap" | "Secret" => {
            let data = object.get("data").and_then(Value::as_object).into_iter().flatten();
            for (_, value) in data {
                if !value.is_string() {
                    return Err(unmarshal(value, &format!("{kind}.data"), "string"));
                }
            }
        }
        "Deployment" | "StatefulSet" => {
            if let Some(replicas) = at(object, &["spec", "replicas"]).filter(|it| !it.is_i64()) {
                return Err(unmarshal(replicas, &format!("{kind}Spec.spec.replicas"), "int32"));
            }
            template(object)?;
        }
        "DaemonSet" | "Job" => template(object)?,
        _ => {}
    }
    Ok(())
}

/// Rejects an invalid name. The name of a role or a binding only has to fit into a URL's path.
fn object_name(object: &Value) -> Result<(), Failure> {
    let (kind, name) = (manifest::kind(object), manifest::name(object));
    let is_rbac = manifest::group_version(object).0 == "rbac.authorization.k8s.io";
    let rule = match name {
        "." | ".." if is_rbac => format!("may not be '{name}'"),
        _ if is_rbac && name.contains('/') => "may not contain '/'".to_owned(),
        _ if is_rbac && name.contains('%') => "may not contain '%'".to_owned(),
        _ if is_rbac && !name.is_empty() => return Ok(()),
        _ if name.is_empty() || name.chars().any(|it| it.is_ascii_uppercase() || "_ /".contains(it)) => {
            "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must \
             start and end with an alphanumeric character"
                .to_owned()
        }
        _ => return Ok(()),
    };
    Err(invalid(format!("{kind} \"{name}\" is invalid: metadata.name: Invalid value: \"{name}\": {rule}")))
}

fn template(object: &Value) -> Result<(), Failure> {
    let (kind, name) = (manifest::kind(object), manifest::name(object));
    let containers = at(object, &["spec", "template", "spec", "containers"]).and_then(Value::as_array);
    let Some(containers) = containers.filter(|list| !list.is_empty()) else {
        return Err(invalid(format!(
            "{kind}.apps \"{name}\" is invalid: spec.template.spec.containers: Required value"
        )));
    };
    for (index, container) in containers.iter().enumerate() {
        if text(container, &["image"]).is_empty() {
            return Err(invalid(format!(
                "{kind}.apps \"{name}\" is invalid: spec.template.spec.containers[{index}].image: Required value"
            )));
        }
    }
    Ok(())
}

/// Rejects an update that changes an immutable field or shrinks a PersistentVolumeClaim.
pub(super) fn change(live: Option<&Value>, new: &Value) -> Result<(), Failure> {
    let Some(live) = live else { return Ok(()) };
    let (kind, name) = (manifest::kind(new), manifest::name(new));
    let size = |claim: &Value| at(claim, &["spec", "resources", "requests", "storage"]).and_then(quantity::value);
    if kind == "PersistentVolumeClaim" && size(new) < size(live) {
        return Err(invalid(format!(
            "{kind} \"{name}\" is invalid: spec.resources.requests.storage: Forbidden: field can not be less than status.capacity"
        )));
    }
    let fields: &[&[&str]] = match kind {
        "Deployment" | "DaemonSet" | "StatefulSet" => &[&["spec", "selector"]],
        "ConfigMap" | "Secret" if live.get("immutable") == Some(&Value::Bool(true)) => &[&["data"], &["immutable"]],
        "Job" => &[&["spec", "template"]],
        "PersistentVolumeClaim" => &[&["spec", "storageClassName"]],
        _ => &[],
    };
    for path in fields {
        if at(live, path) != at(new, path) {
            let field = path.join(".");
            return Err(invalid(format!("{kind} \"{name}\" is invalid: {field}: Invalid value: field is immutable")));
        }
    }
    Ok(())
}

fn invalid(message: String) -> Failure {
    Failure::new(FailureReason::Invalid, message)
}

//! The field `resourceOverrides` of Argo CD's settings, from which `argocd app diff` takes the fields to ignore.

use serde_json::{Value, json};
use windlass_formats::{json, yaml};

/// Returns the resource customizations in the `data` of `argocd-cm`, by `GROUP/KIND`. Each value is YAML or Lua text,
/// except for the list `knownTypeFields`.
pub(super) fn resource_overrides(data: &Value) -> Value {
    let combined = yaml::value(json::text(data, &["resource.customizations"])).ok();
    let mut overrides = combined.filter(Value::is_object).unwrap_or_else(|| json!({}));
    for (key, text) in data.as_object().into_iter().flatten() {
        let (field, kind) = match key.strip_prefix("resource.customizations.").and_then(|rest| rest.split_once('.')) {
            Some(("health", kind)) => ("health.lua", kind),
            Some((field @ ("actions" | "ignoreDifferences" | "knownTypeFields"), kind)) => (field, kind),
            _ => continue,
        };
        let kind = if kind == "all" { "*/*".to_owned() } else { kind.replacen('_', "/", 1) };
        let value = match field {
            "knownTypeFields" => text.as_str().and_then(|text| yaml::value(text).ok()).filter(Value::is_array),
            _ => Some(text.clone()),
        };
        if let Some(value) = value {
            json::set(&mut overrides, &[&kind, field], value);
        }
    }
    // Argo CD adds this entry, so that its clients do not report a resource's status as a difference.
    let everywhere = ["*/*", "ignoreDifferences"];
    let mut ignored = yaml::value(json::text(&overrides, &everywhere)).unwrap_or_default();
    let mut pointers = ignored.get("jsonPointers").and_then(Value::as_array).cloned().unwrap_or_default();
    pointers.push(json!("/status"));
    json::set(&mut ignored, &["jsonPointers"], Value::Array(pointers));
    json::set(&mut overrides, &everywhere, json!(ignored.to_string()));
    overrides
}

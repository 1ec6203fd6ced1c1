//! Preserves the labels of a StatefulSet's claim templates and of a workload's selector, which no write can change.
//!
//! Up to 5.8.1, Kustomize copies the labels of `includeTemplates` to the pod template and the claim templates. Later versions
//! leave out the claim templates, so the manifest and the live object disagree if their versions differ.

use serde_json::{Map, Value};
use windlass_formats::json;
use windlass_model::manifest::ResourceKey;

const TEMPLATES: &str = "/spec/volumeClaimTemplates";
const SELECTOR: &str = "/spec/selector/matchLabels";
const NAME: &[&str] = &["metadata", "name"];
const LABELS: &[&str] = &["metadata", "labels"];

/// Returns whether [`keep_claim_labels`] applies to this resource.
pub(crate) fn has_claim_labels(key: &ResourceKey) -> bool {
    key.kind == "StatefulSet" && key.group == "apps"
}

/// Adapts a manifest to the labels that the live object was created with.
pub fn keep_immutable_labels(key: &ResourceKey, manifest: &mut Value, live: &Value) {
    keep_claim_labels(key, manifest, live);
    // Client-side apply and earlier agents dropped a null label. Owner references still keep other Pods out of the workload.
    if key.group == "apps"
        && let Some(stored) = live.pointer(SELECTOR).and_then(Value::as_object)
        && let Some(wanted) = manifest.pointer_mut(SELECTOR).and_then(Value::as_object_mut)
    {
        wanted.retain(|name, value| value != "" || stored.contains_key(name));
    }
}

/// Makes each claim template of the manifest have or lack the labels of its pod template, as the live one does. Any other
/// difference in labels is a user's edit, which stays for the API server to refuse.
fn keep_claim_labels(key: &ResourceKey, manifest: &mut Value, live: &Value) {
    let Some(live) = live.pointer(TEMPLATES).and_then(Value::as_array).filter(|_| has_claim_labels(key)) else {
        return;
    };
    let pod_labels = manifest.pointer("/spec/template").map(labels).unwrap_or_default();
    for template in manifest.pointer_mut(TEMPLATES).and_then(Value::as_array_mut).into_iter().flatten() {
        let Some(stored) = live.iter().find(|it| json::at(it, NAME) == json::at(template, NAME)) else { continue };
        let (wanted, stored) = (labels(template), labels(stored));
        let mut kept = wanted.clone();
        kept.retain(|name, value| stored.contains_key(name) || pod_labels.get(name) != Some(&*value));
        kept.extend(stored.into_iter().filter(|(name, _)| pod_labels.contains_key(name) && !wanted.contains_key(name)));
        if kept == wanted {
            continue;
        }
        if kept.is_empty() {
            json::remove(template, LABELS);
        } else {
            json::set(template, LABELS, Value::Object(kept));
        }
    }
}

fn labels(template: &Value) -> Map<String, Value> {
    json::at(template, LABELS).and_then(Value::as_object).cloned().unwrap_or_default()
}

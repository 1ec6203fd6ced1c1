//! Checks files and manifests against the default size limits of a hub.

use serde_json::Value;
use windlass_formats::json;
use windlass_render::{Limits, list_items, parse_yaml_manifests};

/// Returns the reason why the hub refuses a file above its limit.
pub(crate) fn oversized_file() -> String {
    format!("the file exceeds the hub's limit `source_file_bytes` of {}", Limits::default().source_file_bytes)
}

/// Returns the reason why the hub refuses a file, if the file or one of its manifests is too large.
pub(crate) fn file_refusal(content: &[u8]) -> Option<String> {
    if u64::try_from(content.len()).unwrap_or(u64::MAX) > Limits::default().source_file_bytes {
        return Some(oversized_file());
    }
    parse_yaml_manifests(content).ok()?.iter().find_map(|document| match list_items(&document.value) {
        Some(items) => items.iter().find_map(manifest_refusal),
        None => manifest_refusal(&document.value),
    })
}

/// Returns the reason why the hub refuses a document, if it is a manifest and too large.
pub(crate) fn manifest_refusal(document: &Value) -> Option<String> {
    let (kind, name) = (json::text(document, &["kind"]), json::text(document, &["metadata", "name"]));
    if kind.is_empty() || document.get("apiVersion").is_none() {
        return None;
    }
    let (bytes, limit) = (serde_json::to_vec(document).ok()?.len(), Limits::default().manifest_bytes);
    (bytes > limit).then(|| {
        format!("{kind} '{name}' has {bytes} bytes as JSON, which exceeds the hub's limit `manifest_bytes` of {limit}")
    })
}

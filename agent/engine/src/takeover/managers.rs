//! Classifies the entries of an object's `managedFields`.
//!
//! The lists of names tell a user's selector key from a controller's, and refine an approximate comparison. They never decide
//! whether a field that Windlass has applied is removed.

use serde_json::Value;
use windlass_formats::{
    json::{self, text},
    time::Millis,
};
use windlass_model::manifest::{APPLIED_ANNOTATION, FIELD_MANAGER, OWNER_LABEL};

use crate::normalize::LAST_APPLIED_ANNOTATION;

/// The field manager of the edits that users make through Windlass, such as `app patch-resource`. Under the name that syncs
/// use, an edit would look like a value that the API server has stored for the manifest.
pub const EDIT_MANAGER: &str = "windlass-edit";

const ARGO_CD: &str = "argocd-controller";

/// The field managers of deployment tools.
const TOOLS: [&str; 10] = [
    "kubectl-client-side-apply",
    "kubectl",
    ARGO_CD,
    "argocd-application-controller",
    "helm",
    "Helm",
    "helm-controller",
    "kustomize-controller",
    "fleetagent",
    FIELD_MANAGER,
];

/// The field managers of other programs with which users edit objects: `oc`, k9s, Lens and web consoles.
const EDITORS: [&str; 6] = [EDIT_MANAGER, "oc", "k9s", "node-fetch", "Mozilla", "dashboard"];

/// Returns the entries of an object's `managedFields`.
pub(crate) fn entries(live: &Value) -> impl Iterator<Item = &Value> {
    json::at(live, &["metadata", "managedFields"]).and_then(Value::as_array).into_iter().flatten()
}

/// Returns whether a write to the object itself has made the entry, and not one to a subresource.
pub(super) fn is_whole(entry: &Value) -> bool {
    text(entry, &["subresource"]).is_empty()
}

pub(super) fn applies(entry: &Value) -> bool {
    text(entry, &["operation"]) == "Apply"
}

pub(crate) fn is_ours(entry: &Value) -> bool {
    text(entry, &["manager"]) == FIELD_MANAGER
}

pub(super) fn is_our_apply(entry: &Value) -> bool {
    is_whole(entry) && is_ours(entry) && applies(entry)
}

/// Returns whether Windlass made the entry by creating, replacing or merging a whole manifest, and not by a small patch.
pub(super) fn is_our_update(entry: &Value) -> bool {
    is_ours(entry)
        && !applies(entry)
        && (owns(entry, "f:annotations", APPLIED_ANNOTATION)
            || owns(entry, "f:labels", OWNER_LABEL)
            || owns_last_applied(entry))
}

pub(super) fn is_argo_cd(entry: &Value) -> bool {
    is_whole(entry) && text(entry, &["manager"]) == ARGO_CD
}

/// Returns the API server's time of Windlass's last change to an object.
pub(crate) fn last_written(live: &Value) -> Option<Millis> {
    entries(live).filter(|entry| is_ours(entry)).filter_map(written_at).max()
}

fn written_at(entry: &Value) -> Option<Millis> {
    Millis::parse_rfc3339(text(entry, &["time"]))
}

/// Returns whether `kubectl apply --server-side` has made the entry, under its default field manager.
pub(super) fn is_kubectl_apply(entry: &Value) -> bool {
    is_whole(entry) && applies(entry) && text(entry, &["manager"]) == "kubectl"
}

/// Returns whether `kubectl apply --server-side` has made the entry since Windlass wrote the object. What it applied before
/// is no drift, and may be the only copy of a password. Times have whole seconds, so a takeover removes that of such an entry.
pub(super) fn is_hotfix(entry: &Value, live: &Value) -> bool {
    is_kubectl_apply(entry)
        && entries(live).any(is_ours)
        && written_at(entry).is_some_and(|time| Some(time) >= last_written(live))
}

pub(super) fn owns_last_applied(entry: &Value) -> bool {
    owns(entry, "f:annotations", LAST_APPLIED_ANNOTATION)
}

fn owns(entry: &Value, map: &str, key: &str) -> bool {
    json::at(entry, &["fieldsV1", "f:metadata", map, &format!("f:{key}")]).is_some()
}

pub(super) fn is_tool(entry: &Value) -> bool {
    is_whole(entry) && TOOLS.contains(&text(entry, &["manager"]))
}

/// Returns whether a user's edit has made the entry.
pub(crate) fn is_manual(entry: &Value) -> bool {
    let manager = text(entry, &["manager"]);
    manager.starts_with("kubectl") || EDITORS.contains(&manager)
}

pub(crate) fn is_controller(entry: &Value) -> bool {
    !is_manual(entry) && !is_tool(entry)
}

//! Removes the fields that have left Git, whoever else has set them.
//!
//! Invariant: a field that an earlier commit set, and that the manifest does not, is removed by the next write. Ignored fields,
//! autoscaled replica counts and fields that Git never set stay.
//!
//! Server-side apply removes only the fields that Windlass alone owns. [`EarlierFields`] finds the others, and the patch from
//! [`takeover`] makes Windlass their only owner. The apply then changes the object in one step, so a workload restarts once.

mod earlier;
mod field_set;
mod managers;

use serde_json::{Value, json};
use windlass_formats::json::{self, text};
use windlass_model::manifest::{self, FIELD_MANAGER};

pub use self::managers::EDIT_MANAGER;
use self::managers::{
    applies, is_argo_cd, is_hotfix, is_kubectl_apply, is_our_apply, is_our_update, is_tool, is_whole,
};
pub(crate) use self::{
    earlier::{EarlierFields, has_replicas},
    field_set::within,
    managers::{entries, is_controller, is_manual, is_ours, last_written},
};
use crate::normalize::{self, LAST_APPLIED_ANNOTATION};

/// The label that Argo CD uses for tracking, instead of or in addition to its annotation.
const ARGO_LABEL: &str = "app.kubernetes.io/instance";
/// The annotation that distinguishes the objects of several Argo CD installations.
const ARGO_INSTALLATION: &str = "argocd.argoproj.io/installation-id";

/// Returns the merge patch that precedes a server-side apply of `desired`, or `None` if the apply needs none.
///
/// The patch gives Windlass the `reclaimed` fields, and replaces all other evidence of earlier commits, which the apply would
/// outdate. It fails if the object has changed since it was read.
#[must_use]
pub fn takeover(live: &Value, desired: &Value, reclaimed: Option<&Value>) -> Option<Value> {
    if reclaimed.is_none() && !is_possible(live) {
        return None;
    }
    let mut ours = field_set::of_entries(entries(live).filter(|entry| is_our_apply(entry)));
    let mut replaced = field_set::of_entries(entries(live).filter(|entry| is_superseded(entry)));
    // A write omits an ignored field that has another owner. If Windlass became its only owner, the apply would remove it.
    field_set::subtract(&mut ours, &replaced);
    // The apply can fail, and a later commit can then drop one of these fields.
    if let Some(last) = annotated_manifest(live) {
        field_set::join(&mut replaced, &within(&field_set::of_entries(entries(live)), &last));
    }
    field_set::join(&mut ours, &within(&replaced, desired));
    let mut kept: Vec<Value> = entries(live).filter(|it| !is_our_apply(it) && !is_superseded(it)).cloned().collect();
    for entry in kept.iter_mut().filter(|entry| is_kubectl_apply(entry) && !is_hotfix(entry, live)) {
        json::remove(entry, &["time"]);
    }
    if let Some(reclaimed) = reclaimed {
        field_set::join(&mut ours, reclaimed);
        for fields in kept.iter_mut().filter_map(|entry| entry.get_mut("fieldsV1")) {
            field_set::subtract(fields, reclaimed);
        }
    }
    kept.push(json!({"manager": FIELD_MANAGER, "operation": "Apply", "apiVersion": manifest::api_version(live),
        "fieldsType": "FieldsV1", "fieldsV1": ours}));
    let mut patch = managers_patch(live, kept);
    json::set(&mut patch, &["metadata", "annotations", LAST_APPLIED_ANNOTATION], Value::Null);
    Some(patch)
}

/// Returns the merge patch that moves all `managedFields` entries to the API version in which `live` was read, or `None` if they
/// have it. Server-side apply converts the object to each entry's version, and fails if that version lacks one of its fields.
#[must_use]
pub fn version_migration(live: &Value) -> Option<Value> {
    let version = manifest::api_version(live);
    if entries(live).all(|entry| manifest::api_version(entry) == version) {
        return None;
    }
    let mut migrated: Vec<Value> = Vec::new();
    for entry in entries(live) {
        let is_same = |known: &&mut Value| {
            ["manager", "operation", "subresource"].iter().all(|field| known.get(field) == entry.get(field))
        };
        // The API server keeps one entry for each manager and version.
        match migrated.iter_mut().find(is_same).and_then(|known| known.get_mut("fieldsV1")).zip(entry.get("fieldsV1")) {
            Some((known, more)) => field_set::join(known, more),
            None => migrated.push(entry.clone()),
        }
    }
    migrated.iter_mut().for_each(|entry| json::set(entry, &["apiVersion"], Value::from(version)));
    Some(managers_patch(live, migrated))
}

/// Returns a merge patch of `managedFields` that fails if the object has changed since it was read.
fn managers_patch(live: &Value, entries: Vec<Value>) -> Value {
    json!({"metadata": {
        "uid": text(live, &["metadata", "uid"]),
        "resourceVersion": text(live, &["metadata", "resourceVersion"]),
        "managedFields": Value::Array(entries),
    }})
}

/// Returns whether an object has other evidence of earlier commits than Windlass's server-side apply. A sync replaces it if it
/// [`migrates`](crate::options::migrates) and the manifest has no duplicate list keys: such a manifest is merged on the client,
/// which needs the last-applied annotation.
pub(crate) fn is_possible(live: &Value) -> bool {
    manifest::annotation(live, LAST_APPLIED_ANNOTATION).is_some()
        || entries(live).any(is_superseded)
        || (entries(live).any(is_kubectl_apply) && !entries(live).any(is_ours))
}

/// Returns whether any write but Windlass's server-side apply has left fields in the object.
pub(crate) fn has_other_writers(live: &Value) -> bool {
    entries(live).any(|entry| is_whole(entry) && !is_our_apply(entry))
}

/// Returns whether the entry has only the fields of earlier commits and their defaults.
fn is_superseded(entry: &Value) -> bool {
    is_argo_cd(entry) || is_our_update(entry)
}

/// Returns the `fieldsV1` set of the object's deployment tools.
pub(crate) fn deployed_fields(live: &Value) -> Value {
    field_set::of_entries(entries(live).filter(|entry| is_tool(entry)))
}

fn annotated_manifest(live: &Value) -> Option<Value> {
    serde_json::from_str(manifest::annotation(live, LAST_APPLIED_ANNOTATION)?).ok().map(normalize::into_desired)
}

/// Returns the manifest in the last-applied annotation, unless a tool that does not update it has deployed the object too.
pub(crate) fn last_applied(live: &Value) -> Option<Value> {
    let updates_it = |entry: &Value| {
        !applies(entry) && ["kubectl", "argocd"].iter().any(|it| text(entry, &["manager"]).starts_with(it))
    };
    annotated_manifest(live).filter(|_| entries(live).filter(|entry| is_tool(entry)).all(updates_it))
}

/// Returns whether the object's deployment tools have all used server-side apply.
pub(crate) fn is_applied_server_side(live: &Value) -> bool {
    let mut tools = entries(live).filter(|entry| is_tool(entry)).peekable();
    tools.peek().is_some() && tools.all(applies)
}

/// Returns a manifest without the metadata that Argo CD adds when it applies it.
pub(crate) fn without_tracking(mut manifest: Value, instance_label: Option<&str>) -> Value {
    json::remove(&mut manifest, &["metadata", "namespace"]);
    let marks = [("annotations", manifest::TRACKING_ANNOTATION), ("annotations", ARGO_INSTALLATION)];
    for (field, key) in marks.into_iter().chain([("labels", ARGO_LABEL)]).chain(instance_label.map(|it| ("labels", it)))
    {
        json::set(&mut manifest, &["metadata", field, key], Value::Null);
    }
    manifest
}

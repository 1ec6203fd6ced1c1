//! Finds the fields that earlier commits have set, and among them those that a write must remove.
//!
//! The object shows most of them: in the `managedFields` entries of the applies by Windlass, Argo CD and kubectl, and in the
//! last-applied annotation. A hotfix takes a field out of those, so the resource's baseline remembers such *displaced* fields.

use serde_json::{Map, Value, json};
use windlass_formats::json::{self, text};
use windlass_model::manifest;

use super::{
    ARGO_INSTALLATION, ARGO_LABEL, annotated_manifest,
    field_set::{self, ITSELF, children, is_empty, non_empty, select},
    managers::{
        applies, entries, is_argo_cd, is_hotfix, is_kubectl_apply, is_our_apply, is_our_update, is_ours,
        owns_last_applied,
    },
};
use crate::{normalize::LAST_APPLIED_ANNOTATION, quantity, tracking};

/// The evidence on one live object of the fields that earlier commits have set. Each part is a `fieldsV1` set.
#[derive(Debug)]
pub(crate) struct EarlierFields {
    /// The fields of Windlass's last server-side apply that no other writer has changed since.
    applied: Value,
    /// The fields of a manifest that Windlass has created or replaced. They include defaults, so they prove no difference.
    updated: Value,
    /// The fields of a server-side apply by Argo CD or by a hotfix, and those that still have their value from the last-applied
    /// annotation.
    inherited: Value,
    /// The fields of all entries except that of Windlass's server-side apply.
    foreign: Value,
}

impl EarlierFields {
    /// Remove the ignored fields from `live` first, so that no result contains them. Unless the object `is_in_cluster`, kubectl's
    /// server-side apply is no evidence: the hub's objects have no record from which an upgrade could tell old hotfixes from new.
    pub(crate) fn of(live: &Value, desired: &Value, is_in_cluster: bool) -> Self {
        let applied = field_set::of_entries(entries(live).filter(|entry| is_our_apply(entry)));
        let mut foreign = field_set::of_entries(entries(live).filter(|entry| !is_our_apply(entry)));
        if json::at(live, &["spec", "replicas"]).is_some() && !has_replicas(&applied) {
            // The cache drops the entries of subresources, such as that of `kubectl scale`.
            field_set::join(&mut foreign, &json!({"f:spec": {"f:replicas": {}}}));
        }
        let mut inherited = field_set::of_entries(entries(live).filter(|entry| is_argo_cd(entry) && applies(entry)));
        if is_in_cluster {
            field_set::join(&mut inherited, &hotfixed_fields(live));
        }
        let mut updated = field_set::empty();
        match annotated_manifest(live) {
            Some(last) => {
                let candidates = if entries(live).any(is_ours) { annotator_fields(live) } else { foreign.clone() };
                field_set::join(&mut inherited, &unchanged(&candidates, &last, Place::root(live, desired)));
            }
            None => updated = field_set::of_entries(entries(live).filter(|entry| is_our_update(entry))),
        }
        if manifest::kind(live) == "PersistentVolumeClaim" {
            // An applied copy of a live claim lists what Kubernetes has assigned, and no write can remove that.
            for field in ["f:volumeName", "f:storageClassName", "f:volumeMode"] {
                field_set::remove(&mut inherited, &["f:spec", field]);
            }
        }
        Self { applied, updated, inherited, foreign }
    }

    /// Returns the fields of earlier commits that a plain server-side apply would leave, even if Git has dropped them.
    pub(crate) fn shared(&self, live: &Value) -> Option<Value> {
        let mut fields = field_set::intersection(&self.applied, &self.foreign);
        field_set::join(&mut fields, &self.inherited);
        let mut fields = field_set::leaves(&fields);
        // The tracking metadata of Argo CD is not in Git. The first sync removes it, but it makes no resource OutOfSync.
        let tracked = tracking::tracked_by(live);
        if tracked.is_some() && tracked == manifest::label(live, ARGO_LABEL) {
            field_set::remove(&mut fields, &["f:metadata", "f:labels", &format!("f:{ARGO_LABEL}")]);
        }
        field_set::remove(&mut fields, &["f:metadata", "f:annotations", &format!("f:{ARGO_INSTALLATION}")]);
        non_empty(fields)
    }

    /// Returns the fields of a deployed manifest for which the object has no evidence, joined with the `known` ones.
    pub(crate) fn displaced(&self, live: &Value, deployed: &Value, known: Option<&Value>) -> Option<Value> {
        let mut fields = field_set::leaves(&field_set::within(&self.foreign, deployed));
        for evidence in [&self.applied, &self.updated, &self.inherited] {
            field_set::subtract(&mut fields, evidence);
        }
        with_known(fields, live, known)
    }

    /// Returns the applied fields that a pending manifest drops, joined with the `known` ones. A hotfix can displace them before
    /// the sync, when the deployed manifest is no longer loaded.
    pub(crate) fn pending(&self, live: &Value, pending: &Value, known: Option<&Value>) -> Option<Value> {
        let applied = field_set::leaves(&self.applied);
        let mut dropped = field_set::difference(&applied, &field_set::within(&applied, pending));
        for (map, key) in [
            ("f:annotations", manifest::APPLIED_ANNOTATION),
            ("f:annotations", manifest::TRACKING_ANNOTATION),
            ("f:labels", manifest::OWNER_LABEL),
        ] {
            field_set::remove(&mut dropped, &["f:metadata", map, &format!("f:{key}")]);
        }
        with_known(dropped, live, known)
    }

    /// Returns the fields that a write of `desired` must remove, or `None` if a plain server-side apply removes them all.
    pub(crate) fn to_reclaim(&self, live: &Value, desired: &Value, displaced: Option<&Value>) -> Option<Value> {
        let mut earlier = self.applied.clone();
        for more in [&self.updated, &self.inherited].into_iter().chain(displaced) {
            field_set::join(&mut earlier, more);
        }
        field_set::remove(&mut earlier, &["f:metadata", "f:annotations", &format!("f:{LAST_APPLIED_ANNOTATION}")]);
        let mut all = self.foreign.clone();
        field_set::join(&mut all, &earlier);
        let removed = removal(&earlier, &all, Place::root(live, desired));
        let exclusive = field_set::difference(&self.applied, &self.foreign);
        if is_empty(&field_set::difference(&removed, &exclusive)) { None } else { Some(removed) }
    }
}

/// Returns whether a `fieldsV1` set contains the replica count.
pub(crate) fn has_replicas(fields: &Value) -> bool {
    json::at(fields, &["f:spec", "f:replicas"]).is_some()
}

/// A field that has left the object is forgotten, so another writer may set it again.
fn with_known(mut fields: Value, live: &Value, known: Option<&Value>) -> Option<Value> {
    if let Some(known) = known {
        field_set::join(&mut fields, known);
    }
    non_empty(field_set::within(&fields, live))
}

/// Returns the fields of the manager that wrote the last-applied annotation. A hotfix often applies a copy of the live object,
/// so its annotation also lists the fields of controllers, such as the volume of a claim.
fn annotator_fields(live: &Value) -> Value {
    let annotator = entries(live).find(|entry| owns_last_applied(entry)).map(|entry| text(entry, &["manager"]));
    field_set::of_entries(entries(live).filter(|entry| Some(text(entry, &["manager"])) == annotator))
}

/// Returns the fields that only a hotfix by `kubectl apply --server-side` has set. An applied copy of the live object shares the
/// fields of controllers with them.
fn hotfixed_fields(live: &Value) -> Value {
    let mut fields = field_set::leaves(&field_set::of_entries(entries(live).filter(|entry| is_hotfix(entry, live))));
    if !is_empty(&fields) {
        field_set::subtract(&mut fields, &field_set::of_entries(entries(live).filter(|it| !is_kubectl_apply(it))));
    }
    fields
}

/// One field of a live object, and the same field of its manifest.
#[derive(Clone, Copy)]
struct Place<'a> {
    live: &'a Value,
    desired: Option<&'a Value>,
    is_root: bool,
    /// Whether the children are independent of each other, as labels are.
    is_collection: bool,
}

impl<'a> Place<'a> {
    const fn root(live: &'a Value, desired: &'a Value) -> Self {
        Self { live, desired: Some(desired), is_root: true, is_collection: true }
    }

    fn child(self, key: &str) -> Option<Self> {
        let live = select(self.live, key)?;
        Some(Self {
            live,
            desired: self.desired.and_then(|desired| select(desired, key)),
            is_root: false,
            is_collection: self.is_root
                || live.is_array()
                || matches!(key, "f:metadata" | "f:labels" | "f:annotations"),
        })
    }

    /// Returns whether Git has dropped a value whose parts cannot stay behind. The timeout of a probe is invalid without its
    /// handler, whoever has set it.
    const fn is_dropped_whole(self) -> bool {
        self.desired.is_none() && !self.is_collection
    }
}

/// Returns the `candidates` that still have the value that they have in `last`.
fn unchanged(candidates: &Value, last: &Value, place: Place<'_>) -> Value {
    let mut found = Map::new();
    for (key, below) in children(candidates) {
        let Some((last, child)) = select(last, key).zip(place.child(key)) else { continue };
        if is_empty(below) || child.is_dropped_whole() {
            let fields = field_set::leaves(&field_set::within(below, last));
            if has_value(child.live, last) && is_empty(&fields) == is_empty(below) {
                found.insert(key.clone(), fields);
            }
        } else if let Some(inner) = non_empty(unchanged(below, last, child)) {
            found.insert(key.clone(), inner);
        }
    }
    Value::Object(found)
}

/// Returns whether `live` is what the API server stores for `last`. It adds defaults, omits zero values and reformats quantities.
fn has_value(live: &Value, last: &Value) -> bool {
    match (live, last) {
        (Value::Object(live), Value::Object(last)) => {
            last.iter().all(|(key, last)| live.get(key).is_none_or(|live| has_value(live, last)))
        }
        (Value::Array(live), Value::Array(last)) => {
            live.len() == last.len() && live.iter().zip(last).all(|(live, last)| has_value(live, last))
        }
        _ => live == last || quantity::equal(live, last),
    }
}

/// Returns the part of `all` that leaves the object with the `earlier` fields that its manifest lacks.
fn removal(earlier: &Value, all: &Value, place: Place<'_>) -> Value {
    let mut removed = Map::new();
    for (key, below) in children(earlier) {
        let Some((owned, child)) = all.get(key).zip(place.child(key)) else { continue };
        if is_empty(below) && children(owned).next().is_some() {
            // Git had an empty block, such as `resources: {}`, and another writer has filled it.
            continue;
        }
        if child.is_dropped_whole() || (child.desired.is_none() && is_empty(owned)) {
            removed.insert(key.clone(), field_set::within(owned, child.live));
        } else if let Some(inner) = non_empty(removal(below, owned, child)) {
            removed.insert(key.clone(), inner);
        }
    }
    let is_emptied = place.desired.is_none() && !removed.is_empty() && children(all).count() == removed.len();
    if is_emptied && all.get(ITSELF).is_some() {
        removed.insert(ITSELF.to_owned(), field_set::empty());
    }
    Value::Object(removed)
}

//! Transfers field ownership from the tool that previously deployed an object (Argo CD, Helm, kubectl and others) to
//! Windlass. A field that is later removed from Git is then also removed from the cluster.

use serde_json::{Map, Value, json};
use windlass_formats::json::{self, text};
use windlass_model::manifest::{self, FIELD_MANAGER};

use crate::{
    diff,
    normalize::{self, LAST_APPLIED_ANNOTATION},
    tracking,
};

/// The field manager of `kubectl apply` without `--server-side`.
pub(crate) const KUBECTL_APPLY: &str = "kubectl-client-side-apply";

/// The field managers of deployment tools, whose fields Windlass takes over. `kubectl create`, `replace`, `edit`,
/// `patch` and `scale` are excluded because they make deliberate manual changes, such as adding a password to a Secret
/// from Git.
const TOOLS: [&str; 10] = [
    KUBECTL_APPLY,
    "kubectl",
    "argocd-controller",
    "argocd-application-controller",
    "helm",
    "Helm",
    "helm-controller",
    "kustomize-controller",
    "fleetagent",
    FIELD_MANAGER,
];

/// The field managers of other programs with which users edit objects: `oc`, k9s, Lens and web consoles.
const EDITORS: [&str; 5] = ["oc", "k9s", "node-fetch", "Mozilla", "dashboard"];

/// The label that Argo CD uses for tracking, instead of or in addition to its annotation.
const ARGO_LABEL: &str = "app.kubernetes.io/instance";
/// The label that Helm adds to the objects of a release.
const MANAGED_BY_LABEL: &str = "app.kubernetes.io/managed-by";
/// The annotation that distinguishes the objects of several Argo CD installations.
const ARGO_INSTALLATION: &str = "argocd.argoproj.io/installation-id";

/// Returns the merge patch that transfers other tools' fields to Windlass before an apply, or `None` if there are no
/// such fields. `reclaimed` is a set of users' fields to transfer too. The patch fails if the object has changed since it
/// was read.
#[must_use]
pub fn takeover(live: &Value, desired: &Value, reclaimed: Option<&Value>) -> Option<Value> {
    let (mut entries, annotations) = match with_former_fields(live, desired) {
        Some(entries) => (entries, json!({LAST_APPLIED_ANNOTATION: null})),
        None => (reclaimed.map(|_| entries(live).cloned().collect())?, json!({})),
    };
    reclaimed.into_iter().for_each(|fields| reclaim(&mut entries, fields, manifest::api_version(live)));
    Some(json!({"metadata": {
        "uid": text(live, &["metadata", "uid"]),
        "resourceVersion": text(live, &["metadata", "resourceVersion"]),
        "managedFields": entries,
        "annotations": annotations,
    }}))
}

/// Returns the `managedFields` in which Windlass has the fields of the other tools, or `None` if they have none.
fn with_former_fields(live: &Value, desired: &Value) -> Option<Vec<Value>> {
    let entries = json::at(live, &["metadata", "managedFields"])?.as_array()?;
    let mut ours = entries.iter().filter(|entry| is_whole(entry) && is_ours(entry));
    if ours.clone().any(applies) {
        // A list with duplicate keys was merged on the client, which created a separate Update entry. Its fields would
        // not be removed when they are removed from Git.
        let was_merged = ours.any(|entry| !applies(entry));
        let is_applied_over = entries.iter().any(|entry| text(entry, &["manager"]) == KUBECTL_APPLY);
        if is_applied_over {
            // A user has since run `kubectl apply`. Take over those fields, so that the ones that are not in Git are
            // removed.
        } else if !was_merged || diff::duplicate_keys(live).is_empty() || !diff::duplicate_keys(desired).is_empty() {
            return None;
        }
    }
    let version = version(entries)?;
    let (former, mut kept): (Vec<&Value>, Vec<&Value>) = entries.iter().partition(|entry| is_former(entry, version));
    let fields = joined(former.into_iter().filter_map(|entry| entry.get("fieldsV1")), desired);
    let ours = applied_entry(version, &fields);
    kept.push(&ours);
    Some(kept.into_iter().cloned().collect())
}

fn applied_entry(version: &str, fields: &Value) -> Value {
    json!({"manager": FIELD_MANAGER, "operation": "Apply", "apiVersion": version, "fieldsType": "FieldsV1", "fieldsV1": fields})
}

/// Returns the set of a manifest's fields that users own, joined with a `known` set. Returns `None` if it is empty.
pub(crate) fn manual_fields(live: &Value, desired: &Value, known: Option<&Value>) -> Option<Value> {
    let users = entries(live).filter(|entry| is_whole(entry) && is_manual(entry));
    let found: Vec<Value> = users.filter_map(|entry| Some(within(entry.get("fieldsV1")?, desired))).collect();
    // Without a manifest, the replica count is left out: removing it from Git hands it to an autoscaler.
    Some(joined(found.iter().chain(known), &Value::Null)).filter(|fields| !is_empty(fields))
}

/// Returns the part of a `fieldsV1` set that a manifest does not set, or `None` if it sets all of it.
pub(crate) fn removed_fields(fields: &Value, desired: &Value) -> Option<Value> {
    let mut removed = fields.clone();
    subtract(&mut removed, &within(fields, desired));
    Some(removed).filter(|removed| !is_empty(removed))
}

/// Moves a set of fields from the entries of users to that of Windlass.
fn reclaim(entries: &mut Vec<Value>, fields: &Value, version: &str) {
    let users = entries.iter_mut().filter(|entry| is_whole(entry) && is_manual(entry));
    users.filter_map(|entry| entry.get_mut("fieldsV1")).for_each(|owned| subtract(owned, fields));
    let ours = entries.iter_mut().find(|entry| is_whole(entry) && is_ours(entry) && applies(entry));
    match (ours.and_then(|entry| entry.get_mut("fieldsV1")), fields) {
        (Some(Value::Object(ours)), Value::Object(fields)) => join(ours, fields),
        _ => entries.push(applied_entry(version, fields)),
    }
}

/// Removes the fields of `other` from the `fieldsV1` set `fields`.
fn subtract(fields: &mut Value, other: &Value) {
    let Value::Object(fields) = fields else { return };
    fields.retain(|key, below| {
        let Some(other) = other.get(key) else { return true };
        subtract(below, other);
        !is_empty(below)
    });
}

/// Returns whether a live object has fields to take over. A sync takes them if it [`migrates`](crate::options::migrates) and the manifest has no duplicate list
/// keys: such a manifest is merged on the client, which needs the last-applied annotation.
pub(crate) fn is_possible(live: &Value) -> bool {
    with_former_fields(live, &Value::Null).is_some()
}

/// Returns the `fieldsV1` set that other deployment tools applied, or `None` if Windlass has already written the
/// object. The comparison uses it to find fields that were removed from Git before the first sync.
#[must_use]
pub fn inherited(live: &Value, desired: &Value) -> Option<Value> {
    let entries = json::at(live, &["metadata", "managedFields"])?.as_array()?;
    if entries.iter().any(is_ours) {
        return None;
    }
    let version = version(entries)?;
    let last = annotated_manifest(live);
    let former = entries.iter().filter(|entry| is_former(entry, version));
    let wanted: Vec<Value> = former
        .filter_map(|entry| match (&last, entry.get("fieldsV1")?) {
            // A manager that uses Update also owns defaulted fields, so keep only the fields of its last applied
            // manifest.
            (Some(last), fields) if !applies(entry) => Some(within(fields, last)),
            (_, fields) => Some(fields.clone()),
        })
        .collect();
    let mut fields = joined(wanted.iter(), desired);
    // The tracking metadata of Argo CD and Helm is not in Git. The first sync removes it, but it must not make the resource
    // OutOfSync.
    let tracked = tracking::tracked_by(live);
    if tracked.is_some() && tracked == manifest::label(live, ARGO_LABEL) {
        leave(&mut fields, &["f:metadata", "f:labels", &format!("f:{ARGO_LABEL}")]);
    }
    for annotation in [ARGO_INSTALLATION, "meta.helm.sh/release-name", "meta.helm.sh/release-namespace"] {
        leave(&mut fields, &["f:metadata", "f:annotations", &format!("f:{annotation}")]);
    }
    if manifest::label(live, MANAGED_BY_LABEL) == Some("Helm") {
        leave(&mut fields, &["f:metadata", "f:labels", &format!("f:{MANAGED_BY_LABEL}")]);
    }
    Some(fields)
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
    let mut tools = entries(live).filter(|entry| is_whole(entry) && is_tool(entry)).peekable();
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

/// Returns the subset of a `fieldsV1` set that is present in `object`.
fn within(fields: &Value, object: &Value) -> Value {
    let Some(fields) = fields.as_object() else { return Value::Null };
    let found = fields.iter().filter_map(|(key, below)| {
        let inner = match key.split_once(':') {
            Some(("f", name)) => object.get(name)?,
            Some(("k", element)) => {
                let element: Map<String, Value> = serde_json::from_str(element).ok()?;
                // A key field that the manifest omits was defaulted.
                let is_it = |item: &&Value| element.iter().all(|(name, key)| item.get(name).is_none_or(|it| it == key));
                object.as_array()?.iter().find(is_it)?
            }
            Some(("v", member)) => {
                let member: Value = serde_json::from_str(member).ok()?;
                object.as_array()?.iter().find(|item| **item == member)?
            }
            _ => return Some((key.clone(), below.clone())),
        };
        let found = within(below, inner);
        // An empty node would mean ownership of the whole value.
        let is_emptied = is_empty(&found) && !is_empty(below);
        (!is_emptied).then(|| (key.clone(), found))
    });
    Value::Object(found.collect())
}

/// Removes a field from a `fieldsV1` set, along with any parents that become empty. An empty node would mean ownership
/// of the whole value.
fn leave(fields: &mut Value, path: &[&str]) {
    if json::remove(fields, path).is_some()
        && let Some((_, above)) = path.split_last()
        && json::at(fields, above).is_some_and(is_empty)
    {
        leave(fields, above);
    }
}

fn is_empty(fields: &Value) -> bool {
    fields.as_object().is_none_or(Map::is_empty)
}

fn is_whole(entry: &Value) -> bool {
    text(entry, &["subresource"]).is_empty()
}

fn applies(entry: &Value) -> bool {
    text(entry, &["operation"]) == "Apply"
}

pub(crate) fn is_ours(entry: &Value) -> bool {
    text(entry, &["manager"]) == FIELD_MANAGER
}

fn is_tool(entry: &Value) -> bool {
    TOOLS.contains(&text(entry, &["manager"]))
}

/// Returns whether a user's edit has made the entry.
pub(crate) fn is_manual(entry: &Value) -> bool {
    let manager = text(entry, &["manager"]);
    manager.starts_with("kubectl") || EDITORS.contains(&manager)
}

pub(crate) fn is_controller(entry: &Value) -> bool {
    !is_manual(entry) && !is_tool(entry)
}

/// Returns the entries of an object's `managedFields`.
pub(crate) fn entries(live: &Value) -> impl Iterator<Item = &Value> {
    json::at(live, &["metadata", "managedFields"]).and_then(Value::as_array).into_iter().flatten()
}

/// Returns the API version of the first deployment tool's entry. Field sets of different versions cannot be merged.
fn version(entries: &[Value]) -> Option<&str> {
    entries.iter().find(|entry| is_whole(entry) && is_tool(entry)).map(|entry| text(entry, &["apiVersion"]))
}

fn is_former(entry: &Value, version: &str) -> bool {
    is_whole(entry) && is_tool(entry) && text(entry, &["apiVersion"]) == version
}

/// Returns the union of several `fieldsV1` sets, without the fields that must not be taken over.
fn joined<'a>(sets: impl Iterator<Item = &'a Value>, desired: &Value) -> Value {
    let mut fields = Map::new();
    for more in sets.filter_map(Value::as_object) {
        join(&mut fields, more);
    }
    if let Some(Value::Object(texts)) = fields.remove("f:stringData") {
        // The API server stores `stringData` in `data`.
        join(&mut fields, &Map::from_iter([("f:data".to_owned(), Value::Object(texts))]));
    }
    let mut fields = Value::Object(fields);
    leave(&mut fields, &["f:status"]);
    leave(&mut fields, &["f:metadata", "f:annotations", &format!("f:{LAST_APPLIED_ANNOTATION}")]);
    if json::at(desired, &["spec", "replicas"]).is_none() {
        // Git does not set the replica count. If Windlass owned the field, the next apply would reset it to 1.
        leave(&mut fields, &["f:spec", "f:replicas"]);
    }
    fields
}

/// Adds the fields of `more` to the `fieldsV1` set `fields`.
fn join(fields: &mut Map<String, Value>, more: &Map<String, Value>) {
    for (key, value) in more {
        match (fields.get_mut(key), value) {
            (Some(Value::Object(known)), Value::Object(value)) => join(known, value),
            (Some(_), _) => {}
            (None, value) => drop(fields.insert(key.clone(), value.clone())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(manager: &str, operation: &str, fields: &Value) -> Value {
        json!({"manager": manager, "operation": operation, "apiVersion": "apps/v1", "fieldsType": "FieldsV1", "fieldsV1": fields})
    }

    fn live(entries: &[Value]) -> Value {
        json!({"metadata": {"uid": "u", "resourceVersion": "7", "managedFields": entries}})
    }

    #[test]
    fn fields_of_deployment_tools_are_taken_over() {
        let spec = |field: &str| json!({"f:spec": {field: {}, "f:replicas": {}}});
        let object = live(&[
            entry("kubectl-client-side-apply", "Update", &spec("f:a")),
            entry("kubectl-edit", "Update", &spec("f:b")),
            entry("helm", "Update", &spec("f:c")),
        ]);
        let patch = takeover(&object, &json!({"spec": {"replicas": 2}}), None).unwrap();
        let entries = patch["metadata"]["managedFields"].as_array().unwrap();
        assert_eq!(entries.len(), 2);
        assert_eq!(entries[1]["fieldsV1"], json!({"f:spec": {"f:a": {}, "f:c": {}, "f:replicas": {}}}));
        assert_eq!((&patch["metadata"]["resourceVersion"], &entries[1]["operation"]), (&json!("7"), &json!("Apply")));
        // A replica count that Git does not set gets no owner, so it keeps its value.
        let patch = takeover(&object, &json!({"spec": {}}), None).unwrap();
        assert_eq!(patch["metadata"]["managedFields"][1]["fieldsV1"]["f:spec"], json!({"f:a": {}, "f:c": {}}));
    }

    #[test]
    fn merged_fields_are_taken_over_once_git_has_no_duplicate_keys() {
        let env = |names: &[&str]| json!({"spec": {"env": names.iter().map(|name| json!({"name": name})).collect::<Vec<_>>()}});
        let fields = |name: &str| json!({"f:spec": {"f:env": {name: {}}}});
        let merged = |names: &[&str]| {
            let mut object =
                live(&[entry(FIELD_MANAGER, "Apply", &fields("b")), entry(FIELD_MANAGER, "Update", &fields("a"))]);
            object["spec"] = env(names)["spec"].clone();
            object
        };
        let patch = takeover(&merged(&["a", "a", "b"]), &env(&["b"]), None).unwrap();
        let both = json!({"f:spec": {"f:env": {"a": {}, "b": {}}}});
        assert_eq!(patch["metadata"]["managedFields"][0]["fieldsV1"], both);
        assert_eq!(takeover(&merged(&["a", "b"]), &env(&["b"]), None), None);
        assert_eq!(takeover(&merged(&["a", "a", "b"]), &env(&["a", "a"]), None), None);
    }

    #[test]
    fn fields_of_deployment_tools_are_known_before_the_first_sync() {
        let fields = json!({"f:spec": {
            "f:hostNetwork": {}, "f:dnsPolicy": {}, "f:replicas": {},
            "f:ports": {r#"k:{"port":80,"protocol":"TCP"}"#: {".": {}, "f:port": {}, "f:protocol": {}}},
        }});
        let last = json!({"spec": {"hostNetwork": true, "replicas": 2, "ports": [{"port": 80}]}});
        let mut object = live(&[entry("argocd-controller", "Update", &fields)]);
        object["metadata"]["annotations"] = json!({LAST_APPLIED_ANNOTATION: last.to_string()});
        let port = json!({r#"k:{"port":80,"protocol":"TCP"}"#: {".": {}, "f:port": {}}});
        let wanted = json!({"f:spec": {"f:hostNetwork": {}, "f:ports": port}});
        assert_eq!(inherited(&object, &json!({})), Some(wanted));
        // With server-side apply, the field set is exactly the set of applied fields.
        let object = live(&[entry("argocd-controller", "Apply", &fields)]);
        assert_eq!(inherited(&object, &json!({"spec": {"replicas": 2}})), Some(fields.clone()));
        // Once Windlass has written an object, only its own fields are compared.
        let ours = entry(FIELD_MANAGER, "Update", &json!({}));
        assert_eq!(inherited(&live(&[entry("helm", "Update", &fields), ours]), &json!({})), None);
        assert_eq!(inherited(&live(&[entry("kubectl-edit", "Update", &fields)]), &json!({})), None);
    }

    #[test]
    fn argo_cd_tracking_metadata_is_not_inherited() {
        let object = |label: &str| {
            let marks = json!({"f:metadata": {"f:labels": {"f:app.kubernetes.io/instance": {}},
                "f:annotations": {"f:argocd.argoproj.io/installation-id": {}}}});
            let mut object = live(&[entry("argocd-controller", "Apply", &marks)]);
            object["apiVersion"] = json!("v1");
            object["kind"] = json!("ConfigMap");
            object["metadata"]["name"] = json!("a");
            object["metadata"]["labels"] = json!({"app.kubernetes.io/instance": label});
            object["metadata"]["annotations"] = json!({manifest::TRACKING_ANNOTATION: "shop:/ConfigMap:n/a"});
            inherited(&object, &json!({})).unwrap()
        };
        assert_eq!(object("shop"), json!({}));
        // This label has another value, so it came from a chart and was removed from it since.
        assert_eq!(object("web"), json!({"f:metadata": {"f:labels": {"f:app.kubernetes.io/instance": {}}}}));
    }

    #[test]
    fn own_fields_and_manual_changes_are_not_taken_over() {
        let fields = json!({"f:spec": {}});
        let ours = entry(FIELD_MANAGER, "Apply", &fields);
        assert_eq!(takeover(&live(&[ours, entry("helm", "Update", &fields)]), &json!({}), None), None);
        for person in ["kubectl-edit", "kubectl-create", "kubectl-replace"] {
            assert_eq!(takeover(&live(&[entry(person, "Update", &fields)]), &json!({}), None), None);
        }
        assert_eq!(takeover(&json!({}), &json!({}), None), None);
    }
}

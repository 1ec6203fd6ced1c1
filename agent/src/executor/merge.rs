//! Computes three-way merge patches like client-side `kubectl apply`. A patch sets the manifest's fields, and removes
//! those that are in the last-applied annotation but no longer in the manifest.
//!
//! For built-in types, the server merges lists by key (strategic merge patch), so removed entries are deleted by key.
//! Port lists are replaced as a whole: their key is the port number, so changing a number would leave the old entry
//! behind.

use serde_json::{Map, Value, json};
use windlass_engine::prepare;
use windlass_formats::json;
use windlass_model::{
    kinds,
    manifest::{self, FIELD_MANAGER},
};

/// The annotation in which `kubectl apply` records the last applied manifest.
pub(super) const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Returns whether kubectl sends strategic merge patches for an API group. It does for the built-in groups, except for those
/// of the extension API servers.
pub(super) fn supports_strategic(group: &str) -> bool {
    kinds::is_built_in_group(group) && !matches!(group, "apiextensions.k8s.io" | "apiregistration.k8s.io")
}

/// Returns the object with the last-applied annotation set. A Secret is returned unchanged, to keep its values out of
/// annotations.
pub(super) fn with_last_applied(object: &Value) -> Value {
    let mut desired = object.clone();
    if manifest::is_secret(object) {
        return desired;
    }
    json::remove(&mut desired, &["metadata", "annotations", LAST_APPLIED]);
    let text = format!("{desired}\n");
    json::set(&mut desired, &["metadata", "annotations", LAST_APPLIED], Value::from(text));
    desired
}

/// Returns the three-way strategic merge patch from `live` to `desired`.
pub(super) fn strategic(live: &Value, desired: &Value, reclaimed: Option<&Value>) -> Value {
    merge(&earlier(live, reclaimed), live, desired, Lists::ByKey)
}

/// Returns the three-way JSON merge patch from `live` to `desired`, which replaces lists as a whole.
pub(super) fn plain(live: &Value, desired: &Value, reclaimed: Option<&Value>) -> Value {
    merge(&earlier(live, reclaimed), live, desired, Lists::Whole)
}

/// Returns a strategic merge patch that replaces only the port lists, or `None` if `desired` has none.
pub(super) fn ports(live: &Value, desired: &Value) -> Option<Value> {
    let Value::Object(map) = desired else { return None };
    let mut patch = Map::new();
    for (key, value) in map {
        let inner = live.get(key).unwrap_or(&Value::Null);
        let found = match value {
            Value::Array(list) if key == "ports" => Some(replace_ports(inner, list)),
            Value::Object(_) => ports(inner, value),
            Value::Array(items) if CONTAINERS.contains(&key.as_str()) => {
                let items = items.iter().filter_map(|item| {
                    let name = item.get("name")?;
                    let mut patch = ports(&find(inner, "name", name), item)?;
                    json::set(&mut patch, &["name"], name.clone());
                    Some(patch)
                });
                let items: Vec<Value> = items.collect();
                (!items.is_empty()).then_some(Value::Array(items))
            }
            _ => None,
        };
        patch.extend(found.map(|found| (key.clone(), found)));
    }
    (!patch.is_empty()).then_some(Value::Object(patch))
}

/// Returns a patch that sets only a workload's update strategy, and removes defaulted parameters that the new strategy
/// does not allow.
pub(super) fn strategy(desired: &Value) -> Option<Value> {
    let mut desired = desired.clone();
    prepare::clear_rolling_update(&mut desired);
    let field =
        ["strategy", "updateStrategy"].into_iter().find(|field| json::at(&desired, &["spec", field]).is_some())?;
    Some(json!({"spec": {field: json::at(&desired, &["spec", field])}}))
}

#[derive(Clone, Copy)]
enum Lists {
    ByKey,
    Whole,
}

/// Returns the previously applied fields, and the live values of the `fieldsV1` set `reclaimed`.
fn earlier(live: &Value, reclaimed: Option<&Value>) -> Value {
    let mut last = last_applied(live);
    if let Some(reclaimed) = reclaimed {
        extend("", &mut last, covered(live, reclaimed));
    }
    last
}

/// Adds the fields and list entries of `more` that `object` lacks.
fn extend(list: &str, object: &mut Value, more: Value) {
    match (object, more) {
        (Value::Object(object), Value::Object(more)) => {
            for (name, value) in more {
                extend(&name, object.entry(&name).or_insert(Value::Null), value);
            }
        }
        (Value::Array(items), Value::Array(more)) => {
            let same = same_entry(list);
            for added in more {
                match items.iter_mut().find(|item| same(item, &added)) {
                    Some(item) => extend("", item, added),
                    None => items.push(added),
                }
            }
        }
        (object @ Value::Null, more) => *object = more,
        _ => {}
    }
}

/// Returns the previously applied fields, from the last-applied annotation or else from the `managedFields` entry of
/// Windlass's server-side apply.
fn last_applied(live: &Value) -> Value {
    let noted = manifest::annotation(live, LAST_APPLIED).and_then(|text| serde_json::from_str(text).ok());
    noted.unwrap_or_else(|| {
        let entries = json::at(live, &["metadata", "managedFields"]).and_then(Value::as_array);
        entries.and_then(|entries| applied_fields(entries)).map_or(Value::Null, |fields| covered(live, fields))
    })
}

/// Returns the field set of Windlass's server-side apply among the entries of `managedFields`.
fn applied_fields(entries: &[Value]) -> Option<&Value> {
    let is_ours = |entry: &&Value| {
        json::text(entry, &["manager"]) == FIELD_MANAGER && json::text(entry, &["operation"]) == "Apply"
    };
    entries.iter().rev().find(is_ours)?.get("fieldsV1")
}

/// Returns the part of an object that a `fieldsV1` field set selects.
fn covered(object: &Value, fields: &Value) -> Value {
    let Some(fields) = fields.as_object().filter(|fields| !fields.is_empty()) else { return object.clone() };
    match object {
        Value::Object(map) => {
            let names = fields.iter().filter_map(|(key, below)| Some((key.strip_prefix("f:")?, below)));
            let found = names.filter_map(|(name, below)| Some((name.to_owned(), covered(map.get(name)?, below))));
            Value::Object(found.collect())
        }
        Value::Array(items) => {
            let mut found = Vec::new();
            for (key, below) in fields {
                let Some(Value::Object(wanted)) = key.strip_prefix("k:").and_then(|key| serde_json::from_str(key).ok())
                else {
                    continue;
                };
                let is_it = |item: &&Value| wanted.iter().all(|(name, value)| item.get(name) == Some(value));
                let Some(item) = items.iter().find(is_it) else { continue };
                // Another manager can own the key of the entry.
                let mut item = covered(item, below);
                extend("", &mut item, Value::Object(wanted));
                found.push(item);
            }
            // A list without keyed entries is treated as one value.
            if found.is_empty() { object.clone() } else { Value::Array(found) }
        }
        _ => object.clone(),
    }
}

/// Removes from `object` the fields that another tool applied and `desired` lacks, as the first sync after a takeover
/// does. `patch` comes from [`windlass_engine::takeover::takeover`].
pub(crate) fn without_former(object: &mut Value, live: &Value, patch: &Value, desired: &Value) {
    let entries = json::at(patch, &["metadata", "managedFields"]).and_then(Value::as_array);
    if let Some(fields) = entries.and_then(|entries| applied_fields(entries)) {
        remove_gone("", object, &covered(live, fields), desired);
    }
}

/// Returns the approximate result of applying a manifest, for when no dry run is possible.
pub(crate) fn predict(live: &Value, desired: &Value, reclaimed: Option<&Value>) -> Value {
    let mut object = live.clone();
    remove_gone("", &mut object, &last_applied(live), desired);
    if let Some(patch) = windlass_engine::takeover::takeover(live, desired, reclaimed) {
        without_former(&mut object, live, &patch, desired);
    }
    overlay(&mut object, desired);
    object
}

/// Overlays the fields of `desired` on `object`. Lists are replaced as a whole.
fn overlay(object: &mut Value, desired: &Value) {
    match (object, desired) {
        (Value::Object(object), Value::Object(desired)) => {
            for (name, value) in desired {
                overlay(object.entry(name.clone()).or_insert(Value::Null), value);
            }
        }
        (object, desired) => *object = desired.clone(),
    }
}

/// Fills the missing fields of `object` with the API server's defaults. `made` is the object that the server would
/// create from the manifest alone.
pub(crate) fn with_defaults(object: &mut Value, live: &Value, made: &Value) {
    let mut made = made.clone();
    if let Some(parts) = made.as_object_mut() {
        parts.retain(|name, _| !["metadata", "status"].contains(&name.as_str()));
    }
    add_missing("", object, live, &made);
}

/// The fields that the API server allocates once. They are taken from the live object instead of from the defaults.
const ALLOCATED: &[&str] = &["clusterIP", "clusterIPs", "healthCheckNodePort", "nodePort", "volumeName"];

fn add_missing(list: &str, object: &mut Value, live: &Value, made: &Value) {
    match (object, made) {
        (Value::Object(object), Value::Object(made)) => {
            for (name, value) in made {
                let live = live.get(name);
                match object.get_mut(name) {
                    Some(object) => add_missing(name, object, live.unwrap_or(&Value::Null), value),
                    None => {
                        let kept = live.filter(|_| ALLOCATED.contains(&name.as_str()));
                        object.insert(name.clone(), kept.unwrap_or(value).clone());
                    }
                }
            }
        }
        (Value::Array(object), Value::Array(made)) => {
            let same = same_entry(list);
            for item in object {
                let live = live.as_array().and_then(|live| live.iter().find(|it| same(it, item)));
                if let Some(made) = made.iter().find(|it| same(it, item)) {
                    add_missing("", item, live.unwrap_or(&Value::Null), made);
                }
            }
        }
        _ => {}
    }
}

/// Returns a function that tests whether two entries of the named list have the same merge key.
pub(super) fn same_entry(list: &str) -> impl Fn(&Value, &Value) -> bool {
    let keys: Vec<&str> = KEYS.iter().filter(|(name, _)| *name == list).map(|(_, key)| *key).collect();
    let is_ports = list == "ports";
    let keys = if is_ports { vec!["containerPort", "port"] } else { keys };
    // The same port number can appear for both TCP and UDP.
    let protocol = |port: &Value| port.get("protocol").and_then(Value::as_str).unwrap_or("TCP").to_owned();
    move |a, b| {
        let is_same = keys.iter().any(|key| a.get(key).is_some() && a.get(key) == b.get(key));
        is_same && (!is_ports || protocol(a) == protocol(b))
    }
}

fn remove_gone(list: &str, object: &mut Value, last: &Value, desired: &Value) {
    match (object, last, desired) {
        (Value::Object(object), Value::Object(last), Value::Object(desired)) => {
            for (name, last) in last {
                match (object.get_mut(name), desired.get(name)) {
                    (Some(object), Some(desired)) => remove_gone(name, object, last, desired),
                    (_, None) => drop(object.remove(name)),
                    (None, _) => {}
                }
            }
        }
        (Value::Array(object), Value::Array(last), Value::Array(desired)) => {
            let same = same_entry(list);
            object.retain(|item| {
                !last.iter().any(|last| same(last, item)) || desired.iter().any(|desired| same(desired, item))
            });
            for item in object {
                let (last, desired) = (last.iter().find(|it| same(it, item)), desired.iter().find(|it| same(it, item)));
                if let (Some(last), Some(desired)) = (last, desired) {
                    remove_gone("", item, last, desired);
                }
            }
        }
        _ => {}
    }
}

fn merge(last: &Value, live: &Value, desired: &Value, lists: Lists) -> Value {
    let Value::Object(desired_map) = desired else { return desired.clone() };
    if live.is_null() {
        // With no live value to merge into, the server would treat patch directives as ordinary fields.
        return desired.clone();
    }
    let mut patch = Map::new();
    for (key, value) in desired_map {
        let (last, live) = (last.get(key).unwrap_or(&Value::Null), live.get(key).unwrap_or(&Value::Null));
        let merged = match (value, lists) {
            (Value::Object(_), _) => merge(last, live, value, lists),
            (Value::Array(items), Lists::ByKey) => merge_list(key, last, live, items),
            (value, _) => value.clone(),
        };
        patch.insert(key.clone(), merged);
    }
    if let (Value::Object(last), Value::Object(live)) = (last, live) {
        for key in last.keys().filter(|key| !desired_map.contains_key(*key) && live.contains_key(*key)) {
            patch.insert(key.clone(), Value::Null);
        }
    }
    Value::Object(patch)
}

fn merge_list(list: &str, last: &Value, live: &Value, desired: &[Value]) -> Value {
    if list == "ports" {
        return replace_ports(live, desired);
    }
    let Some((_, key)) = KEYS.iter().find(|(name, _)| *name == list) else { return Value::from(desired.to_vec()) };
    if has_duplicate_key(key, desired) || live.as_array().is_some_and(|live| has_duplicate_key(key, live)) {
        let replace = json!({"$patch": "replace"});
        return std::iter::once(&replace).chain(desired).cloned().collect();
    }
    let mut items: Vec<Value> = desired
        .iter()
        .map(|item| match item.get(key) {
            None => item.clone(),
            Some(value) => merge(&find(last, key, value), &find(live, key, value), item, Lists::ByKey),
        })
        .collect();
    for gone in last.as_array().into_iter().flatten().filter_map(|item| item.get(key)) {
        let is_desired = desired.iter().any(|item| item.get(key) == Some(gone));
        if !is_desired && !find(live, key, gone).is_null() {
            items.push(json!({"$patch": "delete", *key: gone}));
        }
    }
    Value::Array(items)
}

/// Returns whether two elements of a list have the same value for `key`. Merging by that key would combine them.
fn has_duplicate_key(key: &str, list: &[Value]) -> bool {
    let keys = || list.iter().filter_map(|item| item.get(key));
    keys().enumerate().any(|(index, value)| keys().skip(index + 1).any(|other| other == value))
}

/// Returns the element of a list whose `key` equals `value`, or null.
fn find(list: &Value, key: &str, value: &Value) -> Value {
    let mut items = list.as_array().into_iter().flatten();
    items.find(|item| item.get(key) == Some(value)).cloned().unwrap_or(Value::Null)
}

/// Returns a patch that replaces a port list with `desired`, keeping the node ports that the cluster allocated.
fn replace_ports(live: &Value, desired: &[Value]) -> Value {
    let mut items = vec![json!({"$patch": "replace"})];
    for port in desired {
        let mut port = port.clone();
        let same = ["name", "port"].iter().find_map(|key| {
            let same = find(live, key, port.get(key)?);
            (!same.is_null()).then_some(same)
        });
        if let Some(node_port) = same.and_then(|same| same.get("nodePort").cloned())
            && port.get("nodePort").is_none()
        {
            json::set(&mut port, &["nodePort"], node_port);
        }
        items.push(port);
    }
    Value::Array(items)
}

/// The fields of a Pod spec that list containers.
const CONTAINERS: [&str; 3] = ["containers", "initContainers", "ephemeralContainers"];
/// The merge keys of lists in built-in types (`patchMergeKey` in Kubernetes 1.36). Any other list is replaced as a
/// whole.
const KEYS: [(&str, &str); 17] = [
    ("containers", "name"),
    ("initContainers", "name"),
    ("ephemeralContainers", "name"),
    ("env", "name"),
    ("volumes", "name"),
    ("volumeMounts", "mountPath"),
    ("volumeDevices", "devicePath"),
    ("imagePullSecrets", "name"),
    ("hostAliases", "ip"),
    ("topologySpreadConstraints", "topologyKey"),
    ("resourceClaims", "name"),
    ("schedulingGates", "name"),
    ("ownerReferences", "uid"),
    ("conditions", "type"),
    ("secrets", "name"),
    ("webhooks", "name"),
    ("matchConditions", "name"),
];

#[cfg(test)]
mod tests {
    use super::*;

    fn strategic_of(live: &Value, desired: &Value) -> Value {
        strategic(live, desired, None)
    }

    fn live(last: &Value, mut object: Value) -> Value {
        json::set(&mut object, &["metadata", "annotations", LAST_APPLIED], Value::from(last.to_string()));
        object
    }

    #[test]
    fn fields_removed_from_the_manifest_are_deleted() {
        let last = json!({"spec": {"a": 1, "b": 2, "c": 3}});
        let live = live(&last, json!({"spec": {"a": 1, "b": 2, "foreign": true}}));
        assert_eq!(plain(&live, &json!({"spec": {"a": 5}}), None), json!({"spec": {"a": 5, "b": null}}));
    }

    #[test]
    fn managed_fields_replace_a_missing_last_applied_annotation() {
        let fields = json!({
            "f:data": {"f:a": {}, "f:b": {}},
            "f:spec": {"f:containers": {"k:{\"name\":\"web\"}": {".": {}, "f:name": {}, "f:env": {"k:{\"name\":\"A\"}": {
                ".": {}, "f:name": {}, "f:valueFrom": {}}}}}},
        });
        let entry = json!({"manager": FIELD_MANAGER, "operation": "Apply", "fieldsV1": fields});
        let env = json!([{"name": "A", "valueFrom": {"x": 1}}]);
        let live = json!({
            "metadata": {"managedFields": [entry]}, "data": {"a": 1, "b": 2, "theirs": 3},
            "spec": {"containers": [{"name": "web", "env": env}, {"name": "injected"}]},
        });
        let web = json!([{"name": "web", "env": [{"name": "A", "value": "1"}]}]);
        let patch = strategic_of(&live, &json!({"data": {"a": 1}, "spec": {"containers": web}}));
        assert_eq!(patch["data"], json!({"a": 1, "b": null}));
        let expected = json!([{"name": "web", "env": [{"name": "A", "value": "1", "valueFrom": null}]}]);
        assert_eq!(patch["spec"]["containers"], expected);
    }

    #[test]
    fn a_takeover_removes_the_other_tools_fields_that_are_not_in_git() {
        let fields = json!({
            "f:data": {"f:a": {}, "f:b": {}},
            "f:spec": {"f:ports": {"k:{\"port\":80}": {}, "k:{\"port\":81}": {}}},
        });
        let live = json!({"data": {"a": 1, "b": 2, "theirs": 3}, "spec": {"ports": [{"port": 80}, {"port": 81}, {"port": 82}]}});
        let patch = json!({"metadata": {"managedFields": [{"manager": FIELD_MANAGER, "operation": "Apply", "fieldsV1": fields}]}});
        let mut predicted = live.clone();
        without_former(&mut predicted, &live, &patch, &json!({"data": {"a": 1}, "spec": {"ports": [{"port": 80}]}}));
        let expected = json!({"data": {"a": 1, "theirs": 3}, "spec": {"ports": [{"port": 80}, {"port": 82}]}});
        assert_eq!(predicted, expected);
    }

    #[test]
    fn ports_with_different_protocols_are_distinct() {
        let ports = json!([{"port": 53, "protocol": "TCP"}, {"port": 53, "protocol": "UDP"}]);
        let live = json!({"spec": {"ports": ports}});
        let fields = json!({"f:spec": {"f:ports": {
            "k:{\"port\":53,\"protocol\":\"TCP\"}": {"f:port": {}, "f:protocol": {}},
            "k:{\"port\":53,\"protocol\":\"UDP\"}": {"f:port": {}, "f:protocol": {}},
        }}});
        let patch = json!({"metadata": {"managedFields": [{"manager": FIELD_MANAGER, "operation": "Apply", "fieldsV1": fields}]}});
        let desired = json!({"spec": {"ports": [{"port": 53}, {"port": 53, "protocol": "UDP"}]}});
        let mut predicted = live.clone();
        without_former(&mut predicted, &live, &patch, &desired);
        with_defaults(&mut predicted, &live, &live);
        assert_eq!(predicted, live);
    }

    #[test]
    fn fields_that_are_no_longer_set_get_their_defaults() {
        let made = json!({"spec": {"clusterIP": "10.0.0.9", "deadline": 600, "containers": [{"name": "web", "policy": "Always"}]}});
        let live = json!({"spec": {"clusterIP": "10.0.0.1", "deadline": 300, "containers": [{"name": "web", "policy": "Never"}]}});
        let mut predicted = json!({"spec": {"containers": [{"name": "web"}, {"name": "injected"}]}});
        with_defaults(&mut predicted, &live, &made);
        let containers = json!([{"name": "web", "policy": "Always"}, {"name": "injected"}]);
        assert_eq!(predicted, json!({"spec": {"clusterIP": "10.0.0.1", "deadline": 600, "containers": containers}}));
    }

    #[test]
    fn entries_of_lists_are_deleted_by_name() {
        let last = json!({"containers": [{"name": "a", "x": 1}, {"name": "b"}]});
        let live = live(&last, json!({"containers": [{"name": "a", "x": 1}, {"name": "b"}, {"name": "injected"}]}));
        let desired = json!({"containers": [{"name": "a"}]});
        let expected = json!({"containers": [{"name": "a", "x": null}, {"name": "b", "$patch": "delete"}]});
        assert_eq!(strategic_of(&live, &desired), expected);
        assert_eq!(plain(&live, &desired, None), desired);
    }

    #[test]
    fn lists_merge_by_their_own_keys() {
        let mounts = |paths: &[&str]| {
            let list: Vec<Value> = paths.iter().map(|path| json!({"mountPath": path, "name": "v"})).collect();
            json!({"volumeMounts": list})
        };
        let live = live(&mounts(&["/a", "/b"]), mounts(&["/a", "/b", "/injected"]));
        let patch = strategic_of(&live, &mounts(&["/a"]));
        assert_eq!(patch["volumeMounts"][1], json!({"$patch": "delete", "mountPath": "/b"}));
    }

    #[test]
    fn lists_with_duplicate_keys_are_replaced() {
        let env = |values: &[&str]| values.iter().map(|value| json!({"name": "A", "value": value})).collect::<Vec<_>>();
        let web = |values: &[&str]| json!({"containers": [{"name": "web", "env": env(values), "ports": [{"containerPort": 80}]}]});
        let live = live(&web(&["1", "2"]), web(&["1", "2"]));
        for values in [&["1", "3"][..], &["1"]] {
            let patch = strategic_of(&live, &web(values));
            let (first, rest) = patch["containers"][0]["env"].as_array().unwrap().split_first().unwrap();
            assert_eq!((first, rest), (&json!({"$patch": "replace"}), &*env(values)));
        }
        // A new container has no list to replace.
        let new = json!({"containers": [{"name": "new", "env": env(&["1", "2"]), "ports": [{"containerPort": 81}]}]});
        assert_eq!(strategic_of(&live, &new)["containers"][0], new["containers"][0]);
    }

    #[test]
    fn ports_are_replaced_and_keep_their_node_ports() {
        let service = |port: u16| json!({"spec": {"type": "NodePort", "ports": [{"name": "http", "port": port}]}});
        let mut live = service(8080);
        live["spec"]["ports"][0]["nodePort"] = json!(30_123);
        let expected = json!([{"$patch": "replace"}, {"name": "http", "port": 80, "nodePort": 30_123}]);
        assert_eq!(ports(&live, &service(80)).unwrap()["spec"]["ports"], expected);
        let container = json!({"name": "c", "image": "x", "ports": [{"containerPort": 80}]});
        let web = json!({"spec": {"template": {"spec": {"containers": [container]}}}});
        let containers = json!([{"name": "c", "ports": [{"$patch": "replace"}, {"containerPort": 80}]}]);
        assert_eq!(ports(&json!({}), &web).unwrap()["spec"]["template"]["spec"]["containers"], containers);
        assert_eq!(ports(&json!({}), &json!({"data": {"a": "b"}})), None);
    }

    #[test]
    fn secrets_are_not_copied_into_annotations() {
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "data": {"password": "x"}});
        assert_eq!(with_last_applied(&secret), secret);
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"a": "b"}});
        assert!(manifest::annotation(&with_last_applied(&map), LAST_APPLIED).unwrap().contains("ConfigMap"));
    }
}

//! Compares lists, which are merged by key, merged as sets, or atomic.
//!
//! If Windlass has applied the object before, its `managedFields` entry gives the list type. Otherwise a table of the
//! built-in types gives the merge keys. All other lists are atomic.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::{DiffWalker, PathSegment, fields::OwnedFields};

impl<'a> DiffWalker<'a> {
    pub(super) fn list(
        &mut self,
        key: &'a str,
        desired: &'a [Value],
        live: &'a [Value],
        owned: OwnedFields<'a>,
        depth: usize,
    ) {
        if self.is_verbatim() {
            self.atomic(key, desired, live, depth);
            return;
        }
        match self.keys_of(key, desired, live, owned) {
            Some(keys) => self.keyed(&keys, desired, live, owned, depth),
            None if is_set(key, owned, desired) => self.set(desired, live, owned),
            None => self.atomic(key, desired, live, depth),
        }
    }

    /// Returns the merge keys of a list. Returns `None` if the list is not keyed, or if an element has a duplicate or
    /// missing key.
    fn keys_of(&self, key: &str, desired: &[Value], live: &[Value], owned: OwnedFields<'_>) -> Option<Vec<String>> {
        let learnt = owned.elements().next().map(|(key, _)| key.keys().cloned().collect::<Vec<_>>());
        if owned.is_known() && learnt.is_none() {
            return None;
        }
        let known = || {
            let entry = KEYED
                .iter()
                .find(|(list, parent, _)| *list == key && (parent.is_empty() || self.has_parent(parent)))?;
            Some(entry.2.iter().map(|key| (*key).to_owned()).collect())
        };
        let keys = learnt.or_else(known)?;
        let unique = |list: &[Value]| {
            let mut seen = BTreeSet::new();
            list.iter().all(|item| identity(item, &keys).is_some_and(|identity| seen.insert(identity)))
        };
        (unique(desired) && unique(live)).then_some(keys)
    }

    fn has_parent(&self, parent: &str) -> bool {
        self.path.iter().any(|step| matches!(step, PathSegment::Key(key) if *key == parent))
    }

    fn keyed(
        &mut self,
        keys: &[String],
        desired: &'a [Value],
        live: &'a [Value],
        owned: OwnedFields<'a>,
        depth: usize,
    ) {
        for (index, item) in desired.iter().enumerate() {
            let wanted = identity(item, keys);
            let found = live.iter().find(|live| identity(live, keys) == wanted);
            let below = owned
                .elements()
                .find(|(key, _)| identity(&Value::Object(key.clone()), keys) == wanted)
                .map(|(_, below)| below)
                .unwrap_or_default();
            self.under(PathSegment::Index(index), |walk| match (item, found) {
                (Value::Object(item), Some(Value::Object(found))) => walk.object(item, found, below, depth + 1),
                _ => walk.note(None),
            });
        }
        // Find the elements that Windlass owns but the manifest no longer contains.
        for (key, _) in owned.elements() {
            let lost = identity(&Value::Object(key), keys);
            if desired.iter().any(|item| identity(item, keys) == lost) {
                continue;
            }
            if let Some((index, item)) = live.iter().enumerate().find(|(_, item)| identity(item, keys) == lost) {
                self.under(PathSegment::Index(index), |walk| walk.note(Some(item)));
            }
        }
    }

    fn set(&mut self, desired: &'a [Value], live: &'a [Value], owned: OwnedFields<'a>) {
        for (index, item) in desired.iter().enumerate() {
            if !live.contains(item) {
                self.under(PathSegment::Index(index), |walk| walk.note(None));
            }
        }
        for member in owned.members() {
            if !desired.contains(&member)
                && let Some((index, item)) = live.iter().enumerate().find(|(_, item)| **item == member)
            {
                self.under(PathSegment::Index(index), |walk| walk.note(Some(item)));
            }
        }
    }

    /// Compares an atomic list element by element, allowing for fields that the API server has defaulted.
    fn atomic(&mut self, key: &'a str, desired: &'a [Value], live: &'a [Value], depth: usize) {
        if desired.len() != live.len() {
            if !(live.is_empty() && desired.iter().all(|item| self.is_absent(key, item))) {
                self.note(None);
            }
            return;
        }
        for (index, (item, found)) in desired.iter().zip(live).enumerate() {
            self.under(PathSegment::Index(index), |walk| {
                walk.field(key, Some(item), Some(found), OwnedFields::default(), depth + 1)
            });
        }
    }
}

/// A duplicate merge key in a keyed list. Server-side apply rejects such a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DuplicateKey {
    /// The JSON pointer to the list.
    pub(crate) list: String,
    /// The duplicate key in the API server's notation, such as `[name="A"]`.
    pub(crate) key: String,
}

impl DuplicateKey {
    /// Returns whether a JSON pointer refers to the list or to a value inside it.
    pub(crate) fn contains_pointer(&self, pointer: &str) -> bool {
        pointer.strip_prefix(&self.list).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

/// Returns one entry for each list in the object that has a duplicate merge key.
pub(crate) fn duplicate_keys(object: &Value) -> Vec<DuplicateKey> {
    let mut found = Vec::new();
    find_duplicate_keys(object, &mut String::new(), &mut found);
    found
}

fn find_duplicate_keys(value: &Value, pointer: &mut String, found: &mut Vec<DuplicateKey>) {
    if pointer.len() > super::POINTER_MAX {
        return;
    }
    let length = pointer.len();
    match value {
        Value::Object(map) => {
            for (name, value) in map {
                pointer.push('/');
                pointer.push_str(&name.replace('~', "~0").replace('/', "~1"));
                let key = value.as_array().and_then(|items| first_duplicate_key(name, items));
                found.extend(key.map(|key| DuplicateKey { list: pointer.clone(), key }));
                find_duplicate_keys(value, pointer, found);
                pointer.truncate(length);
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                pointer.push_str(&format!("/{index}"));
                find_duplicate_keys(item, pointer, found);
                pointer.truncate(length);
            }
        }
        _ => {}
    }
}

/// Returns the first duplicate merge key in a list.
fn first_duplicate_key(list: &str, items: &[Value]) -> Option<String> {
    let keys = known_keys(list, items)?;
    let mut seen = BTreeSet::new();
    let mut identities = items.iter().filter_map(|item| identity(item, &keys));
    let doubled = identities.find(|identity| !seen.insert(identity.clone()))?;
    let fields: Map<String, Value> = serde_json::from_str(&doubled).ok()?;
    let fields: Vec<String> = fields.iter().map(|(field, value)| format!("{field}={value}")).collect();
    Some(format!("[{}]", fields.join(",")))
}

/// Returns a list's merge keys from the built-in table, if every element has a unique key. The simulated cluster uses
/// this.
pub(crate) fn list_keys(list: &str, items: &[Value]) -> Option<Vec<String>> {
    let keys = known_keys(list, items)?;
    let mut seen = BTreeSet::new();
    let unique = items.iter().all(|item| identity(item, &keys).is_some_and(|identity| seen.insert(identity)));
    unique.then_some(keys)
}

fn known_keys(list: &str, items: &[Value]) -> Option<Vec<String>> {
    let entry =
        KEYED.iter().find(|(name, parent, _)| *name == list && (parent.is_empty() || items_are_ports(items)))?;
    Some(entry.2.iter().map(|key| (*key).to_owned()).collect())
}

/// Returns whether the elements are container ports, owner references or conditions. This excludes Service ports, which
/// have different keys.
fn items_are_ports(items: &[Value]) -> bool {
    items
        .iter()
        .all(|item| item.get("containerPort").is_some() || item.get("uid").is_some() || item.get("type").is_some())
}

/// Returns the merge keys of an element as a JSON string, or `None` if it has none of them. A missing `protocol`
/// defaults to TCP.
fn identity(item: &Value, keys: &[String]) -> Option<String> {
    let map = item.as_object()?;
    let mut identity = Map::new();
    for key in keys {
        let default = if key == "protocol" { Some(Value::from("TCP")) } else { None };
        if let Some(value) = map.get(key).cloned().or(default) {
            identity.insert(key.clone(), value);
        }
    }
    // The protocol alone does not identify an element.
    identity.keys().any(|key| key != "protocol").then(|| Value::Object(identity).to_string())
}

fn is_set(key: &str, owned: OwnedFields<'_>, desired: &[Value]) -> bool {
    let scalars = desired.iter().all(|item| !item.is_object() && !item.is_array());
    scalars && (owned.members().next().is_some() || (!owned.is_known() && key == "finalizers"))
}

/// The keyed lists of Kubernetes 1.36 (`+listMapKey`), as (list name, required ancestor or "", merge keys).
const KEYED: [(&str, &str, &[&str]); 21] = [
    ("containers", "", &["name"]),
    ("initContainers", "", &["name"]),
    ("ephemeralContainers", "", &["name"]),
    ("env", "", &["name"]),
    ("volumes", "", &["name"]),
    ("volumeMounts", "", &["mountPath"]),
    ("volumeDevices", "", &["devicePath"]),
    ("imagePullSecrets", "", &["name"]),
    ("secrets", "", &["name"]),
    ("hostAliases", "", &["ip"]),
    ("resourceClaims", "", &["name"]),
    ("schedulingGates", "", &["name"]),
    ("topologySpreadConstraints", "", &["topologyKey", "whenUnsatisfiable"]),
    ("ports", "containers", &["containerPort", "protocol"]),
    ("ports", "initContainers", &["containerPort", "protocol"]),
    ("ports", "ephemeralContainers", &["containerPort", "protocol"]),
    ("ownerReferences", "metadata", &["uid"]),
    ("webhooks", "", &["name"]),
    ("validations", "", &["expression"]),
    ("matchConditions", "", &["name"]),
    ("conditions", "status", &["type"]),
];

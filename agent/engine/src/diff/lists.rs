//! Compares lists, which are merged by key, merged as sets, or atomic.
//!
//! The `managedFields` of a list give its type. If no manager owns the list, a table of the built-in types gives the merge
//! keys, and all other lists are atomic.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::{
    fields::OwnedFields,
    pointer_step,
    walk::{DiffWalker, Owners, PathSegment},
};

impl<'a> DiffWalker<'a> {
    pub(super) fn list(&mut self, key: &'a str, desired: &'a [Value], live: &'a [Value], owners: Owners<'a>) {
        let may_merge = !(self.is_exact && owners.is_atomic);
        if may_merge
            && let Some(keys) = self.keys_of(key, &owners)
            && let Some((wanted, found)) = paired_identities(desired, live, &keys, owners.applied, &owners.all)
        {
            return self.keyed(&keys, (desired, &wanted), (live, &found), &owners);
        }
        let has_members = owners.all.iter().any(|fields| fields.members().next().is_some());
        let is_set = has_members || (key == "finalizers" && !owners.all.iter().any(|fields| fields.is_known()));
        if may_merge && is_set {
            return self.set(desired, live, &owners);
        }
        let owners = owners.into_atomic();
        if desired.len() != live.len() {
            return self.note(Some(&Value::from(desired)), Some(&Value::from(live)), &owners);
        }
        for (index, (item, found)) in desired.iter().zip(live).enumerate().filter(|(_, (item, found))| item != found) {
            self.under(PathSegment::Index(index), |walk| walk.field(key, item, Some(found), owners.clone()));
        }
    }

    /// Returns the merge keys of a list, or `None` if it is not keyed.
    fn keys_of(&self, key: &str, owners: &Owners<'_>) -> Option<Vec<String>> {
        if owners.all.iter().any(|fields| fields.is_known()) {
            let (keys, _) = owners.all.iter().find_map(|fields| fields.elements().next())?;
            return Some(keys.into_iter().map(|(key, _)| key).collect());
        }
        let has_parent =
            |parent: &str| self.path.iter().any(|it| matches!(it, PathSegment::Key(key) if *key == parent));
        let entry = KEYED.iter().find(|(list, parent, _)| *list == key && (parent.is_empty() || has_parent(parent)))?;
        Some(entry.2.iter().map(|key| (*key).to_owned()).collect())
    }

    /// Compares two lists by key. Each comes with the identities of its elements.
    fn keyed(
        &mut self,
        keys: &[String],
        (desired, wanted): (&'a [Value], &[String]),
        (live, found): (&'a [Value], &[String]),
        owners: &Owners<'a>,
    ) {
        for (index, (item, name)) in desired.iter().zip(wanted).enumerate() {
            let stored = live.iter().zip(found).find(|(_, other)| *other == name).map(|(stored, _)| stored);
            if stored != Some(item) {
                let owners = owners.child(|fields| owned_element(fields, keys, name));
                self.under(PathSegment::Index(index), |walk| match (item, stored) {
                    (Value::Object(item), Some(Value::Object(stored))) => walk.object(item, stored, owners),
                    // The API server gives an empty key its default, so the element is there under another identity.
                    _ if keys.iter().any(|key| item.get(key).is_some_and(|value| value == "")) => {
                        walk.note_replaced(item, &owners)
                    }
                    _ => walk.note(Some(item), None, &owners),
                });
            }
        }
        for (index, (item, name)) in live.iter().zip(found).enumerate() {
            if !wanted.contains(name) && owned_element(owners.applied, keys, name).is_known() {
                self.under(PathSegment::Index(index), |walk| walk.note_leftover(item));
            }
        }
        self.order(wanted, found);
    }

    fn set(&mut self, desired: &'a [Value], live: &'a [Value], owners: &Owners<'a>) {
        for (index, item) in desired.iter().enumerate().filter(|(_, item)| !live.contains(item)) {
            self.under(PathSegment::Index(index), |walk| walk.note(Some(item), None, &Owners::default()));
        }
        for (index, item) in live.iter().enumerate().filter(|(_, item)| !desired.contains(item)) {
            if owners.applied.members().any(|member| member == *item) {
                self.under(PathSegment::Index(index), |walk| walk.note_leftover(item));
            }
        }
        self.order(desired, live);
    }

    /// Records a difference if the elements that both lists contain are in another order. No manager owns the order.
    fn order<T: Clone + PartialEq + Into<Value>>(&mut self, desired: &[T], live: &[T]) {
        if !self.is_exact || desired == live {
            return;
        }
        let shared = |list: &[T], other: &[T]| list.iter().filter(|it| other.contains(it)).cloned().collect::<Value>();
        let (desired, live) = (shared(desired, live), shared(live, desired));
        if desired != live {
            self.note(Some(&desired), Some(&live), &Owners::default());
        }
    }
}

/// Returns the fields of the list element with this identity.
pub(super) fn owned_element<'a>(list: OwnedFields<'a>, keys: &[String], name: &str) -> OwnedFields<'a> {
    let mut elements = list.elements();
    let found = elements.find(|(key, _)| identity(&Value::Object(key.clone()), keys).as_deref() == Some(name));
    found.map(|(_, fields)| fields).unwrap_or_default()
}

/// Returns the identities of a manifest's elements and of the live ones. A key that the manifest omits has a default, which
/// the live element shows, unless that element belongs only to other managers.
pub(super) fn paired_identities(
    desired: &[Value],
    live: &[Value],
    keys: &[String],
    applied: OwnedFields<'_>,
    all: &[OwnedFields<'_>],
) -> Option<(Vec<String>, Vec<String>)> {
    let (mut wanted, found) = (unique_identities(desired, keys)?, unique_identities(live, keys)?);
    let is_owned = |fields: &OwnedFields<'_>, name: &str| owned_element(*fields, keys, name).is_known();
    for (index, item) in desired.iter().enumerate().filter(|(_, item)| keys.iter().any(|key| item.get(key).is_none())) {
        if wanted.get(index).is_some_and(|name| found.contains(name)) {
            continue;
        }
        let defaulted = live.iter().zip(&found).find(|(stored, name)| {
            keys.iter().all(|key| item.get(key).is_none_or(|value| stored.get(key) == Some(value)))
                && !wanted.contains(name)
                && (is_owned(&applied, name) || !all.iter().any(|fields| is_owned(fields, name)))
        });
        if let Some((name, (_, defaulted))) = wanted.get_mut(index).zip(defaulted) {
            name.clone_from(defaulted);
        }
    }
    Some((wanted, found))
}

/// Returns the identity of each element, or `None` if one has a duplicate or missing key.
pub(super) fn unique_identities(items: &[Value], keys: &[String]) -> Option<Vec<String>> {
    let identities: Vec<String> = items.iter().map(|item| identity(item, keys)).collect::<Option<_>>()?;
    (identities.iter().collect::<BTreeSet<_>>().len() == items.len()).then_some(identities)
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
                pointer.push_str(&pointer_step(name));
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
    known_keys(list, items).filter(|keys| unique_identities(items, keys).is_some())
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

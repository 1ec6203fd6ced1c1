//! Sets of field paths in the `FieldsV1` encoding of `metadata.managedFields`.
//!
//! A path element is `f:name` for a field, `k:{...}` for a list item identified by its keys, or `v:...` for a list item
//! identified by its value. `.` marks the enclosing element itself as a member.
//!
//! This is a reimplementation of package `fieldpath` in sigs.k8s.io/structured-merge-diff.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

/// Maximum nesting depth of a field set that a client sends.
const DEPTH_MAX: usize = 100;

/// A set of field paths, stored as a tree of path elements. A node can be a member itself or only a prefix of members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldSet {
    /// Whether the path that ends at this node is in the set.
    pub(super) member: bool,
    pub(super) children: BTreeMap<String, Self>,
}

impl FieldSet {
    /// Returns whether the set contains no paths.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.member && self.children.is_empty()
    }

    /// Adds `path` to the set.
    pub(super) fn insert(&mut self, path: &[String]) {
        let mut node = self;
        for element in path {
            node = node.children.entry(element.clone()).or_default();
        }
        node.member = true;
    }

    /// Returns whether the set contains exactly `path`.
    #[must_use]
    pub fn contains(&self, path: &[&str]) -> bool {
        let mut node = self;
        for element in path {
            let Some(next) = node.children.get(*element) else { return false };
            node = next;
        }
        node.member
    }

    /// Removes `path` and all paths below it.
    pub(super) fn remove(&mut self, path: &[&str]) {
        let Some((first, rest)) = path.split_first() else { return };
        if rest.is_empty() {
            self.children.remove(*first);
        } else if let Some(child) = self.children.get_mut(*first) {
            child.remove(rest);
            if child.is_empty() {
                self.children.remove(*first);
            }
        }
    }

    /// Returns the paths that are in either set.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        let mut all = self.clone();
        all.member |= other.member;
        for (element, theirs) in &other.children {
            let ours = all.children.entry(element.clone()).or_default();
            *ours = ours.union(theirs);
        }
        all
    }

    /// Returns the paths that are in this set but not in `other`.
    #[must_use]
    pub fn difference(&self, other: &Self) -> Self {
        self.combine(other, |ours, theirs| ours && !theirs, true)
    }

    /// Returns the paths of this set that are neither in `other` nor a prefix of one of its paths.
    pub(super) fn outside(&self, other: &Self) -> Self {
        self.combine(other, |_, _| false, true)
    }

    /// Returns the paths that are in both sets.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        self.combine(other, |ours, theirs| ours && theirs, false)
    }

    fn combine(&self, other: &Self, member: fn(bool, bool) -> bool, alone: bool) -> Self {
        let mut result = Self { member: member(self.member, other.member), children: BTreeMap::new() };
        for (element, ours) in &self.children {
            let child = match other.children.get(element) {
                Some(theirs) => ours.combine(theirs, member, alone),
                None if alone => ours.clone(),
                None => continue,
            };
            if !child.is_empty() {
                result.children.insert(element.clone(), child);
            }
        }
        result
    }

    /// Encodes the set as the `fieldsV1` value of a `managedFields` entry.
    #[must_use]
    pub fn to_fields(&self) -> Value {
        let mut fields = Map::new();
        if self.member && !self.children.is_empty() {
            fields.insert(".".to_owned(), json!({}));
        }
        fields.extend(self.children.iter().map(|(element, child)| (element.clone(), child.to_fields())));
        Value::Object(fields)
    }

    /// Parses the `fieldsV1` value of a `managedFields` entry. Returns `None` if it is malformed.
    #[must_use]
    pub fn from_fields(fields: &Value) -> Option<Self> {
        let mut set = Self::read(fields, 0)?;
        // `{}` encodes both an empty set and a member without children. The root is never a member.
        set.member = false;
        Some(set)
    }

    fn read(fields: &Value, depth: usize) -> Option<Self> {
        let map = fields.as_object().filter(|_| depth < DEPTH_MAX)?;
        let mut set = Self { member: map.is_empty(), children: BTreeMap::new() };
        for (element, child) in map {
            match element.as_str() {
                "." => set.member = true,
                known if ["f:", "k:", "v:", "i:"].iter().any(|prefix| known.starts_with(prefix)) => {
                    set.children.insert(element.clone(), Self::read(child, depth + 1)?);
                }
                _ => return None,
            }
        }
        Some(set)
    }

    /// Returns all paths in readable form, such as `.spec.source.path` or `.spec.sources[name="a"]`.
    #[must_use]
    pub fn paths(&self) -> Vec<String> {
        let mut paths = Vec::new();
        self.collect("", &mut paths);
        paths
    }

    fn collect(&self, path: &str, paths: &mut Vec<String>) {
        if self.member {
            paths.push(path.to_owned());
        }
        for (element, child) in &self.children {
            child.collect(&format!("{path}{}", readable(element)), paths);
        }
    }
}

/// Returns the path element for the field `name`.
pub(super) fn field(name: &str) -> String {
    format!("f:{name}")
}

/// Returns the path element that identifies a list item by its key fields, or `None` if the item has none of them.
pub(super) fn by_keys(item: &Value, keys: &[String]) -> Option<String> {
    let found: BTreeMap<&str, &Value> = keys.iter().filter_map(|key| Some((key.as_str(), item.get(key)?))).collect();
    (!found.is_empty()).then(|| format!("k:{}", json!(found)))
}

/// Returns the path element that identifies a list item by its value.
pub(super) fn by_value(item: &Value) -> String {
    format!("v:{item}")
}

fn readable(element: &str) -> String {
    match element.split_once(':') {
        Some(("k", keys)) => {
            let keys: BTreeMap<String, Value> = serde_json::from_str(keys).unwrap_or_default();
            let keys: Vec<String> = keys.iter().map(|(key, value)| format!("{key}={value}")).collect();
            format!("[{}]", keys.join(","))
        }
        Some(("v", value)) => format!("[={value}]"),
        Some(("i", index)) => format!("[{index}]"),
        Some((_, name)) => format!(".{name}"),
        None => element.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn field_sets_round_trip() {
        let fields = json!({"f:metadata": {"f:labels": {".": {}, "f:a": {}}}, "f:spec": {"f:sources":
            {"k:{\"name\":\"x\"}": {".": {}, "f:path": {}}}, "f:finalizers": {"v:\"y\"": {}}}});
        let set = FieldSet::from_fields(&fields).unwrap();
        assert_eq!(set.to_fields(), fields);
        assert_eq!(
            set.paths(),
            [
                ".metadata.labels",
                ".metadata.labels.a",
                ".spec.finalizers[=\"y\"]",
                ".spec.sources[name=\"x\"]",
                ".spec.sources[name=\"x\"].path"
            ]
        );
        assert!(set.difference(&set).is_empty());
        assert_eq!(set.intersection(&set), set);
        assert_eq!(set.union(&FieldSet::default()), set);
        assert!(FieldSet::from_fields(&json!({"name": {}})).is_none());
    }
}

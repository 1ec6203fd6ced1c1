//! The kinds that the API server serves, with their scopes and versions. The caller fills this table from API
//! discovery.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;
pub use windlass_model::manifest::Scope;
use windlass_model::{
    ids::compare_names,
    kinds,
    manifest::{self, ResourceKey},
};

/// An API group and kind, without a version. There is one watch for each.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct GroupKind {
    /// The API group, which is empty for the core group.
    pub group: String,
    pub kind: String,
}

windlass_model::order_by_names!(GroupKind: group, kind);

impl GroupKind {
    #[must_use]
    pub fn new(group: impl Into<String>, kind: impl Into<String>) -> Self {
        Self { group: group.into(), kind: kind.into() }
    }

    /// Returns the group and kind of a resource key.
    #[must_use]
    pub fn of(key: &ResourceKey) -> Self {
        Self::new(&*key.group, &*key.kind)
    }

    /// Returns whether a resource is of this group and kind.
    #[must_use]
    pub fn is_kind_of(&self, key: &ResourceKey) -> bool {
        self.kind == key.kind && compare_names(&self.group, &key.group).is_eq()
    }
}

/// The kinds that one API server serves, according to API discovery.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Kinds {
    served: BTreeMap<GroupKind, ServedKind>,
    unavailable: BTreeSet<String>,
}

/// The scope and served versions of one kind.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ServedKind {
    scope: Scope,
    /// The served versions, with the preferred version first.
    versions: Vec<String>,
}

impl Kinds {
    /// Returns an empty table.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a served version of a kind. The first version added becomes the preferred version.
    pub fn insert(&mut self, kind: GroupKind, scope: Scope, version: impl Into<String>) {
        let version = version.into();
        let facts = self.served.entry(kind).or_insert_with(|| ServedKind { scope, versions: Vec::new() });
        facts.scope = scope;
        if !facts.versions.contains(&version) {
            facts.versions.push(version);
        }
    }

    /// Removes a kind that is no longer served.
    pub fn remove(&mut self, kind: &GroupKind) {
        self.served.remove(kind);
    }

    /// Records that discovery failed for an API group, so that its unlisted kinds are not assumed to be absent.
    pub fn set_unavailable(&mut self, group: impl Into<String>) {
        self.unavailable.insert(group.into());
    }

    /// Returns whether the kind is definitely not served: it is not listed, and discovery of its group succeeded.
    #[must_use]
    pub fn is_absent(&self, kind: &GroupKind) -> bool {
        !self.served.contains_key(kind) && !self.unavailable.contains(&kind.group)
    }

    /// Returns whether the kind is served in any version.
    #[must_use]
    pub fn contains(&self, kind: &GroupKind) -> bool {
        self.served.contains_key(kind)
    }

    /// Returns whether the kind is served in this version.
    #[must_use]
    pub fn serves(&self, kind: &GroupKind, version: &str) -> bool {
        self.served.get(kind).is_some_and(|facts| facts.versions.iter().any(|served| served == version))
    }

    /// Returns the kind's scope from discovery, falling back to the list of built-in kinds. Returns `None` if the kind
    /// is in neither.
    #[must_use]
    pub fn scope(&self, kind: &GroupKind) -> Option<Scope> {
        if let Some(facts) = self.served.get(kind) {
            return Some(facts.scope);
        }
        manifest::scope(&kind.group, &kind.kind)
    }

    /// Returns the served versions of a kind, with the preferred version first.
    pub fn versions(&self, kind: &GroupKind) -> impl Iterator<Item = &str> {
        self.served.get(kind).into_iter().flat_map(|facts| facts.versions.iter().map(String::as_str))
    }

    /// Returns all served kinds with their scopes, sorted.
    pub fn iter(&self) -> impl Iterator<Item = (&GroupKind, Scope)> {
        self.served.iter().map(|(kind, facts)| (kind, facts.scope))
    }
}

/// Returns the kind and scope that a CustomResourceDefinition defines, or `None` for any other manifest.
#[must_use]
pub fn defined_by(crd: &Value) -> Option<(GroupKind, Scope)> {
    let (group, kind, scope) = kinds::defined_by(crd)?;
    Some((GroupKind::new(group, kind), scope))
}

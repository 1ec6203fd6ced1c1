//! Selects the resources of an Application whose desired and live state a client reads.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use windlass_model::{live_object::LiveObject, manifest::ResourceKey};

/// A selection of an Application's resources. The default selects all, with all their states.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceSelection {
    /// The fields that a key must have. An empty field matches any value.
    pub pattern: ResourceKey,
    /// The only keys to select, or `None` for any key.
    pub keys: Option<BTreeSet<ResourceKey>>,
    pub view: ResourceView,
}

/// The part of the selected resources that a response contains.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResourceView {
    #[default]
    Full,
    /// Only the resources that are modified, or that lack a desired or a live state.
    Differing,
    /// Every resource, with an empty object in place of its desired and its live state.
    Summary,
}

impl ResourceSelection {
    /// Returns the selection of exactly these resources.
    #[must_use]
    pub fn of_keys(keys: impl IntoIterator<Item = ResourceKey>) -> Self {
        Self { keys: Some(keys.into_iter().collect()), ..Self::default() }
    }

    #[must_use]
    pub fn matches(&self, key: &ResourceKey) -> bool {
        let fits = |pattern: &str, field: &str| pattern.is_empty() || pattern == field;
        fits(&self.pattern.name, &key.name)
            && fits(&self.pattern.kind, &key.kind)
            && fits(&self.pattern.namespace, &key.namespace)
            && fits(&self.pattern.group, &key.group)
            && self.keys.as_ref().is_none_or(|keys| keys.contains(key))
    }

    /// Returns the pattern if it has a kind and a name. It may then name an object that a managed resource owns.
    #[must_use]
    pub fn named(&self) -> Option<&ResourceKey> {
        Some(&self.pattern).filter(|key| !key.kind.is_empty() && !key.name.is_empty())
    }

    /// Returns the pattern if it also has a namespace. A request for such an object fails if the object cannot be shown.
    #[must_use]
    pub fn exact(&self) -> Option<&ResourceKey> {
        self.named().filter(|key| !key.namespace.is_empty())
    }
}

impl ResourceView {
    /// Returns whether the view has a resource. `is_paired` is whether it has both a desired and a live state.
    #[must_use]
    pub const fn includes(self, is_modified: bool, is_paired: bool) -> bool {
        !matches!(self, Self::Differing) || is_modified || !is_paired
    }

    /// Returns a resource as the view shows it, or `None` if the view omits it.
    #[must_use]
    pub fn show(self, object: LiveObject) -> Option<LiveObject> {
        if self == Self::Summary {
            let emptied = |state: Option<Value>| state.map(|_| Value::Object(Map::new()));
            let (target, live) = (emptied(object.target), emptied(object.live));
            return Some(LiveObject { target, live, normalized: None, predicted: None, ..object });
        }
        self.includes(object.modified, object.target.is_some() && object.live.is_some()).then_some(object)
    }
}

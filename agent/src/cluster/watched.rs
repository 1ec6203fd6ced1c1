//! The objects that a watch has reported, so that a later list shows which of them are gone.

use std::collections::BTreeMap;

use windlass_model::manifest::ResourceKey;

use super::ResourceType;

/// The character between a namespace and a name. Neither can contain it.
const SEPARATOR: &str = "\0";

/// The UID of each object of one type, by namespace and name. Whole keys would take more than twice the memory.
#[derive(Clone, Debug, Default)]
pub(super) struct WatchedObjects(BTreeMap<Box<str>, Box<str>>);

impl WatchedObjects {
    pub(super) fn insert(&mut self, key: &ResourceKey, uid: &str) {
        self.0.insert(namespaced_name(key), uid.into());
    }

    /// Removes an object of the watched type, and returns whether it was known.
    pub(super) fn remove(&mut self, key: &ResourceKey) -> bool {
        self.0.remove(&namespaced_name(key)).is_some()
    }

    /// Returns the key and the UID of each object. `resource` is the watched type.
    pub(super) fn into_objects(self, resource: &ResourceType) -> Vec<(ResourceKey, String)> {
        let object = |(name, uid): (Box<str>, Box<str>)| {
            let (namespace, name) = name.split_once(SEPARATOR)?;
            let (group, kind) = (resource.group.clone(), resource.kind.clone());
            Some((
                ResourceKey { group, kind, namespace: namespace.to_owned(), name: name.to_owned() },
                uid.into_string(),
            ))
        };
        self.0.into_iter().filter_map(object).collect()
    }
}

fn namespaced_name(key: &ResourceKey) -> Box<str> {
    [key.namespace.as_str(), key.name.as_str()].join(SEPARATOR).into()
}

//! The inventory as a resume point stores it.
//!
//! Most syncs create and delete nothing, so consecutive resume points share one inventory and its JSON.

use std::{
    collections::BTreeMap,
    fmt,
    ops::{Deref, DerefMut},
    sync::{Arc, OnceLock},
};

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::{RawValue, to_raw_value};

use super::InventoryItem;
use crate::scope::SharedKey;

/// An immutable list of the resources that an Application manages. Cheap to clone. It can only be serialized as JSON.
#[derive(Clone, Default)]
pub struct SavedInventory(Arc<InventoryContent>);

#[derive(Default)]
struct InventoryContent {
    items: Vec<InventoryItem>,
    /// The JSON of `items` once it has been needed, or `None` if serializing failed.
    json: OnceLock<Option<Box<RawValue>>>,
}

impl SavedInventory {
    fn json(&self) -> Option<&RawValue> {
        self.0.json.get_or_init(|| to_raw_value(&self.0.items).ok()).as_deref()
    }
}

impl From<Vec<InventoryItem>> for SavedInventory {
    fn from(items: Vec<InventoryItem>) -> Self {
        Self(Arc::new(InventoryContent { items, json: OnceLock::new() }))
    }
}

impl Deref for SavedInventory {
    type Target = [InventoryItem];

    fn deref(&self) -> &[InventoryItem] {
        &self.0.items
    }
}

impl PartialEq for SavedInventory {
    fn eq(&self, other: &Self) -> bool {
        self.0.items == other.0.items
    }
}

impl fmt::Debug for SavedInventory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(&self.0.items).finish()
    }
}

impl Serialize for SavedInventory {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.json() {
            Some(json) => json.serialize(serializer),
            None => self.0.items.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for SavedInventory {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::<InventoryItem>::deserialize(deserializer).map(Self::from)
    }
}

/// The UID of each resource that an Application manages.
///
/// Invariant: `saved` has the content of `uids`. Every mutable access to the map discards it.
#[derive(Debug, Default)]
pub(crate) struct InventoryMap {
    uids: BTreeMap<SharedKey, Arc<str>>,
    saved: OnceLock<SavedInventory>,
}

impl InventoryMap {
    pub(crate) fn new(items: &[InventoryItem]) -> Self {
        let uids = items.iter().map(|item| (Arc::clone(&item.key), Arc::clone(&item.uid))).collect();
        Self { uids, saved: OnceLock::new() }
    }

    /// Returns the list for a resume point.
    pub(crate) fn to_saved(&self) -> SavedInventory {
        let build = || {
            let items = self.uids.iter().map(|(key, uid)| InventoryItem { key: Arc::clone(key), uid: Arc::clone(uid) });
            SavedInventory::from(items.collect::<Vec<InventoryItem>>())
        };
        self.saved.get_or_init(build).clone()
    }
}

impl Deref for InventoryMap {
    type Target = BTreeMap<SharedKey, Arc<str>>;

    fn deref(&self) -> &Self::Target {
        &self.uids
    }
}

impl DerefMut for InventoryMap {
    fn deref_mut(&mut self) -> &mut Self::Target {
        self.saved = OnceLock::new();
        &mut self.uids
    }
}

#[cfg(test)]
mod tests {
    use windlass_model::manifest::ResourceKey;

    use super::*;

    fn item(name: &str, uid: &str) -> InventoryItem {
        let key = ResourceKey { name: name.to_owned(), ..ResourceKey::default() };
        InventoryItem { key: Arc::new(key), uid: uid.into() }
    }

    #[test]
    fn the_json_is_shared_until_the_inventory_changes() {
        let mut items = vec![item("a\"", "1"), item("b", "")];
        let mut map = InventoryMap::new(&items);
        let first = map.to_saved();
        let text = serde_json::to_string(&first).unwrap();
        assert_eq!(text, serde_json::to_string(&items).unwrap());
        assert_eq!(serde_json::from_str::<SavedInventory>(&text).unwrap(), first);
        assert!(map.contains_key(&items[0].key));
        assert!(map.to_saved().0.json.get().is_some(), "reading the map keeps the JSON");

        items[1].uid = "2".into();
        map.insert(Arc::clone(&items[1].key), Arc::clone(&items[1].uid));
        assert_eq!(serde_json::to_string(&map.to_saved()).unwrap(), serde_json::to_string(&items).unwrap());
        assert_eq!(serde_json::to_string(&first).unwrap(), text);
    }
}

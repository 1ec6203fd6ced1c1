//! The per-resource lists of a status.
//!
//! Most resources of a large Application have nothing to report. Their entries are only a reference to their key, and
//! become JSON without being built.
//!
//! Invariant: a list has the same content and the same JSON whether or not it has been expanded.

use std::{
    borrow::Cow,
    fmt,
    ops::{Deref, DerefMut},
    sync::{Arc, OnceLock},
};

use serde::{Deserialize, Deserializer, Serialize, Serializer, ser::Error as _};
use serde_json::value::RawValue;
use windlass_model::{
    ids::Digest,
    manifest::ResourceKey,
    status::{HealthStatus, ResourceStatus, SyncStatus, existing::health_of_existing},
};
use windlass_protocol::message::SyncResultResource;

use crate::scope::SharedKey;

/// An entry of `status.resources` or of a sync result.
pub trait ResourceEntry: Clone + Serialize {
    fn resource_key(&self) -> ResourceKey;
    #[must_use]
    fn with_message(self, message: String) -> Self;
    /// Returns the entry of a resource that is in sync and has nothing else to report.
    fn unchanged(key: &ResourceKey, version: &str) -> Self;
    /// Appends the JSON that follows the name in the result of [`Self::unchanged`].
    ///
    /// # Errors
    /// Returns the error of the serializer.
    fn write_unchanged(key: &ResourceKey, json: &mut Vec<u8>) -> serde_json::Result<()>;
}

impl ResourceEntry for ResourceStatus {
    fn resource_key(&self) -> ResourceKey {
        self.key()
    }

    fn with_message(self, message: String) -> Self {
        Self { message, ..self }
    }

    fn unchanged(key: &ResourceKey, version: &str) -> Self {
        let ResourceKey { group, kind, namespace, name } = key.clone();
        let version = version.to_owned();
        Self { group, version, kind, namespace, name, status: SyncStatus::Synced, ..Self::default() }
    }

    fn write_unchanged(_: &ResourceKey, json: &mut Vec<u8>) -> serde_json::Result<()> {
        json.extend_from_slice(br#","status":"Synced"}"#);
        Ok(())
    }
}

impl ResourceEntry for SyncResultResource {
    fn resource_key(&self) -> ResourceKey {
        let Self { group, kind, namespace, name, .. } = self;
        ResourceKey { group: group.clone(), kind: kind.clone(), namespace: namespace.clone(), name: name.clone() }
    }

    fn with_message(self, message: String) -> Self {
        Self { message, ..self }
    }

    fn unchanged(key: &ResourceKey, version: &str) -> Self {
        let ResourceKey { group, kind, namespace, name } = key.clone();
        Self {
            group,
            version: version.to_owned(),
            kind,
            namespace,
            name,
            status: "Synced".to_owned(),
            message: unchanged_message(key),
            sync_phase: "Sync".to_owned(),
            hook_phase: "Succeeded".to_owned(),
            ..Self::default()
        }
    }

    fn write_unchanged(key: &ResourceKey, json: &mut Vec<u8>) -> serde_json::Result<()> {
        write_field(json, r#","status":"Synced","message":"#, &unchanged_message(key))?;
        json.extend_from_slice(br#","syncPhase":"Sync","hookPhase":"Succeeded"}"#);
        Ok(())
    }
}

/// One entry of a [`ResourceList`].
#[derive(Clone, Debug)]
pub(crate) enum ListEntry<T> {
    /// The result of [`ResourceEntry::unchanged`].
    Unchanged {
        key: SharedKey,
        version: Arc<str>,
    },
    Written(Box<WrittenResource>),
    Full(Box<T>),
}

/// A sync result that differs from [`ResourceEntry::unchanged`] only in its message, such as `configmap/a created`.
#[derive(Clone, Debug)]
pub(crate) struct WrittenResource {
    key: SharedKey,
    version: Arc<str>,
    message: String,
}

impl<T: ResourceEntry> ListEntry<T> {
    pub(crate) fn full(entry: T) -> Self {
        Self::Full(Box::new(entry))
    }

    pub(crate) fn written(key: SharedKey, version: Arc<str>, message: String) -> Self {
        Self::Written(Box::new(WrittenResource { key, version, message }))
    }

    /// Returns the entry unless it reports only that the resource is in sync.
    pub(crate) fn as_full(&self) -> Option<&T> {
        match self {
            Self::Unchanged { .. } | Self::Written(_) => None,
            Self::Full(entry) => Some(&**entry),
        }
    }

    pub(crate) fn as_full_mut(&mut self) -> Option<&mut T> {
        match self {
            Self::Unchanged { .. } | Self::Written(_) => None,
            Self::Full(entry) => Some(&mut **entry),
        }
    }

    pub(crate) fn key(&self) -> Cow<'_, ResourceKey> {
        match self {
            Self::Unchanged { key, .. } => Cow::Borrowed(&**key),
            Self::Written(written) => Cow::Borrowed(&*written.key),
            Self::Full(entry) => Cow::Owned(entry.resource_key()),
        }
    }

    pub(crate) fn expand(&self) -> T {
        match self {
            Self::Unchanged { key, version } => T::unchanged(key, version),
            Self::Written(written) => {
                T::unchanged(&written.key, &written.version).with_message(written.message.clone())
            }
            Self::Full(entry) => T::clone(entry),
        }
    }

    fn write_json(&self, json: &mut Vec<u8>) -> serde_json::Result<()> {
        let (key, version) = match self {
            Self::Unchanged { key, version } => (key, version),
            Self::Written(_) => return serde_json::to_writer(json, &self.expand()),
            Self::Full(entry) => return serde_json::to_writer(json, entry),
        };
        if key.group.is_empty() {
            write_field(json, r#"{"version":"#, &**version)?;
        } else {
            write_field(json, r#"{"group":"#, &key.group)?;
            write_field(json, r#","version":"#, &**version)?;
        }
        write_field(json, r#","kind":"#, &key.kind)?;
        if !key.namespace.is_empty() {
            write_field(json, r#","namespace":"#, &key.namespace)?;
        }
        write_field(json, r#","name":"#, &key.name)?;
        T::write_unchanged(key, json)
    }
}

/// A list with one entry for each resource. Using it as a `Vec` builds all entries, once.
#[derive(Clone)]
pub struct ResourceList<T> {
    /// The entries, until the list is changed.
    compact: Option<CompactList<T>>,
    /// The entries afterwards.
    changed: Vec<T>,
}

#[derive(Clone)]
struct CompactList<T> {
    entries: Vec<ListEntry<T>>,
    expanded: OnceLock<Vec<T>>,
}

impl<T: ResourceEntry> CompactList<T> {
    fn expand(&self) -> Vec<T> {
        self.entries.iter().map(ListEntry::expand).collect()
    }
}

impl<T: ResourceEntry> ResourceList<T> {
    pub(crate) const fn new(entries: Vec<ListEntry<T>>) -> Self {
        Self { compact: Some(CompactList { entries, expanded: OnceLock::new() }), changed: Vec::new() }
    }

    /// Returns the number of entries without building them.
    pub(super) fn count(&self) -> usize {
        self.compact.as_ref().map_or(self.changed.len(), |compact| compact.entries.len())
    }

    /// Returns whether the list has no entries, without building them.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count() == 0
    }

    /// Appends the list as a JSON array.
    pub(super) fn write_json(&self, json: &mut Vec<u8>) -> serde_json::Result<()> {
        let Some(compact) = &self.compact else { return serde_json::to_writer(json, &self.changed) };
        json.push(b'[');
        for (index, entry) in compact.entries.iter().enumerate() {
            if index > 0 {
                json.push(b',');
            }
            entry.write_json(json)?;
        }
        json.push(b']');
        Ok(())
    }
}

impl<T: ResourceEntry> Default for ResourceList<T> {
    fn default() -> Self {
        Self::new(Vec::new())
    }
}

impl<T: ResourceEntry> Deref for ResourceList<T> {
    type Target = Vec<T>;

    fn deref(&self) -> &Vec<T> {
        self.compact.as_ref().map_or(&self.changed, |compact| compact.expanded.get_or_init(|| compact.expand()))
    }
}

impl<T: ResourceEntry> DerefMut for ResourceList<T> {
    fn deref_mut(&mut self) -> &mut Vec<T> {
        if let Some(compact) = self.compact.take() {
            self.changed = compact.expand();
        }
        &mut self.changed
    }
}

impl<T: ResourceEntry> IntoIterator for ResourceList<T> {
    type Item = T;
    type IntoIter = std::vec::IntoIter<T>;

    fn into_iter(mut self) -> Self::IntoIter {
        std::mem::take(&mut *self).into_iter()
    }
}

impl<T: ResourceEntry + PartialEq> PartialEq for ResourceList<T> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl<T: ResourceEntry + fmt::Debug> fmt::Debug for ResourceList<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl ResourceList<ResourceStatus> {
    /// Returns a digest of the health status of each resource that has one, without building the entries.
    #[must_use]
    pub fn health_digest(&self) -> Digest {
        let compact = self.compact.iter().flat_map(|it| &it.entries).filter_map(ListEntry::as_full);
        let mut text = String::new();
        for ResourceStatus { group, kind, namespace, name, health, .. } in compact.chain(&self.changed) {
            if let Some(health) = health {
                text.extend([group, "/", kind, "/", namespace, "/", name, " ", health.status.as_str(), "\n"]);
            }
        }
        Digest::of(text.as_bytes())
    }

    /// Returns the result of [`health_of_existing`] without building the entries.
    #[must_use]
    pub fn health_of_existing(&self) -> Option<HealthStatus> {
        let entries = self.compact.iter().flat_map(|it| &it.entries);
        // The entries that report nothing all have the same effect.
        let plain = entries.clone().find(|entry| entry.as_full().is_none()).map(ListEntry::expand);
        health_of_existing(entries.filter_map(ListEntry::as_full).chain(&plain).chain(&self.changed))
    }
}

impl ResourceList<SyncResultResource> {
    fn to_json(&self) -> serde_json::Result<Box<RawValue>> {
        let mut json = Vec::new();
        self.write_json(&mut json)?;
        serde_json::from_slice(&json)
    }
}

/// Serializes the results in a resume point without building their entries. The format must be JSON.
impl Serialize for ResourceList<SyncResultResource> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.to_json().map_err(S::Error::custom)?.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ResourceList<SyncResultResource> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::<SyncResultResource>::deserialize(deserializer).map(|changed| Self { compact: None, changed })
    }
}

/// Appends the JSON text `before`, and then a value.
pub(super) fn write_field(
    json: &mut Vec<u8>,
    before: &str,
    value: &(impl Serialize + ?Sized),
) -> serde_json::Result<()> {
    json.extend_from_slice(before.as_bytes());
    serde_json::to_writer(json, value)
}

/// Returns a name in kubectl's format, such as `deployment.apps/web`.
pub(crate) fn resource_name(key: &ResourceKey) -> String {
    with_resource_name(key, "")
}

/// Returns the sync result's message for a resource that needed no write.
pub(crate) fn unchanged_message(key: &ResourceKey) -> String {
    with_resource_name(key, " unchanged")
}

fn with_resource_name(key: &ResourceKey, suffix: &str) -> String {
    let (kind, dot) = (key.kind.to_lowercase(), if key.group.is_empty() { "" } else { "." });
    [kind.as_str(), dot, &key.group, "/", &key.name, suffix].concat()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn assert_same_json<T: ResourceEntry + PartialEq + fmt::Debug>(resources: &[([String; 5], bool)]) {
        let entry = |([group, kind, namespace, name, version], is_full): &([String; 5], bool)| {
            let key = ResourceKey {
                group: group.clone(),
                kind: kind.clone(),
                namespace: namespace.clone(),
                name: name.clone(),
            };
            let entry = ListEntry::<T>::Unchanged { key: Arc::new(key.clone()), version: version.as_str().into() };
            let entry = if *is_full { ListEntry::full(entry.expand()) } else { entry };
            assert_eq!(entry.key().into_owned(), key);
            entry
        };
        let mut list = ResourceList::new(resources.iter().map(entry).collect());
        let text = |list: &ResourceList<T>| {
            let mut json = Vec::new();
            list.write_json(&mut json).unwrap();
            String::from_utf8(json).unwrap()
        };
        let compact = text(&list);
        assert_eq!(compact, serde_json::to_string(&*list).unwrap());
        list.pop();
        assert_eq!(list.count(), resources.len().saturating_sub(1));
        assert_eq!(text(&list), serde_json::to_string(&*list).unwrap());
    }

    #[test]
    fn sync_results_are_stored_without_being_built() {
        let key = Arc::new(ResourceKey { kind: "Secret".to_owned(), name: "a".to_owned(), ..ResourceKey::default() });
        let list = ResourceList::<SyncResultResource>::new(vec![ListEntry::Unchanged { key, version: "v1".into() }]);
        assert!(!list.is_empty());
        let text = serde_json::to_string(&list).unwrap();
        assert!(list.compact.as_ref().unwrap().expanded.get().is_none());
        assert_eq!(text, serde_json::to_string(&*list).unwrap());
        assert_eq!(serde_json::from_str::<ResourceList<SyncResultResource>>(&text).unwrap(), list);
    }

    proptest! {
        #[test]
        fn a_list_has_the_json_of_its_built_entries(
            resources in prop::collection::vec((prop::array::uniform5("[aZÉ\"\\\\\n]{0,3}"), any::<bool>()), 0..4),
        ) {
            assert_same_json::<ResourceStatus>(&resources);
            assert_same_json::<SyncResultResource>(&resources);
        }
    }
}

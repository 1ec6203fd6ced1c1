//! An index of all Applications. It shows whether an ApplicationSet's Applications have changed, and which Applications
//! have a pending sync or refresh request. An Application is parsed only when it changes, which few do between two
//! passes.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
};

use serde::Deserialize;
use serde_json::value::RawValue;
use windlass_generate::Size;
use windlass_hub_core::state::{HeadId, ObjectKey, ObjectRecord, State};
use windlass_model::{
    ids::{NamespacedName, StateRevision},
    resource::Kind,
};

use super::{may_have_request, sets::capacity};

/// The planner's index of Applications. It is kept between passes, so that only changed objects are parsed again.
#[derive(Debug, Default)]
pub struct ApplicationIndex {
    applications: BTreeMap<NamespacedName, Application>,
    /// For each owner's UID, the wrapping sum of the fingerprints of its Applications.
    owned: BTreeMap<String, u64>,
    /// The total size of all Applications that have an owner, as counted for the hub-wide limit.
    generated_bytes: usize,
    asking: BTreeSet<NamespacedName>,
    /// The Applications that were created, changed or deleted since the last call of `take_changed`.
    changed: BTreeSet<NamespacedName>,
}

/// The parts of an Application that an ApplicationSet writes. Changes to the spec are detected through
/// `metadata.generation`.
#[derive(Debug, Default, Deserialize)]
struct Object<'a> {
    metadata: Metadata,
    /// The raw spec, which is only used for its size.
    #[serde(borrow, default)]
    spec: Option<&'a RawValue>,
}

#[derive(Debug, Default, Deserialize, Hash)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    uid: String,
    generation: u64,
    deletion_timestamp: Option<String>,
    labels: BTreeMap<String, String>,
    annotations: BTreeMap<String, String>,
    finalizers: Vec<String>,
    owner_references: Vec<Owner>,
}

#[derive(Debug, Default, Deserialize, Hash)]
#[serde(default)]
struct Owner {
    uid: String,
}

#[derive(Debug)]
struct Application {
    revision: StateRevision,
    head: HeadId,
    owners: Arc<[String]>,
    fingerprint: u64,
    /// The size of the spec, labels and annotations, in bytes of JSON.
    bytes: usize,
}

impl Application {
    fn generated_bytes(&self) -> usize {
        if self.owners.is_empty() { 0 } else { capacity::charged_bytes(self.bytes) }
    }
}

impl ApplicationIndex {
    /// Updates the index from all Applications in the state.
    pub fn refresh(&mut self, state: &State) {
        let mut count = 0;
        for (key, record) in state.objects(Kind::Application, None) {
            count += 1;
            self.note(&key.name, record);
        }
        if self.applications.len() > count {
            let names: Vec<NamespacedName> = self.applications.keys().cloned().collect();
            names.iter().for_each(|name| self.update_one(state, name));
        }
    }

    /// Updates the index entry of one Application, or removes it if the Application was deleted.
    pub fn update_one(&mut self, state: &State, name: &NamespacedName) {
        match state.object(&ObjectKey::application(name)) {
            Some(record) => self.note(name, record),
            None => {
                self.forget(name);
                self.changed.insert(name.clone());
            }
        }
    }

    /// Returns a combined fingerprint of an owner's Applications. It changes when a field that an ApplicationSet writes
    /// changes in any of them.
    pub fn owned(&self, owner: &str) -> u64 {
        self.owned.get(owner).copied().unwrap_or_default()
    }

    /// Returns the fingerprint of the fields that an ApplicationSet writes in one Application.
    pub fn fingerprint(&self, application: &NamespacedName) -> Option<u64> {
        self.applications.get(application).map(|known| known.fingerprint)
    }

    /// Returns the total size of all generated Applications, as counted for the hub-wide limit.
    pub const fn generated_bytes(&self) -> usize {
        self.generated_bytes
    }

    /// Returns the number of Applications.
    #[must_use]
    pub fn count(&self) -> usize {
        self.applications.len()
    }

    /// Returns the size of an Application's spec, labels and annotations, in bytes of JSON.
    pub fn stored_bytes(&self, application: &NamespacedName) -> Option<usize> {
        self.applications.get(application).map(|known| known.bytes)
    }

    /// Returns the Applications that may have a pending sync, refresh or terminate request.
    pub fn asking(&self) -> Vec<NamespacedName> {
        self.asking.iter().cloned().collect()
    }

    /// Returns the Applications that have changed since the last call.
    pub fn take_changed(&mut self) -> BTreeSet<NamespacedName> {
        std::mem::take(&mut self.changed)
    }

    fn note(&mut self, name: &NamespacedName, record: &ObjectRecord) {
        if self.applications.get(name).is_some_and(|known| known.revision == record.revision) {
            return;
        }
        self.changed.insert(name.clone());
        let head = record.head_id();
        if let Some(known) = self.applications.get_mut(name).filter(|known| known.head == head) {
            known.revision = record.revision;
            return self.note_request(name, record);
        }
        self.forget(name);
        let (print, bytes) = measure(name, record.body.parse().unwrap_or_default());
        for owner in &*record.owners {
            let sum = self.owned.entry(owner.clone()).or_default();
            *sum = sum.wrapping_add(print);
        }
        self.note_request(name, record);
        let owners = Arc::clone(&record.owners);
        let known = Application { revision: record.revision, head, owners, fingerprint: print, bytes };
        self.generated_bytes += known.generated_bytes();
        self.applications.insert(name.clone(), known);
    }

    fn note_request(&mut self, name: &NamespacedName, record: &ObjectRecord) {
        if may_have_request(record) {
            self.asking.insert(name.clone());
        } else {
            self.asking.remove(name);
        }
    }

    fn forget(&mut self, name: &NamespacedName) {
        self.asking.remove(name);
        let Some(known) = self.applications.remove(name) else { return };
        self.generated_bytes -= known.generated_bytes();
        for owner in &*known.owners {
            let left = self.owned.get(owner).map_or(0, |sum| sum.wrapping_sub(known.fingerprint));
            match left {
                0 => drop(self.owned.remove(owner)),
                left => drop(self.owned.insert(owner.clone(), left)),
            }
        }
    }
}

/// Computes the fingerprint of the fields that an ApplicationSet writes in an Application. It is only valid within this
/// process.
pub(super) fn fingerprint(name: &NamespacedName, body: &str) -> u64 {
    measure(name, serde_json::from_str(body).unwrap_or_default()).0
}

/// Returns an Application's fingerprint (see [`fingerprint()`]) and its size in bytes.
fn measure(name: &NamespacedName, Object { metadata, spec }: Object<'_>) -> (u64, usize) {
    let strings = Size::of_strings(&metadata.labels) + Size::of_strings(&metadata.annotations);
    let mut hasher = DefaultHasher::new();
    (name, metadata).hash(&mut hasher);
    (hasher.finish(), strings.json + spec.map_or(0, |spec| spec.get().len()))
}

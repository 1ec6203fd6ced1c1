//! What of the Applications a pass has to know although it plans none of them: whether a set must look at its own again, and whether
//! a person asks for something. Read once per change of an Application: nearly all stay as they are between two passes.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    hash::{DefaultHasher, Hash as _, Hasher as _},
};

use serde::Deserialize;
use serde_json::value::RawValue;
use windlass_generate::Size;
use windlass_hub_core::{
    ObjectKey, ObjectRecord, State,
    planner::{self, sets::capacity},
};
use windlass_protocol::{
    ids::{NamespacedName, StateRevision},
    resource::Kind,
};

/// What the planner knows of Applications, kept between passes: only what has changed is looked at again.
#[derive(Debug, Default)]
pub(super) struct Noticed {
    applications: HashMap<NamespacedName, Application>,
    /// By uid of the owner: sums over what it owns.
    owned: HashMap<String, u64>,
    /// Size of all Applications that have an owner, as the hub-wide limit charges it.
    generated_bytes: usize,
    asking: BTreeSet<NamespacedName>,
    /// New, other or gone since they were last taken.
    changed: BTreeSet<NamespacedName>,
}

/// What of an Application's text an ApplicationSet writes, but for the spec, which has its generation.
#[derive(Debug, Default, Deserialize)]
struct Object<'a> {
    metadata: Metadata,
    /// Only measured.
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
    owners: Vec<String>,
    print: u64,
    /// JSON bytes of spec, labels and annotations.
    bytes: usize,
}

impl Application {
    fn generated_bytes(&self) -> usize {
        if self.owners.is_empty() { 0 } else { capacity::charged_bytes(self.bytes) }
    }
}

impl Noticed {
    /// Looks for everything that is new.
    pub(super) fn refresh(&mut self, state: &State) {
        let mut count = 0;
        for (key, record) in state.objects(Kind::Application, None) {
            count += 1;
            self.note(&key.name, record);
        }
        if self.applications.len() > count {
            let names: Vec<NamespacedName> = self.applications.keys().cloned().collect();
            names.iter().for_each(|name| self.look(state, name));
        }
    }

    /// Looks at one Application.
    pub(super) fn look(&mut self, state: &State, name: &NamespacedName) {
        match state.object(&ObjectKey::application(name)) {
            Some(record) => self.note(name, record),
            None => {
                self.forget(name);
                self.changed.insert(name.clone());
            }
        }
    }

    /// Changes when something that an ApplicationSet writes has changed in one of those that it owns.
    pub(super) fn owned(&self, owner: &str) -> u64 {
        self.owned.get(owner).copied().unwrap_or_default()
    }

    /// The same for one Application.
    pub(super) fn print(&self, application: &NamespacedName) -> Option<u64> {
        self.applications.get(application).map(|known| known.print)
    }

    /// Returns the size of all generated Applications, as the hub-wide limit charges it.
    pub(super) const fn generated_bytes(&self) -> usize {
        self.generated_bytes
    }

    /// Returns the JSON bytes of an Application's spec, labels and annotations.
    pub(super) fn stored_bytes(&self, application: &NamespacedName) -> Option<usize> {
        self.applications.get(application).map(|known| known.bytes)
    }

    /// Applications of which something may be asked.
    pub(super) fn asking(&self) -> Vec<NamespacedName> {
        self.asking.iter().cloned().collect()
    }

    /// Applications that changed since the last call.
    pub(super) fn take_changed(&mut self) -> BTreeSet<NamespacedName> {
        std::mem::take(&mut self.changed)
    }

    fn note(&mut self, name: &NamespacedName, record: &ObjectRecord) {
        if self.applications.get(name).is_some_and(|known| known.revision == record.revision) {
            return;
        }
        self.forget(name);
        self.changed.insert(name.clone());
        let (print, bytes) = measure(name, &record.body);
        for owner in &record.owners {
            let sum = self.owned.entry(owner.clone()).or_default();
            *sum = sum.wrapping_add(print);
        }
        if planner::may_ask(record) {
            self.asking.insert(name.clone());
        }
        let known = Application { revision: record.revision, owners: record.owners.clone(), print, bytes };
        self.generated_bytes += known.generated_bytes();
        self.applications.insert(name.clone(), known);
    }

    fn forget(&mut self, name: &NamespacedName) {
        self.asking.remove(name);
        let Some(known) = self.applications.remove(name) else { return };
        self.generated_bytes -= known.generated_bytes();
        for owner in known.owners {
            let left = self.owned.get(&owner).map_or(0, |sum| sum.wrapping_sub(known.print));
            match left {
                0 => drop(self.owned.remove(&owner)),
                left => drop(self.owned.insert(owner, left)),
            }
        }
    }
}

/// Tells how an ApplicationSet finds an Application. Only ever compared within this process.
pub(super) fn print(name: &NamespacedName, body: &str) -> u64 {
    measure(name, body).0
}

/// Returns the [`print()`] of an Application and its size.
fn measure(name: &NamespacedName, body: &str) -> (u64, usize) {
    let Object { metadata, spec } = serde_json::from_str(body).unwrap_or_default();
    let strings = Size::of_strings(&metadata.labels) + Size::of_strings(&metadata.annotations);
    let mut hasher = DefaultHasher::new();
    (name, metadata).hash(&mut hasher);
    (hasher.finish(), strings.json + spec.map_or(0, |spec| spec.get().len()))
}

//! Tracks the Applications that an ApplicationSet has generated, so that only those that may have changed are generated
//! again.

use std::collections::BTreeMap;

use windlass_hub_core::{
    command::Write,
    state::{ObjectKey, ObjectRecord},
};
use windlass_model::ids::{Digest, NamespacedName};

use super::{
    application_index::{self, ApplicationIndex},
    sets::SetPlan,
};

/// The Applications that matched one generation of an ApplicationSet, each with its fingerprint at that time.
#[derive(Debug, Default)]
pub struct GeneratedApplications {
    /// The UID and generation of the ApplicationSet.
    version: (String, u64),
    /// The name and fingerprint of each Application, keyed by the digest of the inputs that it was generated from.
    applications: BTreeMap<Digest, (NamespacedName, u64)>,
}

/// An Application that an ApplicationSet has written, with its fingerprint.
#[derive(Debug)]
pub struct WrittenApplication(NamespacedName, u64);

impl WrittenApplication {
    /// Reads the result of a write. `body` is the stored object.
    #[must_use]
    pub fn of(write: &Write, body: &str) -> Self {
        let name = &write.key().name;
        Self(name.clone(), application_index::fingerprint(name, body))
    }
}

impl GeneratedApplications {
    /// Records the Applications that `plan` found to be up to date. Call this before the plan's writes are proposed.
    pub fn of(index: &ApplicationIndex, key: &ObjectKey, set: &ObjectRecord, plan: &mut SetPlan) -> Self {
        let settled = std::mem::take(&mut plan.settled).into_iter().filter_map(|(made_of, name)| {
            let name = NamespacedName::new(key.name.namespace.as_str(), name);
            let print = index.fingerprint(&name)?;
            Some((made_of, (name, print)))
        });
        Self { version: (set.uid.clone(), set.generation), applications: settled.collect() }
    }

    /// Removes all entries and returns the Applications that are still unchanged. Returns none if the ApplicationSet
    /// has changed.
    pub fn settled(&mut self, index: &ApplicationIndex, set: &ObjectRecord) -> BTreeMap<Digest, String> {
        let made = std::mem::take(&mut self.applications);
        if self.version != (set.uid.clone(), set.generation) {
            return BTreeMap::new();
        }
        let same = made.into_iter().filter(|(_, (name, print))| index.fingerprint(name) == Some(*print));
        same.map(|(made_of, (name, _))| (made_of, name.name)).collect()
    }

    /// Records the result of a write, so that an ApplicationSet's own writes do not trigger another generation. Returns
    /// the wrapping difference that the write makes to [`ApplicationIndex::owned`].
    pub fn record_write(
        &mut self,
        index: &ApplicationIndex,
        written: &BTreeMap<String, Digest>,
        WrittenApplication(name, print): WrittenApplication,
    ) -> u64 {
        // An adoption is not recorded, because another generation has to follow it.
        let Some(made_of) = written.get(&name.name) else { return 0 };
        let before = index.fingerprint(&name).unwrap_or_default();
        self.applications.insert(*made_of, (name, print));
        print.wrapping_sub(before)
    }
}

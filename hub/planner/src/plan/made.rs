//! What ApplicationSets have made: with thousands of Applications in a set, only those are made again that may have become others.

use std::collections::BTreeMap;

use windlass_hub_core::{ObjectKey, ObjectRecord, command::Write, planner::sets::SetPlan};
use windlass_protocol::ids::{Digest, NamespacedName};

use super::noticed::{self, Noticed};

/// The Applications of one version of a set that were as it wants them, and how each was found then.
#[derive(Debug, Default)]
pub(super) struct Made {
    /// uid and generation of the set.
    version: (String, u64),
    /// By the digest of what they are made of.
    applications: BTreeMap<Digest, (NamespacedName, u64)>,
}

impl Made {
    /// Of a plan whose proposals are still to come.
    pub(super) fn of(noticed: &Noticed, key: &ObjectKey, set: &ObjectRecord, plan: &mut SetPlan) -> Self {
        let settled = std::mem::take(&mut plan.settled).into_iter().filter_map(|(made_of, name)| {
            let name = NamespacedName::new(key.name.namespace.as_str(), name);
            let print = noticed.print(&name)?;
            Some((made_of, (name, print)))
        });
        Self { version: (set.uid.clone(), set.generation), applications: settled.collect() }
    }

    /// Takes out those that are still as they were, if the set is.
    pub(super) fn settled(&mut self, noticed: &Noticed, set: &ObjectRecord) -> BTreeMap<Digest, String> {
        let made = std::mem::take(&mut self.applications);
        if self.version != (set.uid.clone(), set.generation) {
            return BTreeMap::new();
        }
        let same = made.into_iter().filter(|(_, (name, print))| noticed.print(name) == Some(*print));
        same.map(|(made_of, (name, _))| (made_of, name.name)).collect()
    }

    /// Notes what a write left, so that a set need not look again at what it wrote itself. Gives by how much
    /// [`Noticed::owned`] changes.
    pub(super) fn wrote(
        &mut self,
        noticed: &Noticed,
        written: &BTreeMap<String, Digest>,
        write: &Write,
        body: &str,
    ) -> u64 {
        let key = write.key();
        let print = noticed::print(&key.name, body);
        if let Some(made_of) = written.get(&key.name.name) {
            self.applications.insert(*made_of, (key.name.clone(), print));
        }
        print.wrapping_sub(noticed.print(&key.name).unwrap_or_default())
    }
}

//! Finds the newest Rollout of an owner.

use std::collections::BTreeMap;

use windlass_formats::time::Millis;
use windlass_model::{
    ids::{NamespacedName, StateRevision},
    resource::Kind,
};

use crate::{
    legacy::GatesRecord,
    state::{ObjectKey, Owner, RolloutRecord, State},
};

/// The sort key for finding an owner's newest Rollout: whether it is still running, then its start time, then its
/// resource version.
type Age = (bool, Millis, Option<StateRevision>);

impl State {
    fn newest_of<'a>(
        &'a self,
        owners: impl Iterator<Item = &'a Owner>,
    ) -> BTreeMap<&'a Owner, (Age, &'a NamespacedName)> {
        let by_words: BTreeMap<(&str, &NamespacedName, &str), &Owner> = owners
            .map(|owner| ((owner.key.kind.info().name, &owner.key.name, owner.repository.as_str()), owner))
            .collect();
        let mut newest: BTreeMap<&Owner, (Age, &NamespacedName)> = BTreeMap::new();
        for (name, rollout) in self.rollouts() {
            let repository = self.gates(name).map(|gates| gates.repository.as_str()).unwrap_or_default();
            let words = (rollout.spec.owner_kind.as_str(), &rollout.spec.owner, repository);
            let Some(owner) = by_words.get(&words) else { continue };
            let found = (self.age(name, rollout), name);
            let known = newest.entry(owner).or_insert(found);
            *known = (*known).max(found);
        }
        newest
    }

    /// Returns whether a Rollout is the newest of its owner, which is the one that commands select by the owner's name.
    pub(super) fn is_newest(&self, name: &NamespacedName, gates: &GatesRecord, rollout: &RolloutRecord) -> bool {
        let kind = [Kind::ApplicationSet, Kind::Application, Kind::AppProject];
        let Some(kind) = kind.into_iter().find(|kind| kind.info().name == rollout.spec.owner_kind) else {
            return false;
        };
        let owner =
            Owner { key: ObjectKey { kind, name: rollout.spec.owner.clone() }, repository: gates.repository.clone() };
        self.newest_of([&owner].into_iter()).values().any(|(_, newest)| *newest == name)
    }

    fn age(&self, name: &NamespacedName, rollout: &RolloutRecord) -> Age {
        let object = self.object(&ObjectKey { kind: Kind::Rollout, name: name.clone() });
        (!rollout.phase.is_final(), rollout.created_at, object.map(|object| object.revision))
    }
}

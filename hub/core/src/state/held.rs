//! Changes that no Rollout can take, since nothing can follow their policy, a person holds them, or they repeat a failure. They are told with a Rollout of
//! their owner: there people look for what became of a commit.

use std::collections::BTreeMap;

use windlass_protocol::{
    ids::{NamespacedName, StateRevision},
    resource::{Decision, Kind},
    time::Millis,
};

use super::{GatesRecord, ObjectKey, Owner, RolloutRecord, State, Wait};
use crate::gating::Governed;

/// A change that no Rollout can take.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held {
    /// Of one of the Applications that wait; others of the same owner may have another.
    pub revision: String,
    /// Which commit, why, and what ends that.
    pub wait: Wait,
}

/// Which of two Rollouts is newer: one that is on its way, then the one that began later, or was changed last.
type Age = (bool, Millis, Option<StateRevision>);

impl State {
    /// What is held, by the Rollout that it is told with.
    #[must_use]
    pub fn held(&self) -> BTreeMap<NamespacedName, Held> {
        let mut all = self.held_by_policies();
        all.extend(self.come_again());
        for (_, held) in self.quarantined.iter().filter(|(_, held)| held.repeats.is_some() && !held.is_partial) {
            let (Some(rollout), revision) = (held.rollout(), &held.revision) else { continue };
            all.entry(rollout).or_insert_with(|| {
                let why = format!("commit {revision} is held, since it still has all that this one changed");
                Held { revision: revision.clone(), wait: Wait::new(why) }
            });
        }
        all
    }

    /// Commits that bring back what failed before another one came between.
    fn come_again(&self) -> BTreeMap<NamespacedName, Held> {
        let again = self.candidates().filter_map(|(application, owner)| {
            let target = self.assignment(application)?.target.as_ref()?;
            let held = self.quarantine(&ObjectKey::application(application), &target.digest)?;
            Some((owner, (&target.revision, held.rollout().filter(|_| held.is_failure())?)))
        });
        let again: BTreeMap<_, _> = again.collect();
        if again.is_empty() {
            return BTreeMap::new();
        }
        let newest = self.newest_of(again.keys().copied());
        let held = again.into_iter().filter_map(|(owner, (revision, failed))| {
            let wait = Wait::new(format!("commit {revision} is held, since rollout {failed} went back from the same"));
            let wait = wait.offer(self, &failed, Decision::Retry, "tries it again");
            Some((newest.get(owner)?.1.clone(), Held { revision: revision.clone(), wait }))
        });
        held.collect()
    }

    fn held_by_policies(&self) -> BTreeMap<NamespacedName, Held> {
        let mut waiting: BTreeMap<&Owner, Vec<NamespacedName>> = BTreeMap::new();
        for (application, owner) in self.candidates().filter(|(application, _)| self.is_waiting(application)) {
            waiting.entry(owner).or_default().push(application.clone());
        }
        if waiting.is_empty() {
            return BTreeMap::new();
        }
        let governed = Governed::of(self);
        let waiting = waiting.iter().filter_map(|(owner, all)| {
            // Those of one owner follow one policy, and each may add its own.
            let first = all.first()?;
            Some((*owner, (first, self.obstacle(&governed, first).or_else(|| governed.added(self, all).err())?)))
        });
        let waiting: BTreeMap<_, _> = waiting.collect();
        let newest = self.newest_of(waiting.keys().copied());
        let held = waiting.into_iter().filter_map(|(owner, (application, obstacle))| {
            let before = || self.assignment(application)?.rollout.clone().filter(|name| self.rollout(name).is_some());
            let rollout = newest.get(owner).map(|(_, name)| (*name).clone()).or_else(before)?;
            let revision = self.assignment(application)?.target.as_ref()?.revision.clone();
            let Wait { why, ways, until } = obstacle;
            let why = format!("commit {revision} is held: {why}");
            Some((rollout, Held { revision, wait: Wait { why, ways, until } }))
        });
        held.collect()
    }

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

    /// Whether a Rollout is the one that its owner's name stands for.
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

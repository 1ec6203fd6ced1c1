//! The indexes of a scope, which spare a status or a message from reading every Application.
//!
//! They follow from the scope's records, whatever the order of the writes, and are not stored.

use std::{collections::BTreeMap, sync::Arc};

use rpds::{RedBlackTreeMapSync as Map, RedBlackTreeSetSync as Set};
use windlass_model::ids::NamespacedName;

use super::Scope;
use crate::{Member, MemberClass, RolloutId, Track};

#[derive(Clone, Debug, Default)]
pub(super) struct ScopeIndex {
    /// The number of each rollout's members by class. No number is zero.
    counts: Map<RolloutId, BTreeMap<MemberClass, usize>>,
    /// The Applications for which [`Scope::is_unscheduled`] is true.
    unscheduled: Set<NamespacedName>,
}

impl Scope {
    /// Returns the classes that a rollout's members are in, each with the number of its members.
    pub fn member_classes(&self, id: RolloutId) -> impl Iterator<Item = (MemberClass, usize)> {
        self.index.counts.get(&id).into_iter().flatten().map(|(class, count)| (*class, *count))
    }

    /// Returns the number of a rollout's members in the wanted classes, without reading any member.
    #[must_use]
    pub fn count_members(&self, id: RolloutId, is_wanted: impl Fn(MemberClass) -> bool) -> usize {
        self.member_classes(id).filter(|(class, _)| is_wanted(*class)).map(|(_, count)| count).sum()
    }

    /// Returns a rollout's members in the wanted classes, sorted by name. It reads no member after the last of them.
    pub fn members_where<F: Fn(MemberClass) -> bool>(
        &self,
        id: RolloutId,
        is_wanted: F,
    ) -> impl Iterator<Item = (&NamespacedName, &Arc<Member>)> {
        let count = self.count_members(id, &is_wanted);
        self.members(id).filter(move |(_, member)| is_wanted(member.class())).take(count)
    }

    /// Returns the Applications with a pending target that their newest rollout does not deploy, sorted by name. It
    /// omits those that are waiting for their deletion.
    pub fn unscheduled_tracks(&self) -> impl Iterator<Item = (&NamespacedName, &Arc<Track>)> {
        self.index.unscheduled.iter().filter_map(|name| Some((name, self.track(name)?)))
    }

    fn is_unscheduled(&self, application: &NamespacedName, track: &Track) -> bool {
        let Some(target) = track.pending().filter(|_| !track.is_leaving()) else { return false };
        self.member(track.last, application).is_none_or(|member| !member.deploys(target))
    }

    /// Updates the index for an Application's current track, which is `None` if it has been removed.
    pub(super) fn index_track(&mut self, application: &NamespacedName, track: Option<&Track>) {
        if track.is_some_and(|track| self.is_unscheduled(application, track)) {
            self.index.unscheduled.insert_mut(application.clone());
        } else if self.index.unscheduled.contains(application) {
            self.index.unscheduled.remove_mut(application);
        }
    }

    /// Updates the index after the member `new` has been stored in place of `old`.
    pub(super) fn index_member(
        &mut self,
        (id, application): (RolloutId, &NamespacedName),
        old: Option<&Member>,
        new: &Member,
    ) {
        if !self.index.counts.contains_key(&id) {
            self.index.counts.insert_mut(id, BTreeMap::new());
        }
        if let Some(counts) = self.index.counts.get_mut(&id) {
            *counts.entry(new.class()).or_default() += 1;
            if let Some(class) = old.map(Member::class) {
                let rest = counts.remove(&class).unwrap_or_default().saturating_sub(1);
                counts.extend((rest > 0).then_some((class, rest)));
            }
        }
        if old.is_none_or(|old| old.version != new.version)
            && let Some(track) = self.track(application).filter(|track| track.last == id).cloned()
        {
            self.index_track(application, Some(&track));
        }
    }

    /// Updates the index after a rollout and its members have been removed.
    pub(super) fn index_removed_rollout(&mut self, id: RolloutId) {
        self.index.counts.remove_mut(&id);
        let tracks = self.tracks.clone();
        for (name, track) in tracks.iter().filter(|(_, track)| track.last == id) {
            self.index_track(name, Some(track));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use windlass_model::ids::Digest;
    use windlass_protocol::message::BundleRef;
    use windlass_test_support::Random;

    use super::*;
    use crate::{Entry, MemberState, Placement, Removal, Version, Write};

    const STATES: [MemberState; 3] = [MemberState::Waiting, MemberState::Updating, MemberState::Verified];
    const ROLLOUTS: [RolloutId; 2] = [RolloutId(1), RolloutId(2)];

    fn name(number: usize) -> NamespacedName {
        NamespacedName::new("argocd", format!("shop-{number:04}"))
    }

    fn version(random: &mut Random) -> Arc<Version> {
        let bundle = BundleRef::new(Digest::of(&random.below(2).to_le_bytes()), String::new());
        Arc::new(Version::new(bundle, Placement::default()))
    }

    fn random_write(random: &mut Random) -> Write {
        let (id, name) = (*random.pick(&ROLLOUTS), name(random.below(4)));
        match random.below(20) {
            0 => Write::RemoveRollout(id),
            1 => Write::RemoveTrack(name),
            2..=9 => {
                let (running, target) = (version(random), Some(version(random)));
                let entry =
                    Entry { version: running, rollout: id, is_healthy: true, is_settled: true, is_manual: false };
                let mut track = Track { history: vec![entry], target, last: id, ..Track::default() };
                track.extension.removal = random.chance(10).then(Removal::default);
                Write::Track(name, Arc::new(track), None)
            }
            _ => {
                let member = Member::new(Some(version(random)), id, vec![random.below(2)]);
                let (state, is_late) = (*random.pick(&STATES), random.chance(20));
                Write::Member(id, name, Arc::new(Member { state, is_late, ..member }))
            }
        }
    }

    fn assert_indexed(scope: &Scope, seed: u64) {
        let unscheduled = scope.tracks().filter(|(name, track)| scope.is_unscheduled(name, track));
        assert!(scope.index.unscheduled.iter().eq(unscheduled.map(|(name, _)| name)), "seed {seed}");
        for id in ROLLOUTS {
            let mut counts = BTreeMap::<MemberClass, usize>::new();
            scope.members(id).for_each(|(_, member)| *counts.entry(member.class()).or_default() += 1);
            assert!(scope.member_classes(id).eq(counts), "seed {seed}");
            for state in STATES {
                let wanted = scope.members(id).filter(|(_, member)| member.state == state);
                assert!(scope.members_where(id, |class| class.state == state).eq(wanted), "seed {seed}");
            }
        }
    }

    #[test]
    fn the_indexes_equal_a_scan_after_every_write_and_after_a_snapshot() {
        for seed in 0..20 {
            let (random, mut scope) = (&mut Random::new(seed), Scope::default());
            for _ in 0..100 {
                let before = scope.clone();
                scope.store(&random_write(random));
                let mut loaded = Scope::default();
                scope.writes().for_each(|write| loaded.store(&write));
                for checked in [&before, &scope, &loaded] {
                    assert_indexed(checked, seed);
                }
            }
        }
    }

    #[test]
    fn a_search_for_a_class_without_members_reads_no_member() {
        let (id, mut scope) = (RolloutId(1), Scope::default());
        for number in 0..1_000 {
            scope.store(&Write::Member(id, name(number), Arc::new(Member::new(None, id, vec![number % 3]))));
        }
        let calls = Cell::new(0);
        let is_late = |class: MemberClass| {
            calls.set(calls.get() + 1);
            class.is_late
        };
        assert_eq!(scope.members_where(id, is_late).count(), 0);
        assert_eq!(calls.get(), 3, "one call for the class of each step");
    }
}

//! Decides which Applications a new commit affects.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_model::ids::NamespacedName;

use super::{PlannedSource, SharedSnapshot, Tracker, outcomes::hash_path};
use crate::planner::references::{RefSnapshot, SourceTypes};

impl<S: SourceTypes> Tracker<S> {
    /// Returns a source's reference and state, as copies that are shared with the other Applications.
    pub fn source(&mut self, key: S::Key, state: RefSnapshot<S::Commit>) -> PlannedSource<S> {
        let key = self.interned.get_key_value(&key).map_or_else(|| Arc::new(key), |(known, _)| Arc::clone(known));
        let known = self.interned.get(&key).filter(|known| ***known == state).cloned();
        let state = known.unwrap_or_else(|| Arc::new(state));
        self.interned.insert(Arc::clone(&key), Arc::clone(&state));
        PlannedSource { key, state }
    }

    /// Returns the references that at least one planned Application uses.
    pub fn followed(&self) -> impl Iterator<Item = &S::Key> {
        self.followed.keys().map(Arc::as_ref)
    }

    /// Returns the followed references whose state differs from the one that their Applications were planned with.
    pub fn moved_references(
        &self,
        state_of: impl Fn(&S::Key) -> RefSnapshot<S::Commit>,
    ) -> BTreeMap<S::Key, RefSnapshot<S::Commit>> {
        let states = self.followed.iter().map(|(key, planned)| (key, planned, state_of(key)));
        let moved = states.filter(|(_, planned, now)| planned.as_deref() != Some(now));
        moved.map(|(key, _, now)| (S::Key::clone(key), now)).collect()
    }

    /// Returns the earlier commits of a reference at which so many Applications were planned that comparing each with
    /// the commit of `now` is cheaper than checking the Applications.
    pub fn commits_to_compare(&self, key: &S::Key, now: &RefSnapshot<S::Commit>) -> Vec<S::Commit> {
        let Some(new) = now.polled_commit() else { return Vec::new() };
        let Some((key, _)) = self.followed.get_key_value(key) else { return Vec::new() };
        let mut counts: BTreeMap<&S::Commit, usize> = BTreeMap::new();
        let sources = self.planned.values().flat_map(|seen| &seen.sources).filter(|source| source.has_key(key));
        for old in sources.filter_map(|source| source.state.polled_commit()) {
            *counts.entry(old).or_default() += 1;
        }
        let common = counts.into_iter().filter(|(old, count)| *count >= self.compared_min && *old != new);
        common.map(|(old, _)| old.clone()).collect()
    }

    /// Returns the Applications that must be planned again because a reference changed to `now`, and marks the others
    /// as up to date. `changes` has the paths that differ from each earlier commit that could be compared. An
    /// Application for which `must_stay` is true keeps its commit, and is returned too.
    pub fn move_reference(
        &mut self,
        key: S::Key,
        now: RefSnapshot<S::Commit>,
        changes: &BTreeMap<S::Commit, BTreeSet<String>>,
        must_stay: impl Fn(&NamespacedName) -> bool,
    ) -> Vec<NamespacedName> {
        let PlannedSource { key, state: now } = self.source(key, now);
        let changes: BTreeMap<&S::Commit, BTreeSet<u64>> =
            changes.iter().map(|(old, paths)| (old, paths.iter().map(|path| hash_path(path)).collect())).collect();
        let (mut affected, revision) = (Vec::new(), now.pinned(S::name(&key)));
        for (name, seen) in &mut self.planned {
            for source in seen.sources.iter_mut().filter(|source| source.has_key(&key) && source.state != now) {
                match (source.state.polled_commit().and_then(|old| changes.get(old)), &seen.read, &revision) {
                    (Some(changed), Some(read), Some(revision))
                        if !read.iter().any(|path| changed.contains(path)) && !must_stay(name) =>
                    {
                        source.state = Arc::clone(&now);
                        self.renders.advance(name, revision);
                    }
                    _ => affected.push(name.clone()),
                }
            }
        }
        self.followed.insert(key, Some(now));
        affected
    }

    /// Rebuilds the table of followed references after a pass has planned Applications. Returns the widely used
    /// references with their commit, which will be compared with the next one.
    pub fn follow(&mut self) -> Vec<(S::Key, S::Commit)> {
        let mut followers: BTreeMap<_, (usize, Option<&SharedSnapshot<S>>)> = BTreeMap::new();
        for source in self.planned.values().flat_map(|seen| &seen.sources) {
            let (count, state) = followers.entry(&source.key).or_insert((0, Some(&source.state)));
            *count += 1;
            state.take_if(|state| !Arc::ptr_eq(state, &source.state) && **state != source.state);
        }
        self.followed = followers.iter().map(|(key, (_, state))| (Arc::clone(key), state.cloned())).collect();
        self.interned.retain(|key, _| followers.contains_key(key));
        let common = followers.into_iter().filter(|(_, (count, _))| *count >= self.compared_min);
        common.filter_map(|(key, (_, state))| Some((S::Key::clone(key), state?.commit.clone()?))).collect()
    }
}

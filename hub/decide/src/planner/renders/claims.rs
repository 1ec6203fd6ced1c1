//! The Applications that each ApplicationSet has dropped, and the objects that ApplicationSets and parents claim.
//!
//! An ApplicationSet claims the Applications of other owners that it generates and may adopt. A parent claims the
//! Applications and ApplicationSets in its target, even before it has synced that target.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_hub_core::{
    app_of_apps,
    state::{ObjectKey, State},
};
use windlass_model::{
    ids::{Digest, NamespacedName},
    manifest::{self, ResourceKey},
    resource::Kind,
};

use super::{Renders, SetRender};
use crate::planner::removal_gate::SYNC_OPTIONS;

impl Renders {
    /// Returns the Applications that ApplicationSets no longer generate, each with its UID and the commit that dropped it.
    /// An Application that has moved to another owner since the run is left out.
    pub(crate) fn dropped<'a>(&'a self, state: &'a State) -> impl Iterator<Item = (ObjectKey, &'a str, &'a str)> {
        self.sets.values().flat_map(move |set| {
            set.dropped.as_deref().unwrap_or_default().iter().filter_map(move |(it, revision)| {
                let key = ObjectKey::new(Kind::Application, set.key.name.namespace.as_str(), it.name.as_str());
                let is_owned = state.object(&key)?.owners.contains(&set.uid);
                is_owned.then_some((key, it.uid.as_str(), revision.as_str()))
            })
        })
    }

    /// Returns the Applications and ApplicationSets that their owner has dropped, and that no other owner claims.
    #[must_use]
    pub fn abandoned(&self, state: &State) -> Vec<ObjectKey> {
        let objects = state.objects(Kind::Application, None).chain(state.objects(Kind::ApplicationSet, None));
        let by_parents = objects.filter_map(|(key, record)| {
            let parent = ObjectKey::application(record.parent(state.control_namespace())?);
            (!self.children.get(&parent)?.1.contains(key)).then(|| key.clone())
        });
        let mut all: BTreeSet<ObjectKey> = self.dropped(state).map(|(key, ..)| key).chain(by_parents).collect();
        for (claimed, _) in self.claims() {
            all.remove(claimed);
        }
        all.into_iter().collect()
    }

    /// Returns whether an object's owner, or an owner above that, has dropped it.
    pub(crate) fn is_dropped(&self, state: &State, key: &ObjectKey) -> bool {
        let owner = |key: &ObjectKey| {
            let record = state.object(key)?;
            if let Some(set) = record.owners.iter().find_map(|uid| self.sets.get(uid)) {
                let mut dropped = set.dropped.as_deref().unwrap_or_default().iter();
                return Some((set.key.clone(), dropped.any(|(it, _)| it.uid == record.uid)));
            }
            let parent = ObjectKey::application(record.parent(state.control_namespace())?);
            let is_dropped = !self.children.get(&parent)?.1.contains(key);
            Some((parent, is_dropped))
        };
        std::iter::successors(owner(key), |(key, _)| owner(key)).take(2 * app_of_apps::DEPTH_MAX).any(|(_, it)| it)
    }

    /// Returns whether [`Self::dropped`] covers the ApplicationSet with this UID.
    pub(crate) fn knows_dropped(&self, set: &str) -> bool {
        self.sets.get(set).is_some_and(|set| set.dropped.is_some())
    }

    /// Adds the commit that dropped each Application to a run. A failed run keeps the result of the previous one.
    pub(super) fn attribute_dropped(&self, state: &State, set: &mut SetRender) {
        let previous = self.sets.get(&set.uid);
        let Some(dropped) = set.dropped.take() else {
            set.dropped = previous.and_then(|previous| previous.dropped.clone());
            set.claimed = previous.map(|previous| Arc::clone(&previous.claimed)).unwrap_or_default();
            return;
        };
        let known = previous.and_then(|previous| previous.dropped.as_deref()).unwrap_or_default();
        let known: BTreeMap<&str, &str> = known.iter().map(|(it, commit)| (it.uid.as_str(), commit.as_str())).collect();
        let cause = if dropped.is_empty() { "" } else { cause_of_run(state, set, previous).unwrap_or_default() };
        let dropped =
            dropped.iter().map(|(it, _)| (it.clone(), known.get(it.uid.as_str()).map_or(cause, |it| *it).to_owned()));
        set.dropped = Some(dropped.collect());
    }

    /// Returns each claimed object with an ApplicationSet or a parent that claims it.
    pub(crate) fn claims(&self) -> impl Iterator<Item = (&ObjectKey, &ObjectKey)> {
        let by_sets = self.sets.values().flat_map(|set| set.claimed.iter().map(move |key| (key, &set.key)));
        let by_parents = self.children.iter().flat_map(move |(parent, (_, keys))| {
            let denied = self.denied.get(parent);
            keys.iter().filter(move |key| denied.is_none_or(|all| !all.contains(*key))).map(move |key| (key, parent))
        });
        by_sets.chain(by_parents)
    }

    /// Returns the ApplicationSets that their parent is going to prune when it syncs its release.
    pub(crate) fn sets_to_prune<'a>(&'a self, state: &'a State) -> impl Iterator<Item = &'a ObjectKey> {
        state.objects(Kind::ApplicationSet, None).filter_map(move |(key, set)| {
            let parent = set.parent(state.control_namespace())?;
            let (target, children) = self.children.get(&ObjectKey::application(parent))?;
            let record = state.assignment(parent).filter(|_| !children.contains(key))?;
            let prunes = record.policy.automated.is_some_and(|it| it.prune)
                || record.operation.as_ref().is_some_and(|it| it.prune);
            let is_kept = |option: &str| manifest::annotation_has(&set.value(), SYNC_OPTIONS, option);
            let is_due = prunes && record.released.as_ref()?.digest == *target;
            (is_due && !is_kept("Prune=false") && !is_kept("Prune=confirm")).then_some(key)
        })
    }

    /// Records which objects of other owners each parent may not take over. `may_write` takes a parent and an object.
    pub fn authorize_claims(&mut self, state: &State, may_write: impl Fn(&NamespacedName, &ObjectKey) -> bool) {
        let mut denied: BTreeMap<ObjectKey, BTreeSet<ObjectKey>> = BTreeMap::new();
        for (parent, (_, keys)) in &self.children {
            for key in keys {
                let is_foreign =
                    state.object(key).is_some_and(|it| it.parent(state.control_namespace()) != Some(&parent.name));
                if is_foreign && !may_write(&parent.name, key) {
                    denied.entry(parent.clone()).or_default().insert(key.clone());
                }
            }
        }
        self.changes += u64::from(denied != self.denied);
        self.denied = denied;
    }

    /// Records whether an ApplicationSet has a run that has not ended, and that may claim more Applications.
    pub fn note_unfinished_sets(&mut self, has_any: bool) {
        self.changes += u64::from(std::mem::replace(&mut self.has_unfinished_sets, has_any) != has_any);
    }

    /// Returns whether [`Self::claims`] covers all ApplicationSets and parents.
    pub(crate) fn knows_claims(&self, state: &State) -> bool {
        let mut sets = state.objects(Kind::ApplicationSet, None).filter(|(_, set)| !set.deleting);
        (self.knows_children || state.assignments_of(app_of_apps::CLUSTER).next().is_none())
            && !self.has_unfinished_sets
            && sets.all(|(_, set)| self.sets.get(&set.uid).is_some_and(|known| known.generation == set.generation))
    }

    /// Returns the parents whose target has not been passed to [`Self::record_children`], each with that target.
    #[must_use]
    pub fn unread_parents(&self, state: &State) -> Vec<(NamespacedName, Digest)> {
        let targets = state.assignments_of(app_of_apps::CLUSTER).filter_map(|(name, record)| {
            let known = self.children.get(&ObjectKey::application(name)).map(|(digest, _)| *digest);
            let target = record.target.as_ref()?.digest;
            (known != Some(target)).then(|| (name.clone(), target))
        });
        targets.collect()
    }

    /// Records the resources of a parent's target.
    pub fn record_children<'a>(
        &mut self,
        state: &State,
        (parent, target): (&NamespacedName, Digest),
        resources: impl Iterator<Item = &'a ResourceKey>,
    ) {
        let destination = state.assignment(parent).map_or("", |record| record.namespace.as_str());
        let children = resources.filter_map(|key| {
            let is_it = |kind: &Kind| kind.info().group == key.group && kind.info().name == key.kind;
            let kind = [Kind::Application, Kind::ApplicationSet].into_iter().find(is_it)?;
            let namespace = if key.namespace.is_empty() { destination } else { key.namespace.as_str() };
            Some(ObjectKey::new(kind, namespace, key.name.as_str()))
        });
        self.children.insert_mut(ObjectKey::application(parent), (target, children.collect()));
        self.changes += 1;
    }

    /// Removes the children of Applications that are no longer parents, and records whether all others are up to date.
    pub fn finish_children(&mut self, state: &State, is_complete: bool) {
        let is_parent =
            |key: &ObjectKey| state.assignment(&key.name).is_some_and(|it| it.cluster == app_of_apps::CLUSTER);
        for key in self.children.keys().filter(|key| !is_parent(key)).cloned().collect::<Vec<_>>() {
            self.changes += u64::from(self.children.remove_mut(&key));
        }
        self.changes += u64::from(std::mem::replace(&mut self.knows_children, is_complete) != is_complete);
    }
}

/// Returns the commit that has changed an ApplicationSet's result since the previous run, or `None` if an edit has.
fn cause_of_run<'a>(state: &'a State, set: &'a SetRender, previous: Option<&SetRender>) -> Option<&'a str> {
    let of_parent = || {
        let parent = state.object(&set.key)?.parent(state.control_namespace())?;
        Some(state.assignment(parent)?.released.as_ref()?.revision.as_str())
    };
    let has_new_spec = previous.is_some_and(|previous| previous.generation != set.generation);
    let new = set.revisions.iter().find(|pin| previous.is_none_or(|previous| !previous.revisions.contains(pin)));
    has_new_spec.then(of_parent).flatten().or_else(|| new.map(|pin| pin.resolved.as_str()))
}

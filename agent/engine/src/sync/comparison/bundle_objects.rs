//! Looks up the live objects of a bundle, and those that the bundle no longer contains.

use windlass_model::manifest::ResourceKey;

use super::compare::Comparison;
use crate::{
    hook::{self, Role},
    scope::ResolvedManifest,
    sync::inputs::{
        live_cache::{CacheLookup, LiveCache},
        live_objects::Live,
        walk::seeker,
    },
};

impl LiveCache {
    /// Returns the owned objects that are not ordinary resources of the bundle: hooks and resources to prune. Objects
    /// that the project does not permit, and Argo CD's, are excluded, so they are neither reported nor pruned.
    pub(crate) fn owned_outside_bundle<'a>(
        &'a self,
        comparison: &'a Comparison,
    ) -> impl Iterator<Item = (&'a ResourceKey, &'a Live)> {
        let mut seek = seeker(&comparison.placed.items);
        let undesired = self.ours().filter(move |(key, _)| seek(key).is_none());
        undesired.filter(|(key, _)| comparison.placed.permitted.check_key(key).is_ok() && !self.is_of_argo_cd(key))
    }

    /// Returns the candidates for pruning: owned objects that are not hooks and not in the bundle.
    pub(crate) fn orphans<'a>(
        &'a self,
        comparison: &'a Comparison,
    ) -> impl Iterator<Item = (&'a ResourceKey, &'a Live)> {
        let is_resource = |live: &Live| hook::role(&live.object) == Role::Resource;
        self.owned_outside_bundle(comparison).filter(move |(key, live)| is_resource(live) && !comparison.desires(key))
    }

    /// Returns whether every resource of a bundle exists and is permitted.
    pub(crate) fn has_all(&self, comparison: &Comparison) -> bool {
        !self.has_lost_kind()
            && self.objects().confirm(&comparison.presence, || {
                let mut seek = seeker(self.objects());
                comparison.placed.items.iter().all(|(key, item)| !item.is_forbidden && seek(key).is_some())
            })
    }

    /// Returns the resources of a bundle, sorted by key. It can omit those that exist and have no health.
    pub(crate) fn health_inputs<'a>(
        &'a self,
        comparison: &'a Comparison,
    ) -> impl Iterator<Item = (&'a ResolvedManifest, CacheLookup<'a>)> {
        let has_all = self.has_all(comparison);
        let some = has_all.then(|| self.objects().keys_with_health()).into_iter().flatten();
        let all = (!has_all).then(|| comparison.placed.keys()).into_iter().flatten();
        let mut seek = seeker(&comparison.placed.items);
        self.find_each(some.chain(all)).filter_map(move |(key, known)| Some((&**seek(key)?, known)))
    }
}

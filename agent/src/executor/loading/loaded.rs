//! Finds the manifests that are in memory already, so that loading a bundle reads only those that have changed.

use std::collections::HashMap;

use windlass_engine::{Packed, WeakPacked};
use windlass_model::ids::Digest;
use windlass_protocol::message::ResourceRef;

use crate::checkpoint::{BundleError, Checkpoint};

/// The loaded manifests by digest, each with the size of its parsed tree. It keeps none of them in memory.
#[derive(Debug, Default)]
pub(super) struct LoadedManifests(HashMap<Digest, (WeakPacked, usize)>);

impl LoadedManifests {
    /// Returns the manifests of a bundle, and the size of the largest parsed tree among them.
    pub(super) fn read(
        &mut self,
        disk: &Checkpoint,
        resources: &[ResourceRef],
    ) -> Result<(Vec<Packed>, usize), BundleError> {
        let find = |resource: &ResourceRef| {
            let (manifest, tree_bytes) = self.0.get(&resource.digest)?;
            Some((manifest.upgrade()?, *tree_bytes))
        };
        let found: Vec<Option<(Packed, usize)>> = resources.iter().map(find).collect();
        let missing = resources.iter().zip(&found).filter(|(_, found)| found.is_none());
        let missing: Vec<ResourceRef> = missing.map(|(resource, _)| resource.clone()).collect();
        let mut read = disk.manifests(&missing, |_| true)?.into_iter().zip(&missing).map(|(manifest, resource)| {
            let tree_bytes = manifest.tree_bytes();
            self.0.insert(resource.digest, (manifest.downgrade(), tree_bytes));
            (manifest, tree_bytes)
        });
        let (manifests, trees): (Vec<_>, Vec<_>) =
            found.into_iter().filter_map(|it| it.or_else(|| read.next())).unzip();
        Ok((manifests, trees.into_iter().max().unwrap_or(0)))
    }

    /// Drops the entries of manifests that are no longer in memory.
    pub(super) fn forget_unloaded(&mut self) {
        self.0.retain(|_, (manifest, _)| manifest.upgrade().is_some());
        self.0.shrink_to(self.0.len().saturating_mul(2));
    }
}

//! Finds the kinds of the resources that a new bundle lacks, once for all Applications that get the same change.

use std::{collections::BTreeSet, sync::Arc};

use windlass_model::{ids::Digest, manifest::ResourceKey};

use super::{Renderer, plugin_jobs::lock};

/// The number of results above which all are discarded. A fleet that shares its manifests has few distinct changes.
const RESULTS_MAX: usize = 1_024;

/// One key without a name or namespace for each kind.
pub(crate) type RemovedKinds = Arc<BTreeSet<ResourceKey>>;

impl Renderer {
    /// Returns the kinds of the resources that the bundle `old` has and `new` lacks. Returns `None` if this hub cannot read
    /// one of the bundles.
    pub(crate) async fn removed_kinds(&self, old: Digest, new: Digest) -> Option<RemovedKinds> {
        let known = lock(&self.removed_data).get(&(old, new)).cloned();
        if known.is_some() {
            return known;
        }
        let indexes = self.indexes(vec![old, new]).await?;
        let [before, after] = indexes.as_slice() else { return None };
        let kept: BTreeSet<_> = after.iter().map(|resource| &resource.key).collect();
        let removed = before.iter().map(|resource| &resource.key).filter(|key| !kept.contains(key));
        let kind = |key: &ResourceKey| ResourceKey { name: String::new(), namespace: String::new(), ..key.clone() };
        let kinds: RemovedKinds = Arc::new(removed.map(kind).collect());
        let mut results = lock(&self.removed_data);
        if results.len() >= RESULTS_MAX {
            results.clear();
        }
        results.insert((old, new), Arc::clone(&kinds));
        Some(kinds)
    }
}

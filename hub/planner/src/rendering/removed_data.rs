//! Finds out whether a new bundle lacks a resource with data, once for all Applications that get the same change.

use std::collections::BTreeSet;

use windlass_engine::neighbours::may_own_data;
use windlass_model::ids::Digest;

use super::{Renderer, plugin_jobs::lock};

/// The number of results above which all are discarded. A fleet that shares its manifests has few distinct changes.
const RESULTS_MAX: usize = 1_024;

impl Renderer {
    /// Returns whether the bundle `old` has a resource that may contain data, and `new` lacks it. Returns `None` if this
    /// hub cannot read one of the bundles.
    pub(crate) async fn removes_data(&self, old: Digest, new: Digest) -> Option<bool> {
        let known = lock(&self.removed_data).get(&(old, new)).copied();
        if known.is_some() {
            return known;
        }
        let indexes = self.indexes(vec![old, new]).await?;
        let [before, after] = indexes.as_slice() else { return None };
        let kept: BTreeSet<_> = after.iter().map(|resource| &resource.key).filter(|key| may_own_data(key)).collect();
        let removes_data = before.iter().any(|resource| may_own_data(&resource.key) && !kept.contains(&resource.key));
        let mut results = lock(&self.removed_data);
        if results.len() >= RESULTS_MAX {
            results.clear();
        }
        results.insert((old, new), removes_data);
        Some(removes_data)
    }
}

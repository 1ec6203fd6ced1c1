//! A cache of decoded bundle indexes, which are the lists of a bundle's manifests.

use std::{collections::BTreeMap, sync::Arc};

use windlass_model::ids::Digest;
use windlass_protocol::message::ResourceRef;

/// The number of indexes that are kept whatever their size.
const INDEXES_MIN: usize = 4_096;
/// The number of indexes and listed manifests up to which further indexes are kept. A fleet with one overlay per cluster
/// has many small bundles.
const ENTRIES_MAX: usize = 131_072;

/// The indexes by digest. It evicts in key order, which is effectively random.
#[derive(Debug, Default)]
pub(super) struct IndexCache {
    indexes: BTreeMap<Digest, Arc<Vec<ResourceRef>>>,
    entries: usize,
}

impl IndexCache {
    pub(super) fn get(&self, digest: &Digest) -> Option<Arc<Vec<ResourceRef>>> {
        self.indexes.get(digest).cloned()
    }

    pub(super) fn insert(&mut self, digest: Digest, resources: Arc<Vec<ResourceRef>>) {
        if self.indexes.contains_key(&digest) {
            return;
        }
        self.entries += resources.len() + 1;
        while self.indexes.len() >= INDEXES_MIN
            && self.entries > ENTRIES_MAX
            && let Some((_, evicted)) = self.indexes.pop_first()
        {
            self.entries -= evicted.len() + 1;
        }
        self.indexes.insert(digest, resources);
    }

    pub(super) fn retain(&mut self, is_kept: impl Fn(&Digest) -> bool) {
        self.indexes.retain(|digest, _| is_kept(digest));
        self.entries = self.indexes.values().map(|resources| resources.len() + 1).sum();
    }
}

#[cfg(test)]
mod tests {
    use windlass_model::manifest::ResourceKey;

    use super::*;

    #[test]
    fn small_indexes_are_limited_by_their_entries_and_large_ones_by_their_number() {
        let resource = ResourceRef { key: ResourceKey::default(), digest: Digest([0; 32]), size: 1, sealed: false };
        for (length, kept) in [(15, ENTRIES_MAX / 16), (1_000, INDEXES_MIN)] {
            let (mut cache, index) = (IndexCache::default(), Arc::new(vec![resource.clone(); length]));
            (0..kept + 100).for_each(|number| cache.insert(Digest::of(&number.to_le_bytes()), Arc::clone(&index)));
            assert_eq!((cache.indexes.len(), cache.entries), (kept, kept * (length + 1)));
            cache.retain(|_| false);
            assert_eq!(cache.entries, 0);
        }
    }
}

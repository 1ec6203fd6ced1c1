//! Decides which bundles fit into the agent's memory.
//!
//! Invariant: the estimated memory of all loaded bundles, their live objects and the largest parsed object stays within the limit.
//! A bundle that would exceed it is not loaded, so one Application cannot get the agent killed and stop the others.

use std::collections::BTreeMap;

use windlass_model::ids::Digest;

use super::Key;

const MIB: u64 = 1 << 20;
/// The memory that an agent uses without any Applications: code, connections and the checkpoint cache.
const BASE_BYTES: u64 = 40 * MIB;
/// The number of copies kept in memory per object. A manifest is kept as rendered and as prepared for the cluster. A
/// live object is cached, and listed again during a full comparison.
const COPIES: u64 = 2;
/// The estimated overhead per manifest, for its keys and comparison result.
const BYTES_PER_MANIFEST: u64 = 2 * 1024;
/// The estimated overhead per live object, for its keys, sync task, status and inventory entry.
const BYTES_PER_LIVE_OBJECT: u64 = 8 * 1024;
/// The number of parsed objects that may be in memory at once. A comparison parses a manifest and a live object, and a
/// concurrent write may parse two more.
const TREES: u64 = 4;

/// The size of a bundle.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BundleSize {
    pub(crate) bytes: u64,
    pub(crate) objects: u64,
    /// The size of the largest manifest, or zero until the manifests have been read.
    pub(crate) largest_manifest: u64,
    /// The heap size of the bundle's largest manifest when parsed, or zero until the manifests have been read.
    pub(super) largest_tree: u64,
}

impl BundleSize {
    fn max_fields(self, other: &Self) -> Self {
        Self {
            bytes: self.bytes.max(other.bytes),
            objects: self.objects.max(other.objects),
            largest_manifest: self.largest_manifest.max(other.largest_manifest),
            largest_tree: self.largest_tree.max(other.largest_tree),
        }
    }

    const fn cost(self, bytes_per_object: u64) -> u64 {
        self.bytes.saturating_mul(COPIES).saturating_add(self.objects.saturating_mul(bytes_per_object))
    }
}

/// The estimated memory use of the agent.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MemoryUse {
    pub(crate) bytes: u64,
    pub(crate) limit: Option<u64>,
    /// The maximum of each field over the loaded bundles.
    pub(crate) largest: BundleSize,
}

/// The loaded bundles of one Application, with their sizes.
#[derive(Clone, Debug, Default)]
struct Usage {
    bundles: BTreeMap<Digest, BundleSize>,
    /// The size of the most recently loaded bundle. Its live objects stay in memory if the next bundle does not fit.
    latest: BundleSize,
}

impl Usage {
    fn sizes(&self) -> impl Iterator<Item = &BundleSize> {
        self.bundles.values().chain([&self.latest])
    }

    fn resident(&self) -> u64 {
        let live = self.sizes().map(|size| size.cost(BYTES_PER_LIVE_OBJECT)).max().unwrap_or(0);
        self.bundles.values().map(|size| size.cost(BYTES_PER_MANIFEST)).fold(live, u64::saturating_add)
    }

    fn add(&mut self, digest: Digest, size: BundleSize) {
        self.bundles.insert(digest, size);
        self.latest = size;
    }
}

/// The error for a bundle that does not fit into the agent's memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the manifests do not fit into the agent's memory: with these manifests, the agent needs about {} MiB and is \
     limited to {} MiB. Raise the agent's memory limit (on its container, or limits.memory_bytes), or make the \
     Application smaller",
    .needed.div_ceil(MIB), .limit / MIB
)]
pub(super) struct MemoryExceeded {
    needed: u64,
    limit: u64,
}

/// The estimated memory use of all Applications.
#[derive(Clone, Debug)]
pub(super) struct MemoryLedger {
    limit: Option<u64>,
    applications: BTreeMap<Key, Usage>,
}

impl MemoryLedger {
    pub(super) const fn new(limit: Option<u64>) -> Self {
        Self { limit, applications: BTreeMap::new() }
    }

    /// Checks whether a bundle fits into memory together with the bundles already loaded. An empty bundle always fits.
    pub(super) fn check(&self, key: &Key, digest: Digest, size: BundleSize) -> Result<(), MemoryExceeded> {
        let Some(limit) = self.limit.filter(|_| size.objects > 0) else { return Ok(()) };
        let mut own = self.applications.get(key).cloned().unwrap_or_default();
        own.add(digest, size);
        let others = self.applications.iter().filter(|(other, _)| *other != key).map(|(_, usage)| usage);
        let needed = self.total(others.chain([&own])).bytes;
        if needed <= limit { Ok(()) } else { Err(MemoryExceeded { needed, limit }) }
    }

    /// Returns the memory use with the Applications that still exist.
    pub(super) fn memory_use(&self, exists: impl Fn(&Key) -> bool) -> MemoryUse {
        self.total(self.applications.iter().filter(|(key, _)| exists(key)).map(|(_, usage)| usage))
    }

    fn total<'a>(&self, all: impl Iterator<Item = &'a Usage> + Clone) -> MemoryUse {
        let largest = all.clone().flat_map(Usage::sizes).fold(BundleSize::default(), BundleSize::max_fields);
        // Cap the base at half the limit: an agent that runs under a very low limit must be using less than the
        // estimate.
        let base = self.limit.map_or(BASE_BYTES, |limit| BASE_BYTES.min(limit / 2));
        let shared = base.saturating_add(largest.largest_tree.saturating_mul(TREES));
        MemoryUse { bytes: all.map(Usage::resident).fold(shared, u64::saturating_add), limit: self.limit, largest }
    }

    /// Returns whether so little memory is in use that a replaced bundle can stay while its successor is loaded.
    pub(super) fn is_mostly_free(&self) -> bool {
        let resident = self.applications.values().map(Usage::resident).fold(0, u64::saturating_add);
        self.limit.is_none_or(|limit| resident <= limit / 4)
    }

    pub(super) fn admit(&mut self, key: &Key, digest: Digest, size: BundleSize) {
        self.applications.entry(key.clone()).or_default().add(digest, size);
    }

    /// Releases the memory of the Applications that are gone and of the bundles that were dropped.
    pub(super) fn retain(&mut self, exists: impl Fn(&Key) -> bool, is_loaded: impl Fn(&Key, Digest) -> bool) {
        self.applications.retain(|key, usage| {
            usage.bundles.retain(|digest, _| is_loaded(key, *digest));
            exists(key)
        });
    }
}

#[cfg(test)]
mod tests {
    use windlass_model::ids::NamespacedName;

    use super::*;
    use crate::limits::Limits;

    fn key(name: &str) -> Key {
        (NamespacedName::new("argocd", name), name.to_owned())
    }

    fn size(mib: u64) -> BundleSize {
        BundleSize { bytes: mib * MIB, objects: 1, ..BundleSize::default() }
    }

    #[test]
    fn applications_share_the_limit_until_one_is_gone() {
        let (mut ledger, digest) = (MemoryLedger::new(Some(128 * MIB)), Digest::of(b"1"));
        assert_eq!(ledger.check(&key("b"), digest, size(15)), Ok(()));
        ledger.admit(&key("a"), digest, size(15));
        let error = ledger.check(&key("b"), digest, size(15)).unwrap_err().to_string();
        assert!(error.contains("needs about 161 MiB and is limited to 128 MiB"), "{error}");
        assert_eq!(ledger.check(&key("small"), digest, size(1)), Ok(()));

        ledger.retain(|_| true, |_, _| false);
        assert!(ledger.check(&key("b"), digest, size(15)).is_err(), "the live objects of a are still in memory");
        assert_eq!(ledger.check(&key("a"), Digest::of(b"2"), size(15)), Ok(()), "an update replaces them");
        ledger.retain(|_| false, |_, _| false);
        assert_eq!(ledger.check(&key("b"), digest, size(15)), Ok(()));
    }

    #[test]
    fn one_object_with_a_large_tree_does_not_fit() {
        let dense = BundleSize { largest_tree: 40 * MIB, ..size(1) };
        assert!(MemoryLedger::new(Some(128 * MIB)).check(&key("a"), Digest::of(b"1"), dense).is_err());
        assert_eq!(MemoryLedger::new(None).check(&key("a"), Digest::of(b"1"), dense), Ok(()));
    }

    #[test]
    fn the_shipped_limit_fits_two_revisions_of_the_largest_application() {
        let manifest = include_str!("../../../deploy/agent/agent.yaml");
        let limit = manifest.lines().filter_map(|line| line.trim().strip_prefix("memory: ")).next_back().unwrap();
        let gib: u64 = limit.strip_suffix("Gi").unwrap().parse().unwrap();
        let limits = Limits::default();
        // A schema without descriptions is the densest JSON that is common in manifests.
        let largest_tree = limits.manifest_bytes * 40;
        let largest =
            BundleSize { bytes: limits.bundle_bytes, objects: limits.bundle_resources, largest_tree, ..size(0) };
        let mut ledger = MemoryLedger::new(Some(gib * 1024 * MIB));
        ledger.admit(&key("a"), Digest::of(b"released"), largest);
        assert_eq!(ledger.check(&key("a"), Digest::of(b"target"), largest), Ok(()));
    }
}

//! Lists all blobs that a state references, for inclusion in a backup.

use std::collections::BTreeSet;

use windlass_hub_core::State;
use windlass_model::ids::Digest;
use windlass_store::blobs::{BlobDigest, BlobLease, BlobUsage};

use super::{BundleError, Bundles, ReferencedBlobs};

/// The digests of all blobs that a state references.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// The required blobs: bundle indexes and the manifests that they list.
    pub needed: BTreeSet<Digest>,
    /// Detailed status reports from agents. A backup is usable without them.
    pub details: BTreeSet<Digest>,
}

impl Bundles {
    /// Returns all blobs that `state` references. Manifests are omitted if their bundle's index is missing on this hub.
    /// Blocks on disk IO.
    ///
    /// # Errors
    /// Returns [`BundleError`] if the store fails or an index cannot be decoded.
    pub fn contents(&self, state: &State) -> Result<Contents, BundleError> {
        let ReferencedBlobs { bundles, details, .. } = ReferencedBlobs::of(state);
        let mut needed = bundles.clone();
        for bundle in &bundles {
            if let Some(resources) = self.index(bundle)? {
                needed.extend(resources.iter().map(|resource| resource.digest));
            }
        }
        let details = details.difference(&needed).copied().collect();
        Ok(Contents { needed, details })
    }

    /// Protects the listed blobs from garbage collection, whether or not they are present yet.
    pub fn lease_contents(&self, contents: &Contents) -> BlobLease {
        let digests = contents.needed.union(&contents.details);
        self.blobs.lease(digests.map(|digest| BlobDigest(digest.0)).collect())
    }

    /// Returns the number and the size of the blobs on this hub's disk.
    #[must_use]
    pub fn usage(&self) -> BlobUsage {
        self.blobs.usage()
    }

    /// Returns the bundles of `state` whose index or one of whose manifests is in `blobs`. Blocks on disk IO.
    #[must_use]
    pub fn bundles_with(&self, state: &State, blobs: &BTreeSet<Digest>) -> BTreeSet<Digest> {
        if blobs.is_empty() {
            return BTreeSet::new();
        }
        let lists_one = |bundle: &Digest| {
            let resources = self.index(bundle).ok().flatten();
            resources.is_some_and(|resources| resources.iter().any(|resource| blobs.contains(&resource.digest)))
        };
        let mut bundles: BTreeSet<Digest> = state.bundles().collect();
        bundles.retain(|bundle| blobs.contains(bundle) || lists_one(bundle));
        bundles
    }
}

//! Bundles that the shell does not load because they exceed its memory.
//!
//! Such a bundle is reported like an unreadable one, but the keys of its objects are known. Other Applications can therefore still
//! prune, which they may not do while the objects of a neighbour are unknown.

use windlass_protocol::{ids::Digest, manifest::ResourceKey};

use super::Reconciler;
use crate::discovery::{GroupKind, Scope};

impl Reconciler {
    /// Records that a bundle does not fit. `keys` are those of its manifests, with the namespaces as rendered. The condition stays
    /// until the shell supplies the manifests or the bundle is no longer needed.
    pub fn handle_oversized(&mut self, digest: Digest, keys: Vec<ResourceKey>, message: String) {
        if self.needed_bundles().contains(&digest) {
            self.handle_packed_desired(digest, Err(message));
            self.oversized.insert(digest, keys);
        }
    }

    /// Returns the bundles that are needed and did not fit.
    pub fn oversized_bundles(&self) -> impl Iterator<Item = Digest> {
        self.oversized.keys().copied()
    }

    /// Returns whether the manifests of a bundle are in memory.
    #[must_use]
    pub fn has_loaded(&self, digest: Digest) -> bool {
        self.bundles.get(&digest).is_some_and(Result::is_ok)
    }

    /// Returns whether a bundle is the one that was last applied.
    #[must_use]
    pub fn has_applied(&self, digest: Digest) -> bool {
        self.record.applied.as_ref().is_some_and(|applied| applied.digest == digest)
    }

    /// Stops or resumes reading live objects. They are about as large as their manifests, so they need the same room.
    pub const fn defer_observation(&mut self, is_deferred: bool) {
        self.is_observation_deferred = is_deferred;
    }

    /// Returns whether an oversized bundle has a matching object, or `None` for any other bundle.
    pub(super) fn oversized_has(&self, digest: Digest, is_match: &dyn Fn(&ResourceKey) -> bool) -> Option<bool> {
        let (keys, kinds) = self.oversized.get(&digest).zip(self.kinds.as_ref())?;
        Some(keys.iter().any(|key| {
            let namespace = match kinds.scope(&GroupKind::of(key)) {
                Some(Scope::Cluster) => "",
                Some(Scope::Namespaced) | None if key.namespace.is_empty() => &self.assignment.namespace,
                Some(Scope::Namespaced) | None => &key.namespace,
            };
            is_match(&ResourceKey { namespace: namespace.to_owned(), ..key.clone() })
        }))
    }
}

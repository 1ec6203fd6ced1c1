//! Finds the assignments whose manifests refer to SOPS files, which an agent without that feature must not receive.
//!
//! The project's annotations do not suffice: a bundle outlives the keys with which it was rendered.
//!
//! Secret references need no such search. The state records them from the first version that renders them, and an older agent
//! refuses to load such a bundle. In a bundle of an earlier hub, the annotation has no meaning, so that bundle is delivered.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use windlass_hub_state::blobs::Bundles;
use windlass_model::{
    ids::{Digest, NamespacedName},
    sops::FILES_FIELD,
};
use windlass_protocol::{agent_feature::AgentFeature, message::Delta};

/// The number of results at which the cache is emptied. They take a few megabytes.
const KNOWN_MAX: usize = 100_000;

/// A cache of whether each bundle has references. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct EncryptedBundles(Arc<Mutex<BTreeMap<Digest, bool>>>);

impl EncryptedBundles {
    /// Returns the Applications in a delta for which an agent would load a bundle with references, if SOPS is `missing` in it.
    pub(crate) async fn applications(
        &self,
        bundles: &Bundles,
        missing: &[AgentFeature],
        parts: &[Delta],
    ) -> BTreeSet<NamespacedName> {
        if !missing.contains(&AgentFeature::Sops) {
            return BTreeSet::new();
        }
        let mut used = Vec::new();
        for assignment in parts.iter().flat_map(|part| &part.assignments) {
            let requested = assignment.operation.as_ref().and_then(|operation| operation.bundle.as_ref());
            let all = [assignment.target.as_ref(), assignment.released.as_ref(), requested];
            used.extend(all.into_iter().flatten().map(|bundle| (assignment.application.clone(), bundle.digest)));
        }
        let mut found = BTreeSet::new();
        for (application, digest) in used {
            if self.has_references(bundles, digest).await {
                found.insert(application);
            }
        }
        found
    }

    async fn has_references(&self, bundles: &Bundles, digest: Digest) -> bool {
        let known = self.lock().get(&digest).copied();
        if let Some(known) = known {
            return known;
        }
        let found = match bundles.manifests(&digest).await {
            Ok(manifests) => manifests.iter().any(|manifest| manifest.get(FILES_FIELD).is_some()),
            Err(error) => {
                tracing::warn!(bundle = %digest.short(), %error, "cannot check manifests for SOPS files; withholding them from an older agent");
                return true;
            }
        };
        let mut known = self.lock();
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        known.insert(digest, found);
        found
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Digest, bool>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

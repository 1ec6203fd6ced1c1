//! Finds the assignments whose manifests need a feature that an agent lacks, such as SOPS. That agent must not receive them.
//!
//! The hub's state does not suffice: it has no record of the bundles from before state version 8.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use windlass_hub_state::blobs::Bundles;
use windlass_model::ids::{Digest, NamespacedName};
use windlass_protocol::{agent_feature::AgentFeature, message::Delta};

/// The number of results at which the cache is emptied. They take a few megabytes.
const KNOWN_MAX: usize = 100_000;

/// A cache of the agent features that each bundle needs. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct BundleFeatures(Arc<Mutex<BTreeMap<Digest, Vec<AgentFeature>>>>);

impl BundleFeatures {
    /// Returns the Applications in a delta for which the agent would load a bundle that needs a `missing` feature.
    pub(crate) async fn applications(
        &self,
        bundles: &Bundles,
        missing: &[AgentFeature],
        parts: &[Delta],
    ) -> BTreeSet<NamespacedName> {
        let (mut used, mut found) = (Vec::new(), BTreeSet::new());
        if !missing.iter().any(|feature| feature.is_needed_by_manifests()) {
            return found;
        }
        for assignment in parts.iter().flat_map(|part| &part.assignments) {
            let requested = assignment.operation.as_ref().and_then(|operation| operation.bundle.as_ref());
            let all = [assignment.target.as_ref(), assignment.released.as_ref(), requested];
            used.extend(all.into_iter().flatten().map(|bundle| (assignment.application.clone(), bundle.digest)));
        }
        for (application, digest) in used {
            // Only SOPS makes an unreadable bundle dangerous. An older agent cannot load one that has references.
            let needed = self.needed(bundles, digest).await.unwrap_or_else(|| vec![AgentFeature::Sops]);
            if needed.iter().any(|feature| missing.contains(feature)) {
                found.insert(application);
            }
        }
        found
    }

    /// Returns `None` if the bundle cannot be read.
    async fn needed(&self, bundles: &Bundles, digest: Digest) -> Option<Vec<AgentFeature>> {
        let known = self.lock().get(&digest).cloned();
        if known.is_some() {
            return known;
        }
        let found = match bundles.manifests(&digest).await {
            Ok(manifests) => AgentFeature::needed_by(&manifests),
            Err(error) => {
                tracing::warn!(bundle = %digest.short(), %error, "cannot check which agent features manifests need; withholding them from an agent without SOPS");
                return None;
            }
        };
        let mut known = self.lock();
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        known.insert(digest, found.clone());
        Some(found)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Digest, Vec<AgentFeature>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

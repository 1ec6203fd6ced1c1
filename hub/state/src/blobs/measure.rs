//! Measures the manifests and Secrets that count against the quotas of projects.

use std::sync::PoisonError;

use windlass_decide::{quotas::StoredContent, settings};
use windlass_hub_core::ObjectRecord;
use windlass_model::ids::Digest;

use super::Bundles;

/// The maximum number of remembered bundle sizes: two for each Application of the largest supported fleet.
const SIZES_CACHED_MAX: usize = 200_000;

impl StoredContent for Bundles {
    fn bundle_bytes(&self, bundle: &Digest) -> usize {
        let sizes = || self.shared.sizes.lock().unwrap_or_else(PoisonError::into_inner);
        let known = sizes().get(bundle).copied();
        if let Some(bytes) = known {
            return bytes;
        }
        let Ok(Some(index)) = self.index(bundle) else { return 0 };
        let bytes = index.iter().filter_map(|resource| usize::try_from(resource.size).ok()).sum();
        let mut sizes = sizes();
        if sizes.len() >= SIZES_CACHED_MAX {
            sizes.clear();
        }
        sizes.insert(*bundle, bytes);
        bytes
    }

    fn secret_project(&self, secret: &ObjectRecord) -> String {
        let mut value = secret.value();
        let is_open = secret.sealed.as_ref().is_some_and(|sealed| self.sealer.join_secret(&mut value, sealed).is_ok());
        let project = value.pointer("/data/project").filter(|_| is_open).map(settings::decode);
        project.unwrap_or_default().trim().to_owned()
    }
}

//! Reads and caches the container images of bundles.

use std::sync::{Arc, PoisonError};

use windlass_decide::images::{Image, ImageQuery};

use super::{Bundles, blocking};

/// The maximum number of cached bundles: the whole history of 10,000 Applications that share none.
const CACHED_BUNDLES_MAX: usize = 130_000;

impl Bundles {
    /// Returns the container images that a query asks for, or `None` if they cannot be read.
    pub async fn images(&self, ImageQuery { bundle, degraded_in }: ImageQuery) -> Option<Arc<[Image]>> {
        if let Some(detail) = degraded_in {
            let (resources, manifests) = (self.fetch_detail(detail).await?.resources, self.manifests(&bundle).await);
            return blocking(move || Ok(Image::of_degraded_workloads(&manifests?, &resources))).await.ok();
        }
        let cache = || self.shared.images.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = cache().get(&bundle) {
            return Some(Arc::clone(known));
        }
        let manifests = self.manifests(&bundle).await;
        let images = blocking(move || Ok(Image::in_manifests(&manifests?))).await;
        let images =
            images.inspect_err(|error| tracing::warn!(%error, "cannot read manifests to find their images")).ok()?;
        let mut cache = cache();
        if cache.len() >= CACHED_BUNDLES_MAX {
            cache.clear();
        }
        cache.insert(bundle, Arc::clone(&images));
        Some(images)
    }
}

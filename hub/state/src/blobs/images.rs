//! Reads and caches the container images of bundles.

use std::sync::{Arc, PoisonError};

use windlass_decide::rollouts::images::{Image, ImageQuery};

use super::{Bundles, blocking};

/// The maximum number of cached answers: the whole history of 10,000 Applications that share no bundle.
const CACHED_BUNDLES_MAX: usize = 140_000;

impl Bundles {
    /// Returns the container images that a query asks for, or `None` if they cannot be read.
    pub async fn images(&self, query: ImageQuery) -> Option<Arc<[Image]>> {
        let ImageQuery { bundle, degraded_in, without_pods } = query;
        if let Some(detail) = degraded_in {
            let (resources, manifests) = (self.fetch_detail(detail).await?.resources, self.manifests(&bundle).await);
            return blocking(move || Ok(Image::of_degraded_workloads(&manifests?, &resources))).await.ok();
        }
        let cache = || self.shared.images.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = cache().get(&query) {
            return Some(Arc::clone(known));
        }
        let manifests = self.manifests(&bundle).await;
        let images = blocking(move || {
            let manifests = manifests?;
            Ok(if without_pods { Image::without_pods(&manifests) } else { Image::in_manifests(&manifests) })
        })
        .await;
        let images =
            images.inspect_err(|error| tracing::warn!(%error, "cannot read manifests to find their images")).ok()?;
        let mut cache = cache();
        if cache.len() >= CACHED_BUNDLES_MAX {
            cache.clear();
        }
        cache.insert(query, Arc::clone(&images));
        Some(images)
    }
}

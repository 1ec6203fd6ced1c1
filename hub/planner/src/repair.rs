//! Fetches the manifest blobs that the state references but this hub's disk lacks. Runs on every hub, including Raft
//! learners. [`RepairRenderer`] restores the blobs that no hub can provide.

mod rendering;

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use windlass_hub_state::blobs::Bundles;

pub use self::rendering::RepairRenderer;

/// The interval between two checks for missing blobs when no failed read triggers one.
const PERIOD: Duration = Duration::from_secs(30);
/// The minimum interval between two checks for missing blobs.
const PAUSE: Duration = Duration::from_secs(1);

/// Fetches missing blobs at startup, after a read finds one missing, and periodically, until shutdown.
pub async fn repair_blobs(bundles: Bundles, shutdown: CancellationToken) {
    loop {
        match bundles.repair().await {
            Ok(repaired) => tracing::debug!(missing = repaired.missing.len(), "checked for missing blobs"),
            Err(error) => tracing::warn!(%error, "failed to fetch missing manifests from the other hubs"),
        }
        tokio::select! {
            () = shutdown.cancelled() => return,
            () = tokio::time::sleep(PAUSE) => {}
        }
        tokio::select! {
            () = shutdown.cancelled() => return,
            () = tokio::time::sleep(PERIOD) => {}
            () = bundles.wait_for_repair_request() => {}
        }
    }
}

//! Deletes blobs that the replicated state no longer references. Runs on every hub, because each hub stores its own
//! blobs.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use windlass_hub_state::{blobs::Bundles, replica::Replica};

use crate::deployed::DeployedBundles;

/// The interval between two blob garbage collections.
const PERIOD: Duration = Duration::from_secs(600);

/// Periodically deletes unreferenced blobs from this hub's disk, until shutdown.
pub async fn collect_garbage(
    replica: Replica,
    bundles: Bundles,
    deployed: DeployedBundles,
    shutdown: CancellationToken,
) {
    loop {
        tokio::select! {
            () = shutdown.cancelled() => return,
            () = tokio::time::sleep(PERIOD) => {}
        }
        // Without a leader, this hub's state may be stale, and it could delete blobs that other hubs rely on.
        if replica.raft().status().borrow().leader.is_none() {
            continue;
        }
        let (state, bundles, deployed) = (replica.state(), bundles.clone(), deployed.clone());
        match tokio::task::spawn_blocking(move || bundles.collect_except(&state, &deployed.digests())).await {
            Ok(Ok(collected)) => tracing::debug!(
                blobs = collected.blobs_removed,
                packs = collected.packs_removed,
                bytes = collected.bytes_freed,
                "deleted unreferenced blobs"
            ),
            Ok(Err(error)) => tracing::warn!(%error, "failed to delete stored manifests that are no longer used"),
            Err(error) => tracing::warn!(%error, "the task that deletes unused stored manifests ended abnormally"),
        }
    }
}

//! Publishes this hub's wall-clock time. The hub cluster uses the median of all hubs, so one wrong clock has no effect.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use windlass_hub_core::Command;
use windlass_hub_state::{replica::Replica, wake};
use windlass_transport::clock::system_time;

/// The interval at which this hub's clock is compared with the hub cluster's time.
const PERIOD: Duration = Duration::from_secs(5);

/// Publishes this hub's time until shutdown.
pub async fn publish_clock(replica: Replica, shutdown: CancellationToken) {
    let node = replica.raft().identity().node;
    // The first comparison is immediate, because the recorded time is stale after the hubs were down.
    let mut is_first = true;
    loop {
        if !std::mem::take(&mut is_first) && shutdown.run_until_cancelled(wake::beat(&replica, PERIOD)).await.is_none()
        {
            return;
        }
        let (state, now) = (replica.state(), system_time());
        if state.is_clock_current(node, now) {
            continue;
        }
        let told = tokio::select! {
            () = shutdown.cancelled() => return,
            told = replica.propose("hub", "clock", Vec::new(), Command::Clock { node }) => told,
        };
        if let Err(error) = told {
            tracing::debug!(%error, "failed to publish this hub's time; retrying");
        }
    }
}

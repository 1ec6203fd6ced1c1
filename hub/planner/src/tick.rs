//! The replicated clock. The leader periodically proposes the time that has passed on its monotonic clock. Time without
//! a quorum is not counted.

use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;
use windlass_hub_core::Command;
use windlass_hub_state::replica::{Replica, millis};

/// The interval between two clock ticks. It sets the precision of soak times and deadlines, and how often idle hubs
/// write a Raft log entry.
const PERIOD: Duration = Duration::from_secs(2);

/// Proposes clock ticks while this hub is the leader, until shutdown.
pub async fn tick(replica: Replica, shutdown: CancellationToken) {
    let mut last = None;
    loop {
        tokio::select! {
            () = shutdown.cancelled() => return,
            () = tokio::time::sleep(PERIOD) => {}
        }
        if !replica.is_leader() {
            last = None;
            continue;
        }
        let now = Instant::now();
        // A new leader cannot know how much time passed before its first tick, so that tick adds none.
        let elapsed = last.map_or(Duration::ZERO, |last| now.duration_since(last));
        last = Some(now);
        let elapsed = millis(elapsed);
        if let Err(error) = replica.propose("hub", "tick", Vec::new(), Command::Tick { elapsed }).await {
            tracing::debug!(%error, "failed to propose a clock tick (the periodic time update) to the Raft log");
            last = None;
        }
    }
}

//! The replicated clock. The leader periodically proposes the time that has passed on its monotonic clock. Time without
//! a quorum is not counted.
//!
//! A dormant hub on which nothing waits for time to pass ticks less often. Several hubs never do, because followers take
//! each new commit as evidence of a majority.

use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use windlass_decide::planner::timers::awaits_time;
use windlass_hub_core::Command;
use windlass_hub_state::{
    replica::{Replica, millis},
    wake::Wakeup,
};

/// The interval between two clock ticks. It sets the precision of soak times and deadlines, and how often idle hubs
/// write a Raft log entry.
const PERIOD: Duration = Duration::from_secs(2);

/// Proposes clock ticks while this hub is the leader, until shutdown.
pub async fn tick(replica: Replica, shutdown: CancellationToken) {
    let mut wakeup = Wakeup::new(&replica);
    let terms = async {
        loop {
            wakeup.until(|leadership| leadership.is_leader).await;
            lead(&replica, &mut wakeup).await;
        }
    };
    shutdown.run_until_cancelled(terms).await;
}

async fn lead(replica: &Replica, wakeup: &mut Wakeup) {
    let mut last: Option<Instant> = None;
    loop {
        let is_slow = wakeup.is_dormant() && !awaits_time(&replica.state());
        if is_slow {
            wakeup.pause(PERIOD).await;
        } else {
            wakeup.beat(PERIOD).await;
        }
        if !replica.is_leader() {
            return;
        }
        let now = Instant::now();
        // A new leader cannot know how much time passed before its first tick, so that tick adds none.
        let mut elapsed = last.replace(now).map_or(Duration::ZERO, |last| now.duration_since(last));
        if is_slow && !wakeup.is_dormant() {
            // The change that ended the pause may have started a timer. The pause must not count towards that timer.
            elapsed = elapsed.min(PERIOD);
        }
        let elapsed = millis(elapsed);
        if let Err(error) = replica.propose("hub", "tick", Vec::new(), Command::Tick { elapsed }).await {
            tracing::debug!(%error, "failed to propose a clock tick (the periodic time update) to the Raft log");
            last = None;
        }
    }
}

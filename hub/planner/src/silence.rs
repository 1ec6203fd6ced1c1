//! Marks clusters whose agents say nothing, and those that are back.

use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use windlass_hub_core::{feature::Feature, planner::Listener};
use windlass_hub_state::replica::Replica;
use windlass_protocol::time::Millis;

/// Between two looks: who is back shows how it is that much later.
const PERIOD: Duration = Duration::from_millis(500);

/// Listens while this node leads, until shutdown; an agent counts as silent after `limit`.
pub async fn listen(replica: Replica, limit: Duration, shutdown: CancellationToken) {
    let limit = Millis(u64::try_from(limit.as_millis()).unwrap_or(u64::MAX));
    let (start, mut look) = (Instant::now(), interval(PERIOD));
    look.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut listener = Listener::new(limit);
    loop {
        tokio::select! {
            () = shutdown.cancelled() => return,
            _ = look.tick() => {}
        }
        let state = replica.state();
        if !replica.leads() || !state.has(Feature::Silences) {
            // A new leader counts anew.
            listener = Listener::new(limit);
            continue;
        }
        let now = Millis(u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX));
        for command in listener.look(&state, now) {
            if let Err(error) = replica.propose("hub", "silence", Vec::new(), command).await {
                tracing::debug!(%error, "silent clusters are looked at again");
            }
        }
    }
}

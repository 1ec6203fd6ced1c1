//! Publishes this hub's wall-clock time. The hub cluster uses the median of all hubs, so one wrong clock has no effect.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use windlass_formats::time::Millis;
use windlass_hub_core::{
    Command,
    state::{CLOCKS_DIFFER_MAX, apart},
};
use windlass_hub_state::replica::Replica;
use windlass_transport::clock::system_time;

/// The interval at which this hub's clock is compared with the hub cluster's time.
const PERIOD: Duration = Duration::from_secs(5);

/// Publishes this hub's time until shutdown, and logs an error if it differs too much from the other hubs.
pub async fn publish_clock(replica: Replica, shutdown: CancellationToken) {
    let node = replica.raft().identity().node;
    let mut is_wrong = false;
    // The first tick is immediate, because the recorded time is stale after the hubs were down.
    let mut looks = tokio::time::interval(PERIOD);
    loop {
        tokio::select! {
            () = shutdown.cancelled() => return,
            _ = looks.tick() => {}
        }
        let (state, now) = (replica.state(), system_time());
        let command = Command::Clock { node };
        if command.since_version() > state.meta().version {
            continue;
        }
        if !state.is_clock_current(node, now) {
            let told = tokio::select! {
                () = shutdown.cancelled() => return,
                told = replica.propose("hub", "clock", Vec::new(), command) => told,
            };
            if let Err(error) = told {
                tracing::debug!(%error, "failed to publish this hub's time; retrying");
                continue;
            }
        }
        let others = differing(&replica, now);
        // A hub that is still replaying the log sees an old time, so catch up before reporting a difference.
        let others = if others.is_some() && replica.read_barrier().await.is_ok() {
            differing(&replica, system_time())
        } else {
            None
        };
        if let (Some(others), false) = (others, is_wrong) {
            tracing::error!(
                clock = now.rfc3339(),
                others = others.rfc3339(),
                "this hub's clock differs from the other hubs' clocks, so their time is used; correct this hub's \
                 system clock"
            );
        }
        is_wrong = others.is_some();
    }
}

/// Returns the hub cluster's time if it differs from `own` by more than `CLOCKS_DIFFER_MAX`.
fn differing(replica: &Replica, own: Millis) -> Option<Millis> {
    replica.state().time_of_day().filter(|group| apart(*group, own) > CLOCKS_DIFFER_MAX)
}

//! This hub says what its clock shows, so that the group can go by the median of all: one clock that is wrong moves nothing.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use windlass_hub_core::{
    Command,
    state::{CLOCKS_DIFFER_MAX, apart},
};
use windlass_hub_state::replica::{Replica, wall_clock};
use windlass_protocol::time::Millis;

/// Between two looks at the clock.
const PERIOD: Duration = Duration::from_secs(5);

/// Tells the clock until shutdown.
pub async fn tell_clock(replica: Replica, shutdown: CancellationToken) {
    let node = replica.raft().identity().node;
    let mut is_wrong = false;
    // The first look comes at once: while the group stood still, time went on.
    let mut looks = tokio::time::interval(PERIOD);
    loop {
        tokio::select! {
            () = shutdown.cancelled() => return,
            _ = looks.tick() => {}
        }
        let (state, now) = (replica.state(), wall_clock());
        let command = Command::Clock { node };
        if command.since_version() > state.meta().version {
            continue;
        }
        if !state.has_heard(node, now) {
            let told = tokio::select! {
                () = shutdown.cancelled() => return,
                told = replica.propose("hub", "clock", Vec::new(), command) => told,
            };
            if let Err(error) = told {
                tracing::debug!(%error, "the clock is not told");
                continue;
            }
        }
        let others = differing(&replica, now);
        // A hub that is still catching up holds the time of long ago.
        let others = if others.is_some() && replica.read_barrier().await.is_ok() {
            differing(&replica, wall_clock())
        } else {
            None
        };
        if let (Some(others), false) = (others, is_wrong) {
            tracing::error!(
                clock = now.rfc3339(),
                others = others.rfc3339(),
                "the clock of this hub is wrong: the group goes by the others; set it right"
            );
        }
        is_wrong = others.is_some();
    }
}

/// What the group takes for the time of day, if this hub's clock says something else.
fn differing(replica: &Replica, own: Millis) -> Option<Millis> {
    replica.state().time_of_day().filter(|group| apart(*group, own) > CLOCKS_DIFFER_MAX)
}

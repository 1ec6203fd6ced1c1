//! Lowers the CPU priority of the main runtime's threads in a large fleet.
//!
//! Those threads plan and serve agents, and so produce log entries. With equal priorities and busy cores, they produce entries
//! faster than the Raft threads apply them, and every consistent API read waits for that backlog.
//!
//! An unprivileged thread cannot raise its priority again. A small hub has no such backlog and often shares its machine with other
//! programs, so it keeps its priority.

use std::{
    cell::Cell,
    sync::atomic::{AtomicBool, Ordering},
};

use tokio::runtime::Builder;
use tokio_util::sync::CancellationToken;
use windlass_hub_state::replica::Replica;

/// The number of clusters from which a fleet is large. One commit to it fills several log entries.
const LARGE_FLEET_CLUSTERS: usize = 250;
/// The increase of the nice value. A busy thread then gets about a tenth of a core that another busy thread uses.
const NICE_INCREASE: i32 = 10;

static IS_LARGE_FLEET: AtomicBool = AtomicBool::new(false);

thread_local! {
    static IS_LOWERED: Cell<bool> = const { Cell::new(false) };
}

/// Makes the threads of a runtime lower their priority once [`watch_fleet_size`] has found a large fleet.
pub(crate) fn lower_in_large_fleet(runtime: &mut Builder) {
    // A new thread inherits the value of the thread that starts it, so the target must be absolute.
    let Ok(own) = rustix::process::getpriority_process(None) else { return };
    let lower = move || {
        // Other systems have one nice value for the whole process.
        if cfg!(target_os = "linux")
            && IS_LARGE_FLEET.load(Ordering::Relaxed)
            && !IS_LOWERED.replace(true)
            && let Err(error) = rustix::process::setpriority_process(None, own.saturating_add(NICE_INCREASE))
        {
            tracing::debug!(%error, "cannot lower the priority of a thread; API reads may be slower under load");
        }
    };
    runtime.on_thread_start(lower).on_thread_unpark(lower);
}

/// Waits until the fleet is large, and then lets the threads lower their priority.
pub(super) async fn watch_fleet_size(replica: Replica, shutdown: CancellationToken) {
    let mut revisions = replica.live().revision();
    let watching = async {
        while replica.state().clusters().take(LARGE_FLEET_CLUSTERS).count() < LARGE_FLEET_CLUSTERS {
            if revisions.changed().await.is_err() {
                return;
            }
        }
        tracing::info!("the fleet is large, so Raft and the API now take priority over planning and agent sessions");
        IS_LARGE_FLEET.store(true, Ordering::Relaxed);
    };
    shutdown.run_until_cancelled(watching).await;
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    /// The largest nice value of Linux.
    const NICE_MAX: i32 = 19;

    fn nice() -> i32 {
        rustix::process::getpriority_process(None).unwrap()
    }

    /// Returns the nice values of a worker and of a blocking thread that it starts.
    fn nice_in_runtime() -> (i32, i32) {
        let mut builder = Builder::new_multi_thread();
        lower_in_large_fleet(builder.worker_threads(1));
        let runtime = builder.build().unwrap();
        let task = runtime.spawn(async { (nice(), tokio::task::spawn_blocking(nice).await.unwrap()) });
        runtime.block_on(task).unwrap()
    }

    #[test]
    fn only_the_runtime_of_a_large_fleet_gets_a_lower_priority() {
        let own = nice();
        assert_eq!(nice_in_runtime(), (own, own));
        IS_LARGE_FLEET.store(true, Ordering::Relaxed);
        let lowered = (own + NICE_INCREASE).min(NICE_MAX);
        assert_eq!(nice_in_runtime(), (lowered, lowered));
        assert_eq!(nice(), own);
    }
}

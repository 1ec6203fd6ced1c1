//! Marks clusters as disconnected when their agents stop reporting, and clears the mark when they return.
//!
//! The inputs are the sessions, the clusters' settings, the time of day (for connection schedules) and the monitor's own
//! timeouts. Every applied command and each timeout starts a check of the clusters without a session.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::{
    sync::broadcast::{Receiver, error::TryRecvError},
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use windlass_decide::planner::ReachabilityMonitor;
use windlass_hub_core::Effect;
use windlass_hub_state::{
    calendar::CronCalendar,
    replica::{Replica, millis},
    wake::{FALLBACK, Input, Wakeup},
};
use windlass_model::resource::Kind;

/// The shortest interval between two checks. A reconnected cluster's status is delayed by up to this long.
const PERIOD: Duration = Duration::from_millis(500);

/// Monitors agent connectivity while this hub is the leader, until shutdown. An agent is considered disconnected after
/// `limit` without contact.
pub async fn monitor_agents(replica: Replica, limit: Duration, shutdown: CancellationToken) {
    let mut wakeup = Wakeup::new(&replica);
    let terms = async {
        loop {
            wakeup.until(|leadership| leadership.is_leader).await;
            // A new leader restarts all timeouts.
            lead(&replica, &mut wakeup, ReachabilityMonitor::new(millis(limit))).await;
            wakeup.wait(Input::Changes, None).await;
        }
    };
    shutdown.run_until_cancelled(terms).await;
}

async fn lead(replica: &Replica, wakeup: &mut Wakeup, mut monitor: ReachabilityMonitor) {
    let (start, mut effects) = (Instant::now(), replica.live().effects());
    let mut scan_at = start;
    loop {
        let changed = changed_clusters(&mut effects).filter(|_| Instant::now() < scan_at);
        let (state, now) = (replica.state(), millis(start.elapsed()));
        if !replica.is_leader() {
            return;
        }
        let commands = if let Some(changed) = changed {
            monitor.poll_changed(&state, &CronCalendar, now, changed)
        } else {
            scan_at = wakeup.next_beat(FALLBACK);
            monitor.poll(&state, &CronCalendar, now)
        };
        drop(state);
        for command in commands {
            if let Err(error) = replica.propose("hub", "silence", Vec::new(), command).await {
                tracing::debug!(%error, "failed to record which clusters are disconnected; will retry");
            }
        }
        let earliest = wakeup.next_beat(PERIOD);
        let deadline = monitor.next_deadline().and_then(|at| start.checked_add(Duration::from_millis(at.0)));
        wakeup.wait(Input::Ticks, deadline).await;
        tokio::time::sleep_until(earliest).await;
    }
}

/// Returns the UIDs of the Clusters that have changed since the last call, or `None` if changes were missed.
fn changed_clusters(effects: &mut Receiver<Arc<Vec<Effect>>>) -> Option<BTreeSet<String>> {
    let mut changed = BTreeSet::new();
    loop {
        match effects.try_recv() {
            Ok(batch) => changed.extend(batch.iter().filter_map(|effect| match effect {
                Effect::Object(change) if change.kind() == Kind::Cluster => Some(change.object.uid.clone()),
                _ => None,
            })),
            Err(TryRecvError::Empty | TryRecvError::Closed) => return Some(changed),
            Err(TryRecvError::Lagged(_)) => {
                *effects = effects.resubscribe();
                return None;
            }
        }
    }
}

//! Garbage collection by owner references. Proposes the writes that [`owners::collect`] computes: deleting dependents
//! whose owners are gone, foreground and orphan deletion, and Namespace deletion. It also deletes the oldest Rollouts of
//! deleted owners.
//!
//! Runs on the leader after a deletion, a change to an object with owners or the end of a freeze, and periodically in case
//! a change was missed.

use std::time::Duration;

use tokio::{sync::broadcast::error::RecvError, time::Instant};
use tokio_util::sync::CancellationToken;
use windlass_decide::planner::{
    owners::{self, CollectionStep},
    retention,
};
use windlass_hub_core::{Command, Effect};
use windlass_hub_state::replica::{CommandError, Replica};

/// The interval between two garbage collection passes when no change triggers one.
const PERIOD: Duration = Duration::from_secs(30);
/// The minimum delay before a pass, so that changes in quick succession share one pass.
const GATHER: Duration = Duration::from_millis(10);
/// The pause before the next pass, as a multiple of the last pass's duration. It limits CPU use when changes are
/// frequent.
const REST: u32 = 49;
/// The maximum pause before a triggered pass.
const REST_MAX: Duration = Duration::from_secs(5);
/// The delay before a failed proposal is retried.
const RETRY: Duration = Duration::from_secs(1);
/// The maximum number of garbage collection steps in one Raft command.
const BATCH_STEPS: usize = 100;
/// The maximum total size of the object bodies in one Raft command. A whole command is limited to 1 MiB.
const BATCH_BYTES: usize = 512 * 1024;

/// Runs garbage collection by owner references while this hub is the leader, until shutdown.
pub async fn collect_owned(replica: Replica, shutdown: CancellationToken) {
    let mut effects = replica.live().effects();
    let mut leadership = replica.raft().leadership();
    let (mut due, mut looked, mut led) = (Instant::now(), Duration::ZERO, false);
    let mut led_since = replica.state().meta().now;
    let mut freezes = 0;
    let mut has_ended_freeze = || {
        let count = replica.state().freezes().count();
        count < std::mem::replace(&mut freezes, count)
    };
    loop {
        tokio::select! {
            () = shutdown.cancelled() => return,
            changed = leadership.changed() => match changed {
                Ok(()) if replica.is_leader() == led => continue,
                Ok(()) => {}
                Err(_) => return,
            },
            received = effects.recv() => match received {
                Ok(effects) if !has_ended_freeze() && !effects.iter().any(concerns) => continue,
                Ok(_) | Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return,
            },
            // A retry or the periodic pass is due.
            () = tokio::time::sleep_until(due) => {}
        }
        due = Instant::now() + PERIOD;
        if !led {
            led_since = replica.state().meta().now;
        }
        led = replica.is_leader();
        if !led {
            continue;
        }
        let rest = GATHER.max((looked * REST).min(REST_MAX));
        if shutdown.run_until_cancelled(tokio::time::sleep(rest)).await.is_none() {
            return;
        }
        // This pass covers all changes so far, so discard their notifications.
        effects = effects.resubscribe();
        let begun = Instant::now();
        let state = replica.state();
        let pass = move || [owners::collect(&state), retention::excess_rollouts(&state, led_since)].concat();
        let Ok(steps) = tokio::task::spawn_blocking(pass).await else { continue };
        looked = begun.elapsed();
        if !steps.is_empty() {
            // Run again soon: completed steps can enable further ones, and failed steps must be retried.
            due = Instant::now() + if propose_steps(&replica, steps).await { GATHER } else { RETRY };
        }
    }
}

fn concerns(effect: &Effect) -> bool {
    match effect {
        Effect::Object(change) => owners::concerns(change),
        _ => false,
    }
}

/// Proposes garbage collection steps in batches. Returns whether all were accepted.
async fn propose_steps(replica: &Replica, steps: Vec<CollectionStep>) -> bool {
    let mut all = true;
    let mut rest = steps.as_slice();
    while !rest.is_empty() {
        let mut bytes = 0;
        let fits = |step: &&CollectionStep| {
            bytes += size(step);
            bytes <= BATCH_BYTES
        };
        let count = rest.iter().take(BATCH_STEPS).take_while(fits).count().max(1);
        let (batch, after) = rest.split_at(count.min(rest.len()));
        rest = after;
        match propose(replica, batch).await {
            Ok(()) => {}
            // An object in the batch has changed in the meantime, so propose each step separately.
            Err(CommandError::Rejected(_)) if batch.len() > 1 => {
                for step in batch {
                    all &= propose(replica, std::slice::from_ref(step)).await.is_ok();
                }
            }
            Err(error) => {
                tracing::debug!(%error, "failed to commit the deletion of objects whose owner was deleted; will retry");
                all = false;
            }
        }
    }
    all
}

async fn propose(replica: &Replica, steps: &[CollectionStep]) -> Result<(), CommandError> {
    let preconditions = steps.iter().flat_map(|step| step.preconditions.iter().cloned()).collect();
    let writes = steps.iter().flat_map(|step| step.writes.iter().cloned()).collect();
    replica.propose("hub", "owners", preconditions, Command::Write { writes }).await.map(drop)
}

fn size(step: &CollectionStep) -> usize {
    use windlass_hub_core::command::Write;

    let bytes = |write: &Write| match write {
        Write::Create { body, .. } | Write::Replace { body, .. } => body.len(),
        Write::Delete { .. } => 0,
    };
    step.writes.iter().map(bytes).sum::<usize>() + 256
}

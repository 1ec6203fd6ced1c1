//! Carries out what [`owners::collect`] finds: dependents without owners, deletions in the foreground, orphans, Namespaces.
//! Runs on the leader, when something was deleted or has owners, and once in a while for what that reasoning missed.

use std::time::Duration;

use tokio::{sync::broadcast::error::RecvError, time::Instant};
use tokio_util::sync::CancellationToken;
use windlass_hub_core::{
    Command, Effect,
    planner::owners::{self, Step},
};
use windlass_hub_state::replica::{CommandError, Replica};

/// Between two looks without a signal.
const PERIOD: Duration = Duration::from_secs(30);
/// Signals within this time share a pass.
const GATHER: Duration = Duration::from_millis(10);
/// After a look at everything, so many times its duration is left to others, however many signals there are.
const REST: u32 = 49;
/// The longest such pause.
const REST_MAX: Duration = Duration::from_secs(5);
/// Before what could not be proposed is tried again.
const RETRY: Duration = Duration::from_secs(1);
/// Steps of one command.
const BATCH_STEPS: usize = 100;
/// Bytes of bodies in one command: an envelope holds 1 MiB.
const BATCH_BYTES: usize = 512 * 1024;

/// Collects until shutdown.
pub async fn collect_owned(replica: Replica, shutdown: CancellationToken) {
    let mut effects = replica.live().effects();
    let mut status = replica.raft().status();
    let (mut due, mut looked, mut led) = (Instant::now(), Duration::ZERO, false);
    loop {
        tokio::select! {
            () = shutdown.cancelled() => return,
            changed = status.changed() => match changed {
                // It speaks of every entry.
                Ok(()) if replica.leads() == led => continue,
                Ok(()) => {}
                Err(_) => return,
            },
            received = effects.recv() => match received {
                Ok(effects) if !effects.iter().any(concerns) => continue,
                Ok(_) | Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return,
            },
            // Something waits to be tried again, or nobody told of anything for a period.
            () = tokio::time::sleep_until(due) => {}
        }
        due = Instant::now() + PERIOD;
        led = replica.leads();
        if !led {
            continue;
        }
        let rest = GATHER.max((looked * REST).min(REST_MAX));
        if shutdown.run_until_cancelled(tokio::time::sleep(rest)).await.is_none() {
            return;
        }
        // One look is for all signals before it.
        effects = effects.resubscribe();
        let begun = Instant::now();
        let state = replica.state();
        let Ok(steps) = tokio::task::spawn_blocking(move || owners::collect(&state)).await else { continue };
        looked = begun.elapsed();
        if !steps.is_empty() {
            // What was done gives a signal of its own; what was not is tried again.
            due = Instant::now() + if carry_out(&replica, steps).await { GATHER } else { RETRY };
        }
    }
}

fn concerns(effect: &Effect) -> bool {
    match effect {
        Effect::Object(change) => owners::concerns(change),
        _ => false,
    }
}

/// Proposes steps in batches; whether all were accepted.
async fn carry_out(replica: &Replica, steps: Vec<Step>) -> bool {
    let mut all = true;
    let mut rest = steps.as_slice();
    while !rest.is_empty() {
        let mut bytes = 0;
        let fits = |step: &&Step| {
            bytes += size(step);
            bytes <= BATCH_BYTES
        };
        let count = rest.iter().take(BATCH_STEPS).take_while(fits).count().max(1);
        let (batch, after) = rest.split_at(count.min(rest.len()));
        rest = after;
        match propose(replica, batch).await {
            Ok(()) => {}
            // Somebody else changed one of them: each for itself then.
            Err(CommandError::Rejected(_)) if batch.len() > 1 => {
                for step in batch {
                    all &= propose(replica, std::slice::from_ref(step)).await.is_ok();
                }
            }
            Err(error) => {
                tracing::debug!(%error, "a step of a deletion has to wait");
                all = false;
            }
        }
    }
    all
}

async fn propose(replica: &Replica, steps: &[Step]) -> Result<(), CommandError> {
    let preconditions = steps.iter().flat_map(|step| step.preconditions.iter().cloned()).collect();
    let writes = steps.iter().flat_map(|step| step.writes.iter().cloned()).collect();
    replica.propose("hub", "owners", preconditions, Command::Write { writes }).await.map(drop)
}

fn size(step: &Step) -> usize {
    use windlass_hub_core::command::Write;

    let bytes = |write: &Write| match write {
        Write::Create { body, .. } | Write::Replace { body, .. } => body.len(),
        Write::Delete { .. } => 0,
    };
    step.writes.iter().map(bytes).sum::<usize>() + 256
}

//! Detects diverged replicas. Every 10,000 commands, each hub publishes the hash of its state.
//!
//! A hub whose hash differs from the majority has faulty memory, a faulty disk, or a build that applies commands
//! differently. It stops, so that it does not serve wrong data.

use std::{sync::Arc, time::Duration};

use tokio::sync::broadcast::error::RecvError;
use tokio_util::sync::CancellationToken;
use windlass_formats::command;
use windlass_hub_core::{Command, Effect, State, snapshot, state::Hashes};
use windlass_hub_state::replica::Replica;
use windlass_model::ids::Digest;

/// The delay before retrying to publish a state hash.
const PAUSE: Duration = Duration::from_secs(1);
/// The maximum number of attempts to publish one state hash. Giving up is harmless, because a later hash follows.
const ATTEMPTS_MAX: usize = 5;

/// Publishes this hub's state hashes and compares them with those of the other hubs.
///
/// Returns a message if this hub has diverged, in which case the caller must stop it. Returns `None` at shutdown.
pub async fn compare(replica: Replica, shutdown: CancellationToken) -> Option<String> {
    let mut effects = replica.live().effects();
    // Both run at once, because unread effects keep replaced objects in memory, and hashing a large state takes seconds.
    let comparing = async {
        loop {
            match effects.recv().await {
                Ok(batch) => {
                    let reason = batch.iter().find_map(|effect| match effect {
                        Effect::Hashes(hashes) => differs(&replica, hashes),
                        _ => None,
                    });
                    if reason.is_some() {
                        return reason;
                    }
                }
                // A missed comparison is harmless, because the next one detects the same divergence.
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return None,
            }
        }
    };
    tokio::select! {
        () = shutdown.cancelled() => None,
        reason = comparing => reason,
        reason = publish_hashes(&replica) => reason,
    }
}

/// Hashes each selected state. Returns a message if a majority has already published another hash.
async fn publish_hashes(replica: &Replica) -> Option<String> {
    let mut picked = replica.live().states_to_hash();
    loop {
        picked.changed().await.ok()?;
        let Some(state) = replica.live().take_state_to_hash() else { continue };
        state_hash(replica, state).await;
        if let Some(reason) = differs(replica, replica.state().hashes()) {
            return Some(reason);
        }
    }
}

async fn state_hash(replica: &Replica, state: Arc<State>) {
    let applied = state.meta().applied;
    let hashing = tokio::task::spawn_blocking(move || snapshot::hash_releasing(Arc::unwrap_or_clone(state)));
    let Ok(hash) = hashing.await else { return };
    replica.live().set_hashed(applied, hash);
    tracing::debug!(applied, %hash, "computed the state hash");
    let node = replica.raft().identity().node;
    for _ in 0..ATTEMPTS_MAX {
        let command = Command::StateHash { node, applied, hash };
        match replica.propose("hub", "compare", Vec::new(), command).await {
            Ok(_) => return,
            Err(error) => {
                tracing::debug!(%error, "failed to publish the hash with which the hubs compare their replicated state")
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Returns an error message if this hub's state hash differs from the majority's hash for the same command.
fn differs(replica: &Replica, hashes: &Hashes) -> Option<String> {
    let (applied, own) = replica.live().hashed()?;
    let voters: Vec<u64> = replica.raft().status().borrow().voters.keys().copied().collect();
    let majority: Digest = hashes.majority(&voters)?;
    (applied == hashes.applied && own != majority).then(|| {
        format!(
            "this hub's state differs from the majority after {applied} commands (hash {own}, expected {majority}): \
             run `{}`, keep a copy of the data directory for a bug report, then empty the directory and join again",
            command!("windlass hub remove {}", replica.raft().identity().node)
        )
    })
}

//! Keeps the stored description of each air-gapped site current, on the leader.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use windlass_decide::agents::site_description;
use windlass_hub_state::{replica::Replica, trust::Trust};
use windlass_model::resource::Kind;

/// The shortest pause between two passes.
const PAUSE_MIN: Duration = Duration::from_millis(500);
/// The pause after a pass as a multiple of its computing time, which limits the share of a CPU in a large fleet.
const PAUSE_FACTOR: u32 = 20;

/// Runs until `shutdown`. A hub without air-gapped sites wakes only when a Cluster changes.
pub(crate) async fn describe_sites(replica: Replica, trust: Arc<Trust>, shutdown: CancellationToken) {
    let mut clusters = replica.live().changes_of(Kind::Cluster);
    let work = async {
        let mut described = None;
        loop {
            if replica.state().air_gapped_clusters().next().is_none() {
                if clusters.changed().await.is_err() {
                    return;
                }
                continue;
            }
            let inputs = (replica.state().meta().applied, trust.file_signer().roots);
            let mut pause = PAUSE_MIN;
            if replica.is_leader() && described.as_ref() != Some(&inputs) {
                let (is_stored, computed_for) = pass(&replica, inputs.1.clone()).await;
                pause = pause.max(computed_for * PAUSE_FACTOR);
                described = is_stored.then_some(inputs);
            }
            sleep(pause).await;
        }
    };
    shutdown.run_until_cancelled(Box::pin(work)).await;
}

/// Stores the descriptions that have changed. Returns whether all were stored, and the time taken to compute them.
async fn pass(replica: &Replica, roots: String) -> (bool, Duration) {
    let (state, began) = (replica.state(), Instant::now());
    let commands = tokio::task::spawn_blocking(move || site_description::changes(&state, &roots)).await;
    let (mut is_stored, computed_for) = (commands.is_ok(), began.elapsed());
    for command in commands.unwrap_or_default() {
        if let Err(error) = replica.propose("hub", "air-gap", Vec::new(), command).await {
            tracing::debug!(%error, "cannot store the description of an air-gapped site; retrying");
            is_stored = false;
        }
    }
    (is_stored, computed_for)
}

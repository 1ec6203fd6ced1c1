//! Stores the limits of the objects whose authors an earlier state version has not recorded, on the leader.

use std::{sync::Arc, time::Duration};

use tokio_util::sync::CancellationToken;
use windlass_decide::access::resolve_older_authors;
use windlass_hub_core::{Command, ObjectRecord, feature::Feature};
use windlass_hub_state::{
    replica::Replica,
    sealing::Sealer,
    wake::{Input, Wakeup},
};

/// The pause after a failed write.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The number of objects in one log entry.
const BATCH: usize = 32;

/// Returns once the limits are stored, because only the upgrade leaves authors unresolved.
pub(crate) async fn resolve(replica: Replica, sealer: Arc<Sealer>, shutdown: CancellationToken) {
    let mut wakeup = Wakeup::new(&replica);
    let passes = async {
        let mut batch = BATCH;
        loop {
            wakeup.until(|leadership| leadership.is_leader).await;
            let is_upgraded = replica.state().has(Feature::BoundParents);
            if !is_upgraded {
                wakeup.wait(Input::Changes, None).await;
            } else if Box::pin(store_limits(&replica, &sealer, batch)).await {
                return;
            } else {
                // One object must not block the others.
                batch = 1;
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    };
    shutdown.run_until_cancelled(passes).await;
}

/// Returns whether every write has succeeded.
async fn store_limits(replica: &Replica, sealer: &Sealer, batch: usize) -> bool {
    let all = resolve_older_authors(&replica.state(), &|record: &ObjectRecord| {
        let mut secret = record.value();
        sealer.join_secret(&mut secret, record.sealed.as_ref()?).ok()?;
        Some(secret)
    });
    let mut is_complete = true;
    for part in all.chunks(batch) {
        let (preconditions, writes): (Vec<_>, Vec<_>) = part.iter().cloned().unzip();
        if let Err(error) = replica.propose("hub", "authors", preconditions, Command::Write { writes }).await {
            tracing::warn!(%error, "failed to store the limits of older objects; retrying");
            is_complete = false;
        }
    }
    is_complete
}

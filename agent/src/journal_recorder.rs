//! Moves the status reports of an air-gapped agent into its [`Journal`], and stores the journal in the checkpoint.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep, timeout};
use windlass_protocol::message::{Assignment, Receipt};

use crate::{
    checkpoint::{Checkpoint, CheckpointError},
    executor::ExecutorShared,
    journal::Journal,
};

/// The minimum time between two rounds, which bounds the rate of disk writes.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which growing durations are stored. A crash loses at most this much of a soak.
const STORE_INTERVAL: Duration = Duration::from_secs(300);

/// Keeps the journal during one term, until the caller drops the future.
pub(crate) async fn run(is_air_gapped: bool, shared: Arc<ExecutorShared>, checkpoint: Checkpoint) {
    if !is_air_gapped {
        // The journal would be outdated when the site is air-gapped again.
        if let Err(error) = checkpoint.run(Checkpoint::clear_journal).await {
            log_failure(error);
        }
        return;
    }
    let mut stored_at = Instant::now();
    loop {
        match round(&shared, &checkpoint, stored_at.elapsed() >= STORE_INTERVAL).await {
            Ok(true) => stored_at = Instant::now(),
            Ok(false) => {}
            Err(error) => log_failure(error),
        }
        sleep(ROUND_INTERVAL).await;
        let _ = timeout(STORE_INTERVAL, shared.reports.notified()).await;
    }
}

fn log_failure(error: CheckpointError) {
    tracing::error!(
        error = format!("{:#}", anyhow::Error::from(error)),
        "cannot store the statuses for the next report"
    );
}

/// Updates the journal, and returns whether it was stored.
async fn round(shared: &ExecutorShared, checkpoint: &Checkpoint, is_due: bool) -> Result<bool, CheckpointError> {
    let mut slot = shared.journal.lock().await;
    let journal = update(&mut slot, shared, checkpoint).await?;
    let must_store = journal.has_news || is_due;
    if must_store {
        store(journal, checkpoint).await?;
    }
    Ok(must_store)
}

pub(crate) async fn store(journal: &mut Journal, checkpoint: &Checkpoint) -> Result<(), CheckpointError> {
    let encoded = Checkpoint::encode_journal(journal)?;
    checkpoint.run(move |disk| disk.save_journal(encoded)).await?;
    journal.has_news = false;
    Ok(())
}

/// Returns the term's journal with all status reports so far. The first call loads it into `slot`.
pub(crate) async fn update<'a>(
    slot: &'a mut Option<Journal>,
    shared: &ExecutorShared,
    checkpoint: &Checkpoint,
) -> Result<&'a mut Journal, CheckpointError> {
    if slot.is_none() {
        *slot = Some(checkpoint.run(Checkpoint::journal::<Journal>).await?);
    }
    let journal = slot.get_or_insert_default();
    let reports = shared.reporter().take_all();
    let has_checks = reports.iter().any(|(receipt, _)| matches!(receipt, Receipt::Checked { .. }));
    // The reports are already taken, so a failed read must not lose them. Without limits, a check records nothing.
    let rules = if has_checks { checkpoint.run(Checkpoint::rules).await.ok() } else { None };
    let rules = rules.and_then(|document| document.rules().ok()).unwrap_or_default();
    journal.advance(shared.time.clock().now());
    for (receipt, detail) in reports {
        match &receipt {
            Receipt::V1(status) | Receipt::V2(status, _) => {
                let synced = status.operation.as_ref().filter(|it| it.phase.is_final()).map(|it| it.bundle);
                let (name, uid) = (status.application.clone(), status.uid.clone());
                let read = move |disk: &Checkpoint| {
                    Ok((disk.stored_assignment(&name)?, disk.site_rollback_bundle(&name, &uid)))
                };
                let mut revision = String::new();
                if let Some(synced) = synced
                    && let Ok((Some(assignment), restored)) = checkpoint.run(read).await
                {
                    let Assignment { target, released, last_good, operation, .. } = assignment;
                    let bundles = [released, operation.and_then(|it| it.bundle), target, last_good, restored];
                    revision.extend(bundles.into_iter().flatten().find(|it| it.digest == synced).map(|it| it.revision));
                }
                journal.record_status(receipt, detail, &revision);
            }
            Receipt::Checked { application, uid, ordinal, check, answer } => {
                if let Some(limits) = rules.of(application, uid).check_limits.get(check) {
                    journal.record_check((application, *ordinal), (check, limits), answer.clone());
                }
            }
            Receipt::Ended { application, uid, .. } | Receipt::EndFailed { application, uid, .. } => {
                journal.record_deletion((application.clone(), uid.clone()), receipt.clone());
            }
            // A report reads these from the checkpoint.
            Receipt::Orphaned { .. } => {}
        }
    }
    Ok(journal)
}

//! Stores the limits of the objects whose authors an earlier state version has not recorded, on the leader.

use std::{sync::Arc, time::Duration};

use tokio_util::sync::CancellationToken;
use windlass_decide::access::resolve_older_authors;
use windlass_hub_core::{
    Command, ObjectRecord, State,
    app_of_apps::{AUTHOR_ANNOTATION, Author},
    feature::Feature,
};
use windlass_hub_state::{
    replica::{CommandError, Replica},
    sealing::Sealer,
    wake::{Input, Wakeup},
};
use windlass_model::resource::Kind;

/// The pause after a failed write.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The maximum number of attempts in a row. After them, only a change can start new ones.
const ATTEMPTS_MAX: usize = 30;
/// The number of objects in one log entry.
const BATCH: usize = 32;

/// Returns once the limits are stored, because only the upgrade leaves authors unresolved.
pub(crate) async fn resolve(replica: Replica, sealer: Arc<Sealer>, shutdown: CancellationToken) {
    let mut wakeup = Wakeup::new(&replica);
    let passes = async {
        loop {
            wakeup.until(|leadership| leadership.is_leader).await;
            let is_upgraded = replica.state().has(Feature::BoundParents);
            if !is_upgraded {
                wakeup.wait(Input::Changes, None).await;
                continue;
            }
            let Err(error) = retry(|batch| Box::pin(store_limits(&replica, &sealer, batch))).await else { return };
            tracing::error!(
                %error,
                attempts = ATTEMPTS_MAX,
                "stopped trying to store the limits of older ApplicationSets and repository Secrets. They keep the least \
                 rights of any user who can write them, so revoke no rights until you have fixed this error"
            );
            // While the log accepts no command, no rights change either. So its next command is the time to try again.
            let input = if matches!(error, CommandError::Unavailable(_)) { Input::Ticks } else { Input::Definitions };
            while replica.is_leader() && wakeup.wait(input, None).await.is_none() {}
        }
    };
    shutdown.run_until_cancelled(passes).await;
}

/// Calls `store` with a batch size until it succeeds, at most [`ATTEMPTS_MAX`] times, and returns its last result.
async fn retry<E, F: Future<Output = Result<(), E>>>(mut store: impl FnMut(usize) -> F) -> Result<(), E> {
    let mut result = store(BATCH).await;
    for _ in 1..ATTEMPTS_MAX {
        if result.is_ok() {
            break;
        }
        tokio::time::sleep(RETRY_DELAY).await;
        // One object must not block the others.
        result = store(1).await;
    }
    result
}

/// Tries every write, and returns the last error.
async fn store_limits(replica: &Replica, sealer: &Sealer, batch: usize) -> Result<(), CommandError> {
    let all = resolve_older_authors(&replica.state(), &|record: &ObjectRecord| {
        let mut secret = record.value();
        sealer.join_secret(&mut secret, record.sealed.as_ref()?).ok()?;
        Some(secret)
    });
    let mut result = Ok(());
    for part in all.chunks(batch) {
        let (preconditions, writes): (Vec<_>, Vec<_>) = part.iter().cloned().unzip();
        if let Err(error) = replica.propose("hub", "authors", preconditions, Command::Write { writes }).await {
            let first = part.first().map(|(_, write)| write.key());
            tracing::warn!(%error, ?first, "failed to store the limits of older objects");
            result = Err(error);
        }
    }
    if result.is_ok() {
        log_restricted_secrets(&replica.state());
    }
    result
}

/// Logs each Secret whose connection options are not trusted, with the command that approves them.
fn log_restricted_secrets(state: &State) {
    let namespace = state.control_namespace();
    for (key, _) in state.objects(Kind::Secret, Some(namespace)).filter(|(_, it)| Author::Restricted.has_written(it)) {
        let name = &key.name.name;
        tracing::warn!(
            "the proxy, TLS options and plain HTTP of the Secret {name} are not trusted, because its writer is not known \
             to be an administrator. Review it, then run `kubectl -n {namespace} annotate secret {name} \
             {AUTHOR_ANNOTATION}-`"
        );
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn attempts_end_with_a_success_or_at_the_limit() {
        for (failures, attempts) in [(0, 1), (2, 3), (usize::MAX, ATTEMPTS_MAX)] {
            let mut count = 0;
            let result = retry(|batch| {
                assert_eq!(batch, if count == 0 { BATCH } else { 1 });
                count += 1;
                ready(if count > failures { Ok(()) } else { Err(()) })
            })
            .await;
            assert_eq!((result.is_ok(), count), (failures < ATTEMPTS_MAX, attempts));
        }
    }
}

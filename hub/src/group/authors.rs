//! Stores the limits of the objects whose authors an earlier state version has not recorded, on the leader.

use std::{sync::Arc, time::Duration};

use tokio_util::sync::CancellationToken;
use windlass_decide::access::resolve_older_authors;
use windlass_formats::command;
use windlass_hub_core::{
    Command, ObjectRecord, State,
    app_of_apps::{AUTHOR_ANNOTATION, Author},
};
use windlass_hub_state::{replica::Replica, sealing::Sealer, wake::Wakeup};
use windlass_model::resource::Kind;

/// The pause after a failed write.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The number of objects in one log entry.
const BATCH: usize = 32;

/// Returns once the limits are stored, because only the upgrade leaves authors unresolved.
pub(crate) async fn resolve(replica: Replica, sealer: Arc<Sealer>, shutdown: CancellationToken) {
    let mut wakeup = Wakeup::new(&replica);
    let work = async {
        wakeup.until(|leadership| leadership.is_leader).await;
        // The limits are derived only once, so that a revocation during the retries does not change them.
        let all = resolve_older_authors(&replica.state(), &|record: &ObjectRecord| {
            let mut secret = record.value();
            sealer.join_secret(&mut secret, record.sealed.as_ref()?).ok()?;
            Some(secret)
        });
        for part in all.chunks(BATCH) {
            // The command is never rejected, so it fails only while the log accepts no command.
            while let Err(error) =
                replica.propose("hub", "authors", Vec::new(), Command::StoreAuthors { marks: part.to_vec() }).await
            {
                tracing::warn!(%error, "failed to store the limits of older ApplicationSets and Secrets; retrying");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
        log_restricted_secrets(&replica.state());
    };
    shutdown.run_until_cancelled(Box::pin(work)).await;
}

/// Logs each Secret whose connection options are not trusted, with the command that approves them.
fn log_restricted_secrets(state: &State) {
    let namespace = state.control_namespace();
    for (key, _) in state.objects(Kind::Secret, Some(namespace)).filter(|(_, it)| Author::Restricted.has_written(it)) {
        let name = &key.name.name;
        let trust =
            command!("kubectl --context windlass -n {} annotate secret {} {}-", namespace, name, AUTHOR_ANNOTATION);
        tracing::warn!(
            "the proxy, TLS options and plain HTTP of the Secret {name} are not trusted, because its writer is not known \
             to be an administrator. Review it, then run `{trust}`"
        );
    }
}

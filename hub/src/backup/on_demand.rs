//! On-demand backups, which are streamed to an API client while they are written.

use std::{io, sync::Arc};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use tokio::sync::Semaphore;
use windlass_hub_api::BackupStream;

use super::{Backup, BackupError, BackupSource, channel};

/// The maximum number of concurrent on-demand backups. It is low because each backup reads every blob.
const STREAMS_MAX: usize = 2;

/// Creates backups for API requests, and limits how many run concurrently.
#[derive(Clone, Debug)]
pub(crate) struct OnDemandBackups {
    source: BackupSource,
    permits: Arc<Semaphore>,
}

impl OnDemandBackups {
    pub(crate) fn new(source: BackupSource) -> Self {
        Self { source, permits: Arc::new(Semaphore::new(STREAMS_MAX)) }
    }

    /// Starts a backup of this hub's current state and returns it as a stream.
    ///
    /// # Errors
    /// Returns [`BackupError::Busy`] if too many backups are running, or another error if the backup cannot be started.
    pub(crate) async fn stream(&self) -> Result<BackupStream, BackupError> {
        let place = Arc::clone(&self.permits).try_acquire_owned();
        let place = place.map_err(|_| BackupError::Busy { limit: STREAMS_MAX })?;
        let backup = Backup::take(&self.source, self.source.replica.time_of_day()).await?;
        // Check before streaming starts, while the client can still receive the error message.
        backup.sealer.require_in_file()?;
        let (name, warning) = (backup.header().file_name(), backup.describe_missing());
        let (out, pieces) = channel::writer();
        let writing = tokio::task::spawn_blocking(move || -> Result<(), BackupError> {
            // Keep the permit until writing stops, even if the client has disconnected.
            let _place = place;
            let (_, summary) = backup.write(out)?;
            if summary.missing > 0 {
                tracing::warn!(
                    missing = summary.missing,
                    "the requested backup is incomplete, because this hub lacks stored manifests"
                );
            }
            Ok(())
        });
        let pieces = stream::unfold(pieces, |mut pieces| async move { Some((pieces.recv().await?, pieces)) }).map(Ok);
        // End the stream with the writer's error, so that the client cannot mistake a truncated backup for a complete
        // one.
        let end = stream::once(async move {
            match writing.await {
                Ok(Ok(())) => Ok(Bytes::new()),
                Ok(Err(error)) => Err(io::Error::other(error)),
                Err(error) => Err(io::Error::other(error)),
            }
        });
        Ok(BackupStream { name, warning, chunks: Box::pin(pieces.chain(end)) })
    }
}

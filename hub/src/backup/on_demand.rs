//! Backups that somebody asks for through the API: one at a time, streamed while they are made.

use std::{io, sync::Arc};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use tokio::sync::Semaphore;
use windlass_hub_api::BackupStream;
use windlass_hub_state::replica::wall_clock;
use windlass_protocol::backup::file_name;

use super::{Backup, BackupError, BackupSource, channel};

/// Backups being streamed at a time: each reads every blob.
const STREAMS_MAX: usize = 2;

/// Makes backups for who asks for one, so many at a time.
#[derive(Clone, Debug)]
pub(crate) struct BackupDesk {
    source: BackupSource,
    places: Arc<Semaphore>,
}

impl BackupDesk {
    pub(crate) fn new(source: BackupSource) -> Self {
        Self { source, places: Arc::new(Semaphore::new(STREAMS_MAX)) }
    }

    /// A backup of what this node holds when this is called.
    ///
    /// # Errors
    /// [`BackupError::Busy`] when it is to be asked again, any other when no backup can be made.
    pub(crate) async fn stream(&self) -> Result<BackupStream, BackupError> {
        let place = Arc::clone(&self.places).try_acquire_owned();
        let place = place.map_err(|_| BackupError::Busy { limit: STREAMS_MAX })?;
        let backup = Backup::take(&self.source, wall_clock()).await?;
        // Before the first byte, so that the client learns why.
        backup.sealer.require_in_file()?;
        let name = file_name(backup.header().created_at);
        let (out, pieces) = channel::writer();
        let writing = tokio::task::spawn_blocking(move || -> Result<(), BackupError> {
            // Held until the last byte is on its way, whoever asked for it is gone or not.
            let _place = place;
            let (_, summary) = backup.write(out)?;
            if summary.missing > 0 {
                tracing::warn!(missing = summary.missing, "blobs are missing in the backup");
            }
            Ok(())
        });
        let pieces = stream::unfold(pieces, |mut pieces| async move { Some((pieces.recv().await?, pieces)) }).map(Ok);
        // After the last piece: a client must not take a backup without its end for a short one.
        let end = stream::once(async move {
            match writing.await {
                Ok(Ok(())) => Ok(Bytes::new()),
                Ok(Err(error)) => Err(io::Error::other(error)),
                Err(error) => Err(io::Error::other(error)),
            }
        });
        Ok(BackupStream { name, pieces: Box::pin(pieces.chain(end)) })
    }
}

//! Tracks whether the checkpoint can be written, and restores it after a disk failure.
//!
//! Invariant: from a failed disk operation until a test write has succeeded and the database is open again,
//! [`Checkpoint::disk_error`] has the error. The readiness probe, the metrics and the Cluster's status all read it.

use std::{io, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use windlass_formats::backoff::Backoff;

use super::{Checkpoint, CheckpointError};

/// The interval between two attempts to use a disk that has failed.
pub(crate) const DISK_RETRY: Duration = Duration::from_secs(1);
/// The free space that the database needs to open again: one segment of 512 KiB, and its snapshot.
const PROBE_BYTES: usize = 1024 * 1024;
/// The longest time for which a recovery is not announced, because earlier ones did not last. The test write can
/// succeed on a disk that is too small for a download.
const SETTLE_MAX: Duration = Duration::from_secs(30);
/// The time without a failure after which a recovery has lasted.
const LASTING: Duration = Duration::from_secs(60);
/// The number of attempts to reopen a locked or damaged database before the agent exits.
const REOPEN_ATTEMPTS: u32 = 10;

impl CheckpointError {
    /// Returns whether the disk or the database has failed, as opposed to one record.
    pub(crate) const fn is_disk_failure(&self) -> bool {
        matches!(self, Self::Store { .. })
    }

    /// Returns whether the disk has no space left for the agent.
    pub(crate) fn is_disk_full(&self) -> bool {
        let Self::Store { source, .. } = self else { return false };
        let kind = source.downcast_ref::<io::Error>().map(io::Error::kind);
        matches!(kind, Some(io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded))
    }

    /// Returns the message, followed by its cause.
    pub(crate) fn with_cause(&self) -> String {
        std::error::Error::source(self).map_or_else(|| self.to_string(), |cause| format!("{self}: {cause}"))
    }
}

impl Checkpoint {
    /// Returns a receiver for the reason why the checkpoint cannot be written. Its value is `None` while it can.
    pub(crate) fn disk_error(&self) -> watch::Receiver<Option<String>> {
        self.inner.disk_error.subscribe()
    }

    /// Waits until the checkpoint can be written. Cancel-safe.
    pub(crate) async fn until_writable(&self) {
        // Waiting fails only without a sender, and `self` has one.
        drop(self.disk_error().wait_for(Option::is_none).await);
    }

    /// Records the error if it is the first disk failure since the last recovery.
    pub(super) fn note_error(&self, error: &CheckpointError) {
        self.inner.disk_error.send_if_modified(|known| {
            let is_new = known.is_none() && error.is_disk_failure();
            if is_new {
                let error: &str = known.insert(error.with_cause());
                tracing::error!(
                    error,
                    "the agent cannot write its checkpoint, so it only corrects drift; check the free space and the \
                     permissions of its data directory"
                );
            }
            is_new
        });
    }

    /// Restores the checkpoint after each disk failure, until the caller drops the future.
    ///
    /// # Errors
    /// Fails if only a restart of the agent can restore it.
    pub(crate) async fn keep_writable(&self) -> Result<!, CheckpointError> {
        let (mut errors, mut settle) = (self.disk_error(), Duration::ZERO);
        loop {
            let working_since = Instant::now();
            drop(errors.wait_for(Option::is_some).await);
            if working_since.elapsed() >= LASTING {
                settle = Duration::ZERO;
            }
            settle = Backoff::doubling(DISK_RETRY, SETTLE_MAX).delay_after(settle);
            self.recover(Instant::now() + settle).await?;
            self.inner.disk_error.send_replace(None);
            tracing::info!("the agent can write its checkpoint again");
        }
    }

    /// Repairs the checkpoint until an attempt at or after `not_before` succeeds.
    async fn recover(&self, not_before: Instant) -> Result<(), CheckpointError> {
        let mut attempts = 0;
        loop {
            sleep(DISK_RETRY).await;
            match self.run(Self::repair).await {
                Ok(()) if Instant::now() >= not_before => return Ok(()),
                Err(error @ CheckpointError::NeedsRestart(_)) => {
                    attempts += 1;
                    if attempts >= REOPEN_ATTEMPTS {
                        return Err(error);
                    }
                }
                Ok(()) | Err(_) => attempts = 0,
            }
        }
    }

    fn repair(&self) -> Result<(), CheckpointError> {
        let (blobs, store) = (&self.inner.blobs, &self.inner.store);
        blobs.probe(PROBE_BYTES.saturating_add(store.rejected_bytes())).inspect_err(|_| blobs.discard_unsynced())?;
        store.reopen()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use windlass_model::ids::{Digest, Epoch, Generation};
    use windlass_protocol::session::DesiredChange;

    use super::*;

    async fn accept(checkpoint: &Checkpoint, generation: u64) -> Result<(), CheckpointError> {
        let change = DesiredChange { epoch: Epoch(1), to: Generation(generation), ..DesiredChange::default() };
        checkpoint.run(move |disk| disk.accept(&change).map(drop)).await
    }

    #[tokio::test]
    async fn a_failed_write_is_reported_until_the_checkpoint_works_again() {
        let folder = tempfile::tempdir().unwrap();
        let checkpoint = Checkpoint::open(folder.path(), 1 << 20).unwrap();
        accept(&checkpoint, 1).await.unwrap();
        let stamp = checkpoint.stamp();
        checkpoint.inner.store.fail_next_write();
        assert!(accept(&checkpoint, 2).await.is_err() && checkpoint.disk_error().borrow().is_some());
        tokio::select! {
            result = checkpoint.keep_writable() => panic!("{result:?}"),
            () = checkpoint.until_writable() => {}
        }
        let restored = checkpoint.restore().unwrap();
        assert_eq!((restored.position.generation, restored.stamp), (Generation(1), stamp));
        accept(&checkpoint, 2).await.unwrap();
    }

    #[test]
    fn only_unsynced_blobs_are_given_up_for_space() {
        let folder = tempfile::tempdir().unwrap();
        let checkpoint = Checkpoint::open(folder.path(), 1 << 20).unwrap();
        let (synced, unsynced) = (Digest::of(b"synced"), Digest::of(b"unsynced"));
        checkpoint.put_blob(synced, b"synced").unwrap();
        checkpoint.accept(&DesiredChange::default()).unwrap();
        checkpoint.put_blob(unsynced, b"unsynced").unwrap();
        // A directory in place of the test file makes its write fail, even for root.
        fs::create_dir(folder.path().join("blobs/probe.new")).unwrap();
        assert!(checkpoint.repair().is_err());
        assert_eq!(checkpoint.missing(&[synced, unsynced]), [unsynced]);
        assert_eq!(checkpoint.blob(synced).unwrap().as_deref(), Some(b"synced".as_slice()));
    }
}

//! Scheduled backups, which the leader creates and records in the replicated state.
//!
//! Failures are logged and retried. Old backups are deleted only after a complete new one has been verified at every
//! destination. An incomplete backup counts as a failure, but one is stored in each period of the schedule.

use std::{io, path::Path, sync::Arc, time::Duration};

use tokio_util::sync::CancellationToken;
use windlass_formats::{backoff::Backoff, time::Millis};
use windlass_hub_state::wake;
use windlass_model::backup::BackupError as Outside;
use windlass_store::disk;

use super::{
    Backup, BackupError, BackupSource, Summary,
    destination::{Destination, blocking},
    retention::{self, Pruned},
    s3::S3,
    status::{ScheduleStatus, StatusUpdate},
};
use crate::config::BackupSettings;

/// The interval at which the hub checks whether a backup is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The delays before a failed backup is retried.
const RETRY: Backoff<Millis> = Backoff::doubling(Millis::from_secs(5), Millis::from_secs(1_800));

/// The time for which a hub runs before its first automatic backup. A new hub has nothing to save yet, and a hub that
/// keeps crashing must not replace the backups from before its damage.
const AUTOMATIC_DELAY: Duration = Duration::from_secs(3_600);
/// The free space that an automatic backup needs, as a multiple of its size, so that it never fills the hub's disk.
const AUTOMATIC_ROOM_FACTOR: u64 = 10;

/// The task that creates scheduled backups while this hub is the leader.
#[derive(Clone, Debug)]
pub struct Backups {
    source: BackupSource,
    settings: BackupSettings,
}

/// The result of writing one backup to all destinations.
#[derive(Default)]
struct SavedCopies {
    /// The destinations that received a verified copy.
    places: Vec<Destination>,
    summary: Option<Summary>,
    /// The first failure, preceded by the step that failed.
    error: Option<String>,
}

impl SavedCopies {
    fn fail(&mut self, step: &str, error: &BackupError) {
        self.error.get_or_insert_with(|| format!("{step}: {error}"));
    }

    fn addresses(&self, name: &str) -> Vec<String> {
        self.places.iter().map(|place| place.address(name)).collect()
    }
}

impl Backups {
    /// Creates the backup task. Call `run` to start it.
    #[must_use]
    pub const fn new(source: BackupSource, settings: BackupSettings) -> Self {
        Self { source, settings }
    }

    /// Creates a backup whenever one is due, until shutdown.
    pub async fn run(self, shutdown: CancellationToken) {
        if self.settings.is_automatic {
            shutdown.run_until_cancelled(tokio::time::sleep(AUTOMATIC_DELAY)).await;
        }
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return,
                () = wake::pause(&self.source.replica, CHECK_INTERVAL) => {}
            }
            if !self.is_due().await {
                continue;
            }
            tokio::select! {
                () = shutdown.cancelled() => return,
                () = self.attempt() => {}
            }
        }
    }

    async fn is_due(&self) -> bool {
        let replica = &self.source.replica;
        let is_due = || {
            let (state, now) = (replica.state(), replica.time_of_day());
            replica.is_leader() && now >= ScheduleStatus::of(&state, now).next(&self.settings)
        };
        // Catch up with the log first, because the previous leader may have just recorded a backup.
        is_due() && replica.read_barrier().await.is_ok() && is_due()
    }

    async fn attempt(&self) {
        let now = self.source.replica.time_of_day();
        let status = ScheduleStatus::of(&self.source.replica.state(), now);
        let update = match Backup::take(&self.source, now).await.map(Arc::new) {
            Ok(backup) if backup.header().is_incomplete() => self.store_incomplete(&backup, status).await,
            Ok(backup) => self.store_complete(&backup, status).await,
            Err(error) => failure(now, &status, &format!("capture the state: {error}"), None),
        };
        if let Err(error) = update.propose(&self.source.replica).await {
            tracing::error!(%error, "failed to record the backup result in the ConfigMap windlass-backup");
        }
    }

    /// Writes a backup to every destination, even if one fails.
    async fn save(&self, backup: &Arc<Backup>) -> SavedCopies {
        let mut copies = SavedCopies::default();
        if let Some(directory) = self.settings.directory.clone().filter(|_| self.settings.is_automatic) {
            let backup = Arc::clone(backup);
            if let Err(error) = blocking(move || prepare_automatic(&directory, &backup)).await {
                copies.fail("open the destination", &error);
                return copies;
            }
        }
        let mut places: Vec<_> = self.settings.directory.clone().map(Destination::Directory).into_iter().collect();
        match self.settings.s3.as_ref().map(S3::open) {
            Some(Ok(s3)) => places.push(Destination::S3(Box::new(s3))),
            Some(Err(error)) => copies.fail("open the destination", &error.into()),
            None => {}
        }
        for place in places {
            match place.save(&backup.header().file_name(), backup).await {
                Ok(summary) => {
                    copies.summary = Some(summary);
                    copies.places.push(place);
                }
                Err(error) => copies.fail("write and verify", &error),
            }
        }
        copies
    }

    /// Stores a complete backup, and prunes old backups if every destination has received it.
    async fn store_complete(&self, backup: &Arc<Backup>, mut status: ScheduleStatus) -> StatusUpdate {
        let (now, name, keep) = (backup.header().created_at, backup.header().file_name(), self.settings.keep);
        let copies = self.save(backup).await;
        delete_partial(&mut status, &copies.places).await;
        let addresses = copies.addresses(&name);
        let (Some(summary), None) = (&copies.summary, &copies.error) else {
            let error = copies.error.as_deref().unwrap_or("open the destination: [backup] has no destination");
            return failure(now, &status, error, None).with_partial(&name, &addresses).with_made(&status.made, keep);
        };
        let (bytes, revision, at) = (summary.bytes, summary.header.revision.0, addresses.join(", "));
        tracing::info!(backup = name, bytes, revision, at, "created and verified a scheduled backup");
        status.made.insert(name.clone());
        let mut pruned = Pruned::default();
        for place in &copies.places {
            pruned.merge(place.prune(keep, &status.made, &name).await);
        }
        if let Some(error) = &pruned.error {
            tracing::warn!(%error, undeleted = pruned.undeleted.len(), "failed to delete old backups; the next backup tries again");
        }
        let made = retention::names_to_track(status.made, keep, &name, &pruned);
        let (replica, has_one_copy) = (&self.source.replica, self.settings.s3.is_none());
        let node = Some(replica.raft().identity().node).filter(|it| has_one_copy && replica.state().hub(*it).is_some());
        StatusUpdate::success(summary, &addresses, &pruned, self.settings.schedule.due(Some(now)))
            .only_on(node)
            .with_origin(&self.settings)
            .with_made(&made, keep)
    }

    /// Stores an incomplete backup, unless one was already stored in this period of the schedule. Deletes nothing,
    /// because older backups may contain the blobs that this one lacks.
    async fn store_incomplete(&self, backup: &Arc<Backup>, mut status: ScheduleStatus) -> StatusUpdate {
        let (now, name) = (backup.header().created_at, backup.header().file_name());
        let missing = backup.header().missing_blobs.unwrap_or_default();
        let is_due = now >= self.settings.schedule.due(status.last_incomplete);
        let copies = if is_due { self.save(backup).await } else { SavedCopies::default() };
        let addresses = copies.addresses(&name);
        if !addresses.is_empty() {
            status.last_incomplete = Some(now);
            status.made.insert(name);
        }
        let incomplete = Outside::Incomplete { missing };
        let applications = backup.describe_missing().map(|message| format!("; {message}")).unwrap_or_default();
        let earlier = copies.error.map(|error| format!("{error}; also, ")).unwrap_or_default();
        let error = format!("{earlier}{incomplete}{applications}");
        // The growing retry delay must not make incomplete backups rarer than the schedule.
        let next_due = Some(self.settings.schedule.due(status.last_incomplete)).filter(|due| *due > now);
        failure(now, &status, &error, next_due)
            .with_incomplete(now, missing, &addresses)
            .with_made(&status.made, self.settings.keep)
    }
}

/// Creates the directory of the automatic backups, and checks that its disk can spare the space for `backup`.
pub(super) fn prepare_automatic(directory: &Path, backup: &Backup) -> Result<(), BackupError> {
    disk::create_directory(directory)?;
    let (_, summary) = backup.write(io::sink())?;
    let (needed, available) = (summary.bytes.saturating_mul(AUTOMATIC_ROOM_FACTOR), disk::available_bytes(directory)?);
    if available < needed { Err(BackupError::NoRoom { needed, available }) } else { Ok(()) }
}

/// Deletes the copy from an earlier, partly failed attempt at the destinations that have the new backup. Otherwise each
/// retry would leave another file.
async fn delete_partial(status: &mut ScheduleStatus, places: &[Destination]) {
    let Some(name) = &status.partial else { return };
    for place in places {
        if let Err(error) = place.remove(name).await {
            tracing::warn!(%error, backup = place.address(name), "failed to delete a backup left by an earlier, partly failed attempt");
            // Retention deletes the copy later, or reports it.
            status.made.insert(name.clone());
        }
    }
}

/// Logs a failed attempt and returns its status, with a retry that is no later than `latest`.
fn failure(now: Millis, status: &ScheduleStatus, error: &str, latest: Option<Millis>) -> StatusUpdate {
    let attempts = status.attempts.saturating_add(1);
    let retry = now.plus(RETRY.delay(status.attempts));
    let next = latest.map_or(retry, |latest| latest.min(retry));
    tracing::error!(error, attempts, next = %next, "the scheduled backup failed and will be retried");
    StatusUpdate::failure(now, error, attempts, next)
}

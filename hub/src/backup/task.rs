//! Scheduled backups, which the leader creates and records in the replicated state.
//!
//! The ConfigMap [`BACKUP_OBJECT`] in the control namespace records the start of the last successful backup, any
//! failure since then, and the time of the next attempt. A new leader continues the schedule from it. Failures are
//! logged and retried. Old backups are deleted only after the new one has been verified at every destination.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;
use windlass_hub_core::{
    Command, ObjectKey, State,
    command::{Part, Write},
};
use windlass_hub_state::replica::wall_clock;
use windlass_protocol::{
    backup::file_name,
    json,
    resource::{CONTROL_NAMESPACE, Kind},
    time::Millis,
};

use super::{Backup, BackupError, BackupSource, Summary, destination::Destination, s3::S3};
use crate::config::BackupSettings;

/// The name of the ConfigMap in the control namespace that records the status of scheduled backups.
pub const BACKUP_OBJECT: &str = "windlass-backup";
/// The interval at which the hub checks whether a backup is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The retry delay after the first failed backup. It doubles with each further failure.
const RETRY_FIRST: Millis = Millis::from_secs(5);
/// The maximum delay between retries of a failed backup.
const RETRY_MAX: Millis = Millis::from_secs(1_800);
/// The maximum number of backup names listed in the status ConfigMap.
const SHOWN_MAX: usize = 100;
/// The number of scheduled backup names to remember, as a multiple of `backup.keep`. Each of up to seven hubs may have
/// its own directory. A backup whose name is forgotten is never deleted.
const TRACKED_NAMES_FACTOR: usize = 7;
/// The maximum length, in characters, of the error message in the status ConfigMap.
const ERROR_CHARS_MAX: usize = 1_000;

/// The task that creates scheduled backups while this hub is the leader.
#[derive(Clone, Debug)]
pub struct Backups {
    source: BackupSource,
    settings: BackupSettings,
}

/// The progress of the backup schedule, as read from the status ConfigMap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ScheduleStatus {
    last: Option<Millis>,
    attempts: u32,
    next_attempt: Option<Millis>,
    /// The name of the last backup that reached only some destinations, or an empty string.
    partial: String,
    /// The names of the backups that the schedule created. Retention deletes no other files.
    made: BTreeSet<String>,
}

/// A backup that was written to and verified at every destination.
struct CompletedBackup {
    name: String,
    addresses: Vec<String>,
    summary: Summary,
    kept: Vec<String>,
    /// The names of all backups that the schedule created, including this one.
    own: BTreeSet<String>,
}

/// A backup attempt that failed, with the step that failed.
struct FailedBackup {
    step: &'static str,
    error: BackupError,
    /// The locations that did receive a complete copy.
    addresses: Vec<String>,
}

impl FailedBackup {
    fn at(step: &'static str) -> impl FnOnce(BackupError) -> Self {
        move |error| Self { step, error, addresses: Vec::new() }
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
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return,
                () = tokio::time::sleep(CHECK_INTERVAL) => {}
            }
            if !self.is_due(wall_clock()).await {
                continue;
            }
            tokio::select! {
                () = shutdown.cancelled() => return,
                () = self.attempt() => {}
            }
        }
    }

    async fn is_due(&self, now: Millis) -> bool {
        if !self.source.replica.is_leader() || now < self.next(&self.source.replica.state()) {
            return false;
        }
        // Catch up with the log first, because the previous leader may have just recorded a backup.
        self.source.replica.read_barrier().await.is_ok()
            && self.source.replica.is_leader()
            && now >= self.next(&self.source.replica.state())
    }

    fn next(&self, state: &State) -> Millis {
        let remembered = ScheduleStatus::of(state);
        let due = self.settings.schedule.due(remembered.last);
        remembered.next_attempt.map_or(due, |retry| retry.max(due))
    }

    async fn attempt(&self) {
        let now = wall_clock();
        let remembered = ScheduleStatus::of(&self.source.replica.state());
        let attempts = remembered.attempts.saturating_add(1);
        let told = match self.make(now, remembered).await {
            Ok(made) => {
                let CompletedBackup { name, addresses, summary, .. } = &made;
                let (bytes, revision) = (summary.bytes, summary.header.revision.0);
                let at = addresses.join(", ");
                tracing::info!(backup = name, bytes, revision, at, "created and verified a scheduled backup");
                made.facts(self.settings.schedule.due(Some(now)))
            }
            Err(FailedBackup { step, error, addresses }) => {
                let error = error.to_string();
                let doubled = RETRY_FIRST.0.saturating_mul(1 << attempts.saturating_sub(1).min(16));
                let next = now.plus(Millis(doubled).min(RETRY_MAX));
                let held = addresses.join(", ");
                tracing::error!(step, error, attempts, next = %next, held, "the scheduled backup failed and will be retried");
                let mut facts = failure(now, step, &error, attempts, next);
                if !addresses.is_empty() {
                    facts.insert("partialBackup", file_name(now));
                    facts.insert("partialAddresses", addresses.join("\n"));
                }
                facts
            }
        };
        if let Err(error) = self.update_status(told).await {
            tracing::error!(%error, "failed to record the backup result in the ConfigMap windlass-backup");
        }
    }

    /// Writes a backup to every destination, even if one fails, and prunes old backups only if all succeed.
    ///
    /// The copy from an earlier, partly failed attempt is deleted wherever the new backup was written. Otherwise each
    /// retry would leave another file.
    async fn make(&self, now: Millis, remembered: ScheduleStatus) -> Result<CompletedBackup, FailedBackup> {
        let ScheduleStatus { partial: before, made: mut own, .. } = remembered;
        let mut places = Vec::new();
        let mut unmade = None;
        if let Some(directory) = &self.settings.directory {
            places.push(Destination::Directory(directory.clone()));
        }
        match self.settings.s3.as_ref().map(S3::open) {
            Some(Ok(s3)) => places.push(Destination::S3(s3)),
            Some(Err(error)) => unmade = Some(FailedBackup::at("open the destination")(error.into())),
            None => {}
        }
        let backup = Backup::take(&self.source, now).await.map_err(FailedBackup::at("capture the state"))?;
        let (backup, name) = (Arc::new(backup), file_name(now));
        let mut summary = None;
        let mut written = Vec::new();
        for place in &places {
            match place.save(&name, &backup).await {
                Ok(saved) => {
                    summary = Some(saved);
                    written.push(place);
                }
                Err(error) => unmade = unmade.or_else(|| Some(FailedBackup::at("write and verify")(error))),
            }
        }
        if !before.is_empty() {
            self.delete_partial(&before, &written).await;
        }
        if let Some(unmade) = unmade {
            return Err(FailedBackup {
                addresses: written.iter().map(|place| place.address(&name)).collect(),
                ..unmade
            });
        }
        let none = || BackupError::NoDirectory(PathBuf::from("of [backup]"));
        let summary = summary.ok_or_else(none).map_err(FailedBackup::at("open the destination"))?;
        let mut kept = Vec::new();
        own.insert(name.clone());
        while own.len() > self.settings.keep.saturating_mul(TRACKED_NAMES_FACTOR) {
            own.pop_first();
        }
        if summary.missing > 0 {
            // Older backups may contain the blobs that this one lacks.
            tracing::warn!(
                missing = summary.missing,
                "the new backup is missing some rendered manifests, so no old backups are deleted"
            );
        } else {
            for place in &places {
                kept = place.prune(self.settings.keep, &own).await.map_err(FailedBackup::at("remove old backups"))?;
            }
        }
        let addresses = places.iter().map(|place| place.address(&name)).collect();
        Ok(CompletedBackup { name, addresses, summary, kept, own })
    }

    async fn delete_partial(&self, name: &str, written: &[&Destination]) {
        for place in written {
            if let Err(error) = place.remove(name).await {
                tracing::warn!(%error, backup = place.address(name), "failed to delete a backup left by an earlier, partly failed attempt");
            }
        }
    }

    /// Merges `facts` into the data of the status ConfigMap. An empty value removes its key.
    async fn update_status(&self, facts: BTreeMap<&'static str, String>) -> anyhow::Result<()> {
        let replica = &self.source.replica;
        let key = object();
        let record = replica.state().object(&key).cloned();
        let mut object = record.as_ref().map_or_else(
            || {
                json!({
                    "apiVersion": "v1", "kind": "ConfigMap",
                    "metadata": {"name": BACKUP_OBJECT, "namespace": CONTROL_NAMESPACE},
                })
            },
            |record| record.value(),
        );
        for (name, text) in facts {
            if text.is_empty() {
                json::remove(&mut object, &["data", name]);
            } else {
                json::set(&mut object, &["data", name], json!(text));
            }
        }
        let body = object.to_string();
        let write = match record {
            Some(_) => Write::Replace { key, part: Part::Main, body, sealed: None },
            None => Write::Create { key, uid: replica.new_uid()?, body, sealed: None },
        };
        replica.propose("hub", "backup", Vec::new(), Command::Write { writes: vec![write] }).await?;
        Ok(())
    }
}

impl ScheduleStatus {
    /// Reads the status ConfigMap. Missing or invalid values get their defaults, which at worst causes an extra backup.
    fn of(state: &State) -> Self {
        let Some(record) = state.object(&object()) else { return Self::default() };
        let value = record.value();
        let text = |name: &str| json::at(&value, &["data", name]).and_then(Value::as_str).unwrap_or_default();
        Self {
            last: Millis::parse_rfc3339(text("lastSuccess")),
            attempts: text("attempts").parse().unwrap_or_default(),
            next_attempt: Millis::parse_rfc3339(text("nextAttempt")),
            partial: text("partialBackup").to_owned(),
            // Older Windlass versions wrote only `backups`.
            made: Some(text("made"))
                .filter(|made| !made.is_empty())
                .unwrap_or_else(|| text("backups"))
                .lines()
                .map(str::to_owned)
                .collect(),
        }
    }
}

impl CompletedBackup {
    fn facts(self, next: Millis) -> BTreeMap<&'static str, String> {
        let Summary { header, bytes, missing, .. } = self.summary;
        BTreeMap::from([
            ("lastSuccess", header.created_at.rfc3339()),
            ("lastBackup", self.name),
            ("lastAddresses", self.addresses.join("\n")),
            ("lastBytes", bytes.to_string()),
            ("lastRevision", header.revision.0.to_string()),
            ("lastMissing", if missing == 0 { String::new() } else { missing.to_string() }),
            ("backups", self.kept.iter().take(SHOWN_MAX).map(String::as_str).collect::<Vec<_>>().join("\n")),
            ("made", self.own.into_iter().collect::<Vec<_>>().join("\n")),
            ("nextDue", if next == Millis(u64::MAX) { String::new() } else { next.rfc3339() }),
            ("attempts", String::new()),
            ("lastFailure", String::new()),
            ("lastError", String::new()),
            ("nextAttempt", String::new()),
            ("partialBackup", String::new()),
            ("partialAddresses", String::new()),
        ])
    }
}

fn failure(now: Millis, step: &str, error: &str, attempts: u32, next: Millis) -> BTreeMap<&'static str, String> {
    BTreeMap::from([
        ("attempts", attempts.to_string()),
        ("lastFailure", now.rfc3339()),
        ("lastError", format!("{step}: {error}").chars().take(ERROR_CHARS_MAX).collect()),
        ("nextAttempt", next.rfc3339()),
    ])
}

fn object() -> ObjectKey {
    ObjectKey::new(Kind::ConfigMap, CONTROL_NAMESPACE, BACKUP_OBJECT)
}

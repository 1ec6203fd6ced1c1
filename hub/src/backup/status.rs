//! The status of scheduled backups, which the leader records in the ConfigMap [`BACKUP_OBJECT`].
//!
//! The ConfigMap contains the start of the last complete backup, any failure since then, and the time of the next
//! attempt. A new leader continues the schedule from it. The CLI, the web UI, metrics and notifications read it too.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use windlass_decide::planner::stored_time::if_past;
use windlass_formats::{json, time::Millis};
use windlass_hub_core::{
    Command, ObjectKey, State,
    command::{Part, Write},
};
use windlass_hub_state::replica::Replica;
use windlass_model::resource::Kind;

use super::{
    Summary,
    retention::{self, Pruned},
};
use crate::config::BackupSettings;

/// The name of the ConfigMap in the control namespace that records the status of scheduled backups.
pub const BACKUP_OBJECT: &str = "windlass-backup";
/// The maximum number of backup names listed in the status ConfigMap.
const SHOWN_MAX: usize = 100;
/// The maximum length, in characters, of an error message in the status ConfigMap.
const ERROR_CHARS_MAX: usize = 1_000;
/// How long a backup may take, with its retries, before it is overdue.
const OVERDUE_AFTER: Millis = Millis::from_secs(3_600);
/// The key with the node ID of the hub whose directory has the only copy of the last backup. Once that hub is removed, a
/// new backup is due.
const ONLY_HUB: &str = "lastNode";
/// The key that is set if the last backup was an automatic one, which delays no configured schedule.
const AUTOMATIC: &str = "lastAutomatic";
/// The keys that describe the failures since the last complete backup.
const FAILURE_KEYS: [&str; 9] = [
    "attempts",
    "lastFailure",
    "lastError",
    "nextAttempt",
    "partialBackup",
    "partialAddresses",
    "lastMissing",
    "lastIncomplete",
    "incompleteAddresses",
];

/// The progress of the backup schedule, as read from the status ConfigMap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ScheduleStatus {
    pub(super) last: Option<Millis>,
    is_last_automatic: bool,
    /// The start of the newest incomplete backup that was stored since the last complete one.
    pub(super) last_incomplete: Option<Millis>,
    pub(super) attempts: u32,
    pub(super) next_attempt: Option<Millis>,
    /// The name of the last complete backup that reached only some destinations.
    pub(super) partial: Option<String>,
    /// The names of the backups that the schedule created. Retention deletes no other files.
    pub(super) made: BTreeSet<String>,
}

impl ScheduleStatus {
    /// Reads the status ConfigMap. Missing or invalid values get their defaults, which at worst causes an extra backup.
    /// So do the times of backups and attempts that lie after `now`.
    pub(super) fn of(state: &State, now: Millis) -> Self {
        let Some(record) = state.object(&object_key(state)) else { return Self::default() };
        let value = record.value();
        let text = |name: &str| json::at(&value, &["data", name]).and_then(Value::as_str).unwrap_or_default();
        let past = |name: &str| if_past(Millis::parse_rfc3339(text(name))?, now);
        let is_lost = text(ONLY_HUB).parse().is_ok_and(|node| state.hub(node).is_none());
        Self {
            last: past("lastSuccess").filter(|_| !is_lost),
            is_last_automatic: !text(AUTOMATIC).is_empty(),
            last_incomplete: past("lastIncomplete"),
            attempts: text("attempts").parse().unwrap_or_default(),
            next_attempt: past("lastFailure").and_then(|_| Millis::parse_rfc3339(text("nextAttempt"))),
            partial: Some(text("partialBackup").to_owned()).filter(|name| !name.is_empty()),
            // Older Windlass versions wrote only `backups`.
            made: Some(text("made"))
                .filter(|made| !made.is_empty())
                .unwrap_or_else(|| text("backups"))
                .lines()
                .map(str::to_owned)
                .collect(),
        }
    }

    /// Returns the time of the next attempt.
    pub(super) fn next(&self, settings: &BackupSettings) -> Millis {
        let last = self.last.filter(|_| settings.is_automatic || !self.is_last_automatic);
        settings.schedule.due(last).max(self.next_attempt.unwrap_or_default())
    }
}

/// Returns the time at which a scheduled backup was due, if none has completed for too long after that.
#[must_use]
pub fn overdue_since(state: &State, settings: &BackupSettings, now: Millis) -> Option<Millis> {
    let status = ScheduleStatus::of(state, now);
    let due = match status.last {
        Some(last) => settings.schedule.due(Some(last)),
        // The first attempt created the ConfigMap.
        None if status.attempts > 0 => state.object(&object_key(state))?.created_at()?,
        None => return None,
    };
    (now.since(due) > OVERDUE_AFTER).then_some(due)
}

/// Changes to the data of the status ConfigMap. An empty value removes its key.
#[derive(Debug)]
pub(super) struct StatusUpdate(BTreeMap<&'static str, String>);

impl StatusUpdate {
    /// Returns the status after a complete backup has reached every destination.
    pub(super) fn success(summary: &Summary, addresses: &[String], pruned: &Pruned, next: Millis) -> Self {
        let Summary { header, bytes, .. } = summary;
        let mut data = BTreeMap::from([
            ("lastSuccess", header.created_at.rfc3339()),
            ("lastBackup", header.file_name()),
            ("lastAddresses", addresses.join("\n")),
            ("lastBytes", bytes.to_string()),
            ("lastRevision", header.revision.0.to_string()),
            ("backups", pruned.kept.iter().take(SHOWN_MAX).map(String::as_str).collect::<Vec<_>>().join("\n")),
            ("nextDue", if next == Millis(u64::MAX) { String::new() } else { next.rfc3339() }),
            ("undeleted", if pruned.undeleted.is_empty() { String::new() } else { pruned.undeleted.len().to_string() }),
            ("retentionError", pruned.error.as_ref().map(|error| shorten(&error.to_string())).unwrap_or_default()),
        ]);
        data.extend(FAILURE_KEYS.map(|key| (key, String::new())));
        Self(data)
    }

    /// Returns the status after a failed attempt, which leaves the facts about the last complete backup unchanged.
    pub(super) fn failure(now: Millis, error: &str, attempts: u32, next: Millis) -> Self {
        Self(BTreeMap::from([
            ("attempts", attempts.to_string()),
            ("lastFailure", now.rfc3339()),
            ("lastError", shorten(error)),
            ("nextAttempt", next.rfc3339()),
            ("lastMissing", String::new()),
        ]))
    }

    /// Records the hub that has the only copy of a complete backup.
    pub(super) fn only_on(mut self, node: Option<u64>) -> Self {
        self.0.insert(ONLY_HUB, node.map(|node| node.to_string()).unwrap_or_default());
        self
    }

    /// Records whether a complete backup was an automatic one.
    pub(super) fn with_origin(mut self, settings: &BackupSettings) -> Self {
        self.0.insert(AUTOMATIC, if settings.is_automatic { "true".to_owned() } else { String::new() });
        self
    }

    /// Records the copies of a complete backup that did not reach every destination.
    pub(super) fn with_partial(mut self, name: &str, addresses: &[String]) -> Self {
        if !addresses.is_empty() {
            self.0.extend([("partialBackup", name.to_owned()), ("partialAddresses", addresses.join("\n"))]);
        }
        self
    }

    /// Records that the backup lacks blobs, and its copies if it was stored.
    pub(super) fn with_incomplete(mut self, now: Millis, missing: u64, addresses: &[String]) -> Self {
        self.0.insert("lastMissing", missing.to_string());
        if !addresses.is_empty() {
            self.0.extend([("lastIncomplete", now.rfc3339()), ("incompleteAddresses", addresses.join("\n"))]);
        }
        self
    }

    /// Records the names of the backups that the schedule created. The oldest names beyond the limit are dropped.
    pub(super) fn with_made(mut self, made: &BTreeSet<String>, keep: usize) -> Self {
        let excess = made.len().saturating_sub(retention::tracked_names_max(keep));
        self.0.insert("made", made.iter().skip(excess).map(String::as_str).collect::<Vec<_>>().join("\n"));
        self
    }

    /// Merges the changes into the status ConfigMap, which is created if necessary.
    pub(super) async fn propose(self, replica: &Replica) -> anyhow::Result<()> {
        let key = object_key(&replica.state());
        let record = replica.state().object(&key).cloned();
        let mut object = record.as_ref().map_or_else(
            || {
                json!({
                    "apiVersion": "v1", "kind": "ConfigMap",
                    "metadata": {"name": BACKUP_OBJECT, "namespace": key.name.namespace},
                })
            },
            |record| record.value(),
        );
        for (name, text) in self.0 {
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

fn shorten(error: &str) -> String {
    error.chars().take(ERROR_CHARS_MAX).collect()
}

fn object_key(state: &State) -> ObjectKey {
    ObjectKey::new(Kind::ConfigMap, state.control_namespace(), BACKUP_OBJECT)
}

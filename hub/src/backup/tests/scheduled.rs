//! Tests of the schedule, and of a backup directory that is missing, full or shared with other files.

use std::os::unix::fs::PermissionsExt as _;

use super::*;
use crate::{
    backup::{destination::Destination, status::ScheduleStatus, task::prepare_automatic},
    config::{AUTOMATIC_BACKUPS, BackupSettings, Schedule},
};

const HOUR: Millis = Millis::from_secs(3_600);

fn hourly() -> BackupSettings {
    BackupSettings { schedule: Schedule::Every(HOUR), directory: None, s3: None, keep: 1, is_automatic: false }
}

/// Returns a state with this data in the status ConfigMap.
fn with_status(data: &serde_json::Value) -> State {
    let mut world = World::new();
    let body = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": BACKUP_OBJECT}, "data": data});
    world.create(Kind::ConfigMap, "argocd", BACKUP_OBJECT, "status", &body);
    world.state
}

#[test]
fn a_time_in_the_future_delays_no_backup() {
    let next = |data: serde_json::Value| ScheduleStatus::of(&with_status(&data), NOW).next(&hourly());
    for (stored, expected) in [(NOW, NOW.plus(HOUR)), (NOW.plus(Millis::from_secs(1)), Millis(0))] {
        assert_eq!(next(json!({"lastSuccess": stored.rfc3339()})), expected);
        assert_eq!(
            next(json!({"lastFailure": stored.rfc3339(), "nextAttempt": stored.plus(HOUR).rfc3339()})),
            expected
        );
    }
}

#[test]
fn a_backup_is_overdue_an_hour_after_it_was_due() {
    let overdue = |data: serde_json::Value, hours: u64| {
        overdue_since(&with_status(&data), &hourly(), NOW.plus(Millis(hours * HOUR.0)))
    };
    let (past, future) = (NOW.rfc3339(), NOW.plus(Millis(100 * HOUR.0)).rfc3339());
    assert_eq!(overdue(json!({"lastSuccess": past}), 2), None);
    assert_eq!(overdue(json!({"lastSuccess": past}), 3), Some(NOW.plus(HOUR)));
    assert_eq!(overdue(json!({"attempts": "9"}), 2), Some(NOW));
    assert_eq!(overdue(json!({"lastSuccess": future, "attempts": "9"}), 2), Some(NOW));
    assert_eq!(overdue(json!({"lastSuccess": future}), 2), None, "the leader's clock may be slightly ahead");
}

#[tokio::test]
async fn retention_deletes_only_old_scheduled_backups() {
    let mut world = World::new();
    world.deploy("shop");
    let folder = tempfile::tempdir().unwrap();
    for other in ["notes.txt", "20260101-000000.tar.gz", "20260101-000000.windlass-backup.old"] {
        std::fs::write(folder.path().join(other), "mine").unwrap();
    }
    let place = Destination::Directory(folder.path().to_owned());
    let backup = Arc::new(world.backup());
    let names: Vec<String> =
        (0..5).map(|day| windlass_model::backup::file_name(NOW.plus(Millis::from_secs(day * 86_400)))).collect();
    for name in &names {
        let summary = place.save(name, &backup).await.unwrap();
        let file = std::fs::metadata(folder.path().join(name)).unwrap();
        assert_eq!((summary.bytes, file.permissions().mode() & 0o777), (file.len(), 0o600));
    }
    let own = names[1..].iter().cloned().collect();
    let kept = place.prune(3, &own, &names[4]).await.kept;
    assert_eq!(kept, [names[4].clone(), names[3].clone(), names[2].clone()]);
    let left: Vec<String> = listing(folder.path())
        .into_iter()
        .map(|(path, _)| path.file_name().unwrap().to_string_lossy().into_owned())
        .collect();
    assert_eq!(left.len(), 7, "{left:?}");
    assert!(left.contains(&names[0]), "a backup that the schedule did not create must be kept");
    assert!(left.contains(&"notes.txt".to_owned()));
    let error = place.save(&names[4], &backup).await.unwrap_err();
    assert!(matches!(error, BackupError::Exists(_)), "{error}");
}

#[tokio::test]
async fn a_backup_that_cannot_be_deleted_does_not_stop_retention() {
    let folder = tempfile::tempdir().unwrap();
    let names = ["20260101", "20260102", "20260103"].map(|day| format!("{day}-000000.windlass-backup"));
    // Deleting a directory as a file fails even for root.
    std::fs::create_dir(folder.path().join(&names[0])).unwrap();
    names[1..].iter().for_each(|name| std::fs::write(folder.path().join(name), "").unwrap());
    let pruned =
        Destination::Directory(folder.path().to_owned()).prune(1, &names.iter().cloned().collect(), &names[2]).await;
    assert_eq!((pruned.kept.as_slice(), pruned.undeleted.as_slice()), (&names[2..], &names[..1]));
    assert!(pruned.error.is_some() && !folder.path().join(&names[1]).exists());
}

#[tokio::test]
async fn a_directory_that_is_missing_or_full_is_explained() {
    let mut world = World::new();
    world.deploy("shop");
    let backup = Arc::new(world.backup());
    let missing = world.folder.path().join("not-mounted");
    let error = Destination::Directory(missing.clone()).save("a", &backup).await.unwrap_err().to_string();
    assert!(error.contains("not-mounted does not exist") && error.contains("mount"), "{error}");
    assert!(!missing.exists());

    // Every write to /dev/full fails with ENOSPC.
    let full = std::fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
    let error = backup.write(full).map(|_| ()).unwrap_err();
    let BackupError::Outside(windlass_model::backup::BackupError::Io(source)) = error else {
        panic!("{error}");
    };
    let message = format!("{:#}", anyhow::Error::from(BackupError::file("write", "/backups/x")(source)));
    assert!(message.contains("/backups/x") && message.contains("backup.keep"), "{message}");
    assert_eq!(message.matches("os error").count(), 1, "the cause must appear once: {message}");
}

#[test]
fn an_automatic_backup_delays_only_the_next_automatic_one() {
    let state = with_status(&json!({"lastSuccess": NOW.rfc3339(), "lastAutomatic": "true"}));
    let status = ScheduleStatus::of(&state, NOW);
    assert_eq!(status.next(&BackupSettings { is_automatic: true, ..hourly() }), NOW.plus(HOUR));
    assert_eq!(status.next(&hourly()), Millis(0));
}

#[tokio::test]
async fn an_automatic_backup_can_be_restored_where_it_is() {
    let world = World::new();
    let (config, backup) = (world.target("new"), Arc::new(world.backup()));
    let directory = config.data.join(AUTOMATIC_BACKUPS);
    prepare_automatic(&directory, &backup).unwrap();
    Destination::Directory(directory.clone()).save("last", &backup).await.unwrap();
    let file = std::fs::File::open(directory.join("last")).unwrap();
    restore(&config, &world.sealer, file, RestoreOptions::default(), NOW).unwrap();
    assert!(directory.join("last").exists());
}

//! Tests for loading and validating the Raft log at startup.

use openraft::{CommittedLeaderId, EntryPayload, storage::RaftLogStorageExt};
use tempfile::TempDir;
use windlass_store::{Identity, StoreId, StoreOptions};

use super::*;

fn store() -> (TempDir, Store) {
    let directory = tempfile::tempdir().unwrap();
    let id = StoreId::from_bytes([1; 16]);
    let identity = Identity { cluster: id, node: 1, store: id };
    let store = Store::create(directory.path(), identity, &StoreOptions::default()).unwrap();
    (directory, store)
}

fn id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(term, 1), index)
}

fn entry(term: u64, index: u64) -> Entry {
    Entry { log_id: id(term, index), payload: EntryPayload::Blank }
}

/// Returns a store with the given `(term, index)` entries, written directly to bypass the checks of `LogStore`.
fn written(entries: &[(u64, u64)], meta: &[(&'static [u8], LogId)]) -> (TempDir, Store) {
    let (directory, store) = store();
    let mut batch = Batch::new();
    for (term, index) in entries {
        batch.put(LOG, &key(*index), codec::encode_entry(&entry(*term, *index)));
    }
    for (name, id) in meta {
        batch.put(META, name, codec::encode_log_id(Some(id)));
    }
    store.commit(batch).unwrap();
    (directory, store)
}

#[test]
fn a_gap_in_the_log_is_rejected_with_its_position() {
    let (_directory, store) = written(&[(1, 0), (1, 1), (1, 3)], &[]);
    let error = LogStore::load(store).unwrap_err();
    assert!(matches!(error, LogError::Hole { expected: 2, found: 3 }), "{error}");
    let (_directory, store) = written(&[(1, 5)], &[(PURGED, id(1, 3))]);
    assert!(matches!(LogStore::load(store).unwrap_err(), LogError::Hole { expected: 4, found: 5 }));
    let (_directory, store) = written(&[(1, 1)], &[]);
    assert!(matches!(LogStore::load(store).unwrap_err(), LogError::Hole { expected: 0, found: 1 }));
}

#[test]
fn decreasing_terms_are_rejected() {
    let (_directory, store) = written(&[(2, 0), (1, 1)], &[]);
    assert!(matches!(LogStore::load(store).unwrap_err(), LogError::Unordered { at: 1 }));
}

#[test]
fn an_undecodable_entry_is_rejected() {
    let (_directory, store) = written(&[(1, 0)], &[]);
    let mut batch = Batch::new();
    batch.put(LOG, &key(1), b"from the future".to_vec());
    store.commit(batch).unwrap();
    assert!(matches!(LogStore::load(store).unwrap_err(), LogError::Malformed { .. }));
}

#[test]
fn a_log_shorter_than_committed_is_refused_unless_a_snapshot_reaches_further() {
    let (_directory, store) = written(&[(1, 0), (1, 1)], &[(COMMITTED, id(1, 4))]);
    let log = LogStore::load(store).unwrap();
    let error = log.check_against(None).unwrap_err();
    assert!(matches!(error, LogError::Short { last: 1, committed: 4 }), "{error}");
    log.check_against(Some(&id(1, 4))).unwrap();
}

#[test]
fn a_gap_between_snapshot_and_log_is_rejected() {
    let (_directory, store) = written(&[(1, 6)], &[(PURGED, id(1, 5))]);
    let log = LogStore::load(store).unwrap();
    assert!(matches!(log.check_against(Some(&id(1, 4))).unwrap_err(), LogError::Hole { expected: 5, found: 6 }));
    log.check_against(Some(&id(1, 5))).unwrap();
}

#[tokio::test]
async fn an_interrupted_purge_is_completed_on_load() {
    let (_directory, store) = written(&[(1, 1), (1, 2), (1, 3)], &[(PURGED, id(1, 2))]);
    let mut log = LogStore::load(store.clone()).unwrap();
    let state = log.get_log_state().await.unwrap();
    assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(id(1, 2)), Some(id(1, 3))));
    assert_eq!(store.get(LOG, &key(2)).unwrap(), None);
}

#[tokio::test]
async fn a_reopened_log_continues_and_counts_its_bytes() {
    let (_directory, store) = store();
    let mut log = LogStore::load(store.clone()).unwrap();
    log.blocking_append((0..10).map(|index| entry(1, index))).await.unwrap();
    log.truncate(id(1, 8)).await.unwrap();
    log.blocking_append([entry(2, 8)]).await.unwrap();
    log.purge(id(1, 3)).await.unwrap();
    let one = codec::encode_entry(&entry(1, 0)).len() as u64;
    assert_eq!(log.bytes_after(None), 5 * one);
    assert_eq!(log.bytes_after(Some(6)), 2 * one);
    assert_eq!(log.bytes_after(Some(8)), 0);

    let mut again = LogStore::load(store).unwrap();
    assert_eq!(again.bytes_after(None), 5 * one);
    let entries = again.try_get_log_entries(0..100).await.unwrap();
    assert_eq!(
        entries.iter().map(|entry| entry.log_id).collect::<Vec<_>>(),
        [id(1, 4), id(1, 5), id(1, 6), id(1, 7), id(2, 8)]
    );
    assert!(again.blocking_append([entry(2, 10)]).await.is_err(), "an append that leaves a gap must fail");
}

#[tokio::test]
async fn a_message_is_bounded_in_bytes_but_never_empty() {
    let (_directory, store) = store();
    let mut log = LogStore::load(store).unwrap();
    let large = |index| Entry {
        log_id: id(1, index),
        payload: EntryPayload::Normal(super::super::types::Commands(vec![vec![7; 700_000].into()])),
    };
    log.blocking_append((0..4).map(large)).await.unwrap();
    assert_eq!(log.limited_get_log_entries(0, 4).await.unwrap().len(), 1);
    assert_eq!(log.limited_get_log_entries(2, 3).await.unwrap(), [large(2)]);
    assert_eq!(log.try_get_log_entries(0..4).await.unwrap().len(), 4);
}

#[tokio::test]
async fn a_log_that_conflicts_with_a_newer_snapshot_is_discarded() {
    let (_directory, store) = written(&[(1, 0), (1, 1), (1, 2), (1, 3), (1, 4)], &[(COMMITTED, id(1, 1))]);
    let mut log = LogStore::load(store.clone()).unwrap();
    log.reconcile(Some(&id(1, 3))).unwrap();
    assert_eq!(
        log.get_log_state().await.unwrap().last_log_id,
        Some(id(1, 4)),
        "a log that contains the snapshot's last entry must be kept"
    );
    log.reconcile(Some(&id(2, 3))).unwrap();
    for mut log in [log, LogStore::load(store).unwrap()] {
        let state = log.get_log_state().await.unwrap();
        assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(id(2, 3)), Some(id(2, 3))));
        log.check_against(Some(&id(2, 3))).unwrap();
    }
}

#[tokio::test]
async fn a_leader_that_restarts_has_to_be_elected_again() {
    let (_directory, store) = store();
    let mut log = LogStore::load(store).unwrap();
    for (saved, read) in [
        (Vote::new_committed(3, 1), Vote::new(3, 1)),
        (Vote::new(3, 1), Vote::new(3, 1)),
        (Vote::new_committed(4, 2), Vote::new_committed(4, 2)),
    ] {
        log.save_vote(&saved).await.unwrap();
        assert_eq!(log.read_vote().await.unwrap(), Some(read));
    }
}

/// A state that records the index of each applied command.
#[derive(Default)]
struct Indexes(Mutex<Vec<u64>>);

impl crate::Replicated for Indexes {
    fn apply(&self, index: u64, _term: u64, _command: &[u8]) -> Vec<u8> {
        self.0.lock().unwrap().push(index);
        Vec::new()
    }

    fn snapshot(&self) -> Box<dyn crate::SnapshotSource> {
        Box::new(Self::default())
    }

    fn restore(&self, _input: &mut dyn std::io::Read) -> Result<(), crate::RestoreError> {
        Ok(())
    }
}

impl crate::SnapshotSource for Indexes {
    fn write(self: Box<Self>, _out: &mut dyn std::io::Write) -> std::io::Result<()> {
        Ok(())
    }
}

/// Replays a store that is still open. It has the commands 0 to 4 of term 1, of which 0 to 2 are known to be committed.
/// Returns the applied indexes and the number of unconfirmed entries.
fn replay_stored(snapshot: Option<LogId>, purged: Option<LogId>) -> Result<(Vec<u64>, usize), crate::StartError> {
    let meta: Vec<_> = [(COMMITTED, id(1, 2))].into_iter().chain(purged.map(|id| (PURGED, id))).collect();
    let (directory, store) = written(&[], &meta);
    let mut batch = Batch::new();
    for index in 0..5_u8 {
        let payload = EntryPayload::Normal(crate::types::Commands(vec![Arc::from([index])]));
        batch.put(LOG, &key(index.into()), codec::encode_entry(&Entry { log_id: id(1, index.into()), payload }));
    }
    store.commit(batch).unwrap();
    let snapshots = directory.path().join("snapshots");
    if snapshot.is_some() {
        let meta = crate::types::SnapshotMeta { last_log_id: snapshot, ..Default::default() };
        crate::snapshot::SnapshotFolder::open(&snapshots).unwrap().write(meta, Box::new(Indexes::default())).unwrap();
    }
    let log = StoredLog::read(&windlass_store::StoreView::open(directory.path()).unwrap(), &snapshots)?;
    let state = Indexes::default();
    log.replay(&state)?;
    Ok((state.0.into_inner().unwrap(), log.unconfirmed_entries()))
}

#[test]
fn a_stored_log_replays_entries_beyond_the_committed_index() {
    assert_eq!(replay_stored(None, None).unwrap(), (vec![0, 1, 2, 3, 4], 2));
    assert_eq!(replay_stored(Some(id(1, 1)), Some(id(1, 0))).unwrap(), (vec![2, 3, 4], 2));
}

#[test]
fn a_stored_log_is_used_only_if_it_continues_the_snapshot() {
    assert_eq!(replay_stored(Some(id(2, 3)), None).unwrap(), (Vec::new(), 0));
    let error = replay_stored(Some(id(1, 0)), Some(id(1, 2))).unwrap_err();
    assert!(matches!(error, crate::StartError::Log(LogError::Hole { expected: 1, found: 3 })), "{error}");
}

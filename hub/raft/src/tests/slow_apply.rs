//! Tests of a follower that has not applied the committed entries yet.

use std::sync::mpsc;

use futures::FutureExt as _;
use openraft::{
    CommittedLeaderId, EntryPayload,
    raft::{AppendEntriesRequest, AppendEntriesResponse},
};

use super::*;
use crate::{
    types::{Commands, Entry, LogId, Vote},
    wire::Response,
};

const LEADER: NodeId = 2;

/// Sends the entries with these indexes, and commits all earlier ones.
async fn append(follower: RaftNode, indexes: std::ops::Range<u64>) {
    let id = |index| LogId::new(CommittedLeaderId::new(1, LEADER), index);
    // An entry of this size does not block a worker of the runtime.
    let payload = || EntryPayload::Normal(Commands(vec![vec![0; 8 << 10].into()]));
    let previous = indexes.start.checked_sub(1).map(id);
    let request = AppendEntriesRequest {
        vote: Vote::new_committed(1, LEADER),
        prev_log_id: previous,
        entries: indexes.map(|index| Entry { log_id: id(index), payload: payload() }).collect(),
        leader_commit: previous,
    };
    let response = tokio::time::timeout(PATIENCE, follower.handle_append(request)).await.unwrap();
    assert!(matches!(response, Response::Append(AppendEntriesResponse::Success)));
}

/// Blocks the state machine until the result is dropped.
fn block(history: &Arc<History>) -> mpsc::SyncSender<()> {
    let (history, (sender, receiver)) = (Arc::clone(history), mpsc::sync_channel(0));
    std::thread::spawn(move || {
        let _locked = history.0.lock().unwrap();
        while receiver.recv().is_ok() {}
    });
    sender.send(()).unwrap();
    sender
}

#[tokio::test(flavor = "multi_thread")]
async fn new_entries_are_acknowledged_after_the_backlog_and_heartbeats_before_it() {
    let directory = tempfile::tempdir().unwrap();
    let (heartbeat, election_min, election_max) = (PATIENCE * 2, PATIENCE * 6, PATIENCE * 12);
    let (follower, history) =
        start_alone(RaftConfig { heartbeat, election_min, election_max, ..config(directory.path()) }).await;
    let blocked = block(&history);
    append(follower.clone(), 0..2).await;
    let mut appending = Box::pin(append(follower.clone(), 2..3));
    assert!((&mut appending).now_or_never().is_none());
    // openraft handles requests in order, so it has now stored and answered the one above.
    append(follower.clone(), 2..2).await;
    assert!((&mut appending).now_or_never().is_none());
    drop(blocked);
    appending.await;
    assert_eq!(history.commands().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocked_state_machine_does_not_stop_replication() {
    let directory = tempfile::tempdir().unwrap();
    let (follower, history) = start_alone(config(directory.path())).await;
    let _blocked = block(&history);
    for index in 0..3 {
        append(follower.clone(), index..index + 1).await;
    }
}

//! [`StoredLog`], which reads a node's snapshot and log without starting Raft or changing a file.
//!
//! It includes the entries that the node does not know to be committed. If the other members are lost, those entries
//! can be the only copy of acknowledged writes, because a follower learns of a commit only after the client does.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use openraft::EntryPayload;
use windlass_store::StoreView;

use super::{COMMITTED, LOG, LogError, META, PURGED, index::LogIndex, key, malformed};
use crate::{
    InstallError, NodeId, Peer, Replicated, StartError, codec,
    snapshot::{SnapshotFile, SnapshotFolder},
    state_machine,
    types::{Commands, Entry, LogId, Membership, SnapshotMeta},
};

/// Everything that one node has stored: its newest snapshot and all log entries after it.
#[derive(Debug)]
pub struct StoredLog {
    snapshot: Option<(SnapshotMeta, SnapshotFile)>,
    entries: Vec<Entry>,
    committed: Option<LogId>,
}

impl StoredLog {
    /// Reads and verifies the log in `store` and the newest snapshot in the directory `snapshots`. Blocks on disk IO.
    ///
    /// # Errors
    /// Returns [`StartError`] if the log and the snapshot do not form a complete history.
    pub fn read(store: &StoreView, snapshots: &Path) -> Result<Self, StartError> {
        let (index, mut entries) = read_log(store)?;
        let snapshot = SnapshotFolder::peek_newest(snapshots)?;
        let covered = snapshot.as_ref().and_then(|(meta, _)| meta.last_log_id);
        index.check_against(covered.as_ref())?;
        if covered.is_some_and(|covered| index.is_replaced_by(&covered)) {
            entries.clear();
        }
        entries.retain(|entry| covered.is_none_or(|covered| entry.log_id.index > covered.index));
        Ok(Self { snapshot, entries, committed: index.committed })
    }

    /// Returns the voters and learners of the newest membership.
    #[must_use]
    pub fn members(&self) -> BTreeMap<NodeId, Peer> {
        let logged = self.entries.iter().rev().find_map(|entry| match &entry.payload {
            EntryPayload::Membership(membership) => Some(membership),
            EntryPayload::Blank | EntryPayload::Normal(_) => None,
        });
        let newest = logged.or_else(|| self.snapshot.as_ref().map(|(meta, _)| meta.last_membership.membership()));
        newest.into_iter().flat_map(Membership::nodes).map(|(node, peer)| (*node, peer.clone())).collect()
    }

    /// Returns the number of entries that the node does not know to be committed.
    #[must_use]
    pub fn unconfirmed_entries(&self) -> usize {
        self.entries.iter().filter(|entry| Some(entry.log_id) > self.committed).count()
    }

    /// Returns the newest command, or `None` if no command follows the snapshot.
    #[must_use]
    pub fn last_command(&self) -> Option<&[u8]> {
        self.entries.iter().rev().find_map(|entry| commands(entry).last()).map(|command| &**command)
    }

    /// Restores the snapshot into `replicated` and applies every entry after it. Blocks on disk IO.
    ///
    /// # Errors
    /// Returns [`InstallError`] if the snapshot cannot be restored.
    pub fn replay(&self, replicated: &dyn Replicated) -> Result<(), InstallError> {
        if let Some((meta, file)) = &self.snapshot {
            state_machine::load(replicated, meta, file)?;
        }
        for entry in &self.entries {
            for command in commands(entry) {
                replicated.apply(entry.log_id.index, entry.log_id.leader_id.term, command);
            }
        }
        Ok(())
    }
}

fn commands(entry: &Entry) -> &[Arc<[u8]>] {
    match &entry.payload {
        EntryPayload::Normal(Commands(commands)) => commands,
        EntryPayload::Blank | EntryPayload::Membership(_) => &[],
    }
}

/// Returns the entries that are not purged, and their index. The compaction limits bound their size.
fn read_log(store: &StoreView) -> Result<(LogIndex, Vec<Entry>), LogError> {
    let position = |name| super::decode_position(store.get(META, name)?);
    let mut index = LogIndex::new(position(PURGED)?, position(COMMITTED)?);
    let mut decoded = Vec::new();
    store.scan(LOG, key(0)..=key(u64::MAX), &mut |at, bytes| {
        let entry = codec::decode_entry(&bytes).ok().filter(|entry| key(entry.log_id.index) == at);
        decoded.push((entry, bytes.len()));
        Ok(())
    })?;
    let mut entries = Vec::with_capacity(decoded.len());
    for (entry, bytes) in decoded {
        let entry = entry.ok_or_else(|| malformed("an entry"))?;
        if !index.is_purged(entry.log_id.index) {
            index.load(entry.log_id, bytes)?;
            entries.push(entry);
        }
    }
    Ok((index, entries))
}

//! Bootstraps a single-node Raft cluster from an existing state, such as a restored backup.
//!
//! The state is written as a snapshot at index 0 of term 0, with this node as the only voter. A node that starts with
//! this snapshot and no log elects itself and continues from there.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use super::{
    replicated::SnapshotSource,
    snapshot::{SnapshotError, SnapshotFolder},
    types::{LogId, Membership, NodeId, Peer, SnapshotMeta, StoredMembership},
};

/// Writes `state` into the empty directory `snapshots` as the initial snapshot of a new single-node Raft cluster.
/// Blocks on disk IO.
///
/// # Errors
/// Returns [`SnapshotError`] if the snapshot cannot be written.
pub fn write_initial_snapshot(
    snapshots: &Path,
    node: NodeId,
    peer: Peer,
    state: Box<dyn SnapshotSource>,
) -> Result<(), SnapshotError> {
    let first = LogId::default();
    let membership = Membership::new(vec![BTreeSet::from([node])], BTreeMap::from([(node, peer)]));
    let meta = SnapshotMeta {
        last_log_id: Some(first),
        last_membership: StoredMembership::new(Some(first), membership),
        snapshot_id: format!("restored-{node}"),
    };
    SnapshotFolder::open(snapshots)?.write(meta, state).map(drop)
}

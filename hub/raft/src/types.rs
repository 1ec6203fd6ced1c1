//! The type parameters and aliases for openraft.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{runtime::PausingRuntime, snapshot::SnapshotFile};

/// The ID of a Raft member. An ID is never reused, even by the same hub after its disk was wiped.
pub type NodeId = u64;

/// The name and address of a Raft member, as stored in membership entries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// The display name. Nodes are identified by their ID, not by this name.
    pub name: String,
    /// The address at which other hubs reach this member, as `host:port` (7444/udp by default).
    pub address: String,
}

/// The payload of one log entry: a batch of concurrently proposed commands. Each entry costs an fsync on every node, so
/// batching shares that cost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Commands(pub(super) Vec<Arc<[u8]>>);

/// The encoded results of the commands in one log entry, in the same order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CommandResults(pub(super) Vec<Vec<u8>>);

openraft::declare_raft_types!(
    /// The openraft type configuration for Windlass.
    pub(super) Config:
        D = Commands,
        R = CommandResults,
        NodeId = NodeId,
        Node = Peer,
        SnapshotData = SnapshotFile,
        AsyncRuntime = PausingRuntime,
);

pub(super) type Entry = openraft::Entry<Config>;
pub(super) type LogId = openraft::LogId<NodeId>;
pub(super) type Vote = openraft::Vote<NodeId>;
pub(super) type Membership = openraft::Membership<NodeId, Peer>;
pub(super) type StoredMembership = openraft::StoredMembership<NodeId, Peer>;
pub(super) type SnapshotMeta = openraft::SnapshotMeta<NodeId, Peer>;
pub(super) type StorageError = openraft::StorageError<NodeId>;
pub(super) type StorageIoError = openraft::StorageIOError<NodeId>;
pub(super) type Raft = openraft::Raft<Config>;

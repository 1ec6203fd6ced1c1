//! The part of a node's status that changes only with an election or a membership change.
//!
//! The whole status changes with every log entry and heartbeat, so a task that waits on it never sleeps.

/// The leader of the Raft cluster, as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The node ID of the leader, as far as this node knows.
    pub leader: Option<u64>,
    pub term: u64,
    /// Whether this node is the leader.
    pub is_leader: bool,
    /// Whether this node is the leader and the only member. It then needs neither heartbeats nor elections.
    pub is_alone: bool,
    /// The error that stopped the node, if it failed.
    pub failure: Option<String>,
}

//! The Raft status that a node reports: role, log positions and membership.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use openraft::{RaftMetrics, ServerState};

use super::{
    leadership::Leadership,
    types::{NodeId, Peer},
};

/// A node's role in the Raft cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Role {
    /// Receives the log but does not vote.
    #[default]
    Learner,
    /// Votes and receives the log from the leader, or waits for a leader.
    Follower,
    /// Is requesting votes to become the leader.
    Candidate,
    /// Accepts proposals and replicates the log.
    Leader,
    /// Has stopped, on request or because of a failure.
    Stopped,
}

/// The Raft status of a node at one point in time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Status {
    pub node: NodeId,
    /// The leader, as far as this node knows.
    pub leader: Option<NodeId>,
    pub term: u64,
    /// Index of the newest entry in the log.
    pub last_log: Option<u64>,
    /// Index of the newest entry that has been applied to the state.
    pub applied: Option<u64>,
    /// Index of the last entry in the newest snapshot.
    pub snapshot: Option<u64>,
    /// Index of the newest entry that has been purged from the log.
    pub purged: Option<u64>,
    pub voters: BTreeMap<NodeId, Peer>,
    /// The voter sets that must each reach a majority. There is one set, or two during a membership change.
    pub quorums: Vec<BTreeSet<NodeId>>,
    /// Members that receive the log but do not vote.
    pub learners: BTreeMap<NodeId, Peer>,
    pub role: Role,
    /// Time since a quorum last acknowledged this node as leader. Set only on the leader.
    pub quorum_age: Option<Duration>,
    /// Index of the newest entry that each follower is known to have. Set only on the leader.
    pub replicated: BTreeMap<NodeId, Option<u64>>,
    /// The error that stopped the node, if it failed.
    pub failure: Option<String>,
}

impl Status {
    pub(super) fn leadership(&self) -> Leadership {
        let is_only_member = self.voters.keys().eq([&self.node]) && self.learners.is_empty();
        Leadership {
            leader: self.leader,
            term: self.term,
            is_leader: self.leader == Some(self.node),
            is_alone: self.role == Role::Leader && is_only_member,
            failure: self.failure.clone(),
        }
    }

    pub(super) fn of(metrics: &RaftMetrics<NodeId, Peer>) -> Self {
        let membership = metrics.membership_config.membership();
        let is_voter = |node: &NodeId| membership.voter_ids().any(|voter| voter == *node);
        let (voters, learners) =
            membership.nodes().map(|(node, peer)| (*node, peer.clone())).partition(|(node, _)| is_voter(node));
        let failure = match &metrics.running_state {
            Ok(()) | Err(openraft::error::Fatal::Stopped) => None,
            Err(error) => Some(error.to_string()),
        };
        Self {
            node: metrics.id,
            leader: metrics.current_leader,
            term: metrics.current_term,
            last_log: metrics.last_log_index,
            applied: metrics.last_applied.map(|id| id.index),
            snapshot: metrics.snapshot.map(|id| id.index),
            purged: metrics.purged.map(|id| id.index),
            voters,
            quorums: membership.get_joint_config().clone(),
            learners,
            role: match (&metrics.running_state, metrics.state) {
                (Err(_), _) | (_, ServerState::Shutdown) => Role::Stopped,
                (_, ServerState::Learner) => Role::Learner,
                (_, ServerState::Follower) => Role::Follower,
                (_, ServerState::Candidate) => Role::Candidate,
                (_, ServerState::Leader) => Role::Leader,
            },
            quorum_age: metrics.millis_since_quorum_ack.map(Duration::from_millis),
            replicated: metrics.replication.iter().flatten().map(|(node, id)| (*node, id.map(|id| id.index))).collect(),
            failure,
        }
    }
}

//! Membership changes and leadership transfer. Membership can only be changed on the leader.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use openraft::{
    ChangeMembers,
    error::{ChangeMembershipError, ClientWriteError, RaftError},
};
use tokio::time::Instant;

use super::{
    ProposeError, Role,
    node::RaftNode,
    propose::{leader_of, stop_reason},
    types::{NodeId, Peer},
};

/// An error from changing the Raft membership.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembersError {
    #[error(transparent)]
    Raft(#[from] ProposeError),
    /// openraft rejected the change because it is invalid or an earlier change is still in progress.
    #[error("{0}")]
    Refused(String),
}

impl RaftNode {
    /// Adds a node as a learner, which receives the log and snapshots but does not vote. The node must be reachable at
    /// the address in `peer`.
    pub async fn add_learner(&self, node: NodeId, peer: Peer) -> Result<(), MembersError> {
        self.change(ChangeMembers::AddNodes(BTreeMap::from([(node, peer)]))).await
    }

    /// Promotes a learner to a voter.
    pub async fn promote(&self, node: NodeId) -> Result<(), MembersError> {
        self.change(ChangeMembers::AddVoterIds(BTreeSet::from([node]))).await
    }

    /// Removes a voter or learner from the Raft cluster. A leader that removes itself keeps leading until the removal
    /// is committed.
    pub async fn remove_member(&self, node: NodeId) -> Result<(), MembersError> {
        let voter = self.status().borrow().voters.contains_key(&node);
        let nodes = BTreeSet::from([node]);
        self.change(if voter { ChangeMembers::RemoveVoters(nodes) } else { ChangeMembers::RemoveNodes(nodes) }).await
    }

    /// Changes the name and address of a member.
    pub async fn update_member(&self, node: NodeId, peer: Peer) -> Result<(), MembersError> {
        self.change(ChangeMembers::SetNodes(BTreeMap::from([(node, peer)]))).await
    }

    async fn change(&self, change: ChangeMembers<NodeId, Peer>) -> Result<(), MembersError> {
        let changed = self.raft().change_membership(change, false);
        let refused = |error: ChangeMembershipError<NodeId>| MembersError::Refused(error.to_string());
        let changed = tokio::select! {
            changed = changed => changed,
            () = self.proposal_timeout(Instant::now(), self.config().request_timeout) => return Err(ProposeError::Timeout.into()),
        };
        match changed {
            Ok(_) => Ok(()),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
                let (leader, address) = leader_of(forward);
                Err(ProposeError::NotLeader { leader, address }.into())
            }
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error))) => Err(refused(error)),
            Err(RaftError::Fatal(fatal)) => Err(ProposeError::Stopped { reason: stop_reason(&fatal) }.into()),
        }
    }

    /// Starts an election immediately. Other nodes reject it while they still receive heartbeats from a leader.
    pub async fn campaign(&self) -> Result<(), ProposeError> {
        let asked = self.raft().trigger().elect().await;
        asked.map_err(|fatal| ProposeError::Stopped { reason: stop_reason(&fatal) })
    }

    /// Tries to hand leadership to another member, and returns whether this node is no longer the leader.
    ///
    /// Pauses writes and heartbeats until the followers' leader lease has expired, then awaits `campaign`, which must
    /// make another member start an election. Writes and heartbeats resume afterwards in either case.
    ///
    /// openraft has no leadership transfer. This method takes one lease period and avoids the random election timeout.
    pub async fn yield_leadership(&self, campaign: impl Future<Output = ()> + Send) -> bool {
        let mut status = self.status();
        if status.borrow_and_update().role != Role::Leader {
            return true;
        }
        let pause = self.pause_proposals().await;
        self.raft().runtime_config().heartbeat(false);
        tokio::time::sleep(self.config().election_max + LEASE_MARGIN).await;
        campaign.await;
        let lost = status.wait_for(|status| status.role != Role::Leader);
        let yielded = tokio::time::timeout(YIELD_TIME_MAX, lost).await.is_ok_and(|outcome| outcome.is_ok());
        self.raft().runtime_config().heartbeat(true);
        drop(pause);
        yielded
    }
}

/// Extra wait after the leader lease expires, to allow for timer differences and message delay.
const LEASE_MARGIN: Duration = Duration::from_millis(20);
/// Time to wait for another member to be elected before this node resumes as leader.
const YIELD_TIME_MAX: Duration = Duration::from_secs(2);

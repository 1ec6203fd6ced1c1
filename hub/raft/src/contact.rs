//! This node's contact with a working leader, and the timeouts that depend on it.

use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

use super::{Role, node::RaftNode, propose::PROPOSAL_TIME_MAX, types::NodeId};

/// Interval at which a slow proposal checks whether the majority still responds.
const MAJORITY_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Timeout for querying openraft's state. The query returns immediately unless openraft is blocked on disk IO.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

impl RaftNode {
    /// Returns the time since the leader's last message or, on the leader, since a quorum last acknowledged it.
    /// Heartbeats normally keep this well below one second.
    ///
    /// Returns `None` if no leader is known or the query times out.
    pub async fn leader_contact(&self) -> Option<Duration> {
        let last_message_age = {
            let status = self.status();
            let status = status.borrow();
            status.leader?;
            if status.role == Role::Leader {
                return status.quorum_age;
            }
            self.raft().with_raft_state(|state| state.vote_last_modified().map(|at| at.elapsed()))
        };
        tokio::time::timeout(QUERY_TIMEOUT, last_message_age).await.ok()?.ok()?
    }

    /// Completes when a proposal that began at `start` has timed out. That is after `base` if no majority responds.
    /// Otherwise the proposal is only slow, and has up to [`PROPOSAL_TIME_MAX`].
    pub async fn proposal_timeout(&self, start: Instant, base: Duration) {
        sleep_until(start + base).await;
        while start.elapsed() < PROPOSAL_TIME_MAX && self.is_confirmed_by_peers() {
            sleep(MAJORITY_CHECK_INTERVAL).await;
        }
    }

    /// Returns whether this node has a majority that includes other nodes.
    #[must_use]
    pub fn is_confirmed_by_peers(&self) -> bool {
        self.majority_tracker().is_confirmed_by_peers(Instant::now())
    }

    /// Returns the leader if this follower has seen no commit recently, and needs other evidence of the majority.
    #[must_use]
    pub fn leader_to_query(&self) -> Option<NodeId> {
        let leader = self.status().borrow().leader.filter(|leader| *leader != self.identity().node);
        leader.filter(|_| self.majority_tracker().needs_evidence(Instant::now()))
    }

    /// Records that a quorum has confirmed the leader since `at`.
    pub fn record_leader_quorum(&self, at: Instant) {
        self.majority_tracker().record_leader_quorum(at);
    }
}

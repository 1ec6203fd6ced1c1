//! Measures the time since this node last had contact with a working leader.

use std::time::Duration;

use super::{Role, node::RaftNode};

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
}

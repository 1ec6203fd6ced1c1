//! Lets a follower distinguish a slow link from a lost majority.
//!
//! A follower normally infers the majority from new commits, which stop while a large log entry crosses a slow link.
//! It then requests a read index, which the leader returns only after a quorum has confirmed it.

use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use windlass_hub_state::{
    peer_requests::{PeerRequest, PeerResponse, send_request},
    replica::Replica,
    wake::Wakeup,
};

/// The interval between checks. It allows several requests before the majority is considered lost.
const INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for one request. A later response would be too old to be evidence.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

/// Queries the leader whenever this hub's evidence of a majority is about to expire, until shutdown.
pub async fn confirm_majority(replica: Replica, shutdown: CancellationToken) {
    let (raft, Some(peers)) = (replica.raft(), replica.peers()) else { return };
    let confirming = async {
        let mut wakeup = Wakeup::new(&replica);
        loop {
            wakeup.until(|leadership| !leadership.is_leader).await;
            wakeup.beat(INTERVAL).await;
            let Some(leader) = raft.leader_to_query() else { continue };
            let sent = Instant::now();
            let response = send_request(peers, leader, &PeerRequest::ReadIndex, REQUEST_TIMEOUT).await;
            if matches!(response, Ok(PeerResponse::Index(_))) {
                raft.record_leader_quorum(sent);
            }
        }
    };
    tokio::select! {
        () = shutdown.cancelled() => {}
        () = confirming => {}
    }
}

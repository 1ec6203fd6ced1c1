//! Postpones a follower's election while its leader's heartbeats are delayed by the link.
//!
//! A heartbeat overtakes a transfer at the sender, but not in the queue of a router. Data that keeps arriving from the
//! leader shows that the leader is alive. The follower still grants its vote to other candidates.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{
    leadership::Leadership,
    network::PeerNetwork,
    types::{NodeId, Raft},
};

/// The rate that indicates a transfer. Heartbeats, acknowledgements and keep-alive packets stay far below it.
const TRANSFER_BYTES_PER_SECOND: u128 = 16 << 10;
/// The longest time without a heartbeat that a transfer excuses. A leader that still serves manifests may be stuck.
const HEARTBEAT_DELAY_MAX: Duration = Duration::from_secs(10);
/// Time after its start in which a follower waits for its leader to connect. The leader may be trying another address.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);

/// Disables and enables this node's elections, once per `heartbeat` interval unless it is the leader.
pub(super) async fn postpone_elections(
    raft: Raft,
    network: Arc<dyn PeerNetwork>,
    mut leadership: watch::Receiver<Leadership>,
    heartbeat: Duration,
) {
    let (metrics, started) = (raft.metrics(), Instant::now());
    let transfer_bytes = TRANSFER_BYTES_PER_SECOND * heartbeat.as_millis() / 1_000;
    let mut previous: Option<(NodeId, u64)> = None;
    let mut last_transfer: Option<Instant> = None;
    loop {
        let leader = {
            let metrics = metrics.borrow();
            metrics.current_leader.filter(|leader| *leader != metrics.id)
        };
        let received = leader.and_then(|leader| Some((leader, network.received_bytes(leader)?)));
        if let (Some((earlier_leader, before)), Some((leader, now))) = (previous, received)
            && earlier_leader == leader
            && u128::from(now.saturating_sub(before)) >= transfer_bytes
        {
            last_transfer = Some(Instant::now());
        }
        previous = received;
        let is_receiving = last_transfer.is_some_and(|at| at.elapsed() < heartbeat * 3);
        let is_starting = started.elapsed() < CONNECT_TIME_MAX;
        let mut is_postponed = false;
        if received.is_some()
            && (is_receiving || is_starting)
            && let Ok(Some(heard)) = raft.with_raft_state(|state| state.vote_last_modified()).await
        {
            is_postponed = (is_receiving && heard.elapsed() < HEARTBEAT_DELAY_MAX) || (is_starting && heard <= started);
        }
        raft.runtime_config().elect(!is_postponed);
        sleep(heartbeat).await;
        if !is_postponed && leadership.wait_for(|now| !now.is_leader).await.is_err() {
            return;
        }
    }
}

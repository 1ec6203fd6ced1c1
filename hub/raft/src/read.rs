//! Confirms with a quorum that this node is still the leader, which makes a read linearizable.
//!
//! openraft's own confirmation fails whenever a round trip takes longer than one heartbeat interval. This one waits for
//! the link. Concurrent reads share their heartbeats, so each voter receives one at a time.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
};

use futures::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, Shared},
    stream::FuturesUnordered,
};
use openraft::{
    ServerState,
    raft::{AppendEntriesRequest, AppendEntriesResponse},
};
use tokio::time::Instant;

use super::{
    network::{Factory, HEARTBEAT_TIMEOUT, send_append},
    propose::{leader_hint, stop_reason},
    types::{Membership, NodeId, Peer, Raft, Vote},
};

/// An error from confirming that this node's state is current enough for a linearizable read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error("this hub is not the leader{}", leader_hint(leader.as_ref(), address.as_deref()))]
    NotLeader {
        /// The current leader, if known.
        leader: Option<NodeId>,
        /// The leader's peer address, if known.
        address: Option<String>,
    },
    /// This node believes that it is the leader, but a quorum did not confirm that.
    #[error("a quorum of hubs is not responding, so this hub's state may be stale")]
    NoQuorum,
    #[error("timed out waiting for a quorum of hubs, so this hub's state may be stale")]
    Timeout,
    #[error("this hub stopped ({0})")]
    Stopped(String),
}

/// The source of read indexes on the leader.
pub(super) struct ReadConfirmer {
    factory: Factory,
    /// The newest heartbeat to each voter.
    probes: Mutex<BTreeMap<NodeId, Probe>>,
}

/// A heartbeat that confirms the reads that began before it.
#[derive(Clone)]
struct Probe {
    vote: Vote,
    started: Instant,
    result: Shared<BoxFuture<'static, ProbeResult>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ProbeResult {
    Confirmed,
    /// The voter knows a newer vote.
    Superseded,
    Unanswered,
}

impl ReadConfirmer {
    pub(super) fn new(factory: Factory) -> Self {
        Self { factory, probes: Mutex::default() }
    }

    /// Waits until this node has applied every write that was acknowledged before the call, and returns that log index.
    pub(super) async fn read_index(&self, raft: &Raft) -> Result<u64, ReadError> {
        let state = raft.with_raft_state(|state| {
            (state.server_state, *state.vote_ref(), state.committed, Arc::clone(state.membership_state.effective()))
        });
        let (role, vote, committed, members) = state.await.map_err(|fatal| ReadError::Stopped(stop_reason(&fatal)))?;
        let (this, members) = (self.factory.node, members.membership());
        if role != ServerState::Leader || !vote.committed || vote.leader_id.node_id != this {
            let leader = Some(vote.leader_id.node_id).filter(|leader| vote.committed && *leader != this);
            let address = leader.and_then(|leader| members.get_node(&leader)).map(|peer| peer.address.clone());
            return Err(ReadError::NotLeader { leader, address });
        }
        self.confirm_with_quorum(vote, members).await?;
        // A new leader knows which entries are committed only when it has committed one of its own.
        let mut metrics = raft.metrics();
        let caught_up = metrics.wait_for(|now| {
            now.last_applied >= committed && now.last_applied.is_some_and(|applied| applied.leader_id >= vote.leader_id)
        });
        let applied = caught_up.await.map_err(|_| ReadError::Stopped("the hub is shutting down".into()))?.last_applied;
        Ok(committed.filter(|id| id.leader_id == vote.leader_id).or(applied).map_or(0, |id| id.index))
    }

    async fn confirm_with_quorum(&self, vote: Vote, members: &Membership) -> Result<(), ReadError> {
        let (this, began, quorums) = (self.factory.node, Instant::now(), members.get_joint_config());
        let mut probing = FuturesUnordered::new();
        for (node, peer) in members.nodes() {
            if *node != this && quorums.iter().any(|voters| voters.contains(node)) {
                probing.push(self.confirm_with(*node, peer, vote, began));
            }
        }
        let mut confirmed = BTreeSet::from([this]);
        while !quorums.iter().all(|voters| voters.intersection(&confirmed).count() * 2 > voters.len()) {
            match probing.next().await {
                Some((node, ProbeResult::Confirmed)) => drop(confirmed.insert(node)),
                Some((_, ProbeResult::Superseded)) => return Err(ReadError::NotLeader { leader: None, address: None }),
                Some((_, ProbeResult::Unanswered)) => {}
                None => return Err(ReadError::NoQuorum),
            }
        }
        Ok(())
    }

    /// Returns the result of a heartbeat that was sent after `began`. An earlier one proves nothing about this read.
    async fn confirm_with(&self, node: NodeId, peer: &Peer, vote: Vote, began: Instant) -> (NodeId, ProbeResult) {
        loop {
            let probe = self.probe(node, peer, vote, began);
            let result = probe.result.await;
            if probe.vote == vote && probe.started > began {
                return (node, result);
            }
        }
    }

    /// Returns the heartbeat to `node` that is in progress or that applies to the read, or else sends a new one.
    fn probe(&self, node: NodeId, peer: &Peer, vote: Vote, began: Instant) -> Probe {
        let mut probes = self.probes.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(probe) = probes.get(&node)
            && (probe.result.peek().is_none() || (probe.vote == vote && probe.started > began))
        {
            return probe.clone();
        }
        let started = Instant::now();
        let request = AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
        let (link, envelope) = self.factory.link(node, peer);
        let sending = tokio::spawn(send_append(link, envelope, request, HEARTBEAT_TIMEOUT));
        let result = sending.map(|joined| match joined {
            Ok(Ok(AppendEntriesResponse::HigherVote(_))) => ProbeResult::Superseded,
            Ok(Ok(_)) => ProbeResult::Confirmed,
            Ok(Err(_)) | Err(_) => ProbeResult::Unanswered,
        });
        let probe = Probe { vote, started, result: result.boxed().shared() };
        probes.insert(node, probe.clone());
        probe
    }
}

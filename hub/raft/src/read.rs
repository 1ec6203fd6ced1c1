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
use tokio::{sync::watch, time::Instant};

use super::{
    network::{Factory, HEARTBEAT_TIMEOUT, send_append},
    propose::{leader_hint, stop_reason},
    types::{LogId, Membership, NodeId, Peer, Raft, Vote},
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
    pub(super) factory: Factory,
    applied: watch::Receiver<Option<LogId>>,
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
    pub(super) fn new(factory: Factory, applied: watch::Receiver<Option<LogId>>) -> Self {
        Self { factory, applied, probes: Mutex::default() }
    }

    /// Returns a committed log index that covers every entry that any node had applied before the call.
    pub(super) async fn commit_index(&self, raft: &Raft) -> Result<u64, ReadError> {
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
        match committed.filter(|id| id.leader_id == vote.leader_id) {
            Some(own) => Ok(own.index),
            None => self.until_applied(|id| id.leader_id >= vote.leader_id).await,
        }
    }

    /// Waits until the last applied entry satisfies `is_reached`, and returns its index.
    pub(super) async fn until_applied(&self, is_reached: impl Fn(LogId) -> bool) -> Result<u64, ReadError> {
        let mut applied = self.applied.clone();
        let last = applied.wait_for(|last| last.is_some_and(&is_reached)).await.ok().and_then(|last| *last);
        last.map(|id| id.index).ok_or_else(|| ReadError::Stopped("the hub is shutting down".into()))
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

//! Gathers the facts about this hub and the other hubs, from which `windlass_decide::hubs::fitness` computes their problems.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures::future::join_all;
use tokio::time::Instant;
use windlass_decide::hubs::fitness::{
    FitnessReport, HandoverView, HubFacts, HubProblem, LocalFacts, LogHistory, MemberFacts, PendingUpgrade,
    RedirectedAgents, Suitability,
};
use windlass_formats::time::Millis;
use windlass_hub_core::{State, state::apart};
use windlass_raft::Majority;

use crate::{
    peer_requests::{MemberStatus, PeerRequest, PeerResponse, send_request},
    replica::{Replica, millis},
    sealing::{KeyFileProblem, Sealer},
};

/// This hub's knowledge about the fitness of all hubs. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Fitness {
    replica: Replica,
    sealer: Arc<Sealer>,
    /// Reads the uncorrected system clock, which is compared with those of the other hubs.
    system_time: fn() -> Millis,
    started: Instant,
    observations: Arc<Mutex<Observations>>,
}

#[derive(Debug, Default)]
struct Observations {
    local: LocalFacts,
    log: LogHistory,
    /// The result of the newest probe of each other hub, and the time at which that probe started.
    members: BTreeMap<u64, (Instant, MemberFacts)>,
    /// The time of the first measurement since this hub became the leader.
    leading_since: Option<Millis>,
    is_redirecting: bool,
    redirected: RedirectedAgents,
}

impl Fitness {
    /// Creates the knowledge of a hub that has measured nothing yet.
    #[must_use]
    pub fn new(replica: Replica, sealer: Arc<Sealer>, system_time: fn() -> Millis) -> Self {
        Self { replica, sealer, system_time, started: Instant::now(), observations: Arc::default() }
    }

    /// Returns the monotonic time since this hub started.
    #[must_use]
    pub fn uptime(&self) -> Millis {
        millis(self.started.elapsed())
    }

    /// Returns the current problems of all hubs, without reading a file or sending a request.
    #[must_use]
    pub fn problems(&self) -> Vec<HubProblem> {
        self.facts().problems()
    }

    /// Returns the newest facts, without reading a file or sending a request.
    #[must_use]
    pub fn facts(&self) -> HubFacts {
        let (state, raft) = (self.replica.state(), self.replica.raft());
        let (node, majority, applied) = (raft.identity().node, raft.majority(), self.applied());
        let can_serve = majority == Majority::Confirmed && self.sealer.key_id().is_ok();
        let key_files = self.key_files(&state, node);
        let is_leader = self.replica.is_leader();
        let voters = raft.status().borrow().voters.keys().copied().collect();
        let observations = self.observations();
        let led_for = observations.leading_since.map(|since| self.uptime().since(since)).unwrap_or_default();
        let member = |(node, _)| Some((node, observations.members.get(&node)?.1.clone()));
        HubFacts {
            node,
            local: observations.local.clone(),
            has_lost_majority: majority == Majority::Lost,
            can_serve,
            lag: observations.log.lag(self.uptime(), applied),
            key_files,
            members: state.hubs().filter_map(member).collect(),
            upgrade: PendingUpgrade::of(&state, voters, is_leader.then_some(led_for)),
        }
    }

    /// Returns the inputs of the decision to hand over.
    #[must_use]
    pub fn handover_view(&self) -> HandoverView {
        let (facts, voters) = (self.facts(), self.replica.raft().status().borrow().voters.clone());
        HandoverView {
            own: facts.report().suitability,
            is_leader: self.replica.is_leader(),
            voters: facts.suitabilities().filter(|(node, _)| voters.contains_key(node)).collect(),
        }
    }

    /// Returns a fit voter if another one is unfit. Otherwise any voter may succeed a leader that stops.
    #[must_use]
    pub fn preferred_successor(&self) -> Option<u64> {
        let voters = self.handover_view().voters;
        let find = |wanted| voters.iter().find(|(_, suitability)| **suitability == wanted).map(|(node, _)| *node);
        find(Suitability::Unfit).and_then(|_| find(Suitability::Fit))
    }

    /// Stores a new measurement of this hub.
    pub fn record(&self, local: LocalFacts) {
        let (applied, is_leader) = (self.applied(), self.replica.is_leader());
        let mut observations = self.observations();
        observations.local = local;
        observations.leading_since = is_leader.then(|| observations.leading_since.unwrap_or_else(|| self.uptime()));
        observations.log.record(self.uptime(), applied);
    }

    /// Returns the response to [`PeerRequest::Fitness`].
    #[must_use]
    pub fn respond(&self) -> PeerResponse {
        match serde_json::to_string(&self.facts().report()) {
            Ok(report) => PeerResponse::Fitness { clock: (self.system_time)(), report },
            Err(error) => PeerResponse::Failed(error.to_string()),
        }
    }

    /// Queries all other hubs, and returns the status of each one that responds within `limit`.
    pub async fn probe_members(&self, limit: Duration) -> BTreeMap<u64, MemberStatus> {
        let this = self.replica.raft().identity().node;
        let mut others: Vec<u64> = self.replica.state().hubs().map(|(node, _)| node).collect();
        // A removed hub stays in Raft's configuration for a moment, and is listed until then.
        let raft = self.replica.raft().status().borrow().clone();
        others.extend(raft.voters.keys().chain(raft.learners.keys()));
        others.sort_unstable();
        others.dedup();
        others.retain(|node| *node != this);
        self.observations().members.retain(|node, _| others.contains(node));
        let probes = others.into_iter().map(|node| async move { Some((node, self.probe(node, limit).await?)) });
        join_all(probes).await.into_iter().flatten().collect()
    }

    /// Sets whether this hub redirects agents, and forgets the agents that it has redirected successfully.
    pub fn set_redirecting(&self, is_redirecting: bool) {
        let (state, this) = (self.replica.state(), self.replica.raft().identity().node);
        let mut observations = self.observations();
        observations.is_redirecting = is_redirecting;
        observations.redirected.forget(|cluster| {
            state.cluster(cluster).is_none_or(|record| record.session.is_some_and(|node| node != this))
        });
    }

    /// Returns whether the agent of the Cluster with this UID must try another hub.
    #[must_use]
    pub fn redirects(&self, cluster: &str) -> bool {
        let mut observations = self.observations();
        observations.is_redirecting && observations.redirected.refuse(self.uptime(), cluster)
    }

    async fn probe(&self, node: u64, limit: Duration) -> Option<MemberStatus> {
        let (started, at) = (Instant::now(), self.uptime());
        let response = self.query(node, limit).await;
        let mut observations = self.observations();
        let (status, facts) = match response {
            None => (None, MemberFacts::Unreachable),
            Some((status, clock_difference, report)) => {
                let applied = status.applied.unwrap_or_default();
                observations.log.record(self.uptime(), applied);
                let lag = observations.log.lag(at, applied);
                (Some(status), MemberFacts::Reachable { lag, clock_difference, report })
            }
        };
        if observations.members.get(&node).is_none_or(|(newest, _)| *newest <= started) {
            observations.members.insert(node, (started, facts));
        }
        status
    }

    /// Returns a hub's status, with the difference of its clock and its report.
    async fn query(&self, node: u64, limit: Duration) -> Option<(MemberStatus, Millis, FitnessReport)> {
        let peers = self.replica.peers()?;
        let (status, fitness) = tokio::join!(
            send_request(peers, node, &PeerRequest::Status, limit),
            send_request(peers, node, &PeerRequest::Fitness, limit),
        );
        let Ok(PeerResponse::Status(status)) = status else { return None };
        let Ok(PeerResponse::Fitness { clock, report }) = fitness else { return None };
        Some((status, apart(clock, (self.system_time)()), serde_json::from_str(&report).ok()?))
    }

    /// Returns the problems with operator key files, from this hub's file as last read and the keys that the other hubs
    /// have stored in the state.
    fn key_files(&self, state: &State, this: u64) -> Vec<(u64, String)> {
        let sealing = state.group_key().map(|key| key.id).or_else(|| self.sealer.key_id().ok());
        let Some(sealing) = sealing else { return Vec::new() };
        let own = self.sealer.file_problem(sealing).map(|problem| (this, problem));
        let others = state
            .hubs()
            .filter(|(node, _)| *node != this)
            .filter_map(|(node, _)| Some((node, KeyFileProblem::find(&state.held_keys(node)?.held, sealing)?)));
        own.into_iter().chain(others).map(|(node, problem)| (node, problem.to_string())).collect()
    }

    fn applied(&self) -> u64 {
        self.replica.raft().status().borrow().applied.unwrap_or_default()
    }

    fn observations(&self) -> MutexGuard<'_, Observations> {
        self.observations.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

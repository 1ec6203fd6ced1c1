//! The gateway's periodic checks: contact with the leader, stale sessions, and the balance of agents across hubs.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::Ordering,
    time::Duration,
};

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use windlass_decide::hubs::fitness::Suitability;
use windlass_hub_state::wake::Wakeup;
use windlass_protocol::message::GoAway;

use super::{
    Gateway, SessionCommand,
    balance::Balance,
    contact::{ContactChange, LeaderContact},
    review::{SessionMismatches, stale_of_others},
};

/// The interval at which the gateway checks its contact with the Raft leader.
const CONTACT_INTERVAL: Duration = Duration::from_millis(250);
/// The same interval on a hub that has no peers, and can therefore lose only its operator key.
const ALONE_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which open sessions are compared with the state. A difference is repaired after two consecutive
/// checks.
const REVIEW: Duration = Duration::from_secs(5);
/// How long a follower can make no replication progress before the leader ends its sessions. Its agents have left long
/// before that.
const FOLLOWER_LOST: Duration = Duration::from_secs(30);

/// The state that the gateway's periodic checks keep between runs.
struct PeriodicChecks {
    gateway: Gateway,
    contact: LeaderContact,
    suspects: SessionMismatches,
    balance: Balance,
    followers: BTreeMap<u64, (Option<u64>, Instant)>,
}

pub(super) async fn run(gateway: Gateway, stop: CancellationToken) {
    let now = Instant::now();
    let mut watch = PeriodicChecks {
        gateway,
        contact: LeaderContact::new(now),
        suspects: SessionMismatches::default(),
        balance: Balance::default(),
        followers: BTreeMap::new(),
    };
    let (mut wakeup, leadership) = (Wakeup::new(&watch.gateway.replica), watch.gateway.replica.raft().leadership());
    // Delay the first checks, so that a starting hub can catch up and its agents can reconnect.
    let (mut review, mut balance) = (now + REVIEW, now + Duration::from_secs(1));
    loop {
        let is_alone = leadership.borrow().is_alone;
        let period = if is_alone && !watch.gateway.is_cut_off() { ALONE_INTERVAL } else { CONTACT_INTERVAL };
        if stop.run_until_cancelled(wakeup.pause(period)).await.is_none() {
            return;
        }
        watch.contact().await;
        if Instant::now() >= balance {
            balance = Instant::now() + Duration::from_secs(1);
            watch.balance();
        }
        if Instant::now() >= review {
            watch.review().await;
            watch.followers().await;
            review = Instant::now() + REVIEW;
        }
    }
}

impl PeriodicChecks {
    async fn contact(&mut self) {
        // A hub without the current operator key cannot decrypt manifests, so treat it as having no leader.
        let age = self.gateway.replica.raft().leader_contact().await.filter(|_| self.gateway.bundles.has_current_key());
        match self.contact.update(Instant::now(), age) {
            None => {}
            Some(ContactChange::Found) => {
                tracing::info!("this hub has regained contact with the leader and accepts agents again");
                self.gateway.cut_off.store(false, Ordering::Relaxed);
            }
            Some(ContactChange::Lost) => {
                self.gateway.cut_off.store(true, Ordering::Relaxed);
                let sessions = self.gateway.registry.leave(GoAway::NoQuorum, None);
                tracing::warn!(
                    sessions,
                    "this hub has lost contact with the leader or lacks the current encryption key (operator \
                         key); moving its agents to other hubs"
                );
            }
        }
    }

    fn balance(&mut self) {
        if self.gateway.is_cut_off() {
            return;
        }
        let state = self.gateway.replica.state();
        // An unfit hub refuses agents, so the other hubs would keep exchanging theirs to make up for it.
        let view = self.gateway.fitness.handover_view();
        let mut sessions: BTreeMap<u64, usize> =
            state.hubs().map(|(node, _)| (node, state.session_count(node))).collect();
        sessions.retain(|node, _| view.voters.get(node) != Some(&Suitability::Unfit));
        if sessions.len() < 2 {
            return;
        }
        let leaving = self.balance.agents_to_move(Instant::now(), self.gateway.node, &sessions);
        if leaving > 0 {
            let total: usize = sessions.values().sum();
            tracing::debug!(leaving, total, "moving agents to other hubs to balance the load");
            self.gateway.registry.leave(GoAway::Rebalance, Some(leaving));
        }
    }

    async fn review(&mut self) {
        let suspects = {
            let state = self.gateway.replica.state();
            SessionMismatches::find(&state, self.gateway.node, &self.gateway.registry.admitted_sessions())
        };
        let (changes, unknown) = suspects.confirmed(&self.suspects);
        self.suspects = suspects;
        for cluster in unknown {
            let reason = "the replicated state does not record this session for this hub".to_owned();
            self.gateway.registry.send(&cluster, &SessionCommand::Disconnect { keep_serial: None, reason });
        }
        if !changes.is_empty() {
            tracing::info!(
                sessions = changes.len(),
                "marking agents as disconnected because their sessions on this hub no longer exist"
            );
            if let Err(error) = self.gateway.outbox.ended(self.gateway.node, changes).await {
                tracing::debug!(%error, "failed to mark agents as disconnected after their sessions ended; retrying later");
            }
        }
    }

    /// On the leader, records the agents of unreachable follower hubs as disconnected.
    async fn followers(&mut self) {
        if !self.gateway.replica.is_leader() {
            self.followers.clear();
            return;
        }
        let status = self.gateway.replica.raft().status().borrow().clone();
        let now = Instant::now();
        let mut gone = BTreeSet::new();
        for (node, matched) in status.replicated.iter().filter(|(node, _)| **node != status.node) {
            let (known, since) = self.followers.entry(*node).or_insert((*matched, now));
            if *known != *matched || *matched >= status.last_log {
                (*known, *since) = (*matched, now);
            } else if now.saturating_duration_since(*since) >= FOLLOWER_LOST {
                gone.insert(*node);
            }
        }
        let stale = stale_of_others(&self.gateway.replica.state(), &gone);
        for (node, changes) in stale {
            tracing::info!(
                node,
                sessions = changes.len(),
                "marking agents as disconnected because their hub is unreachable"
            );
            if let Err(error) = self.gateway.outbox.ended(node, changes).await {
                tracing::debug!(%error, "failed to mark the agents of an unreachable hub as disconnected; retrying later");
            }
        }
    }
}

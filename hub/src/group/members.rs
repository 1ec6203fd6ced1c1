//! Reconciles Raft's membership with the hubs in the replicated state, on the leader.
//!
//! New hubs become learners, learners that have caught up become voters, and removed hubs leave. The state version is
//! raised once every hub supports it. Changes are made one at a time from the current state, so a new leader can
//! continue after an interruption.

use std::{collections::BTreeSet, time::Duration};

use tokio_util::sync::CancellationToken;
use windlass_hub_core::{Command, State, state::HubRecord};
use windlass_hub_state::{
    blobs::Bundles,
    membership::{LAG_MAX, status_of},
    replica::Replica,
    wake::{Input, Wakeup},
};
use windlass_raft::{Peer, Status};

/// The shortest interval between two checks, and the interval at which a learner's progress is checked.
const PERIOD: Duration = Duration::from_millis(250);

/// One change that brings Raft's membership or the state version in line with the hubs in the state.
#[derive(Debug, Clone, PartialEq, Eq)]
enum MembershipChange {
    /// Raise the state version, because all hubs support it.
    Raise(u32),
    /// Remove a deleted hub from Raft.
    Expel(u64),
    /// Add a newly admitted hub as a Raft learner.
    Learn(u64, Peer),
    /// Update the name or address of a Raft member.
    Relocate(u64, Peer),
    /// Promote a learner to voter, provided that it has all log entries and blobs.
    Promote(u64),
}

impl std::fmt::Display for MembershipChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Raise(version) => write!(f, "raise the version of the hubs' replicated state to {version}"),
            Self::Expel(node) => write!(f, "remove hub {node}"),
            Self::Learn(node, peer) => write!(f, "add hub {node} at {} as a non-voting Raft learner", peer.address),
            Self::Relocate(node, peer) => write!(f, "update hub {node} to {} at {}", peer.name, peer.address),
            Self::Promote(node) => write!(f, "promote hub {node} to voter"),
        }
    }
}

/// Reconciles Raft's membership whenever this hub is the leader, until shutdown.
pub async fn follow(replica: Replica, bundles: Bundles, shutdown: CancellationToken) {
    let mut wakeup = Wakeup::new(&replica);
    let passes = async {
        loop {
            wakeup.until(|leadership| leadership.is_leader).await;
            let is_settled = reconcile(&replica, &bundles).await;
            let earliest = wakeup.next_beat(PERIOD);
            wakeup.wait(Input::Changes, (!is_settled).then_some(earliest)).await;
            tokio::time::sleep_until(earliest).await;
        }
    };
    shutdown.run_until_cancelled(passes).await;
}

/// Makes all changes that are possible now. Returns whether the next one needs a change of the state or the leadership.
/// The progress of a learner is neither.
async fn reconcile(replica: &Replica, bundles: &Bundles) -> bool {
    while replica.is_leader() {
        let (state, status) = (replica.state(), replica.raft().status().borrow().clone());
        let Some(step) = next_step(&state, &status) else { return status.learners.is_empty() };
        if let Err(reason) = take(replica, bundles, step.clone(), &status).await {
            tracing::debug!(%step, reason, "postponed a change to the hub cluster's membership or data format version");
            return false;
        }
        tracing::info!(%step, "changed the hub cluster's membership or data format version");
    }
    true
}

fn next_step(state: &State, status: &Status) -> Option<MembershipChange> {
    if let Some(version) = state.next_version() {
        return Some(MembershipChange::Raise(version));
    }
    let members: BTreeSet<u64> = status.voters.keys().chain(status.learners.keys()).copied().collect();
    // A leader that is being removed removes the other deleted hubs before itself.
    let removed = |node: &u64| state.hub(*node).is_some_and(|hub| hub.removed);
    let mut leaving: Vec<u64> = members.iter().copied().filter(removed).collect();
    leaving.sort_by_key(|node| *node == status.node);
    if let Some(node) = leaving.first() {
        return Some(MembershipChange::Expel(*node));
    }
    for (node, hub) in state.hubs() {
        let peer = peer(hub);
        match status.voters.get(&node).or_else(|| status.learners.get(&node)) {
            None => return Some(MembershipChange::Learn(node, peer)),
            Some(known) if *known != peer => return Some(MembershipChange::Relocate(node, peer)),
            Some(_) => {}
        }
    }
    let newest = status.last_log.unwrap_or_default();
    let close =
        |node: &&u64| status.replicated.get(*node).copied().flatten().is_some_and(|index| index + LAG_MAX >= newest);
    status.learners.keys().find(close).copied().map(MembershipChange::Promote)
}

fn peer(hub: &HubRecord) -> Peer {
    Peer { name: hub.name.clone(), address: hub.address.clone() }
}

async fn take(replica: &Replica, bundles: &Bundles, step: MembershipChange, status: &Status) -> Result<(), String> {
    let raft = replica.raft();
    let changed = match step {
        MembershipChange::Raise(version) => {
            let raised = replica.propose("hub", "members", Vec::new(), Command::RaiseVersion { version }).await;
            return raised.map(drop).map_err(|error| error.to_string());
        }
        MembershipChange::Expel(node) => raft.remove_member(node).await,
        MembershipChange::Learn(node, peer) => raft.add_learner(node, peer).await,
        MembershipChange::Relocate(node, peer) => raft.update_member(node, peer).await,
        MembershipChange::Promote(node) => {
            let learner = status_of(replica, node).await.ok_or("the joining hub (a Raft learner) did not respond")?;
            if learner.applied < status.applied.map(|index| index.saturating_sub(LAG_MAX)) {
                return Err("the joining hub (a Raft learner) has not applied enough of the log yet".to_owned());
            }
            let blobs = bundles.completeness_of(node).await.map_err(|error| error.to_string())?;
            if blobs.missing > 0 {
                return Err(format!("the joining hub (a Raft learner) is still missing {} manifests", blobs.missing));
            }
            raft.promote(node).await
        }
    };
    changed.map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn status(voters: &[u64], learners: &[u64], replicated: &[(u64, u64)]) -> Status {
        let peers = |nodes: &[u64]| -> BTreeMap<u64, Peer> {
            nodes.iter().map(|node| (*node, Peer { name: String::new(), address: format!("a:{node}") })).collect()
        };
        Status {
            node: 1,
            last_log: Some(1_000),
            voters: peers(voters),
            learners: peers(learners),
            replicated: replicated.iter().map(|(node, index)| (*node, Some(*index))).collect(),
            ..Status::default()
        }
    }

    fn check(hubs: &[(u64, bool)], status: &Status, expect: Option<MembershipChange>) {
        let mut state = super::super::tests::state_of(hubs);
        assert_eq!(next_step(&state, status), expect, "{hubs:?} {status:?}");
        state = State::default();
        assert_eq!(
            next_step(&state, status),
            state.next_version().map(MembershipChange::Raise),
            "an empty state comes first"
        );
    }

    #[test]
    fn members_follow_the_hubs_one_step_at_a_time() {
        let all = [(1, false), (2, false), (3, false)];
        let peer = |node: u64| Peer { name: String::new(), address: format!("a:{node}") };
        check(&all, &status(&[1], &[], &[]), Some(MembershipChange::Learn(2, peer(2))));
        check(&all, &status(&[1], &[2], &[(2, 10)]), Some(MembershipChange::Learn(3, peer(3))));
        check(&all, &status(&[1], &[2, 3], &[(2, 10), (3, 950)]), Some(MembershipChange::Promote(3)));
        check(&all, &status(&[1], &[2, 3], &[(2, 10), (3, 10)]), None);
        check(&all, &status(&[1, 2, 3], &[], &[]), None);
        let gone = [(1, true), (2, false), (3, true)];
        check(&gone, &status(&[1, 2, 3], &[], &[]), Some(MembershipChange::Expel(3)));
        check(&gone, &status(&[1, 2], &[], &[]), Some(MembershipChange::Expel(1)));
        let mut moved = status(&[1, 2, 3], &[], &[]);
        moved.voters.insert(2, Peer { name: String::new(), address: "elsewhere:1".to_owned() });
        check(&all, &moved, Some(MembershipChange::Relocate(2, peer(2))));
    }
}

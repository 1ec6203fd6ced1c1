//! Whether a majority of the voters has recently confirmed this node's view of the log.
//!
//! Knowing a leader is no evidence: a leader that has lost its majority keeps its role, and keeps sending heartbeats to the followers
//! that remain. The evidence is an acknowledgement by a quorum (on the leader) or a newly committed entry (on other nodes). The leader
//! commits an entry every two seconds even when it is idle. While a large entry delays the commits, a follower queries the leader.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::Instant;

use super::{Role, Status};

/// Time without a quorum acknowledgement or a new commit after which the majority is considered lost. It covers the
/// leader's idle commit interval plus an election.
const LOST_AFTER: Duration = Duration::from_secs(6);
/// Time without evidence after which a follower queries the leader. It is just above the idle commit interval.
const QUERY_AFTER: Duration = Duration::from_millis(2_500);
/// The longest time for which the leader's responses replace commits. One transfer takes less, so the follower is stuck.
const QUERY_TIME_MAX: Duration = Duration::from_secs(120);

/// This node's view of whether a majority of the Raft voters is reachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Majority {
    /// A majority has responded recently.
    Confirmed,
    /// The node has just started and has not seen a majority yet.
    Pending,
    /// The node has not seen a majority for several seconds.
    Lost,
}

/// Tracks when this node last saw evidence of a majority: a quorum acknowledgement or a newly committed entry.
#[derive(Debug)]
pub(super) struct MajorityTracker {
    started: Instant,
    confirmed: Option<Instant>,
    /// The last time at which the leader was known to have a quorum, according to the leader.
    leader_quorum: Option<Instant>,
    applied: Option<u64>,
    /// This node is the only voter, and therefore always its own majority.
    is_alone: bool,
}

impl MajorityTracker {
    pub(super) const fn new(now: Instant) -> Self {
        Self { started: now, confirmed: None, leader_quorum: None, applied: None, is_alone: false }
    }

    pub(super) fn observe(&mut self, now: Instant, status: &Status) {
        let before = std::mem::replace(&mut self.applied, status.applied);
        let evidence = match status.role {
            Role::Leader => status.quorum_age.and_then(|age| now.checked_sub(age)),
            // The first index comes from this node's own disk.
            Role::Follower | Role::Learner => (before.is_some() && status.applied > before).then_some(now),
            Role::Candidate | Role::Stopped => None,
        };
        let was_alone = self.is_alone.then_some(now);
        self.confirmed = self.confirmed.max(evidence).max(was_alone);
        self.is_alone = status.role == Role::Leader && status.quorums == [BTreeSet::from([status.node])];
    }

    pub(super) fn record_leader_quorum(&mut self, at: Instant) {
        if self.may_query(at) {
            self.leader_quorum = self.leader_quorum.max(Some(at));
        }
    }

    pub(super) fn needs_evidence(&self, now: Instant) -> bool {
        self.may_query(now) && self.evidence_age(now) >= QUERY_AFTER
    }

    /// Returns whether the leader's response is evidence. It is not for a node that has applied nothing since its start.
    fn may_query(&self, now: Instant) -> bool {
        self.confirmed.is_some_and(|at| now.saturating_duration_since(at) < QUERY_TIME_MAX)
    }

    fn evidence_age(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.confirmed.max(self.leader_quorum).unwrap_or(self.started))
    }

    pub(super) fn is_confirmed_by_peers(&self, now: Instant) -> bool {
        !self.is_alone && self.majority(now) == Majority::Confirmed
    }

    pub(super) fn majority(&self, now: Instant) -> Majority {
        if self.is_alone {
            Majority::Confirmed
        } else if self.evidence_age(now) >= LOST_AFTER {
            Majority::Lost
        } else if self.confirmed.is_some() {
            Majority::Confirmed
        } else {
            Majority::Pending
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds one status for each second, and returns the first letter of the result after each.
    fn results(voters: u64, role: Role, seconds: impl Iterator<Item = (u64, Option<u64>)>) -> String {
        let start = Instant::now();
        let mut tracker = MajorityTracker::new(start);
        let result = |(second, (applied, age)): (u64, (u64, Option<u64>))| {
            let status = Status {
                node: 1,
                leader: Some(if role == Role::Leader { 1 } else { 2 }),
                role,
                applied: Some(applied),
                quorums: vec![(1..=voters).collect()],
                quorum_age: age.map(Duration::from_secs),
                ..Status::default()
            };
            let now = start + Duration::from_secs(second);
            tracker.observe(now, &status);
            format!("{:?}", tracker.majority(now)).remove(0)
        };
        (0..).zip(seconds).map(result).collect()
    }

    #[test]
    fn a_leader_depends_on_the_acknowledgements_of_its_quorum() {
        let ages = [0, 1, 2, 3, 4, 5, 6, 7, 0];
        assert_eq!(results(3, Role::Leader, ages.into_iter().map(|age| (9, Some(age)))), "CCCCCCLLC");
        assert_eq!(results(3, Role::Leader, (0..8).map(|_| (9, None))), "PPPPPPLL", "restarted without its followers");
        assert_eq!(results(1, Role::Leader, (0..8).map(|_| (9, None))), "CCCCCCCC", "the only voter");
    }

    #[test]
    fn a_follower_depends_on_commits_and_not_on_knowing_a_leader() {
        let applied = [4, 4, 5, 5, 5, 5, 5, 5, 5, 5, 6];
        assert_eq!(results(5, Role::Follower, applied.into_iter().map(|index| (index, None))), "PPCCCCCCLLC");
    }

    #[test]
    fn the_leaders_quorum_replaces_commits_for_a_limited_time() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let mut tracker = MajorityTracker::new(start);
        tracker.record_leader_quorum(at(1));
        assert_eq!(tracker.majority(at(1)), Majority::Pending, "the follower has not applied anything yet");
        for applied in [4, 5] {
            tracker.observe(at(2), &Status { role: Role::Follower, applied: Some(applied), ..Status::default() });
        }
        assert!(!tracker.needs_evidence(at(4)) && tracker.needs_evidence(at(5)));
        for (second, expected) in [(20, Majority::Confirmed), (121, Majority::Confirmed), (130, Majority::Lost)] {
            tracker.record_leader_quorum(at(second));
            assert_eq!(tracker.majority(at(second + 1)), expected, "after {second} s");
            assert_eq!(tracker.majority(at(second + 6)), Majority::Lost);
        }
    }
}

//! The behaviour of an upgraded hub while the replicated state has an earlier version.
//!
//! Such a hub plans nothing. As the leader, it therefore transfers its leadership to a hub that is not upgraded yet.

use std::collections::{BTreeMap, BTreeSet};

use windlass_formats::time::Millis;
use windlass_hub_core::{STATE_VERSION, State};

use super::{HubFacts, MemberFacts, Problem, Suitability, handover::LeadershipTransfers};

/// How long a hub does not get back the leadership that it had. A hub that stops transfers its leadership first, and then
/// still responds as a fit hub for several seconds.
const STOP_TIME: Millis = Millis::from_secs(15);
/// How long a leader may try to transfer its leadership before the pause is a problem. It allows for two attempts.
const TRANSFER_TIME_MAX: Millis = Millis::from_secs(40);

/// The facts about an upgrade that has not raised the state version yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingUpgrade {
    /// Whether the state is too old to be served.
    pub needs_migration: bool,
    /// The name of each hub that has not announced this hub's state version.
    pub older_hubs: BTreeMap<u64, String>,
    pub voters: BTreeSet<u64>,
    /// How long this hub has been the leader, or `None` if it is not.
    pub led_for: Option<Millis>,
}

impl PendingUpgrade {
    /// Returns the facts, or `None` if the upgrade has finished.
    #[must_use]
    pub fn of(state: &State, voters: BTreeSet<u64>, led_for: Option<Millis>) -> Option<Self> {
        if state.is_upgraded() {
            return None;
        }
        let older_hubs = state.older_hubs().map(|(node, hub)| (node, hub.name.clone())).collect();
        Some(Self { needs_migration: !state.can_serve(), older_hubs, voters, led_for })
    }
}

impl HubFacts {
    /// Returns the fit voters that are not upgraded, and so can plan at the current state version.
    #[must_use]
    pub fn older_successors(&self) -> Vec<u64> {
        let Some(upgrade) = &self.upgrade else { return Vec::new() };
        let can_lead = |(node, suitability): &(u64, Suitability)| {
            *suitability == Suitability::Fit && upgrade.voters.contains(node) && !self.runs_this_version(*node)
        };
        self.suitabilities().filter(can_lead).map(|(node, _)| node).collect()
    }

    /// Returns the problem of an upgrade that stops this hub from serving, or the hub cluster from planning.
    pub(super) fn upgrade_problem(&self) -> Option<Problem> {
        let upgrade = self.upgrade.as_ref()?;
        let awaited = upgrade.older_hubs.iter().filter(|(node, _)| !self.runs_this_version(**node));
        let hubs: Vec<String> = awaited.map(|(node, name)| format!("hub {node} ({name})")).collect();
        if hubs.is_empty() {
            return None;
        }
        if upgrade.needs_migration {
            return Some(Problem::MigrationPending { hubs });
        }
        let is_transferring = upgrade.led_for? < TRANSFER_TIME_MAX && !self.older_successors().is_empty();
        (!is_transferring).then_some(Problem::PlanningPaused { hubs })
    }

    /// Returns whether a hub is known to be upgraded. Its announcement follows shortly after its start.
    fn runs_this_version(&self, node: u64) -> bool {
        match self.members.get(&node) {
            Some(MemberFacts::Reachable { report, .. }) => report.state_version >= STATE_VERSION,
            Some(MemberFacts::Unreachable) | None => node == self.node,
        }
    }
}

/// One hub's memory of its transfers of the leadership to hubs that are not upgraded.
///
/// Invariant: the leadership does not alternate with the hand-over of an unfit hub. A successor must be fit, and must not
/// have been the leader recently.
#[derive(Debug, Default)]
pub struct UpgradeHandover {
    /// The time at which each other hub was last known as the leader.
    last_led: BTreeMap<u64, Millis>,
    transfers: LeadershipTransfers,
}

impl UpgradeHandover {
    /// Returns the hub to which the leadership must be transferred now. Call it about once per second.
    pub fn decide(&mut self, now: Millis, facts: &HubFacts, leader: Option<u64>) -> Option<u64> {
        self.last_led.extend(leader.filter(|node| *node != facts.node).map(|node| (node, now)));
        self.last_led.retain(|_, at| now.since(*at) < STOP_TIME);
        let mut targets = facts.older_successors();
        targets.retain(|node| !self.last_led.contains_key(node));
        // The hubs are restarted in quick succession, and each restart can return the leadership.
        self.transfers.choose_successor(now, leader == Some(facts.node), &targets, Millis(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hubs::fitness::{FitnessReport, ProblemReason};

    /// The report of a hub of 0.4.0.
    fn older(suitability: &str) -> MemberFacts {
        let sent = format!(r#"{{"problems": [], "suitability": "{suitability}"}}"#);
        reachable(serde_json::from_str(&sent).unwrap())
    }

    fn upgraded() -> MemberFacts {
        reachable(HubFacts { can_serve: true, ..HubFacts::default() }.report())
    }

    fn reachable(report: FitnessReport) -> MemberFacts {
        MemberFacts::Reachable { lag: None, clock_difference: Millis(0), report }
    }

    /// Returns the facts of hub 1, which has just become the leader. No hub has announced its upgrade.
    fn leading(second: MemberFacts, third: MemberFacts) -> HubFacts {
        let older_hubs = [1, 2, 3].map(|node| (node, format!("h{node}"))).into();
        let upgrade =
            PendingUpgrade { needs_migration: false, older_hubs, voters: [1, 2, 3].into(), led_for: Some(Millis(0)) };
        HubFacts { node: 1, members: [(2, second), (3, third)].into(), upgrade: Some(upgrade), ..HubFacts::default() }
    }

    fn edited(mut facts: HubFacts, edit: impl FnOnce(&mut PendingUpgrade)) -> HubFacts {
        edit(facts.upgrade.as_mut().unwrap());
        facts
    }

    fn message(facts: &HubFacts) -> Option<String> {
        facts.problems().into_iter().find(|it| it.reason == ProblemReason::UpgradePending).map(|it| it.message)
    }

    #[test]
    fn only_a_fit_voter_that_is_not_upgraded_gets_the_leadership() {
        let successor = |facts: &HubFacts| UpgradeHandover::default().decide(Millis(0), facts, Some(1));
        assert_eq!(successor(&leading(upgraded(), older("Fit"))), Some(3));
        for third in [upgraded(), older("Unfit"), older("Unknown"), MemberFacts::Unreachable] {
            assert_eq!(successor(&leading(upgraded(), third)), None);
        }
        assert_eq!(successor(&edited(leading(upgraded(), older("Fit")), |it| it.voters = [1, 2].into())), None);
        assert_eq!(successor(&HubFacts { upgrade: None, ..leading(upgraded(), older("Fit")) }), None);
    }

    #[test]
    fn the_previous_leader_is_skipped_while_it_may_be_stopping() {
        let (mut handover, facts) = (UpgradeHandover::default(), leading(older("Fit"), older("Fit")));
        let mut decide = |second, leader| handover.decide(Millis::from_secs(second), &facts, Some(leader));
        assert_eq!([decide(0, 2), decide(1, 1), decide(2, 3)], [None, Some(3), None]);
        assert_eq!([decide(3, 1), decide(14, 1), decide(15, 1)], [None, None, Some(2)]);
    }

    #[test]
    fn a_failed_transfer_is_repeated_with_growing_delays() {
        let (mut handover, facts) = (UpgradeHandover::default(), leading(upgraded(), older("Fit")));
        let is_attempt = |second: &u64| handover.decide(Millis::from_secs(*second), &facts, Some(1)).is_some();
        assert_eq!((0..200).filter(is_attempt).collect::<Vec<_>>(), [0, 15, 45, 105]);
    }

    #[test]
    fn the_pause_is_a_problem_only_while_an_upgraded_hub_must_stay_the_leader() {
        let lost = leading(upgraded(), MemberFacts::Unreachable);
        let text = message(&lost).unwrap();
        assert!(text.contains("waits for hub 3 (h3).") && text.contains("`windlass hub remove`"), "{text}");
        assert!(message(&leading(upgraded(), older("Unfit"))).is_some());
        assert_eq!(message(&edited(lost, |it| it.led_for = None)), None);
        assert_eq!(message(&leading(upgraded(), upgraded())), None, "the raise is about to follow");

        let transferring = leading(MemberFacts::Unreachable, older("Fit"));
        assert_eq!(message(&transferring), None);
        let text = message(&edited(transferring, |it| it.led_for = Some(TRANSFER_TIME_MAX))).unwrap();
        assert!(text.contains("hub 2 (h2), hub 3 (h3)"), "{text}");
    }

    #[test]
    fn a_follower_reports_that_it_waits_for_a_migration() {
        let facts = edited(leading(upgraded(), MemberFacts::Unreachable), |it| {
            (it.needs_migration, it.led_for) = (true, None);
        });
        assert!(message(&facts).is_some_and(|text| text.contains("migration waits for hub 3 (h3).")));
    }
}

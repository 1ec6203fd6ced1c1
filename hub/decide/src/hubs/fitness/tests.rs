//! Tests the list of problems, and plays hand-overs with generated faults.

use proptest::prelude::*;

use super::{
    handover::{COOL_DOWN, FIRST_RETRY, RECOVERY_TIME, REFUSAL_TIME, SETTLE_TIME},
    *,
};

const HOUR: Millis = Millis::from_secs(3_600);

fn healthy(node: u64) -> HubFacts {
    let local = LocalFacts {
        disk_available: Some(DISK_BYTES_MIN),
        certificates: vec![("root", CERTIFICATE_LIFE_MIN)],
        ..LocalFacts::default()
    };
    HubFacts { node, local, can_serve: true, ..HubFacts::default() }
}

fn member(facts: &HubFacts, clock_difference: Millis) -> MemberFacts {
    MemberFacts::Reachable { lag: None, clock_difference, report: facts.report() }
}

fn listed(facts: &HubFacts) -> Vec<(ProblemReason, u64)> {
    facts.problems().iter().map(|problem| (problem.reason, problem.node)).collect()
}

#[test]
fn each_fault_is_listed_by_every_hub_and_only_some_make_a_hub_unfit() {
    type Fault = fn(&mut HubFacts);
    let faults: [(Fault, ProblemReason, bool); 10] = [
        (|facts| facts.has_lost_majority = true, ProblemReason::MajorityLost, false),
        (|facts| facts.local.tls_certificate = Some("expired".to_owned()), ProblemReason::TlsCertificate, false),
        (|facts| facts.local.disk_available = Some(DISK_BYTES_MIN - 1), ProblemReason::DiskSpace, true),
        (|facts| facts.local.disk_lacked = facts.local.disk_available, ProblemReason::DiskSpace, true),
        (|facts| facts.members = [(3, member(&healthy(3), HOUR))].into(), ProblemReason::Clock, true),
        (|facts| facts.local.missing_manifests = 1, ProblemReason::MissingManifests, true),
        (|facts| facts.lag = Some(3), ProblemReason::Lagging, true),
        (|facts| facts.local.certificates.push(("issuer", HOUR)), ProblemReason::CertificateExpiring, false),
        (|facts| facts.local.backup_overdue_since = Some(HOUR), ProblemReason::BackupOverdue, false),
        (|facts| facts.local.held = 2, ProblemReason::HeldApplications, false),
    ];
    assert_eq!(listed(&healthy(2)), []);
    for (fault, reason, is_unfit) in faults {
        let mut faulty = healthy(2);
        fault(&mut faulty);
        let observer = HubFacts { members: [(2, member(&faulty, Millis(0)))].into(), ..healthy(1) };
        assert_eq!(listed(&faulty), [(reason, 2)]);
        assert_eq!(observer.problems(), faulty.problems());
        let expected = if is_unfit { Suitability::Unfit } else { Suitability::Fit };
        assert_eq!(Vec::from_iter(observer.suitabilities()), [(2, expected)], "{reason:?}");
        assert!(!observer.problems()[0].is_critical_for(1), "{reason:?} would change an exit code");
        assert_eq!(serde_json::to_value(reason).unwrap(), reason.name());
    }
}

#[test]
fn lagging_and_unreachable_hubs_are_assessed_from_outside_and_never_take_over() {
    let lagging = MemberFacts::Reachable { lag: Some(5_000), clock_difference: Millis(0), report: healthy(3).report() };
    let members = [(3, lagging), (4, MemberFacts::Unreachable)].into();
    let facts = HubFacts { members, key_files: vec![(4, "is missing".to_owned())], ..healthy(1) };
    let expected = [(ProblemReason::OperatorKeyFile, 4), (ProblemReason::Lagging, 3), (ProblemReason::Unreachable, 4)];
    assert_eq!(listed(&facts), expected);
    assert!(facts.suitabilities().all(|(_, suitability)| suitability != Suitability::Fit));
    assert_eq!(HubFacts { can_serve: false, ..healthy(1) }.report().suitability, Suitability::Unknown);
}

#[test]
fn a_problem_of_a_newer_hub_keeps_its_message() {
    let sent = r#"{"problems": [{"reason": "New", "node": 2, "message": "text"}], "suitability": "New", "more": 1}"#;
    let report: FitnessReport = serde_json::from_str(sent).unwrap();
    assert_eq!(report.problems, [HubProblem { reason: ProblemReason::Other, node: 2, message: "text".to_owned() }]);
    assert_eq!(report.suitability, Suitability::Unknown);
}

#[test]
fn an_overdue_backup_is_listed_once() {
    let [mut first, mut second] = [1, 2].map(healthy);
    (first.local.backup_overdue_since, second.local.backup_overdue_since) = (Some(HOUR), Some(HOUR));
    second.members.insert(1, member(&first, Millis(0)));
    assert_eq!(listed(&second), [(ProblemReason::BackupOverdue, 1)]);
}

#[test]
fn a_clock_is_wrong_unless_most_clocks_agree_with_it() {
    let (near, far) = (CLOCKS_DIFFER_MAX, HOUR);
    let cases: [(&[Millis], bool); 6] = [
        (&[], false),
        (&[near], false),
        (&[far], true),
        (&[near, far], false),
        (&[far, far], true),
        (&[near, far, far], true),
    ];
    for (differences, is_wrong) in cases {
        let members = (2..).zip(differences).map(|(node, apart)| (node, member(&healthy(node), *apart))).collect();
        assert_eq!(!HubFacts { members, ..healthy(1) }.problems().is_empty(), is_wrong, "{differences:?}");
    }
}

#[test]
fn a_hub_lags_by_old_entries_or_by_many() {
    let mut history = LogHistory::default();
    (0..=200).for_each(|second| history.record(Millis::from_secs(second), second));
    let now = Millis::from_secs(200);
    assert_eq!([200, 170, 169, 0].map(|applied| history.lag(now, applied)), [None, None, Some(31), Some(200)]);
    history.record(Millis::from_secs(202), 1_201);
    assert_eq!(history.lag(now, 200), None, "the entries came after the hub was asked");
    assert_eq!([200, 201].map(|applied| history.lag(Millis::from_secs(202), applied)), [Some(1_001), None]);
}

#[test]
fn an_agent_that_finds_no_other_hub_is_admitted_again() {
    let mut agents = RedirectedAgents::default();
    assert!(agents.refuse(Millis(0), "stranded") && agents.refuse(Millis(0), "moved"));
    agents.forget(|cluster| cluster == "moved");
    assert!(!agents.refuse(REFUSAL_TIME, "stranded") && !agents.refuse(HOUR, "stranded"));
    assert!(agents.refuse(HOUR, "moved"));
}

#[test]
fn failed_transfers_try_each_fit_hub_with_growing_delays() {
    let voters = [(2, Suitability::Fit), (3, Suitability::Unfit), (4, Suitability::Fit)].into();
    let (view, mut handover) = (HandoverView { own: Suitability::Unfit, is_leader: true, voters }, Handover::default());
    let attempt = |second| Some((second, handover.decide(Millis::from_secs(second), &view).successor?));
    let attempts: Vec<(u64, u64)> = (0..400).filter_map(attempt).collect();
    assert_eq!(attempts, [(5, 2), (20, 4), (50, 2), (110, 4), (230, 2), (350, 4)]);
}

/// A period in which no hub's suitability changes.
#[derive(Clone, Debug)]
struct Phase {
    seconds: u64,
    hubs: Vec<Suitability>,
    /// The winner of an election at the start of the period.
    elected: Option<usize>,
    do_transfers_fail: bool,
}

fn phases() -> impl Strategy<Value = Vec<Phase>> {
    (1..=5_usize).prop_flat_map(|size| {
        let suitability = prop::sample::select(vec![Suitability::Fit, Suitability::Unfit, Suitability::Unknown]);
        let hubs = prop::collection::vec(suitability, size);
        let seconds = prop_oneof![1..10_u64, 1..250_u64];
        let phase = (seconds, hubs, prop::option::weighted(0.2, 0..size), prop::bool::weighted(0.2)).prop_map(
            |(seconds, hubs, elected, do_transfers_fail)| Phase { seconds, hubs, elected, do_transfers_fail },
        );
        prop::collection::vec(phase, 1..12)
    })
}

/// A simulated hub, with the times of its past actions.
#[derive(Default)]
struct SimulatedHub {
    handover: Handover,
    last_unfit: Option<Millis>,
    unfit_seconds: u64,
    attempted: Option<Millis>,
    transferred: Option<Millis>,
    dismissed_agents: Option<Millis>,
    is_redirecting: bool,
}

fn has_passed(now: Millis, since: Option<Millis>, time: Millis) -> bool {
    since.is_none_or(|since| now.since(since) >= time)
}

/// Lets every hub decide once, checks the decisions, and returns the next leader.
fn play_second(hubs: &mut [SimulatedHub], phase: &Phase, leader: usize, now: Millis) -> usize {
    for (hub, suitability) in hubs.iter_mut().zip(&phase.hubs) {
        let is_unfit = *suitability == Suitability::Unfit;
        hub.unfit_seconds = if is_unfit { hub.unfit_seconds + 1 } else { 0 };
        hub.last_unfit = is_unfit.then_some(now).or(hub.last_unfit);
    }
    let is_ready = |(hub, suitability): (&SimulatedHub, &Suitability)| {
        *suitability == Suitability::Fit && has_passed(now, hub.last_unfit, RECOVERY_TIME)
    };
    let ready: Vec<bool> = hubs.iter().zip(&phase.hubs).map(is_ready).collect();
    let mut next = leader;
    for (index, hub) in hubs.iter_mut().enumerate() {
        let mut voters: BTreeMap<u64, Suitability> = (0..).zip(phase.hubs.iter().copied()).collect();
        let own = voters.remove(&u64::try_from(index).unwrap()).unwrap();
        let decision = hub.handover.decide(now, &HandoverView { own, is_leader: index == leader, voters });
        hub.is_redirecting = decision.agents != AgentHandover::Serve;
        if hub.is_redirecting || decision.successor.is_some() {
            assert!(hub.unfit_seconds > SETTLE_TIME.as_secs(), "a hub without a lasting problem hands over");
            assert!(ready.contains(&true), "a hub leaves the service although no hub can take over");
        }
        if decision.agents == AgentHandover::Start {
            assert!(has_passed(now, hub.dismissed_agents.replace(now), COOL_DOWN), "the agents flap");
        }
        let Some(successor) = decision.successor.map(|node| usize::try_from(node).unwrap()) else { continue };
        assert!(index == leader && ready[successor], "the successor is not fit");
        assert!(has_passed(now, hub.attempted.replace(now), FIRST_RETRY), "writes are paused too often");
        assert!(has_passed(now, hub.transferred, COOL_DOWN), "the leadership flaps");
        if !phase.do_transfers_fail {
            (next, hub.transferred) = (successor, Some(now));
        }
    }
    next
}

proptest! {
    #[test]
    fn hubs_hand_over_only_to_fit_hubs_and_never_flap(phases in phases()) {
        let mut hubs: Vec<SimulatedHub> = phases[0].hubs.iter().map(|_| SimulatedHub::default()).collect();
        let (mut leader, mut now) = (0, Millis(0));
        for phase in &phases {
            // A hub notices that it has lost the leadership before it can win an election.
            for second in 0..=phase.seconds {
                now = now.plus(Millis::from_secs(1));
                leader = play_second(&mut hubs, phase, leader, now);
                if second == 0 && hubs.iter().all(|hub| hub.transferred != Some(now)) {
                    leader = phase.elected.unwrap_or(leader);
                }
            }
            if phase.seconds > COOL_DOWN.as_secs() + 1 && phase.hubs.contains(&Suitability::Fit) {
                prop_assert!(phase.do_transfers_fail || phase.hubs[leader] != Suitability::Unfit, "an unfit hub leads");
                for (hub, suitability) in hubs.iter().zip(&phase.hubs) {
                    prop_assert_eq!(hub.is_redirecting, *suitability == Suitability::Unfit);
                }
            }
        }
    }
}

//! Tests of the durations, history and deletions that the journal reports.

use proptest::{prelude::*, test_runner::RngSeed};
use windlass_model::{ids::Digest, status::SyncStatus};
use windlass_protocol::codec;

use super::*;

fn shop() -> NamespacedName {
    NamespacedName::new("argocd", "shop")
}

/// Returns the status of an Application whose release `ordinal` was synced at `started_at`.
fn status(ordinal: u64, health: HealthStatus, started_at: u64) -> Receipt {
    let bundle = Digest::of(&ordinal.to_le_bytes());
    let (phase, started_at) = (OperationPhase::Succeeded, Millis(started_at));
    let operation = OperationReport {
        id: None,
        bundle,
        phase,
        message: String::new(),
        started_at,
        finished_at: None,
        retries: 0,
        code: None,
    };
    Receipt::V1(AssignmentReceipt {
        application: shop(),
        uid: "u".to_owned(),
        ordinal: Ordinal(ordinal),
        target: Some(bundle),
        applied: Some(bundle),
        sync: SyncStatus::Synced,
        health,
        worst_health: health,
        message: String::new(),
        operation: Some(operation),
        detail: None,
        observed_at: Millis(0),
        health_of_existing: None,
    })
}

fn evidence(journal: &mut Journal) -> SiteEvidence {
    journal.list(1).pop().and_then(|status| status.evidence).unwrap_or_default()
}

fn restarted(journal: &Journal) -> Journal {
    codec::from_bytes(&codec::to_bytes(journal, 1 << 20).unwrap(), 1 << 20).unwrap()
}

#[derive(Clone, Debug)]
enum Event {
    Wait(u64),
    Health(HealthStatus),
    Release,
    /// The agent stops for this long, and its clock starts again elsewhere.
    Restart(u64),
}

fn event() -> impl Strategy<Value = Event> {
    use HealthStatus::{Degraded, Healthy, Progressing, Unknown};
    prop_oneof![
        4 => (1..10_000_u64).prop_map(Event::Wait),
        4 => prop::sample::select(vec![Healthy, Healthy, Progressing, Degraded, Unknown]).prop_map(Event::Health),
        1 => Just(Event::Release),
        1 => (0..100_000_u64).prop_map(Event::Restart),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(39), ..ProptestConfig::default() })]

    #[test]
    fn only_watched_time_since_the_last_problem_is_healthy_time(events in prop::collection::vec(event(), 0..40)) {
        let (mut journal, mut now, mut ordinal) = (Journal::default(), 0, 1);
        // The watched health and the length of each period since the release or its last problem.
        let (mut watched, mut periods) = (None, Vec::new());
        for event in events {
            journal.advance(Millis(now));
            match event {
                Event::Wait(time) => {
                    now += time;
                    periods.push((watched, time));
                }
                Event::Health(health) => {
                    journal.record_status(status(ordinal, health, 0), None, "");
                    watched = Some(health);
                    periods.retain(|_| matches!(health, HealthStatus::Healthy | HealthStatus::Unknown));
                }
                Event::Release => {
                    ordinal += 1;
                    journal.record_status(status(ordinal, HealthStatus::Healthy, 0), None, "");
                    (watched, periods) = (Some(HealthStatus::Healthy), Vec::new());
                }
                Event::Restart(clock) => (journal, now, watched) = (restarted(&journal), clock, None),
            }
            journal.advance(Millis(now));
            let healthy = periods.iter().filter(|(health, _)| *health == Some(HealthStatus::Healthy));
            prop_assert_eq!(evidence(&mut journal).healthy_for.0, healthy.map(|(_, time)| time).sum::<u64>());
        }
    }
}

#[test]
fn a_check_pauses_on_one_bad_result_and_starts_again_after_three() {
    let (mut journal, mut now) = (Journal::default(), 0);
    journal.advance(Millis(0));
    journal.record_status(status(1, HealthStatus::Healthy, 0), None, "");
    let mut passed_after = |codes: &[u16]| {
        for code in codes {
            now += 15;
            journal.advance(Millis::from_secs(now));
            journal.record_check((&shop(), Ordinal(1)), ("up", &CheckLimits::default()), CheckResult::Status(*code));
        }
        evidence(&mut journal).checks.get("up").unwrap().passed_for.as_secs()
    };
    assert_eq!(passed_after(&[200, 200, 200]), 30);
    assert_eq!(passed_after(&[500, 500, 200]), 30);
    assert_eq!(passed_after(&[200]), 45);
    assert_eq!(passed_after(&[500, 500, 500, 200, 200]), 15);
}

#[test]
fn the_history_lists_each_deployment_once_with_its_first_report() {
    let mut journal = Journal::default();
    journal.record_status(status(1, HealthStatus::Healthy, 0), None, "one");
    journal.list(4);
    for self_heal in 1..20 {
        journal.record_status(status(1, HealthStatus::Healthy, self_heal), None, "one");
    }
    journal.record_status(status(2, HealthStatus::Healthy, 30), None, "two");
    let history = restarted(&journal).list(5).pop().unwrap().history;
    let listed: Vec<_> = history.iter().map(|sync| (sync.report, sync.revision.as_str())).collect();
    assert_eq!(listed, [(4, "one"), (5, "two")]);
}

#[test]
fn a_deletion_is_acknowledged_only_by_a_report_that_listed_it() {
    let (mut journal, key) = (Journal::default(), (shop(), "u".to_owned()));
    journal
        .record_deletion(key.clone(), Receipt::Ended { application: shop(), uid: "u".to_owned(), kept: String::new() });
    assert!(journal.acknowledged_deletions(9).is_empty());
    assert_eq!(journal.list(3).len(), 1);
    assert!(journal.acknowledged_deletions(2).is_empty());
    assert_eq!(journal.acknowledged_deletions(3), [key]);
}

//! Tests for when status reports are created, replaced and resent.

use windlass_model::{
    ids::Ordinal,
    status::{Condition, Health, HealthStatus, OperationPhase, ResourceStatus, SyncStatus},
};
use windlass_protocol::message::OperationReport;

use super::*;

fn view(health: HealthStatus) -> StatusView {
    StatusView {
        application: NamespacedName::new("argocd", "shop"),
        uid: "u1".into(),
        ordinal: Ordinal(1),
        target: None,
        applied: None,
        sync: SyncStatus::Synced,
        health,
        worst_health: health,
        message: String::new(),
        release: None,
        operation: None,
        is_retrying: false,
        ended: Vec::new(),
        resources: Default::default(),
        sync_result: Default::default(),
        warnings: Vec::new(),
        blockers: Vec::new(),
        comparison: Default::default(),
        resource_facts: Vec::new(),
        images: Vec::new(),
        end: None,
    }
}

fn reporter() -> Reporter {
    Reporter::new(&Limits::default())
}

/// Returns the sequence number, health and worst health of each report that a new connection would send.
fn sent(reporter: &mut Reporter) -> Vec<(u64, HealthStatus, HealthStatus)> {
    let mut cursor = Cursor::default();
    let mut all = Vec::new();
    while let Some(uploads) = reporter.next_upload(&mut cursor) {
        for upload in uploads {
            if let ReceiptUpload::Receipts { receipts } = upload {
                all.extend(receipts.into_iter().filter_map(|(seq, receipt)| match receipt {
                    Receipt::V1(receipt) => Some((seq.0, receipt.health, receipt.worst_health)),
                    _ => None,
                }));
            }
        }
    }
    all
}

#[test]
fn only_changes_are_reported_and_the_worst_health_is_kept() {
    use HealthStatus::{Degraded, Healthy};
    let mut reporter = reporter();
    reporter.offer(&view(Healthy), Millis(1));
    reporter.offer(&view(Healthy), Millis(2));
    assert_eq!(sent(&mut reporter), [(1, Healthy, Healthy)]);
    reporter.offer(&view(Degraded), Millis(3));
    reporter.offer(&view(Healthy), Millis(4));
    assert_eq!(
        sent(&mut reporter),
        [(3, Healthy, Degraded)],
        "a newer report replaces the queued one and keeps its worst health"
    );
    reporter.committed(ReceiptSeq(3));
    assert_eq!(sent(&mut reporter), []);
    reporter.offer(&view(Healthy), Millis(5));
    assert_eq!(sent(&mut reporter), [], "nothing changed");
}

#[test]
fn a_failure_between_two_reports_is_reported() {
    use HealthStatus::{Degraded, Healthy};
    let mut reporter = reporter();
    reporter.offer(&view(Healthy), Millis(1));
    reporter.committed(ReceiptSeq(1));
    reporter.offer(&StatusView { worst_health: Degraded, ..view(Healthy) }, Millis(2));
    assert_eq!(sent(&mut reporter), [(2, Healthy, Degraded)]);
}

#[test]
fn details_are_rate_limited_except_at_the_end_of_an_operation() {
    let with = |text: &str, phase: Option<OperationPhase>| with_operation(text, phase, 0);
    let mut reporter = reporter();
    assert_eq!(reporter.offer(&with("a", None), Millis(0)), None);
    assert_eq!(details(&mut reporter), 1);
    reporter.committed(ReceiptSeq(1));
    assert_eq!(reporter.offer(&with("b", Some(OperationPhase::Running)), Millis(1_000)), Some(Millis(10_000)));
    assert_eq!(details(&mut reporter), 0);
    assert_eq!(reporter.offer(&with("c", Some(OperationPhase::Succeeded)), Millis(2_000)), None);
    assert_eq!(details(&mut reporter), 1);
    assert_eq!(reporter.offer(&with("d", Some(OperationPhase::Succeeded)), Millis(3_000)), Some(Millis(12_000)));
    assert_eq!(reporter.offer(&with("d", Some(OperationPhase::Succeeded)), Millis(12_000)), None);
    assert_eq!(details(&mut reporter), 1);
}

#[test]
fn a_new_health_of_one_resource_shortens_the_interval_outside_an_operation() {
    let with = |status, phase| {
        let mut view = with_operation("", Some(phase), 0);
        let health = Some(Health { status, message: String::new() });
        view.resources.push(ResourceStatus { name: "web".into(), health, ..ResourceStatus::default() });
        view
    };
    for (phase, due) in [(OperationPhase::Succeeded, Millis(1_000)), (OperationPhase::Running, Millis(10_000))] {
        let mut reporter = reporter();
        reporter.offer(&with(HealthStatus::Healthy, phase), Millis(0));
        reporter.committed(ReceiptSeq(1));
        assert_eq!(reporter.offer(&with(HealthStatus::Healthy, phase), Millis(100)), Some(Millis(10_000)));
        assert_eq!(reporter.offer(&with(HealthStatus::Progressing, phase), Millis(200)), Some(due));
        assert_eq!(reporter.offer(&with(HealthStatus::Progressing, phase), due), None);
        assert_eq!(details(&mut reporter), 1);
    }
}

#[test]
fn the_first_failure_of_an_operation_is_reported_immediately() {
    let with = |text: &str, retries| with_operation(text, Some(OperationPhase::Running), retries);
    let mut reporter = reporter();
    assert_eq!(reporter.offer(&with("a", 0), Millis(0)), None);
    reporter.committed(ReceiptSeq(1));
    assert_eq!(reporter.offer(&with("b", 1), Millis(1_000)), None);
    assert_eq!(details(&mut reporter), 1);
    reporter.committed(ReceiptSeq(2));
    assert_eq!(reporter.offer(&with("c", 2), Millis(2_000)), Some(Millis(11_000)), "later failures are rate-limited");
    assert_eq!(details(&mut reporter), 0);
}

#[test]
fn the_resources_of_a_new_target_are_not_rate_limited() {
    let mut reporter = reporter();
    let with = |target: &[u8], message: &str| StatusView {
        target: Some(Digest::of(target)),
        warnings: vec![Condition::new("Other", message)],
        ..view(HealthStatus::Healthy)
    };
    let offered =
        [with(b"1", "a"), with(b"1", "b"), with(b"2", "c")].map(|view| reporter.offer(&view, Millis(0)).is_none());
    assert_eq!(offered, [true, false, true]);
}

#[test]
fn the_start_and_the_end_of_a_wait_are_not_rate_limited() {
    let mut reporter = reporter();
    let with = |stops_sync: bool, message: &str| StatusView {
        blockers: vec![Blocker { stops_sync, ..Blocker::new(Reason::Dependency, message) }],
        ..view(HealthStatus::Healthy)
    };
    let views = [with(false, "a"), with(true, "b"), with(true, "c"), with(false, "d")];
    let offered = views.map(|view| reporter.offer(&view, Millis(0)).is_none());
    assert_eq!(offered, [true, true, false, true], "only a changed reason waits for the interval");
}

#[test]
fn the_progress_of_a_rollback_at_the_site_does_not_wait_for_the_interval() {
    let mut reporter = reporter();
    for message in ["not applied yet", "applied"] {
        let status = StatusView {
            blockers: vec![Blocker::new(Reason::RolledBackAtSite, message)],
            ..view(HealthStatus::Healthy)
        };
        assert_eq!(reporter.offer(&status, Millis(0)), None, "{message}");
    }
}

#[test]
fn an_empty_status_does_not_delay_the_first_useful_detail() {
    let mut reporter = reporter();
    reporter.offer(&StatusView { sync: SyncStatus::Unknown, ..view(HealthStatus::Unknown) }, Millis(0));
    assert_eq!(details(&mut reporter), 0);
    reporter.offer(&StatusView { sync: SyncStatus::OutOfSync, ..view(HealthStatus::Missing) }, Millis(100));
    assert_eq!(details(&mut reporter), 1);
}

fn details(reporter: &mut Reporter) -> usize {
    let uploads = reporter.next_upload(&mut Cursor::default()).unwrap_or_default();
    uploads.iter().filter(|upload| matches!(upload, ReceiptUpload::CompressedDetail { .. })).count()
}

fn with_operation(text: &str, phase: Option<OperationPhase>, retries: u32) -> StatusView {
    StatusView {
        warnings: vec![Condition::new("X", text)],
        is_retrying: retries > 0,
        operation: phase.map(|phase| OperationReport {
            id: None,
            bundle: Digest::of(b"b"),
            phase,
            message: String::new(),
            started_at: Millis(1),
            finished_at: None,
            retries,
            code: None,
        }),
        ..view(HealthStatus::Healthy)
    }
}

#[test]
fn receipts_are_sent_again_until_committed() {
    let mut reporter = reporter();
    reporter.offer(&view(HealthStatus::Healthy), Millis(1));
    let mut cursor = Cursor::default();
    assert!(reporter.next_upload(&mut cursor).is_some());
    assert!(reporter.next_upload(&mut cursor).is_none());
    assert!(reporter.next_upload(&mut Cursor::default()).is_some(), "a new connection starts over");
    reporter.committed(ReceiptSeq(1));
    assert!(reporter.next_upload(&mut Cursor::default()).is_none());
}

#[test]
fn deletions_are_reported_once_and_returned_when_committed() {
    let mut reporter = reporter();
    let application = NamespacedName::new("argocd", "shop");
    reporter.offer(&view(HealthStatus::Healthy), Millis(1));
    reporter.ending(&application, "u1", &DeletionProgress::Failing("forbidden".into()));
    reporter.ending(&application, "u1", &DeletionProgress::Failing("forbidden".into()));
    assert_eq!(reporter.len(), 2);
    reporter.ended(&application, "u1", "");
    let seq = ReceiptSeq(3);
    assert_eq!(reporter.committed(seq), [(application, "u1".to_owned())]);
    assert_eq!(reporter.len(), 0);
}

#[test]
fn the_queue_is_bounded() {
    let mut reporter = Reporter::new(&Limits { receipt_queue: 16, ..Limits::default() });
    for number in 0..100 {
        reporter.orphaned(&NamespacedName::new("argocd", format!("a{number}")), "u");
    }
    assert_eq!(reporter.len(), 16);
}

#[test]
fn the_result_of_a_requested_operation_is_never_replaced() {
    let report = |id: Option<u64>, started: u64, phase: OperationPhase| OperationReport {
        id: id.map(windlass_model::ids::OperationId),
        bundle: Digest([1; 32]),
        phase,
        message: String::new(),
        started_at: Millis(started),
        finished_at: None,
        retries: 0,
        code: None,
    };
    let of = |operation: OperationReport, ended: Vec<OperationReport>| StatusView {
        operation: Some(operation),
        ended,
        ..view(HealthStatus::Healthy)
    };
    let (done, next) = (report(Some(1), 1, OperationPhase::Succeeded), report(None, 2, OperationPhase::Running));
    let mut reporter = reporter();
    reporter.offer(&of(done.clone(), vec![done]), Millis(3));
    reporter.offer(&of(next, Vec::new()), Millis(4));
    assert_eq!(sent(&mut reporter).len(), 2, "the result stays queued next to the newer report");
    reporter.committed(ReceiptSeq(2));
    // The next operation started before the previous one's result was reported.
    let (second, third) = (report(Some(2), 5, OperationPhase::Failed), report(None, 6, OperationPhase::Running));
    reporter.offer(&of(third, vec![second]), Millis(7));
    assert_eq!(sent(&mut reporter).len(), 2);
}

#[test]
fn a_sync_that_ends_before_its_predecessor_is_reported_still_changes_the_applied_bundle() {
    let (old, new) = (Digest([1; 32]), Digest([2; 32]));
    let finished = |id: Option<u64>, bundle: Digest| OperationReport {
        id: id.map(windlass_model::ids::OperationId),
        bundle,
        phase: OperationPhase::Succeeded,
        message: String::new(),
        started_at: Millis(1),
        finished_at: Some(Millis(2)),
        retries: 0,
        code: None,
    };
    let before = StatusView { applied: Some(old), ..view(HealthStatus::Healthy) };
    let mut reporter = reporter();
    reporter.offer(&before, Millis(0));
    reporter.committed(ReceiptSeq(1));
    let (operation, ended) = (Some(finished(None, new)), vec![finished(Some(1), old)]);
    reporter.offer(&StatusView { applied: Some(new), operation, ended, ..before }, Millis(3));
    let applied: Vec<_> = reporter.waiting.values().map(|it| it.receipt.assignment().unwrap().applied).collect();
    assert_eq!(applied, [Some(old), Some(new)]);
}

#[test]
fn statuses_are_reported_again_to_a_restored_hub() {
    let mut reporter = reporter();
    reporter.offer(&view(HealthStatus::Healthy), Millis(1));
    reporter.committed(ReceiptSeq(1));
    reporter.offer(&view(HealthStatus::Healthy), Millis(2));
    assert_eq!(sent(&mut reporter), []);
    reporter.report_all_again();
    reporter.offer(&view(HealthStatus::Healthy), Millis(3));
    assert_eq!(sent(&mut reporter).len(), 1);
}

#[test]
fn a_receipt_is_stamped_when_sent_by_the_clock_under_which_it_was_made() {
    let mut reporter = reporter();
    reporter.set_clock_offset(ClockOffset::between(Millis(0), Millis(50_000)));
    reporter.offer(&view(HealthStatus::Healthy), Millis(1_000));
    reporter.set_clock_offset(ClockOffset::default());
    let uploads = reporter.next_stamped_upload(&mut Cursor::default(), Millis(9_000)).unwrap();
    let Some(ReceiptUpload::Receipts { receipts }) = uploads.last() else { panic!("{uploads:?}") };
    assert_eq!(receipts[0].1.assignment().unwrap().observed_at, Millis(59_000));
}

#[test]
fn each_shortened_message_of_a_retried_sync_has_its_detail() {
    let mut reporter = reporter();
    for (time, attempt, expected) in [(1, 1, 1), (2, 2, 1), (3, 2, 0), (4, 3, 1)] {
        let mut view = with_operation(&time.to_string(), Some(OperationPhase::Running), attempt);
        view.operation.as_mut().unwrap().message = format!("{}Retrying attempt #{attempt}", "error ".repeat(50));
        reporter.offer(&view, Millis(time));
        assert_eq!(details(&mut reporter), expected, "at {time}");
        reporter.take_all();
    }
}

#[test]
fn a_report_has_the_health_of_the_existing_resources_in_its_detail() {
    let line = |status, health| ResourceStatus { status, health: Some(Health::new(health, "")), ..Default::default() };
    let mut reporter = reporter();
    let mut offer = |health, existing: Option<HealthStatus>, time| {
        let mut view = view(health);
        view.resources.push(line(SyncStatus::OutOfSync, HealthStatus::Missing));
        view.resources.extend(existing.map(|health| line(SyncStatus::Synced, health)));
        reporter.offer(&view, Millis::from_secs(time));
        reporter.take_all().pop().unwrap().0.assignment().unwrap().health_of_existing
    };
    assert_eq!(offer(HealthStatus::Missing, None, 0), None);
    assert_eq!(offer(HealthStatus::Missing, Some(HealthStatus::Progressing), 60), Some(HealthStatus::Progressing));
    assert_eq!(offer(HealthStatus::Unknown, Some(HealthStatus::Progressing), 120), None);
}

//! Tests of an air-gapped cluster: its reports, and the rollouts that wait for them. The canary `a` is the site.

mod actions;
pub(super) mod description;
mod kit;
mod progress;

use proptest::{prelude::*, test_runner::RngSeed};
use serde_json::Value;
use windlass_formats::{json::Json, time::Millis};
use windlass_hub_core::{
    air_gap::{AirGapCommand, ReportHeader, ReportRefusal},
    command::{Part, ReachabilityChange, SessionChange, Write},
};
use windlass_model::{
    ids::{Digest, Incarnation},
    status::HealthStatus,
};
use windlass_protocol::{
    checks::CheckResult,
    message::Receipt,
    site_status::{CheckEvidence, PastSync, REPORT_DEADLINE_ANNOTATION, SiteEvidence, SiteInventory, SiteStatus},
};

use super::*;

pub(super) fn air_gapped(mut site: Site, deadline: &str) -> Site {
    let sessions = vec![SessionChange::Disconnected { cluster: "a".to_owned(), incarnation: Incarnation(1) }];
    site.hub.apply(Command::Batch { hub: 1, sessions, receipts: Vec::new() }).unwrap();
    let mut value = cluster(&site);
    value["spec"] = json!({"airGapped": true});
    value["metadata"]["annotations"] = json!({REPORT_DEADLINE_ANNOTATION: deadline});
    let key = ObjectKey::new(Kind::Cluster, "", "a");
    let write = Write::Replace { key, part: Part::Main, body: value.to_string(), sealed: None };
    site.hub.apply(Command::Write { writes: vec![write] }).unwrap();
    site
}

fn cluster(site: &Site) -> Value {
    site.state().object(&ObjectKey::new(Kind::Cluster, "", "a")).unwrap().value()
}

fn header(site: &Site, number: u64) -> ReportHeader {
    let (epoch, generation) = (site.state().meta().epoch, site.state().cluster("a").unwrap().generation);
    ReportHeader { cluster: "a".to_owned(), key: Digest::of(b"a"), number, epoch, generation }
}

/// Returns the status of the current release, with the health that it has had for `seconds`.
pub(super) fn status(site: &Site, health: HealthStatus, seconds: u64) -> SiteStatus {
    let receipt = site.receipt("a", health);
    let time = |applies: bool| Millis::from_secs(if applies { seconds } else { 0 });
    let evidence = SiteEvidence {
        ordinal: receipt.ordinal,
        observed_for: time(true),
        healthy_for: time(health == Healthy),
        unhealthy_for: time(health != Healthy),
        degraded_for: time(health == Degraded),
        ..SiteEvidence::default()
    };
    SiteStatus { current: Receipt::V1(receipt), evidence: Some(evidence), history: Vec::new() }
}

fn import(site: &mut Site, report: ReportHeader, status: SiteStatus) -> Result<(), Rejection> {
    site.hub.apply(AirGapCommand::Statuses { report: report.clone(), part: 0, statuses: vec![status] }.into())?;
    let (created_at, recipient, facts) = (Millis(0), "age1".to_owned(), Json(json!({})));
    let inventory = SiteInventory::new([Digest::of(&report.number.to_le_bytes())], []);
    site.hub.apply(AirGapCommand::Reported { report, parts: 1, created_at, recipient, facts, inventory }.into())?;
    site.run();
    Ok(())
}

pub(super) fn import_next(site: &mut Site, status: SiteStatus) {
    let report = header(site, site.state().air_gap("a").unwrap().report + 1);
    import(site, report, status).unwrap();
}

fn report(site: &mut Site, health: HealthStatus, seconds: u64) {
    let status = status(site, health, seconds);
    import_next(site, status);
}

#[track_caller]
fn assert_waits(site: &Site, text: &str) {
    assert_eq!(site.runs(), "v2 v1 v1 v1");
    assert!(site.message().contains(text), "{}", site.message());
}

#[test]
fn only_a_soak_that_the_site_measured_passes_the_step() {
    let mut site = air_gapped(site(CANARY), "14d");
    site.commit("v2");
    site.work(900);
    assert_waits(&site, "windlass airgap export --cluster a");

    assert_eq!(site.object(&site.newest())["status"]["waitingFor"], "Reports");
    assert_eq!(cluster(&site)["status"]["airGap"]["needsExport"], true);

    let generation = header(&site, 0).generation;
    site.hub.apply(AirGapCommand::Exported { cluster: "a".to_owned(), generation }.into()).unwrap();
    assert_waits(&site, "has not reported on the exported change");
    let shown = cluster(&site)["status"]["airGap"].clone();
    assert_eq!((&shown["needsExport"], &shown["awaitsReport"]), (&json!(false), &json!(true)));

    report(&mut site, Healthy, 59);
    site.restart_from_snapshot();
    site.work(900);
    assert_waits(&site, "healthy for 59s of the required 60s");
    assert!(site.condition("a", "StatusOutdated").contains("imported 15 min ago"));
    report(&mut site, Healthy, 60);
    assert_eq!(site.runs(), "v2 v2 v2 v2", "the hub does not soak again");
}

#[test]
fn only_a_failure_that_lasted_at_the_site_rolls_back() {
    for (health, short, long) in [(Degraded, 29, 30), (HealthStatus::Progressing, 599, 600)] {
        let mut site = air_gapped(site(CANARY), "14d");
        site.commit("v2");
        report(&mut site, health, short);
        site.work(900);
        assert_waits(&site, "does not verify argocd/a yet");
        report(&mut site, health, long);
        assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v1 v1 v1 v1", "RolledBack"));
        assert!(site.message().contains("imports a new export"), "{}", site.message());
    }
}

#[test]
fn checks_travel_with_the_release_and_must_have_passed_for_the_soak() {
    let checks = r#""soak": "60s", "checks": [{"name": "errors", "query": "rate", "max": 0.01}]"#;
    for (value, seconds, expected) in [("0", 59, "v2 v1 v1 v1"), ("0", 60, "v2 v2 v2 v2"), ("1", 0, "v1 v1 v1 v1")] {
        let mut site = air_gapped(site(&CANARY.replace(r#""soak": "60s""#, checks)), "14d");
        site.commit("v2");
        assert!(site.rules("a").asked.is_some() && site.rules("a").check_limits.contains_key("errors"));
        report(&mut site, Healthy, 100);
        assert_waits(&site, "check errors has no result yet");
        let result = (Millis::from_secs(90), CheckResult::Values { lowest: value.into(), highest: value.into() });
        let check = CheckEvidence { passed_for: Millis::from_secs(seconds), results: vec![result; 3] };
        let mut checked = status(&site, Healthy, 100);
        checked.evidence.as_mut().unwrap().checks.insert("errors".to_owned(), check);
        import_next(&mut site, checked);
        assert_eq!(site.runs(), expected);
    }
}

#[test]
fn a_site_holds_no_step_unless_the_policy_waits_for_it() {
    let mut skipping = air_gapped(site(r#"{"steps": [{"name": "all"}]}"#), "10m");
    skipping.commit("v2");
    skipping.work(50);
    assert_eq!(skipping.object(&skipping.newest())["status"]["waitingFor"], "Reports");
    assert_eq!(skipping.phase(), "Succeeded");
    assert!(skipping.message().contains("without verifying"), "{}", skipping.message());
    report(&mut skipping, Degraded, 30);
    assert_eq!(skipping.runs(), "v1 v2 v2 v2", "a late site fails alone");

    let mut waiting = air_gapped(site(&CANARY.replace(r#""soak": "60s""#, r#""unreachable": "wait""#)), "10m");
    waiting.commit("v2");
    waiting.work(700);
    assert_waits(&waiting, "waits for overdue reports");
    report(&mut waiting, Healthy, 10);
    assert_eq!(waiting.runs(), "v2 v2 v2 v2");
}

#[test]
fn a_connected_cluster_is_preferred_as_the_canary() {
    let mut site = air_gapped(site(r#"{"steps": [{"name": "canary", "take": 1}, {"name": "fleet"}]}"#), "14d");
    site.commit("v2");
    assert_eq!(site.runs(), "v1 v2 v1 v1");
}

#[test]
fn a_site_is_never_disconnected_and_an_invalid_deadline_is_shown() {
    let mut site = air_gapped(site(CANARY), "30");
    let changes = vec![ReachabilityChange::Begins { cluster: "a".to_owned(), since: Millis(0) }];
    site.hub.apply(Command::Silence { changes }).unwrap();
    assert_eq!(site.state().silent("a"), None);
    let shown = cluster(&site)["status"].clone();
    assert_eq!((&shown["phase"], &shown["airGap"]["reportDeadline"]), (&json!("AirGapped"), &json!("14d")));
    assert!(shown["airGap"]["problem"].as_str().unwrap().contains(REPORT_DEADLINE_ANNOTATION));
}

#[test]
fn foreign_and_outdated_reports_are_refused() {
    let mut site = air_gapped(Site::without_policy(STATE_VERSION), "14d");
    let old = header(&site, 9);
    site.commit("v2");
    report(&mut site, Healthy, 1);
    let refusal = |site: &Site, report: ReportHeader| site.state().report_refusal(&report);
    assert!(matches!(refusal(&site, old), Some(ReportRefusal::Behind { .. })));
    assert_eq!(refusal(&site, header(&site, 1)), Some(ReportRefusal::Known { newest: 1 }));
    assert_eq!(
        refusal(&site, ReportHeader { key: Digest::of(b"b"), ..header(&site, 2) }),
        Some(ReportRefusal::OtherKey)
    );
    assert_eq!(
        refusal(&site, ReportHeader { cluster: "b".into(), ..header(&site, 2) }),
        Some(ReportRefusal::NotAirGapped)
    );
    site.set_reachable("a", true);
    assert_eq!(refusal(&site, header(&site, 2)), Some(ReportRefusal::Connected));
    assert!(site.state().air_gap("a").unwrap().inventory.blobs.is_empty());
}

/// Returns a hub that has exported four commits, and the cumulative report that the site wrote after each.
fn hub_with_unread_reports() -> (Site, Vec<(ReportHeader, SiteStatus)>) {
    let mut site = air_gapped(Site::without_policy(STATE_VERSION), "14d");
    let (mut reports, mut history) = (Vec::new(), Vec::new());
    for number in 1..=4 {
        site.tick();
        site.commit(&format!("c{number}"));
        let status = status(&site, Healthy, number);
        history.push(PastSync { report: number, revision: format!("r{number}"), status: status.current.clone() });
        reports.push((header(&site, number), SiteStatus { history: history.clone(), ..status }));
    }
    (site, reports)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, rng_seed: RngSeed::Fixed(39), ..ProptestConfig::default() })]

    /// Each arrival is a report, and whether its import is interrupted before the last command.
    #[test]
    fn lost_repeated_and_late_reports_change_nothing(arrivals in prop::collection::vec((0..4_usize, any::<bool>()), 0..8)) {
        let (mut site, reports) = hub_with_unread_reports();
        for (index, is_interrupted) in arrivals.into_iter().chain([(3, false), (1, false)]) {
            let (report, status) = reports[index].clone();
            if is_interrupted {
                let _ = site.hub.apply(AirGapCommand::Statuses { report, part: 0, statuses: vec![status] }.into());
            } else {
                let _ = import(&mut site, report, status);
            }
        }
        let application = site.state().object(&ObjectKey::application(&app("a"))).unwrap().value();
        let history = application["status"]["history"].as_array().unwrap();
        let revisions: Vec<&str> = history.iter().skip(1).map(|entry| entry["revision"].as_str().unwrap()).collect();
        prop_assert_eq!(revisions, ["r1", "r2", "r3", "r4"]);
        prop_assert_eq!(&application["status"]["sync"]["status"], &json!("Synced"));
        prop_assert_eq!(site.state().air_gap("a").unwrap().report, 4);
    }
}

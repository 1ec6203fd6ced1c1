//! Tests of the next step that the hub shows for an air-gapped site.

use windlass_hub_core::{air_gap::AirGapRecord, deletions::DeletionCommand, holds::HoldCommand, state::HubRecord};
use windlass_model::{ids::Epoch, status::OperationPhase};

use super::*;

fn field(site: &Site, name: &str) -> String {
    cluster(site)["status"]["airGap"][name].as_str().unwrap_or_default().to_owned()
}

fn is_up_to_date(site: &Site) -> bool {
    let shown = cluster(site)["status"]["airGap"].clone();
    shown["needsExport"] == false && shown["awaitsReport"] == false
}

#[track_caller]
fn assert_awaits(site: &Site, text: &str) {
    let reason = field(site, "awaitsReportReason");
    assert!(!is_up_to_date(site) && reason.contains(text), "{reason}");
}

fn export(site: &mut Site, cluster: &str) {
    let generation = site.state().cluster(cluster).unwrap().generation;
    site.hub.apply(AirGapCommand::Exported { cluster: cluster.to_owned(), generation }.into()).unwrap();
}

/// Imports a report that has no statuses.
fn import_bare(site: &mut Site, report: ReportHeader, facts: Value) {
    let (created_at, recipient, facts, inventory) = (Millis(0), String::new(), Json(facts), SiteInventory::default());
    let command = AirGapCommand::Reported { report, parts: 0, created_at, recipient, facts, inventory };
    site.hub.apply(command.into()).unwrap();
    site.run();
}

#[test]
fn a_site_is_up_to_date_only_after_the_sync_and_the_soak() {
    let mut site = air_gapped(site(CANARY), "14d");
    let before = status(&site, Healthy, 1);
    site.commit("v2");
    export(&mut site, "a");
    assert_awaits(&site, "imported the last export");
    import_next(&mut site, before);
    assert_awaits(&site, "has synced argocd/a");
    report(&mut site, Healthy, 2);
    assert_awaits(&site, "a rollout waits");
    report(&mut site, Healthy, 60);
    assert!(is_up_to_date(&site), "{}", cluster(&site));
    assert_eq!(field(&site, "reportWarning"), "");
}

#[test]
fn a_site_without_applications_must_confirm_its_first_import() {
    let mut site = Site::without_policy(STATE_VERSION);
    site.add_cluster("e");
    let object = ObjectKey::new(Kind::Cluster, "", "e");
    let mut value = site.state().object(&object).unwrap().value();
    value["spec"] = json!({"airGapped": true});
    let write = Write::Replace { key: object.clone(), part: Part::Main, body: value.to_string(), sealed: None };
    site.hub.apply(Command::Write { writes: vec![write] }).unwrap();
    let (key, replaces) = (Digest::of(b"new"), site.state().cluster("e").unwrap().key);
    site.hub.apply(AirGapCommand::Enrol { cluster: "e".to_owned(), key, replaces }.into()).unwrap();
    let generation = site.state().cluster("e").unwrap().generation;
    assert_eq!(generation.0, 0);
    let first = ReportHeader { cluster: "e".to_owned(), key, number: 1, epoch: Epoch::ZERO, generation };
    let flags = |site: &Site| {
        let shown = site.state().object(&object).unwrap().value();
        ["needsExport", "awaitsReport"].map(|flag| shown["status"]["airGap"][flag] == true)
    };
    import_bare(&mut site, first.clone(), json!({}));
    assert_eq!(flags(&site), [true, false]);
    export(&mut site, "e");
    import_bare(&mut site, ReportHeader { number: 2, ..first.clone() }, json!({}));
    assert_eq!(flags(&site), [false, true]);
    let epoch = site.state().meta().epoch;
    import_bare(&mut site, ReportHeader { number: 3, epoch, ..first }, json!({}));
    assert_eq!(flags(&site), [false, false]);
}

#[test]
fn a_site_is_not_up_to_date_until_it_has_finished_a_deletion() {
    let mut site = air_gapped(Site::without_policy(STATE_VERSION), "14d");
    let running = status(&site, Healthy, 1);
    let ended = Receipt::Ended { application: app("a"), uid: site.receipt("a", Healthy).uid, kept: String::new() };
    site.delete(Kind::Application, "a");
    import_next(&mut site, running.clone());
    assert_awaits(&site, "the deletion of argocd/a");
    assert_eq!(field(&site, "reportWarning"), "");
    import_next(&mut site, SiteStatus { current: ended, evidence: None, history: Vec::new() });
    assert!(is_up_to_date(&site));
    import_next(&mut site, running);
    assert!(field(&site, "reportWarning").contains("ignored 1 of the statuses"));
}

#[test]
fn an_exported_deletion_is_named_once_its_resources_are_to_be_kept() {
    let mut site = air_gapped(Site::without_policy(STATE_VERSION), "14d");
    let set_finalizers = |site: &mut Site, finalizers: &[&str]| {
        let key = ObjectKey::application(&app("a"));
        let mut value = site.state().object(&key).unwrap().value();
        value["metadata"]["finalizers"] = json!(finalizers);
        let write = Write::Replace { key, part: Part::Main, body: value.to_string(), sealed: None };
        site.hub.apply(Command::Write { writes: vec![write] }).unwrap();
    };
    set_finalizers(&mut site, &["resources-finalizer.argocd.argoproj.io"]);
    site.delete(Kind::Application, "a");
    site.hub.apply(DeletionCommand::Export { cluster: "a".to_owned() }.into()).unwrap();
    export(&mut site, "a");
    assert_eq!(field(&site, "transitWarning"), "");
    set_finalizers(&mut site, &[]);
    assert!(field(&site, "transitWarning").contains("delete the resources of argocd/a"), "{}", cluster(&site));
}

#[test]
fn a_site_with_a_held_application_is_not_up_to_date() {
    let mut site = air_gapped(Site::without_policy(STATE_VERSION), "14d");
    site.hub.apply(HoldCommand::Begin.into()).unwrap();
    export(&mut site, "a");
    let (report, created_at, inventory) = (header(&site, 1), Millis(0), SiteInventory::default());
    let (recipient, facts) = (String::new(), Json(json!({})));
    site.hub
        .apply(AirGapCommand::Reported { report, parts: 0, created_at, recipient, facts, inventory }.into())
        .unwrap();
    assert_awaits(&site, "argocd/a is held");
}

#[test]
fn a_report_from_before_a_restore_is_flagged() {
    let mut site = air_gapped(Site::without_policy(STATE_VERSION), "14d");
    let (old, current) = (header(&site, 1), status(&site, Healthy, 1));
    let hub = HubRecord {
        store: [7; 16],
        name: "hub".to_owned(),
        address: String::new(),
        agents: Vec::new(),
        key: Digest::of(b"hub"),
        software: String::new(),
        state_version: STATE_VERSION,
        joined_at: Millis(0),
        removed: false,
    };
    site.hub.apply(Command::Restored { cluster_id: "new".to_owned(), node: 1, hub }).unwrap();
    export(&mut site, "a");
    import(&mut site, old, current).unwrap();
    assert!(field(&site, "reportWarning").contains("before the hubs were restored"));
    assert_awaits(&site, "imported the last export");
    report(&mut site, Healthy, 1);
    assert!(is_up_to_date(&site) && field(&site, "reportWarning").is_empty());
}

#[test]
fn a_step_waits_for_a_site_on_hold_and_names_the_hold() {
    let mut site = air_gapped(site(CANARY), "14d");
    let held = header(&site, 1);
    site.commit("v2");
    export(&mut site, "a");
    import_bare(&mut site, held, json!({"localHold": {"reason": "stocktaking"}}));
    site.work(900);
    assert_eq!(site.phase(), "Progressing");
    assert_waits(&site, "on hold at the site (stocktaking)");
    assert_waits(&site, ": windlass-agent resume");
    report(&mut site, Healthy, 60);
    assert_eq!(site.runs(), "v2 v2 v2 v2");
}

#[test]
fn a_site_that_has_rolled_back_is_not_suspected_of_running_the_change() {
    for has_rolled_back in [true, false] {
        let mut site = air_gapped(site(CANARY), "14d");
        let good = site.receipt("a", Healthy).applied;
        site.commit("v2");
        let mut receipt = site.receipt("a", Healthy);
        receipt.operation.as_mut().unwrap().phase = OperationPhase::Failed;
        if has_rolled_back {
            receipt.applied = good;
        }
        import_next(&mut site, SiteStatus { current: Receipt::V1(receipt), evidence: None, history: Vec::new() });
        assert_eq!(site.phase(), "RolledBack");
        assert_eq!(site.message().contains("may run the change"), !has_rolled_back, "{}", site.message());
    }
}

#[test]
fn a_new_age_key_needs_a_new_export() {
    let mut site = air_gapped(Site::without_policy(STATE_VERSION), "14d");
    report(&mut site, Healthy, 1);
    let report = header(&site, 2);
    site.commit("v2");
    export(&mut site, "a");
    assert_eq!(cluster(&site)["status"]["airGap"]["needsExport"], false);
    let (recipient, facts, inventory) = ("age2".to_owned(), Json(json!({})), SiteInventory::default());
    let command = AirGapCommand::Reported { report, parts: 0, created_at: Millis(0), recipient, facts, inventory };
    site.hub.apply(command.into()).unwrap();
    assert_eq!(cluster(&site)["status"]["airGap"]["needsExport"], true);
}

#[test]
fn a_later_report_with_a_known_number_suggests_lost_data() {
    let mut record = AirGapRecord::default();
    (record.report, record.created_at) = (7, Millis(100));
    assert!(record.lost_data_warning(1, Millis(101)).unwrap().contains("--full"));
    for (number, created_at) in [(7, 100), (6, 99), (8, 101)] {
        assert_eq!(record.lost_data_warning(number, Millis(created_at)), None);
    }
}

#[test]
fn a_site_that_cannot_read_its_manifests_is_not_up_to_date() {
    let mut site = air_gapped(Site::without_policy(STATE_VERSION), "14d");
    let mut receipt = site.receipt("a", HealthStatus::Unknown);
    (receipt.sync, receipt.target) = (windlass_model::status::SyncStatus::Unknown, None);
    import_next(&mut site, SiteStatus { current: Receipt::V1(receipt), evidence: None, history: Vec::new() });
    assert_awaits(&site, "cannot compare argocd/a");
    report(&mut site, Healthy, 1);
    assert!(is_up_to_date(&site), "{}", cluster(&site));
}

#[test]
fn the_running_revision_is_named_after_the_hub_has_forgotten_its_bundle() {
    let mut site = air_gapped(Site::without_policy(STATE_VERSION), "14d");
    let (mut receipt, forgotten) = (site.receipt("a", Healthy), Digest::of(b"forgotten"));
    receipt.applied = Some(forgotten);
    receipt.operation.as_mut().unwrap().bundle = forgotten;
    for (revision, expected) in [("old", "running revision old,"), ("commit-of-v1", "running other manifests")] {
        let current = Receipt::V1(receipt.clone());
        let history = vec![PastSync { report: 0, revision: revision.to_owned(), status: current.clone() }];
        import_next(&mut site, SiteStatus { current, evidence: None, history });
        let message = site.condition("a", "StatusOutdated");
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn an_export_that_withholds_an_application_is_not_older_than_the_previous_one() {
    let mut site = air_gapped(site(CANARY), "1h");
    export(&mut site, "a");
    let exported = site.state().cluster("a").unwrap().generation;
    let generation = |site: &Site| {
        let mut parts = crate::agents::desired::delta(site.state(), "a", site.state().meta().epoch, Default::default());
        crate::agents::agent_upgrade::withhold_from_export(site.state(), "a", &[app("a")].into(), &mut parts);
        parts.last().unwrap().to
    };
    assert_eq!(generation(&site), exported);
    site.commit("v2");
    assert!((exported..site.state().cluster("a").unwrap().generation).contains(&generation(&site)));
}

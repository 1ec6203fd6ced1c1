//! Tests that the actions of a site's users are audited once.

use windlass_hub_core::{air_gap::DeliveryChange, audit};
use windlass_model::ids::OperationId;
use windlass_protocol::{
    message::Operation,
    site_status::{SiteAction, SiteActionKind},
};

use super::*;

/// Returns the actions in the report with this number. The site performs one before each report.
fn actions(number: u64) -> Vec<SiteAction> {
    let kind = SiteActionKind::Rollback;
    (1..=number)
        .map(|id| SiteAction { id, at: Millis(0), kind, application: app("a"), revision: format!("v{id}") })
        .collect()
}

#[test]
fn late_lost_repeated_and_interrupted_reports_audit_each_action_once() {
    for order in [[1, 2, 3], [3, 1, 2], [2, 2, 3], [1, 3, 3]] {
        let mut site = air_gapped(Site::without_policy(STATE_VERSION), "14d");
        for number in order {
            // Two hubs can build the commands before either is applied.
            let commands = site.state().site_action_commands(&header(&site, number), &actions(number));
            for command in commands.iter().chain(&commands) {
                site.hub.apply(command.clone()).unwrap();
            }
            site.restart_from_snapshot();
        }
        let records = site.state().decisions_after(0).map(|link| &link.decision).filter(|it| it.by == "site:a");
        let audited: Vec<&str> = records.map(|record| audit::input(record, "changed")).collect();
        assert_eq!(audited, actions(3).iter().map(SiteAction::detail).collect::<Vec<_>>(), "{order:?}");
    }
}

#[test]
fn the_history_names_the_site_for_a_sync_that_a_user_started_there() {
    let mut site = air_gapped(Site::without_policy(STATE_VERSION), "14d");
    for (number, expected) in [(1, json!({"username": "site:a"})), (2, json!({"automated": true}))] {
        site.tick();
        site.commit(&format!("c{number}"));
        let current = status(&site, Healthy, 1);
        let started_at = current.current.assignment().unwrap().operation.as_ref().unwrap().started_at;
        let syncs = (number == 1).then(|| (app("a"), started_at)).into_iter().collect();
        let snapshot = Digest::of(b"snapshot");
        let listed = DeliveryChange::Listed { report: header(&site, number), snapshot: Some(snapshot), syncs };
        site.hub.apply(listed.command("a")).unwrap();
        site.restart_from_snapshot();
        import_next(&mut site, current);
        let shown = site.state().object(&ObjectKey::application(&app("a"))).unwrap().value()["status"].clone();
        assert_eq!(shown["history"].as_array().unwrap().last().unwrap()["initiatedBy"], expected);
        assert_eq!(shown["operationState"]["operation"]["initiatedBy"], expected);
        assert!(site.state().details().any(|digest| digest == snapshot), "the snapshot would be collected");
    }
}

#[test]
fn the_history_has_the_syncs_that_follow_a_requested_one_in_a_report() {
    let mut site = air_gapped(Site::without_policy(STATE_VERSION), "14d");
    let mut history = Vec::new();
    for (revision, id) in [("requested", Some(OperationId(1))), ("automated", None)] {
        site.tick();
        site.commit(revision);
        let mut receipt = site.receipt("a", Healthy);
        receipt.operation.as_mut().unwrap().id = id;
        history.push(PastSync { report: 1, revision: revision.to_owned(), status: Receipt::V1(receipt) });
    }
    let current = SiteStatus { history, ..status(&site, Healthy, 1) };
    import_next(&mut site, current);
    let application = site.state().object(&ObjectKey::application(&app("a"))).unwrap().value();
    let entries = application["status"]["history"].as_array().unwrap();
    let revisions: Vec<&str> = entries.iter().skip(1).map(|entry| entry["revision"].as_str().unwrap()).collect();
    assert_eq!(revisions, ["requested", "automated"]);
}

#[test]
fn a_confirmation_reaches_only_the_sync_that_the_hub_has_shown() {
    let mut site = air_gapped(Site::without_policy(STATE_VERSION), "14d");
    let report_waiting_sync = |site: &mut Site| {
        (0..3).for_each(|_| site.tick());
        let mut receipt = site.receipt("a", Healthy);
        receipt.operation.as_mut().unwrap().phase = windlass_model::status::OperationPhase::Running;
        import_next(site, SiteStatus { current: Receipt::V1(receipt), evidence: None, history: Vec::new() });
    };
    site.commit("v2");
    report_waiting_sync(&mut site);
    let key = ObjectKey::application(&app("a"));
    let mut value = site.state().object(&key).unwrap().value();
    let confirmed_at = site.state().air_gap("a").unwrap().imported_at.rfc3339();
    value["metadata"]["annotations"][windlass_model::resource::DELETION_APPROVED_ANNOTATION] = json!(confirmed_at);
    let write = Write::Replace { key, part: Part::Main, body: value.to_string(), sealed: None };
    site.hub.apply(Command::Write { writes: vec![write] }).unwrap();
    assert!(site.rules("a").deletion_approved.is_some());
    site.commit("v3");
    assert_eq!(site.rules("a").deletion_approved, None);
    report_waiting_sync(&mut site);
    assert_eq!(site.rules("a").deletion_approved, None);
}

#[test]
fn a_pending_sync_keeps_its_revision_and_its_termination_names_the_export() {
    let mut site = air_gapped(Site::without_policy(STATE_VERSION), "14d");
    let operate = |site: &mut Site, operation: Operation| {
        let uid = site.state().assignment(&app("a")).unwrap().uid.clone();
        site.hub.apply(Command::Operate { application: app("a"), uid, operation, notes: Default::default() }).unwrap();
    };
    let sync = windlass_hub_core::operations::operation(&Default::default(), None);
    operate(&mut site, Operation { prune: true, ..sync.clone() });
    site.commit("v2");
    let pending = site.state().assignment(&app("a")).unwrap().operation.clone().unwrap();
    assert_eq!(pending.bundle.unwrap().revision, "commit-of-v1");
    let generation = header(&site, 0).generation;
    site.hub.apply(AirGapCommand::Exported { cluster: "a".to_owned(), generation }.into()).unwrap();
    operate(&mut site, Operation { terminate: true, ..sync });
    let application = site.state().object(&ObjectKey::application(&app("a"))).unwrap().value();
    let message = application["status"]["operationState"]["message"].to_string();
    assert!(message.contains("an earlier export may carry it"), "{message}");
}

#[test]
fn a_session_audits_the_actions_that_no_report_has_delivered() {
    let mut site = air_gapped(Site::without_policy(STATE_VERSION), "14d");
    for command in site.state().site_action_commands(&header(&site, 1), &actions(1)) {
        site.hub.apply(command).unwrap();
    }
    let (key, mut value) = (ObjectKey::new(Kind::Cluster, "", "a"), cluster(&site));
    value["spec"] = json!({});
    let write = Write::Replace { key, part: Part::Main, body: value.to_string(), sealed: None };
    site.hub.apply(Command::Write { writes: vec![write] }).unwrap();
    let unreported = SiteAction::after(&actions(3), site.state().site_delivery("a").unwrap().last_audited()).to_vec();
    assert_eq!(unreported.len(), 2);
    let listed = DeliveryChange::Connected { actions: unreported };
    assert!(site.hub.apply(listed.clone().command("b")).is_err(), "the cluster was never air-gapped");
    site.hub.apply(listed.clone().command("a")).unwrap();
    site.hub.apply(listed.command("a")).unwrap();
    assert_eq!(site.state().decisions_after(0).filter(|link| link.decision.by == "site:a").count(), 3);
}

#[test]
fn a_rollback_at_the_hub_withdraws_a_release_until_it_is_deployed_again() {
    for is_by_user in [true, false] {
        let mut site = air_gapped(if is_by_user { Site::without_policy(STATE_VERSION) } else { site(CANARY) }, "14d");
        let released = |site: &Site| site.state().assignment(&app("a")).unwrap().released.clone();
        let earlier = released(&site);
        site.commit("v2");
        let rejected = released(&site).unwrap();
        let sync = |site: &mut Site, bundle| {
            let uid = site.state().assignment(&app("a")).unwrap().uid.clone();
            let operation = windlass_hub_core::operations::operation(&Default::default(), bundle);
            site.hub
                .apply(Command::Operate { application: app("a"), uid, operation, notes: Default::default() })
                .unwrap();
        };
        if is_by_user {
            report(&mut site, Healthy, 1);
            sync(&mut site, earlier);
        } else {
            report(&mut site, Degraded, 30);
        }
        site.commit("v3");
        site.restart_from_snapshot();
        assert_eq!(site.rules("a").withdrawn, [rejected.digest], "{is_by_user}");
        if is_by_user {
            site.commit("v2");
            assert!(site.rules("a").withdrawn.is_empty());
        }
    }
}

#[test]
fn cluster_values_do_not_end_a_rollback_that_a_user_requested_at_the_site() {
    let mut site = air_gapped(Site::without_policy(STATE_VERSION), "14d");
    for commit in ["v1+@x", "v2+@x"] {
        site.tick();
        site.commit(commit);
        report(&mut site, Healthy, 1);
    }
    site.tick();
    let mut receipt = site.receipt("a", Healthy);
    receipt.applied = Some(bundle("v1+@x").digest);
    let operation = receipt.operation.as_mut().unwrap();
    operation.phase = windlass_model::status::OperationPhase::Failed;
    let syncs = [(app("a"), operation.started_at)].into_iter().collect();
    let listed = DeliveryChange::Listed { report: header(&site, 3), snapshot: None, syncs };
    site.hub.apply(listed.command("a")).unwrap();
    let current = SiteStatus { current: Receipt::V1(receipt), ..status(&site, Healthy, 1) };
    import_next(&mut site, current);
    for content in ["v2+@y", "v2+@z"] {
        site.set_target("a", content, &bundle("v2+@x").revision);
        site.plan();
        assert_eq!(site.content("a"), "v2+@x", "another release would end the rollback");
        assert!(site.condition("a", "Quarantined").contains("site:a"));
    }
    site.commit("v3+@z");
    assert_eq!(site.content("a"), "v3+@z");
}

#[test]
fn a_new_agent_gets_no_release_with_the_cluster_values_of_the_old_one() {
    let mut site = air_gapped(Site::without_policy(STATE_VERSION), "14d");
    site.commit("v1+@x");
    report(&mut site, Healthy, 1);
    assert!(crate::planner::awaiting_site_values(site.state(), "a").is_empty());
    let (key, replaces) = (Digest::of(b"new"), Some(Digest::of(b"a")));
    site.hub.apply(AirGapCommand::Enrol { cluster: "a".to_owned(), key, replaces }.into()).unwrap();
    assert_eq!(Vec::from_iter(crate::planner::awaiting_site_values(site.state(), "a")), [app("a")]);
}

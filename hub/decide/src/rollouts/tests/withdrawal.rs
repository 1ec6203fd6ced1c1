//! Tests that a release can be withdrawn until its agent begins it.

use windlass_model::status::SyncStatus;
use windlass_protocol::message::{AssignmentReceipt, Operation, Receipt, ReleaseHealth};

use super::*;

const ONE_STEP: &str = r#"{"steps": [{"name": "fleet"}]}"#;

/// Returns a site whose agents have all been sent `v2`, with their last reports about `v1`.
fn released() -> (Site, Vec<AssignmentReceipt>) {
    let mut site = site(ONE_STEP);
    let before = ["a", "b", "c", "d"].map(|name| site.receipt(name, Healthy)).into();
    site.commit("v2");
    assert_eq!(site.runs(), "v2 v2 v2 v2");
    (site, before)
}

/// Reports that an agent still runs the version of `before`, and whether it has seen the suspension.
fn report_waiting(site: &mut Site, before: &AssignmentReceipt, is_suspended: bool) {
    let (name, health) = (before.application.name.clone(), Healthy);
    let ordinal = site.state().assignment(&app(&name)).unwrap().ordinal;
    let receipt = AssignmentReceipt { ordinal, sync: SyncStatus::OutOfSync, ..before.clone() };
    let message = String::new();
    let release = ReleaseHealth {
        health,
        worst_health: health,
        new_health: health,
        message,
        is_unconfirmed: false,
        is_suspended,
        unapproved_swap: None,
    };
    site.send(&name, Receipt::of(receipt, Some(release)));
    site.run();
}

#[test]
fn an_abort_takes_back_only_the_releases_that_agents_confirm_as_not_begun() {
    let (mut site, before) = released();
    site.report("a", Healthy);
    report_waiting(&mut site, &before[1], false);
    site.set_reachable("d", false);
    site.decide("abort");
    assert_eq!(site.runs(), "v2 v2 v2 v2");
    assert_eq!(["a", "b", "c", "d"].map(|name| site.rules(name).suspended.is_some()), [false, true, true, true]);
    assert!(site.message().contains("cannot be recalled from cluster d "), "{}", site.message());

    report_waiting(&mut site, &before[1], true);
    site.report("c", Healthy);
    assert_eq!(site.runs(), "v2 v1 v2 v2");
    assert_eq!(["b", "c"].map(|name| site.rules(name).suspended), [None, None]);
    assert!(site.condition("b", "Quarantined").contains("was aborted before"));
    let blocker = crate::rollouts::applications::blocker(site.state(), &app("b")).unwrap();
    assert_eq!(blocker.reason, windlass_model::status::blocker::Reason::Aborted);

    site.decide("retry");
    site.work(60);
    assert_eq!(site.runs(), "v2 v2 v2 v2");
}

#[test]
fn a_pause_takes_back_a_waiting_release_until_the_resume() {
    let (mut site, before) = released();
    site.decide("pause");
    report_waiting(&mut site, &before[0], true);
    assert_eq!(site.runs(), "v1 v2 v2 v2");
    site.decide("resume");
    assert_eq!(site.runs(), "v2 v2 v2 v2");
    assert_eq!(site.rules("b").suspended, None);
    site.work(60);
    assert_eq!(site.phase(), "Succeeded");
}

#[test]
fn terminating_a_sync_that_has_not_begun_releases_nothing() {
    let terminate = || Operation { terminate: true, ..Site::operation(None, false) };
    for mut site in [site(ONE_STEP), Site::without_policy(STATE_VERSION)] {
        site.set_reachable("b", false);
        for hotfix in ["hasty", "urgent"] {
            site.start_sync("b", Site::operation(Some(hotfix), false)).unwrap();
            site.run();
        }
        assert_ne!(site.content("b"), "v1");
        site.start_sync("b", terminate()).unwrap();
        site.run();
        assert_eq!(site.runs(), "v1 v1 v1 v1");
        assert_eq!(site.condition("b", "Quarantined"), "");
        assert!(!site.rules("b").keeps_data);

        site.start_sync("c", Site::operation(Some("urgent"), false)).unwrap();
        site.report("c", Healthy);
        site.start_sync("c", terminate()).unwrap();
        assert_ne!(site.content("c"), "v1");
    }
}

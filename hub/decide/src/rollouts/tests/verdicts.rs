//! Tests of the events that are no evidence against a change.

use windlass_model::{
    ids::Digest,
    status::{
        API_SERVER_ERROR, API_SERVER_UNREACHABLE, HealthStatus,
        HealthStatus::{Progressing, Suspended, Unknown},
        OperationPhase, SyncStatus, WRITE_WITHHELD,
    },
};
use windlass_protocol::message::{AssignmentReceipt, Receipt};

use super::*;

/// Longer than the default deadline.
const LONG: u64 = 900;

impl Site {
    pub(super) fn report_with(&mut self, name: &str, health: HealthStatus, edit: impl FnOnce(&mut AssignmentReceipt)) {
        let mut receipt = self.receipt(name, health);
        edit(&mut receipt);
        self.send(name, Receipt::V1(receipt));
        self.run();
    }

    fn lose_api_server(&mut self, name: &str) {
        self.report_facts(name, json!({API_SERVER_ERROR: API_SERVER_UNREACHABLE}));
        self.report_with(name, Unknown, |receipt| receipt.sync = SyncStatus::Unknown);
    }

    fn regain_api_server(&mut self, name: &str) {
        self.report_facts(name, json!({}));
        self.report(name, Healthy);
    }

    pub(super) fn outcome(&self) -> String {
        format!("{} {}", self.runs(), self.phase())
    }
}

#[test]
fn a_cluster_without_its_api_server_is_left_out_and_catches_up() {
    let mut site = site(CANARY);
    site.lose_api_server("c");
    site.commit("v2");
    site.work(100);
    assert_eq!(site.outcome(), "v2 v2 v1 v2 Succeeded");
    assert!(site.message().contains("the API server of its cluster cannot be reached"), "{}", site.message());
    site.regain_api_server("c");
    assert_eq!(site.runs(), "v2 v2 v2 v2");
}

#[test]
fn a_sync_that_waits_for_the_api_server_fails_only_if_the_server_answers() {
    for (error, content) in [(API_SERVER_UNREACHABLE, "v2"), (WRITE_WITHHELD, "v2"), ("failed calling webhook", "v1")] {
        let mut site = site(CANARY);
        site.commit("v2");
        site.report_with("a", Healthy, |receipt| {
            receipt.applied = Some(bundle("v1").digest);
            let operation = receipt.operation.as_mut().unwrap();
            (operation.phase, operation.finished_at) = (OperationPhase::Running, None);
            operation.message = format!("waiting for the API server: {error}");
        });
        site.wait(LONG);
        assert_eq!((site.content("a"), site.content("b")), (content, "v1"), "{error}");
    }
}

#[test]
fn a_cluster_that_is_lost_with_the_change_stops_later_steps_until_it_returns_or_is_skipped() {
    let mut site = site(APPROVAL);
    site.commit("v2");
    site.work(20);
    site.lose_api_server("a");
    site.decide("approve");
    site.work(LONG);
    assert_eq!(site.runs(), "v2 v1 v1 v1");
    assert!(site.message().contains("API server"), "{}", site.message());
    let mut skipped = site.copy();
    skipped.decide("skip");
    site.regain_api_server("a");
    for mut site in [site, skipped] {
        site.work(100);
        assert_eq!(site.outcome(), "v2 v2 v2 v2 Succeeded");
    }
}

#[test]
fn no_deadline_runs_while_a_workload_is_paused() {
    let mut site = site(CANARY);
    site.commit("v2");
    site.report("a", Suspended);
    site.wait(LONG);
    assert_eq!(site.runs(), "v2 v1 v1 v1");
    assert!(site.message().contains("a workload is paused, so no deadline runs"), "{}", site.message());
    site.report("a", Progressing);
    site.wait(LONG);
    assert_eq!(site.runs(), "v1 v1 v1 v1");
}

#[test]
fn scaling_keeps_the_soak_and_a_brief_failure_restarts_it() {
    for (health, runs) in [(Progressing, "v2 v2 v2 v2"), (Degraded, "v2 v1 v1 v1")] {
        let mut site = site(CANARY);
        site.commit("v2");
        site.report("a", Healthy);
        for _ in 0..4 {
            site.wait(10);
            site.report("a", health);
            site.wait(10);
            assert!(health != Progressing || site.content("b") == "v2" || site.message().contains("healthy again"));
            site.report("a", Healthy);
        }
        assert_eq!(site.runs(), runs, "{health}");
    }
}

#[test]
fn a_step_does_not_pass_while_it_scales_and_fails_if_that_never_ends() {
    let mut site = site(CANARY);
    site.commit("v2");
    site.report("a", Healthy);
    site.report("a", Progressing);
    site.wait(100);
    assert_eq!(site.runs(), "v2 v1 v1 v1");
    site.wait(LONG);
    assert_eq!(site.runs(), "v1 v1 v1 v1");
}

#[test]
fn a_canary_that_gets_a_newer_version_while_it_scales_blocks_no_later_step() {
    let mut site = site(CANARY);
    site.commit("v2");
    site.report("a", Healthy);
    site.wait(70);
    site.report("a", Progressing);
    site.commit("v3");
    assert_eq!(site.runs(), "v3 v2 v2 v2");
    site.work(200);
    assert_eq!(site.runs(), "v3 v3 v3 v3");
}

#[test]
fn after_its_step_only_a_changed_resource_rolls_back() {
    let mut site = site(APPROVAL);
    site.commit("v1+nightly");
    site.work(20);
    site.decide("approve");
    site.work(100);
    site.commit("v2+nightly");
    site.work(20);
    let fail = |site: &mut Site, object: &str| {
        site.report_with("a", Degraded, |receipt| receipt.detail = Some(Digest::of(object.as_bytes())));
        site.wait(LONG);
    };
    fail(&mut site, "1");
    site.decide("approve");
    assert_eq!((site.content("a"), site.content("b")), ("v2+nightly", "v1+nightly"));
    assert!(site.message().contains("is not part of the change"), "{}", site.message());

    let mut recovered = site.copy();
    recovered.report("a", Healthy);
    assert_eq!(recovered.content("b"), "v2+nightly");
    fail(&mut site, "0");
    assert_eq!(site.content("a"), "v1+nightly");
}

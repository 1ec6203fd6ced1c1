//! Tests that resources that were already unhealthy are not attributed to a rollout.

use serde_json::{Value, json};
use windlass_engine::Propagation;
use windlass_formats::time::Millis;
use windlass_model::{
    manifest::ResourceKey,
    status::HealthStatus::{self, Degraded, Healthy, Suspended},
};
use windlass_protocol::rules::{ApplicationRules, LastReportedStatus};

use crate::driver::*;

const MINUTE: Millis = Millis(60_000);

/// Returns Deployments `a`, `b` and so on with these images, and a ConfigMap.
fn bundle(images: &str, value: &str) -> Vec<Value> {
    let workloads = ["a", "b", "c"].into_iter().zip(images.split(' ')).map(|(name, image)| deployment(name, image));
    workloads.chain([config("settings", value)]).collect()
}

impl Driver {
    /// Returns the health attributed to the rollout, and the health of the resources that were healthy before it.
    fn charged(&self) -> (HealthStatus, HealthStatus) {
        let status = self.status();
        status.release.map_or((status.health, status.health), |release| (release.health, release.new_health))
    }

    /// Releases another bundle although the previous one was not verified.
    fn supersede(&mut self, manifests: &[Value]) {
        self.release(manifests);
        self.run(MINUTE);
    }
}

#[test]
fn each_resource_is_evaluated_separately() {
    for automated in [None, Some(ALL)] {
        for (before, after, charged, named) in [
            ("bad ok", "bad ok", (Healthy, Healthy), ""),
            ("bad ok", "bad bad", (Degraded, Degraded), "default/b"),
            ("bad ok", "bad2 ok", (Degraded, Healthy), "default/a"),
            ("bad ok", "bad2 bad", (Degraded, Degraded), "default/b"),
            ("bad bad", "ok bad", (Healthy, Healthy), ""),
            ("bad bad", "bad bad2", (Degraded, Healthy), "default/b"),
            ("bad", "bad bad", (Degraded, Degraded), "default/b"),
        ] {
            let mut driver = Driver::new(automated);
            driver.roll_out(&bundle(before, "1"));
            driver.roll_out(&bundle(after, "2"));
            driver.restart();
            driver.run(MINUTE);
            assert_eq!(driver.charged(), charged, "{before} to {after}");
            let message = driver.status().release.unwrap().message;
            assert!(message.contains(named) && message.is_empty() == named.is_empty(), "{after}: {message}");
        }
    }
}

#[test]
fn resources_changed_by_an_unverified_revision_are_not_exempt() {
    for (first, charged) in [("bad bad", (Degraded, Degraded)), ("bad2 ok", (Degraded, Healthy))] {
        let mut driver = Driver::new(Some(ALL));
        driver.roll_out(&bundle("bad ok", "1"));
        driver.roll_out(&bundle(first, "1"));
        driver.supersede(&bundle(first, "2"));
        assert_eq!(driver.charged(), charged, "{first}");
    }
}

#[test]
fn the_rollout_after_a_rollback_records_a_new_baseline() {
    let mut driver = Driver::new(Some(ALL));
    driver.roll_out(&bundle("bad ok", "1"));
    driver.roll_out(&bundle("bad2 bad", "1"));
    driver.roll_back();
    assert_eq!(driver.charged().1, Healthy);
    driver.supersede(&bundle("bad ok", "2"));
    assert_eq!(driver.charged(), (Healthy, Healthy));
}

#[test]
fn a_progressing_resource_is_exempt_until_it_is_healthy() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&bundle("ok", "1"));
    driver.run(Millis(100));
    driver.assignment.last_good.clone_from(&driver.assignment.released);
    driver.release(&bundle("ok", "2"));
    driver.run(Millis(100));
    assert!(driver.status().release.is_some(), "{:?}", driver.status());
    driver.run(MINUTE);
    assert_eq!(driver.status().release, None);
}

#[test]
fn a_suspended_resource_is_exempt_while_it_stays_suspended() {
    let paused = |image: &str, is_paused: bool| {
        let mut workload = deployment("a", image);
        workload["spec"]["paused"] = json!(is_paused);
        [workload]
    };
    let mut driver = Driver::new(Some(ALL));
    driver.roll_out(&paused("ok", true));
    driver.roll_out(&paused("ok2", true));
    assert_eq!((driver.status().health, driver.charged()), (Suspended, (Healthy, Healthy)));
    driver.roll_out(&paused("bad", false));
    assert_eq!(driver.charged(), (Degraded, Degraded));
}

#[test]
fn after_a_lost_disk_exemptions_need_the_hubs_confirmation() {
    for (was_sick_before, health) in [(false, Degraded), (true, Healthy)] {
        let mut driver = Driver::new(Some(ALL));
        driver.roll_out(&bundle("bad", "1"));
        driver.roll_out(&bundle("bad", "2"));
        let status = driver.status();
        driver.disk = None;
        driver.restart();
        let last = LastReportedStatus {
            applied: status.applied,
            operation: status.operation,
            was_sick_before,
            ..Default::default()
        };
        driver.reconciler.handle_rules(ApplicationRules { last: Some(Box::new(last)), ..ApplicationRules::default() });
        driver.run(MINUTE);
        assert_eq!(driver.charged().0, health);
    }
}

#[test]
fn a_job_may_expire_once_it_has_succeeded() {
    for (image, charged) in [("ok", Healthy), ("bad", HealthStatus::Missing)] {
        let mut job = hook("once", "", image);
        job["metadata"]["annotations"] = json!({});
        job["spec"]["ttlSecondsAfterFinished"] = json!(100);
        let mut driver = Driver::new(None);
        driver.roll_out(&[config("a", "1")]);
        driver.roll_out(&[config("a", "1"), job]);
        let key = ResourceKey::of(driver.live("Job", "once").unwrap());
        driver.cluster.delete(&key, None, Propagation::Background).unwrap();
        driver.run(MINUTE);
        assert_eq!(driver.charged().0, charged);
    }
}

#[test]
fn only_a_workload_that_its_manifest_suspends_is_healthy_for_the_rollout() {
    let mut paused = deployment("a", "ok2");
    paused["spec"]["paused"] = json!(true);
    let mut driver = Driver::new(Some(ALL));
    driver.roll_out(&bundle("ok ok", "1"));
    driver.roll_out(&[paused, deployment("b", "ok"), wave(config("settings", "2"), 1)]);
    assert_eq!((driver.status().health, driver.charged()), (Suspended, (Healthy, Healthy)));
    assert_eq!(driver.status().applied, driver.status().target, "the next wave must not wait for the workload");
    let key = ResourceKey::of(driver.live("Deployment", "b").unwrap());
    driver.cluster.patch(&key, &json!({"spec": {"paused": true}}), "kubectl").unwrap();
    driver.run(MINUTE);
    assert_eq!(driver.charged(), (Suspended, Suspended));
}

#[test]
fn the_status_marks_unchanged_resources_that_were_unhealthy_before_the_sync() {
    let mut driver = Driver::new(Some(ALL));
    driver.supersede(&bundle("bad bad ok", "1"));
    driver.supersede(&bundle("bad bad2 bad", "2"));
    // A second sync of the same bundle must not exempt the resources that the first one broke.
    driver.sync(|_| {});
    driver.run(MINUTE);
    driver.restart();
    driver.run(MINUTE);
    let marked = driver.status().resources.into_iter().filter(|resource| resource.was_unhealthy);
    assert_eq!(marked.map(|resource| resource.name).collect::<Vec<_>>(), ["a"]);
}

#[test]
fn a_failed_run_of_a_cron_job_counts_against_one_release_only() {
    let nightly = |schedule: &str, value: &str| {
        let spec = json!({"schedule": schedule});
        [
            json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "report"}, "spec": spec}),
            config("a", value),
        ]
    };
    let finish_run = |driver: &mut Driver, started: u8, succeeded: u8| {
        let key = ResourceKey::of(driver.live("CronJob", "report").unwrap());
        let [started, succeeded] = [started, succeeded].map(|day| format!("2026-01-0{day}T03:00:00Z"));
        let status = json!({"status": {"lastScheduleTime": started, "lastSuccessfulTime": succeeded}});
        driver.cluster.patch(&key, &status, "controller").unwrap();
        driver.run(MINUTE);
    };
    let mut driver = Driver::new(Some(ALL));
    driver.roll_out(&nightly("@daily", "1"));
    finish_run(&mut driver, 1, 1);
    driver.roll_out(&nightly("@daily", "2"));
    finish_run(&mut driver, 2, 1);
    assert_eq!(driver.charged(), (Degraded, Degraded));
    for schedule in ["@daily", "@hourly"] {
        driver.supersede(&nightly(schedule, "3"));
        assert_eq!((driver.status().health, driver.charged()), (Degraded, (Healthy, Healthy)));
    }
    finish_run(&mut driver, 3, 3);
    finish_run(&mut driver, 4, 3);
    assert_eq!(driver.charged(), (Degraded, Degraded));
}

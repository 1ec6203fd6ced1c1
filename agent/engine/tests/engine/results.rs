//! Tests of the message and the per-resource results of a sync.

use serde_json::json;
use windlass_formats::time::Millis;
use windlass_model::status::{HealthStatus, OperationPhase};
use windlass_protocol::message::{Detail, OPERATION_MESSAGE_MAX};

use crate::driver::*;

const MINUTE: Millis = Millis(60_000);

/// Returns the name, status, hook type and hook phase of each result.
fn results(driver: &Driver) -> Vec<String> {
    let results = driver.status().sync_result.into_iter();
    results.map(|it| format!("{} {} {} {}", it.name, it.status, it.hook_type, it.hook_phase)).collect()
}

#[test]
fn a_failed_sync_lists_its_hooks_but_not_the_tasks_after_them() {
    let mut driver = Driver::new(None);
    let hooks =
        [hook("first", "PreSync", "ok"), wave(hook("second", "PreSync", "bad"), 1), hook("last", "PostSync", "ok")];
    driver.release(&[hooks.as_slice(), &[config("a", "1")]].concat());
    driver.sync(|_| {});
    driver.run(MINUTE);
    assert_eq!(results(&driver), ["first Synced PreSync Succeeded", "second Synced PreSync Failed"]);
}

#[test]
fn resources_that_a_sync_leaves_out_have_no_result() {
    for (option, expected) in [("true", 1), ("false", 2)] {
        let mut driver = Driver::new(None);
        driver.assignment.policy.sync_options = vec![format!("ApplyOutOfSyncOnly={option}")];
        for value in ["1", "2"] {
            driver.release(&[config("a", value), config("b", "1")]);
            driver.sync(|_| {});
            driver.run(MINUTE);
        }
        assert_eq!(results(&driver), ["a Synced  Succeeded", "b Synced  Succeeded"][..expected]);
    }
}

#[test]
fn the_error_for_an_unserved_version_names_the_installed_one() {
    for (group, version) in [("apps", "v9"), ("wrong.example.com", "v1")] {
        let (mut driver, mut manifest) = (Driver::new(None), deployment("web", "web:1"));
        manifest["apiVersion"] = json!(format!("{group}/{version}"));
        driver.release(&[manifest]);
        driver.sync(|_| {});
        driver.run(MINUTE);
        let (phase, message) = driver.phase();
        assert_eq!(phase, OperationPhase::Failed);
        assert!(message.contains(&format!("could not find version \"{version}\" of {group}/Deployment")), "{message}");
        assert!(message.contains("Version \"v1\" of apps/Deployment is installed"), "{message}");
    }
}

#[test]
fn the_detailed_report_has_the_whole_message_up_to_its_limit() {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[config("a", "1")]);
    driver.run(MINUTE);
    let mut status = driver.status();
    assert_eq!(status.long_message(), None);
    for words in [1_000, OPERATION_MESSAGE_MAX] {
        let message = format!("start {}end", "ü ".repeat(words));
        status.operation.as_mut().unwrap().message.clone_from(&message);
        let long = serde_json::from_slice::<Detail>(&status.detail_json().unwrap()).unwrap().sync_message.unwrap();
        let receipt = status.receipt(Millis(0), None);
        assert_eq!(long.short, receipt.assignment().unwrap().operation.as_ref().unwrap().message);
        assert_eq!(long.whole == message, words == 1_000);
        assert!(long.whole.chars().count() <= OPERATION_MESSAGE_MAX && long.whole.ends_with("end"));
    }
}

/// Rollouts and dependencies read the reported health. The hub derives the displayed one from the resources.
#[test]
fn one_missing_resource_is_reported_as_missing_unless_its_health_is_ignored() {
    let mut driver = Driver::new(None);
    let ignored = annotated(config("b", "1"), "argocd.argoproj.io/ignore-healthcheck", "true");
    driver.release(&[config("a", "1")]);
    driver.sync(|_| {});
    driver.run(MINUTE);
    driver.release(&[config("a", "1"), ignored, config("c", "1")]);
    driver.run(MINUTE);
    let status = driver.status();
    assert_eq!(status.health, HealthStatus::Missing);
    assert_eq!(Vec::from_iter(status.resources.iter().filter(|it| it.is_missing()).map(|it| &it.name)), ["c"]);
}

//! Tests of syncs that exceed their timeout, or whose writes hang, as behind an admission webhook that does not respond.

use serde_json::Value;
use windlass_engine::settings::Settings;
use windlass_formats::time::Millis;
use windlass_model::status::OperationPhase;
use windlass_protocol::rules::ApplicationRules;

use crate::driver::*;

const SECONDS: Millis = Millis(10_000);

/// Returns a webhook's configuration in wave 0, and many resources in wave 1 that it checks.
fn bundle(webhook: &str, checked: &str) -> Vec<Value> {
    let checked = (0..100).map(|number| wave(config(&format!("checked-{number}"), checked), 1));
    checked.chain([config("webhook", webhook)]).collect()
}

fn with_hanging_webhook() -> Driver {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&bundle("broken", "1"));
    driver.run(SECONDS);
    driver.hangs = Some("checked");
    driver
}

#[test]
fn one_round_of_hanging_dry_runs_is_followed_by_the_earlier_wave() {
    let mut driver = with_hanging_webhook();
    driver.release(&bundle("repaired", "2"));
    driver.run(SECONDS);
    assert_eq!(driver.time_out(), Settings::default().concurrency);
    assert_eq!(driver.live("ConfigMap", "webhook").unwrap()["data"]["value"], "repaired");
    driver.hangs = None;
    driver.run(SECONDS);
    assert_eq!(driver.phase().0, OperationPhase::Succeeded);
}

#[test]
fn a_hanging_write_shows_its_error_and_is_retried_once() {
    let mut driver = Driver::new(Some(ALL));
    driver.hangs = Some("checked");
    driver.release(&[config("checked", "1")]);
    driver.run(SECONDS);
    assert_eq!(driver.time_out(), 1);
    assert_eq!(driver.phase().1, "waiting for ConfigMap default/checked: the webhook hangs");
    assert_eq!(driver.time_out(), 1);
    assert_eq!(driver.phase().0, OperationPhase::Failed);
    assert!(driver.phase().1.contains("the webhook hangs"));
}

#[test]
fn a_new_revision_does_not_wait_for_every_hanging_write() {
    let mut driver = with_hanging_webhook();
    driver.release(&bundle("broken", "2"));
    driver.run(SECONDS);
    driver.time_out();
    driver.run(SECONDS);
    driver.release(&bundle("repaired", "2"));
    // The writes of the old revision, and then the dry runs of the new one.
    for _ in 0..2 {
        driver.run(SECONDS);
        assert_eq!(driver.time_out(), Settings::default().concurrency);
    }
    assert_eq!(driver.live("ConfigMap", "webhook").unwrap()["data"]["value"], "repaired");
}

#[test]
fn the_sync_timeout_ends_only_syncs_that_start_after_it_is_set() {
    let rules = ApplicationRules { sync_timeout: Some(Millis(25_000)), ..ApplicationRules::default() };
    for is_set_before in [true, false] {
        let mut driver = Driver::new(Some(ALL));
        driver.cluster.delays.job = Millis(60_000);
        if is_set_before {
            driver.reconciler.handle_rules(rules.clone());
        }
        driver.release(&[hook("migrate", "PreSync", "ok"), config("a", "1")]);
        driver.run(SECONDS);
        driver.stored_rules = Some(rules.clone());
        driver.restart();
        driver.run(SECONDS);
        assert_eq!(driver.phase().0, OperationPhase::Running);
        driver.run(SECONDS);
        assert_eq!(driver.live("Job", "migrate").is_none(), is_set_before);
        driver.run(Millis(120_000));
        assert_eq!(driver.live("ConfigMap", "a").is_none(), is_set_before, "the sync must not start again");
        let overdue = (OperationPhase::Failed, "Operation terminated, triggered by controller sync timeout".to_owned());
        assert_eq!(driver.phase() == overdue, is_set_before, "{:?}", driver.phase());
    }
}

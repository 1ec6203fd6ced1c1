//! Runs random sequences of changes. The engine must converge, never delete another Application's resources, and never
//! panic. The driver checks invariants at every action.

use proptest::prelude::*;
use serde_json::{Value, json};
use windlass_engine::{DryRun, FailureReason, Propagation, tracking};
use windlass_formats::time::Millis;
use windlass_model::{manifest::ResourceKey, status::SyncStatus};
use windlass_protocol::message::{Detail, RetryPolicy, SyncResultResource};

use crate::driver::*;

/// One random event in a test sequence.
#[derive(Clone, Debug)]
enum Event {
    Release(Vec<(u8, u8)>),
    Edit(u8),
    DeleteLive(u8),
    Foreign(u8),
    Crash(u8),
    Reject(u8),
    Accept(u8),
    Down,
    Up,
    DiskFull(bool),
    Sync,
    Wait(u16),
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        4 => prop::collection::vec((0..6_u8, 0..3_u8), 0..6).prop_map(Event::Release),
        2 => (0..6_u8).prop_map(Event::Edit),
        2 => (0..6_u8).prop_map(Event::DeleteLive),
        1 => (0..6_u8).prop_map(Event::Foreign),
        2 => (1..20_u8).prop_map(Event::Crash),
        1 => (0..6_u8).prop_map(Event::Reject),
        1 => (0..6_u8).prop_map(Event::Accept),
        1 => Just(Event::Down),
        1 => Just(Event::Up),
        2 => any::<bool>().prop_map(Event::DiskFull),
        1 => Just(Event::Sync),
        4 => (1..5_000_u16).prop_map(Event::Wait),
    ]
}

fn name(index: u8) -> String {
    format!("object-{index}")
}

fn manifest(index: u8, value: u8) -> Value {
    match index % 3 {
        0 => config(&name(index), &value.to_string()),
        1 => wave(config(&name(index), &value.to_string()), i64::from(index) - 2),
        _ => deployment(&name(index), &format!("web:{value}")),
    }
}

fn live_key(driver: &Driver, index: u8) -> Option<ResourceKey> {
    let kinds = ["ConfigMap", "Deployment"];
    let found = driver.cluster.iter().find(|(key, _)| key.name == name(index) && kinds.contains(&&*key.kind));
    found.map(|(key, _)| key.clone())
}

fn happen(driver: &mut Driver, event: &Event) {
    match event {
        Event::Release(objects) => {
            let manifests: Vec<Value> = objects.iter().map(|(index, value)| manifest(*index, *value)).collect();
            driver.release(&manifests);
        }
        Event::Edit(index) => {
            if let Some(key) = live_key(driver, *index) {
                let patch = json!({"data": {"value": "edited", "more": "x"}, "spec": {"replicas": 1}});
                driver.cluster.patch(&key, &patch, "kubectl-edit").unwrap();
            }
        }
        Event::DeleteLive(index) => {
            if let Some(key) = live_key(driver, *index) {
                driver.cluster.faults.rejections.clear();
                driver.cluster.delete(&key, None, Propagation::Background).unwrap();
            }
        }
        Event::Foreign(index) => {
            let mut object = config(&format!("foreign-{index}"), "1");
            object["metadata"]["namespace"] = json!("default");
            driver.cluster.apply(&object, "someone", DryRun::No).unwrap();
        }
        Event::Crash(after) => driver.crash_at = Some((driver.actions + usize::from(*after), after % 2 == 0)),
        Event::Reject(index) => {
            driver.cluster.faults.reject("ConfigMap", &name(*index), "denied");
        }
        Event::Accept(index) => driver.cluster.faults.accept("ConfigMap", &name(*index)),
        Event::Down => driver.cluster.faults.down = Some("connection refused".to_owned()),
        Event::Up => driver.cluster.faults.down = None,
        Event::DiskFull(is_full) => driver.save_failure = is_full.then_some(FailureReason::Disk),
        Event::Sync => driver.sync(|operation| operation.prune = true),
        Event::Wait(millis) => driver.run(Millis(u64::from(*millis))),
    }
}

#[test]
fn an_unchanged_resource_has_a_complete_result_and_keeps_its_message_once_it_leaves_git() {
    let mut driver = Driver::new(None);
    for value in ["1", "2"] {
        driver.release(&[config("a", value), config("b", "1")]);
        driver.sync(|_| ());
        driver.run(Millis(5_000));
    }
    let results = driver.status().sync_result;
    assert_eq!(results[0].message, "configmap/a configured");
    let (name, message) = ("b".to_owned(), "configmap/b unchanged".to_owned());
    assert_eq!(results[1], SyncResultResource { name, message, ..results[0].clone() });
    driver.release(&[config("a", "2")]);
    driver.run(Millis(5_000));
    let line = driver.status().resources[1].clone();
    assert_eq!((line.requires_pruning, line.message.as_str()), (true, "configmap/b unchanged"));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, max_shrink_time: 20_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn reusing_earlier_results_changes_no_status_write_or_resume_point(events in prop::collection::vec(event(), 1..16)) {
        let [mut reusing, mut plain] = [Driver::new(Some(ALL)), Driver::new(Some(ALL))];
        plain.loaded = None;
        for event in &events {
            for driver in [&mut reusing, &mut plain] {
                happen(driver, event);
                driver.run(Millis(1));
            }
            let (status, expected) = (reusing.status(), plain.status());
            let detail = Detail {
comparison: status.comparison.clone(),
                resource_facts: expected.resource_facts.clone(),
                resources: expected.resources.to_vec(),
                sync_result: expected.sync_result.to_vec(),
                sync_started_at: expected.operation.as_ref().map(|it| it.started_at.rfc3339()).unwrap_or_default(),
                sync_message: expected.long_message(),
                conditions: expected.warnings.clone(),
                blockers: expected.blockers.clone(),
                images: Some(expected.images.clone()),
            };
            let json = String::from_utf8(status.detail_json().unwrap()).unwrap();
            prop_assert_eq!(json, serde_json::to_string(&detail).unwrap());
            prop_assert_eq!(status, expected);
            prop_assert_eq!((&reusing.log, &reusing.disk), (&plain.log, &plain.disk));
        }
    }

    #[test]
    fn the_cluster_converges_to_the_release(events in prop::collection::vec(event(), 1..40)) {
        let mut driver = Driver::new(Some(windlass_protocol::message::Automated { allow_empty: true, ..ALL }));
        driver.assignment.policy.retry = RetryPolicy { limit: 3, ..RetryPolicy::default() };
        for event in &events {
            happen(&mut driver, event);
        }
        let foreign = driver.cluster.iter().filter(|(key, _)| key.name.starts_with("foreign-")).count();
        // Remove all faults and release a final bundle.
        driver.cluster.faults.down = None;
        driver.cluster.faults.rejections.clear();
        (driver.crash_at, driver.save_failure) = (None, None);
        driver.run(Millis(600_000));
        driver.release(&[config("final", "1"), deployment("object-2", "web:9")]);
        driver.run(Millis(900_000));
        let status = driver.status();
        prop_assert_eq!(status.sync, SyncStatus::Synced, "{:#?}", status);
        let managed: Vec<&str> = driver
            .cluster
            .iter()
            .filter(|(_, object)| tracking::tracked_by(object) == Some("shop"))
            .map(|(key, _)| key.name.as_str())
            .collect();
        prop_assert_eq!(managed, vec!["final", "object-2"]);
        let left = driver.cluster.iter().filter(|(key, _)| key.name.starts_with("foreign-")).count();
        prop_assert_eq!(left, foreign);
    }
}

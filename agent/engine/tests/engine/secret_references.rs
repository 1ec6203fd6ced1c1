//! Tests how a reconciler follows the values that Secrets refer to.

use serde_json::{Value, json};
use windlass_engine::Propagation;
use windlass_formats::time::Millis;
use windlass_model::{
    manifest::ResourceKey,
    secret_references::REFERENCES_ANNOTATION,
    status::{OperationPhase, conditions},
};
use windlass_protocol::message::Automated;

use super::driver::{ALL, Driver, config, deployment};

const MINUTE: Millis = Millis(60_000);

fn secret(value: &str) -> Value {
    let metadata = json!({"name": "db", "annotations": {REFERENCES_ANNOTATION: "password=rds/password"}});
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": {"password": value}})
}

#[test]
fn a_changed_value_is_applied_without_self_heal_and_nothing_else_is() {
    let mut driver = Driver::new(Some(Automated { self_heal: false, ..ALL }));
    let digest = driver.release(&[secret("b25l"), config("a", "1")]);
    driver.run(MINUTE);
    let drifted = driver.live("ConfigMap", "a").cloned();
    // The other ConfigMap stands for drift: the live object differs from its manifest.
    driver.reconciler.handle_desired(digest, Ok(vec![secret("dHdv"), config("a", "2")]));
    driver.run(MINUTE);
    assert_eq!(driver.live("Secret", "db").unwrap()["data"]["password"], "dHdv");
    assert_eq!(driver.live("ConfigMap", "a").cloned(), drifted);
}

#[test]
fn a_secret_that_a_failed_sync_has_left_behind_is_reported() {
    let is_reported =
        |driver: &Driver| driver.status().conditions().iter().any(|it| it.kind == conditions::SECRET_REFERENCE_WARNING);
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[secret("b25l")]);
    driver.run(MINUTE);
    let mut malformed = deployment("web", "web:1");
    malformed["spec"]["replicas"] = json!("many");
    driver.release(&[secret("dHdv"), malformed]);
    driver.run(MINUTE);
    assert!(is_reported(&driver));
    driver.release(&[secret("dHdv")]);
    driver.run(MINUTE);
    assert!(!is_reported(&driver));
}

#[test]
fn a_value_without_a_source_is_kept_but_never_written_again() {
    let mut driver = Driver::new(Some(ALL));
    let digest = driver.release(&[secret("b25l")]);
    driver.run(MINUTE);
    let key = ResourceKey::of(driver.live("Secret", "db").unwrap());
    driver.reconciler.handle_kept_values([(digest, key.clone(), "password".to_owned())].into());
    driver.sync(|_| {});
    driver.run(MINUTE);
    assert_eq!(driver.phase().0, OperationPhase::Succeeded);

    driver.cluster.delete(&key, None, Propagation::Background).unwrap();
    driver.run(MINUTE);
    assert!(driver.live("Secret", "db").is_none());
    driver.sync(|_| {});
    driver.run(MINUTE);
    assert!(driver.live("Secret", "db").is_none());
    assert_ne!(driver.phase().0, OperationPhase::Succeeded);
}

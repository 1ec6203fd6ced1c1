//! Tests that a sync keeps the hooks that have data.

use serde_json::{Value, json};
use windlass_formats::time::Millis;
use windlass_model::status::OperationPhase;

use crate::{driver::*, rollback::claim};

const MINUTE: Millis = Millis(60_000);
const CLAIM: &str = "PersistentVolumeClaim";

fn as_hook(manifest: Value, policy: &str) -> Value {
    let hook = annotated(manifest, "helm.sh/hook", "pre-install,pre-upgrade");
    annotated(hook, "helm.sh/hook-delete-policy", policy)
}

fn deploy(driver: &mut Driver, manifest: &Value, value: &str) {
    driver.release(&[manifest.clone(), config("web", value)]);
    driver.run(MINUTE);
    assert_eq!(driver.phase().0, OperationPhase::Succeeded, "{:?}", driver.phase());
    assert_eq!(driver.live("ConfigMap", "web").unwrap()["data"]["value"], value);
}

fn uid(driver: &Driver, kind: &str) -> Option<Value> {
    driver.live(kind, "data").map(|live| live["metadata"]["uid"].clone())
}

#[test]
fn a_claim_or_namespace_that_is_a_hook_is_updated_in_place() {
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "data"}});
    for (kind, manifest) in [(CLAIM, claim("data", "1Gi")), ("Namespace", namespace)] {
        for policy in ["", "before-hook-creation"] {
            let (mut driver, hook) = (Driver::new(Some(ALL)), as_hook(manifest.clone(), policy));
            deploy(&mut driver, &hook, "1");
            let first = uid(&driver, kind).unwrap();
            deploy(&mut driver, &annotated(hook, "example.com/team", "shop"), "2");
            assert_eq!(uid(&driver, kind), Some(first), "{kind} {policy}");
            assert_eq!(driver.live(kind, "data").unwrap()["metadata"]["annotations"]["example.com/team"], "shop");
        }
    }
}

#[test]
fn a_policy_deletes_only_the_claim_that_its_sync_has_created() {
    let scratch = as_hook(claim("data", "1Gi"), "hook-succeeded");
    let mut driver = Driver::new(Some(ALL));
    deploy(&mut driver, &scratch, "1");
    assert_eq!(uid(&driver, CLAIM), None);

    deploy(&mut driver, &claim("data", "1Gi"), "2");
    let first = uid(&driver, CLAIM).unwrap();
    deploy(&mut driver, &scratch, "3");
    assert_eq!(uid(&driver, CLAIM), Some(first));
}

#[test]
fn a_claim_that_moves_to_a_hook_of_another_application_is_still_wanted() {
    let mut driver = Driver::new(None);
    driver.release(&[as_hook(claim("data", "1Gi"), ""), hook("migrate", "PreSync", "ok")]);
    driver.run(MINUTE);
    let wants = |name: &str| driver.reconciler.desires(&|key| key.name == name);
    assert_eq!((wants("data"), wants("migrate")), (Some(true), Some(false)));
}

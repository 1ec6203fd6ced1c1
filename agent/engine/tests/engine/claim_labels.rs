//! Tests of StatefulSets whose claim templates were labelled by another version of Kustomize.

use serde_json::{Value, json};
use windlass_formats::time::Millis;
use windlass_model::status::SyncStatus;

use crate::{driver::*, waiting_prunes::synced};

/// Returns a StatefulSet whose Pods have the label `team: shop`.
fn stateful_set(image: &str, claim_labels: &Value) -> Value {
    let mut set = deployment("db", image);
    set["kind"] = json!("StatefulSet");
    set["spec"]["template"]["metadata"]["labels"]["team"] = json!("shop");
    set["spec"]["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}}]);
    if !claim_labels.is_null() {
        set["spec"]["volumeClaimTemplates"][0]["metadata"]["labels"] = claim_labels.clone();
    }
    set
}

/// Returns the labels of the claim template after a sync of a new image. The simulator accepts any change of them.
fn labels_after_update(old: &Value, new: &Value) -> Value {
    let mut driver = synced(ALL, &[stateful_set("ok:1", old)]);
    driver.release(&[stateful_set("ok:2", new)]);
    driver.run(Millis(60_000));
    driver.restart();
    driver.run(Millis(60_000));
    assert_eq!(driver.status().sync, SyncStatus::Synced);
    let spec = &driver.live("StatefulSet", "db").unwrap()["spec"];
    assert_eq!(spec["template"]["spec"]["containers"][0]["image"], "ok:2");
    spec["volumeClaimTemplates"][0]["metadata"]["labels"].clone()
}

#[test]
fn a_write_neither_adds_nor_removes_a_label_of_the_pod_template() {
    let team = json!({"team": "shop"});
    assert_eq!(labels_after_update(&team, &Value::Null), team);
    assert_eq!(labels_after_update(&Value::Null, &team), Value::Null);
}

#[test]
fn other_edits_of_claim_labels_are_sent() {
    for (old, new) in [
        (Value::Null, json!({"backup": "daily"})),
        (json!({"backup": "daily"}), Value::Null),
        (Value::Null, json!({"team": "other"})),
        (json!({"team": "old"}), json!({"team": "shop"})),
    ] {
        assert_eq!(labels_after_update(&old, &new), new, "{old}");
    }
}

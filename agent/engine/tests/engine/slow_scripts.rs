//! Tests that a jq result that arrives late changes only the time of a sync.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use serde_json::{Value, json};
use windlass_engine::{DryRun, Environment, Extension};
use windlass_formats::{json::Json, time::Millis};
use windlass_model::status::{Health, SyncStatus};

use crate::driver::{ALL, Driver};

/// Selects `data.theirs`, but postpones the result for each object that it has not seen.
#[derive(Debug, Default)]
struct Slow(Mutex<(BTreeSet<String>, bool)>);

impl Extension for Slow {
    fn health(&self, _: &Value) -> Option<Health> {
        None
    }

    fn paths(&self, _: &str, object: &Value) -> Result<Vec<String>, String> {
        let (seen, has_postponed) = &mut *self.0.lock().unwrap();
        *has_postponed = *has_postponed || seen.insert(object.to_string());
        if *has_postponed { Err("later".to_owned()) } else { Ok(vec!["/data/theirs".to_owned()]) }
    }

    fn has_postponed(&self) -> bool {
        self.0.lock().unwrap().1
    }
}

fn map(name: &str, ours: &str, theirs: &str) -> Value {
    let metadata = json!({"name": name, "namespace": "default"});
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"ours": ours, "theirs": theirs}})
}

#[test]
fn a_late_result_neither_overwrites_an_ignored_field_nor_loses_a_baseline() {
    let (mut driver, slow) = (Driver::new(Some(ALL)), Arc::new(Slow::default()));
    let extension = Arc::clone(&slow);
    driver.reconciler.handle_environment(Arc::new(Environment { extension, ..Environment::default() }));
    driver.assignment.policy.ignore_differences = vec![Json(json!({"kind": "ConfigMap", "jqPathExpressions": ["."]}))];
    driver.assignment.policy.sync_options = vec!["RespectIgnoreDifferences=true".to_owned()];
    driver.admission = Some(|manifest| {
        manifest["data"]["ours"] = json!(manifest["data"]["ours"].as_str().unwrap().to_uppercase());
    });
    let settle = |driver: &mut Driver| {
        for _ in 0..100 {
            slow.0.lock().unwrap().1 = false;
            driver.run(Millis(200));
        }
    };
    driver.release(&[map("a", "one", "git"), map("b", "one", "git")]);
    settle(&mut driver);
    let mut edit = map("a", "", "edited");
    edit["data"].as_object_mut().unwrap().remove("ours");
    driver.cluster.apply(&edit, "kubectl", DryRun::No).unwrap();
    settle(&mut driver);
    driver.release(&[map("a", "two", "git"), map("b", "two", "git")]);
    settle(&mut driver);
    assert_eq!(driver.live("ConfigMap", "a").unwrap()["data"], json!({"ours": "TWO", "theirs": "edited"}));
    assert_eq!((driver.status().sync, driver.log.len()), (SyncStatus::Synced, 4), "{:?}", driver.log);
}

//! Compares manifests with the objects that a real API server stored for them.

use serde_json::{Value, json};
use windlass_engine::{diff, normalize};

fn differences(manifest: &Value, live: &Value) -> Vec<String> {
    let found = diff::compare(
        &normalize::desired(manifest),
        live,
        None,
        diff::Precision::Approximate,
        &diff::KnownTypeFields::default(),
    );
    found.into_iter().map(|it| it.pointer).collect()
}

/// Manifests, and the objects that a real API server stored after creating and replacing them.
const REPLACED: &str = include_str!("../data/defaults/replaced.json");

#[test]
fn server_defaults_are_no_drift_after_a_replace() {
    let pairs: Vec<(Value, Value)> = serde_json::from_str(REPLACED).unwrap();
    for (manifest, live) in &pairs {
        assert_eq!(differences(manifest, live), [""; 0], "{}", manifest["kind"]);
    }
    let deployment = |key: &str, value: Value| {
        let (manifest, live) = pairs.iter().find(|(manifest, _)| manifest["kind"] == "Deployment").unwrap();
        let mut live = live.clone();
        *live.pointer_mut(key).unwrap() = value;
        differences(manifest, &live)
    };
    // A non-default value that was removed from Git is still a difference.
    for (key, value) in [
        ("/spec/revisionHistoryLimit", json!(3)),
        ("/spec/strategy/rollingUpdate/maxUnavailable", json!(1)),
        ("/spec/template/spec/dnsPolicy", json!("Default")),
        ("/spec/template/spec/containers/0/imagePullPolicy", json!("Always")),
        ("/spec/template/spec/containers/0/readinessProbe/periodSeconds", json!(5)),
    ] {
        assert_eq!(deployment(key, value), [key]);
    }
}

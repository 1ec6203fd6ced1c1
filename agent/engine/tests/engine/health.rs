//! Health check tests. Each file `tests/data/health/<kind>-<case>.json` contains a live object and its expected health.

mod argocd;
mod corpus;
mod deliberate;
mod differential;
mod mutation;
mod scripts;
#[path = "../../../../tests/harness/skip.rs"]
mod skip;

use std::{fs, path::PathBuf};

use serde_json::Value;
use windlass_engine::{NoExtension, health};
use windlass_formats::json;

/// Returns each fixture with its path.
fn fixtures() -> Vec<(PathBuf, Value)> {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/health");
    let mut files: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    assert!(files.len() >= 40, "fixtures are missing");
    let read = |file: PathBuf| {
        let text = fs::read_to_string(&file).unwrap();
        let case = serde_json::from_str(&text).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        (file, case)
    };
    files.into_iter().map(read).collect()
}

#[test]
fn fixtures_have_the_expected_health() {
    for (file, case) in fixtures() {
        let live = case.get("live").expect("the case has a live object");
        let found = health::assess(live, &NoExtension).map(|(health, _)| (health.status.to_string(), health.message));
        let expected = case.get("health").filter(|it| !it.is_null()).map(|expected| {
            (json::text(expected, &["status"]).to_owned(), json::text(expected, &["message"]).to_owned())
        });
        assert_eq!(found, expected, "{}", file.display());
    }
}

#[test]
fn of_several_ready_conditions_the_newest_or_else_the_worst_decides() {
    let ready = |status: &str, day: Option<u8>| {
        let time = day.map(|day| format!("2026-01-0{day}T00:00:00Z"));
        serde_json::json!({"type": "Ready", "status": status, "lastTransitionTime": time})
    };
    for (version, kind) in [("example.com/v1", "Database"), ("cert-manager.io/v1", "Certificate")] {
        for (good, bad, is_healthy) in [(Some(1), Some(2), false), (Some(2), Some(1), true), (Some(2), None, false)] {
            let (good, bad) = (ready("True", good), ready("False", bad));
            for conditions in [[&good, &bad], [&bad, &good]] {
                let live =
                    serde_json::json!({"apiVersion": version, "kind": kind, "status": {"conditions": conditions}});
                let (health, _) = health::assess(&live, &NoExtension).unwrap();
                assert_eq!(health.status == windlass_model::status::HealthStatus::Healthy, is_healthy, "{live}");
            }
        }
    }
}

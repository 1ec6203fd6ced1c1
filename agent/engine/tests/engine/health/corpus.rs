//! Argo CD's own samples, read from `$WINDLASS_TEST_INPUTS/conformance/health`.

use std::fs;

use serde_json::Value;
use windlass_engine::{NoExtension, health};
use windlass_formats::{json, yaml};

use super::skip;

/// An object and the state that Argo CD's tests expect for it.
pub(super) struct Sample {
    file: String,
    pub(super) object: Value,
    expected: String,
}

/// Returns the samples, or none if the directory is missing.
pub(super) fn read() -> Vec<Sample> {
    let Some(root) = skip::shared("conformance/health") else { return Vec::new() };
    let index = fs::read_to_string(root.join("index.tsv")).unwrap();
    let samples = index.lines().skip(1).map(|line| {
        let mut columns = line.split('\t').map(str::to_owned);
        let (file, expected) = (columns.next().unwrap(), columns.next().unwrap());
        let text = fs::read(root.join(&file)).unwrap();
        let mut object = yaml::values(&text, &yaml::Options::default()).unwrap().swap_remove(0).value;
        // The expectations are those of the scripts alone. Argo CD itself reports Progressing for any object that is being deleted.
        if expected != "Progressing" {
            json::remove(&mut object, &["metadata", "deletionTimestamp"]);
        }
        Sample { file, object, expected }
    });
    samples.collect()
}

#[test]
fn every_sample_has_the_state_that_argo_cd_expects() {
    let mut wrong = Vec::new();
    for Sample { file, object, expected } in read() {
        let found = health::assess(&object, &NoExtension).map(|(health, _)| health).unwrap_or_default();
        if found.status.as_str() != expected {
            wrong.push(format!("{file}: {found:?}, expected {expected}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

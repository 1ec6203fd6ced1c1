//! Tests a whole repository: the Applications that its ApplicationSets generate, and whether its projects permit them.
//! The repository is `tests/data/bakery`; `guide.rs` does the same for an external sample repository, if it is available.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

mod folder;
mod guide;

use std::path::Path;

use serde_json::{Value, json};
use windlass_decide::projects::{ResolvedDestination, permitted};
use windlass_formats::yaml;
use windlass_model::{manifest::Scope, resource::AppProjectSpec};

use self::folder::Folder;

fn bakery() -> Folder {
    Folder(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data/bakery"))
}

/// Returns the ConfigMap data in an Application's first Kustomize patch.
fn patched_data(spec: &Value) -> Value {
    yaml::value(spec["source"]["kustomize"]["patches"][0]["patch"].as_str().unwrap()).unwrap()["data"].clone()
}

#[test]
fn a_list_generates_applications_from_conditional_templates() {
    let made = bakery().generate("applicationsets/ovens.yaml");
    let expect = [
        ("oven-north", "live", json!({"loaves": "900", "flour": "sacks"})),
        ("oven-south", "live", json!({"loaves": "400", "flour": "bags"})),
        ("oven-trial", "trial", json!({"loaves": "10", "flour": "cups"})),
    ];
    assert_eq!(made.len(), expect.len());
    for (one, (name, stage, data)) in made.iter().zip(expect) {
        assert_eq!((one.name.as_str(), one.project.as_str(), &one.labels["stage"]), (name, "ovens", &stage.to_owned()));
        assert_eq!(one.spec["source"]["path"], format!("oven/{stage}"));
        assert_eq!(patched_data(&one.spec), data, "{name}");
        // The file has `syncPolicy` twice; the two maps and their lists are merged.
        let policy =
            json!({"automated": {"prune": true}, "syncOptions": ["CreateNamespace=true", "ApplyOutOfSyncOnly=true"]});
        assert_eq!(one.spec["syncPolicy"], policy, "{name}");
    }
}

#[test]
fn files_generate_applications_and_large_numbers_stay_integers() {
    let made = bakery().generate("applicationsets/branches.yaml");
    let seats = |one: &Value| {
        let patch = yaml::value(one["source"]["kustomize"]["patches"][0]["patch"].as_str().unwrap()).unwrap();
        patch[0]["value"].clone()
    };
    let found: Vec<_> =
        made.iter().map(|one| (one.name.as_str(), one.labels["town"].as_str(), seats(&one.spec))).collect();
    assert_eq!(found, [("branch-station", "gera", json!("1200000")), ("branch-market", "jena", json!("24"))]);
}

#[test]
fn a_project_denies_the_destination_that_it_does_not_list() {
    let bakery = bakery();
    let denied = bakery.denied("applicationsets/ovens.yaml", "projects/ovens.yaml");
    let sentence = "application destination server 'https://south.example.com' and namespace 'ovens-live' do not match any of \
                    the allowed destinations in project 'ovens'";
    assert_eq!(denied, [("oven-south".to_owned(), sentence.to_owned())]);
    assert_eq!(bakery.denied("applicationsets/branches.yaml", "projects/branches.yaml"), []);
}

#[test]
fn a_project_denies_the_kinds_that_it_does_not_list_or_lists_as_denied() {
    let project: AppProjectSpec = bakery().spec("projects/ovens.yaml");
    let north = ResolvedDestination { server: "https://north.example.com".into(), ..ResolvedDestination::default() };
    let permitted = permitted("ovens", &project, &north);
    let check = |group: &str, kind: &str, scope| {
        permitted.check(group, kind, scope, "ovens-live").map_err(|denial| denial.to_string())
    };
    assert_eq!(check("apps", "Deployment", Scope::Namespaced), Ok(()));
    assert_eq!(check("", "Namespace", Scope::Cluster), Ok(()));
    let denied =
        [("batch", "Job", Scope::Namespaced), ("", "ResourceQuota", Scope::Namespaced), ("", "Node", Scope::Cluster)];
    for (group, kind, scope) in denied {
        let sentence = format!("resource {group}:{kind} is not permitted in project ovens");
        assert_eq!(check(group, kind, scope), Err(sentence));
    }
}

#[test]
fn every_object_fits_its_schema() {
    let folders = ["applicationsets", "projects", "platform", "platform/applications", "config"];
    assert_eq!(bakery().check_schemas(&folders), 7);
}

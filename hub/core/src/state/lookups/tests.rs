//! Compares the lookups with parsing the whole object, on generated objects that repeat the names in unrelated fields.

use proptest::prelude::*;
use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::{application_status::ApplicationStatus, ids::StateRevision, manifest};

use super::*;

/// Names and URLs that the lookups take as arguments. Some are prefixes of others, and some need escaping.
const NAMES: [&str; 7] = ["a/b", "a/b/", "a/bc", "é", "say \"a/b\"", "a\\b", "a\nb"];

/// The fields that the lookups read, each with a value that sets a flag.
fn fields() -> Vec<(Vec<&'static str>, Value)> {
    let mut facts = json!({});
    facts[MISSING_FEATURES_FACT] = json!(["sops"]);
    let mut fields = vec![
        (vec!["metadata", "ownerReferences"], json!([{"kind": "Other", "controller": true}])),
        (vec!["metadata", "ownerReferences"], json!([7, {"kind": "ApplicationSet", "controller": "true"}])),
        (vec!["operation"], json!({})),
        (vec!["spec", "mode"], json!("Observe")),
        (vec!["status", "sync", "status"], json!("Unknown")),
        (vec!["status", "health", "status"], json!("Unknown")),
        (vec!["status", "operationState", "phase"], json!("Terminating")),
        (vec!["status", "operationState", "phase"], json!("Error")),
        (vec!["status", "facts"], facts),
    ];
    let settings = ["syncWindows", "destinationServiceAccounts", "orphanedResources", "namespaces", "sources"];
    fields.extend(settings.map(|name| (vec!["spec", name], json!([]))));
    for name in ["ComparisonError", "InvalidSpecError", "SyncError", "ErrorWarning"] {
        fields.push((vec!["status", "conditions"], json!([null, {"type": name, "message": "ComparisonError"}])));
    }
    for name in NAMES {
        fields.extend([
            (vec!["metadata", "annotations", name], json!(name)),
            (vec!["metadata", "finalizers"], json!([1, name])),
            (vec!["data", name], json!("")),
            (vec!["spec", "strategy", "type"], json!(name)),
            (vec!["spec", "servers"], json!([1, name])),
        ]);
    }
    fields
}

/// Returns an object in which each field is in its place, has another type, or is nested or quoted in an unrelated field.
fn object() -> impl Strategy<Value = Value> {
    let parents: Vec<&[&str]> = vec![&["metadata", "annotations", "other"], &["spec", "other"], &["status", "other"]];
    let edit = (prop::sample::select(fields()), 0..8, prop::sample::select(parents));
    (prop::collection::vec(edit, 0..12), prop::bool::weighted(0.8)).prop_map(|(edits, is_stored)| {
        let mut object = if is_stored { json!({"metadata": {"resourceVersion": "1"}}) } else { json!({}) };
        for ((path, value), placement, parent) in edits {
            let mut decoy = json!({});
            json::set(&mut decoy, &path, value.clone());
            match placement {
                0 => json::set(&mut object, parent, decoy),
                1 => json::set(&mut object, parent, decoy.to_string().into()),
                2 => json::set(&mut object, &path, json!([value])),
                3 => json::set(&mut object, &path, Value::Null),
                _ => json::set(&mut object, &path, value),
            }
        }
        object
    })
}

fn list<'a>(object: &'a Value, path: &[&str]) -> impl Iterator<Item = &'a Value> + use<'a> {
    json::at(object, path).and_then(Value::as_array).into_iter().flatten()
}

fn assert_named_lookups(record: &ObjectRecord, object: &Value, name: &str) {
    let annotations = json::at(object, &["metadata", "annotations"]).and_then(Value::as_object);
    let keys: Vec<&String> = annotations.into_iter().flat_map(|all| all.keys()).collect();
    assert_eq!(record.has_annotation(name), keys.iter().any(|key| *key == name));
    assert_eq!(record.has_annotation_with_prefix(name), keys.iter().any(|key| key.starts_with(name)));
    assert_eq!(
        record.has_annotation_where(name, |value| value == name),
        manifest::annotation(object, name) == Some(name)
    );
    assert_eq!(record.has_finalizer(name), list(object, &["metadata", "finalizers"]).any(|item| item == name));
    assert_eq!(record.has_data_key(name), object.get("data").and_then(|data| data.get(name)).is_some());
    let strategy = json::at(object, &["spec", "strategy"]).filter(|strategy| strategy["type"] == name);
    assert_eq!(record.strategy_of_type(name).as_ref(), strategy);
    let mut servers = list(object, &["spec", "servers"]).filter_map(Value::as_str);
    assert_eq!(record.has_server(name), servers.any(|url| url.trim_end_matches('/') == name.trim_end_matches('/')));
}

fn assert_lookups(record: &ObjectRecord) {
    let object = &record.value();
    NAMES.iter().for_each(|name| assert_named_lookups(record, object, name));
    assert_eq!(record.has_operation(), object["operation"].is_object());
    assert_eq!(record.lacks_agent_feature(AgentFeature::SOPS), AgentFeature::SOPS.is_missing_in(object));

    let has = |name: &str| object["spec"].get(name).is_some();
    let spec = SpecFlags {
        has_sync_windows: has("syncWindows"),
        has_service_accounts: has("destinationServiceAccounts"),
        has_orphan_monitoring: has("orphanedResources"),
        has_signature_rules: has("signatureKeys") || has("sourceIntegrity"),
        has_namespaces: has("namespaces"),
        has_observe_mode: ClusterMode::of_cluster(object) == ClusterMode::Observe,
        has_sources: has("sources"),
        mentions_pull_request: object["spec"]["generators"].to_string().contains("pullRequest"),
    };
    assert_eq!(record.spec_flags(), spec);

    let status = ApplicationStatus::of(object);
    let flags = StatusFlags {
        has_error: status.conditions().any(|condition| condition.kind().ends_with("Error")),
        has_comparison_error: status.conditions().any(|condition| condition.kind() == "ComparisonError"),
        has_invalid_spec: status.conditions().any(|condition| condition.kind() == "InvalidSpecError"),
        has_pending_prune: status.conditions().any(|condition| condition.kind() == "PrunePending"),
        has_delayed_prune: status.conditions().any(|condition| condition.kind() == "PruneDelayed"),
        has_changed_rendering: status.conditions().any(|condition| condition.kind() == "RenderingChanged"),
        has_outdated_applications: object["status"].get("outdatedApplications").is_some(),
        is_sync_unknown: status.sync().status_text() == "Unknown",
        is_terminating: status.operation_state().phase() == Some(OperationPhase::Terminating),
    };
    assert_eq!(record.status_flags(), flags);

    let owners = || list(object, &["metadata", "ownerReferences"]);
    let flags = OwnerFlags {
        has_controller: owners().any(|owner| owner["controller"] == true),
        has_application_set: owners().any(|owner| owner["kind"] == "ApplicationSet"),
    };
    assert_eq!(record.owner_flags(), flags);
}

#[test]
fn an_older_site_lacks_features_that_it_does_not_list() {
    let site = json!({"spec": {"airGapped": true}, "status": {"facts": {"agentVersion": "1"}}});
    let record = ObjectRecord::unstored(&site);
    assert!(!record.lacks_agent_feature(AgentFeature::SOPS));
    assert!(AgentFeature::OF_VERIFIED_RELEASES.into_iter().all(|feature| record.lacks_agent_feature(feature)));
}

proptest! {
    #[test]
    fn lookups_agree_with_a_full_parse_before_and_after_a_status_write(object in object(), other in object()) {
        let owners = list(&object, &["metadata", "ownerReferences"]).map(|_| String::new()).collect();
        let record = ObjectRecord { owners, ..ObjectRecord::unstored(&object) };
        assert_lookups(&record);
        if let Some(next) = record.with_status(&other["status"].to_string(), StateRevision(1_000)) {
            assert_lookups(&next);
        }
    }
}

//! Tests that server-side apply on the hub's kinds behaves as Kubernetes documents it.

use proptest::prelude::*;
use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::{resource::Kind, schema};

use super::*;

fn author(manager: &str) -> FieldWriter<'_> {
    FieldWriter { manager, api_version: "v1", scope: WriteScope::Whole, time: "2026-01-01T00:00:00Z" }
}

fn map(data: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": data})
}

fn apply(live: Option<&Value>, manager: &str, config: &Value) -> Result<Value, Vec<Conflict>> {
    server_side_apply(schema::of(Kind::ConfigMap), live, config, &author(manager), false)
}

fn owners(object: &Value) -> Vec<(String, String, Value)> {
    let entries = json::at(object, MANAGED_FIELDS_PATH).and_then(Value::as_array).cloned().unwrap_or_default();
    let text = |entry: &Value, field: &str| json::text(entry, &[field]).to_owned();
    let one = |entry: &Value| (text(entry, "manager"), text(entry, "operation"), entry["fieldsV1"].clone());
    entries.iter().map(one).collect()
}

#[test]
fn applied_fields_are_owned_and_omitted_fields_are_removed() {
    let first = apply(None, "a", &map(json!({"x": "1", "y": "2"}))).unwrap();
    assert_eq!(owners(&first), [("a".into(), "Apply".into(), json!({"f:data": {"f:x": {}, "f:y": {}}}))]);
    let second = apply(Some(&first), "a", &map(json!({"x": "1"}))).unwrap();
    assert_eq!(second["data"], json!({"x": "1"}));
    let none = apply(Some(&second), "a", &map(json!({}))).unwrap();
    assert_eq!(none["data"], json!({}), "{none}");
}

#[test]
fn changing_another_managers_field_is_a_conflict() {
    let first = apply(None, "a", &map(json!({"x": "1"}))).unwrap();
    let conflicts = apply(Some(&first), "b", &map(json!({"x": "2"}))).unwrap_err();
    assert_eq!(conflict_message(&conflicts), "Apply failed with 1 conflict: conflict with \"a\": .data.x");
    let force = |config: &Value| {
        server_side_apply(schema::of(Kind::ConfigMap), Some(&first), config, &author("b"), true).unwrap()
    };
    let stolen = force(&map(json!({"x": "2"})));
    assert_eq!(owners(&stolen), [("b".into(), "Apply".into(), json!({"f:data": {"f:x": {}}}))]);
    // Applying the same value shares ownership. The field stays until both managers omit it.
    let shared = apply(Some(&first), "b", &map(json!({"x": "1"}))).unwrap();
    assert_eq!(owners(&shared).len(), 2);
    let left = apply(Some(&shared), "a", &map(json!({}))).unwrap();
    assert_eq!(left["data"], json!({"x": "1"}));
}

#[test]
fn an_update_takes_ownership_of_changed_fields() {
    let applied = apply(None, "a", &map(json!({"x": "1", "y": "2"}))).unwrap();
    let mut changed = applied.clone();
    changed["data"]["x"] = json!("3");
    changed["metadata"]["labels"] = json!({"l": "v"});
    record_update(schema::of(Kind::ConfigMap), Some(&applied), &mut changed, &author("kubectl-edit"));
    let labels = json!({"f:labels": {".": {}, "f:l": {}}});
    assert_eq!(
        owners(&changed),
        [
            ("a".into(), "Apply".into(), json!({"f:data": {"f:y": {}}})),
            ("kubectl-edit".into(), "Update".into(), json!({"f:data": {"f:x": {}}, "f:metadata": labels})),
        ]
    );
    let conflicts = apply(Some(&changed), "a", &map(json!({"x": "1", "y": "2"}))).unwrap_err();
    let expected = "Apply failed with 1 conflict: conflict with \"kubectl-edit\" using v1: .data.x";
    assert_eq!(conflict_message(&conflicts), expected);
}

#[test]
fn fields_set_before_the_first_apply_cause_conflicts() {
    let live = map(json!({"x": "1"}));
    let conflicts = apply(Some(&live), "a", &map(json!({"x": "2"}))).unwrap_err();
    let expected = "Apply failed with 1 conflict: conflict with \"before-first-apply\" using v1: .data.x";
    assert_eq!(conflict_message(&conflicts), expected);
    let mut changed = map(json!({"x": "3"}));
    record_update(schema::of(Kind::ConfigMap), Some(&live), &mut changed, &author("b"));
    assert!(json::at(&changed, MANAGED_FIELDS_PATH).is_none());
}

#[test]
fn finalizers_and_owners_merge_by_item() {
    let with = |finalizers: Value, owner: &str| {
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a", "finalizers": finalizers,
            "ownerReferences": [{"apiVersion": "v1", "kind": "Namespace", "name": owner, "uid": owner}]}})
    };
    let first = apply(None, "a", &with(json!(["x/a"]), "o1")).unwrap();
    let both = apply(Some(&first), "b", &with(json!(["x/b"]), "o2")).unwrap();
    assert_eq!(both["metadata"]["finalizers"], json!(["x/a", "x/b"]));
    assert_eq!(both["metadata"]["ownerReferences"].as_array().unwrap().len(), 2);
    let left = apply(Some(&both), "a", &map(json!({}))).unwrap();
    assert_eq!(left["metadata"]["finalizers"], json!(["x/b"]));
    assert_eq!(left["metadata"]["ownerReferences"][0]["name"], "o2");
}

#[test]
fn applying_an_application_ignores_its_status() {
    let app = |path: &str| {
        json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": "a"},
            "spec": {"project": "default", "source": {"repoURL": "r", "path": path}, "destination": {"name": "c"}},
            "status": {"sync": {"status": "Synced"}}})
    };
    let author = FieldWriter { manager: "m", api_version: "argoproj.io/v1alpha1", scope: WriteScope::Main, time: "t" };
    let schema = schema::of(Kind::Application);
    let made = server_side_apply(schema, None, &app("p"), &author, false).unwrap();
    assert!(made.get("status").is_none());
    let mut other = made.clone();
    other["spec"]["source"]["path"] = json!("q");
    record_update(schema, Some(&made), &mut other, &FieldWriter { manager: "n", ..author });
    let conflicts = server_side_apply(schema, Some(&other), &app("p"), &author, false).unwrap_err();
    assert_eq!(conflicts.first().map(|conflict| conflict.path.as_str()), Some(".spec.source.path"));
}

#[test]
fn updaters_are_bounded_and_entries_can_be_cleared() {
    let mut object = map(json!({"k": "v"}));
    record_update(schema::of(Kind::ConfigMap), None, &mut object, &author("first"));
    for number in 0..30 {
        let mut next = object.clone();
        next["data"][format!("k{number}")] = json!("v");
        let manager = format!("m{number}");
        record_update(schema::of(Kind::ConfigMap), Some(&object), &mut next, &author(&manager));
        object = next;
    }
    let owners = owners(&object);
    assert_eq!(owners.len(), UPDATERS_MAX);
    assert!(owners.iter().any(|(manager, ..)| manager == ANCIENT_CHANGES_MANAGER));
    let mut cleared = object.clone();
    cleared["metadata"]["managedFields"] = json!([{}]);
    record_update(schema::of(Kind::ConfigMap), Some(&object), &mut cleared, &author("x"));
    assert!(json::at(&cleared, MANAGED_FIELDS_PATH).is_none());
}

fn config() -> impl Strategy<Value = Value> {
    let data = prop::collection::btree_map("[a-d]", "[12]", 0..4);
    let finalizers = prop::collection::btree_set("x/[a-c]", 0..3);
    (data, finalizers).prop_map(|(data, finalizers)| {
        let mut map = map(json!(data));
        if !finalizers.is_empty() {
            map["metadata"]["finalizers"] = json!(finalizers);
        }
        map
    })
}

proptest! {
    #[test]
    fn apply_is_idempotent_and_sets_every_applied_field(steps in prop::collection::vec((0..3_u8, config()), 1..12)) {
        let mut live: Option<Value> = None;
        for (who, config) in steps {
            let manager = format!("m{who}");
            let schema = schema::of(Kind::ConfigMap);
            let next = server_side_apply(schema, live.as_ref(), &config, &author(&manager), true).unwrap();
            let again = server_side_apply(schema, Some(&next), &config, &author(&manager), false).unwrap();
            prop_assert!(equal_ignoring_timestamps(&next, &again));
            for (key, value) in config["data"].as_object().unwrap() {
                prop_assert_eq!(&next["data"][key], value);
            }
            // Every remaining field has an owner, so fields that all managers omit have been removed.
            let all = entries_of(&next).iter().fold(FieldSet::default(), |all, entry| all.union(&entry.fields));
            for key in next["data"].as_object().into_iter().flatten().map(|(key, _)| key) {
                let element = format!("f:{key}");
                prop_assert!(all.contains(&["f:data", &element]), "{} has no owner", key);
            }
            live = Some(next);
        }
    }
}

#[test]
fn a_claimed_field_is_removed_with_its_manifest_and_other_fields_stay() {
    let schema = schema::of(Kind::Application);
    let application =
        |spec: Value| json!({"apiVersion": "v1", "kind": "Application", "metadata": {"name": "a"}, "spec": spec});
    let policy = json!({"automated": {"prune": true}});
    let git = application(json!({"project": "p", "syncPolicy": policy}));
    for is_synced_before in [false, true] {
        let mut live = application(json!({"project": "p", "syncPolicy": policy, "revisionHistoryLimit": 3}));
        record_update(schema, None, &mut live, &author("unknown"));
        let sync = |live: &Value, config: &Value| {
            server_side_apply(schema, Some(live), config, &author(FIELD_MANAGER), true).unwrap()
        };
        if is_synced_before {
            live = sync(&live, &git);
        }
        let entries = claim(schema, &live, &git).unwrap();
        json::set(&mut live, MANAGED_FIELDS_PATH, entries);
        assert_eq!(claim(schema, &live, &git), None);
        let synced = sync(&live, &application(json!({"project": "p"})));
        assert_eq!(synced["spec"], json!({"project": "p", "revisionHistoryLimit": 3}));
    }
}

//! Compares the partial reads and writes with parsing the whole object, on generated objects.

use std::sync::Arc;

use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::status::operation::append_history;

fn name() -> impl Strategy<Value = String> {
    let names =
        ["a", "facts", "history", "id", "resourceVersion", "spec", "status", "statux", "type", "\",\"status\":", "é"];
    prop::sample::select(names.to_vec()).prop_map(str::to_owned)
}

fn value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        (0_u64..4).prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        name().prop_map(Value::from),
    ];
    leaf.prop_recursive(3, 24, 5, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..5).prop_map(Value::from),
            prop::collection::vec((name(), inner), 0..5).prop_map(Value::from_iter),
        ]
    })
}

/// Returns a stored object with any members, and often with a history.
fn object() -> impl Strategy<Value = Value> {
    let entry = prop_oneof![4 => value().prop_map(|it| json!({"id": 3, "revision": it})), 1 => value()];
    let history = prop::option::of(prop::collection::vec(entry, 0..13));
    (prop::collection::vec((name(), value()), 0..5), history, any::<u16>()).prop_map(|(members, history, version)| {
        let mut object = Value::from_iter(members);
        json::set(&mut object, &["metadata"], json!({"name": "a", "resourceVersion": version.to_string(), "uid": "u"}));
        history.into_iter().for_each(|history| json::set(&mut object, &["status", "history"], history.into()));
        object
    })
}

proptest! {
    #[test]
    fn parts_are_read_as_from_the_whole_object(object in object()) {
        let record = ObjectRecord::unstored(&object);
        let mut head = object.clone();
        json::remove(&mut head, &["status"]);
        prop_assert_eq!(record.value_without_status(), head);
        prop_assert_eq!(record.spec(), object.get("spec").cloned());
        prop_assert_eq!(record.facts(), json::at(&object, &["status", "facts"]).cloned());
        prop_assert!(record.head_text().contains(&object["metadata"].to_string()));
        let (mut value, history) = record.value_without_history();
        if let Some(history) = history {
            json::set(&mut value, &["status", "history"], serde_json::from_str(history.get()).unwrap());
        }
        prop_assert_eq!(value, object);
    }

    #[test]
    fn an_edited_status_is_stored_with_the_same_bytes(
        mut object in object(),
        edits in prop::collection::vec((value(), 0_usize..3, any::<u32>()), 1..4),
    ) {
        let mut record = ObjectRecord::unstored(&object);
        for (health, deployments, revision) in edits {
            let edit = |status: &mut Value| {
                json::set(status, &["health"], health.clone());
                for number in 0..deployments {
                    append_history(status, &Value::Null, json!({"revision": number}), "now");
                }
            };
            let mut whole = object.get("status").cloned().unwrap_or_default();
            let mut partial = record.partial_status().unwrap_or_else(|| PartialStatus::complete(whole.clone()));
            if deployments > 0 {
                partial.open_history();
            }
            edit(&mut partial.value);
            edit(&mut whole);
            json::set(&mut object, &["status"], whole);
            json::set(&mut object, &["metadata", "resourceVersion"], json!(revision.to_string()));
            let next = record.with_status(&partial.to_text(), StateRevision(revision.into())).unwrap();
            prop_assert_eq!(next.body.serialized(), object.to_string());
            prop_assert_eq!(next.spec(), object.get("spec").cloned());
            prop_assert!(next.head_id() == record.head_id());
            record = next;
        }
    }

    #[test]
    fn unread_fields_are_kept_unless_they_are_replaced(
        mut object in object(),
        (operation, compared_to, other) in (value(), value(), value()),
        replaces in any::<bool>(),
    ) {
        json::set(&mut object, &["status", "operationState"], operation);
        json::set(&mut object, &["status", "sync"], json!({"a": other, "comparedTo": compared_to, "status": "Synced"}));
        let record = ObjectRecord::unstored(&object);
        let mut partial = record.status_without(UnreadFields { operation: true, compared_to: true }).unwrap();
        prop_assert!(partial.value["operationState"].is_null() && partial.value["sync"]["comparedTo"].is_null());
        let mut whole = object["status"].take();
        for status in [&mut partial.value, &mut whole] {
            json::set(status, &["sync", "revision"], json!("new"));
            if replaces {
                json::set(status, &["operationState"], json!({"phase": "Running"}));
            }
        }
        prop_assert_eq!(partial.to_text(), whole.to_string());
    }

    #[test]
    fn a_kept_revision_is_restored_with_the_same_bytes(
        object in object(),
        statuses in prop::collection::vec((value(), prop::collection::vec(value(), 0..4)), 1..6),
    ) {
        let mut record = Arc::new(ObjectRecord::unstored(&object));
        let (mut kept, mut history) = (KeptRevision::from(Arc::clone(&record)), Vec::<Value>::new());
        for (revision, (health, entries)) in (7..).zip(statuses) {
            history.extend(entries);
            history.drain(..history.len().saturating_sub(5));
            let status = json!({"health": health, "history": history}).to_string();
            record = Arc::new(record.with_status(&status, StateRevision(revision)).unwrap());
            let whole = KeptRevision::from(Arc::clone(&record));
            kept = whole.sharing_with(&kept).unwrap_or(whole);
            let restored = kept.restore().unwrap();
            prop_assert_eq!(&restored, &record);
            prop_assert!(restored.head_id() == record.head_id());
        }
    }
}

#[test]
fn json_that_the_hub_has_not_written_is_parsed_whole() {
    let body = r#"{"status": {"a": 1}, "spec": {"b": 2}, "metadata": {"resourceVersion": "1"}}"#.to_owned();
    let record = ObjectRecord { body: body.into(), ..ObjectRecord::unstored(&Value::Null) };
    assert_eq!(record.value_without_status(), json!({"spec": {"b": 2}, "metadata": {"resourceVersion": "1"}}));
    assert!(record.with_status("{}", StateRevision(2)).is_none());
    let copy = record.clone();
    assert!(copy.head_id() != record.head_id());
}

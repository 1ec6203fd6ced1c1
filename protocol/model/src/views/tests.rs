//! Tests of the views against the schemas, and against objects with missing or unknown fields.

use serde_json::json;

use super::*;
use crate::{
    resource::{Kind, RolloutPhase},
    schema::{self, Schema},
};

/// Appends the paths of the fields that the schema lacks, or to which it gives another type or an unknown value.
fn compare(path: &str, shape: &Shape, schema: Option<&Schema>, differences: &mut Vec<String>) {
    let Some(schema) = schema else { return differences.push(path.to_owned()) };
    let expected = match shape {
        Shape::Any => return,
        Shape::Boolean => "boolean",
        Shape::Integer => "integer",
        Shape::String => "string",
        Shape::Enum(is_known) => {
            let unknown = schema.enumeration().iter().filter(|value| !value.as_str().is_some_and(is_known));
            differences.extend(unknown.map(|value| format!("{path}={value}")));
            "string"
        }
        Shape::List(item) => {
            schema.items().into_iter().for_each(|items| compare(path, item, Some(items), differences));
            "array"
        }
        Shape::Object(fields) => {
            for (key, field) in fields.iter().filter(|_| schema.fields().next().is_some()) {
                compare(&format!("{path}.{key}"), field, schema.field(key), differences);
            }
            "object"
        }
    };
    if schema.kind().as_str().is_some_and(|kind| kind != expected) {
        differences.push(path.to_owned());
    }
}

fn differences(shape: &Shape, kind: Kind) -> Vec<String> {
    let mut differences = Vec::new();
    compare("", shape, Some(schema::of(kind)), &mut differences);
    differences
}

#[test]
fn the_views_agree_with_the_schemas() {
    assert_eq!(differences(&RolloutRef::shape(), Kind::Rollout), [""; 0]);
    assert_eq!(differences(&ClusterRef::shape(), Kind::Cluster), [".status.message", ".status.orphaned"]);
}

#[test]
fn a_misspelt_or_mistyped_field_differs_from_the_schema() {
    let status = Shape::Object(vec![("stepname", Shape::String), ("step", Shape::String), ("steps", Shape::Integer)]);
    let shape = Shape::Object(vec![("status", status)]);
    assert_eq!(differences(&shape, Kind::Rollout), [".status.stepname", ".status.step"]);
}

#[test]
fn an_unknown_enum_value_keeps_its_text() {
    let object = json!({"status": {"phase": "Hibernating", "proven": 2, "newField": true}});
    let rollout = RolloutRef::new(&object);
    let phase = rollout.status().phase();
    assert_eq!((phase.known(), phase.as_str(), phase.is_missing()), (None, "Hibernating", false));
    assert!(phase != RolloutPhase::Pending && !rollout.is_finished());
    assert_eq!((rollout.status().verified(), rollout.as_json()), (Some(2), &object));
}

#[test]
fn a_missing_or_mistyped_field_does_not_affect_the_others() {
    let object = json!({"spec": 5, "status": {"phase": "Aborted", "number": "1", "failed": ["a/b", 3], "members": -1}});
    let (rollout, status) = (RolloutRef::new(&object), RolloutRef::new(&object).status());
    assert!(rollout.is_finished() && status.waiting_for().is_missing());
    assert_eq!((status.number(), status.failed(), status.members()), (None, vec!["a/b"], 0));
    assert_eq!((rollout.spec().members().count(), rollout.spec().owner().qualified()), (0, String::new()));
}

#[test]
fn a_reference_is_a_map_or_a_string() {
    for reference in [json!("a/b"), json!({"namespace": "a", "name": "b"})] {
        assert_eq!(NameRef::new(&reference).qualified(), "a/b");
    }
}

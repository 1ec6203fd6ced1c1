//! Packing loses nothing, and narrowing hides no difference.

use proptest::prelude::*;
use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::{ids::Digest, manifest};

use super::*;
use crate::{diff, metadata::Metadata};

fn any_json() -> impl Strategy<Value = Value> {
    let scalar = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<i16>().prop_map(|number| Value::from(f64::from(number) / 4.0)),
        r#"[a-c"\\{}\[\],:é\n]{0,6}"#.prop_map(Value::from),
        Just(Value::from("long ".repeat(300))),
    ];
    scalar.prop_recursive(4, 32, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            prop::collection::btree_map(r#"[a-c"é]{0,2}"#, inner, 0..4).prop_map(Value::from_iter),
        ]
    })
}

/// Prints JSON with whitespace and with its keys in reverse order.
fn unsorted(value: &Value) -> String {
    match value {
        Value::Object(map) => {
            let members = map.iter().rev().map(|(key, value)| format!("{} : {}", json!(key), unsorted(value)));
            format!("{{ {} }}", members.collect::<Vec<_>>().join(" ,\n"))
        }
        Value::Array(items) => format!("[ {} ]", items.iter().map(unsorted).collect::<Vec<_>>().join(" , ")),
        scalar => scalar.to_string(),
    }
}

fn from_text(object: &Value) -> Packed {
    Packed::from_json(&serde_json::from_str(&unsorted(object)).unwrap())
}

fn all_metadata(object: &impl Metadata) -> String {
    let annotations = [manifest::TRACKING_ANNOTATION, "helm.sh/hook"].map(|key| object.control_annotation(key));
    let identity = (object.key(), object.api_version(), object.uid(), object.resource_version(), object.owner_label());
    format!("{:?}", (identity, annotations, object.finalizers(), object.is_controlled(), object.is_terminating()))
}

fn schema(depth: u32) -> Value {
    if depth == 0 {
        return json!({"type": "string", "description": "d".repeat(300)});
    }
    let properties = Value::from_iter((0..4).map(|index| (format!("f{index}"), schema(depth - 1))));
    json!({"type": "object", "properties": properties})
}

/// A CustomResourceDefinition with an atomic list and a keyed list of large elements.
fn definition() -> Value {
    let element = |name: &str, depth| json!({"name": name, "schema": schema(depth)});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "things.example.com", "uid": "1", "resourceVersion": "7",
            "labels": {manifest::OWNER_LABEL: "shop"}, "finalizers": ["a/b"], "ownerReferences": [{"controller": true}],
            "annotations": {manifest::TRACKING_ANNOTATION: "shop:x", "helm.sh/hook": "", "other": "x"}},
        "spec": {"group": "example.com", "scope": "Cluster", "names": {"kind": "Thing"},
            "versions": [element("v1", 3), element("v2", 2)], "containers": [element("a", 2), element("b", 2)]},
    })
}

/// Follows `path` into a value and makes one of several edits there.
fn edit(value: &mut Value, path: &[usize], change: u8) {
    let child = match (path.first(), &mut *value) {
        (Some(step), Value::Object(map)) if !map.is_empty() => {
            let index = step % map.len();
            map.values_mut().nth(index)
        }
        (Some(step), Value::Array(items)) if !items.is_empty() => {
            let index = step % items.len();
            items.get_mut(index)
        }
        _ => None,
    };
    if let Some(child) = child {
        return edit(child, path.get(1..).unwrap_or_default(), change);
    }
    match (change, value) {
        (0, Value::Array(items)) => items.reverse(),
        (1, Value::Array(items)) => items.truncate(1),
        (0, Value::Object(map)) => drop(map.insert("added".to_owned(), json!(1))),
        (1, Value::Object(map)) => map.retain(|key, _| key != "f0" && key != "type"),
        (_, value) => *value = json!("changed"),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, ..ProptestConfig::default() })]

    #[test]
    fn any_json_survives_packing(value in any_json()) {
        let packed = from_text(&value);
        prop_assert_eq!(packed.text().into_owned(), value.to_string());
        prop_assert_eq!(&packed, &Packed::of(&value));
        prop_assert_eq!(packed.parse(), value);
    }

    #[test]
    fn packed_metadata_matches_the_parsed_object(path in prop::collection::vec(0..12_usize, 1..3), change in 0..3_u8) {
        let mut object = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": definition().get("metadata")});
        edit(object.get_mut("metadata").unwrap(), &path, change);
        let packed = from_text(&object);
        prop_assert_eq!(all_metadata(&packed), all_metadata(&object));
        prop_assert_eq!(all_metadata(&packed.without_content()), all_metadata(&object));
    }

    #[test]
    fn narrowing_finds_the_same_differences(
        edits in prop::collection::vec((any::<bool>(), prop::collection::vec(0..20_usize, 1..8), 0..3_u8), 0..4),
    ) {
        let (mut desired, mut live) = (definition(), definition());
        let owned = json!({"f:spec": {"f:versions": {}, "f:added": {},
            "f:containers": {r#"k:{"name":"a"}"#: {"f:schema": {"f:added": {}}}, r#"k:{"name":"b"}"#: {}}}});
        let managers = json!([{"manager": "windlass", "operation": "Apply", "fieldsV1": owned}]);
        json::set(&mut live, &["metadata", "managedFields"], managers);
        for (is_live, path, change) in edits {
            let object = if is_live { &mut live } else { &mut desired };
            edit(object.get_mut("spec").unwrap(), &path, change);
        }
        let (narrow_desired, narrow_live) = parse_for_comparison(&Packed::of(&desired), &Packed::of(&live));
        for precision in [diff::Precision::Exact, diff::Precision::Approximate] {
            let pointers = |desired, live| diff::compare(desired, live, None, precision, &diff::KnownTypeFields::default()).into_iter().map(|it| it.pointer).collect::<Vec<_>>();
            prop_assert_eq!(pointers(&narrow_desired, &narrow_live), pointers(&desired, &live));
        }
    }
}

#[test]
fn keys_are_sorted_without_their_escapes_and_the_last_duplicate_counts() {
    let text = r#"{"b": 1, "\u0061": {"x": ",", "x": []}, "\n": 1e3, "B": {}, "b": [","]}"#;
    let json: CanonicalJson = serde_json::from_str(text).unwrap();
    assert_eq!(json.as_str(), serde_json::from_str::<Value>(text).unwrap().to_string());
}

#[test]
fn identical_schemas_are_not_parsed() {
    let desired = definition();
    let mut live = desired.clone();
    json::set(live.pointer_mut("/spec/versions/0").unwrap(), &["subresources"], json!({}));
    let (narrowed, _) = parse_for_comparison(&Packed::of(&desired), &Packed::of(&live));
    assert!(narrowed.to_string().len() * 20 < desired.to_string().len());
}

#[test]
fn a_definition_names_its_kind_without_being_parsed() {
    let expected = (GroupKind::new("example.com", "Thing"), Scope::Cluster);
    assert_eq!(from_text(&definition()).defined_kind(), Some(&expected));
}

#[test]
fn live_objects_get_their_type_and_lose_the_managers_of_subresources() {
    let status = json!({"manager": "kube-controller-manager", "subresource": "status"});
    let listed = json!({"metadata": {"managedFields": [{"manager": "windlass"}, status]}});
    let json: CanonicalJson = serde_json::from_str(&unsorted(&listed)).unwrap();
    let expected =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"managedFields": [{"manager": "windlass"}]}});
    assert_eq!(json.into_live_object("v1", "ConfigMap").as_str(), expected.to_string());
}

#[test]
fn punctuation_inside_strings_does_not_count_as_structure() {
    let size = |value: &str| Packed::of(&json!({"a": value})).tree_bytes();
    assert_eq!(size(r#"\"},:]"#), size("12345678"));
    assert!(Packed::of(&json!({"a": {"b": 1}})).tree_bytes() > size("12345678"));
}

#[test]
fn large_random_data_shrinks_and_is_restored() {
    use base64::Engine as _;
    let random: Vec<u8> = (0..8192_u32).flat_map(|seed| Digest::of(&seed.to_le_bytes()).0).collect();
    let object = json!({"data": {"key": base64::engine::general_purpose::STANDARD.encode(random)}});
    let packed = Packed::of(&object);
    assert!(matches!(&packed.0.content, Content::Compressed { bytes, text_len } if bytes.len() * 5 < text_len * 4));
    assert_eq!(packed.parse(), object);
}

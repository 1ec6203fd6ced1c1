//! Tests that the embedded schemas are complete and agree with the typed views in `resource`.

use std::collections::BTreeSet;

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::*;
use crate::resource::{
    AppProjectSpec, ApplicationOperation, ApplicationSetSpec, ApplicationSpec, ClusterSpec, KINDS, PolicyStep,
    RolloutSpec,
};

fn at<'a>(root: &'a Schema, path: &str) -> &'a Schema {
    path.split('.').fold(root, |node, part| match part {
        "[]" => node.items().unwrap_or_else(|| panic!("{path}: no list")),
        "{}" => node.values().unwrap_or_else(|| panic!("{path}: no map")),
        name => node.field(name).unwrap_or_else(|| panic!("{path}: no field {name} in {node:?}")),
    })
}

#[test]
fn every_file_parses_and_every_reference_resolves() {
    for text in [load::NATIVE, load::ARGO] {
        let file: Value = serde_json::from_str(text).unwrap();
        let mut rest = vec![&file];
        while let Some(value) = rest.pop() {
            if let Some(name) = value.get("$ref").and_then(Value::as_str) {
                let full = if name.contains('.') { name.to_owned() } else { format!("{}.{name}", load::ARGO_PREFIX) };
                assert!(definition(&full).is_some_and(|found| found.name() == Some(&full)), "{full}");
            }
            match value {
                Value::Object(map) => rest.extend(map.values()),
                Value::Array(list) => rest.extend(list),
                _ => {}
            }
        }
    }
    assert!(load::ARGO.contains(&format!("argo-cd/v3 {ARGO_VERSION},")));
    for info in KINDS {
        let schema = of(info.kind);
        assert_eq!(schema.kind(), SchemaKind::Object, "{}", info.name);
        assert!(!schema.description().is_empty(), "{}", info.name);
        assert!(at(schema, "metadata.ownerReferences.[].uid").kind() == SchemaKind::String);
    }
}

#[test]
fn fields_have_types_descriptions_and_merge_behaviour() {
    let app = of(Kind::Application);
    let kustomize = at(app, "spec.source.kustomize");
    assert!(kustomize.description().contains("kustomize"));
    assert_eq!(at(kustomize, "replicas.[].count").kind(), SchemaKind::IntOrString);
    assert_eq!(at(kustomize, "replicas.[]").required(), ["count", "name"]);
    assert_eq!(at(kustomize, "commonLabels.{}").kind(), SchemaKind::String);
    assert_eq!(at(kustomize, "buildOptions").kind(), SchemaKind::String);
    assert!(at(app, "spec.source.helm.valuesObject").preserves_unknown());
    assert_eq!(at(app, "spec").required(), ["destination"]);
    assert_eq!(at(app, "metadata.finalizers").list_type(), ListType::Set);
    assert_eq!(at(app, "metadata.ownerReferences").list_type(), ListType::Map(&["uid".to_owned()]));
    assert_eq!(at(app, "metadata.ownerReferences.[]").map_type(), MapType::Atomic);
    assert_eq!(at(app, "spec.sources").list_type(), ListType::Atomic);
    let set = of(Kind::ApplicationSet);
    assert!(!at(set, "spec.goTemplate").description().is_empty());
    assert_eq!(at(set, "spec.syncPolicy.applicationsSync").enumeration().len(), 4);
    let nested = "spec.generators.[].matrix.generators.[].git.template.spec.source.kustomize.buildOptions";
    assert_eq!(at(set, nested).kind(), SchemaKind::String);
    assert_eq!(at(set, "spec.generators.[].list.elements.[]").kind(), SchemaKind::Any);
    assert_eq!(at(of(Kind::AppProject), "spec.description").length().most, Some(255));
    assert_eq!(at(of(Kind::Secret), "type").default(), Some(&json!("Opaque")));
}

/// Checks that every field that the default value of `T` serializes exists in the schema at `path`.
fn agrees<T: DeserializeOwned + Default + serde::Serialize>(schema: &Schema, path: &str) {
    let written = serde_json::to_value(T::default()).unwrap();
    for field in written.as_object().into_iter().flatten().map(|(name, _)| name) {
        assert!(at(schema, path).field(field).is_some(), "{path}.{field} is no field of the schema");
    }
}

#[test]
fn typed_views_know_no_field_that_the_schema_lacks() {
    // Detect a type's fields by probing: a known field is parsed or fails, while an unknown one is listed as unknown.
    let unknown_free = |schema: &Schema, path: &str, errs: &dyn Fn(&str) -> bool, names: &BTreeSet<&str>| {
        for name in names {
            let known = errs(name);
            assert!(!known || at(schema, path).field(name).is_some(), "{path}.{name}");
        }
    };
    let mut names: BTreeSet<&str> = BTreeSet::new();
    for definition in DEFINITIONS.values() {
        names.extend(definition.fields().map(|(name, _)| name));
    }
    let (app, set, project) = (of(Kind::Application), of(Kind::ApplicationSet), of(Kind::AppProject));
    unknown_free(app, "spec", &reads::<ApplicationSpec>, &names);
    unknown_free(app, "operation", &reads::<ApplicationOperation>, &names);
    unknown_free(set, "spec", &reads::<ApplicationSetSpec>, &names);
    unknown_free(project, "spec", &reads::<AppProjectSpec>, &names);
    unknown_free(of(Kind::RolloutPolicy), "spec.steps.[]", &reads::<PolicyStep>, &names);
    agrees::<ApplicationSpec>(app, "spec");
    agrees::<AppProjectSpec>(project, "spec");
    agrees::<ClusterSpec>(of(Kind::Cluster), "spec");
    agrees::<RolloutSpec>(of(Kind::Rollout), "spec");
}

fn reads<T: DeserializeOwned>(field: &str) -> bool {
    crate::resource::parse_any::<T>("", &json!({field: "?"})).map_or(true, |parsed| parsed.unknown.is_empty())
}

/// Builds an object that contains every field of a schema, to check that a typed view accepts them all.
fn sample(schema: &Schema, depth: usize) -> Value {
    if let Some(first) = schema.enumeration().first() {
        return first.clone();
    }
    match schema.kind() {
        SchemaKind::Object if depth == 0 => json!({}),
        SchemaKind::Object => {
            let fields = schema.fields().map(|(name, field)| (name.to_owned(), sample(field, depth - 1)));
            let mut map: serde_json::Map<String, Value> = fields.collect();
            if let Some(values) = schema.values() {
                map.insert("key".to_owned(), sample(values, depth - 1));
            }
            Value::Object(map)
        }
        SchemaKind::Array => schema.items().map_or_else(|| json!([]), |items| json!([sample(items, depth)])),
        // `In` is a valid label operator, the only enum that the schemas declare as a plain string.
        SchemaKind::String | SchemaKind::Any => json!("In"),
        SchemaKind::Integer | SchemaKind::Number | SchemaKind::IntOrString => json!(1),
        SchemaKind::Boolean => json!(true),
    }
}

#[test]
fn typed_views_take_every_field_of_the_schema() {
    const DEPTH: usize = 7;
    let spec = |kind: Kind| sample(at(of(kind), "spec"), DEPTH);
    crate::resource::parse::<ApplicationSpec>("spec", &spec(Kind::Application)).unwrap();
    crate::resource::parse::<ApplicationSetSpec>("spec", &spec(Kind::ApplicationSet)).unwrap();
    crate::resource::parse::<AppProjectSpec>("spec", &spec(Kind::AppProject)).unwrap();
    crate::resource::parse::<ClusterSpec>("spec", &spec(Kind::Cluster)).unwrap();
    let step = sample(at(of(Kind::RolloutPolicy), "spec.steps.[]"), DEPTH);
    assert_eq!(crate::resource::parse::<PolicyStep>("step", &step).unwrap().unknown, [""; 0]);
    let operation = sample(at(of(Kind::Application), "operation"), DEPTH);
    crate::resource::parse::<ApplicationOperation>("operation", &operation).unwrap();
}

#[test]
fn misspelt_fields_get_a_suggestion_from_their_own_level() {
    for (path, expected) in [
        ("sepc", Some("spec")),
        ("spec.source.repoUrl", Some("repoURL")),
        ("spec.sources[1].helm.valueFile", Some("valueFiles")),
        ("spec.sources.1.pth", Some("path")),
        ("spec.sync.policy", Some("syncPolicy")),
        ("spec.pth", None),
        ("spec.source.branch", None),
    ] {
        assert_eq!(prune::suggest_field(Kind::Application, path), expected, "{path}");
    }
}

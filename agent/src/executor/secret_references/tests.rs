//! Tests which values a reader returns from a simulated cluster.

use std::sync::Arc;

use serde_json::{Value, json};
use windlass_engine::{DryRun, Packed};
use windlass_model::{
    manifest::TRACKING_ANNOTATION,
    permitted::Permitted,
    secret_references::{ALLOW_ANNOTATION, REFERENCES_ANNOTATION, reserve_keys},
    secrets::mask,
};
use windlass_protocol::rules::SyncIdentity;

use super::{
    ReferenceContext, SourceReader, Values,
    reader::{warnings, without_source},
};
use crate::cluster::EmbeddedCluster;

/// `hunter2` in base64.
const VALUE: &str = "aHVudGVyMg==";
const REFERENCE: &str = "password=rds/password";

fn secret(namespace: &str, name: &str, annotations: &Value) -> Value {
    let metadata = json!({"name": name, "namespace": namespace, "annotations": annotations});
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata})
}

/// Returns a reader of the project `shop`, for a cluster with one Secret in the namespace `shop`.
fn reader(name: &str, annotations: &Value) -> SourceReader {
    let cluster = EmbeddedCluster::new(0);
    let mut stored = secret("shop", name, annotations);
    stored["data"] = json!({"password": VALUE});
    for object in [json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}), stored] {
        cluster.with(|cluster| cluster.apply(&object, "test", DryRun::No)).unwrap();
    }
    let namespaces = vec!["*".to_owned(), "!bank".to_owned()];
    SourceReader {
        port: Arc::new(cluster),
        own_namespace: "windlass".to_owned(),
        permitted: Permitted { project: "shop".to_owned(), namespaces, ..Permitted::default() },
        context: ReferenceContext {
            project: "shop".to_owned(),
            tracking_name: "web".to_owned(),
            namespace: "shop".to_owned(),
            identity: None,
            mirrored_namespace: "argocd".to_owned(),
        },
        last: Values::new(),
    }
}

async fn resolve(reader: &SourceReader, namespace: &str) -> Result<Values, String> {
    let manifest = Packed::of(&secret(namespace, "db", &json!({REFERENCES_ANNOTATION: REFERENCE})));
    let (manifests, values) = reader.resolve(vec![manifest]).await.map_err(|error| error.to_string())?;
    assert_eq!(manifests[0].parse()["data"]["password"], VALUE);
    assert!(!format!("{values:?} {:?}", Vec::from_iter(warnings(&values))).contains(VALUE));
    Ok(values)
}

#[tokio::test]
async fn a_source_must_allow_the_project_even_if_a_value_is_known() {
    let last = resolve(&reader("rds", &json!({ALLOW_ANNOTATION: "shop"})), "").await.unwrap();
    assert_eq!(warnings(&last).count(), 0);
    for (annotations, words) in [
        (json!({}), ALLOW_ANNOTATION),
        (json!({ALLOW_ANNOTATION: "bank"}), ALLOW_ANNOTATION),
        (json!({ALLOW_ANNOTATION: "*", REFERENCES_ANNOTATION: "password=a/b"}), "has references itself"),
    ] {
        let reader = SourceReader { last: last.clone(), ..reader("rds", &annotations) };
        let error = resolve(&reader, "").await.unwrap_err();
        assert!(error.contains(words) && error.contains("self-healed") && error.contains("delete hooks"), "{error}");
    }
}

#[tokio::test]
async fn protected_namespaces_and_a_missing_account_are_refused() {
    let mut reader = reader("rds", &json!({ALLOW_ANNOTATION: "*"}));
    for (namespace, words) in
        [("windlass", "own namespace"), ("argocd", "mirrors"), ("bank", "not permitted"), ("a/../windlass", "invalid")]
    {
        assert!(resolve(&reader, namespace).await.unwrap_err().contains(words), "{namespace}");
    }
    reader.context.identity = Some(SyncIdentity::Nobody("no account".to_owned()));
    assert!(resolve(&reader, "shop").await.unwrap_err().contains("no account"));
}

#[tokio::test]
async fn without_its_source_a_reference_keeps_only_its_own_last_value() {
    let last = resolve(&reader("rds", &json!({ALLOW_ANNOTATION: "*"})), "").await.unwrap();
    let running = SourceReader { last, ..reader("other", &json!({})) };
    assert_eq!(warnings(&resolve(&running, "").await.unwrap()).count(), 1);

    let restarted = |owner: &str, reference: &str| {
        let tracking = format!("{owner}:/Secret:shop/db");
        reader("db", &json!({TRACKING_ANNOTATION: tracking, REFERENCES_ANNOTATION: reference}))
    };
    assert_eq!(warnings(&resolve(&restarted("web", REFERENCE), "").await.unwrap()).count(), 1);
    let recovered = resolve(&restarted("web", REFERENCE), "").await.unwrap();
    let (copy, field) = without_source(&recovered).next().unwrap();
    assert_eq!((copy.namespace.as_str(), copy.name.as_str(), field.as_str()), ("shop", "db", "password"));
    for other in [restarted("bank", REFERENCE), restarted("web", "password=old/password")] {
        assert!(resolve(&other, "").await.unwrap_err().contains("does not exist"));
    }
}

#[tokio::test]
async fn a_refused_value_does_not_return_when_its_source_is_deleted() {
    let last = resolve(&reader("rds", &json!({ALLOW_ANNOTATION: "*"})), "").await.unwrap();
    let revoked = SourceReader { last, ..reader("rds", &json!({})) };
    let manifest = Packed::of(&secret("", "db", &json!({REFERENCES_ANNOTATION: REFERENCE})));
    let last = revoked.refusals(&revoked.resolve(vec![manifest]).await.err().unwrap());

    let copy = json!({TRACKING_ANNOTATION: "web:/Secret:shop/db", REFERENCES_ANNOTATION: REFERENCE});
    let deleted = SourceReader { last: last.clone(), ..reader("db", &copy) };
    assert!(resolve(&deleted, "").await.unwrap_err().contains("does not exist"));
    let allowed = SourceReader { last, ..reader("rds", &json!({ALLOW_ANNOTATION: "shop"})) };
    assert_eq!(warnings(&resolve(&allowed, "").await.unwrap()).count(), 0);
}

#[tokio::test]
async fn a_write_needs_the_consent_of_the_source_unless_the_secret_has_the_value() {
    let mut resolved = secret("shop", "db", &json!({REFERENCES_ANNOTATION: REFERENCE}));
    resolved["data"] = json!({"password": VALUE});
    let manifest = Packed::of(&resolved);
    for (stored, annotations, is_allowed) in [
        ("rds", json!({ALLOW_ANNOTATION: "shop"}), true),
        ("rds", json!({}), false),
        ("other", json!({}), false),
        ("db", json!({}), true),
    ] {
        let reader = reader(stored, &annotations);
        assert_eq!(reader.confirm(&manifest).await.is_ok(), is_allowed, "{stored} {annotations}");
    }
}

#[tokio::test]
async fn a_preview_of_a_secret_reference_equals_the_resolved_manifest() {
    let mut rendered = [secret("shop", "db", &json!({REFERENCES_ANNOTATION: REFERENCE}))];
    reserve_keys(&mut rendered);
    let [mut previewed] = rendered;
    let reader = reader("rds", &json!({ALLOW_ANNOTATION: "shop"}));
    let (resolved, _) = reader.resolve(vec![Packed::of(&previewed)]).await.unwrap();
    let mut desired = resolved[0].parse();
    mask(&mut previewed, &[]);
    mask(&mut desired, &[]);
    assert_eq!(previewed, desired);
}

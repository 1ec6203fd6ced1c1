//! The rules for the Secrets that a chart has looked up: a rotated value stays, and no value reaches the hub.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::{
    generated_values::{GeneratedField, secret_data},
    helm_release::Query,
    manifest::{self, ResourceKey},
    sops::FIELDS_ANNOTATION,
};

use crate::hook::HOOK_ANNOTATION;

/// Returns whether a manifest is the Secret that a query names. `namespace` is that of manifests without one.
#[must_use]
pub fn is_named_by(manifest: &Value, query: &Query, namespace: &str) -> bool {
    let own = Some(manifest::namespace(manifest)).filter(|it| !it.is_empty()).unwrap_or(namespace);
    manifest::is_secret(manifest) && (own, manifest::name(manifest)) == (&*query.namespace, &*query.name)
}

/// Returns whether another writer has changed a Secret: it has a value that neither the revision's lookup has seen nor the
/// revision's manifest has. A deleted Secret or key is no change, so that self-heal restores it.
#[must_use]
pub fn is_rotated(live: &Value, recorded: &Value, rendered: Option<&Value>) -> bool {
    let (recorded, rendered) = (secret_data(recorded), rendered.map(secret_data));
    secret_data(live).iter().any(|(key, value)| {
        let expected = rendered.as_ref().map(|rendered| rendered.get(key));
        expected != Some(None) && expected != Some(Some(value)) && recorded.get(key) != Some(value)
    })
}

/// Marks the fields of a rendered Secret that have their live value. Self-heal then leaves a rotated value alone until the chart
/// has been rendered with it.
pub fn mark_live_values(secret: &mut Value, live: &Value) {
    let (marked, live) = (GeneratedField::of(secret), secret_data(live));
    for (key, value) in secret_data(secret) {
        if live.get(&key) == Some(&value) && marked.iter().all(|field| field.key != key) {
            GeneratedField { key, ..GeneratedField::default() }.mark(secret);
        }
    }
}

/// Returns the manifest that keeps a Secret from being pruned. Some charts render a Secret only while it is missing.
#[must_use]
pub fn kept(query: &Query) -> Value {
    let metadata = json!({"name": query.name, "namespace": query.namespace, "annotations": {HOOK_ANNOTATION: "Skip"}});
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata})
}

/// Marks the top-level fields that differ from a rendering without any Secret, so that the agent reports them masked.
pub fn mask_copies(manifests: &mut [Value], without_secrets: &[Value]) {
    let plain: BTreeMap<ResourceKey, &Value> = without_secrets.iter().map(|it| (ResourceKey::of(it), it)).collect();
    for resource in manifests.iter_mut().filter(|it| !manifest::is_secret(it)) {
        // Without a counterpart, the name may be random, or the resource may exist only because a Secret does.
        let same_kind = without_secrets.iter().filter(|it| manifest::kind(it) == manifest::kind(resource));
        let others: Vec<&Value> =
            plain.get(&ResourceKey::of(resource)).map_or_else(|| same_kind.collect(), |it| vec![*it]);
        let fields = resource.as_object().into_iter().flatten();
        let fields = fields.filter(|(name, _)| !matches!(name.as_str(), "apiVersion" | "kind" | "metadata"));
        let differing = fields.filter(|(name, value)| {
            !others.iter().filter_map(|other| other.get(name.as_str())).any(|other| reveals_nothing("", value, other))
        });
        let names: Vec<&str> = differing.map(|(name, _)| name.as_str()).collect();
        if !names.is_empty() {
            let names = names.join(",");
            json::set(resource, &["metadata", "annotations", FIELDS_ANNOTATION], names.into());
        }
    }
}

/// Returns whether two values differ only in checksums, and in the short random annotations that follow every change.
fn reveals_nothing(parent: &str, one: &Value, other: &Value) -> bool {
    let is_digest = |text: &str| text.len() >= 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    match (one, other) {
        (Value::Object(one), Value::Object(other)) => one.iter().all(|(key, value)| {
            let parent = if parent == "annotations" { parent } else { key };
            other.get(key).is_some_and(|other| reveals_nothing(parent, value, other))
        }),
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| reveals_nothing("", one, other))
        }
        (Value::String(one), Value::String(other)) if parent == "annotations" && one.len() == other.len() => {
            one == other || (is_digest(one) && is_digest(other)) || one.len() < 8
        }
        _ => one == other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(value: &str) -> Value {
        json!({"apiVersion": "v1", "kind": "Secret", "stringData": {"password": value}})
    }

    #[test]
    fn only_another_writer_rotates_a_secret() {
        let (old, new, none) = (secret("old"), secret("new"), json!({}));
        assert!(is_rotated(&secret("theirs"), &old, Some(&new)) && is_rotated(&new, &old, None));
        for (live, recorded) in [(&old, &old), (&new, &old), (&new, &none), (&none, &old)] {
            assert!(!is_rotated(live, recorded, Some(&new)), "{live} {recorded}");
        }
    }

    #[test]
    fn a_copy_of_a_secret_is_masked_and_a_checksum_is_not() {
        let resources = |token: &str, digit: &str| {
            let pod = json!({"template": {"metadata": {"annotations": {"checksum": digit.repeat(64)}}}});
            [json!({"kind": "ConfigMap", "data": {"url": token}}), json!({"kind": "Deployment", "spec": pod})]
        };
        let mut rendered = resources("https://token@db", "a");
        mask_copies(&mut rendered, &resources("https://@db", "b"));
        assert_eq!(rendered.each_ref().map(|it| manifest::annotation(it, FIELDS_ANNOTATION)), [Some("data"), None]);
    }
}

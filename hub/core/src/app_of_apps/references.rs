//! Finds the Secrets and ConfigMaps that the hub's settings and the generators of ApplicationSets refer to.

use std::collections::BTreeSet;

use serde_json::Value;
use windlass_formats::json;
use windlass_model::{manifest, resource::Kind, secrets};

use crate::{names::is_subdomain, state::ObjectKey};

/// The prefixes of the fields of a generator that name an object.
pub(super) const FIELD_PREFIXES: [&str; 3] = ["secretName", "appSecretName", "configMap"];

/// Returns the objects that the generators of an ApplicationSet in `namespace` name.
pub(super) fn of_set(set: &Value, namespace: &str, control: &str) -> BTreeSet<ObjectKey> {
    let (mut found, mut rest) = (BTreeSet::new(), Vec::from_iter(json::at(set, &["spec", "generators"])));
    while let Some(value) = rest.pop() {
        rest.extend(value.as_array().into_iter().flatten());
        for (field, value) in value.as_object().into_iter().flatten() {
            let (kind, namespace) = match field.as_str() {
                "template" | "values" | "elements" | "input" => continue,
                "secretName" => (Kind::Secret, namespace),
                "appSecretName" => (Kind::Secret, control),
                "configMapName" => (Kind::ConfigMap, namespace),
                "configMapRef" => (Kind::ConfigMap, control),
                _ => {
                    rest.push(value);
                    continue;
                }
            };
            let name = value.as_str().unwrap_or_else(|| json::text(value, &["name"]));
            found.extend(is_subdomain(name).then(|| ObjectKey::new(kind, namespace, name)));
        }
    }
    found
}

/// Returns the Secrets that `argocd-cm`, `argocd-secret` or a plugin's ConfigMap names as `$SECRET:KEY`.
pub(super) fn of_settings(object: &Value, control: &str) -> BTreeSet<ObjectKey> {
    let texts: Vec<String> = if manifest::kind(object) == "Secret" {
        secrets::texts(object).filter(|text| text.starts_with('$')).collect()
    } else {
        ["oidc.config", "token"].map(|key| json::text(object, &["data", key]).to_owned()).into()
    };
    let names = texts.iter().flat_map(|text| text.split('$').skip(1)).filter_map(|it| it.split_once(':'));
    names.filter(|(name, _)| is_subdomain(name)).map(|(name, _)| ObjectKey::new(Kind::Secret, control, name)).collect()
}

//! The resources of `resources.yaml`, and the manifests that commits build from them.

use std::{collections::BTreeMap, sync::LazyLock};

use serde::Deserialize;
use serde_json::{Value, json};

/// The name of the only resource that is a hook.
pub(super) const HOOK: &str = "hook";

pub(super) static RESOURCES: LazyLock<BTreeMap<String, ResourceTemplate>> = LazyLock::new(|| {
    serde_json::from_value(windlass_formats::yaml::value(include_str!("resources.yaml")).unwrap()).unwrap()
});

#[derive(Deserialize)]
pub(super) struct ResourceTemplate {
    plural: String,
    pub(super) manifest: Value,
    pub(super) fields: BTreeMap<String, EditableField>,
}

#[derive(Deserialize)]
pub(super) struct EditableField {
    pub(super) path: Vec<String>,
    pub(super) values: Vec<Value>,
    #[serde(default, rename = "use")]
    pub(super) usage: FieldUse,
    #[serde(default)]
    default: Value,
}

/// How the generator may edit a field, as `resources.yaml` explains.
#[derive(Clone, Copy, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub(super) enum FieldUse {
    #[default]
    Optional,
    Required,
    Git,
    Immutable,
    Scripted,
}

impl ResourceTemplate {
    /// Returns the API version, the kind and the plural. `group` is the group of custom resources.
    pub(super) fn api_resource(&self, group: &str) -> kube::api::ApiResource {
        let api_version = self.manifest["apiVersion"].as_str().unwrap().replace("$GROUP", group);
        let version: kube::core::GroupVersion = api_version.parse().unwrap();
        let kind = version.with_kind(self.manifest["kind"].as_str().unwrap());
        kube::api::ApiResource::from_gvk_with_plural(&kind, &self.plural)
    }
}

/// The manifests in Git, by the resource's name.
#[derive(Clone, Debug, Default)]
pub(super) struct Manifests(pub(super) BTreeMap<String, Value>);

impl Manifests {
    /// Adds or removes `RESOURCE`, or sets or removes `RESOURCE.FIELD`. Setting a field adds its resource.
    pub(super) fn edit(&mut self, target: &str, value: &Value) {
        let (name, path) = locate(target);
        if path.is_empty() && value.is_null() {
            self.0.remove(name);
            return;
        }
        let manifest = self.0.entry(name.to_owned()).or_insert_with(|| RESOURCES[name].manifest.clone());
        manifest["metadata"]["name"] = json!(name);
        manifest["metadata"]["labels"]["part-of"] = json!("shop");
        set_field(manifest, path, value);
    }

    /// Returns the value of `RESOURCE` or `RESOURCE.FIELD`, or `null`.
    pub(super) fn field(&self, target: &str) -> &Value {
        let (name, field) = target.split_once('.').unwrap_or((target, ""));
        match (self.0.get(name), RESOURCES[name].fields.get(field)) {
            (Some(manifest), Some(field)) => get_field(manifest, &field.path),
            (Some(manifest), None) if field.is_empty() => manifest,
            _ => &Value::Null,
        }
    }
}

/// Returns the resource's name and the field's path for `RESOURCE.FIELD`. The path of `RESOURCE` is empty.
pub(super) fn locate(target: &str) -> (&str, &'static [String]) {
    let Some((name, field)) = target.split_once('.') else { return (target, &[]) };
    let field = RESOURCES.get(name).and_then(|resource| resource.fields.get(field));
    (name, &field.unwrap_or_else(|| panic!("resources.yaml has no field {target}")).path)
}

/// Returns the value that the API server gives `RESOURCE.FIELD` if it is not set, or `null`.
pub(super) fn server_default(target: &str) -> &'static Value {
    target.split_once('.').map_or(&Value::Null, |(name, field)| &RESOURCES[name].fields[field].default)
}

/// Returns the value at `path`, or `null`.
pub(super) fn get_field<'a>(object: &'a Value, path: &[String]) -> &'a Value {
    path.iter().fold(object, |parent, key| match parent {
        Value::Array(items) => items.iter().find(|item| item["name"] == *key).unwrap_or(&Value::Null),
        _ => &parent[key],
    })
}

/// Sets the value at `path`. A `null` removes the field, and the maps that become empty.
pub(super) fn set_field(parent: &mut Value, path: &[String], value: &Value) {
    let Some((key, rest)) = path.split_first() else { return };
    let mut child = value.clone();
    if !rest.is_empty() {
        child = get_field(parent, &path[..1]).clone();
        set_field(&mut child, rest, value);
    }
    let is_removed = child.is_null() || child == json!({});
    match parent {
        Value::Array(items) if is_removed => items.retain(|item| item["name"] != *key),
        Value::Array(items) => {
            child["name"] = json!(key);
            match items.iter_mut().find(|item| item["name"] == *key) {
                Some(item) => *item = child,
                None => items.push(child),
            }
        }
        Value::Object(fields) if is_removed => drop(fields.remove(key)),
        _ if is_removed => {}
        _ => parent[key] = child,
    }
}

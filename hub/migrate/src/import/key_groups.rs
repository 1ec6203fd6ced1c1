//! Keeps an import from changing the members or the keys of a key group.

use serde_json::Value;
use windlass_formats::json;
use windlass_hub_core::key_groups::{HOLDER_PREFIX, UNCONFIRMED_ENTRY};
use windlass_model::{
    manifest,
    resource::Kind,
    sops::{GROUP_ANNOTATION_PREFIX, GROUP_RECORD_PREFIX, GroupMembership},
};

/// Returns whether an object is the ConfigMap of a key group.
pub fn is_key_group(object: &Value) -> bool {
    manifest::kind(object) == "ConfigMap" && manifest::name(object).starts_with(GROUP_RECORD_PREFIX)
}

/// Changes an imported object so that it neither adds a member to a key group nor brings back an earlier key. `live` is the
/// hub's version of the object.
pub fn keep_membership(kind: Kind, imported: &mut Value, live: Option<&Value>) {
    match live {
        Some(live) if kind == Kind::Cluster => {
            for name in GroupMembership::of_cluster(imported).keys().chain(GroupMembership::of_cluster(live).keys()) {
                let annotation = format!("{GROUP_ANNOTATION_PREFIX}{name}");
                let path = ["metadata", "annotations", annotation.as_str()];
                match json::at(live, &path) {
                    Some(value) => json::set(imported, &path, value.clone()),
                    None => drop(json::remove(imported, &path)),
                }
            }
        }
        Some(live) if is_key_group(imported) => {
            json::set(imported, &["data"], live.get("data").cloned().unwrap_or_default())
        }
        None if is_key_group(imported) => {
            let data = imported.get_mut("data").and_then(Value::as_object_mut).into_iter().flatten();
            data.filter(|(key, _)| key.starts_with(HOLDER_PREFIX))
                .for_each(|(_, entry)| *entry = UNCONFIRMED_ENTRY.into());
        }
        Some(_) | None => {}
    }
}

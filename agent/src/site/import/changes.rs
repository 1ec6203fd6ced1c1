//! Prints the effects of an import, with a diff of the manifests. It never shows the values of a Secret.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use serde_json::Value;
use windlass_engine::site::plan::{ApplicationChange, ImportEffects, bundles_to_apply};
use windlass_formats::{unified, yaml};
use windlass_model::{ids::Digest, live_object::LiveObject, manifest::ResourceKey, secrets};
use windlass_protocol::message::BundleRef;

use crate::{
    checkpoint::{Checkpoint, RestoredState},
    limits::Limits,
};

/// The size at which the diff of the manifests is cut off.
const DIFF_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Returns one line for each Application that changes, followed by the changes for the whole cluster.
pub(super) fn summary(effects: &ImportEffects) -> String {
    let unchanged = effects.applications.is_empty().then(|| "No Application changes.".to_owned());
    unchanged.into_iter().chain(effects.lines()).map(|line| line + "\n").collect()
}

/// Returns the [`summary`], followed by a unified diff of each changed manifest.
pub(super) fn diff(effects: &ImportEffects, disk: &Checkpoint, limits: &Limits) -> anyhow::Result<String> {
    let stored = disk.restore()?;
    let masked = [&effects.rules, &stored.rules].map(|rules| rules.settings.get(secrets::MASKED_ANNOTATIONS_KEY));
    let masked: Vec<String> = masked.into_iter().flatten().flat_map(|names| secrets::annotation_names(names)).collect();
    let mut text = summary(effects);
    text.push_str(&prunable_resources(effects, &stored, disk, limits));
    let changed = effects.applications.iter().filter(|it| it.bundles[0] != it.bundles[1] || it.unfinished.is_some());
    for ApplicationChange { application, bundles: [old, new], unfinished, .. } in changed {
        // A lost bundle is shown as empty, because this export may be the one that repairs the site.
        let [old, partial] = [old, unfinished].map(|it| resources(disk, it.as_ref(), limits).unwrap_or_default());
        let new = resources(disk, new.as_ref(), limits).with_context(|| format!("Application {application}"))?;
        let keys: BTreeSet<&ResourceKey> = old.keys().chain(partial.keys()).chain(new.keys()).collect();
        for key in keys {
            // A resource that is the same before and after differs only if the unfinished sync has changed it.
            let (old, note) = match unfinished {
                _ if old.get(key) != new.get(key) => (old.get(key), String::new()),
                Some(bundle) if partial.get(key) != new.get(key) => {
                    (partial.get(key), format!(", if the sync of {} has changed it", bundle.revision))
                }
                _ => continue,
            };
            if text.len() > DIFF_BYTES_MAX {
                return Ok(format!(
                    "{text}\nThe rest of the diff is omitted, because it exceeds {DIFF_BYTES_MAX} bytes.\n"
                ));
            }
            let lines = manifest_diff(key, manifest(disk, old)?, manifest(disk, new.get(key))?, &masked);
            text.push_str(&format!("\n===== {application}: {key}{note} =====\n{}\n", lines.join("\n")));
        }
    }
    Ok(text)
}

/// Lists the resources that the changed Applications track and that their manifests lack. The diff does not show those
/// that left the manifests earlier, although an approval or a setting in this export may delete them.
fn prunable_resources(effects: &ImportEffects, stored: &RestoredState, disk: &Checkpoint, limits: &Limits) -> String {
    let changed: BTreeSet<_> = effects.applications.iter().map(|change| &change.application).collect();
    let mut text = String::new();
    for assignment in effects.assignments.iter().filter(|it| changed.contains(&it.application)) {
        let point = stored.resume.get(&(assignment.application.clone(), assignment.uid.clone()));
        // A new agent looks for the resources that its predecessor reported.
        let last = effects.rules.of(&assignment.application, &assignment.uid).last.filter(|_| point.is_none());
        let tracked = point.into_iter().flat_map(|point| &point.inventory).map(|item| &item.key);
        let keys = tracked.chain(last.iter().flat_map(|last| last.resources.keys()));
        let bundles = bundles_to_apply(assignment).into_iter();
        // An unreadable bundle is not applied.
        let wanted: Vec<_> = bundles.filter_map(|bundle| resources(disk, Some(bundle), limits).ok()).collect();
        let extraneous = keys.filter(|key| wanted.iter().any(|it| !has_resource(it, &assignment.namespace, key)));
        let lines: Vec<String> = extraneous.map(|key| format!("  {key}\n")).collect();
        if !lines.is_empty() && text.len() < DIFF_BYTES_MAX {
            let application = &assignment.application;
            text.push_str(&format!("\n{application}: a sync that prunes may delete:\n{}", lines.concat()));
        }
    }
    text
}

/// Returns whether manifests for the destination `namespace` contain a live resource, or need it as their namespace.
fn has_resource(manifests: &BTreeMap<ResourceKey, Digest>, namespace: &str, live: &ResourceKey) -> bool {
    let with = |namespace: &str| ResourceKey { namespace: namespace.to_owned(), ..live.clone() };
    let is_namesake = |key: &ResourceKey| (&key.group, &key.kind, &key.name) == (&live.group, &live.kind, &live.name);
    manifests.contains_key(live)
        || (live.namespace == namespace && manifests.contains_key(&with("")))
        || (live.namespace.is_empty() && manifests.keys().any(is_namesake))
        || (live.kind == "Namespace" && live.name == namespace)
}

pub(super) fn resources(
    disk: &Checkpoint,
    bundle: Option<&BundleRef>,
    limits: &Limits,
) -> anyhow::Result<BTreeMap<ResourceKey, Digest>> {
    let listed = bundle.map(|bundle| disk.bundle_index(bundle.digest, limits)).transpose()?;
    Ok(listed.into_iter().flatten().map(|resource| (resource.key, resource.digest)).collect())
}

pub(super) fn manifest(disk: &Checkpoint, digest: Option<&Digest>) -> anyhow::Result<Option<Value>> {
    let content = digest.map(|digest| disk.blob(*digest)).transpose()?.flatten();
    Ok(content.map(|content| serde_json::from_slice(&content)).transpose()?)
}

fn manifest_diff(key: &ResourceKey, old: Option<Value>, new: Option<Value>, masked: &[String]) -> Vec<String> {
    let mut states = LiveObject { key: key.clone(), live: old, target: new, ..LiveObject::default() };
    secrets::mask_states(&mut states, true, masked);
    let [old, new] = [states.live, states.target].map(|state| state.as_ref().map(yaml::to_yaml).unwrap_or_default());
    unified::diff(&old, &new)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_resource_in_the_previous_namespace_is_extraneous() {
        let claim = |namespace: &str| ResourceKey {
            kind: "PersistentVolumeClaim".to_owned(),
            namespace: namespace.to_owned(),
            name: "orders".to_owned(),
            ..ResourceKey::default()
        };
        let manifests = BTreeMap::from([(claim(""), Digest::of(b""))]);
        assert!(has_resource(&manifests, "mall", &claim("mall")));
        assert!(!has_resource(&manifests, "mall", &claim("shop")));
    }

    #[test]
    fn the_diff_of_a_secret_shows_the_changed_key_but_no_value() {
        let secret = |password: &str| {
            let metadata = json!({"name": "db", "annotations": {"token": password}});
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"password": password, "user": "hunter0"}})
        };
        let (old, new) = (secret("hunter1"), secret("hunter2"));
        let lines = manifest_diff(&ResourceKey::of(&old), Some(old), Some(new), &["token".to_owned()]);
        assert!(!lines.concat().contains("hunter"), "{lines:?}");
        assert!(lines.iter().any(|line| line.starts_with("+  password:")), "{lines:?}");
        assert!(!lines.iter().any(|line| line.starts_with("+  user:")), "{lines:?}");
    }
}

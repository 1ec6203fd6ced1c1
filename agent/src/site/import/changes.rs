//! Prints the effects of an import, with a diff of the manifests. It never shows the values of a Secret.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use serde_json::Value;
use windlass_engine::site::plan::{ApplicationChange, ImportEffects};
use windlass_formats::{unified, yaml};
use windlass_model::{ids::Digest, live_object::LiveObject, manifest::ResourceKey, secrets};
use windlass_protocol::message::BundleRef;

use super::prunes::{self, AdoptedResources};
use crate::{checkpoint::Checkpoint, limits::Limits};

/// The size at which the diff of the manifests is cut off.
const DIFF_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Returns one line for each Application that changes, followed by the changes for the whole cluster.
pub(super) fn summary(effects: &ImportEffects) -> String {
    let unchanged = effects.applications.is_empty().then(|| "No Application changes.".to_owned());
    unchanged.into_iter().chain(effects.lines()).map(|line| line + "\n").collect()
}

/// Returns the [`summary`], followed by a unified diff of each changed manifest.
pub(super) fn diff(
    effects: &ImportEffects,
    adopted: &AdoptedResources,
    disk: &Checkpoint,
    limits: &Limits,
) -> anyhow::Result<String> {
    let stored = disk.restore()?;
    let masked = [&effects.rules, &stored.rules].map(|rules| rules.settings.get(secrets::MASKED_ANNOTATIONS_KEY));
    let masked: Vec<String> = masked.into_iter().flatten().flat_map(|names| secrets::annotation_names(names)).collect();
    let mut text = summary(effects);
    for paragraph in prunes::describe(effects, (&stored, adopted), disk, limits) {
        if text.len() > DIFF_BYTES_MAX {
            return Ok(cut_off(&text));
        }
        text.push_str(&paragraph);
    }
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
                return Ok(cut_off(&text));
            }
            let lines = manifest_diff(key, manifest(disk, old)?, manifest(disk, new.get(key))?, &masked);
            text.push_str(&format!("\n===== {application}: {key}{note} =====\n{}\n", lines.join("\n")));
        }
    }
    Ok(text)
}

fn cut_off(text: &str) -> String {
    format!("{text}\nThe rest of the diff is omitted, because it exceeds {DIFF_BYTES_MAX} bytes.\n")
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

//! Describes how an export differs from the desired state on the site's disk. It never shows the values of a Secret.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use serde_json::Value;
use windlass_airgap::export::SiteIndex;
use windlass_formats::{unified, yaml};
use windlass_model::{
    ids::{Digest, NamespacedName},
    live_object::LiveObject,
    manifest::ResourceKey,
    secrets,
};
use windlass_protocol::{
    message::{Assignment, BundleRef, Cascade, Delta},
    rules::RulesDocument,
};

use crate::{
    checkpoint::{Checkpoint, RestoredState},
    limits::Limits,
};

/// The size at which the diff of the manifests is cut off.
const DIFF_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The change of one Application.
#[derive(Debug)]
struct ApplicationChange<'a> {
    application: &'a NamespacedName,
    description: String,
    /// The bundles whose manifests are compared.
    bundles: [Option<&'a BundleRef>; 2],
}

impl ApplicationChange<'_> {
    fn line(&self) -> String {
        format!("{}: {}\n", self.application, self.description)
    }
}

/// Returns one line for each Application that the export changes.
pub(super) fn summary(stored: &RestoredState, desired: &Delta) -> String {
    let lines: String = changes(stored, desired).iter().map(ApplicationChange::line).collect();
    if lines.is_empty() { "No Application changes.\n".to_owned() } else { lines }
}

/// Returns the [`summary`], followed by a unified diff of each changed manifest.
pub(super) fn diff(disk: &Checkpoint, index: &SiteIndex, limits: &Limits) -> anyhow::Result<String> {
    let stored = disk.restore()?;
    let rules = RulesDocument::new(index.rules.clone().into_bytes()).rules()?;
    let settings = [&rules.settings, &stored.rules.settings].into_iter();
    let masked = settings.filter_map(|settings| settings.get(secrets::MASKED_ANNOTATIONS_KEY));
    let masked: Vec<String> = masked.flat_map(|names| secrets::annotation_names(names)).collect();
    let mut text = summary(&stored, &index.desired);
    for ApplicationChange { application, bundles: [old, new], .. } in changes(&stored, &index.desired) {
        // A lost bundle is shown as empty, because this export may be the one that repairs the site.
        let old = resources(disk, old, limits).unwrap_or_default();
        let new = resources(disk, new, limits).with_context(|| format!("Application {application}"))?;
        let keys: BTreeSet<&ResourceKey> = old.keys().chain(new.keys()).collect();
        for key in keys.into_iter().filter(|key| old.get(*key) != new.get(*key)) {
            if text.len() > DIFF_BYTES_MAX {
                return Ok(format!(
                    "{text}\nThe rest of the diff is omitted, because it exceeds {DIFF_BYTES_MAX} bytes.\n"
                ));
            }
            let lines = manifest_diff(key, manifest(disk, old.get(key))?, manifest(disk, new.get(key))?, &masked);
            text.push_str(&format!("\n===== {application}: {key} =====\n{}\n", lines.join("\n")));
        }
    }
    Ok(text)
}

fn changes<'a>(stored: &'a RestoredState, desired: &'a Delta) -> Vec<ApplicationChange<'a>> {
    let identify = |assignment: &'a Assignment| ((&assignment.application, assignment.uid.as_str()), assignment);
    let mut old: BTreeMap<_, _> = stored.assignments.iter().map(|record| identify(&record.assignment)).collect();
    let mut new: BTreeMap<_, _> = desired.assignments.iter().map(identify).collect();
    let mut changes = Vec::new();
    for tombstone in &desired.tombstones {
        let key = (&tombstone.application, tombstone.uid.as_str());
        new.remove(&key);
        let Some(assignment) = old.remove(&key) else { continue };
        let (description, removed) = match tombstone.cascade {
            Cascade::Orphan => ("deleted, and its resources are kept", None),
            Cascade::Background | Cascade::Foreground => ("deleted with its resources", assignment.released.as_ref()),
        };
        changes.push(ApplicationChange {
            application: key.0,
            description: description.to_owned(),
            bundles: [removed, None],
        });
    }
    for (key, assignment) in new {
        changes.extend(update(old.remove(&key), assignment));
    }
    for (application, _) in old.into_keys() {
        let description = "held by the hub or unknown to it, so it keeps running unchanged".to_owned();
        changes.push(ApplicationChange { application, description, bundles: [None, None] });
    }
    changes
}

fn update<'a>(old: Option<&'a Assignment>, new: &'a Assignment) -> Option<ApplicationChange<'a>> {
    let known = old.and_then(|old| old.operation.as_ref());
    let requested = new.operation.as_ref().filter(|it| Some(*it) != known && !it.terminate && !it.dry_run);
    let before = old.and_then(|old| old.released.as_ref());
    let after = requested.and_then(|operation| operation.bundle.as_ref()).or(new.released.as_ref());
    let mut parts = Vec::new();
    match (before, after) {
        (Some(before), Some(after)) if before.digest != after.digest => {
            parts.push(format!("revision {} -> {}", before.revision, after.revision));
        }
        (None, Some(after)) => parts.push(format!("new, at revision {}", after.revision)),
        (None, None) if old.is_none() => parts.push("new, with nothing to deploy yet".to_owned()),
        _ => {}
    }
    if let Some(operation) = requested {
        parts.push(format!("sync requested by {}", operation.initiated_by));
    }
    if old.is_some_and(|old| old.policy != new.policy || old.namespace != new.namespace) {
        parts.push("settings changed".to_owned());
    }
    let bundles = [before, after.or(before)];
    (!parts.is_empty()).then(|| ApplicationChange {
        application: &new.application,
        description: parts.join("; "),
        bundles,
    })
}

fn resources(
    disk: &Checkpoint,
    bundle: Option<&BundleRef>,
    limits: &Limits,
) -> anyhow::Result<BTreeMap<ResourceKey, Digest>> {
    let listed = bundle.map(|bundle| disk.bundle_index(bundle.digest, limits)).transpose()?;
    Ok(listed.into_iter().flatten().map(|resource| (resource.key, resource.digest)).collect())
}

fn manifest(disk: &Checkpoint, digest: Option<&Digest>) -> anyhow::Result<Option<Value>> {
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

//! Describes how an export differs from the desired state on the site's disk. It never shows the values of a Secret.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use serde_json::Value;
use windlass_airgap::export::SiteIndex;
use windlass_engine::ResumePoint;
use windlass_formats::{unified, yaml};
use windlass_model::{
    ids::{Digest, NamespacedName},
    live_object::LiveObject,
    manifest::ResourceKey,
    secrets,
};
use windlass_protocol::{
    message::{Assignment, BundleRef, Cascade, Delta, Operation, Tombstone},
    rules::{ClusterRules, FreezeRules, RulesDocument},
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

/// An Application's freeze before and after the import, and what the site has run meanwhile.
#[derive(Clone, Copy, Debug)]
struct FreezeChange<'a> {
    old: Option<FreezeRules>,
    new: Option<FreezeRules>,
    progress: Option<&'a ResumePoint>,
}

impl<'a> FreezeChange<'a> {
    fn of(stored: &'a RestoredState, rules: &ClusterRules, (application, uid): (&NamespacedName, &str)) -> Self {
        Self {
            old: stored.rules.of(application, uid).freeze,
            new: rules.of(application, uid).freeze,
            progress: stored.resume.get(&(application.clone(), uid.to_owned())),
        }
    }

    /// Returns the bundle that the import starts from. A freeze can keep the released one from being applied.
    fn running(self, old: &'a Assignment) -> Option<&'a BundleRef> {
        if self.old.or(self.new).is_some() && old.policy.automated.is_some() {
            self.progress.and_then(|point| point.applied.as_ref())
        } else {
            old.released.as_ref()
        }
    }

    /// Returns whether the stored freeze has kept a requested sync from starting.
    fn has_delayed(self, operation: &Operation) -> bool {
        self.old.is_some_and(|freeze| operation.id <= freeze.operation)
            && self.progress.is_none_or(|point| point.last_requested < operation.id)
    }
}

/// Returns one line for each Application that the export changes. `rules` are those of the export.
pub(super) fn summary(stored: &RestoredState, desired: &Delta, rules: &ClusterRules) -> String {
    let lines: String = changes(stored, desired, rules).iter().map(ApplicationChange::line).collect();
    if lines.is_empty() { "No Application changes.\n".to_owned() } else { lines }
}

/// Returns the [`summary`], followed by a unified diff of each changed manifest.
pub(super) fn diff(disk: &Checkpoint, index: &SiteIndex, limits: &Limits) -> anyhow::Result<String> {
    let stored = disk.restore()?;
    let rules = RulesDocument::new(index.rules.clone().into_bytes()).rules()?;
    let settings = [&rules.settings, &stored.rules.settings].into_iter();
    let masked = settings.filter_map(|settings| settings.get(secrets::MASKED_ANNOTATIONS_KEY));
    let masked: Vec<String> = masked.flat_map(|names| secrets::annotation_names(names)).collect();
    let mut text = summary(&stored, &index.desired, &rules);
    for ApplicationChange { application, bundles: [old, new], .. } in changes(&stored, &index.desired, &rules) {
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

fn changes<'a>(stored: &'a RestoredState, desired: &'a Delta, rules: &ClusterRules) -> Vec<ApplicationChange<'a>> {
    let identify = |assignment: &'a Assignment| ((&assignment.application, assignment.uid.as_str()), assignment);
    let mut old: BTreeMap<_, _> = stored.assignments.iter().map(|record| identify(&record.assignment)).collect();
    let mut new: BTreeMap<_, _> = desired.assignments.iter().map(identify).collect();
    let mut changes = Vec::new();
    for tombstone in &desired.tombstones {
        let key = (&tombstone.application, tombstone.uid.as_str());
        new.remove(&key);
        changes.extend(deletion(old.remove(&key), tombstone, FreezeChange::of(stored, rules, key)));
    }
    for (key, assignment) in new {
        changes.extend(update(old.remove(&key), assignment, FreezeChange::of(stored, rules, key)));
    }
    for (application, _) in old.into_keys() {
        let description = "held by the hub or unknown to it, so it keeps running unchanged".to_owned();
        changes.push(ApplicationChange { application, description, bundles: [None, None] });
    }
    changes
}

fn deletion<'a>(
    old: Option<&'a Assignment>,
    tombstone: &'a Tombstone,
    freeze: FreezeChange<'_>,
) -> Option<ApplicationChange<'a>> {
    let [has_waited, waits] = [freeze.old, freeze.new].map(|rules| rules.is_some_and(|it| !it.permits_deletion));
    let (description, removed) = match tombstone.cascade {
        Cascade::Orphan => ("deleted, and its resources are kept", None),
        Cascade::Background | Cascade::Foreground if waits => ("its deletion waits for the end of the freeze", None),
        Cascade::Background | Cascade::Foreground => {
            ("deleted with its resources", old.and_then(|old| old.released.as_ref()))
        }
    };
    (old.is_some() || has_waited).then(|| ApplicationChange {
        application: &tombstone.application,
        description: description.to_owned(),
        bundles: [removed, None],
    })
}

fn update<'a>(
    old: Option<&'a Assignment>,
    new: &'a Assignment,
    freeze: FreezeChange<'a>,
) -> Option<ApplicationChange<'a>> {
    let known = old.and_then(|old| old.operation.as_ref()).filter(|it| !freeze.has_delayed(it));
    let requested = new.operation.as_ref().filter(|it| Some(*it) != known && !it.terminate && !it.dry_run);
    let before = old.and_then(|old| freeze.running(old));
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
    let is_blocked = |rules: FreezeRules| requested.map_or(new.ordinal <= rules.ordinal, |it| it.id <= rules.operation);
    let waits = after.is_some() && !parts.is_empty() && freeze.new.is_some_and(is_blocked);
    match (freeze.old, freeze.new) {
        _ if waits => parts.push("waits for the end of the freeze".to_owned()),
        (None, Some(_)) => parts.insert(0, "frozen".to_owned()),
        (Some(_), None) => parts.insert(0, "no longer frozen".to_owned()),
        _ => {}
    }
    if old.is_some_and(|old| old.policy != new.policy || old.namespace != new.namespace) {
        parts.push("settings changed".to_owned());
    }
    let bundles = [before, after.filter(|_| !waits).or(before)];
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
    use windlass_protocol::message::Automated;

    use super::*;

    #[test]
    fn a_release_is_listed_by_the_import_that_ends_its_freeze() {
        let bundle =
            |revision: &str| Some(BundleRef { digest: Digest::of(revision.as_bytes()), revision: revision.to_owned() });
        let application = NamespacedName::new("argocd", "a");
        let mut first = Tombstone { application, uid: "u".to_owned(), cascade: Cascade::Orphan }.assignment();
        first.policy.automated = Some(Automated { prune: true, self_heal: true, allow_empty: false });
        first.released = bundle("v1");
        let second = Assignment { released: bundle("v2"), ..first.clone() };
        let point = ResumePoint { applied: bundle("v1"), ..ResumePoint::default() };
        let frozen = Some(FreezeRules { ordinal: second.ordinal, ..FreezeRules::default() });
        let begins = FreezeChange { old: None, new: frozen, progress: Some(&point) };
        let ends = FreezeChange { old: frozen, new: None, ..begins };
        let [waiting, deployed] = [(&first, begins), (&second, ends)]
            .map(|(old, freeze)| update(Some(old), &second, freeze).unwrap().description);
        assert_eq!(waiting, "revision v1 -> v2; waits for the end of the freeze");
        assert_eq!(deployed, "no longer frozen; revision v1 -> v2");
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

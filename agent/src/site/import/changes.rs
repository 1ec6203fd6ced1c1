//! Computes the effects of an import on the Applications that the site runs. It never shows the values of a Secret.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use serde_json::Value;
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
    rules::{ClusterRules, FreezeRules},
};

use super::settings;
use crate::{
    checkpoint::{Checkpoint, RestoredState},
    limits::Limits,
};

/// The size at which the diff of the manifests is cut off.
const DIFF_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Everything that an import changes at the site.
#[derive(Debug)]
pub(super) struct ImportEffects {
    pub(super) applications: Vec<ApplicationChange>,
    /// The assignments that the agent reconciles after the import, with the rollbacks that last.
    pub(super) assignments: Vec<Assignment>,
    /// The rules after the import.
    pub(super) rules: ClusterRules,
    /// One line for each change of keys, trust or settings.
    cluster: Vec<String>,
    /// The annotations of Secrets that a diff masks.
    masked: Vec<String>,
}

/// The change of one Application.
#[derive(Debug)]
pub(super) struct ApplicationChange {
    pub(super) application: NamespacedName,
    description: String,
    /// The bundles that the site runs before and after the import.
    pub(super) bundles: [Option<BundleRef>; 2],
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

    /// Returns the assignment that the agent reconciles in place of this one, if the site's rollback applies to it.
    fn rolled_back(self, assignment: &Assignment) -> Option<Assignment> {
        self.progress?.site.as_ref()?.rolled_back(assignment)
    }

    /// Returns whether the stored freeze has kept a requested sync from starting.
    fn has_delayed(self, operation: &Operation) -> bool {
        self.old.is_some_and(|freeze| operation.id <= freeze.operation)
            && self.progress.is_none_or(|point| point.last_requested < operation.id)
    }
}

impl ImportEffects {
    /// Compares an export's desired state and rules with the site's. `cluster` has the lines about changes of trust.
    pub(super) fn new(stored: &RestoredState, desired: &Delta, rules: ClusterRules, mut cluster: Vec<String>) -> Self {
        let settings = [&rules.settings, &stored.rules.settings].into_iter();
        let masked = settings.filter_map(|settings| settings.get(secrets::MASKED_ANNOTATIONS_KEY));
        let masked: Vec<String> = masked.flat_map(|names| secrets::annotation_names(names)).collect();
        if !stored.is_empty() {
            cluster.extend(settings::cluster_changes(&stored.rules, &rules));
        }
        let assigned = stored.assignments.iter().map(|record| &record.assignment);
        let mut old: BTreeMap<_, _> = assigned.map(|it| ((&it.application, it.uid.as_str()), it)).collect();
        let mut new: BTreeMap<_, _> =
            desired.assignments.iter().map(|it| ((&it.application, it.uid.as_str()), it)).collect();
        let (mut applications, mut assignments) = (Vec::new(), Vec::new());
        for tombstone in &desired.tombstones {
            let key = (&tombstone.application, tombstone.uid.as_str());
            // The export has the assignment of a deletion for an agent that has lost its own.
            let (own, exported) = (old.remove(&key), new.remove(&key));
            let is_known = stored.tombstones.iter().any(|it| (&it.application, it.uid.as_str()) == key);
            applications.extend(deletion(own.or(exported), is_known, tombstone, FreezeChange::of(stored, &rules, key)));
        }
        for (key, assignment) in new {
            let (freeze, old) = (FreezeChange::of(stored, &rules, key), old.remove(&key));
            let (before, after) = (stored.rules.of(key.0, key.1), rules.of(key.0, key.1));
            let changed_rules = settings::application_changes(old.map(|_| &before), &after);
            applications.extend(update(old, assignment, freeze, changed_rules));
            assignments.push(freeze.rolled_back(assignment).unwrap_or_else(|| assignment.clone()));
        }
        for (application, _) in old.into_keys() {
            let description = "held by the hub or unknown to it, so it keeps running unchanged".to_owned();
            applications.push(ApplicationChange {
                application: application.clone(),
                description,
                bundles: [None, None],
            });
        }
        Self { applications, assignments, rules, cluster, masked }
    }

    /// Returns one line for each Application that changes, followed by the changes for the whole cluster.
    pub(super) fn summary(&self) -> String {
        let mut lines: Vec<String> =
            self.applications.iter().map(|it| format!("{}: {}", it.application, it.description)).collect();
        if lines.is_empty() {
            lines.push("No Application changes.".to_owned());
        }
        lines.extend(self.cluster.iter().cloned());
        lines.join("\n") + "\n"
    }

    /// Returns the [summary](Self::summary), followed by a unified diff of each changed manifest.
    pub(super) fn diff(&self, disk: &Checkpoint, limits: &Limits) -> anyhow::Result<String> {
        let mut text = self.summary();
        for ApplicationChange { application, bundles: [old, new], .. } in &self.applications {
            // A lost bundle is shown as empty, because this export may be the one that repairs the site.
            let old = resources(disk, old.as_ref(), limits).unwrap_or_default();
            let new = resources(disk, new.as_ref(), limits).with_context(|| format!("Application {application}"))?;
            let keys: BTreeSet<&ResourceKey> = old.keys().chain(new.keys()).collect();
            for key in keys.into_iter().filter(|key| old.get(*key) != new.get(*key)) {
                if text.len() > DIFF_BYTES_MAX {
                    return Ok(format!(
                        "{text}\nThe rest of the diff is omitted, because it exceeds {DIFF_BYTES_MAX} bytes.\n"
                    ));
                }
                let (old, new) = (manifest(disk, old.get(key))?, manifest(disk, new.get(key))?);
                let lines = manifest_diff(key, old, new, &self.masked);
                text.push_str(&format!("\n===== {application}: {key} =====\n{}\n", lines.join("\n")));
            }
        }
        Ok(text)
    }
}

/// Describes a deletion, unless the site has already begun it. `is_known` is whether the site has its tombstone.
fn deletion(
    assignment: Option<&Assignment>,
    is_known: bool,
    tombstone: &Tombstone,
    freeze: FreezeChange<'_>,
) -> Option<ApplicationChange> {
    let [has_waited, waits] = [freeze.old, freeze.new].map(|rules| rules.is_some_and(|it| !it.permits_deletion));
    let (description, removed) = match tombstone.cascade {
        Cascade::Orphan => ("deleted, and its resources are kept", None),
        Cascade::Background | Cascade::Foreground if waits => ("its deletion waits for the end of the freeze", None),
        Cascade::Background | Cascade::Foreground => {
            let running =
                assignment.and_then(|it| freeze.rolled_back(it).map_or_else(|| it.released.clone(), |it| it.released));
            ("deleted with its resources", running)
        }
    };
    (!is_known || has_waited).then(|| ApplicationChange {
        application: tombstone.application.clone(),
        description: description.to_owned(),
        bundles: [removed, None],
    })
}

/// Describes the change of an assignment. `changed_rules` are the changes of its pause and sync windows.
fn update(
    old: Option<&Assignment>,
    new: &Assignment,
    freeze: FreezeChange<'_>,
    changed_rules: Vec<String>,
) -> Option<ApplicationChange> {
    let restored = old.and_then(|old| freeze.rolled_back(old)).and_then(|it| it.released);
    let stays_rolled_back = restored.is_some() && freeze.rolled_back(new).is_some();
    let known = old.and_then(|old| old.operation.as_ref()).filter(|it| !freeze.has_delayed(it));
    let requested = new.operation.as_ref().filter(|it| Some(*it) != known && !it.terminate && !it.dry_run);
    let requested = requested.filter(|_| !stays_rolled_back);
    let before = restored.as_ref().or_else(|| old.and_then(|old| freeze.running(old)));
    let after = requested.and_then(|operation| operation.bundle.as_ref()).or(new.released.as_ref());
    let after = if stays_rolled_back { before } else { after };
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
    match &restored {
        Some(bundle) if stays_rolled_back => {
            parts.push(format!("stays rolled back to {} at the site", bundle.revision))
        }
        Some(_) => parts.push("ends the rollback at the site".to_owned()),
        None => {}
    }
    if old.is_some_and(|old| old.policy != new.policy || old.namespace != new.namespace) {
        parts.push("settings changed".to_owned());
    }
    parts.extend(changed_rules);
    let bundles = [before.cloned(), after.filter(|_| !waits).or(before).cloned()];
    (!parts.is_empty()).then(|| ApplicationChange {
        application: new.application.clone(),
        description: parts.join("; "),
        bundles,
    })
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
            .map(|(old, freeze)| update(Some(old), &second, freeze, Vec::new()).unwrap().description);
        assert_eq!(waiting, "revision v1 -> v2; waits for the end of the freeze");
        assert_eq!(deployed, "no longer frozen; revision v1 -> v2");
    }

    #[test]
    fn a_rollback_at_the_site_is_listed_as_lasting_or_ending() {
        use windlass_engine::site::{ReleaseTrial, SiteReleases, SiteRollback, SiteVersion};

        let application = NamespacedName::new("argocd", "a");
        let bare = Tombstone { application, uid: "u".to_owned(), cascade: Cascade::Orphan }.assignment();
        let release = |revision: &str| Assignment {
            released: Some(BundleRef { digest: Digest::of(revision.as_bytes()), revision: revision.to_owned() }),
            ..bare.clone()
        };
        let (at, operation) = Default::default();
        let site = SiteReleases {
            ordinal: bare.ordinal,
            current: SiteVersion::of(&release("v2")).unwrap(),
            import: Default::default(),
            trial: ReleaseTrial::Unhealthy,
            previous: SiteVersion::of(&release("v1")),
            rollback: Some(SiteRollback { reason: String::new(), at, operation, sequence: 0, is_requested: false }),
        };
        let point = ResumePoint { site: Some(site), ..ResumePoint::default() };
        let freeze = FreezeChange { old: None, new: None, progress: Some(&point) };
        let [lasting, ending] = ["v2", "v3"].map(|revision| {
            let new = Assignment { ordinal: bare.ordinal.next(), ..release(revision) };
            update(Some(&release("v2")), &new, freeze, Vec::new()).unwrap().description
        });
        assert_eq!(lasting, "stays rolled back to v1 at the site");
        assert_eq!(ending, "revision v1 -> v3; ends the rollback at the site");
    }

    #[test]
    fn a_deletion_is_listed_for_an_agent_that_never_had_the_application() {
        let application = NamespacedName::new("argocd", "a");
        let tombstone = Tombstone { application, uid: "u".to_owned(), cascade: Cascade::Background };
        let freeze = FreezeChange { old: None, new: None, progress: None };
        assert_eq!(deletion(None, false, &tombstone, freeze).unwrap().description, "deleted with its resources");
        assert!(deletion(None, true, &tombstone, freeze).is_none());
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

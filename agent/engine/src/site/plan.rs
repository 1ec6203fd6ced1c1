//! Computes the effects of an import on the Applications that an air-gapped site runs.
//!
//! Invariant: the plan depends only on a [`SiteSnapshot`] and the export. The agent computes it from its checkpoint for
//! a dry run and an import, and the hub from the snapshot in the site's last report.

mod prunes;
mod settings;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use windlass_model::{
    ids::{Digest, NamespacedName, OperationId},
    status::blocker::{ReleaseAction, may_release},
};
use windlass_protocol::{
    message::{Assignment, BundleRef, Cascade, Delta, Operation, Tombstone},
    rules::{ApplicationRules, ClusterRules, FreezeRules},
};

pub use self::prunes::prune_preview;
use super::SiteReleases;
use crate::{ResumePoint, guards};

/// The maximum number of kept resources that a plan names for one Application.
const NAMED_KEPT_MAX: usize = 10;

/// The state of a site that an import starts from.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SiteSnapshot {
    /// `None` until the agent has enrolled.
    pub trust: Option<SiteTrust>,
    #[serde(deserialize_with = "windlass_protocol::rules::deserialize_stored")]
    pub rules: ClusterRules,
    pub applications: Vec<(Assignment, SiteProgress)>,
    pub tombstones: Vec<Tombstone>,
}

/// The root certificates that a site trusts, and the addresses of its hubs.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SiteTrust {
    roots: Digest,
    hubs: Vec<String>,
}

impl SiteTrust {
    /// Describes root certificates in PEM, and addresses.
    #[must_use]
    pub fn new(roots: &str, hubs: &[String]) -> Self {
        Self { roots: Digest::of(roots.as_bytes()), hubs: hubs.to_vec() }
    }
}

/// The syncs that a site has carried out for one Application.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SiteProgress {
    applied: Option<BundleRef>,
    /// The bundle of the running or last attempted sync, which may have changed resources even if it failed.
    begun: Option<Digest>,
    last_requested: OperationId,
    releases: Option<SiteReleases>,
    /// The names of the first resources that a rollback or a rollout keeps from being pruned.
    kept: Vec<String>,
}

impl SiteProgress {
    /// Returns the progress in a resume point.
    #[must_use]
    pub fn of(point: &ResumePoint) -> Self {
        let running = point.running.as_ref().map(|running| running.bundle.digest);
        Self {
            applied: point.applied.clone(),
            begun: running.or_else(|| point.attempt.as_ref().map(|attempt| attempt.digest)),
            last_requested: point.last_requested,
            releases: point.site.clone(),
            kept: point.resources.kept_for_rollback().take(NAMED_KEPT_MAX).map(ToString::to_string).collect(),
        }
    }

    /// Returns the assignment that the agent reconciles in place of this one, if the site's rollback applies to it.
    fn rolled_back(&self, assignment: &Assignment) -> Option<Assignment> {
        self.releases.as_ref()?.rolled_back(assignment)
    }

    /// Returns the stored release if its sync has begun and not succeeded. The site may run any part of it.
    fn unfinished(&self, stored: &Assignment) -> Option<BundleRef> {
        let released = self.rolled_back(stored).map_or_else(|| stored.released.clone(), |it| it.released);
        released.filter(|bundle| Some(bundle.digest) == self.begun && self.begun != digest(self.applied.as_ref()))
    }

    /// Returns the requested sync that the site has yet to start.
    fn pending_sync<'a>(&self, assignment: &'a Assignment) -> Option<&'a Operation> {
        assignment.operation.as_ref().filter(|it| it.id > self.last_requested && !it.terminate && !it.dry_run)
    }
}

/// Everything that an import changes at a site.
#[derive(Debug)]
pub struct ImportEffects {
    pub applications: Vec<ApplicationChange>,
    /// The assignments that the agent reconciles after the import, with the rollbacks that last.
    pub assignments: Vec<Assignment>,
    /// The rules after the import.
    pub rules: ClusterRules,
    /// One line for each change of keys, trust or settings.
    cluster: Vec<String>,
}

/// The change of one Application.
#[derive(Debug)]
pub struct ApplicationChange {
    pub application: NamespacedName,
    description: String,
    /// Whether the import releases a revision or requests a sync.
    pub deploys: bool,
    /// The bundles that the site has fully applied before and after the import.
    pub bundles: [Option<BundleRef>; 2],
    /// The bundle of a running or failed sync that the import replaces.
    pub unfinished: Option<BundleRef>,
    /// The bundle that a requested sync applies in between.
    pub interim: Option<BundleRef>,
}

/// One Application at the site, with its rules before and after the import.
struct SiteApplication<'a> {
    /// `None` if the Application is new to the site.
    stored: Option<&'a Assignment>,
    progress: &'a SiteProgress,
    before: ApplicationRules,
    after: ApplicationRules,
}

impl ImportEffects {
    /// Compares an export with a site. `rules` are those that the site stores when it imports the export.
    #[must_use]
    pub fn new(site: &SiteSnapshot, desired: &Delta, rules: ClusterRules, trust: &SiteTrust) -> Self {
        let mut cluster = Vec::new();
        if let Some(known) = &site.trust {
            cluster.extend(settings::trust_changes(known, trust));
            cluster.extend(settings::cluster_changes(&site.rules, &rules));
        }
        let key = |assignment: &Assignment| (assignment.application.clone(), assignment.uid.clone());
        let mut old: BTreeMap<_, _> = site.applications.iter().map(|entry| (key(&entry.0), entry)).collect();
        let mut new: BTreeMap<_, _> = desired.assignments.iter().map(|it| (key(it), it)).collect();
        let no_progress = SiteProgress::default();
        let mut take = |key: &(NamespacedName, String)| {
            let entry = old.remove(key);
            SiteApplication {
                stored: entry.map(|entry| &entry.0),
                progress: entry.map_or(&no_progress, |entry| &entry.1),
                before: site.rules.of(&key.0, &key.1),
                after: rules.of(&key.0, &key.1),
            }
        };
        let (mut applications, mut assignments) = (Vec::new(), Vec::new());
        for tombstone in &desired.tombstones {
            let key = (tombstone.application.clone(), tombstone.uid.clone());
            let is_known = site.tombstones.iter().any(|it| it.application == key.0 && it.uid == key.1);
            applications.extend(take(&key).deletion(tombstone, new.remove(&key), is_known));
        }
        for (key, assignment) in new {
            let application = take(&key);
            applications.extend(application.update(assignment));
            assignments.push(application.progress.rolled_back(assignment).unwrap_or_else(|| assignment.clone()));
        }
        applications.extend(old.into_keys().map(|(application, _)| ApplicationChange {
            application,
            description: "held by the hub or unknown to it, so it keeps running unchanged".to_owned(),
            deploys: false,
            bundles: [None, None],
            unfinished: None,
            interim: None,
        }));
        Self { applications, assignments, rules, cluster }
    }

    /// Returns the assignments after the import of the Applications that it changes.
    pub fn changed_assignments(&self) -> impl Iterator<Item = &Assignment> {
        let changed: BTreeSet<_> = self.applications.iter().map(|change| &change.application).collect();
        self.assignments.iter().filter(move |assignment| changed.contains(&assignment.application))
    }

    /// Returns one line for each Application that changes, followed by the changes for the whole cluster.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let applications = self.applications.iter().map(|it| format!("{}: {}", it.application, it.description));
        applications.chain(self.cluster.iter().cloned()).collect()
    }
}

/// Returns the bundles that an assignment makes the agent apply, in that order. Automated sync follows a requested sync
/// of another revision with the released one.
#[must_use]
pub fn bundles_to_apply(assignment: &Assignment) -> Vec<&BundleRef> {
    bundles_after(assignment.operation.as_ref().filter(|it| !it.terminate && !it.dry_run), assignment)
}

fn bundles_after<'a>(requested: Option<&'a Operation>, assignment: &'a Assignment) -> Vec<&'a BundleRef> {
    let requested = requested.and_then(|operation| operation.bundle.as_ref());
    let follows = |released: &&BundleRef| {
        requested.is_none_or(|first| first.digest != released.digest && assignment.policy.automated.is_some())
    };
    requested.into_iter().chain(assignment.released.as_ref().filter(follows)).collect()
}

fn digest(bundle: Option<&BundleRef>) -> Option<Digest> {
    bundle.map(|bundle| bundle.digest)
}

fn describe_request(operation: &Operation, interim: Option<&BundleRef>) -> String {
    let scope = if operation.resources.is_empty() { "sync" } else { "partial sync" };
    let pruning = if operation.prune { ", with pruning" } else { "" };
    let first = interim.map(|bundle| format!(", which first applies {}", bundle.revision)).unwrap_or_default();
    format!("{scope} requested by {}{pruning}{first}", operation.initiated_by)
}

impl SiteApplication<'_> {
    fn changed_rules(&self) -> Vec<String> {
        settings::application_changes(self.stored.map(|_| &self.before), &self.after)
    }

    /// Describes a deletion, unless the site already has its tombstone and the import changes nothing about it.
    /// `exported` is the assignment that the export has for an agent that has lost its own.
    fn deletion(
        &self,
        tombstone: &Tombstone,
        exported: Option<&Assignment>,
        is_known: bool,
    ) -> Option<ApplicationChange> {
        let is_frozen = |rules: &ApplicationRules| rules.freeze.is_some_and(|freeze| !freeze.permits_deletion);
        let changed_rules = self.changed_rules();
        if is_known && changed_rules.is_empty() && !is_frozen(&self.before) && !self.before.observes {
            return None;
        }
        let (description, removed) = match tombstone.cascade {
            Cascade::Orphan => ("deleted, and its resources are kept", None),
            Cascade::Background | Cascade::Foreground if is_frozen(&self.after) => {
                ("its deletion waits for the end of the freeze", None)
            }
            Cascade::Background | Cascade::Foreground => {
                let released = || self.stored.or(exported)?.released.clone();
                ("deleted with its resources", self.progress.applied.clone().or_else(released))
            }
        };
        let parts: Vec<String> = [description.to_owned()].into_iter().chain(changed_rules).collect();
        Some(ApplicationChange {
            application: tombstone.application.clone(),
            description: parts.join("; "),
            deploys: false,
            unfinished: self.stored.filter(|_| removed.is_some()).and_then(|it| self.progress.unfinished(it)),
            bundles: [removed, None],
            interim: None,
        })
    }

    /// Returns the bundles that the import makes the site apply, now or after a manual sync or a pause.
    fn deployed<'b>(&self, new: &'b Assignment, requested: Option<&'b Operation>) -> Vec<&'b BundleRef> {
        let Some(old) = self.stored.filter(|old| digest(old.released.as_ref()) == digest(new.released.as_ref())) else {
            return bundles_after(requested, new);
        };
        // Automated sync attempts a release once for each policy.
        let is_attempted = self.progress.rolled_back(old).is_none()
            && self.progress.unfinished(old).is_some()
            && (old.ordinal, &old.policy) == (new.ordinal, &new.policy)
            && self.changed_rules().is_empty();
        let syncs = requested.is_some() || (new.policy.automated.is_some() && !is_attempted);
        if syncs && !self.is_stopped() { bundles_after(requested, new) } else { Vec::new() }
    }

    fn is_stopped(&self) -> bool {
        may_release(guards::forecast(&self.after), ReleaseAction::AutomaticSync).is_err()
    }

    /// Describes the change of an assignment, if there is one.
    fn update(&self, new: &Assignment) -> Option<ApplicationChange> {
        // A stopped agent has not seen the stored assignment, so its rollback may apply to the new one only.
        let lasting = self.progress.rolled_back(new);
        let stays_rolled_back = lasting.is_some();
        let restored = lasting.or_else(|| self.progress.rolled_back(self.stored?)).and_then(|it| it.released);
        let requested = self.progress.pending_sync(new).filter(|_| !stays_rolled_back);
        let syncs = requested.is_some() || new.policy.automated.is_some() || stays_rolled_back;
        let mut deployed = if stays_rolled_back {
            // A rollback that a pause has delayed is applied when the pause ends.
            Vec::from_iter(restored.as_ref().filter(|_| !self.is_stopped()))
        } else {
            self.deployed(new, requested)
        };
        let before = self.progress.applied.clone();
        let (after, interim) = (deployed.pop().cloned(), deployed.pop().cloned());
        let unfinished = self.stored.and_then(|old| self.progress.unfinished(old));
        let unfinished = unfinished.filter(|bundle| after.as_ref().is_some_and(|after| after.digest != bundle.digest));
        let mut parts = Vec::new();
        match (&before, &after) {
            (Some(before), Some(after)) if before.digest != after.digest => {
                parts.push(format!("revision {} -> {}", before.revision, after.revision));
            }
            (None, Some(after)) => parts.push(format!("new, at revision {}", after.revision)),
            (None, None) if self.stored.is_none() => parts.push("new, with nothing to deploy yet".to_owned()),
            _ => {}
        }
        parts.extend(unfinished.as_ref().map(|it| format!("replaces the unfinished sync of {}", it.revision)));
        let deploys = after.is_some() && (requested.is_some() || !parts.is_empty());
        parts.extend(requested.map(|operation| describe_request(operation, interim.as_ref())));
        let is_blocked =
            |rules: FreezeRules| requested.map_or(new.ordinal <= rules.ordinal, |it| it.id <= rules.operation);
        let is_frozen = deploys && !stays_rolled_back && self.after.freeze.is_some_and(is_blocked);
        match (self.before.freeze, self.after.freeze) {
            _ if is_frozen => parts.push("waits for the end of the freeze".to_owned()),
            (None, Some(_)) => parts.insert(0, "frozen".to_owned()),
            (Some(_), None) => parts.insert(0, "no longer frozen".to_owned()),
            _ => {}
        }
        if deploys && self.after.observes {
            parts.push("in observe mode, so nothing is applied".to_owned());
        } else if deploys && !syncs {
            parts.push("waits for a manual sync".to_owned());
        }
        match &restored {
            Some(bundle) if stays_rolled_back => {
                parts.push(format!("stays rolled back to {} at the site", bundle.revision));
            }
            Some(_) => parts.push("ends the rollback at the site".to_owned()),
            None => {}
        }
        parts.extend(self.stored.map(|old| settings::policy_changes(old, new)).unwrap_or_default());
        parts.extend(self.changed_rules());
        let releases_data =
            !stays_rolled_back && !self.after.keeps_data && (restored.is_some() || self.before.keeps_data);
        if releases_data && !self.progress.kept.is_empty() {
            parts.push(format!("may prune the kept {}", self.progress.kept.join(", ")));
        }
        let after = after.filter(|_| !is_frozen).or_else(|| before.clone());
        (!parts.is_empty()).then(|| ApplicationChange {
            application: new.application.clone(),
            description: parts.join("; "),
            deploys,
            bundles: [before, after],
            unfinished: unfinished.filter(|_| !is_frozen),
            interim: interim.filter(|_| !is_frozen),
        })
    }
}

#[cfg(test)]
mod tests;

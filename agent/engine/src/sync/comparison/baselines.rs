//! What is known about how the API server stores the manifests of one Application.
//!
//! A manifest with `cpu: 0.5` is stored as `500m`. The response to a write or a dry run shows that difference, and the
//! resource's baseline then accepts it. Every other difference is drift or an edit.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_formats::time::Millis;
use windlass_model::{
    ids::Digest, manifest::ResourceKey, secret_references::REFERENCES_ANNOTATION, sops::FIELDS_ANNOTATION,
};
use windlass_protocol::rules::LastReportedStatus;

use super::pair::Criteria;
use crate::{
    applied::Fingerprint,
    metadata::Metadata as _,
    resume::Baseline,
    scope::{ResolvedBundle, SharedKey},
    sync::inputs::live_cache::LiveCache,
};

/// The number of dry-run manifests that one baseline remembers: those of the target, released and applied bundles.
const TESTED_MAX: usize = 3;
/// The number of dry runs after which the baselines are saved, so that a restart repeats few.
const DRY_RUNS_PER_SAVE: usize = 100;
/// The limits of the displaced fields in a status report: the number of resources, and the bytes of each one's set. A hotfix
/// displaces few fields, and only until the next sync.
const DISPLACED_RESOURCES_MAX: usize = 100;
const DISPLACED_BYTES_MAX: usize = 4096;

/// The baselines of one Application's resources.
#[derive(Debug, Default)]
pub(crate) struct Baselines {
    /// The baselines that have any content.
    known: BTreeMap<SharedKey, Baseline>,
    /// The resources that this process has written or found in sync. Their baselines explain everything that the API
    /// server did, so no further difference needs a dry run.
    complete: BTreeSet<SharedKey>,
    failures: BTreeMap<SharedKey, DryRunFailure>,
    unsaved_dry_runs: usize,
    /// A bundle, and its resources that the last report showed as Synced. They count as applied, even if the agent has
    /// lost the manifests of the applied bundle with its checkpoint.
    recalled: Option<(Digest, BTreeSet<ResourceKey>)>,
}

/// A dry run that gave no result.
#[derive(Clone, Debug)]
pub(crate) struct DryRunFailure {
    /// Whether the agent may not write the resource.
    pub(crate) is_forbidden: bool,
    pub(crate) message: String,
    pub(crate) retry_at: Millis,
}

impl Baselines {
    pub(crate) fn new(saved: Vec<(SharedKey, Baseline)>) -> Self {
        Self { known: saved.into_iter().collect(), ..Self::default() }
    }

    /// Returns the baselines that a resume point stores. The others follow from the objects' `managedFields`.
    pub(crate) fn to_saved(&self) -> Vec<(SharedKey, Baseline)> {
        let saved = self.known.iter().filter(|(_, baseline)| !baseline.is_derived);
        saved.map(|(key, baseline)| (Arc::clone(key), baseline.clone())).collect()
    }

    /// Restores from the last status report which manifests count as applied.
    pub(crate) fn recall(&mut self, last: &LastReportedStatus) {
        for (key, manifest) in &last.resources.unapplied {
            self.edit(&Arc::new(key.clone()), |baseline| baseline.assumed = Fingerprint::parse(manifest));
        }
        for (key, fields) in &last.resources.comparison.displaced {
            self.edit(&Arc::new(key.clone()), |baseline| baseline.displaced = serde_json::from_str(fields).ok());
        }
        self.recalled = last.target.filter(|_| last.applied.is_some()).map(|target| {
            let mut differing: BTreeSet<&ResourceKey> = last.resources.differing.iter().collect();
            // After a re-enrolment, their reported fingerprints have another key.
            for (key, _) in &last.resources.unapplied {
                differing.remove(key);
            }
            (target, last.resources.desired.iter().filter(|key| !differing.contains(key)).cloned().collect())
        });
    }

    /// Returns the displaced fields that a status report carries.
    pub(crate) fn displaced_to_report(&self, cache: &LiveCache) -> Vec<(ResourceKey, String)> {
        let mut reported = Vec::new();
        for (key, baseline) in &self.known {
            let Some(fields) = &baseline.displaced else { continue };
            let Some(live) = cache.get(key) else { continue };
            // The key of a list element can be a decrypted value.
            if !cache.inventory().contains_key(key) || live.object.control_annotation(FIELDS_ANNOTATION).is_some() {
                continue;
            }
            let fields = fields.to_string();
            if fields.len() <= DISPLACED_BYTES_MAX {
                reported.push((ResourceKey::clone(key), fields));
            }
            if reported.len() == DISPLACED_RESOURCES_MAX {
                break;
            }
        }
        reported
    }

    /// Records which manifests of a newly loaded bundle count as applied: all if `is_applied`, and else the recalled ones.
    pub(crate) fn assume(
        &mut self,
        (digest, bundle): (Digest, &ResolvedBundle),
        is_applied: bool,
        is_upgrade_checked: bool,
        criteria: &Criteria<'_>,
    ) {
        let recalled = self.recalled.take_if(|(target, _)| *target == digest).map(|(_, keys)| keys);
        if is_applied {
            // Another bundle must not replace the manifests of the applied one.
            self.recalled = None;
        } else if recalled.is_none() {
            return;
        }
        for item in bundle.items.values() {
            let was_synced = recalled.as_ref().is_some_and(|keys| keys.contains(&*item.key));
            if !is_applied && !was_synced {
                continue;
            }
            // The values of a Secret with references change without a new bundle.
            if item.manifest.control_annotation(REFERENCES_ANNOTATION).is_none() {
                self.edit(&item.key, |baseline| {
                    // The last report has named every resource with unapplied edits, and those are assumed already.
                    baseline.is_checked = is_upgrade_checked && baseline.assumed.is_none();
                    baseline.was_synced = baseline.is_checked && was_synced;
                    baseline.assumed = Some(criteria.fingerprint(&item.manifest));
                });
            }
        }
    }

    pub(crate) fn get(&self, key: &ResourceKey) -> Option<&Baseline> {
        self.known.get(key)
    }

    /// Returns whether the baseline accepts every difference that the API server makes to this manifest.
    pub(crate) fn explains(&self, key: &ResourceKey, manifest: Fingerprint) -> bool {
        self.complete.contains(key) || self.get(key).is_some_and(|baseline| baseline.tested.contains(&manifest))
    }

    pub(crate) fn failure(&self, key: &ResourceKey) -> Option<&DryRunFailure> {
        self.failures.get(key)
    }

    /// Changes a baseline, and drops it if it is empty afterwards.
    pub(crate) fn edit(&mut self, key: &SharedKey, change: impl FnOnce(&mut Baseline)) {
        let mut baseline = self.known.remove(key).unwrap_or_default();
        change(&mut baseline);
        if baseline != (Baseline { is_derived: baseline.is_derived, ..Baseline::default() }) {
            self.known.insert(Arc::clone(key), baseline);
        }
    }

    /// Records that the cluster has this manifest, so that any later difference is drift or a new edit.
    pub(crate) fn confirm(&mut self, key: &SharedKey, manifest: Fingerprint) {
        self.complete.insert(Arc::clone(key));
        self.failures.remove(key);
        if self.get(key).is_some_and(|baseline| baseline.assumed == Some(manifest)) {
            self.edit(key, Baseline::end_assumption);
        }
    }

    /// Replaces a baseline with the one from the response to a write.
    pub(crate) fn note_write(&mut self, key: &SharedKey, manifest: Fingerprint, baseline: Baseline) {
        self.edit(key, |known| *known = baseline);
        self.confirm(key, manifest);
    }

    /// Records that the API server has answered the dry run of a manifest. `learn` adds the result to the baseline.
    pub(crate) fn note_dry_run(&mut self, key: &SharedKey, manifest: Fingerprint, learn: impl FnOnce(&mut Baseline)) {
        self.failures.remove(key);
        let before = self.get(key).cloned();
        self.edit(key, |baseline| {
            learn(baseline);
            if !baseline.tested.contains(&manifest) {
                baseline.tested.insert(0, manifest);
                baseline.tested.truncate(TESTED_MAX);
            }
            baseline.is_derived = false;
        });
        // A periodic check usually changes nothing, and must not wear the disk.
        self.unsaved_dry_runs += usize::from(before.as_ref() != self.get(key));
    }

    pub(crate) fn note_failure(&mut self, key: &SharedKey, failure: DryRunFailure) {
        self.failures.insert(Arc::clone(key), failure);
    }

    pub(crate) fn retry_failed(&mut self) {
        self.failures.values_mut().for_each(|failure| failure.retry_at = Millis(0));
    }

    /// Returns whether the results of dry runs must be saved now. `is_idle` is whether no further one is due.
    pub(crate) const fn take_save(&mut self, is_idle: bool) -> bool {
        let is_due = self.unsaved_dry_runs >= if is_idle { 1 } else { DRY_RUNS_PER_SAVE };
        if is_due {
            self.unsaved_dry_runs = 0;
        }
        is_due
    }

    /// Drops the baselines of resources that are not needed, once there are more than `count`.
    pub(crate) fn retain(&mut self, count: usize, is_needed: impl Fn(&ResourceKey) -> bool) {
        if self.complete.len().max(self.known.len()).max(self.failures.len()) > count {
            self.known.retain(|key, _| is_needed(key));
            self.complete.retain(|key| is_needed(key));
            self.failures.retain(|key, _| is_needed(key));
        }
    }
}

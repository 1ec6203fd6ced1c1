//! Keeps a Job that Kubernetes has removed after its `ttlSecondsAfterFinished` from running again until its manifest changes.

use std::collections::BTreeSet;

use serde_json::Value;
use windlass_formats::json;
use windlass_model::{ids::Digest, manifest::ResourceKey, status::HealthStatus};

use crate::{
    resume::{ExpiringJob, JobEnd},
    scope::{ResolvedBundle, ResolvedManifest},
    sync::inputs::{
        live_cache::{CacheLookup, LiveCache},
        record::Record,
    },
    tracking::Owner,
};

/// The TTL below which a Job can finish and vanish before the agent has seen its result.
const UNSEEN_TTL_SECONDS: i64 = 30;

/// The Jobs of one bundle that have a TTL.
#[derive(Debug, Default)]
pub(crate) struct FinishedJobs {
    /// The bundle is resolved again when one of these Jobs or its stage changes.
    pub(super) keys: BTreeSet<ResourceKey>,
    pub(super) stage: Stage,
    /// The Jobs that had failed when they were removed. They stay Missing, and only a sync runs them again.
    pub(crate) failed: BTreeSet<ResourceKey>,
}

/// The relation of a bundle to the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Stage {
    #[default]
    Other,
    Syncing,
    Applied,
    /// The cluster was rebuilt, so no Job has run in it.
    Rebuilt,
}

impl Stage {
    pub(super) fn of(record: &Record, bundle: Digest) -> Self {
        if record.first_sync.is_some() {
            Self::Rebuilt
        } else if record.applied.as_ref().is_some_and(|it| it.digest == bundle) {
            Self::Applied
        } else if record.running.as_ref().is_some_and(|it| it.bundle.digest == bundle) {
            Self::Syncing
        } else {
            Self::Other
        }
    }
}

fn ttl(item: &ResolvedManifest) -> Option<i64> {
    if (item.key.group.as_str(), item.key.kind.as_str()) != ("batch", "Job") {
        return None;
    }
    json::at(&item.manifest.parse_fields(&["spec"]), &["spec", "ttlSecondsAfterFinished"]).and_then(Value::as_i64)
}

/// Records the state of the bundle's Jobs, and skips those that have succeeded and are gone.
pub(super) fn skip(placed: &mut ResolvedBundle, stage: Stage, cache: &LiveCache, record: &mut Record) -> FinishedJobs {
    let mut found = FinishedJobs { stage, ..FinishedJobs::default() };
    let jobs: Vec<_> = placed.items.values().filter_map(|item| Some((item.clone(), ttl(item)?))).collect();
    let mut known = record.expiring_jobs.clone();
    for (item, ttl) in jobs {
        let (key, manifest) = (ResourceKey::clone(&item.key), Digest::of(item.manifest.text().as_bytes()));
        let recorded = known.iter().find(|it| it.key == key && it.manifest == manifest).map(|it| it.end);
        let end = match (cache.find(&key), stage) {
            (CacheLookup::Live(live), Stage::Applied | Stage::Syncing) if live.owner == Owner::Ours => {
                match live.health.as_ref().map(|(health, _)| health.status) {
                    Some(HealthStatus::Healthy) => Some(JobEnd::Succeeded),
                    Some(HealthStatus::Degraded) => Some(JobEnd::Failed),
                    _ if ttl < UNSEEN_TTL_SECONDS => Some(JobEnd::Succeeded),
                    _ => Some(JobEnd::None),
                }
            }
            (CacheLookup::Absent, Stage::Rebuilt) => Some(JobEnd::None),
            // The sync of this bundle has created the Job, before an upgrade or the loss of the checkpoint.
            (CacheLookup::Absent, Stage::Applied) => recorded.or(Some(JobEnd::Succeeded)),
            _ => recorded,
        };
        if let Some(end) = end.filter(|end| recorded != Some(*end)) {
            known.retain(|it| it.key != key);
            known.push(ExpiringJob { key: key.clone(), manifest, end });
        }
        match end.filter(|_| matches!(cache.find(&key), CacheLookup::Absent)) {
            Some(JobEnd::Succeeded) => {
                placed.items.remove(&key);
                placed.skipped.push(key.clone());
            }
            Some(JobEnd::Failed) => drop(found.failed.insert(key.clone())),
            Some(JobEnd::None) | None => {}
        }
        found.keys.insert(key);
    }
    if stage == Stage::Applied && record.running.is_none() {
        known.retain(|it| found.keys.contains(&it.key));
    }
    if known != record.expiring_jobs {
        record.edit_lazily().expiring_jobs = known;
    }
    found
}

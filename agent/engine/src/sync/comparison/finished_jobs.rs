//! Keeps a Job that Kubernetes has removed after its `ttlSecondsAfterFinished` from running again until its manifest changes.

use std::collections::BTreeSet;

use serde_json::Value;
use windlass_formats::json;
use windlass_model::{ids::Digest, manifest::ResourceKey};
use windlass_protocol::rules::LastReportedStatus;

use crate::{
    options,
    packed::Packed,
    resume::{Cause, ExpiringJob, JobEnd},
    scope::{ResolvedBundle, ResolvedManifest},
    site::is_by_step,
    sync::inputs::{
        live_cache::{CacheLookup, LiveCache, is_job},
        record::Record,
    },
    tracking::Owner,
};

/// The Jobs of one bundle that have a TTL.
#[derive(Debug, Default)]
pub(crate) struct FinishedJobs {
    /// The bundle is resolved again when one of these Jobs or its position changes.
    pub(super) keys: BTreeSet<ResourceKey>,
    position: BundlePosition,
    /// The Jobs that had succeeded when they were removed.
    pub(crate) succeeded: BTreeSet<ResourceKey>,
    /// The Jobs that had failed when they were removed. They stay Missing, and only a sync runs them again.
    pub(crate) failed: BTreeSet<ResourceKey>,
}

/// The relation of a bundle to the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct BundlePosition {
    /// Whether the cluster was rebuilt, so that no Job has run in it.
    is_rebuilt: bool,
    is_applied: bool,
    /// The number of the running operation, if it syncs the bundle.
    operation: Option<u64>,
}

impl BundlePosition {
    fn of(record: &Record, bundle: Digest) -> Self {
        Self {
            is_rebuilt: record.first_sync.is_some(),
            is_applied: record.applied.as_ref().is_some_and(|it| it.digest == bundle),
            operation: record.running.as_ref().filter(|it| it.bundle.digest == bundle).map(|it| it.sequence),
        }
    }
}

impl FinishedJobs {
    pub(crate) fn is_outdated(&self, record: &Record, bundle: Digest) -> bool {
        !self.keys.is_empty() && self.position != BundlePosition::of(record, bundle)
    }
}

/// Restores the results of the Jobs from the last report that the hub received. The bundle stands for each Job's manifest.
pub(crate) fn recall(record: &mut Record, last: &LastReportedStatus) {
    let Some(manifest) = last.target else { return };
    let recalled = |key: &ResourceKey| {
        let end = if last.resources.differing.contains(key) { JobEnd::Failed } else { JobEnd::Succeeded };
        ExpiringJob { key: key.clone(), manifest, end }
    };
    record.edit().expiring_jobs = last.resources.desired.iter().filter(|key| is_job(key)).map(recalled).collect();
}

fn has_ttl(item: &ResolvedManifest) -> bool {
    is_job(&item.key)
        && json::at(&item.manifest.parse_fields(&["spec"]), &["spec", "ttlSecondsAfterFinished"])
            .is_some_and(Value::is_i64)
}

impl JobEnd {
    /// Reads a Job's conditions. Its health would not do, because that is Progressing during the deletion.
    pub(crate) fn of(job: &Packed) -> Self {
        let job = job.parse_fields(&["status"]);
        let conditions = || json::at(&job, &["status", "conditions"]).and_then(Value::as_array).into_iter().flatten();
        let has = |kind: &str| {
            conditions().any(|it| json::text(it, &["type"]) == kind && json::text(it, &["status"]) == "True")
        };
        if has("Failed") {
            Self::Failed
        } else if has("Complete") {
            Self::Succeeded
        } else {
            Self::None
        }
    }
}

/// Returns whether the running operation asks for another run of a Job.
fn runs_again(job: &ResolvedManifest, cause: &Cause, cache: &LiveCache) -> bool {
    let has = |option: &str| options::on_object(&job.manifest, option) == Some("true");
    let runs_always = has("Force") && has("Replace") && !has("ApplyOutOfSyncOnly");
    match cause {
        Cause::Requested(requested) if !requested.resources.is_empty() => {
            requested.resources.iter().any(|it| it.selects(&job.key))
        }
        // An Application without any resource may be in a rebuilt cluster.
        Cause::Requested(requested) => runs_always || (!is_by_step(requested) && cache.ours().next().is_none()),
        Cause::Automatic => runs_always,
        Cause::Heal(_) | Cause::End(_) => false,
    }
}

/// Records the state of the bundle's Jobs, and skips those that have succeeded and are gone.
pub(super) fn skip(
    placed: &mut ResolvedBundle,
    bundle: Digest,
    cache: &LiveCache,
    record: &mut Record,
) -> FinishedJobs {
    let position = BundlePosition::of(record, bundle);
    let mut found = FinishedJobs { position, ..FinishedJobs::default() };
    let jobs: Vec<_> = placed.items.values().filter(|item| has_ttl(item)).cloned().collect();
    let (mut known, is_syncing) = (record.expiring_jobs.clone(), position.operation.is_some());
    for item in jobs {
        let (key, manifest) = (ResourceKey::clone(&item.key), Digest::of(item.manifest.text().as_bytes()));
        let recorded =
            known.iter().find(|it| it.key == key && [manifest, bundle].contains(&it.manifest)).map(|it| it.end);
        let last_seen = cache.end_of_removed_job(&key);
        let end = match cache.find(&key) {
            CacheLookup::Live(live) if live.owner == Owner::Ours && (position.is_applied || is_syncing) => {
                let end = JobEnd::of(&live.object);
                // A Job that had finished before the sync has the earlier manifest.
                (position.is_applied || recorded.is_some() || end == JobEnd::None).then_some(end)
            }
            CacheLookup::Absent if position.is_rebuilt => Some(JobEnd::None),
            CacheLookup::Absent if recorded == Some(JobEnd::None) => last_seen.or(recorded),
            // The sync of this bundle has created the Job, perhaps before an upgrade of the agent.
            CacheLookup::Absent if position.is_applied => last_seen.or(recorded).or(Some(JobEnd::Succeeded)),
            _ => recorded,
        };
        if let Some(end) = end {
            let job = ExpiringJob { key: key.clone(), manifest, end };
            if !known.contains(&job) {
                known.retain(|it| it.key != key);
                known.push(job);
            }
        }
        let is_wanted = is_syncing && record.running.as_ref().is_some_and(|it| runs_again(&item, &it.cause, cache));
        match end.filter(|_| matches!(cache.find(&key), CacheLookup::Absent) && !is_wanted) {
            Some(JobEnd::Succeeded) => {
                placed.items.remove(&key);
                placed.skipped.push(key.clone());
                found.succeeded.insert(key.clone());
            }
            Some(JobEnd::Failed) => drop(found.failed.insert(key.clone())),
            Some(JobEnd::None) | None => {}
        }
        found.keys.insert(key);
    }
    if position.is_applied && record.running.is_none() {
        known.retain(|it| found.keys.contains(&it.key));
    }
    if known != record.expiring_jobs {
        record.edit_lazily().expiring_jobs = known;
    }
    found
}

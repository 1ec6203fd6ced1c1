//! Keeps a Job that Kubernetes has removed after its `ttlSecondsAfterFinished` from running again until its manifest changes.
//!
//! Invariant: a Job counts as succeeded only if an agent has seen it complete. One that was removed unseen stays Missing, and fails
//! the sync that waits for it, until a user's sync or another bundle accepts the unknown result.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use windlass_formats::json;
use windlass_model::{ids::Digest, manifest::ResourceKey};

use crate::{
    applied::RecordKey,
    options,
    packed::Packed,
    resume::{Cause, ExpiringJob, JobEnd, RunningPoint},
    scope::{ResolvedBundle, ResolvedManifest},
    site::is_by_step,
    sync::inputs::{
        live_cache::{CacheLookup, LiveCache, is_job},
        record::{Record, is_full_sync},
    },
    tracking::Owner,
};

/// The Jobs of one bundle that have a TTL.
#[derive(Debug, Default)]
pub(crate) struct FinishedJobs {
    /// The bundle is resolved again when one of these Jobs or its position changes.
    pub(crate) keys: BTreeSet<ResourceKey>,
    position: BundlePosition,
    /// The Jobs that have run and are gone. Self-heal leaves them alone.
    pub(crate) removed: BTreeMap<ResourceKey, JobEnd>,
    /// Whether a Job with [`JobEnd::Unseen`] fails the running sync. It is otherwise left out.
    pub(crate) stops_sync: bool,
}

/// The relation of a bundle to the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct BundlePosition {
    /// Whether the cluster was rebuilt, so that no Job has run in it.
    is_rebuilt: bool,
    /// Whether a sync has created all Jobs of the bundle in this cluster and namespace.
    is_applied: bool,
    /// The number of the running operation if it syncs the bundle, and whether the Application has no live resource.
    operation: Option<(u64, bool)>,
}

impl BundlePosition {
    fn of(record: &Record, cache: &LiveCache, bundle: Digest) -> Self {
        let is_rebuilt = record.first_sync.is_some();
        let running = record.running.as_ref().filter(|it| it.bundle.digest == bundle);
        Self {
            is_rebuilt,
            is_applied: record.applied.as_ref().is_some_and(|it| it.digest == bundle)
                && !is_rebuilt
                && record.placement_change.is_none(),
            operation: running.map(|it| (it.sequence, cache.ours().next().is_none())),
        }
    }
}

impl FinishedJobs {
    pub(crate) fn is_outdated(&self, record: &Record, cache: &LiveCache, bundle: Digest) -> bool {
        (!self.keys.is_empty() || !record.expiring_jobs.is_empty())
            && self.position != BundlePosition::of(record, cache, bundle)
    }

    /// Returns the removed Jobs that the bundle no longer needs, each with its explanation.
    pub(crate) fn skipped(&self) -> impl Iterator<Item = (&ResourceKey, &'static str)> {
        self.removed.iter().filter(|(_, end)| end.is_settled()).map(|(key, end)| (key, end.describe()))
    }
}

fn has_ttl(item: &ResolvedManifest) -> bool {
    is_job(&item.key)
        && json::at(&item.manifest.parse_fields(&["spec"]), &["spec", "ttlSecondsAfterFinished"])
            .is_some_and(Value::is_i64)
}

impl JobEnd {
    /// Returns the result in a Job's conditions. Its health would not do, because that is Progressing during the deletion.
    pub(crate) fn of(job: &Packed) -> Option<Self> {
        let job = job.parse_fields(&["status"]);
        let conditions = || json::at(&job, &["status", "conditions"]).and_then(Value::as_array).into_iter().flatten();
        let has = |kind: &str| {
            conditions().any(|it| json::text(it, &["type"]) == kind && json::text(it, &["status"]) == "True")
        };
        if has("Failed") { Some(Self::Failed) } else { has("Complete").then_some(Self::Succeeded) }
    }

    const fn is_settled(self) -> bool {
        matches!(self, Self::Succeeded | Self::Accepted)
    }

    /// Returns the explanation of a Job that has been removed in this state.
    pub(crate) const fn describe(self) -> &'static str {
        match self {
            Self::Succeeded => "the Job has succeeded, and was removed after its TTL",
            Self::Failed => "the Job has failed, and was removed after its TTL",
            Self::Interrupted => "the Job was deleted before it finished",
            Self::Accepted => "the Job was removed before the agent saw its result, and does not run again",
            Self::Unseen => {
                "the Job was removed before the agent saw its result: to run it again, select it in a sync with --resource; to \
                 continue without it, sync the whole Application manually"
            }
        }
    }
}

/// The facts that decide about the Jobs of one bundle.
struct JobReview<'a> {
    bundle: Digest,
    position: BundlePosition,
    cache: &'a LiveCache,
    key: RecordKey,
    /// The running operation, if it syncs the bundle.
    sync: Option<&'a RunningPoint>,
    /// Whether the cluster runs the bundle, or an operation deploys it now.
    is_deployed: bool,
    others: OtherResources,
}

/// The resources of a bundle other than its Jobs with a TTL.
#[derive(Clone, Copy)]
enum OtherResources {
    None,
    /// No sync of the Application has succeeded.
    NotInstalled,
    Installed,
}

impl JobReview<'_> {
    /// Returns the state of a Job, or `None` if its manifest is not known to have run.
    fn state(&self, item: &ResolvedManifest, known: &[ExpiringJob]) -> Option<ExpiringJob> {
        let (key, manifest) = (ResourceKey::clone(&item.key), self.key.fingerprint(&*item.manifest.text()));
        let runs = || known.iter().filter(|it| it.key == key);
        // The manifests of an applied bundle change if its chart is rendered again, which is no reason for another run.
        let recorded = runs().find(|it| it.manifest == manifest);
        let recorded = recorded.or_else(|| runs().next().filter(|_| self.position.is_applied)).cloned();
        let new = ExpiringJob { key, manifest, end: JobEnd::Unseen, bundle: self.bundle, seen_in: None };
        // The sync of an applied bundle has created the Job, perhaps before an upgrade of the agent.
        let assumed = || self.position.is_applied.then(|| new.clone());
        let job = recorded.map(|it| ExpiringJob { manifest, ..it });
        let mut job = match self.cache.find(&item.key) {
            CacheLookup::Live(live) if live.owner == Owner::Ours => {
                let end = JobEnd::of(&live.object);
                let has_manifest = match self.key.record(&live.object.parse_fields(&["metadata"])) {
                    _ if self.position.is_applied && self.is_deployed => true,
                    Some(record) => record.manifest == manifest,
                    // A Job that had finished before the sync has an earlier manifest.
                    None => self.sync.is_some() && (job.is_some() || end.is_none()),
                };
                if !has_manifest {
                    return job;
                }
                let job = job.unwrap_or(new);
                let seen_in = self.sync.filter(|_| end.is_none()).map(|it| it.started_at).or(job.seen_in);
                ExpiringJob { end: end.unwrap_or(JobEnd::Unseen), seen_in, ..job }
            }
            CacheLookup::Live(_) | CacheLookup::Unknown => return job.or_else(assumed),
            CacheLookup::Absent => {
                let mut job = job.or_else(assumed)?;
                if job.end == JobEnd::Unseen {
                    let unseen = if self.accepts(&job) { JobEnd::Accepted } else { JobEnd::Unseen };
                    job.end = self.cache.end_of_removed_job(&item.key).unwrap_or(unseen);
                }
                job
            }
        };
        if self.is_deployed {
            job.bundle = self.bundle;
        }
        Some(job)
    }

    /// Returns whether the bundle continues without the result of a removed Job.
    fn accepts(&self, job: &ExpiringJob) -> bool {
        let is_by_user = |sync: &RunningPoint| {
            is_full_sync(&sync.cause) && matches!(&sync.cause, Cause::Requested(it) if !is_by_step(it))
        };
        job.bundle != self.bundle || self.sync.is_some_and(|it| is_by_user(it) && job.seen_in != Some(it.started_at))
    }

    /// Returns whether the running operation asks for another run of a Job.
    fn runs_again(&self, item: &ResolvedManifest, job: &ExpiringJob) -> bool {
        let Some(sync) = self.sync.filter(|it| job.seen_in != Some(it.started_at)) else { return false };
        let has = |option: &str| options::on_object(&item.manifest, option) == Some("true");
        let runs_always = has("Force") && has("Replace") && !has("ApplyOutOfSyncOnly");
        match &sync.cause {
            Cause::Requested(requested) if !requested.resources.is_empty() => {
                requested.resources.iter().any(|it| it.selects(&item.key))
            }
            Cause::Requested(requested) => {
                // An Application without any live resource may be in a rebuilt cluster.
                let may_be_rebuilt = self.cache.ours().next().is_none()
                    && match self.others {
                        OtherResources::None => job.end != JobEnd::Accepted,
                        OtherResources::NotInstalled => false,
                        OtherResources::Installed => true,
                    };
                runs_always || (may_be_rebuilt && !is_by_step(requested))
            }
            Cause::Automatic => runs_always,
            Cause::Heal(_) | Cause::End(_) => false,
        }
    }
}

/// Records the state of the bundle's Jobs, and skips those that are gone and need no other run.
pub(super) fn skip(
    placed: &mut ResolvedBundle,
    (bundle, key): (Digest, RecordKey),
    cache: &LiveCache,
    record: &mut Record,
) -> FinishedJobs {
    let position = BundlePosition::of(record, cache, bundle);
    let sync = record.running.as_ref().filter(|_| position.operation.is_some());
    let is_deployed =
        if record.running.is_none() || record.is_dry_run() { position.is_applied } else { sync.is_some() };
    let jobs = Vec::from_iter(placed.items.values().filter(|item| has_ttl(item)).cloned());
    let others = if jobs.len() == placed.items.len() {
        OtherResources::None
    } else if record.applied.is_some() || record.applied_hooks.is_some() {
        OtherResources::Installed
    } else {
        OtherResources::NotInstalled
    };
    let review = JobReview { bundle, position, cache, key, sync, is_deployed, others };
    let stops_sync = !position.is_applied && !record.is_dry_run();
    let mut found = FinishedJobs { position, stops_sync, ..FinishedJobs::default() };
    let mut states: Vec<ExpiringJob> = Vec::new();
    for item in jobs {
        found.keys.insert(ResourceKey::clone(&item.key));
        let Some(job) = review.state(&item, &record.expiring_jobs) else { continue };
        let is_absent = matches!(cache.find(&job.key), CacheLookup::Absent);
        if is_absent && job.end != JobEnd::Interrupted && !review.runs_again(&item, &job) {
            found.removed.insert(job.key.clone(), job.end);
            if job.end.is_settled() {
                placed.items.remove(&job.key);
                placed.skipped.push(job.key.clone());
            }
        }
        // A bundle that waits for its turn accepts nothing yet.
        if is_deployed || job.end != JobEnd::Accepted {
            states.push(job);
        }
    }
    // After a failed sync, a rollback needs the runs of the applied bundle.
    let applied = record.applied.as_ref().map(|it| it.digest).filter(|_| !position.is_applied);
    let is_kept = |job: &&ExpiringJob| {
        (!is_deployed || Some(job.bundle) == applied)
            && states.iter().all(|it| (&it.key, it.manifest) != (&job.key, job.manifest))
    };
    let mut known: Vec<ExpiringJob> = record.expiring_jobs.iter().filter(is_kept).cloned().collect();
    known.append(&mut states);
    known.sort_by(|one, other| (&one.key, one.manifest).cmp(&(&other.key, other.manifest)));
    if known != record.expiring_jobs {
        record.edit().expiring_jobs = known;
    }
    found
}

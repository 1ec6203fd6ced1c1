//! The stand-in for a light agent's disk and cluster. It keeps the downloaded manifests in memory, and produces the
//! statuses that a real agent reports when every sync is quick.
//!
//! A sync results in one report. If the bundle has a Deployment, that report is Progressing and a second one follows.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use serde_json::Value;
use windlass_agent::{limits::Limits, reporter::Reporter};
use windlass_engine::StatusView;
use windlass_formats::{json, time::Millis};
use windlass_model::{
    ids::{Digest, NamespacedName},
    status::{Health, HealthStatus, OperationPhase, ResourceStatus, SyncStatus},
};
use windlass_protocol::{
    codec,
    message::{Assignment, BundleIndex, DeltaBase, OperationReport, ResourceRef, SyncResultResource, WantedBlob},
    rules::RulesDocument,
    session::{BLOB_BYTES_MAX, DesiredChange, PlannedBlob},
};

/// The time from a new assignment to its first report, and from there to the Deployment's final health.
const REPORT_DELAY: Millis = Millis(50);

/// The state of one simulated cluster.
#[derive(Debug)]
pub(super) struct LightCluster {
    pub(super) reporter: Reporter,
    pub(super) rules: RulesDocument,
    blobs: BTreeMap<Digest, Vec<u8>>,
    applications: BTreeMap<NamespacedName, LightApplication>,
}

#[derive(Debug)]
struct LightApplication {
    assignment: Assignment,
    /// The start of the sync of the released bundle.
    synced_at: Millis,
    /// Whether Deployments have yet to be reported as Progressing.
    is_starting: bool,
    report_at: Option<Millis>,
}

impl LightCluster {
    pub(super) fn new() -> Self {
        let (reporter, rules) = (Reporter::new(&Limits::default()), RulesDocument::default());
        Self { reporter, rules, blobs: BTreeMap::new(), applications: BTreeMap::new() }
    }

    pub(super) fn blob(&self, digest: Digest) -> Option<&[u8]> {
        self.blobs.get(&digest).map(Vec::as_slice)
    }

    pub(super) fn store(&mut self, digest: Digest, content: Vec<u8>) {
        self.blobs.insert(digest, content);
    }

    /// Returns the request for a blob, with its previous version as the base of a delta.
    pub(super) fn offer_base(&self, blob: &PlannedBlob) -> WantedBlob {
        let known = self.applications.get(&blob.application).map(|application| &application.assignment);
        let index = known.and_then(|it| it.released.as_ref().or(it.target.as_ref())).map(|bundle| bundle.digest);
        let previous = match &blob.resource {
            None => index,
            Some(wanted) => self.resources(index).into_iter().find(|it| it.key == wanted.key).map(|it| it.digest),
        };
        let base = previous.and_then(|digest| Some(DeltaBase::new(digest, self.blob(digest)?)));
        WantedBlob { digest: blob.digest, base, resume: blob.resume }
    }

    /// Returns the content of a downloaded frame, or `None` if its base is missing.
    pub(super) fn decode(&self, base: Option<Digest>, frame: &[u8]) -> Result<Option<Vec<u8>>> {
        let base = base.map_or(Some([].as_slice()), |base| self.blob(base));
        Ok(base.map(|base| windlass_compression::decompress_delta(base, frame, BLOB_BYTES_MAX)).transpose()?)
    }

    /// Starts syncing the changed assignments, and drops the blobs that are no longer needed.
    pub(super) fn accept(&mut self, change: DesiredChange, now: Millis) {
        for (name, assignment) in change.assignments {
            let known = self.applications.remove(&name).filter(|it| it.assignment.ordinal == assignment.ordinal);
            let (synced_at, is_starting) = known.map_or((now, true), |it| (it.synced_at, it.is_starting));
            let report_at = Some(now.plus(REPORT_DELAY));
            self.applications.insert(name, LightApplication { assignment, synced_at, is_starting, report_at });
        }
        if change.downloading.is_empty() {
            let assignments = self.applications.values().map(|application| &application.assignment);
            let bundles = assignments.flat_map(|it| [&it.target, &it.released, &it.last_good]).flatten();
            let mut needed: BTreeSet<Digest> = bundles.map(|bundle| bundle.digest).collect();
            let manifests: Vec<ResourceRef> = needed.iter().flat_map(|index| self.resources(Some(*index))).collect();
            needed.extend(manifests.iter().map(|resource| resource.digest));
            self.blobs.retain(|digest, _| needed.contains(digest));
        }
    }

    /// Returns the time at which the next status report is due.
    pub(super) fn next_report(&self) -> Option<Millis> {
        self.applications.values().filter_map(|application| application.report_at).min()
    }

    pub(super) fn queue_due_reports(&mut self, now: Millis) {
        let due = self.applications.values().filter(|application| application.report_at.is_some_and(|at| at <= now));
        let statuses: Vec<StatusView> = due.map(|application| self.status(application)).collect();
        for status in statuses {
            let postponed = self.reporter.offer(&status, now);
            if let Some(application) = self.applications.get_mut(&status.application) {
                let is_progressing = status.health == HealthStatus::Progressing;
                application.report_at = if is_progressing { Some(now.plus(REPORT_DELAY)) } else { postponed };
                application.is_starting = false;
            }
        }
    }

    fn resources(&self, index: Option<Digest>) -> Vec<ResourceRef> {
        let index = index.and_then(|index| codec::from_bytes(self.blob(index)?, BLOB_BYTES_MAX).ok());
        index.map(|BundleIndex::V1 { resources }| resources).unwrap_or_default()
    }

    fn status(&self, application: &LightApplication) -> StatusView {
        let assignment = &application.assignment;
        let [target, applied] = [&assignment.target, &assignment.released].map(|it| it.as_ref().map(|it| it.digest));
        let sync = if target == applied { SyncStatus::Synced } else { SyncStatus::OutOfSync };
        let mut status = StatusView { target, applied, sync, ..StatusView::unattended(assignment, "") };
        status.blockers.clear();
        for resource in self.resources(applied) {
            self.add_resource(&mut status, application, &resource);
        }
        let health = status.resources.iter().filter_map(|resource| Some(resource.health.as_ref()?.status)).max();
        let without_checks = if applied.is_some() { HealthStatus::Healthy } else { HealthStatus::Missing };
        status.health = health.unwrap_or(without_checks);
        status.worst_health = status.health;
        status.operation = applied.map(|bundle| OperationReport {
            id: None,
            bundle,
            phase: OperationPhase::Succeeded,
            message: "successfully synced (all tasks run)".to_owned(),
            started_at: application.synced_at,
            finished_at: Some(application.synced_at),
            retries: 0,
            code: None,
        });
        status
    }

    fn add_resource(&self, status: &mut StatusView, application: &LightApplication, resource: &ResourceRef) {
        let manifest = self.blob(resource.digest).and_then(|content| serde_json::from_slice::<Value>(content).ok());
        let manifest = manifest.unwrap_or_default();
        let image = manifest.pointer("/spec/template/spec/containers/0/image").and_then(Value::as_str);
        let health = image.map(|image| match image {
            _ if application.is_starting => Health::new(HealthStatus::Progressing, "Waiting for rollout to finish"),
            // The simulated cluster of a complete agent has the same rule.
            image if image.ends_with(":bad") => Health::new(HealthStatus::Degraded, "CrashLoopBackOff"),
            _ => Health::new(HealthStatus::Healthy, ""),
        });
        let (key, images) = (resource.key.clone(), Vec::from_iter(image.map(str::to_owned)));
        let line = ResourceStatus {
            group: key.group,
            version: json::text(&manifest, &["apiVersion"]).rsplit('/').next().unwrap_or_default().to_owned(),
            kind: key.kind,
            namespace: application.assignment.namespace.clone(),
            name: key.name,
            status: status.sync,
            health,
            ..ResourceStatus::default()
        };
        status.sync_result.push(SyncResultResource {
            group: line.group.clone(),
            version: line.version.clone(),
            kind: line.kind.clone(),
            namespace: line.namespace.clone(),
            name: line.name.clone(),
            status: "Synced".to_owned(),
            message: format!("{}/{} serverside-applied", line.kind.to_lowercase(), line.name),
            sync_phase: "Sync".to_owned(),
            images: images.clone(),
            ..SyncResultResource::default()
        });
        status.images.extend(images);
        status.resources.push(line);
    }
}

//! Table rows for `includeObject=Inventory`, a Windlass extension that returns the sources of each Application and the
//! versions that it runs.
//!
//! These columns are not part of the summary, because they need the agent's detailed report, which is a file.

use serde::Deserialize;
use serde_json::{Value, json};
use windlass_decide::access::without_password;
use windlass_hub_core::{ObjectKey, ObjectRecord, State, status_inputs::StatusInputs};
use windlass_model::{sources, status::SyncStatus};

use super::{detail::Detail, object::View};

/// The name and type of each column. The web UI reads cells by position, so keep the order.
pub(crate) const COLUMNS: [(&str, &str); 8] = [
    ("Name", "string"),
    ("Namespace", "string"),
    ("Repositories", "array"),
    ("Paths", "array"),
    ("Images", "array"),
    ("Deployed Revisions", "array"),
    ("Step", "string"),
    ("Step Index", "integer"),
];

/// The fields of a stored Application that its row needs. Skipping the others keeps a long list fast.
#[derive(Default, Deserialize)]
#[serde(default)]
struct StoredApplication {
    spec: StoredSpec,
    status: StoredStatus,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct StoredSpec {
    source: Option<StoredSource>,
    sources: Option<Vec<StoredSource>>,
}

#[derive(Deserialize)]
struct StoredSource {
    #[serde(rename = "repoURL")]
    repository: Option<String>,
    path: Option<String>,
    chart: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct StoredStatus {
    sync: StoredRevision,
    history: Vec<StoredRevision>,
    summary: StoredImages,
}

/// The value of `status.sync`, or an entry of `status.history`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct StoredRevision {
    status: String,
    revision: String,
    revisions: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct StoredImages {
    images: Vec<String>,
}

impl StoredRevision {
    fn of_each_source(&self) -> Vec<&str> {
        if self.revisions.is_empty() {
            sources::split(&self.revision)
        } else {
            self.revisions.iter().map(String::as_str).collect()
        }
    }
}

/// Returns an Application's row. It may read a file, so call it on a blocking thread.
pub(crate) fn row(view: &View, key: &ObjectKey, record: &ObjectRecord) -> Value {
    // One malformed Application that was stored without validation must not break the list.
    let StoredApplication { spec, status } = record.body.parse().unwrap_or_default();
    let sources = spec.sources.filter(|all| !all.is_empty()).unwrap_or_else(|| spec.source.into_iter().collect());
    let repositories: Vec<String> =
        sources.iter().map(|source| without_password(source.repository.as_deref().unwrap_or_default())).collect();
    let paths = sources.iter().map(|source| {
        source.chart.as_deref().filter(|chart| !chart.is_empty()).or(source.path.as_deref()).unwrap_or_default()
    });
    let inputs = view.state.status_inputs(&key.name, &record.uid);
    let report = view.detail(key, record).map(|(text, _)| text);
    let detail = Detail::read(report.as_deref());
    // As in `status.summary.images`: the stored images are those of the target, and only stand in for an older agent's.
    let images: &[String] = if inputs.has_unknown_images(record.deleting) {
        &[]
    } else {
        detail.images().unwrap_or(&status.summary.images)
    };
    let (step, index) = rollout_step(&view.state, key, record).unzip();
    let (paths, revisions) = (paths.collect::<Vec<_>>(), deployed_revisions(&inputs, &status));
    json!({"cells": [key.name.name, key.name.namespace, repositories, paths, images, revisions, step, index]})
}

/// Returns the cell `Deployed Revisions` alone.
pub(super) fn deployed_revisions_of(inputs: &StatusInputs<'_>, record: &ObjectRecord) -> Value {
    let StoredApplication { status, .. } = record.body.parse().unwrap_or_default();
    json!(deployed_revisions(inputs, &status))
}

/// Returns the revision of each source whose manifests the cluster runs. It differs from `status.sync.revision` while a
/// change waits for a sync or a rollout step, and after a rollback.
fn deployed_revisions<'a>(inputs: &StatusInputs<'a>, status: &'a StoredStatus) -> Vec<&'a str> {
    if status.sync.status == SyncStatus::Synced.as_str() {
        return status.sync.of_each_source();
    }
    let applied = inputs.assignment.and_then(|record| {
        let digest = record.receipt.as_ref()?.applied?;
        let bundle = record.bundles().find(|bundle| bundle.digest == digest)?;
        // Drift must not change the revision, so use the newest commit with these manifests, as a synced status does.
        let is_newest = record.target.as_ref() == Some(bundle) && !inputs.is_failing();
        Some(sources::split(inputs.revision().filter(|_| is_newest).unwrap_or(&bundle.revision)))
    });
    applied.or_else(|| status.history.last().map(StoredRevision::of_each_source)).unwrap_or_default()
}

/// Returns the name and position of the Application's step in the newest rollout that includes it.
fn rollout_step<'a>(state: &'a State, key: &ObjectKey, record: &ObjectRecord) -> Option<(&'a str, usize)> {
    let (_, scope, track) = state.ledger().track(&key.name).filter(|(_, _, track)| track.uid == record.uid)?;
    let index = scope.member(track.last, &key.name)?.step;
    Some((scope.rollout(track.last)?.steps.get(index)?.name.as_str(), index))
}

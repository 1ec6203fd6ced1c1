//! Table rows for `includeObject=Inventory`, a Windlass extension that returns the sources of each Application and the
//! versions that it runs.
//!
//! These columns are not part of the summary, because they need the agent's detailed report, which is a file.

use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Value, json};
use windlass_decide::access::without_password;
use windlass_hub_core::{ObjectKey, ObjectRecord, State, status_inputs::StatusInputs};
use windlass_model::{
    application_status::SyncResultView,
    sources,
    status::{OperationPhase, SyncStatus},
};
use windlass_protocol::message::SyncResultResource;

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
#[serde(default, rename_all = "camelCase")]
struct StoredStatus {
    sync: StoredRevision,
    operation_state: Option<StoredOperationState>,
    history: Vec<StoredRevision>,
    summary: StoredImages,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredOperationState {
    operation: Option<StoredOperation>,
    sync_result: Option<StoredRevision>,
}

#[derive(Deserialize)]
struct StoredOperation {
    sync: Option<StoredSyncRequest>,
}

#[derive(Deserialize)]
struct StoredSyncRequest {
    resources: Option<Vec<IgnoredAny>>,
}

impl StoredOperationState {
    fn is_selective(&self) -> bool {
        let resources = self.operation.as_ref().and_then(|it| it.sync.as_ref()?.resources.as_ref());
        resources.is_some_and(|selected| !selected.is_empty())
    }
}

/// The value of `status.sync` or `status.operationState.syncResult`, or an entry of `status.history`.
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
    let (paths, revisions) = (paths.collect::<Vec<_>>(), deployed(&inputs, &status, || detail.sync_results()).whole);
    json!({"cells": [key.name.name, key.name.namespace, repositories, paths, images, revisions, step, index]})
}

/// The revisions of each source whose manifests a cluster runs. They differ from `status.sync.revision` while a change waits
/// for a sync or a rollout step, and after a rollback.
pub(super) struct Deployed {
    /// The revisions that were last applied completely.
    pub(super) whole: Vec<String>,
    /// The revisions of which a later sync has applied some resources. Usually empty.
    pub(super) partial: Vec<String>,
}

/// Returns the revisions that an Application runs. `results` reads the results of its last sync, and is rarely called.
pub(super) fn deployed_of(
    inputs: &StatusInputs<'_>,
    record: &ObjectRecord,
    results: impl FnOnce() -> Vec<SyncResultResource>,
) -> Deployed {
    let StoredApplication { status, .. } = record.body.parse().unwrap_or_default();
    deployed(inputs, &status, results)
}

fn deployed(
    inputs: &StatusInputs<'_>,
    status: &StoredStatus,
    results: impl FnOnce() -> Vec<SyncResultResource>,
) -> Deployed {
    let (whole, partial) = if status.sync.status == SyncStatus::Synced.as_str() {
        (status.sync.of_each_source(), Vec::new())
    } else if let Some(revision) = inputs.unsynced_revision() {
        (sources::split(revision), Vec::new())
    } else {
        match incomplete_sync(inputs, status).map(|revisions| (revisions, AppliedShare::of(&results()))) {
            Some((revisions, AppliedShare::All)) => (revisions, Vec::new()),
            Some((revisions, AppliedShare::Part)) => (last_synced(inputs, status), revisions),
            Some((_, AppliedShare::Nothing)) | None => (last_synced(inputs, status), Vec::new()),
        }
    };
    let owned = |revisions: Vec<&str>| revisions.into_iter().map(str::to_owned).collect::<Vec<_>>();
    Deployed { whole: owned(whole), partial: owned(partial) }
}

/// Returns the revisions of the last complete and successful sync.
fn last_synced<'a>(inputs: &StatusInputs<'a>, status: &'a StoredStatus) -> Vec<&'a str> {
    let applied = inputs.assignment.and_then(|record| {
        let digest = record.receipt.as_ref()?.applied?;
        let bundle = record.bundles().find(|bundle| bundle.digest == digest)?;
        // Drift must not change the revision, so use the newest commit with these manifests, as a synced status does.
        let is_newest = record.target.as_ref() == Some(bundle) && !inputs.is_failing();
        Some(sources::split(inputs.revision().filter(|_| is_newest).unwrap_or(&bundle.revision)))
    });
    applied.or_else(|| status.history.last().map(StoredRevision::of_each_source)).unwrap_or_default()
}

/// Returns the revisions of a later sync of other manifests that is running, has failed, or was limited to some resources.
fn incomplete_sync<'a>(inputs: &StatusInputs<'a>, status: &'a StoredStatus) -> Option<Vec<&'a str>> {
    let (record, stored) = inputs.assignment.zip(status.operation_state.as_ref())?;
    let receipt = record.receipt.as_ref()?;
    let operation = receipt.operation.as_ref().filter(|operation| Some(operation.bundle) != receipt.applied)?;
    if operation.phase == OperationPhase::Succeeded && !stored.is_selective() {
        return None;
    }
    match record.bundles().find(|bundle| bundle.digest == operation.bundle) {
        Some(bundle) => Some(sources::split(&bundle.revision)),
        None => stored.sync_result.as_ref().map(StoredRevision::of_each_source),
    }
}

/// The share of its manifests that a sync has applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AppliedShare {
    Nothing,
    Part,
    All,
}

impl AppliedShare {
    fn of(results: &[SyncResultResource]) -> Self {
        let is_written = |result: &SyncResultResource| {
            result.hook_type.is_empty()
                && matches!(result.status.as_str(), "Synced" | "Pruned")
                && !SyncResultView::is_of_dry_run(&json!({"message": result.message}))
        };
        // A PostSync hook starts only after all resources are applied.
        let is_started_post_sync =
            |result: &SyncResultResource| result.sync_phase == "PostSync" && !result.hook_phase.is_empty();
        if !results.iter().any(is_written) {
            Self::Nothing
        } else if results.iter().any(is_started_post_sync) {
            Self::All
        } else {
            Self::Part
        }
    }
}

/// Returns the name and position of the Application's step in the newest rollout that includes it.
fn rollout_step<'a>(state: &'a State, key: &ObjectKey, record: &ObjectRecord) -> Option<(&'a str, usize)> {
    let (_, scope, track) = state.ledger().track(&key.name).filter(|(_, _, track)| track.uid == record.uid)?;
    let index = scope.member(track.last, &key.name)?.step;
    Some((scope.rollout(track.last)?.steps.get(index)?.name.as_str(), index))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_writes_of_ordinary_resources_deploy_a_revision() {
        let hook = |phase| json!({"status": "Synced", "syncPhase": phase, "hookType": phase, "hookPhase": "Failed"});
        let resource = |status, message| json!({"status": status, "syncPhase": "Sync", "message": message});
        let (written, refused) = (resource("Synced", "configured"), resource("SyncFailed", "forbidden"));
        for (results, expected) in [
            (json!([hook("PreSync")]), AppliedShare::Nothing),
            (json!([refused, hook("SyncFail")]), AppliedShare::Nothing),
            (json!([resource("Synced", "configured (dry run)"), hook("PostSync")]), AppliedShare::Nothing),
            (json!([written, refused, hook("SyncFail")]), AppliedShare::Part),
            (json!([written, hook("PostSync")]), AppliedShare::All),
        ] {
            let parsed: Vec<SyncResultResource> = serde_json::from_value(results.clone()).unwrap();
            assert_eq!(AppliedShare::of(&parsed), expected, "{results}");
        }
    }
}

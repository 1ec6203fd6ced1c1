//! The sync state of one Application that must survive a restart, so that hooks and operations do not run twice. It is
//! kept small and stored as JSON.

mod earlier_lists;
mod inventory;
mod resources;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_model::{
    ids::{Digest, Epoch, OperationId, Ordinal},
    job_checks::JobOutcome,
    manifest::ResourceKey,
    status::HealthStatus,
    status::{OperationReason, SUPERSEDED, TERMINATED},
};
use windlass_protocol::message::{BundleRef, Cascade, Operation, OperationReport, SyncResultResource};

pub(crate) use self::inventory::InventoryMap;
pub use self::{
    inventory::SavedInventory,
    resources::{Origin, PruneHold, ResourceRecord, ResourceRecords, SwapStage},
};
use crate::{
    applied::Fingerprint, discovery::GroupKind, order::Phase, scope::SharedKey, site::SiteReleases,
    status::ResourceList,
};

/// The maximum number of per-resource sync results to store. They are written with every resume point.
pub const RESULTS_KEPT_MAX: usize = 500;

/// The persisted sync state of one Application, from which the agent continues after a restart.
///
/// The large lists come first, because the checkpoint does not write the unchanged start of a record again.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ResumePoint {
    /// The Application's `metadata.uid`. A resume point with a different UID is ignored.
    pub uid: String,
    /// The resources that this Application applied or tracks. A resource is saved here before it is created.
    pub inventory: SavedInventory,
    /// The per-resource results of the last finished operation, up to [`RESULTS_KEPT_MAX`].
    #[serde(skip_serializing_if = "ResourceList::is_empty")]
    pub results: ResourceList<SyncResultResource>,
    /// The baselines that cannot be derived from the live objects. The name `baselines` was used for approximate ones.
    #[serde(rename = "exactBaselines", skip_serializing_if = "Vec::is_empty")]
    pub baselines: Vec<(SharedKey, Baseline)>,
    /// The facts from earlier syncs that decide whether a resource may be deleted.
    #[serde(flatten)]
    pub resources: ResourceRecords,
    /// Whether [`Baseline::assumed`] has been set for the resources of the applied bundle.
    pub has_assumed_manifests: bool,
    /// Whether every resource has been searched for unapplied edits since the last upgrade or cutover that can reveal some. A
    /// release that finds new differences stores it under a new name, here and in the status report.
    #[serde(rename = "isChecked05", skip_serializing_if = "std::ops::Not::not")]
    pub is_upgrade_checked: bool,
    /// The kinds of all resources that have left Git.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub removed_kinds: BTreeSet<GroupKind>,
    /// The bundle of the last successful full sync.
    pub applied: Option<BundleRef>,
    /// The ID of the last requested operation that was started, so that it is not started again.
    #[serde(rename = "lastAsked")]
    pub last_requested: OperationId,
    /// The last automatic sync attempt. Only one is made for each combination of bundle and sync policy.
    pub attempt: Option<Attempt>,
    /// A counter that is incremented for every operation, whatever triggered it.
    pub sequence: u64,
    /// The operation in progress, which continues after a restart.
    pub running: Option<RunningPoint>,
    /// The report of the last finished operation.
    pub report: Option<OperationReport>,
    /// The cascade mode, once the Application is being deleted.
    pub ending: Option<Cascade>,
    /// Whether the deletion has left the search for receivers to the hub from its start, unlike one from before 0.4.0.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub deletion_follows_hub: bool,
    /// The current stage of the Application's deletion.
    pub end_stage: DeletionStage,
    /// The last applied bundle, if it has `PreDelete` or `PostDelete` hooks. Its manifests are kept so that those hooks
    /// can run.
    #[serde(rename = "farewell")]
    pub delete_hook_bundle: Option<BundleRef>,
    /// The changes that a rollback of the current rollout must undo.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undo: Option<RollbackChanges>,
    /// The prune approval that a sync of selected resources has left in the assignment. It covers no other resource.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partial_approval: Option<String>,
    /// Whether [`PruneHold::Upgrade`] has been set for the prunes that 0.3.0 made wait, and that later versions allow.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_kept_waiting_prunes: bool,
    /// The last good bundle at the time when the resources with [`Origin::TakenOver`] were taken over.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub adopted_after: Option<Digest>,
    /// The resources that were already unhealthy before the latest revision was rolled out.
    #[serde(rename = "sickness", skip_serializing_if = "Option::is_none")]
    pub baseline_health: Option<BaselineHealth>,
    /// The resources that were already unhealthy before the last synced bundle was first synced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before_sync: Option<UnhealthyBeforeSync>,
    /// The placement of the last assignment.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub placement: Option<Placement>,
    /// The released change of placement that is not applied yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub placement_change: Option<PlacementChange>,
    /// Whether a rollback changed the namespace but not the bundle, so that no digest shows what it left behind.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_rolled_back_namespace: bool,
    /// The workloads that are checked for restarts within `minReady`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started: Option<StartedWorkloads>,
    /// The hub's epoch of the last assignment.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epoch: Option<Epoch>,
    /// The releases between which the agent can roll back without a hub.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site: Option<SiteReleases>,
    /// The start times of the latest syncs and rollbacks that users requested at the site, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub user_syncs: Vec<Millis>,
    /// The runs of Job checks that belong to the current release or still have a Job, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub job_runs: Vec<JobRun>,
    /// The run that was already requested when the agent started without a resume point. Its Jobs may have run and been
    /// deleted, so they are never created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uncertain_run: Option<String>,
    /// Set from the recall of the hub's last status report until the cluster shows whether it was rebuilt since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rebuild_check: Option<RebuildCheck>,
    /// The bundle that a rebuilt cluster has yet to install. Its sync runs all hooks, even if it is the last good bundle.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_sync: Option<Digest>,
    /// Whether that sync repeats the one of a rollout step, so that it starts without automated sync.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub repeats_step: bool,
    /// The bundle of the last full sync, and whether that sync succeeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_synced: Option<(Digest, bool)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applied_hooks: Option<AppliedHooks>,
    /// The changed hooks that a sync without hooks has left to the next one.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub skipped_hooks: BTreeSet<ResourceKey>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub expiring_jobs: Vec<ExpiringJob>,
}

/// The hooks that a sync of the applied bundle runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedHooks {
    pub bundle: Digest,
    pub hooks: BTreeSet<Fingerprint>,
    /// Whether the hooks followed Helm's rules.
    #[serde(default)]
    pub is_of_release: bool,
}

/// The last run of one manifest of a Job with `ttlSecondsAfterFinished`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ExpiringJob {
    pub key: ResourceKey,
    pub manifest: Fingerprint,
    pub end: JobEnd,
    /// The last bundle that was deployed with this manifest.
    pub bundle: Digest,
    /// The start of the last operation during which the Job was running.
    pub seen_in: Option<Millis>,
}

/// The result of an [`ExpiringJob`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobEnd {
    /// The Job had not finished when it was last seen.
    Unseen,
    /// The Job was removed unseen, and a user's sync or another bundle has continued without its result.
    Accepted,
    /// A client has deleted the Job before it finished, which is drift.
    Interrupted,
    Succeeded,
    Failed,
}

/// The facts from the last status report with which an agent without a checkpoint recognizes a rebuilt cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RebuildCheck {
    /// Whether a sync had succeeded, or a resource existed.
    pub was_installed: bool,
    /// The resources that were already missing.
    pub missing: BTreeSet<ResourceKey>,
    /// The time of day of the last operation.
    pub synced_at: Option<Millis>,
    /// Whether the resources prove nothing, so that the cluster's creation time must be read.
    pub needs_cluster_age: bool,
    /// Whether rollout steps start the Application's syncs.
    pub is_synced_by_steps: bool,
}

/// One run of a rollout check's Job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JobRun {
    /// The name of the check.
    pub check: String,
    pub job: SharedKey,
    /// The identity of the release that the Job tests.
    pub release: Digest,
    /// Whether the Job has existed. It is never created again.
    pub is_created: bool,
    /// Whether a container of the Job has run.
    pub has_started: bool,
    /// The final outcome and its reason.
    pub end: Option<(JobOutcome, String)>,
    /// The time for which the Job and its log are kept once the hub can no longer request its result.
    pub kept: Millis,
    /// The wall-clock time at which that period ends, once it has begun.
    pub expires_at: Option<Millis>,
}

/// The destination namespace and its metadata in one release.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Placement {
    pub ordinal: Ordinal,
    pub namespace: String,
    /// The digest of the namespace's labels and annotations.
    pub metadata: Digest,
}

/// The changes of [`Placement`] since the last successful full sync.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PlacementChange {
    /// The namespace before the first change.
    pub from_namespace: String,
    /// Whether the namespace and the bundle have stayed the same.
    pub is_metadata_only: bool,
    /// Whether the sync of an earlier placement failed or was stopped. A new sync must then replace its result.
    pub follows_failure: bool,
}

/// The workloads that one release changed, and that may therefore have started containers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StartedWorkloads {
    pub ordinal: Ordinal,
    /// The time of day at which the release's first sync started.
    pub since: Millis,
    pub workloads: BTreeSet<ResourceKey>,
    /// The description of the first container that restarted within `minReady`.
    pub early_restart: Option<String>,
}

/// The unhealthy resources at the start of a bundle's first sync. Unlike [`BaselineHealth`], it includes resources that
/// an earlier unverified revision made unhealthy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UnhealthyBeforeSync {
    pub bundle: Digest,
    /// The unhealthy resources and how long each is exempt, sorted by key.
    pub objects: Vec<(ResourceKey, HealthExemption)>,
}

/// The resources that were already unhealthy when the first revision after the last good one was rolled out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BaselineHealth {
    /// The released bundle for which `objects` was recorded.
    pub release: Digest,
    /// The last good bundle at that time. Until it changes, newly unhealthy resources are attributed to the rollouts
    /// since then.
    pub good: Option<Digest>,
    /// Whether no unverified revision remains in the cluster, so that the next rollout records a new baseline.
    pub is_settled: bool,
    /// Whether the same bundle has since been released with another placement, which needs a new baseline.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_old_placement: bool,
    /// The unhealthy resources and how long each is exempt, sorted by key.
    pub objects: Vec<(ResourceKey, HealthExemption)>,
}

/// How long a rollout ignores a resource that was already unhealthy before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HealthExemption {
    /// The resource is not ignored, because the rollout changed it.
    Void,
    /// Ignored while it keeps this status: a suspended resource, a Service or Ingress without an address, or a Job
    /// removed after completion.
    While(HealthStatus),
    /// Ignored until it first becomes healthy, because it was Progressing.
    UntilHealthy,
    /// Ignored for the whole rollout, because it was already failing. A crash-looping workload can be briefly healthy.
    Lasting,
}

/// The changes of unverified revisions that applying the previous bundle would not revert.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RollbackChanges {
    /// The bundle that a rollback would apply.
    pub to: Digest,
    /// The resources that the unverified revisions created.
    pub created: BTreeSet<ResourceKey>,
    /// Whether configuration-only hooks, such as ConfigMaps, may have been overwritten.
    pub has_hooks: bool,
    /// The namespace that a rollback would return to, if the unverified revision has the same bundle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
}

impl RollbackChanges {
    /// Returns whether syncing `bundle` to `namespace` is the rollback that undoes these changes.
    #[must_use]
    pub fn is_undone_by(&self, bundle: Digest, namespace: &str) -> bool {
        self.to == bundle && self.namespace.as_ref().is_none_or(|previous| previous == namespace)
    }
}

/// The stages of deleting an Application, in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DeletionStage {
    /// The `PreDelete` hooks are running.
    PreDelete,
    /// The resources are being deleted.
    #[default]
    Objects,
    /// The `PostDelete` hooks are running.
    PostDelete,
    /// The tracking metadata is being removed from the remaining resources.
    Over,
}

/// A resource that the Application manages.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct InventoryItem {
    pub key: SharedKey,
    /// The resource's UID, or "" if it has not been created yet.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub uid: Arc<str>,
}

/// The record of an automatic sync attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Attempt {
    /// The digest of the bundle that was synced.
    pub digest: Digest,
    /// The `parameters` value of the sync policy at the time of the attempt.
    pub parameters: u64,
    /// The prune approval that was in effect.
    pub approval: Option<String>,
    /// Whether the sync succeeded.
    pub succeeded: bool,
}

/// The persisted state of the operation in progress.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RunningPoint {
    /// The value of [`ResumePoint::sequence`] for this operation.
    pub sequence: u64,
    /// The operation's name in the run annotation of its hooks. If it is empty, [`Self::sequence`] is used.
    #[serde(default)]
    pub run: String,
    pub cause: Cause,
    /// The bundle that the operation applies.
    pub bundle: BundleRef,
    pub retries: u32,
    /// The start time according to the agent's clock.
    pub started_at: Millis,
    /// The run IDs of the hooks that succeeded in this attempt, and of Helm's that ran in an earlier one. Their objects may have
    /// been deleted since.
    #[serde(default)]
    pub done: Vec<String>,
    /// The error message of each hook that failed in this attempt, by run ID.
    #[serde(default)]
    pub failed: BTreeMap<String, String>,
    /// The UIDs of the hooks with data that this operation has created. Its hook policies delete no other volume.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub created_hooks: BTreeSet<String>,
    /// The failure message of this attempt, kept while `SyncFail` hooks run and failed hooks are deleted.
    #[serde(default)]
    pub failure: Option<String>,
    /// The deletion confirmation that existed when the operation started. Only a newer confirmation applies to this
    /// operation.
    #[serde(default)]
    pub consent_before: Option<Millis>,
    /// The time of day at which a user at the site confirmed this operation's prunes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirmed_at_site: Option<Millis>,
    /// The resources that any attempt of this operation changes. Only their health can fail the operation.
    #[serde(default)]
    pub changes: BTreeSet<ResourceKey>,
    /// Whether the dry run that precedes the first change has passed.
    #[serde(default)]
    pub tried: bool,
    /// Whether pruning is postponed until all resources are applied, because the cluster rejected one in the dry run.
    #[serde(default)]
    pub prunes_last: bool,
    /// The reason why the operation must stop early, if it must.
    #[serde(default)]
    pub stop: Option<StopReason>,
    /// The hash of the Application's sources when the operation started, or `None` if that is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parameters: Option<u64>,
    /// The time of day at which the operation is terminated. It is fixed at the start, so that neither an upgrade nor a new
    /// timeout interrupts a running hook.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Millis>,
    /// Whether the deadline, and not a user, has terminated the operation. It is no [`StopReason`], because an older agent
    /// could not read that after a downgrade.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_overdue: bool,
    /// Whether another placement has been released since the tasks were planned.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_old_placement: bool,
    /// Whether the operation runs no hook, so that [`ResumePoint::skipped_hooks`] outlast its success.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skips_hooks: bool,
}

/// The reason why an operation is stopped before it completes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StopReason {
    /// A user terminated the operation.
    Terminated,
    /// Another operation was requested.
    #[serde(rename = "Asked")]
    Requested,
    /// The hub released a newer bundle.
    Released,
}

impl StopReason {
    /// Returns the final message of the stopped operation.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Terminated => TERMINATED,
            Self::Requested => "superseded by a newly requested sync",
            Self::Released => SUPERSEDED,
        }
    }

    /// Returns the code of [that message](Self::as_str).
    #[must_use]
    pub const fn code(self) -> OperationReason {
        match self {
            Self::Terminated => OperationReason::Terminated,
            Self::Requested => OperationReason::Other,
            Self::Released => OperationReason::Superseded,
        }
    }
}

/// The trigger of an operation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Cause {
    /// A user or a rollout step requested the operation.
    #[serde(rename = "Asked")]
    Requested(Box<Operation>),
    /// Automated sync of a newly released bundle.
    Automatic,
    /// Self-heal of these drifted resources.
    Heal(Vec<ResourceKey>),
    /// The deletion of the Application, which runs the hooks of this phase.
    End(Phase),
}

/// The differences between one resource and its manifest that are not drift.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Baseline {
    /// The sorted fingerprints of the differences that the API server made, for example by a default or a webhook.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accepted: Vec<Fingerprint>,
    /// Whether an autoscaler outside the Application controlled the replica count at the last apply or dry run.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_scaled: bool,
    /// The manifests whose dry runs have contributed to `accepted`, newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tested: Vec<Fingerprint>,
    /// The manifest that counts as applied, until a comparison confirms that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub assumed: Option<Fingerprint>,
    /// Whether an earlier agent found no unapplied edit of the `assumed` manifest, so that every difference is drift.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_checked: bool,
    /// Whether that agent also reported the `assumed` manifest as Synced.
    #[serde(skip)]
    pub was_synced: bool,
    /// The result of the first comparison of an `assumed` manifest that is not checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revealed: Option<Box<RevealedEdits>>,
    /// The `fieldsV1` set of the fields that Git has set, and for which the object may have no evidence at the next write.
    #[serde(rename = "reclaimed", skip_serializing_if = "Option::is_none")]
    pub displaced: Option<Arc<serde_json::Value>>,
    /// The drift that the last write did not remove.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lasting: Option<Fingerprint>,
    /// Whether the baseline follows from the object's record and `managedFields`, so that it need not be saved.
    #[serde(skip)]
    pub is_derived: bool,
}

impl Baseline {
    pub(crate) fn end_assumption(&mut self) {
        self.assumed = None;
        self.is_checked = false;
        self.was_synced = false;
        self.revealed = None;
    }
}

/// The differences of one resource that an earlier agent may have shown as Synced. An upgrade must not deploy them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RevealedEdits {
    /// Whether other writers own fields that have left Git.
    pub has_removals: bool,
    /// The live replica count, if Git has another one.
    pub replicas: Option<i64>,
    /// The fingerprints of the values that the API server or an earlier agent has dropped, and of those that a merge has kept.
    pub values: Vec<Fingerprint>,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// An unknown field is ignored, so a changed name would silently lose the state of a stored resume point.
    #[test]
    fn stored_names_that_differ_from_the_rust_names_are_read() {
        let digest = Digest::of(b"");
        let stored = json!({
            "lastAsked": 7,
            "farewell": BundleRef::new(digest, "main".to_owned()),
            "sickness": {"release": digest, "good": null, "isSettled": true, "objects": []},
        });
        let point: ResumePoint = serde_json::from_value(stored).unwrap();
        assert_eq!(point.last_requested, OperationId(7));
        assert_eq!(point.delete_hook_bundle.map(|bundle| bundle.digest), Some(digest));
        assert_eq!(point.baseline_health.map(|baseline| baseline.release), Some(digest));
        assert_eq!(serde_json::to_value(StopReason::Requested).unwrap(), "Asked");
        let request = Operation {
            id: OperationId(7),
            bundle: None,
            prune: false,
            dry_run: false,
            force: false,
            resources: Vec::new(),
            sync_options: Vec::new(),
            terminate: false,
            initiated_by: String::new(),
            confirmed_deletions: None,
            ends_running: false,
        };
        assert_eq!(
            serde_json::to_value(Cause::Requested(Box::new(request.clone()))).unwrap(),
            json!({"Asked": request})
        );
    }
}

//! The request and the result of a plan, as the API sends them in JSON.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_model::manifest::ResourceKey;

use crate::rollouts::images::Image;

/// The change to plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct PlanRequest {
    #[serde(rename = "repoURL")]
    pub repo_url: String,
    /// The branch that receives the change. Empty for the repository's default branch.
    pub base: String,
    /// The branch, tag or commit with the change. Empty for the head of `base`.
    pub revision: String,
    /// Files that replace those of `revision`, by path. The content is base64, or null for a deleted file.
    pub files: BTreeMap<String, Option<String>>,
}

/// The effect that a change would have on the fleet.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ChangePlan {
    #[serde(rename = "repoURL")]
    pub repo_url: String,
    pub base: String,
    pub base_commit: String,
    pub revision: String,
    pub commit: String,
    /// Whether `commit` contains `base_commit`. `None` if the hub has too little of the history to tell.
    pub contains_base: Option<bool>,
    /// Whether `commit` is behind `base_commit`, and the plan is that of their merge.
    #[serde(default)]
    pub merged: bool,
    /// Whether none of the sources that the caller may read tracks `base`.
    pub base_unused: bool,
    /// The number of uploaded files that replace those of `commit`.
    pub local_files: usize,
    /// Whether the caller's permissions may hide some Applications.
    pub partial: bool,
    pub summary: PlanSummary,
    pub problems: Vec<PlanProblem>,
    pub applications: Vec<ChangedApplication>,
    /// The different diffs, with the most common one first.
    pub groups: Vec<PlanGroup>,
    pub rollouts: Vec<PlanRollout>,
    pub omitted: PlanOmissions,
}

/// The totals of a plan. They include the entries that size limits omit from its lists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PlanSummary {
    pub created: usize,
    pub updated: usize,
    pub deleted: usize,
    /// The number of resources that would be deleted and may contain data.
    pub data_deletions: usize,
    /// The number of errors and denials that the change causes.
    pub errors: usize,
    pub approvals_required: usize,
    pub not_planned: usize,
}

impl PlanSummary {
    /// Returns whether the change has an effect, or may have one that could not be planned.
    #[must_use]
    pub const fn may_change(&self) -> bool {
        self.created + self.updated + self.deleted + self.approvals_required + self.not_planned > 0
    }
}

/// The number of entries that size limits omit from a plan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PlanOmissions {
    pub applications: usize,
    pub resources: usize,
    pub problems: usize,
    /// The number of Applications whose diff is in no group.
    pub diffs: usize,
}

/// An Application that would be created, updated or deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ChangedApplication {
    /// The name, as `NAMESPACE/NAME`.
    pub name: String,
    pub action: ApplicationAction,
    pub project: String,
    pub cluster: String,
    /// The cluster that the Application leaves, if the change moves it to another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_cluster: Option<String>,
    pub namespace: String,
    /// Whether the change reaches the cluster only after a manual sync.
    pub manual_sync: bool,
    /// The index of the Application's diff in [`ChangePlan::groups`].
    pub group: Option<usize>,
    /// The rollout step that updates or deletes the Application.
    pub step: Option<String>,
    pub resources: Vec<ChangedResource>,
    /// The images and charts after the change, if the manifests change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub images: Option<Vec<Image>>,
}

impl ChangedApplication {
    /// Returns the cluster in which one of the Application's resources changes.
    #[must_use]
    pub fn cluster_of(&self, resource: &ChangedResource) -> &String {
        self.previous_cluster.as_ref().filter(|_| !resource.action.is_applied()).unwrap_or(&self.cluster)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ApplicationAction {
    Create,
    Update,
    Delete,
}

/// A resource of a [`ChangedApplication`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ChangedResource {
    #[serde(flatten)]
    pub key: ResourceKey,
    pub action: ResourceAction,
    /// Whether deleting the resource may destroy data that Git cannot restore.
    pub may_hold_data: bool,
    /// Why the resource is kept, waits or is recreated. Empty if the action needs no explanation.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

impl ChangedResource {
    /// Returns whether the resource may contain data and would be deleted, at once or after a user's action.
    #[must_use]
    pub const fn endangers_data(&self) -> bool {
        self.may_hold_data && (self.action.is_deletion() || self.action.is_recreation())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResourceAction {
    Create,
    Update,
    /// The sync deletes the resource and creates it again.
    Recreate,
    /// The sync recreates the resource if the API server refuses the update.
    RecreateIfRefused,
    Delete,
    /// The resource is deleted once a user confirms it.
    DeleteAfterConfirmation,
    /// The resource is deleted by the next manual sync with pruning.
    DeleteWhenPruned,
    /// The resource stays in the cluster, but is no longer managed.
    Keep,
    /// Another Application takes over the resource.
    Move,
}

impl ResourceAction {
    #[must_use]
    pub const fn is_deletion(self) -> bool {
        matches!(self, Self::Delete | Self::DeleteAfterConfirmation | Self::DeleteWhenPruned)
    }

    #[must_use]
    pub const fn is_recreation(self) -> bool {
        matches!(self, Self::Recreate | Self::RecreateIfRefused)
    }

    /// Returns whether the Application's new manifests contain the resource.
    #[must_use]
    pub const fn is_applied(self) -> bool {
        matches!(self, Self::Create | Self::Update) || self.is_recreation()
    }
}

/// One diff, which several Applications may share.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PlanGroup {
    pub applications: usize,
    pub clusters: usize,
    /// The Application whose manifests are shown.
    pub example: String,
    pub diffs: Vec<PlanDiff>,
    /// The number of changed resources that are not in `diffs`, because of the size limit.
    pub omitted_diffs: usize,
}

/// A manifest before and after the change. A side on which it does not exist is null, and Secrets are masked.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PlanDiff {
    #[serde(flatten)]
    pub key: ResourceKey,
    pub before: Value,
    pub after: Value,
}

/// A gated rollout that the change would start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PlanRollout {
    /// The kind and name of the rollout's owner.
    pub owner: String,
    pub steps: Vec<PlanStep>,
    /// The steps that pass at once, because the change affects none of their Applications.
    #[serde(default)]
    pub unaffected_steps: Vec<String>,
}

/// A step of a [`PlanRollout`] that updates or deletes at least one Application.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlanStep {
    pub name: String,
    pub applications: usize,
    /// The first Applications that the step draws from later steps.
    pub canaries: Vec<String>,
    /// Descriptions of the conditions for starting and passing the step.
    pub gates: Vec<String>,
    /// The number of Applications that the step deletes.
    pub deletions: usize,
    /// Descriptions of what the step waits for in addition to its gates.
    pub waits: Vec<String>,
}

/// A message, with the objects that it applies to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanProblem {
    #[serde(rename = "type")]
    pub kind: ProblemType,
    pub message: String,
    /// The first objects, each as `KIND NAMESPACE/NAME`.
    pub objects: Vec<String>,
    pub count: usize,
}

/// The kind of a problem, most severe first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ProblemType {
    /// Rendering or generation fails, or the dependencies of an Application cannot be met.
    Error,
    /// A project or the hub's API rejects the result.
    Denied,
    /// The deletion safeguard blocks an ApplicationSet.
    ApprovalRequired,
    /// The effect on the object is unknown.
    NotPlanned,
    /// The object has the same error or denial without the change.
    Existing,
    Warning,
}

impl ProblemType {
    #[must_use]
    pub const fn is_failure(self) -> bool {
        matches!(self, Self::Error | Self::Denied)
    }
}

/// A problem of one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub kind: ProblemType,
    pub message: String,
}

impl Finding {
    pub fn new(kind: ProblemType, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }

    /// Returns the error of a source that lacks the signature that its project requires, with the name of that reason.
    #[must_use]
    pub fn unverified(message: &str) -> Self {
        Self::new(
            ProblemType::Error,
            format!("{}: {message}", windlass_model::status::conditions::UNVERIFIED_SIGNATURE),
        )
    }

    pub fn not_planned(message: impl Into<String>) -> Self {
        Self::new(ProblemType::NotPlanned, message)
    }
}

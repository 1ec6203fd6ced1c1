//! The planner's results in commands.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_formats::added;
use windlass_model::{
    ids::{Digest, NamespacedName},
    status::{Condition, blocker::Blocker},
};
use windlass_protocol::message::{AssignmentPolicy, BundleRef};

/// The planner's result for one Application: its cluster, rendered manifests, sync policy and conditions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetChange {
    pub application: NamespacedName,
    pub uid: String,
    /// The UID of the destination Cluster, or `None` if the destination could not be resolved.
    pub cluster: Option<String>,
    /// The Application's name as it appears in resource tracking annotations.
    pub tracking_name: String,
    pub namespace: String,
    /// The rendered manifests. `None` keeps the current target, and `blockers` then gives the reason.
    pub target: Option<BundleRef>,
    pub policy: AssignmentPolicy,
    /// The warnings that the hub found. Log entries before state version 9 also have their blockers and notes here.
    pub conditions: Vec<Condition>,
    /// The value for `status.sourceType`, such as `Directory` or `Kustomize`.
    pub source_type: String,
    /// The container images in the manifests, for `status.summary`.
    pub images: Vec<String>,
    /// The waits and failures that the hub found. Those of the agent are stored separately.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub blockers: Vec<Blocker>,
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub notes: BundleNotes,
}

/// A [`TargetChange`] with the state that it was computed from. If that state has changed, only this change is skipped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedChange {
    /// The Application's `metadata.generation` at planning time.
    pub generation: u64,
    /// The digest of the Application's target bundle at planning time, or `None` if it had none.
    pub replaces: Option<Digest>,
    pub change: TargetChange,
}

/// The facts about the target of a planned change, or about the bundle of a requested sync. They are not part of the bundle.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BundleNotes {
    /// The result of [`encode`](crate::status::cluster_values::encode), if the bundle was rendered with cluster values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_values: Option<Value>,
    /// The digest of the signature requirement under which the bundle was rendered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requirement: Option<Digest>,
    /// The only revision that a failed verification is about. Without it, the failure also applies to the earlier bundles.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused_revision: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub marks: Option<windlass_model::generated_values::SeparateMarks>,
}

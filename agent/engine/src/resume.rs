//! What has to survive the end of the process for one assignment: small, self-describing (store it as JSON), and enough that
//! nothing is repeated that must not be.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use windlass_protocol::{
    ids::{Digest, OperationId},
    manifest::ResourceKey,
    message::{BundleRef, Cascade, Operation, OperationReport, SyncResultResource},
    status::HealthStatus,
    time::Millis,
};

use crate::order::Phase;

/// They are written with every resume point.
pub const RESULTS_KEPT_MAX: usize = 500;

/// The state of one assignment between two processes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ResumePoint {
    /// `metadata.uid` of the Application: a resume point of another uid is not used.
    pub uid: String,
    /// What we applied or found tracked by us. Written before the first object of an operation is created.
    pub inventory: Vec<InventoryItem>,
    /// The bundle of the last successful whole sync.
    pub applied: Option<BundleRef>,
    /// The newest asked operation that was begun; it runs once.
    pub last_asked: OperationId,
    /// The last automatic attempt: one per (digest, parameters).
    pub attempt: Option<Attempt>,
    /// Raised with each operation of any cause; part of the names of generated hooks.
    pub sequence: u64,
    /// The operation under way; continued after a restart.
    pub running: Option<RunningPoint>,
    /// The newest operation's report.
    pub report: Option<OperationReport>,
    /// What it did to single objects; the first [`RESULTS_KEPT_MAX`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub results: Vec<SyncResultResource>,
    /// What the API server makes of manifests, where that differs from what was sent.
    pub baselines: Vec<Baseline>,
    /// Set once the assignment is being ended.
    pub ending: Option<Cascade>,
    /// How far the end is.
    pub end_stage: EndStage,
    /// The bundle applied last, if it has hooks for the end of the application. Its content is kept until then.
    pub farewell: Option<BundleRef>,
    /// What a rollout has to undo if it goes back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undo: Option<Undo>,
    /// What was not pruned because a rollout could still go back.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub spared: BTreeSet<ResourceKey>,
    /// What was there before a release took it over that is not proven yet: it is not ours to delete.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub adopted: BTreeSet<ResourceKey>,
    /// The last good bundle at that time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub adopted_after: Option<Digest>,
    /// What was sick before the newest release.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sickness: Option<Sickness>,
}

/// The objects that were sick when the first release after a proven one came.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Sickness {
    /// The release that the excuses are about.
    pub release: Digest,
    /// The last good bundle then. While it stays, what falls sick may have done so by a release.
    pub good: Option<Digest>,
    /// Nothing of an unproven release is left: the next one looks afresh.
    pub is_settled: bool,
    /// Sorted.
    pub objects: Vec<(ResourceKey, Excuse)>,
}

/// How far a release does not answer for an object that was sick before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Excuse {
    /// It has touched the object.
    Void,
    /// While the object stays as it was: suspended, without an address, or removed after its work.
    While(HealthStatus),
    /// The object was on its way.
    UntilHealthy,
    /// The object was broken; one that crashes again and again is healthy in between.
    Lasting,
}

/// What unproven releases did that applying the bundle of before does not take back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Undo {
    /// The bundle of before.
    pub to: Digest,
    /// Objects that were not there.
    pub created: BTreeSet<ResourceKey>,
    /// Hooks that run nothing may have been written.
    pub has_hooks: bool,
}

/// The stages of an end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum EndStage {
    /// `PreDelete` hooks run.
    PreDelete,
    /// Objects are deleted.
    #[default]
    Objects,
    /// `PostDelete` hooks run.
    PostDelete,
    /// What is left loses its tracking.
    Over,
}

/// An object that is ours.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct InventoryItem {
    pub key: ResourceKey,
    /// Its uid; empty while its creation is only intended.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub uid: String,
}

/// An automatic attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Attempt {
    /// Of the released bundle.
    pub digest: Digest,
    /// Of the assignment's policy.
    pub parameters: u64,
    /// The prune approval that held.
    pub approval: Option<String>,
    /// Whether the attempt ended well.
    pub succeeded: bool,
}

/// An operation under way.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RunningPoint {
    /// Number in [`ResumePoint::sequence`].
    pub sequence: u64,
    /// Names it in what its hooks carry; by [`Self::sequence`] when empty.
    #[serde(default)]
    pub run: String,
    pub cause: Cause,
    /// What it applies.
    pub bundle: BundleRef,
    pub retries: u32,
    /// The agent's clock.
    pub started_at: Millis,
    /// Hooks of this attempt that are done and may have been deleted.
    #[serde(default)]
    pub done: Vec<String>,
    /// Hooks of this attempt that failed, with what they said.
    #[serde(default)]
    pub failed: BTreeMap<String, String>,
    /// Why this attempt failed, while `SyncFail` hooks run and failed hooks are deleted.
    #[serde(default)]
    pub failure: Option<String>,
    /// The consent to deletions that was there before: only another one is meant for this operation.
    #[serde(default)]
    pub consent_before: Option<Millis>,
    /// What this operation set out to change, in all of its attempts: only the health of these can fail it.
    #[serde(default)]
    pub changes: BTreeSet<ResourceKey>,
    /// Everything that had to be tried before the first change was accepted.
    #[serde(default)]
    pub tried: bool,
    /// The cluster refused something when it was tried: what goes waits until everything else is there.
    #[serde(default)]
    pub prunes_last: bool,
    /// Set once it has to stop.
    #[serde(default)]
    pub stop: Option<Stop>,
}

/// Why an operation stops before its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stop {
    /// Somebody said so.
    Terminated,
    /// Another operation was asked for.
    Asked,
    /// Another bundle is released.
    Released,
}

impl Stop {
    /// The message of the operation.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Terminated => "Operation terminated",
            Self::Asked => "superseded by an operation that was asked for",
            Self::Released => "superseded by newer manifests",
        }
    }
}

/// Why an operation runs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Cause {
    /// Somebody asked for it.
    Asked(Box<Operation>),
    /// A new released bundle, automated.
    Automatic,
    /// Drift; only these objects.
    Heal(Vec<ResourceKey>),
    /// The hooks of this phase, because the application ends.
    End(Phase),
}

/// Fields of one object that the API server keeps otherwise than they were sent (admission webhooks, pruned or rewritten fields).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Baseline {
    pub key: ResourceKey,
    /// Of the manifest as sent.
    pub sent: Digest,
    /// JSON pointer to digest of the live value.
    pub fields: BTreeMap<String, Digest>,
}

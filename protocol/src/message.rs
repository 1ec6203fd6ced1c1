//! The messages between agent and hub. They are enums, sent as frames on independent ordered streams. A message can gain
//! [a field](windlass_formats::added), which an older peer ignores.
//!
//! | stream | opened by | agent to hub | hub to agent |
//! |---|---|---|---|
//! | control | agent | [`AgentControl`] | [`HubControl`] |
//! | blobs | agent | [`BlobRequest`] | [`BlobReply`] |
//! | status reports | agent | [`ReceiptUpload`] | [`ReceiptReply`] |
//! | enrolment | agent, without a certificate | [`EnrolRequest`] | [`EnrolReply`] |
//! | on-demand request | hub | [`crate::ask::AskReply`] | [`crate::ask::AskRequest`], [`crate::ask::AskControl`] |
//!
//! Never remove, reorder or change a variant. Append a variant, and send it only to peers whose version knows it.
//! Manifests are sent as opaque bytes. `protocol/tests/golden.rs` pins the encoding.

mod compression;
mod dismissal;
mod download;
pub mod history;
mod index_search;
mod receipt;
mod resource_facts;
pub(crate) mod site_action;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use windlass_formats::{added, json::Json, time::Millis};
use windlass_model::{
    confirmed_deletions::ConfirmedDeletions,
    ids::{Digest, Epoch, Generation, Incarnation, NamespacedName, OperationId, Ordinal, ReceiptSeq},
    manifest::ResourceKey,
    permitted::Permitted,
    resource::CONTROL_NAMESPACE,
    version::ProductVersion,
};

pub use self::{
    compression::DetailBase,
    dismissal::{Dismissal, Occupancy},
    download::{
        AttachedBlob, BlobEncoding, BlobPart, ContentChecksum, DOWNLOAD_FACT, DeltaBase, DownloadProgress,
        FETCH_BYTES_MAX, FetchRequest, ResumeOffset, WantedBlob,
    },
    receipt::{AssignmentReceipt, OperationReport, Receipt, ReleaseHealth},
    resource_facts::{Presence, Protection, ReportedFacts, ResourceFacts},
};

/// The newest protocol version that this build supports. From version 2, messages have named fields.
pub const PROTOCOL_VERSION: u16 = 2;
/// The oldest protocol version that this build supports.
pub const PROTOCOL_VERSION_MIN: u16 = 1;
/// The maximum content size in bytes of one [`BlobPart`] or [`ReceiptUpload::Detail`]. It bounds the time for
/// which a large blob delays others.
pub const CHUNK_BYTES: usize = 256 * 1024;
/// The maximum number of digests in one [`BlobRequest`], which keeps the request well below the frame limit.
pub const WANT_MAX: usize = 1024;
/// The maximum encoded size of one status report. It fits the longest names and messages of [`RECEIPT_MESSAGE_MAX`]
/// four-byte characters.
pub const RECEIPT_BYTES_MAX: usize = 2048;
/// The maximum size in bytes of the cluster information (`status.facts`) that an agent reports.
pub const FACTS_BYTES_MAX: usize = 16 * 1024;

/// Returns whether an agent's facts are within [`FACTS_BYTES_MAX`]. The cluster's values have a limit of their own, so
/// that they never displace other facts.
#[must_use]
pub fn facts_fit(facts: &serde_json::Value) -> bool {
    use windlass_model::cluster_values::{VALUES_BYTES_MAX, VALUES_FIELD};

    let values = facts.get(VALUES_FIELD).map_or(0, |values| values.to_string().len());
    let name = if values == 0 { 0 } else { VALUES_FIELD.len() + r#","":"#.len() };
    values <= VALUES_BYTES_MAX && facts.to_string().len() <= FACTS_BYTES_MAX + name + values
}
/// The maximum number of characters of a message in a status report. Longer messages are truncated; the [`Detail`] has
/// the full text.
pub const RECEIPT_MESSAGE_MAX: usize = 160;
/// The maximum number of characters of an operation's message in a [`Detail`].
pub const OPERATION_MESSAGE_MAX: usize = 8_000;

/// The first frame on each stream that an agent opens, which selects the stream's purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamOpen {
    /// The enrolment stream, on which an agent without a certificate redeems a join token.
    Enrol,
    /// The control stream, for the handshake, desired state and trusted roots.
    Control,
    /// The blob stream, on which the agent fetches content by digest.
    Blobs,
    /// The stream for numbered status reports and their details.
    Receipts,
}

/// The handshake message that both sides send first on the control stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The oldest protocol version that the sender supports.
    pub version_min: u16,
    /// The newest protocol version that the sender supports.
    pub version_max: u16,
    /// The names that peers of 0.4.0 look for, and the agent's `trust=`, `rules=` and `history=`.
    pub capabilities: Vec<String>,
    /// The name and version of the sender's binary, such as `windlass-agent/0.4.0`.
    pub software: String,
}

/// A message from agent to hub on the control stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AgentControl {
    /// The first frame. If two agent processes share an identity, the one with the higher incarnation wins.
    /// [`Incarnation::ZERO`] marks a probe, which requests [`Dismissal::Standby`] and never displaces the active agent.
    Hello { hello: Hello, incarnation: Incarnation },
    /// Acknowledges the desired state on the agent's disk and requests any later changes.
    Have { epoch: Epoch, generation: Generation },
    /// Information about the agent's cluster, as JSON. It is shown in the Cluster's `status.facts` and never used by
    /// selectors.
    Facts { facts: Json },
    /// Requests a new certificate for the key in this DER-encoded signing request.
    Renew { signing_request: Vec<u8> },
    /// Another message of this type, compressed against the earlier ones on this stream.
    Compressed {
        #[serde(with = "crate::codec::as_bytes")]
        frame: Vec<u8>,
    },
    /// Requests the changes after a delta that is still being downloaded, without acknowledging it.
    Received { epoch: Epoch, generation: Generation },
    /// Acknowledges the desired state on the agent's disk, after [`Self::Received`] has requested the later changes.
    Stored { epoch: Epoch, generation: Generation },
    /// One part of the response to [`HubControl::ListReleases`].
    Releases(history::RunningReport),
    /// One part of the response to [`HubControl::ListSiteActions`].
    SiteActions(Vec<site_action::SiteAction>),
}

/// A message from hub to agent on the control stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HubControl {
    /// The hub has admitted the agent. The agent is not connected until it receives this frame.
    Hello { hello: Hello, hub: u64, epoch: Epoch },
    /// The hub refuses the session, with the reason and whether a retry can succeed.
    Refused { reason: String, retry: Retry },
    /// A change of the desired state, or one part of such a change.
    Desired(Delta),
    /// Tells the agent to reconnect to another hub.
    GoAway { reason: GoAway },
    /// The response to [`AgentControl::Renew`]: a PEM certificate chain, leaf first.
    Certificate { chain: String },
    /// The root certificates (PEM) to trust from now on, and the hub addresses to connect to.
    Trust { roots: String, hubs: Vec<String> },
    /// Tells the agent to compare an Application with the live state now. `hard` also clears the API discovery cache.
    Refresh { application: NamespacedName, hard: bool },
    /// A part, of at most [`CHUNK_BYTES`], of the cluster's rules document ([`crate::rules`]).
    Rules {
        digest: Digest,
        offset: u64,
        total: u64,
        #[serde(with = "crate::codec::as_bytes")]
        content: Vec<u8>,
    },
    /// The hub's wall-clock time, sent after its hello and then periodically.
    Time { now: Millis },
    /// Refuses or closes the session with a typed reason. It is always the last frame.
    Dismissed(Dismissal),
    /// Another message of this type, compressed against the earlier ones on this stream.
    Compressed {
        #[serde(with = "crate::codec::as_bytes")]
        frame: Vec<u8>,
    },
    /// Sets or removes the limit for the rate at which the agent sends in this session.
    Bandwidth(Option<crate::bandwidth::Bandwidth>),
    /// The mark of the generation in the next delta.
    Mark(history::HistoryMark),
    /// Requests the releases in the agent's checkpoint.
    ListReleases,
    /// Requests the actions of users at a formerly air-gapped site that follow the one with this identifier.
    ListSiteActions { after: Option<u64> },
    /// Small blobs that the next delta probably needs. The agent uses those that it would request, and drops the others.
    Attached(Vec<AttachedBlob>),
}

/// Whether an agent may retry after a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Retry {
    /// Retry later, with backoff.
    Later,
    /// Do not retry with this identity, because it was revoked or superseded.
    Never,
}

/// The reason why a hub tells an agent to reconnect to another hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GoAway {
    /// This hub has had no leader for too long.
    NoQuorum,
    /// This hub is shutting down.
    Drain,
    /// Another hub has fewer agents.
    Rebalance,
}

/// The changes to a cluster's desired state between two generations. A large delta is sent as ordered parts, of which
/// only the last is `complete`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delta {
    /// The epoch that `from` and `to` belong to.
    pub epoch: Epoch,
    /// The generation that the agent last acknowledged, or zero for the full state.
    pub from: Generation,
    /// The agent's generation after it has stored all parts.
    pub to: Generation,
    /// New and changed assignments.
    pub assignments: Vec<Assignment>,
    /// The assignments to delete. An assignment is never deleted merely because a delta omits it.
    pub tombstones: Vec<Tombstone>,
    /// In a full delta, the names of all assignments in this epoch. The agent keeps any others that it has and reports
    /// them as `Orphaned`.
    pub known: Option<Vec<NamespacedName>>,
    /// Whether this is the last part of the delta.
    pub complete: bool,
}

/// The desired state of one Application on one cluster: its manifest bundles, sync policy and requested operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// Namespace and name of the Application in the hub.
    pub application: NamespacedName,
    /// The Application's `metadata.uid`, which distinguishes it from an earlier Application with the same name.
    pub uid: String,
    /// The Application's name in the tracking annotation: `<name>`, or `<ns>_<name>` outside the control namespace.
    pub tracking_name: String,
    /// `spec.destination.namespace`, the default for namespaced manifests that specify no namespace.
    pub namespace: String,
    /// The bundle that the live state is compared with to compute the sync status.
    pub target: Option<BundleRef>,
    /// The bundle that the agent may apply. It lags behind `target` while a rollout has not reached this Application.
    pub released: Option<BundleRef>,
    /// The last bundle that a rollout verified as synced and healthy.
    pub last_good: Option<BundleRef>,
    /// A counter that increases whenever `released` changes.
    pub ordinal: Ordinal,
    /// The settings for syncing, self-healing and pruning.
    pub policy: AssignmentPolicy,
    /// The operation that a user or the hub has requested. The agent runs it once.
    pub operation: Option<Operation>,
}

/// A reference to a bundle, which is the set of rendered manifests of one Application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BundleRef {
    /// The digest of the encoded [`BundleIndex`].
    pub digest: Digest,
    /// The source revision that the bundle was rendered from, as shown in `status.sync.revision`.
    pub revision: String,
    /// The oldest agent that can apply the manifests, if some supported agent cannot.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub min_agent_version: Option<ProductVersion>,
}

impl BundleRef {
    /// Returns a reference to a bundle that every supported agent can apply.
    #[must_use]
    pub const fn new(digest: Digest, revision: String) -> Self {
        Self { digest, revision, min_agent_version: None }
    }
}

/// The list of resources in a bundle. It is stored and transferred as a blob.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BundleIndex {
    /// Version 1 of the index format.
    V1 {
        /// The resources, in rendering order.
        resources: Vec<ResourceRef>,
    },
}

/// A reference to one manifest in a bundle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceRef {
    /// The resource's key. Its namespace is as rendered and can be empty.
    pub key: ResourceKey,
    /// The digest of the manifest's canonical JSON.
    pub digest: Digest,
    /// The size of the canonical JSON in bytes.
    pub size: u32,
    /// Whether the manifest is a Secret, which has a keyed digest and which the hub encrypts at rest.
    pub sealed: bool,
}

/// The sync policy and project restrictions under which an agent applies an Application.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignmentPolicy {
    /// The automated sync settings. If `None`, the agent applies nothing until an operation is requested.
    pub automated: Option<Automated>,
    /// The unparsed entries of `syncPolicy.syncOptions`.
    pub sync_options: Vec<String>,
    /// The retry settings for failed syncs.
    pub retry: RetryPolicy,
    /// The entries of the Application's `spec.ignoreDifferences`, as JSON.
    pub ignore_differences: Vec<Json>,
    /// The labels for a namespace that `CreateNamespace=true` creates.
    pub namespace_labels: Vec<(String, String)>,
    /// The annotations for a namespace that `CreateNamespace=true` creates.
    pub namespace_annotations: Vec<(String, String)>,
    /// The kinds and namespaces that the project permits. The agent checks them again, because only it knows the scope
    /// of every kind.
    pub permitted: Permitted,
    /// Reserved and always `None`. The conditions that block syncs are in
    /// [`ApplicationRules`](crate::rules::ApplicationRules).
    pub held: Option<String>,
    /// The digest of a bundle that a user approved although it prunes more than the deletion safeguard allows.
    pub prune_approval: Option<String>,
    /// A hash of the Application's source parameters. With the digest, it lets the agent attempt an automated sync only
    /// once per (revision, parameters).
    pub parameters: u64,
}

/// The settings of `syncPolicy.automated`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Automated {
    /// Whether to delete resources that are no longer in the source.
    pub prune: bool,
    /// Whether to revert drift in live resources.
    pub self_heal: bool,
    /// Whether an automated sync may prune all of the Application's resources.
    pub allow_empty: bool,
}

/// The settings of `syncPolicy.retry`, with defaults applied and durations parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetryPolicy {
    /// The maximum number of retries. A negative value means unlimited.
    pub limit: i64,
    /// The delay before the first retry.
    pub initial: Millis,
    /// The backoff factor in percent: 200 doubles the delay after each retry.
    pub factor_percent: u32,
    /// The maximum delay between retries.
    pub max: Millis,
}

impl Default for RetryPolicy {
    /// Returns Argo CD's defaults: 5 retries after 5, 10, 20, 40 and 80 s, with a maximum delay of 3 minutes.
    fn default() -> Self {
        Self { limit: 5, initial: Millis(5_000), factor_percent: 200, max: Millis(180_000) }
    }
}

/// A sync, or the termination of a sync, that a user or the hub has requested.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// The sequence number, which increases with each operation of the Application.
    pub id: OperationId,
    /// The bundle to apply. `None` means the assignment's `released` bundle.
    pub bundle: Option<BundleRef>,
    /// Whether to delete resources that are no longer in the source.
    pub prune: bool,
    /// Whether to only report the result, without changing the cluster.
    pub dry_run: bool,
    /// Whether to replace or recreate resources where needed.
    pub force: bool,
    /// The resources to sync. Empty means all.
    pub resources: Vec<ResourceKey>,
    /// Sync options for this operation, in addition to those of the Application.
    pub sync_options: Vec<String>,
    /// Whether to stop the running operation instead of starting one.
    pub terminate: bool,
    /// The user who requested the operation, for display.
    pub initiated_by: String,
    /// The only resources that the operation may delete or recreate, apart from hooks. `None` sets no limit.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub confirmed_deletions: Option<ConfirmedDeletions>,
    /// Whether the running operation is stopped at once, even while its hooks run.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub ends_running: bool,
}

/// An explicit instruction to delete an Application from a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tombstone {
    pub application: NamespacedName,
    /// The UID of the Application to delete. Another Application with the same name is not affected.
    pub uid: String,
    /// Whether and how the Application's resources are deleted.
    pub cascade: Cascade,
}

impl Tombstone {
    /// Returns a placeholder assignment for finishing the deletion. It permits every kind and namespace, because the
    /// project allowed these resources when they were applied. Its tracking name assumes the default control namespace.
    #[must_use]
    pub fn assignment(&self) -> Assignment {
        let permitted = Permitted::everything();
        Assignment {
            application: self.application.clone(),
            uid: self.uid.clone(),
            tracking_name: tracking_name(&self.application, CONTROL_NAMESPACE),
            namespace: String::new(),
            target: None,
            released: None,
            last_good: None,
            ordinal: Ordinal::ZERO,
            policy: AssignmentPolicy { permitted, ..AssignmentPolicy::default() },
            operation: None,
        }
    }
}

/// Returns an Application's name in tracking annotations: `<name>`, or `<ns>_<name>` outside the control namespace.
#[must_use]
pub fn tracking_name(application: &NamespacedName, control_namespace: &str) -> String {
    if application.namespace == control_namespace {
        application.name.clone()
    } else {
        format!("{}_{}", application.namespace, application.name)
    }
}

/// The treatment of an Application's resources when the Application is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cascade {
    /// Keep the resources and remove their tracking metadata.
    Orphan,
    /// Delete the resources with background propagation: owners first, then their dependents.
    Background,
    /// Delete the resources with foreground propagation: dependents first, then their owners.
    Foreground,
}

/// A message from agent to hub on the blob stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlobRequest {
    /// Reserved. No supported agent sends it.
    Want { digests: Vec<Digest> },
    /// Requests up to [`WANT_MAX`] compressed blobs, or ranges of them. The agent's assignments must reference them.
    Fetch(FetchRequest),
}

/// A message from hub to agent on the blob stream. Blobs arrive in the order in which they were requested.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlobReply {
    /// Reserved. No supported hub sends it.
    Chunk {
        digest: Digest,
        offset: u64,
        total: u64,
        #[serde(with = "crate::codec::as_bytes")]
        content: Vec<u8>,
    },
    /// The hub does not have the blob, or the agent's assignments do not reference it.
    Unavailable { digest: Digest },
    /// A part of the response to a [`BlobRequest::Fetch`].
    Part(BlobPart),
    /// The end of the response to a [`BlobRequest::Fetch`].
    End,
}

/// A message from agent to hub on the status report stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReceiptUpload {
    /// Status reports with their sequence numbers, oldest first.
    Receipts { receipts: Vec<(ReceiptSeq, Receipt)> },
    /// A part, of at most [`CHUNK_BYTES`], of a [`Detail`] blob that a later status report references.
    Detail {
        digest: Digest,
        offset: u64,
        total: u64,
        #[serde(with = "crate::codec::as_bytes")]
        content: Vec<u8>,
    },
    /// Another message of this type, compressed against the earlier ones on this stream.
    Compressed {
        #[serde(with = "crate::codec::as_bytes")]
        frame: Vec<u8>,
    },
    /// A whole [`Detail`] blob as one zstd frame, compressed against `base`.
    CompressedDetail {
        base: Option<DetailBase>,
        #[serde(with = "crate::codec::as_bytes")]
        frame: Vec<u8>,
    },
}

/// A message from hub to agent on the status report stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReceiptReply {
    /// All status reports up to and including `up_to` are committed.
    Committed { up_to: ReceiptSeq },
    /// The hub cannot commit now. The agent must keep its status reports and resend them later.
    Busy,
}

/// The per-resource status of an Application, which is too large for a status report. It is sent as a JSON blob, and
/// only its digest enters the Raft log, at most once per 10 s.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Detail {
    /// The entries of `status.resources`.
    pub resources: Vec<windlass_model::status::ResourceStatus>,
    /// The entries of `status.operationState.syncResult.resources` for the latest operation.
    pub sync_result: Vec<SyncResultResource>,
    /// The start time of the operation in `sync_result`, formatted as in the status. Older agents leave it empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub sync_started_at: String,
    /// The message of that operation, if the status report has shortened it. Agents before 0.4.0 omit it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sync_message: Option<LongMessage>,
    /// The warnings that the agent detected. Call [`Self::separated`] first, because agents of 0.4.0 list waits here too.
    pub conditions: Vec<windlass_model::status::Condition>,
    /// The waits and failures that the agent detected.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub blockers: Vec<windlass_model::status::blocker::Blocker>,
    /// The images of the live resources, for `status.summary.images`. Older agents omit it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub images: Option<Vec<String>>,
    #[serde(skip_serializing_if = "ComparisonState::is_empty")]
    pub comparison: ComparisonState,
    /// The facts of the unusual `resources`. Agents of 0.4.0 report none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resource_facts: ReportedFacts,
}

impl Detail {
    /// Returns the report with only warnings in `conditions`.
    #[must_use]
    pub fn separated(mut self) -> Self {
        windlass_model::older_peers::separate_blockers(&mut self.blockers, &mut self.conditions);
        self
    }
}

/// An operation's message that does not fit into a status report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LongMessage {
    /// The message in the status report. A [`Detail`] can be older than that report, so `whole` replaces only this string.
    pub short: String,
    /// The message with at most [`OPERATION_MESSAGE_MAX`] characters.
    pub whole: String,
}

/// The part of an agent's knowledge about an Application's resources that the cluster does not show. The hub only returns it to
/// an agent that has lost its checkpoint. Agents before 0.4.0 report none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ComparisonState {
    /// Whether the report marks every resource with edits from before an upgrade or a cutover.
    #[serde(rename = "checked05", skip_serializing_if = "std::ops::Not::not")]
    pub is_upgrade_checked: bool,
    /// The fields from Git that other writers have changed, as the JSON of one `fieldsV1` set per resource.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub displaced: Vec<(ResourceKey, String)>,
    /// The group and kind of each resource that has left Git. A restore of the cluster can bring it back.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removed_kinds: Vec<(String, String)>,
    /// The Jobs and hooks that have run, as JSON that only an agent reads.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub runs: String,
}

impl ComparisonState {
    /// Returns whether the state equals the default.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        !self.is_upgrade_checked && self.displaced.is_empty() && self.removed_kinds.is_empty() && self.runs.is_empty()
    }
}

/// The result of a sync for one resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SyncResultResource {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub group: String,
    pub version: String,
    pub kind: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    pub name: String,
    /// `Synced`, `SyncFailed`, `Pruned` or `PruneSkipped`.
    pub status: String,
    /// The message from the API server, unchanged.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// `PreSync`, `Sync`, `PostSync` or `SyncFail`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub sync_phase: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub hook_phase: String,
    /// The phase in which a hook runs, or empty for an ordinary resource. Agents before 0.4.0 omit it, and give hooks no
    /// `status`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub hook_type: String,
    /// Windlass only: the reason for the status `PruneSkipped`. Older agents omit it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skip_reason: Option<windlass_model::status::PruneSkipReason>,
    /// The container images in the applied manifest. Older agents omit them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<String>,
    /// Windlass only: the cause, if the operation deleted the resource. Older agents omit it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deletion_cause: Option<Box<windlass_model::deletion_cause::DeletionCause>>,
}

/// A request from an agent that has no valid certificate. It can be repeated with the same token and key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EnrolRequest {
    /// Redeems a join token, with a PKCS#10 signing request (DER) for the agent's key.
    V1 { token: String, signing_request: Vec<u8>, software: String },
    /// Requests a new certificate when the old one has expired or its root CA was removed. The signing request proves
    /// possession of the key that the hub has on record for the cluster.
    Renew { cluster_uid: String, signing_request: Vec<u8>, software: String },
    /// Registers a new Cluster with a fleet token. Only hubs that can issue such a token receive this variant. While the
    /// Cluster awaits approval, the hub refuses the request with [`Retry::Later`].
    Fleet {
        token: String,
        /// The name for the Cluster.
        cluster: String,
        /// The labels that the agent requests in addition to the token's fixed labels.
        labels: BTreeMap<String, String>,
        signing_request: Vec<u8>,
        software: String,
    },
}

/// The prefix that distinguishes a fleet token from a join token.
pub const FLEET_TOKEN_PREFIX: &str = "wlf_";

/// The hub's response to an [`EnrolRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EnrolReply {
    Accepted(AgentEnrolment),
    /// The request was refused. The reason never reveals which part of an invalid token is wrong.
    Refused {
        reason: String,
        retry: Retry,
    },
}

/// The identity that a hub issues to an agent, with the data that it needs to connect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentEnrolment {
    /// Name of the Cluster object.
    pub cluster: String,
    pub cluster_uid: String,
    /// Certificate chain (PEM), leaf first.
    pub chain: String,
    /// The root certificates to trust (PEM).
    pub roots: String,
    /// The hub addresses to connect to, as `host:port`.
    pub hubs: Vec<String>,
}

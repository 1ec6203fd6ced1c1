//! The messages between agent and hub: append-only enums, carried as bincode frames on independent ordered streams.
//!
//! | stream | opened by | agent to hub | hub to agent |
//! |---|---|---|---|
//! | control | agent | [`AgentControl`] | [`HubControl`] |
//! | blobs | agent | [`BlobRequest`] | [`BlobReply`] |
//! | receipts | agent | [`ReceiptUpload`] | [`ReceiptReply`] |
//! | enrolment | agent, without a certificate | [`EnrolRequest`] | [`EnrolReply`] |
//! | a question | hub | [`crate::ask::AskReply`] | [`crate::ask::AskRequest`], [`crate::ask::AskControl`] |
//!
//! Rules: a variant is never removed, reordered or changed; a new meaning is a new variant behind a capability of the handshake.
//! Manifests travel as bytes. Golden bytes are in `protocol/tests/golden.rs`.

mod dismissal;
mod receipt;

use serde::{Deserialize, Serialize};

pub use self::{
    dismissal::{DISMISSAL_CAPABILITY, Dismissal, Occupancy},
    receipt::{AssignmentReceipt, OperationReport, RELEASE_HEALTH_CAPABILITY, Receipt, ReleaseHealth},
};
use crate::{
    ids::{Digest, Epoch, Generation, Incarnation, NamespacedName, OperationId, Ordinal, ReceiptSeq},
    json::Json,
    manifest::ResourceKey,
    resource::CONTROL_NAMESPACE,
    time::Millis,
};

/// The newest protocol version that this build speaks.
pub const PROTOCOL_VERSION: u16 = 1;
/// The oldest protocol version that this build speaks.
pub const PROTOCOL_VERSION_MIN: u16 = 1;
/// Bytes of content in one [`BlobReply::Chunk`] or [`ReceiptUpload::Detail`].
pub const CHUNK_BYTES: usize = 256 * 1024;
/// Digests in one [`BlobRequest`]; keeps the request far below the frame limit.
pub const WANT_MAX: usize = 1024;
/// Encoded size of one receipt: the longest names, and messages of [`RECEIPT_MESSAGE_MAX`] characters of four bytes.
pub const RECEIPT_BYTES_MAX: usize = 2048;
/// Bytes of what an agent may say about its cluster.
pub const FACTS_BYTES_MAX: usize = 16 * 1024;
/// Characters of a message inside a receipt; longer ones are cut, the whole text is in the detail.
pub const RECEIPT_MESSAGE_MAX: usize = 160;

/// First frame on every stream that an agent opens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamOpen {
    /// Without a certificate: redeem a join token.
    Enrol,
    /// Hello, desired state, trust.
    Control,
    /// Content by address.
    Blobs,
    /// Numbered facts and details.
    Receipts,
}

/// What both sides say first on the control stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// Oldest version spoken.
    pub version_min: u16,
    /// Newest version spoken.
    pub version_max: u16,
    /// Optional features; unknown ones are ignored.
    pub capabilities: Vec<String>,
    /// Release of the program, for people.
    pub software: String,
}

/// Agent to hub, control stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AgentControl {
    /// First frame. The incarnation settles clones: the newer one wins.
    Hello { hello: Hello, incarnation: Incarnation },
    /// The desired state that is on the agent's disk; asks for what came after it.
    Have { epoch: Epoch, generation: Generation },
    /// What the agent says about its cluster, as JSON; goes to `status.facts`, no selector reads it.
    Facts { facts: Json },
    /// Asks for a new certificate for the key of this signing request (DER).
    Renew { signing_request: Vec<u8> },
}

/// Hub to agent, control stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HubControl {
    /// "Connected": nothing before this frame means so.
    Hello { hello: Hello, hub: u64, epoch: Epoch },
    /// The agent is not admitted; says why and whether trying again can help.
    Refused { reason: String, retry: Retry },
    /// A change of desired state, whole or in parts.
    Desired(Delta),
    /// The agent should leave for another hub.
    GoAway { reason: GoAway },
    /// Answer to [`AgentControl::Renew`]: PEM chain, leaf first.
    Certificate { chain: String },
    /// Roots to trust from now on (PEM), and the hubs to dial.
    Trust { roots: String, hubs: Vec<String> },
    /// Compare again now; `hard` also forgets cached discovery.
    Refresh { application: NamespacedName, hard: bool },
    /// A part, of at most [`CHUNK_BYTES`], of what the agent has to know beyond its assignments ([`crate::rules`]). Only for agents
    /// whose hello says which rules they have.
    Rules { digest: Digest, offset: u64, total: u64, content: Vec<u8> },
    /// The hub's time of day, sent after its hello and then periodically. Only for agents with
    /// [`TIME_CAPABILITY`](crate::clock::TIME_CAPABILITY).
    Time { now: Millis },
    /// The last frame, instead of the hello or at any time after it. Only for agents with [`DISMISSAL_CAPABILITY`].
    Dismissed(Dismissal),
}

/// Whether an attempt may be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Retry {
    /// Later, with backoff.
    Later,
    /// Never with this identity: it was revoked or superseded.
    Never,
}

/// Why a hub sends an agent away.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GoAway {
    /// This hub has had no leader for too long.
    NoQuorum,
    /// This hub shuts down.
    Drain,
    /// Another hub has more room.
    Rebalance,
}

/// Changes of desired state after `from`, up to `to`. Parts of one delta are sent in order; only the last is `complete`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delta {
    /// Epoch of both generations.
    pub epoch: Epoch,
    /// The generation that the agent said it has; zero for everything.
    pub from: Generation,
    /// The generation that the agent has after all parts.
    pub to: Generation,
    /// New and changed assignments.
    pub assignments: Vec<Assignment>,
    /// Assignments to end. Absence is never deletion.
    pub tombstones: Vec<Tombstone>,
    /// With a full delta: every assignment that this epoch knows. What the agent has beyond them is `Orphaned`: kept and reported.
    pub known: Option<Vec<NamespacedName>>,
    /// No further part follows.
    pub complete: bool,
}

/// What one cluster should run of one application.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// Namespace and name of the Application in the hub.
    pub application: NamespacedName,
    /// `metadata.uid` of the Application: tells a new one of the same name from the old.
    pub uid: String,
    /// The application's name in the tracking annotation (`<name>`, or `<ns>_<name>` outside of the control namespace).
    pub tracking_name: String,
    /// `spec.destination.namespace`: where namespaced manifests without a namespace go.
    pub namespace: String,
    /// What is compared against: gives the sync status.
    pub target: Option<BundleRef>,
    /// What may be applied.
    pub released: Option<BundleRef>,
    /// What last passed its gate.
    pub last_good: Option<BundleRef>,
    /// Raised at each change of `released`.
    pub ordinal: Ordinal,
    /// How to apply, heal and prune.
    pub policy: AssignmentPolicy,
    /// The current operation asked for by a person or by the hub; runs once.
    pub operation: Option<Operation>,
}

/// The rendered manifests of one assignment, named by the digest of their index.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BundleRef {
    /// Address of the encoded [`BundleIndex`].
    pub digest: Digest,
    /// Git commit that it was rendered from, for people and for `status.sync.revision`.
    pub revision: String,
}

/// The list of resources of a bundle: a blob itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BundleIndex {
    /// First form.
    V1 {
        /// In the order of rendering.
        resources: Vec<ResourceRef>,
    },
}

/// One manifest of a bundle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceRef {
    /// Which object it is, with the namespace as rendered (may be empty).
    pub key: ResourceKey,
    /// Address of the canonical JSON.
    pub digest: Digest,
    /// Bytes of the canonical JSON.
    pub size: u32,
    /// The address is keyed: the content is a Secret, stored sealed by the hub.
    pub sealed: bool,
}

/// The rules under which an assignment is applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignmentPolicy {
    /// `None`: nothing is applied until an operation.
    pub automated: Option<Automated>,
    /// `syncPolicy.syncOptions`, as written.
    pub sync_options: Vec<String>,
    /// Retries of a failed operation.
    pub retry: RetryPolicy,
    /// `spec.ignoreDifferences[]`, as JSON of the Application.
    pub ignore_differences: Vec<Json>,
    /// Labels of a namespace made by `CreateNamespace=true`.
    pub namespace_labels: Vec<(String, String)>,
    /// Annotations of a namespace made by `CreateNamespace=true`.
    pub namespace_annotations: Vec<(String, String)>,
    /// The project's rules on kinds and namespaces: enforced once more where scope is really known.
    pub permitted: Permitted,
    /// Reserved: always `None`. What holds syncs is in [`ApplicationRules`](crate::rules::ApplicationRules).
    pub held: Option<String>,
    /// The brake: this digest may be applied although it prunes beyond the budget.
    pub prune_approval: Option<String>,
    /// Hash of the generation inputs beyond the digest, so that "one attempt per (revision, parameters)" can be told.
    pub parameters: u64,
}

/// `syncPolicy.automated`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Automated {
    /// Delete what is no longer desired.
    pub prune: bool,
    /// Undo drift.
    pub self_heal: bool,
    /// A sync may remove the last resource.
    pub allow_empty: bool,
}

/// `syncPolicy.retry`, resolved to numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetryPolicy {
    /// Attempts after the first; negative is forever.
    pub limit: i64,
    /// Before the first retry.
    pub initial: Millis,
    /// Each wait is this many hundredths of the one before.
    pub factor_percent: u32,
    /// No wait is longer.
    pub max: Millis,
}

impl Default for RetryPolicy {
    /// Argo CD's: 5 retries after 5, 10, 20, 40 and 80 s, capped at 3 minutes.
    fn default() -> Self {
        Self { limit: 5, initial: Millis(5_000), factor_percent: 200, max: Millis(180_000) }
    }
}

/// What a project permits, in Argo CD's shape: white lists and black lists of kinds, and destination namespaces.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permitted {
    /// Name of the project, for messages.
    pub project: String,
    /// `clusterResourceWhitelist`.
    pub cluster_allow: Vec<KindPattern>,
    /// `clusterResourceBlacklist`.
    pub cluster_deny: Vec<KindPattern>,
    /// `namespaceResourceWhitelist`; `None` permits all.
    pub namespace_allow: Option<Vec<KindPattern>>,
    /// `namespaceResourceBlacklist`.
    pub namespace_deny: Vec<KindPattern>,
    /// Globs of namespaces of this cluster that the project may write to; a leading `!` denies.
    pub namespaces: Vec<String>,
}

/// Group and kind, each a glob.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KindPattern {
    /// API group glob.
    pub group: String,
    pub kind: String,
}

/// A numbered sync that was asked for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// Raised with each operation of the assignment.
    pub id: OperationId,
    /// What to apply; the released bundle when `None`.
    pub bundle: Option<BundleRef>,
    /// Delete what is no longer desired.
    pub prune: bool,
    /// Only say what would happen.
    pub dry_run: bool,
    /// Replace or re-create where needed.
    pub force: bool,
    /// Only these objects; all when empty.
    pub resources: Vec<ResourceKey>,
    /// Options of this operation, besides the assignment's.
    pub sync_options: Vec<String>,
    /// Stop the running operation instead of starting one.
    pub terminate: bool,
    /// Who asked, for people.
    pub initiated_by: String,
}

/// Says that an agent takes an assignment together with the tombstone of it. One that has lost its memory learns so how the
/// Application was to be ended; an older one would begin it again.
pub const ENDED_CAPABILITY: &str = "ended";

/// Ends an assignment on its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tombstone {
    pub application: NamespacedName,
    /// Only the assignment of this Application uid ends.
    pub uid: String,
    /// What becomes of its objects.
    pub cascade: Cascade,
}

impl Tombstone {
    /// An assignment that has only its end left. What it made was permitted then.
    #[must_use]
    pub fn assignment(&self) -> Assignment {
        let everything = KindPattern { group: "*".to_owned(), kind: "*".to_owned() };
        let permitted =
            Permitted { cluster_allow: vec![everything], namespaces: vec!["*".to_owned()], ..Permitted::default() };
        Assignment {
            application: self.application.clone(),
            uid: self.uid.clone(),
            tracking_name: tracking_name(&self.application),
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

/// Name of an application in tracking annotations: `<ns>_<name>` outside of the control namespace.
#[must_use]
pub fn tracking_name(application: &NamespacedName) -> String {
    if application.namespace == CONTROL_NAMESPACE {
        application.name.clone()
    } else {
        format!("{}_{}", application.namespace, application.name)
    }
}

/// What becomes of the objects of an assignment that ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cascade {
    /// They stay, without tracking.
    Orphan,
    /// They are deleted, dependents after their owners.
    Background,
    /// They are deleted, dependents first.
    Foreground,
}

/// Agent to hub, blobs stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlobRequest {
    /// Asks for content by address; at most [`WANT_MAX`] addresses, only of what the assignments reference.
    Want { digests: Vec<Digest> },
}

/// Hub to agent, blobs stream; in the order asked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlobReply {
    /// A part of at most [`CHUNK_BYTES`]; the blob is whole when `offset + content` reaches `total`.
    Chunk { digest: Digest, offset: u64, total: u64, content: Vec<u8> },
    /// Not referenced by the agent's assignments, or not here.
    Unavailable { digest: Digest },
}

/// Agent to hub, receipts stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReceiptUpload {
    /// Numbered receipts, oldest first.
    Receipts { receipts: Vec<(ReceiptSeq, Receipt)> },
    /// Content that a later receipt's `detail` names; in parts of at most [`CHUNK_BYTES`].
    Detail { digest: Digest, offset: u64, total: u64, content: Vec<u8> },
}

/// Hub to agent, receipts stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReceiptReply {
    /// Everything up to this number is committed.
    Committed { up_to: ReceiptSeq },
    /// The hub cannot commit now; keep the receipts and send them again later.
    Busy,
}

/// Resource tree and messages of an assignment; a JSON blob, its digest enters Raft at most once per 10 s.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Detail {
    /// `status.resources[]`.
    pub resources: Vec<crate::status::ResourceStatus>,
    /// `status.operationState.syncResult.resources[]` of the newest operation.
    pub sync_result: Vec<SyncResultResource>,
    /// When that operation began, as the status shows it. Empty from agents that do not tell.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub sync_started_at: String,
    /// `status.conditions[]` seen by the agent.
    pub conditions: Vec<crate::status::Condition>,
    /// `status.summary.images[]`: of what runs. `None` from agents that do not tell.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub images: Option<Vec<String>>,
}

/// What an operation did to one object.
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
    /// The API server's own words.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// `PreSync`, `Sync`, `PostSync` or `SyncFail`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub sync_phase: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub hook_phase: String,
}

/// What a peer without a certificate may ask for. The same token and key may ask again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EnrolRequest {
    /// First form: the secret and a PKCS#10 signing request (DER) of the agent's own key.
    V1 { token: String, signing_request: Vec<u8>, software: String },
    /// An agent whose certificate is not accepted any more (expired while it was offline, or issued below a root that is gone)
    /// asks for a new one: the signing request proves the key, the state knows whose it is. It may do nothing else.
    Renew { cluster_uid: String, signing_request: Vec<u8>, software: String },
}

/// Answer to [`EnrolRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EnrolReply {
    Accepted(Enrolled),
    /// Not accepted; the reason never says which part of a wrong token is wrong.
    Refused {
        reason: String,
        retry: Retry,
    },
}

/// An agent's identity, and what it needs to come back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Enrolled {
    /// Name of the Cluster object.
    pub cluster: String,
    pub cluster_uid: String,
    /// Certificate chain (PEM), leaf first.
    pub chain: String,
    /// Roots to trust (PEM).
    pub roots: String,
    /// Hubs to dial, `host:port`.
    pub hubs: Vec<String>,
}

//! What may be proposed: versioned, append-only commands in an envelope with an idempotent request id and preconditions.

use serde::{Deserialize, Serialize};
use windlass_protocol::{
    ids::{Digest, Epoch, Generation, Incarnation, NamespacedName, ReceiptSeq, RequestId, StateRevision},
    json::Json,
    message::{AssignmentPolicy, BundleRef, Operation, Receipt},
    resource::Kind,
    resource::RolloutCause,
    status::Condition,
    time::Millis,
};

use crate::{
    audit::Deed,
    gating::Opening,
    planner::Repetition,
    state::{GroupKey, HeldKeys, HubRecord, ObjectKey, Owner, TriedRecord, TrustRecord},
};

/// Largest encoded envelope: hubs copy each entry of their log to each other whole, and heartbeats wait behind it.
pub const ENVELOPE_BYTES_MAX: usize = 1024 * 1024;
/// Objects changed by one envelope, so that applying it holds nobody up for long.
pub const ENVELOPE_OBJECTS_MAX: usize = 500;
/// How long request ids are remembered.
pub const REQUEST_MEMORY: Millis = Millis::from_secs(600);
/// How many request ids are remembered at most.
pub const REQUESTS_MAX: usize = 100_000;

/// A command on its way into Raft.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    /// Applied at most once; a repetition gets the first answer.
    pub request: RequestId,
    /// Who asked: `user:admin`, `hub:1`, `cluster:prod`.
    pub subject: String,
    /// Where from: an address, or a task of the hub.
    pub source: String,
    /// The proposer's wall clock.
    pub proposed_at: Millis,
    /// All must hold, or nothing is changed.
    pub preconditions: Vec<Precondition>,
    pub command: Command,
}

/// Something that the proposer has seen and relies on. Append only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Precondition {
    /// The object is there with this uid and, if given, this revision.
    Object {
        key: ObjectKey,
        /// `metadata.uid`; empty for any.
        uid: String,
        /// `metadata.resourceVersion`.
        revision: Option<StateRevision>,
    },
}

/// A change of state. Append only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// First entry of a group.
    Bootstrap {
        /// Made at `init`.
        cluster_id: String,
        /// Made at `init`.
        trust_domain: String,
        /// One uid for each object that is made, in order.
        uids: Vec<String>,
    },
    /// Time has passed on the leader.
    Tick {
        /// Since the last tick; at most [`crate::apply::TICK_MAX`] is taken.
        elapsed: Millis,
    },
    /// Every member announces a newer meaning of the state.
    RaiseVersion {
        /// The new version.
        version: u32,
    },
    /// Writes of the resource API; all or none.
    Write {
        /// At most [`ENVELOPE_OBJECTS_MAX`].
        writes: Vec<Write>,
    },
    /// A join token for a cluster.
    AddToken {
        /// Hash of the secret.
        hash: Digest,
        /// Name of the Cluster.
        cluster: String,
        /// Wall time.
        expires_at: Millis,
    },
    /// An agent redeems a token for a key.
    RedeemToken {
        /// Hash of the secret.
        hash: Digest,
        /// Fingerprint of the public key.
        key: Digest,
        /// Serial of the certificate that will be signed.
        serial: [u8; 16],
    },
    /// An agent gets a new certificate for its key.
    RenewCertificate {
        /// uid of the Cluster.
        cluster: String,
        /// Fingerprint of the public key.
        key: Digest,
        /// Serial of the new certificate.
        serial: [u8; 16],
    },
    /// Unused; it keeps the places of those that follow.
    Reserved7,
    /// Unused; it keeps the places of those that follow.
    Reserved8,
    /// An operation for an assignment, asked for by a person; takes `operation` out of the Application.
    Operate {
        application: NamespacedName,
        uid: String,
        /// The operation; its id is set by `apply`.
        operation: Operation,
    },
    /// An `operation` that cannot be started; takes it out of the Application and says why.
    RefuseOperation { application: NamespacedName, uid: String, message: String },
    /// A refresh that was asked for is done.
    Refreshed {
        application: NamespacedName,
        uid: String,
        /// Forget cached discovery too.
        hard: bool,
    },
    /// What an agent proves, in order.
    Receipts {
        /// uid of the Cluster.
        cluster: String,
        /// Process of the agent.
        incarnation: Incarnation,
        /// Number of the last receipt.
        up_to: ReceiptSeq,
        /// At most [`ENVELOPE_OBJECTS_MAX`].
        receipts: Vec<Receipt>,
    },
    /// A join token for a hub.
    AddHubToken {
        /// Hash of the secret.
        hash: Digest,
        /// Wall time.
        expires_at: Millis,
    },
    /// A new hub redeems a token; answers with its node id and the cluster id.
    AdmitHub {
        /// Hash of the secret.
        hash: Digest,
        /// Fingerprint of its issuing key's public key.
        key: Digest,
        /// Id of its store.
        store: [u8; 16],
        /// Where it is and what it runs.
        hub: HubAnnouncement,
    },
    /// A hub says where it is and what it runs, at each start that changes it.
    AnnounceHub {
        node: u64,
        /// Id of its store.
        store: [u8; 16],
        /// Fingerprint of its issuing key's public key.
        key: Digest,
        /// Where it is and what it runs.
        hub: HubAnnouncement,
    },
    /// A hub leaves for ever.
    RemoveHub { node: u64 },
    /// New roots, or fewer.
    SetTrust {
        /// Its version is the current one plus one.
        trust: TrustRecord,
    },
    /// What a replica's state hashes to after so many envelopes.
    StateHash {
        node: u64,
        /// Number of applied envelopes.
        applied: u64,
        /// Hash of the state at that point.
        hash: Digest,
    },
    /// First entry of a group that begins with the state of a backup.
    Restored {
        /// Id of the new group.
        cluster_id: String,
        /// Node id of its first hub.
        node: u64,
        /// Its first hub.
        hub: HubRecord,
    },
    /// Sessions and receipts of several agents, by the hub that holds them; each takes effect or not by itself.
    Batch {
        /// Node id of the hub.
        hub: u64,
        /// At most [`ENVELOPE_OBJECTS_MAX`].
        sessions: Vec<SessionChange>,
        /// At most [`ENVELOPE_OBJECTS_MAX`] receipts in all.
        receipts: Vec<ReceiptBatch>,
    },
    /// Applications that an ApplicationSet no longer makes, or makes for another place.
    ///
    /// Refused when [`crate::brake`] asks for an approval and there is none. What many Applications are taken away in, comes in
    /// parts; an approval is for all parts together.
    Withdraw {
        set: ObjectKey,
        set_uid: String,
        /// [`crate::brake::part`] of each part, in order: what an approval is for.
        parts: Vec<Digest>,
        /// Index of this part.
        part: u32,
        /// Applications in this part and those after it.
        total: u64,
        /// At most [`ENVELOPE_OBJECTS_MAX`].
        changes: Vec<Withdrawal>,
    },
    /// Brings Applications back that their set took away: as they are while they are held, else made again from what they ran.
    Undelete {
        set: ObjectKey,
        set_uid: String,
        /// At most [`ENVELOPE_OBJECTS_MAX`].
        applications: Vec<Undeletion>,
        /// Name of the Rollout of those that are made again.
        rollout: NamespacedName,
        rollout_uid: String,
    },
    /// What the hub must remember of an Application that it syncs itself.
    KeepParent {
        application: NamespacedName,
        uid: String,
        /// Of the hub that leads; an earlier one's is void.
        incarnation: Incarnation,
        /// The engine's resume point, as JSON.
        resume: String,
    },
    /// What the agent of `in-cluster` is to run of an Application that the hub syncs itself: released at once.
    AssignPart {
        application: NamespacedName,
        uid: String,
        /// Of the hub that leads; an earlier one's is void.
        incarnation: Incarnation,
        /// uid of the Cluster.
        cluster: String,
        bundle: BundleRef,
        /// How to apply them.
        policy: Box<AssignmentPolicy>,
    },
    /// A part of a plan that is too large for one command: nothing of it is visible before [`Command::Activate`].
    Stage {
        /// uid of the Rollout that the plan will be.
        plan: String,
        /// From 0.
        part: u32,
        /// At most [`ENVELOPE_OBJECTS_MAX`].
        changes: Vec<Planned>,
    },
    /// What the planner found for Applications of one owner takes effect: where digests change, as one Rollout. All of its members
    /// are known from here on; staged parts are carried out one by one, each by a [`Command::Proceed`], so that no entry takes long.
    Activate {
        /// Name of the Rollout, if one is needed.
        rollout: NamespacedName,
        /// Its uid, which the parts were staged under.
        rollout_uid: String,
        /// ApplicationSet or Application that the plan belongs to.
        owner: ObjectKey,
        cause: RolloutCause,
        /// Number of staged parts.
        parts: u32,
        /// What is in no part; at most [`ENVELOPE_OBJECTS_MAX`].
        changes: Vec<Planned>,
    },
    /// Carries the next part of an activated plan out.
    Proceed {
        /// uid of the Rollout.
        plan: String,
        /// The part; refused unless it is the next one.
        part: u32,
    },
    /// What became of commits that gave Applications nothing new, or nothing at all.
    Tried {
        /// At most [`ENVELOPE_OBJECTS_MAX`].
        tried: Vec<(NamespacedName, TriedRecord)>,
    },
    /// Clusters that nothing is heard of, and those that are back; each takes effect or not by itself.
    Silence {
        /// At most [`ENVELOPE_OBJECTS_MAX`].
        changes: Vec<Silence>,
    },
    /// What the clock of a hub shows: the time of this proposal.
    Clock {
        /// Whose clock it is.
        node: u64,
    },
    /// A Rollout of everything that waits for one and may start, by the policy of its owner.
    Begin {
        owner: Owner,
        rollout: NamespacedName,
        rollout_uid: String,
        /// What its proposer saw that it takes: refused where that has changed.
        taken: Digest,
    },
    /// The next members of a Rollout are released, or taken back; refused unless it is as its proposer saw it.
    Advance {
        rollout: NamespacedName,
        /// From zero.
        step: u32,
        /// Members that are decided.
        next: u32,
    },
    /// A hub says which operator keys it holds, and which of them its disk needs.
    HoldKeys { node: u64, keys: HeldKeys },
    /// From now on everything is sealed with another operator key. Refused while a hub does not hold it.
    ChangeKey { change: Box<KeyChange> },
    /// The same content under the present operator key; each takes effect unless the Secret was written meanwhile.
    Reseal {
        /// At most [`ENVELOPE_OBJECTS_MAX`].
        secrets: Vec<Resealed>,
    },
    /// When the window that a step of a Rollout waits for is open, by the calendar of the leader.
    Opening {
        rollout: NamespacedName,
        /// From zero.
        step: u32,
        opening: Opening,
    },
    /// Until when, by the clock on the wall, sync windows of projects held members of a Rollout.
    Closed {
        rollout: NamespacedName,
        /// At most [`ENVELOPE_OBJECTS_MAX`].
        members: Vec<(NamespacedName, Millis)>,
    },
    /// Applications that have nothing yet get what the others of their set have completed; each is left out where that is another commit
    /// by now.
    Join {
        /// At most [`ENVELOPE_OBJECTS_MAX`].
        joined: Vec<Joined>,
    },
    /// Records of what changes nothing else in the state: refusals, reads of Secrets, what is asked of agents.
    Audit {
        /// At most [`ENVELOPE_OBJECTS_MAX`].
        deeds: Vec<Deed>,
    },
    /// What Rollouts had to know of the contents of bundles.
    Compared {
        /// At most [`ENVELOPE_OBJECTS_MAX`].
        compared: Vec<Compared>,
    },
    /// The results of rendering Applications again after the state version has risen.
    Rerendered {
        /// At most [`ENVELOPE_OBJECTS_MAX`].
        results: Vec<crate::state::Rerendered>,
    },
}

impl Command {
    /// The state version from which on every build knows this command: before, it must not be proposed.
    #[must_use]
    pub fn since_version(&self) -> u32 {
        match self {
            Self::Reserved7 | Self::Reserved8 => u32::MAX,
            // Hubs that do not know a kind cannot read its key.
            Self::Write { writes } if writes.iter().any(|write| write.key().kind == Kind::PlacementDecision) => 6,
            Self::Bootstrap { .. }
            | Self::Tick { .. }
            | Self::RaiseVersion { .. }
            | Self::Write { .. }
            | Self::AddToken { .. }
            | Self::RedeemToken { .. }
            | Self::RenewCertificate { .. }
            | Self::Operate { .. }
            | Self::RefuseOperation { .. }
            | Self::Refreshed { .. }
            | Self::Receipts { .. }
            | Self::AddHubToken { .. }
            | Self::AdmitHub { .. }
            | Self::AnnounceHub { .. }
            | Self::RemoveHub { .. }
            | Self::SetTrust { .. }
            | Self::StateHash { .. }
            | Self::Restored { .. }
            | Self::Batch { .. }
            | Self::Withdraw { .. }
            | Self::Undelete { .. }
            | Self::KeepParent { .. }
            | Self::AssignPart { .. }
            | Self::Stage { .. }
            | Self::Activate { .. }
            | Self::Proceed { .. } => crate::STATE_VERSION_MIN,
            Self::Tried { .. }
            | Self::Silence { .. }
            | Self::Clock { .. }
            | Self::Begin { .. }
            | Self::Advance { .. }
            | Self::HoldKeys { .. }
            | Self::ChangeKey { .. }
            | Self::Reseal { .. }
            | Self::Opening { .. }
            | Self::Closed { .. }
            | Self::Compared { .. }
            | Self::Join { .. }
            | Self::Audit { .. } => 6,
            Self::Rerendered { .. } => 7,
        }
    }
}

/// How much of a failed change a candidate has that waited behind it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compared {
    pub application: NamespacedName,
    pub candidate: Digest,
    pub repetition: Repetition,
}

/// The bundle that an Application gets while the newest commit waits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joined {
    pub application: NamespacedName,
    pub uid: String,
    pub bundle: BundleRef,
}

/// Another operator key for the group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyChange {
    pub key: GroupKey,
    /// Version of the trust record whose root key this is.
    pub trust_version: u64,
    /// The root's key, sealed with the new operator key.
    pub root_key: Vec<u8>,
    /// Hubs that may come back without the key.
    pub away: Vec<u64>,
    /// A thief may have made join tokens: those that nobody has redeemed end.
    pub ends_tokens: bool,
}

/// A Secret under another operator key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resealed {
    pub key: ObjectKey,
    pub uid: String,
    /// What was resealed is the content at this revision.
    pub revision: StateRevision,
    pub sealed: Vec<u8>,
}

/// An Application that its set no longer makes, or makes for another destination or project.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Withdrawal {
    /// Its name; it lives in the namespace of its set.
    pub name: String,
    pub uid: String,
    /// The Application as it shall be; `None` deletes it.
    pub body: Option<String>,
}

/// An Application to bring back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undeletion {
    /// Its name; it lives in the namespace of its set.
    pub name: String,
    /// uid if it has to be made again; empty: only while it is held, because its set makes it again.
    pub uid: String,
}

/// Whether an agent is heard of.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Silence {
    /// Not for too long.
    Begins {
        /// uid of the Cluster.
        cluster: String,
        /// Wall time of its last word.
        since: Millis,
    },
    Ends {
        /// uid of the Cluster.
        cluster: String,
    },
}

/// The receipts of one agent in a [`Command::Batch`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiptBatch {
    /// uid of the Cluster.
    pub cluster: String,
    /// Process of the agent.
    pub incarnation: Incarnation,
    /// Number of the last receipt.
    pub up_to: ReceiptSeq,
    /// What it proves, in order.
    pub receipts: Vec<Receipt>,
}

/// Where a hub is and what it runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HubAnnouncement {
    /// For people.
    pub name: String,
    /// `host:port` (UDP) that the other hubs dial.
    pub address: String,
    /// `host:port` that agents and users dial.
    pub agents: Vec<String>,
    pub software: String,
    /// Newest state version that it understands.
    pub state_version: u32,
}

/// A write of the resource API. Bodies are JSON text of the whole object; patches are computed before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Write {
    /// A new object.
    Create {
        key: ObjectKey,
        /// `metadata.uid` for it.
        uid: String,
        /// The object as JSON.
        body: String,
        /// Sealed content of a Secret.
        sealed: Option<Vec<u8>>,
    },
    /// A new content of an existing object.
    Replace {
        key: ObjectKey,
        /// Which part of the body counts.
        part: Part,
        /// The object as JSON.
        body: String,
        /// Sealed content of a Secret; `None` keeps what is there.
        sealed: Option<Vec<u8>>,
    },
    /// Begin, and without finalizers end, the life of an object.
    Delete { key: ObjectKey },
}

impl Write {
    /// The object that is written.
    #[must_use]
    pub const fn key(&self) -> &ObjectKey {
        let (Self::Create { key, .. } | Self::Replace { key, .. } | Self::Delete { key }) = self;
        key
    }
}

/// The part of an object that a write means.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Part {
    /// Everything but `status`.
    Main,
    /// Only `status`.
    Status,
}

/// What happened to an agent's session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionChange {
    /// It is up.
    Connected {
        /// uid of the Cluster.
        cluster: String,
        /// Process of the agent.
        incarnation: Incarnation,
        /// Serial of the certificate that it used.
        serial: [u8; 16],
    },
    /// It is down.
    Disconnected {
        /// uid of the Cluster.
        cluster: String,
        /// Process of the agent.
        incarnation: Incarnation,
    },
    /// The agent has this on its disk.
    Acknowledged {
        /// uid of the Cluster.
        cluster: String,
        epoch: Epoch,
        generation: Generation,
    },
    /// What the agent says about its cluster.
    Facts {
        /// uid of the Cluster.
        cluster: String,
        /// JSON, at most 16 KiB.
        facts: Json,
    },
}

/// What the planner found for one Application.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetChange {
    pub application: NamespacedName,
    pub uid: String,
    /// uid of the Cluster that the destination resolves to; `None` when it does not.
    pub cluster: Option<String>,
    /// Name in tracking annotations.
    pub tracking_name: String,
    pub namespace: String,
    /// The rendered bundle; `None` keeps what there is (the conditions say why).
    pub target: Option<BundleRef>,
    pub policy: AssignmentPolicy,
    /// Conditions that the hub sees; the agent's are kept beside them.
    pub conditions: Vec<Condition>,
    /// `Directory`, `Kustomize`, ...
    pub source_type: String,
    /// Images of the bundle, for `status.summary`.
    pub images: Vec<String>,
}

/// A change, and what it was planned for: it is void where that is not so any longer, and holds up no other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Planned {
    /// `metadata.generation` of the Application.
    pub generation: u64,
    /// Target of its assignment; `None` if it had none.
    pub replaces: Option<Digest>,
    pub change: TargetChange,
}

/// The answer to an applied envelope.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reply {
    /// The state's revision afterwards.
    pub revision: StateRevision,
    /// Objects that were written (API writes only), in order, as they are now; empty for one that is gone.
    pub bodies: Vec<String>,
    /// For identity commands: name and uid of the Cluster; for [`Command::AdmitHub`], node id and cluster id.
    pub cluster: Option<(String, String)>,
}

/// Why an envelope changed nothing. The texts are for people and part of the API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    /// HTTP 409, reason AlreadyExists.
    #[error("{kind} \"{name}\" already exists")]
    AlreadyExists {
        /// Plural with group.
        kind: String,
        name: String,
    },
    /// HTTP 404.
    #[error("{kind} \"{name}\" not found")]
    NotFound {
        /// Plural with group.
        kind: String,
        name: String,
    },
    /// HTTP 409, reason Conflict.
    #[error("Operation cannot be fulfilled on {kind} \"{name}\": {message}")]
    Conflict {
        /// Plural with group.
        kind: String,
        name: String,
        /// What is in the way.
        message: String,
    },
    /// HTTP 422.
    #[error("{0}")]
    Invalid(String),
    /// HTTP 403.
    #[error("{0}")]
    Forbidden(String),
    /// A safety rule or an outdated proposer.
    #[error("{0}")]
    Precondition(String),
    /// Not a valid identity; never says which part is wrong.
    #[error("{0}")]
    Identity(String),
}

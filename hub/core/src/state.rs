//! The replicated state: everything a hub must agree on, in ordered persistent maps, so that a clone is cheap and equal
//! histories are equal bytes. Changed only by [`crate::apply`].

mod assigned;
mod candidates;
mod checks;
mod clocks;
mod decisions;
mod excuses;
mod gates;
mod held;
mod hubs;
mod joining;
mod keys;
mod known;
mod owners;
mod plans;
mod quarantine;
mod rerendering;
mod sessions;
mod sets;
mod silence;
mod sources;
mod waits;

use std::{collections::BTreeMap, fmt, ops::Bound, sync::Arc};

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_protocol::{
    audit::Link,
    ids::{
        Digest, Epoch, Generation, Incarnation, NamespacedName, OperationId, Ordinal, ReceiptSeq, RequestId,
        StateRevision,
    },
    message::{Assignment, AssignmentPolicy, AssignmentReceipt, BundleRef, Operation, Tombstone},
    resource::{Kind, RolloutPhase, RolloutSpec},
    time::Millis,
};

pub use self::{
    candidates::Startable,
    checks::{Checked, CheckedRecord},
    clocks::{CLOCKS_DIFFER_MAX, apart},
    gates::{DECISIONS_MAX, Decided, GatesRecord, OpenMember, Stage, Stall},
    held::Held,
    hubs::{Hashes, HubRecord, HubTokenRecord, TrustRecord},
    joining::Newcomer,
    keys::{GroupKey, HeldKeys, KeyId},
    known::Known,
    owners::Owner,
    plans::{Members, PlanRecord},
    quarantine::QuarantineRecord,
    rerendering::{RenderingRecord, Rerendered},
    sets::{SetRecord, WITHDRAWAL_MEMORY, WithdrawnRecord},
    silence::SilenceRecord,
    sources::{ReplacedRecord, TriedOutcome, TriedRecord},
    waits::{Wait, Way},
};
pub(crate) use self::{
    candidates::{BY_ROLLOUT, Testimony},
    owners::{Origin, is_shared},
    waits::{SYNC_FAILED, awaits_consent, complaint, has_sync_failed},
};
use crate::{
    app_of_apps::{self, ParentRecord},
    command::Planned,
    feature::Feature,
};

/// A map whose clone is cheap.
pub(crate) type Map<K, V> = RedBlackTreeMapSync<K, Arc<V>>;

/// Names one object of the hub's API.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ObjectKey {
    pub kind: Kind,
    /// Namespace (empty for cluster-scoped kinds) and name.
    pub name: NamespacedName,
}

impl ObjectKey {
    #[must_use]
    pub fn new(kind: Kind, namespace: impl Into<String>, name: impl Into<String>) -> Self {
        Self { kind, name: NamespacedName::new(namespace, name) }
    }

    /// That of an Application.
    #[must_use]
    pub fn application(name: &NamespacedName) -> Self {
        Self { kind: Kind::Application, name: name.clone() }
    }
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.info().name, self.name)
    }
}

/// An object of the hub's API, as its JSON text: compact in memory, and ready to be sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectRecord {
    /// `metadata.uid`.
    pub uid: String,
    /// `metadata.resourceVersion`.
    pub revision: StateRevision,
    /// `metadata.generation`: raised when anything but metadata and status changes.
    pub generation: u64,
    /// `metadata.labels`, for selectors without parsing.
    pub labels: BTreeMap<String, String>,
    /// uids of `metadata.ownerReferences`.
    pub owners: Vec<String>,
    /// `metadata.deletionTimestamp` is set.
    pub deleting: bool,
    /// The object; for a Secret without its data.
    pub body: String,
    /// Sealed content of a Secret; opaque here.
    pub sealed: Option<Vec<u8>>,
    #[serde(skip)]
    pub known: Known,
}

impl ObjectRecord {
    /// An object that nobody has stored, for a look at what would become of it.
    #[must_use]
    pub fn unstored(object: &Value) -> Self {
        Self {
            uid: String::new(),
            revision: StateRevision::ZERO,
            generation: 0,
            labels: BTreeMap::new(),
            owners: Vec::new(),
            deleting: false,
            body: object.to_string(),
            sealed: None,
            known: Known::default(),
        }
    }

    /// The object as JSON.
    #[must_use]
    pub fn value(&self) -> Value {
        // The text was made by `serde_json`, so it always parses; Null would only ever hide a broken record.
        serde_json::from_str(&self.body).unwrap_or_default()
    }
}

/// What the state knows of one managed cluster besides its Cluster object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRecord {
    /// Name of the Cluster object.
    pub name: String,
    /// Newest generation of desired state.
    pub generation: Generation,
    /// Newest generation that the agent has on its disk, in this epoch.
    pub acknowledged: Generation,
    /// Fingerprint of the agent's public key, once a token is redeemed.
    pub key: Option<Digest>,
    /// Serial of the current certificate.
    pub serial: Option<[u8; 16]>,
    /// Serial of the certificate before: valid until the current one is used.
    pub previous_serial: Option<[u8; 16]>,
    /// Newest process of the agent.
    pub incarnation: Incarnation,
    /// Hub node that holds the session.
    pub session: Option<u64>,
    /// Newest committed receipt of the incarnation.
    pub receipts: ReceiptSeq,
    /// Ended assignments that the agent has not carried out, by the generation that ended them.
    pub tombstones: BTreeMap<Generation, Tombstone>,
    /// Assignments that the agent has and this epoch does not know.
    pub orphaned: BTreeMap<NamespacedName, String>,
}

/// A join token, kept as a hash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    /// The cluster that it admits.
    pub cluster: String,
    /// Wall time after which it is refused.
    pub expires_at: Millis,
    /// The key that redeemed it; only this key may use it again.
    pub redeemed_by: Option<Digest>,
}

/// One application on one cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignmentRecord {
    /// uid of the Application.
    pub uid: String,
    /// uid of the Cluster.
    pub cluster: String,
    /// Name in tracking annotations.
    pub tracking_name: String,
    pub namespace: String,
    /// What is compared against.
    pub target: Option<BundleRef>,
    /// What may be applied.
    pub released: Option<BundleRef>,
    /// What last passed its gate.
    pub last_good: Option<BundleRef>,
    /// Raised at each change of `released`.
    pub ordinal: Ordinal,
    pub policy: AssignmentPolicy,
    /// The newest operation that was asked for.
    pub operation: Option<Operation>,
    /// Raised with each operation.
    pub last_operation: OperationId,
    /// The cluster's generation at the last change of what the agent sees.
    pub changed_at: Generation,
    /// The newest receipt.
    pub receipt: Option<AssignmentReceipt>,
    /// The Rollout that last changed `target`.
    pub rollout: Option<NamespacedName>,
}

impl AssignmentRecord {
    /// As the agent sees it.
    #[must_use]
    pub fn assignment(&self, application: &NamespacedName) -> Assignment {
        Assignment {
            application: application.clone(),
            uid: self.uid.clone(),
            tracking_name: self.tracking_name.clone(),
            namespace: self.namespace.clone(),
            target: self.target.clone(),
            released: self.released.clone(),
            last_good: self.last_good.clone(),
            ordinal: self.ordinal,
            policy: self.policy.clone(),
            operation: self.operation.clone().filter(|_| !self.has_ended()),
        }
    }

    /// Whether the newest operation that was asked for is over, by the word of the agent.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        let report = self.receipt.as_ref().and_then(|receipt| receipt.operation.as_ref());
        let asked = self.operation.as_ref().filter(|asked| !asked.terminate);
        asked.zip(report).is_some_and(|(asked, report)| report.id == Some(asked.id) && report.phase.is_final())
    }

    /// Addresses of the bundles that it names.
    pub fn bundles(&self) -> impl Iterator<Item = &BundleRef> {
        let operation = self.operation.as_ref().and_then(|operation| operation.bundle.as_ref());
        [self.target.as_ref(), self.released.as_ref(), self.last_good.as_ref(), operation].into_iter().flatten()
    }
}

/// A Rollout: its frozen plan and where it stands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutRecord {
    /// Frozen at creation.
    pub spec: Arc<RolloutSpec>,
    pub phase: RolloutPhase,
    /// The step that is being proven.
    pub step: usize,
    /// Where the members of all steps stand.
    pub done: Members,
    /// `state.now` at creation.
    pub created_at: Millis,
}

/// Where a member of a Rollout stands; members not listed are in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MemberState {
    /// A receipt proves the digest: see [`is_proven`].
    Proven,
    /// The application syncs by hand: released, but a person decides when.
    Manual,
    /// A newer change of the same assignment took over, or it is gone.
    Superseded,
    /// A receipt says Degraded, or the operation failed.
    Failed,
    /// Its agent could not be reached.
    Unreached,
    /// A person has left it out.
    Skipped,
    /// It was deleted, alone or with its cluster, before it had proven anything: no number counts it.
    Gone,
}

/// Facts about the group as a whole.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Meta {
    /// Version of the state's meaning.
    pub version: u32,
    /// Made at `init`.
    pub cluster_id: String,
    /// Trust domain of all certificates.
    pub trust_domain: String,
    /// Orders desired state before generations.
    pub epoch: Epoch,
    /// Raised once per changed object.
    pub revision: StateRevision,
    /// Monotonic time of the group; time without a quorum does not count.
    pub now: Millis,
    /// The newest wall time that a proposer has stated; for timestamps and token expiry.
    pub wall: Millis,
    /// Number of applied envelopes.
    pub applied: u64,
}

/// Everything a hub must agree on.
#[derive(Clone, Debug, Default)]
pub struct State {
    pub(crate) meta: Meta,
    pub(crate) objects: Map<ObjectKey, ObjectRecord>,
    /// By uid of the Cluster object.
    pub(crate) clusters: Map<String, ClusterRecord>,
    pub(crate) tokens: Map<Digest, TokenRecord>,
    /// By Application.
    pub(crate) assignments: Map<NamespacedName, AssignmentRecord>,
    /// uid of the Cluster and Application of each assignment.
    assigned: Map<(String, NamespacedName), ()>,
    pub(crate) rollouts: Map<NamespacedName, RolloutRecord>,
    /// By uid of the Cluster and Application: what was assigned when its end began, until its agent has carried that out.
    pub(crate) endings: Map<(String, NamespacedName), AssignmentRecord>,
    /// Applications that the hub syncs itself, and those whose end it still carries out.
    pub(crate) parents: Map<NamespacedName, ParentRecord>,
    /// Remembered requests, and the order in which to forget them.
    pub(crate) requests: Map<RequestId, RequestRecord>,
    pub(crate) requests_by_time: Map<(Millis, RequestId), ()>,
    /// By node id, removed ones included.
    pub(crate) hubs: Map<u64, HubRecord>,
    pub(crate) hub_tokens: Map<Digest, HubTokenRecord>,
    /// By node id: how far its clock is ahead of `meta.now`.
    pub(crate) clocks: Map<u64, Millis>,
    pub(crate) trust: Arc<TrustRecord>,
    pub(crate) hashes: Arc<Hashes>,
    /// Clusters, by uid, whose agent may hold a newer certificate than this state knows: after a restore.
    pub(crate) unproven: Map<String, ()>,
    /// By uid of the ApplicationSet; only those that took something away.
    pub(crate) sets: Map<String, SetRecord>,
    /// Applications that their sets took away in the last day.
    pub(crate) withdrawn: Map<NamespacedName, WithdrawnRecord>,
    /// By uid of their Rollout.
    pub(crate) plans: Map<String, PlanRecord>,
    /// Parts of plans that are not carried out yet.
    pub(crate) staged: Map<(String, u32), Vec<Planned>>,
    /// By Application; only where the target does not tell.
    pub(crate) tried: Map<NamespacedName, TriedRecord>,
    /// By Application; only while an agent may still speak of them.
    pub(crate) replaced: Map<NamespacedName, ReplacedRecord>,
    /// By uid of the Cluster.
    pub(crate) silent: Map<String, SilenceRecord>,
    /// By owner, an Application or an ApplicationSet, and candidate.
    pub(crate) quarantined: Map<(ObjectKey, Digest), QuarantineRecord>,
    /// By Application; only while its target is outdated or held.
    pub(crate) renderings: Map<NamespacedName, RenderingRecord>,
    /// By state version: the time of day at which an upgrade ended it. Only versions at which manifests were rendered.
    pub(crate) version_ends: Map<u32, Millis>,
    /// By Rollout; only those that follow a policy.
    pub(crate) gates: Map<NamespacedName, GatesRecord>,
    /// Applications whose target waits for a Rollout of this owner.
    pub(crate) candidates: Map<NamespacedName, Owner>,
    /// By Rollout and Application: members whose agents are asked for the checks of the current step.
    pub(crate) checked: Map<(NamespacedName, NamespacedName), CheckedRecord>,
    /// By number: the newest records of what was done and decided.
    pub(crate) audit: Map<u64, Link>,
    pub(crate) group_key: Option<Arc<GroupKey>>,
    /// By node id.
    pub(crate) held_keys: Map<u64, HeldKeys>,
}

/// What became of a request, so that a repetition gets the same answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestRecord {
    /// `state.now` when it was applied.
    pub at: Millis,
    pub result: Result<crate::Reply, crate::Rejection>,
}

impl State {
    /// Facts about the group.
    #[must_use]
    pub const fn meta(&self) -> &Meta {
        &self.meta
    }

    #[must_use]
    pub fn object(&self, key: &ObjectKey) -> Option<&Arc<ObjectRecord>> {
        self.objects.get(key)
    }

    /// The objects of a kind, sorted by namespace and name; of one namespace if given.
    pub fn objects<'a>(
        &'a self,
        kind: Kind,
        namespace: Option<&'a str>,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a Arc<ObjectRecord>)> + 'a {
        let from = ObjectKey::new(kind, namespace.unwrap_or_default(), "");
        let same = move |key: &ObjectKey| key.kind == kind && namespace.is_none_or(|name| key.name.namespace == name);
        self.objects.range(from..).take_while(move |(key, _)| same(key))
    }

    /// The objects of a kind whose namespace and name come after `after`, in the order of [`Self::objects`].
    pub fn objects_after<'a>(
        &'a self,
        kind: Kind,
        namespace: Option<&'a str>,
        after: Option<&NamespacedName>,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a Arc<ObjectRecord>)> + use<'a> {
        let first = ObjectKey::new(kind, namespace.unwrap_or_default(), "");
        let from = match after.map(|name| ObjectKey { kind, name: name.clone() }).filter(|after| *after >= first) {
            Some(after) => Bound::Excluded(after),
            None => Bound::Included(first),
        };
        let same = move |key: &ObjectKey| key.kind == kind && namespace.is_none_or(|name| key.name.namespace == name);
        self.objects.range((from, Bound::Unbounded)).take_while(move |(key, _)| same(key))
    }

    /// Every object, by kind, namespace and name.
    pub fn all_objects(&self) -> impl Iterator<Item = (&ObjectKey, &Arc<ObjectRecord>)> {
        self.objects.iter()
    }

    /// What is known of a cluster, by uid.
    #[must_use]
    pub fn cluster(&self, uid: &str) -> Option<&Arc<ClusterRecord>> {
        self.clusters.get(uid)
    }

    /// All clusters, by uid.
    pub fn clusters(&self) -> impl Iterator<Item = (&String, &Arc<ClusterRecord>)> {
        self.clusters.iter()
    }

    #[must_use]
    pub fn assignment(&self, application: &NamespacedName) -> Option<&Arc<AssignmentRecord>> {
        self.assignments.get(application)
    }

    /// What a cluster has to end, as it was when that began.
    pub fn endings_of<'a>(
        &'a self,
        cluster: &'a str,
    ) -> impl Iterator<Item = (&'a NamespacedName, &'a AssignmentRecord)> + 'a {
        let from = (cluster.to_owned(), NamespacedName::new("", ""));
        let endings = self.endings.range(from..).take_while(move |((of, _), _)| of == cluster);
        endings.map(|((_, name), record)| (name, &**record))
    }

    /// What an agent has of an Application: its assignment, or its part of one that the hub syncs.
    #[must_use]
    pub fn on_agent(&self, application: &NamespacedName) -> Option<&AssignmentRecord> {
        match self.assignment(application) {
            Some(record) if record.cluster == app_of_apps::CLUSTER => self.parent(application)?.part.as_ref(),
            record => record.map(|record| &**record),
        }
    }

    /// All assignments, by Application. One that the hub shares with an agent comes twice: as a whole, and the agent's part.
    pub fn assignments(&self) -> impl Iterator<Item = (&NamespacedName, &AssignmentRecord)> {
        let parts = self.parents.iter().filter_map(|(name, record)| Some((name, record.part.as_ref()?)));
        self.assignments.iter().map(|(name, record)| (name, &**record)).chain(parts)
    }

    /// The newest commit that was tried for an Application, where its target does not tell.
    #[must_use]
    pub fn tried(&self, application: &NamespacedName) -> Option<&TriedRecord> {
        self.tried.get(application).map(|record| &**record)
    }

    /// Since when nothing is heard of a cluster, by uid, if that is so.
    #[must_use]
    pub fn silent(&self, cluster: &str) -> Option<&SilenceRecord> {
        self.silent.get(cluster).map(|record| &**record)
    }

    /// What the hub remembers of an Application that it syncs itself.
    #[must_use]
    pub fn parent(&self, application: &NamespacedName) -> Option<&Arc<ParentRecord>> {
        self.parents.get(application)
    }

    #[must_use]
    pub fn rollout(&self, name: &NamespacedName) -> Option<&Arc<RolloutRecord>> {
        self.rollouts.get(name)
    }

    pub fn rollouts(&self) -> impl Iterator<Item = (&NamespacedName, &Arc<RolloutRecord>)> {
        self.rollouts.iter()
    }

    /// The records of the audit after this number, the oldest first.
    pub fn decisions_after(&self, number: u64) -> impl DoubleEndedIterator<Item = &Link> {
        self.audit.range((Bound::Excluded(number), Bound::Unbounded)).map(|(_, link)| &**link)
    }

    /// A join token, by its hash.
    #[must_use]
    pub fn token(&self, hash: &Digest) -> Option<&Arc<TokenRecord>> {
        self.tokens.get(hash)
    }

    /// How many Applications an ApplicationSet, by uid, took away in the last day without an approval.
    #[must_use]
    pub fn withdrawn_by(&self, set: &str) -> u64 {
        self.sets.get(set).map_or(0, |record| record.spent(self.meta.now))
    }

    /// An Application that its set took away in the last day.
    #[must_use]
    pub fn withdrawn(&self, application: &NamespacedName) -> Option<&Arc<WithdrawnRecord>> {
        self.withdrawn.get(application)
    }

    /// All Applications that an ApplicationSet, by uid, took away in the last day.
    pub fn withdrawals<'a>(
        &'a self,
        set: &'a str,
    ) -> impl Iterator<Item = (&'a NamespacedName, &'a Arc<WithdrawnRecord>)> + 'a {
        self.withdrawn.iter().filter(move |(_, record)| record.set == set)
    }

    /// Addresses of all bundles that must not be collected, with what they name; some more than once.
    pub fn bundles(&self) -> impl Iterator<Item = Digest> + '_ {
        let current = self.assignments().flat_map(|(_, record)| record.bundles());
        // What was taken away is brought back from its blobs.
        let withdrawn = self.withdrawn.iter().filter_map(|(_, record)| record.assignment.as_ref());
        let withdrawn = withdrawn.flat_map(|record| record.bundles());
        let ending = self.endings.iter().flat_map(|(_, record)| record.bundles());
        let staged = self.staged.iter().flat_map(|(_, changes)| changes.iter());
        let staged = staged.filter_map(|planned| planned.change.target.as_ref());
        let frozen = self.gates.iter().flat_map(|(_, gates)| gates.frozen.iter().copied());
        // Later candidates are compared with it.
        let failed = self.quarantined.iter().filter_map(|(_, held)| held.repeats.as_ref());
        let named = current.chain(withdrawn).chain(ending).chain(staged).chain(failed);
        named.map(|bundle| bundle.digest).chain(frozen)
    }

    /// Addresses of the details of all receipts.
    pub fn details(&self) -> impl Iterator<Item = Digest> + '_ {
        self.assignments().filter_map(|(_, record)| record.receipt.as_ref()?.detail)
    }
}

/// Whether a receipt proves the released bundle of an assignment: exactly this ordinal and digest, applied and Healthy. It may be OutOfSync:
/// what a commit removes stays where nothing is pruned. Until version 6 it had to be Synced.
#[must_use]
pub fn is_proven(version: u32, record: &AssignmentRecord, receipt: &AssignmentReceipt) -> bool {
    use windlass_protocol::status::{HealthStatus, SyncStatus};

    let released = record.released.as_ref().map(|bundle| bundle.digest);
    released.is_some()
        && receipt.ordinal == record.ordinal
        && receipt.applied == released
        && receipt.health == HealthStatus::Healthy
        && match receipt.sync {
            SyncStatus::Synced => receipt.target == released,
            SyncStatus::OutOfSync => Feature::ProvenOutOfSync.is_in(version),
            SyncStatus::Unknown => false,
        }
}

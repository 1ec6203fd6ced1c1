//! The state that all hubs replicate. Only [`crate::apply`] changes it.
//!
//! It consists of ordered persistent maps, so cloning is cheap and the same log always produces the same bytes.

pub(crate) mod agent_feature;
pub(crate) mod announcements;
mod assigned;
mod body;
mod clocks;
mod cluster_values;
mod control_namespace;
pub mod deletions;
mod disconnection;
mod failures;
mod footprint;
pub mod freeze;
mod groups;
pub mod holds;
mod hubs;
mod indexes;
mod inexact_searches;
mod keys;
mod lookups;
mod members;
mod owners;
mod parsed_fields;
mod plans;
mod plugin_runs;
mod quarantine;
mod rerendering;
pub mod restraint;
mod revision_advance;
mod sessions;
mod sets;
mod sites;
mod sources;
mod specs;
mod sync_counts;
mod waits;

use std::{collections::BTreeMap, fmt, ops::Bound, sync::Arc};

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_formats::{added, time::Millis};
use windlass_ledger::fleet_map::{FleetKey, FleetMap, KeyWriter};
use windlass_model::{
    audit::Link,
    ids::{
        Digest, Epoch, Generation, Incarnation, NamespacedName, OperationId, Ordinal, ReceiptSeq, RequestId,
        StateRevision,
    },
    resource::{Kind, RolloutPhase, RolloutSpec},
};
use windlass_protocol::message::{Assignment, AssignmentPolicy, AssignmentReceipt, BundleRef, Operation, Tombstone};

pub(crate) use self::{
    body::{
        ApplicationBasis, ClusterBasis, ClusterCounters, CounterPositions, PartialStatus, StatusBasis, UnreadFields,
    },
    owners::{Origin, is_shared},
    specs::{PostponedChange, RequestedSettings, SpecRecord},
};
pub use self::{
    body::{Body, KeptRevision},
    clocks::{CLOCKS_DIFFER_MAX, apart},
    disconnection::DisconnectionRecord,
    failures::{SYNC_FAILED, awaits_consent, failure_message, has_sync_failed},
    footprint::Footprint,
    hubs::{Hashes, HubRecord, HubTokenRecord, TrustRecord},
    keys::{GroupKey, KeyId, LoadedKeys},
    lookups::{OwnerFlags, SpecFlags, StatusFlags},
    members::Members,
    owners::Owner,
    parsed_fields::{HeadId, ParsedFields},
    plans::PlanRecord,
    plugin_runs::{PLUGIN_RUNS_MAX, PluginRun, PluginRunChange, PluginRuns, ReplacedOutput},
    quarantine::QuarantineRecord,
    rerendering::{RenderingRecord, Rerendered},
    revision_advance::RevisionAdvance,
    sets::{SetRecord, WITHDRAWAL_MEMORY, WithdrawnRecord},
    sites::{BetweenConnections, schedule_error},
    sources::{ReplacedRecord, TriedOutcome, TriedRecord},
    sync_counts::{PhaseCounts, SyncCounters, SyncCounts},
    waits::{SuggestedCommand, Wait},
};
use crate::{
    air_gap::AirGapRecord,
    app_of_apps::{self, ParentRecord},
    command::PlannedChange,
    feature::Feature,
    fleet_tokens::FleetRecords,
    legacy::LegacyState,
    notifications::Notifications,
    rollouts::RolloutState,
};

/// An ordered map that is cheap to clone.
pub(crate) type Map<K, V> = RedBlackTreeMapSync<K, Arc<V>>;
/// The same for records that grow with the fleet and are searched often.
pub(crate) type LargeMap<K, V> = FleetMap<K, Arc<V>>;

/// The kind, namespace and name of an object in the hub's API.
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

    /// Returns the key of the Application with this name.
    #[must_use]
    pub fn application(name: &NamespacedName) -> Self {
        Self { kind: Kind::Application, name: name.clone() }
    }
}

impl FleetKey for ObjectKey {
    fn write_fields(&self, out: &mut KeyWriter) {
        // Kinds are ordered by their discriminants, which fit into a byte.
        out.byte(self.kind as u8);
        self.name.write_fields(out);
    }
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.info().name, self.name)
    }
}

/// A stored object of the hub's API. It is kept as JSON text, which is compact and can be sent without encoding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectRecord {
    /// `metadata.uid`.
    pub uid: String,
    /// `metadata.resourceVersion`.
    pub revision: StateRevision,
    /// `metadata.generation`, which increases when a field other than metadata and status changes.
    pub generation: u64,
    /// `metadata.labels`, copied here so that selectors need not parse the JSON. Records with equal labels can share them.
    pub labels: Arc<BTreeMap<String, String>>,
    /// The UIDs in `metadata.ownerReferences`. Records with equal owners can share them.
    pub owners: Arc<[String]>,
    /// Whether `metadata.deletionTimestamp` is set.
    pub deleting: bool,
    /// The object as JSON. For a Secret, the data is omitted.
    pub body: Body,
    /// The encrypted data of a Secret, which this crate cannot decrypt.
    #[serde(with = "windlass_protocol::codec::as_bytes")]
    pub sealed: Option<Vec<u8>>,
    #[serde(skip)]
    pub known: ParsedFields,
}

impl ObjectRecord {
    /// Wraps an object that is not stored, so that callers can preview how it would be treated.
    #[must_use]
    pub fn unstored(object: &Value) -> Self {
        Self {
            uid: String::new(),
            revision: StateRevision::ZERO,
            generation: 0,
            labels: Arc::default(),
            owners: Arc::default(),
            deleting: false,
            body: object.to_string().into(),
            sealed: None,
            known: ParsedFields::default(),
        }
    }

    /// Parses the object's JSON.
    #[must_use]
    pub fn value(&self) -> Value {
        // `serde_json` produced the text, so only a corrupt record can fail to parse.
        self.body.parse().unwrap_or_default()
    }
}

/// The agent's identity, session and delivery progress for one managed cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRecord {
    /// Name of the Cluster object.
    pub name: String,
    /// The newest generation of the cluster's desired state.
    pub generation: Generation,
    /// The newest generation that the agent has saved to disk in this epoch.
    pub acknowledged: Generation,
    /// The fingerprint of the agent's public key, set when a join token is redeemed.
    pub key: Option<Digest>,
    /// Serial of the current certificate.
    pub serial: Option<[u8; 16]>,
    /// The serial of the previous certificate, which stays valid until the current one is used.
    pub previous_serial: Option<[u8; 16]>,
    /// The number of the newest agent process that has connected.
    pub incarnation: Incarnation,
    /// The node ID of the hub that the agent is connected to.
    pub session: Option<u64>,
    /// The sequence number of the newest committed status report from the current agent process.
    pub receipts: ReceiptSeq,
    /// Deletions that the agent has not completed, by the generation in which they were requested.
    pub tombstones: BTreeMap<Generation, Tombstone>,
    /// Applications that the agent runs but that are unknown in this epoch, with their UIDs.
    pub orphaned: BTreeMap<NamespacedName, String>,
}

/// An agent's join token. Only the hash of the token is stored, as the map key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    /// The UID of the Cluster that the token enrols an agent for.
    pub cluster: String,
    /// The wall-clock time at which the token expires.
    pub expires_at: Millis,
    /// The agent key that redeemed the token. Only this key may use it again.
    pub redeemed_by: Option<Digest>,
}

/// The deployment of one Application to one cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignmentRecord {
    /// uid of the Application.
    pub uid: String,
    /// uid of the Cluster.
    pub cluster: String,
    /// The Application name that is written to the tracking annotations of its resources.
    pub tracking_name: String,
    pub namespace: String,
    /// The newest rendered bundle, which the live resources are compared with.
    pub target: Option<BundleRef>,
    /// The bundle that the agent is allowed to apply.
    pub released: Option<BundleRef>,
    /// The last bundle that was verified as healthy. A rollback restores it.
    pub last_good: Option<BundleRef>,
    /// A counter that increases whenever `released` changes.
    pub ordinal: Ordinal,
    /// Assignments with equal policies can share them.
    pub policy: Arc<AssignmentPolicy>,
    /// The most recently requested operation. It is boxed because most assignments have none.
    pub operation: Option<Box<Operation>>,
    /// The ID of the most recently requested operation.
    pub last_operation: OperationId,
    /// The cluster's generation when a field that the agent receives last changed.
    pub changed_at: Generation,
    /// The agent's newest status report.
    pub receipt: Option<AssignmentReceipt>,
    /// The Rollout that last changed `released`.
    pub rollout: Option<NamespacedName>,
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub displaced: Option<Box<Displaced>>,
    /// The time and the agent's description of the resources that the Application has left in each former cluster, by its uid.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub left_behind: BTreeMap<String, (Millis, String)>,
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub marks: Option<Arc<windlass_model::generated_values::SeparateMarks>>,
}

/// The state that a requested sync has replaced. It returns if a user terminates the sync before the agent has begun it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Displaced {
    /// The release that the sync has made. Any later one ends this record.
    pub ordinal: Ordinal,
    pub released: BundleRef,
    /// The target at that time, with its quarantine.
    pub target: (Digest, Option<QuarantineRecord>),
}

impl AssignmentRecord {
    /// Returns the policy for an edit that affects no other assignment.
    pub fn policy_mut(&mut self) -> &mut AssignmentPolicy {
        Arc::make_mut(&mut self.policy)
    }

    /// Returns the assignment in the form that is sent to the agent.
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
            policy: (*self.policy).clone(),
            operation: self.operation.as_deref().filter(|_| !self.has_ended()).cloned(),
        }
    }

    /// Returns whether the agent has reported that the most recently requested operation has finished.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        let report = self.receipt.as_ref().and_then(|receipt| receipt.operation.as_ref());
        let asked = self.operation.as_ref().filter(|asked| !asked.terminate);
        asked.zip(report).is_some_and(|(asked, report)| report.id == Some(asked.id) && report.phase.is_final())
    }

    /// Returns all bundles that the assignment refers to.
    pub fn bundles(&self) -> impl Iterator<Item = &BundleRef> {
        let operation = self.operation.as_ref().and_then(|operation| operation.bundle.as_ref());
        [self.target.as_ref(), self.released.as_ref(), self.last_good.as_ref(), operation].into_iter().flatten()
    }
}

/// The steps and the progress of a Rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutRecord {
    /// The owner, revision and steps, which are fixed when the Rollout is created.
    pub spec: Arc<RolloutSpec>,
    pub phase: RolloutPhase,
    /// The index of the current step.
    pub step: usize,
    /// The state of each member that has an outcome, across all steps.
    pub done: Members,
    /// `state.now` at creation.
    pub created_at: Millis,
}

/// The outcome of a Rollout for one Application. An Application without one is waiting or in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MemberState {
    /// The agent has reported the new bundle as applied and Healthy; see [`is_proven`].
    Proven,
    /// The Application has no automated sync, so the new bundle is deployed when a user syncs it.
    Manual,
    /// A newer change has replaced this one, or the assignment has ended.
    Superseded,
    /// The Application is Degraded, its sync or a check has failed, or it missed its deadline.
    Failed,
    /// The Application's agent could not be reached.
    Unreached,
    /// A user has skipped the Application.
    Skipped,
    /// The Application or its cluster was deleted before it was verified. It is excluded from all counts.
    Gone,
}

/// The identity, version and clocks of the hub cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Meta {
    /// The state version, which determines the behaviour of `apply`.
    pub version: u32,
    /// The ID of the hub cluster, generated by `init` and replaced by a restore.
    pub cluster_id: String,
    /// Trust domain of all certificates.
    pub trust_domain: String,
    /// The epoch, which a restore increases. Agents order desired state by epoch first, then by generation.
    pub epoch: Epoch,
    /// The newest resource version. It increases once for each object change.
    pub revision: StateRevision,
    /// The replicated monotonic clock. It does not advance while there is no quorum.
    pub now: Millis,
    /// The newest wall-clock time from a proposer, used for timestamps and token expiry.
    pub wall: Millis,
    /// Number of applied envelopes.
    pub applied: u64,
}

/// The complete state that all hubs replicate.
#[derive(Clone, Debug, Default)]
pub struct State {
    pub(crate) meta: Meta,
    /// The control namespace if it is not the default, from state version 7.
    pub(crate) control_namespace: Option<Arc<str>>,
    /// All objects. Change them with `insert_object` and `remove_object`, which update `owned`.
    pub(crate) objects: LargeMap<ObjectKey, ObjectRecord>,
    /// An index of the Applications by the UID of each owner.
    owned: groups::GroupIndex<ObjectKey>,
    /// Cluster records, by the UID of the Cluster object. Change them with `insert_cluster` and `remove_cluster`.
    pub(crate) clusters: LargeMap<String, ClusterRecord>,
    /// The number of cluster records with a session, by the node ID of its hub.
    session_counts: Map<u64, usize>,
    /// The UIDs of the cluster records that have tombstones.
    deleting_clusters: Map<String, ()>,
    /// An index of the tombstones by Application and Cluster UID.
    tombstoned: Map<(NamespacedName, String), ()>,
    /// Join tokens, by hash. Change them with `insert_token` and `remove_token`, which update both indexes.
    pub(crate) tokens: Map<Digest, TokenRecord>,
    tokens_by_cluster: Map<(String, Digest), ()>,
    tokens_by_expiry: Map<(Millis, Digest), ()>,
    /// Fleet tokens and their requests, from state version 7.
    pub(crate) fleet: FleetRecords,
    /// The Clusters that are or were air-gapped, by UID, from state version 7.
    pub(crate) air_gaps: Map<String, AirGapRecord>,
    /// The descriptions and exports of those Clusters, by UID, from state version 8.
    pub(crate) site_deliveries: Map<String, crate::air_gap::SiteDelivery>,
    /// Assignments, by Application name.
    pub(crate) assignments: LargeMap<NamespacedName, AssignmentRecord>,
    /// An index of the assignments by Cluster UID.
    assigned: groups::GroupIndex<NamespacedName>,
    /// An index of the Applications that have no assignment and are not being deleted.
    unassigned: Map<NamespacedName, ()>,
    pub(crate) rollouts: Map<NamespacedName, RolloutRecord>,
    /// Copies of the assignments whose resources an agent is still deleting, by Cluster UID and Application name.
    pub(crate) endings: Map<(String, NamespacedName), AssignmentRecord>,
    /// App-of-apps Applications that the hub is syncing or deleting.
    pub(crate) parents: Map<NamespacedName, ParentRecord>,
    /// The results of recent requests, for answering retries. `requests_by_time` orders them for expiry.
    pub(crate) requests: Map<RequestId, RequestRecord>,
    pub(crate) requests_by_time: Map<(Millis, RequestId), ()>,
    /// All hubs, including removed ones, by node ID.
    pub(crate) hubs: Map<u64, HubRecord>,
    pub(crate) hub_tokens: Map<Digest, HubTokenRecord>,
    /// The offset of each hub's wall clock from `meta.now`, by node ID.
    pub(crate) clocks: Map<u64, Millis>,
    pub(crate) trust: Arc<TrustRecord>,
    pub(crate) hashes: Arc<Hashes>,
    /// UIDs of the clusters whose agent has not connected since a restore, and may have a certificate that is newer
    /// than the backup.
    pub(crate) unproven: Map<String, ()>,
    /// The deletion budget that each ApplicationSet has used, by its UID.
    pub(crate) sets: Map<String, SetRecord>,
    /// The groups whose members need a resource version above the given one, from state version 8.
    pub(crate) unannounced: Map<announcements::StatusGroup, StateRevision>,
    /// Applications that their ApplicationSets deleted in the last 24 hours.
    pub(crate) withdrawn: Map<NamespacedName, WithdrawnRecord>,
    /// The deletions of Applications and ApplicationSets, by UID, from state version 8.
    pub(crate) deletions: Map<String, deletions::DeletionRecord>,
    pub(crate) freezes: freeze::Freezes,
    /// The holds and the histories of clusters, from state version 8.
    pub(crate) holds: holds::HoldState,
    /// Plans that are staged or in progress, by the UID of their Rollout.
    pub(crate) plans: Map<String, PlanRecord>,
    /// Parts of plans that have not been carried out yet, by plan and part number.
    pub(crate) staged: Map<(String, u32), Vec<PlannedChange>>,
    /// The newest commit that was rendered for each Application, if it did not produce a new target.
    pub(crate) tried: LargeMap<NamespacedName, TriedRecord>,
    /// Replaced bundles that an agent may still report on, by Application.
    pub(crate) replaced: LargeMap<NamespacedName, ReplacedRecord>,
    /// Clusters whose heartbeat timeout has expired, by UID.
    pub(crate) silent: Map<String, DisconnectionRecord>,
    /// Bundles that must not be deployed automatically, by Application and bundle digest.
    pub(crate) quarantined: Map<(ObjectKey, Digest), QuarantineRecord>,
    /// Applications whose target was rendered by an earlier version, or was changed only by an upgrade.
    pub(crate) renderings: Map<NamespacedName, RenderingRecord>,
    /// The results of config management plugins, by Application, from state version 7.
    pub(crate) plugin_runs: Map<NamespacedName, PluginRuns>,
    /// The differences between specs and assignments, by Application, from state version 8.
    pub(crate) specs: Map<NamespacedName, SpecRecord>,
    /// The dependencies between Applications, by Cluster UID, from state version 7.
    pub(crate) dependencies: Map<String, crate::dependencies::ClusterDependencies>,
    /// The wall-clock time at which each earlier state version was replaced. Only versions that rendered manifests are
    /// listed.
    pub(crate) version_ends: Map<u32, Millis>,
    /// The gated Rollouts of state versions 5 and 6.
    pub(crate) legacy: LegacyState,
    /// The rollouts that follow a policy or RollingSync steps, from state version 7.
    pub(crate) gated_rollouts: RolloutState,
    /// The announced events and the messages that wait for delivery, from state version 7.
    pub(crate) notifications: Notifications,
    pub(crate) sync_counters: SyncCounters,
    /// The retained audit records, by record number.
    pub(crate) audit: Map<u64, Link>,
    pub(crate) group_key: Option<Arc<GroupKey>>,
    /// The operator keys that each hub has, by node ID.
    pub(crate) held_keys: Map<u64, LoadedKeys>,
}

/// The result of a request, kept so that a retry gets the same response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestRecord {
    /// `state.now` when it was applied.
    pub at: Millis,
    pub result: Result<crate::Reply, crate::Rejection>,
}

impl State {
    /// Returns the identity, version and clocks of the hub cluster.
    #[must_use]
    pub const fn meta(&self) -> &Meta {
        &self.meta
    }

    /// Returns the newest state hashes that the hubs have published.
    #[must_use]
    pub fn hashes(&self) -> &Hashes {
        &self.hashes
    }

    #[must_use]
    pub fn object(&self, key: &ObjectKey) -> Option<&Arc<ObjectRecord>> {
        self.objects.get(key)
    }

    /// Returns the state's own copy of an object's key.
    #[must_use]
    pub fn object_key(&self, key: &ObjectKey) -> Option<&ObjectKey> {
        self.objects.get_key_value(key).map(|(key, _)| key)
    }

    /// Returns the objects of a kind, sorted by namespace and name. `namespace` limits them to one namespace.
    pub fn objects<'a>(
        &'a self,
        kind: Kind,
        namespace: Option<&'a str>,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a Arc<ObjectRecord>)> + 'a {
        let from = ObjectKey::new(kind, namespace.unwrap_or_default(), "");
        let same = move |key: &ObjectKey| key.kind == kind && namespace.is_none_or(|name| key.name.namespace == name);
        self.objects.range(from..).take_while(move |(key, _)| same(key))
    }

    /// Returns the objects of a kind that follow `after` in the order of [`Self::objects`].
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

    /// Returns all objects, sorted by kind, namespace and name.
    pub fn all_objects(&self) -> impl Iterator<Item = (&ObjectKey, &Arc<ObjectRecord>)> {
        self.objects.iter()
    }

    /// Returns the record of the cluster with this UID.
    #[must_use]
    pub fn cluster(&self, uid: &str) -> Option<&Arc<ClusterRecord>> {
        self.clusters.get(uid)
    }

    /// Returns all clusters with their UIDs.
    pub fn clusters(&self) -> impl Iterator<Item = (&String, &Arc<ClusterRecord>)> {
        self.clusters.iter()
    }

    #[must_use]
    pub fn assignment(&self, application: &NamespacedName) -> Option<&Arc<AssignmentRecord>> {
        self.assignments.get(application)
    }

    /// Returns the assignments whose resources a cluster is still deleting, as they were when the deletion started.
    pub fn endings_of<'a>(
        &'a self,
        cluster: &'a str,
    ) -> impl Iterator<Item = (&'a NamespacedName, &'a AssignmentRecord)> + 'a {
        let from = (cluster.to_owned(), NamespacedName::new("", ""));
        let endings = self.endings.range(from..).take_while(move |((of, _), _)| of == cluster);
        endings.map(|((_, name), record)| (name, &**record))
    }

    /// Returns the assignment that an agent has for an Application. For an app-of-apps Application, that is only the
    /// agent's share.
    #[must_use]
    pub fn on_agent(&self, application: &NamespacedName) -> Option<&AssignmentRecord> {
        self.agent_share(application, self.assignment(application)?)
    }

    /// Like [`Self::on_agent`], for a caller that has the `whole` assignment already.
    pub(crate) fn agent_share<'a>(
        &'a self,
        application: &NamespacedName,
        whole: &'a AssignmentRecord,
    ) -> Option<&'a AssignmentRecord> {
        if whole.cluster == app_of_apps::CLUSTER { self.parent(application)?.part.as_ref() } else { Some(whole) }
    }

    /// Returns all assignments. An app-of-apps Application that also deploys through an agent appears twice: once as a
    /// whole and once with the agent's share.
    pub fn assignments(&self) -> impl Iterator<Item = (&NamespacedName, &AssignmentRecord)> {
        let parts = self.parents.iter().filter_map(|(name, record)| Some((name, record.part.as_ref()?)));
        self.assignments.iter().map(|(name, record)| (name, &**record)).chain(parts)
    }

    /// Returns the newest commit that was rendered for an Application, if it did not produce a new target.
    #[must_use]
    pub fn tried(&self, application: &NamespacedName) -> Option<&TriedRecord> {
        self.tried.get(application).map(|record| &**record)
    }

    /// Returns the time of last contact for the cluster with this UID, if its heartbeat timeout has expired.
    #[must_use]
    pub fn silent(&self, cluster: &str) -> Option<&DisconnectionRecord> {
        self.silent.get(cluster).map(|record| &**record)
    }

    /// Returns the record of an app-of-apps Application, which the hub syncs itself.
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

    /// Returns the audit records after `number`, oldest first.
    pub fn decisions_after(&self, number: u64) -> impl DoubleEndedIterator<Item = &Link> {
        self.audit.range((Bound::Excluded(number), Bound::Unbounded)).map(|(_, link)| &**link)
    }

    /// Returns the join token with this hash.
    #[must_use]
    pub fn token(&self, hash: &Digest) -> Option<&Arc<TokenRecord>> {
        self.tokens.get(hash)
    }

    /// Returns how many Applications the ApplicationSet with this UID deleted or moved without approval in the last 24
    /// hours.
    #[must_use]
    pub fn withdrawn_by(&self, set: &str) -> u64 {
        self.sets.get(set).map_or(0, |record| record.spent(self.meta.now))
    }

    /// Returns the record of an Application that its ApplicationSet deleted in the last 24 hours.
    #[must_use]
    pub fn withdrawn(&self, application: &NamespacedName) -> Option<&Arc<WithdrawnRecord>> {
        self.withdrawn.get(application)
    }

    /// Returns whether the undelete period of any Application is running.
    #[must_use]
    pub fn has_undelete_periods(&self) -> bool {
        self.withdrawn.values().any(|record| record.held_until.is_some())
    }

    /// Returns the Applications that the ApplicationSet with this UID deleted in the last 24 hours.
    pub fn withdrawals<'a>(
        &'a self,
        set: &'a str,
    ) -> impl Iterator<Item = (&'a NamespacedName, &'a Arc<WithdrawnRecord>)> + 'a {
        self.withdrawn.iter().filter(move |(_, record)| record.set == set)
    }

    /// Returns the digests of all bundles that garbage collection must keep. A digest may appear more than once.
    pub fn bundles(&self) -> impl Iterator<Item = Digest> + '_ {
        let current = self.assignments().flat_map(|(_, record)| record.bundles());
        // Restoring a deleted Application needs its bundles.
        let withdrawn = self.withdrawn.iter().filter_map(|(_, record)| record.assignment.as_ref());
        let withdrawn = withdrawn.flat_map(|record| record.bundles());
        let ending = self.endings.iter().flat_map(|(_, record)| record.bundles());
        let staged = self.staged.iter().flat_map(|(_, changes)| changes.iter());
        let staged = staged.filter_map(|planned| planned.change.target.as_ref());
        let frozen = self.legacy.gates.iter().flat_map(|(_, gates)| gates.frozen.iter().copied());
        // Later targets are compared with the failed bundle.
        let failed = self.quarantined.iter().filter_map(|(_, held)| held.repeats.as_ref());
        let named = current.chain(withdrawn).chain(ending).chain(staged).chain(failed);
        named.map(|bundle| bundle.digest).chain(frozen).chain(self.gated_rollouts.bundles()).chain(self.holds.bundles())
    }

    /// Returns the assignments of Applications that are being deleted, or whose deletion can still be undone.
    pub fn deleted_assignments(&self) -> impl Iterator<Item = (&NamespacedName, &AssignmentRecord)> {
        let withdrawn = self.withdrawn.iter().filter_map(|(name, record)| Some((name, record.assignment.as_deref()?)));
        withdrawn.chain(self.endings.iter().map(|((_, name), record)| (name, &**record)))
    }

    /// Returns the digests of the per-resource details that the current status reports refer to, and of
    /// the snapshots of air-gapped sites.
    pub fn details(&self) -> impl Iterator<Item = Digest> + '_ {
        let snapshots = self.site_deliveries.values().filter_map(|record| record.snapshot);
        self.assignments().filter_map(|(_, record)| record.receipt.as_ref()?.detail).chain(snapshots)
    }
}

/// Returns whether a status report verifies an assignment: the current ordinal and bundle are applied and Healthy.
///
/// The Application may be OutOfSync, because resources that were removed from Git remain unless they are pruned. Older
/// state versions require Synced.
#[must_use]
pub fn is_proven(version: u32, record: &AssignmentRecord, receipt: &AssignmentReceipt) -> bool {
    use windlass_model::status::{HealthStatus, SyncStatus};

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

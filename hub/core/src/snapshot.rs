//! Converts the state to and from a sequence of encoded records, for snapshots and for the state hash.
//!
//! From state version 9, records have named fields. Earlier ones are positional, so variants are only appended to the
//! record enum. The caller adds framing and checksums and does the disk I/O.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_ledger::Named;
use windlass_model::{
    audit::Link,
    ids::{Digest, NamespacedName, RequestId},
};
use windlass_protocol::codec::{self, Layout};

use crate::{
    air_gap::AirGapRecord,
    app_of_apps::ParentRecord,
    command::PlannedChange,
    fleet_tokens::FleetRecord,
    legacy::{CheckedRecord, GatesRecord},
    notifications::NotificationWrite,
    rollouts::{Observation, PendingTransition, ScopeId, TransitionPart},
    state::{
        AssignmentRecord, ClusterRecord, DisconnectionRecord, GroupKey, Hashes, HubRecord, HubTokenRecord, LoadedKeys,
        Meta, ObjectKey, ObjectRecord, Owner, PhaseCounts, PlanRecord, QuarantineRecord, RenderingRecord,
        ReplacedRecord, RequestRecord, RolloutRecord, SetRecord, State, SyncCounts, TokenRecord, TriedRecord,
        TrustRecord, WithdrawnRecord, announcements::Announcement, deletions::DeletionRecord,
    },
};

/// The maximum encoded size of a record. It fits a Rollout with [`crate::apply::ROLLOUT_MEMBERS_MAX`] members that all
/// have the longest possible names.
pub const RECORD_BYTES_MAX: usize = 32 * 1024 * 1024;

/// One record of a snapshot. This enum is stored, so only append variants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Record {
    Meta(Meta),
    Object(ObjectKey, Arc<ObjectRecord>),
    Cluster(String, ClusterRecord),
    Token(Digest, TokenRecord),
    Assignment(NamespacedName, Arc<AssignmentRecord>),
    Rollout(NamespacedName, RolloutRecord),
    Request(RequestId, RequestRecord),
    /// The final record, which carries the record count so that truncation is detected.
    End {
        records: u64,
    },
    Hub(u64, HubRecord),
    HubToken(Digest, HubTokenRecord),
    Trust(TrustRecord),
    Hashes(Hashes),
    Unproven(String),
    Set(String, SetRecord),
    Withdrawn(NamespacedName, Box<WithdrawnRecord>),
    Parent(NamespacedName, Box<ParentRecord>),
    Plan(String, PlanRecord),
    Staged((String, u32), Vec<PlannedChange>),
    Tried(NamespacedName, TriedRecord),
    Replaced(NamespacedName, ReplacedRecord),
    Silent(String, DisconnectionRecord),
    Quarantined((ObjectKey, Digest), QuarantineRecord),
    Ending((String, NamespacedName), Arc<AssignmentRecord>),
    Clock(u64, Millis),
    Gates(NamespacedName, Box<GatesRecord>),
    Candidate(NamespacedName, Owner),
    GroupKey(GroupKey),
    LoadedKeys(u64, LoadedKeys),
    Checked((NamespacedName, NamespacedName), CheckedRecord),
    Audit(Link),
    Rendering(NamespacedName, RenderingRecord),
    VersionEnd(u32, Millis),
    Ledger(ScopeId, windlass_ledger::Record),
    Observation(NamespacedName, Observation),
    PendingTransition(ScopeId, PendingTransition),
    TransitionPart((ScopeId, u32), TransitionPart),
    Notification(Box<NotificationWrite>),
    SyncCounts(NamespacedName, SyncCounts),
    SyncTotal(PhaseCounts),
    Fleet(Box<FleetRecord>),
    AirGap(String, Box<AirGapRecord>),
    ControlNamespace(String),
    PluginRuns(NamespacedName, crate::state::PluginRuns),
    Dependencies(String, crate::dependencies::ClusterDependencies),
    Deletion(String, Named<DeletionRecord>),
    Spec(NamespacedName, Named<crate::state::SpecRecord>),
    Freeze(Box<crate::state::freeze::FreezeRecord>),
    Hold(Box<Named<crate::state::holds::HoldRecord>>),
    SiteDelivery(String, Box<Named<crate::air_gap::SiteDelivery>>),
    Unannounced(Box<Named<Announcement>>),
    PluginRunsWithRemotes(NamespacedName, crate::state::PluginRuns, Vec<Option<Digest>>),
}

/// An error in encoding or decoding a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// A record cannot be encoded or decoded.
    #[error("record {index} of the snapshot cannot be read: {message}")]
    Record {
        /// The zero-based index of the record.
        index: u64,
        message: String,
    },
    /// The final record is missing, or its count differs from the number of records read.
    #[error("the snapshot is incomplete: read {read} records, but its end marker specifies {announced}")]
    Incomplete {
        read: u64,
        /// The count in the final record, or zero if that record is missing.
        announced: u64,
    },
    /// The snapshot was written by a newer Windlass version.
    #[error(
        "the snapshot has data format (state version) {found}, but this Windlass version supports at most \
             {known}: upgrade this hub"
    )]
    TooNew { found: u32, known: u32 },
    /// The snapshot's state version is older than this build supports.
    #[error("the snapshot has data format (state version) {0}, but this Windlass version requires at least {min}", min = crate::STATE_VERSION_MIN)]
    TooOld(u32),
}

/// Encodes the state and passes each record to `write`, in a deterministic order.
///
/// # Errors
/// Returns any error from `write`, or [`SnapshotError::Record`] if a record cannot be encoded.
pub fn write<E: From<SnapshotError>>(state: &State, write: impl FnMut(Vec<u8>) -> Result<(), E>) -> Result<(), E> {
    write_releasing(state.clone(), write)
}

/// Like [`write()`], but releases each object and assignment once it is written. A busy hub replaces many of them
/// meanwhile, and would otherwise keep both revisions until the end.
pub fn write_releasing<E: From<SnapshotError>>(
    mut state: State,
    mut write: impl FnMut(Vec<u8>) -> Result<(), E>,
) -> Result<(), E> {
    let (objects, assignments) = (std::mem::take(&mut state.objects), std::mem::take(&mut state.assignments));
    let state = &state;
    let encode = |layout: Layout, record: &Record, index: u64| {
        let encoded = layout.encode(record, RECORD_BYTES_MAX);
        encoded.map_err(|error| E::from(SnapshotError::Record { index, message: error.to_string() }))
    };
    let (layout, mut records) = (state.layout(), 0_u64);
    if layout == Layout::Named {
        // Every release can read this copy, and so reports the state version instead of damaged data.
        write(encode(Layout::Positional, &Record::Meta(state.meta.clone()), records)?)?;
        records += 1;
    }
    let mut put = |record: &Record| -> Result<(), E> {
        let encoded = encode(layout, record, records)?;
        records += 1;
        write(encoded)
    };
    put(&Record::Meta(state.meta.clone()))?;
    objects.try_consume(|key, record| put(&Record::Object(key.clone(), Arc::clone(record))))?;
    for (uid, record) in &state.clusters {
        put(&Record::Cluster(uid.clone(), (**record).clone()))?;
    }
    for (hash, record) in &state.tokens {
        put(&Record::Token(*hash, (**record).clone()))?;
    }
    assignments.try_consume(|name, record| put(&Record::Assignment(name.clone(), Arc::clone(record))))?;
    for (name, record) in &state.rollouts {
        put(&Record::Rollout(name.clone(), (**record).clone()))?;
    }
    for (request, record) in &state.requests {
        put(&Record::Request(*request, (**record).clone()))?;
    }
    for (node, record) in &state.hubs {
        put(&Record::Hub(*node, (**record).clone()))?;
    }
    for (hash, record) in &state.hub_tokens {
        put(&Record::HubToken(*hash, (**record).clone()))?;
    }
    if state.trust.version > 0 {
        put(&Record::Trust((*state.trust).clone()))?;
    }
    if state.hashes.applied > 0 {
        put(&Record::Hashes((*state.hashes).clone()))?;
    }
    for (uid, _) in &state.unproven {
        put(&Record::Unproven(uid.clone()))?;
    }
    for (uid, record) in &state.sets {
        put(&Record::Set(uid.clone(), (**record).clone()))?;
    }
    for (name, record) in &state.withdrawn {
        put(&Record::Withdrawn(name.clone(), Box::new((**record).clone())))?;
    }
    for (name, record) in &state.parents {
        put(&Record::Parent(name.clone(), Box::new((**record).clone())))?;
    }
    for (uid, record) in &state.plans {
        put(&Record::Plan(uid.clone(), (**record).clone()))?;
    }
    for (part, changes) in &state.staged {
        put(&Record::Staged(part.clone(), (**changes).clone()))?;
    }
    put_remaining_records(state, &mut put)?;
    put_rollout_records(state, &mut put)?;
    state.notifications.records().try_for_each(|write| put(&Record::Notification(Box::new(write))))?;
    state.fleet.records().try_for_each(|record| put(&Record::Fleet(Box::new(record))))?;
    state.deletions().try_for_each(|(uid, it)| put(&Record::Deletion(uid.clone(), Named(it.clone()))))?;
    state.freezes.records().try_for_each(|record| put(&Record::Freeze(Box::new(record))))?;
    state.holds.records().try_for_each(|record| put(&Record::Hold(Box::new(Named(record)))))?;
    write(encode(layout, &Record::End { records }, records)?)
}

/// Writes the remaining records: per-Application rollout state, clocks, the audit log, keys and sync counts.
fn put_remaining_records<E>(state: &State, put: &mut impl FnMut(&Record) -> Result<(), E>) -> Result<(), E> {
    for (name, record) in &state.tried {
        put(&Record::Tried(name.clone(), (**record).clone()))?;
    }
    for (name, record) in &state.replaced {
        put(&Record::Replaced(name.clone(), (**record).clone()))?;
    }
    for (uid, record) in &state.silent {
        put(&Record::Silent(uid.clone(), **record))?;
    }
    for (candidate, record) in &state.quarantined {
        put(&Record::Quarantined(candidate.clone(), (**record).clone()))?;
    }
    for (name, record) in &state.renderings {
        put(&Record::Rendering(name.clone(), (**record).clone()))?;
    }
    for (name, record) in &state.plugin_runs {
        put(&plugin_record(name.clone(), (**record).clone()))?;
    }
    for (name, record) in &state.specs {
        put(&Record::Spec(name.clone(), Named((**record).clone())))?;
    }
    for (version, end) in &state.version_ends {
        put(&Record::VersionEnd(*version, **end))?;
    }
    for (node, ahead) in &state.clocks {
        put(&Record::Clock(*node, **ahead))?;
    }
    for (key, record) in &state.endings {
        put(&Record::Ending(key.clone(), Arc::clone(record)))?;
    }
    for (name, record) in &state.legacy.gates {
        put(&Record::Gates(name.clone(), Box::new((**record).clone())))?;
    }
    for (name, owner) in &state.legacy.candidates {
        put(&Record::Candidate(name.clone(), (**owner).clone()))?;
    }
    for (member, record) in &state.legacy.checked {
        put(&Record::Checked(member.clone(), (**record).clone()))?;
    }
    for (_, link) in &state.audit {
        put(&Record::Audit((**link).clone()))?;
    }
    if let Some(name) = &state.control_namespace {
        put(&Record::ControlNamespace(name.to_string()))?;
    }
    if let Some(record) = &state.group_key {
        put(&Record::GroupKey((**record).clone()))?;
    }
    for (node, record) in &state.held_keys {
        put(&Record::LoadedKeys(*node, (**record).clone()))?;
    }
    for (name, counts) in &state.sync_counters.applications {
        put(&Record::SyncCounts(name.clone(), (**counts).clone()))?;
    }
    for (uid, record) in &state.air_gaps {
        put(&Record::AirGap(uid.clone(), Box::new((**record).clone())))?;
    }
    for (uid, record) in &state.site_deliveries {
        put(&Record::SiteDelivery(uid.clone(), Box::new(Named((**record).clone()))))?;
    }
    for (group, revision) in &state.unannounced {
        put(&Record::Unannounced(Box::new(Named(Announcement { group: group.clone(), revision: **revision }))))?;
    }
    if state.sync_counters.total != PhaseCounts::default() {
        put(&Record::SyncTotal(state.sync_counters.total))?;
    }
    Ok(())
}

fn plugin_record(name: NamespacedName, record: crate::state::PluginRuns) -> Record {
    let remotes: Vec<Option<Digest>> = record.runs.iter().map(|run| run.remotes).collect();
    if remotes.iter().any(Option::is_some) {
        Record::PluginRunsWithRemotes(name, record, remotes)
    } else {
        Record::PluginRuns(name, record)
    }
}

/// Writes the records of gated rollouts and of dependencies.
fn put_rollout_records<E>(state: &State, put: &mut impl FnMut(&Record) -> Result<(), E>) -> Result<(), E> {
    let rollouts = &state.gated_rollouts;
    for (scope, record) in rollouts.ledger.records() {
        put(&Record::Ledger(scope.clone(), record))?;
    }
    for (name, record) in &rollouts.observations {
        put(&Record::Observation(name.clone(), (**record).clone()))?;
    }
    for (scope, record) in &rollouts.pending {
        put(&Record::PendingTransition(scope.clone(), (**record).clone()))?;
    }
    for (key, part) in &rollouts.parts {
        put(&Record::TransitionPart(key.clone(), (**part).clone()))?;
    }
    for (cluster, records) in &state.dependencies {
        put(&Record::Dependencies(cluster.clone(), (**records).clone()))?;
    }
    Ok(())
}

/// Rebuilds a state from the records of a snapshot.
///
/// # Errors
/// Returns [`SnapshotError`] if a record is invalid, the final record is missing or the state version is unsupported.
pub fn read<'a>(records: impl IntoIterator<Item = &'a [u8]>) -> Result<State, SnapshotError> {
    let mut reader = Reader::default();
    for record in records {
        reader.record(record)?;
    }
    reader.finish()
}

/// A builder that reconstructs a state from snapshot records, one record at a time.
#[derive(Debug, Default)]
pub struct Reader {
    state: State,
    read: u64,
    announced: Option<u64>,
}

impl Reader {
    /// Decodes the next record and adds it to the state.
    ///
    /// # Errors
    /// Returns [`SnapshotError`] if the record is invalid or the state version is unsupported.
    #[expect(clippy::too_many_lines, reason = "a table with one entry for each type of record")]
    pub fn record(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        let bad = |message: String| SnapshotError::Record { index: self.read, message };
        if self.announced.is_some() {
            return Err(bad("the snapshot has unexpected data after its end marker".to_owned()));
        }
        let record = codec::decode_payload::<Record>(bytes).map_err(|error| bad(error.to_string()))?;
        let state = &mut self.state;
        match record {
            Record::Meta(Meta { version: found, .. }) if found > crate::STATE_VERSION => {
                return Err(SnapshotError::TooNew { found, known: crate::STATE_VERSION });
            }
            Record::Meta(meta) if meta.version < crate::STATE_VERSION_MIN => {
                return Err(SnapshotError::TooOld(meta.version));
            }
            Record::Meta(meta) => state.meta = meta,
            Record::Object(key, record) => state.load_object(key, record),
            Record::Cluster(uid, record) => state.insert_cluster(uid, record),
            Record::Token(hash, record) => state.insert_token(hash, record),
            Record::Assignment(name, record) => state.insert_assignment(name, Arc::unwrap_or_clone(record)),
            Record::Rollout(name, record) => state.insert_rollout(name, record),
            Record::Request(request, record) => load_request(state, request, record),
            Record::Hub(node, record) => state.hubs.insert_mut(node, Arc::new(record)),
            Record::HubToken(hash, record) => state.hub_tokens.insert_mut(hash, Arc::new(record)),
            Record::Trust(record) => state.trust = Arc::new(record),
            Record::Hashes(record) => state.hashes = Arc::new(record),
            Record::Unproven(uid) => state.unproven.insert_mut(uid, Arc::new(())),
            Record::Unannounced(it) => state.unannounced.insert_mut(it.0.group, Arc::new(it.0.revision)),
            Record::Set(uid, record) => state.sets.insert_mut(uid, Arc::new(record)),
            Record::Withdrawn(name, record) => state.withdrawn.insert_mut(name, Arc::new(*record)),
            Record::Parent(name, record) => state.parents.insert_mut(name, Arc::new(*record)),
            Record::Plan(uid, record) => state.plans.insert_mut(uid, Arc::new(record)),
            Record::Staged(part, changes) => state.staged.insert_mut(part, Arc::new(changes)),
            Record::Tried(name, record) => state.tried.insert_mut(name, Arc::new(record)),
            Record::PluginRuns(name, record) => state.plugin_runs.insert_mut(name, Arc::new(record)),
            Record::PluginRunsWithRemotes(name, record, remotes) => {
                state.plugin_runs.insert_mut(name, Arc::new(record.with_remotes(remotes)));
            }
            Record::Dependencies(cluster, records) => state.dependencies.insert_mut(cluster, Arc::new(records)),
            Record::Spec(name, record) => state.specs.insert_mut(name, Arc::new(record.0)),
            Record::Rendering(name, record) => state.renderings.insert_mut(name, Arc::new(record)),
            Record::VersionEnd(version, end) => state.version_ends.insert_mut(version, Arc::new(end)),
            Record::Replaced(name, record) => state.replaced.insert_mut(name, Arc::new(record)),
            Record::Silent(uid, record) => state.silent.insert_mut(uid, Arc::new(record)),
            Record::Quarantined(candidate, record) => state.quarantined.insert_mut(candidate, Arc::new(record)),
            Record::Clock(node, ahead) => state.clocks.insert_mut(node, Arc::new(ahead)),
            Record::GroupKey(record) => state.group_key = Some(Arc::new(record)),
            Record::LoadedKeys(node, record) => state.held_keys.insert_mut(node, Arc::new(record)),
            Record::Ending(key, record) => state.endings.insert_mut(key, record),
            Record::Gates(name, record) => state.legacy.gates.insert_mut(name, Arc::new(*record)),
            Record::Audit(link) => state.audit.insert_mut(link.number, Arc::new(link)),
            Record::Checked(member, record) => state.legacy.checked.insert_mut(member, Arc::new(record)),
            Record::Candidate(name, owner) => state.legacy.candidates.insert_mut(name, Arc::new(owner)),
            Record::Ledger(scope, record) => state.gated_rollouts.ledger.load(&scope, record),
            Record::Observation(name, it) => state.gated_rollouts.observations.insert_mut(name, Arc::new(it)),
            Record::PendingTransition(scope, it) => state.gated_rollouts.pending.insert_mut(scope, Arc::new(it)),
            Record::TransitionPart(key, part) => state.gated_rollouts.parts.insert_mut(key, Arc::new(part)),
            Record::Notification(write) => state.notifications.write(*write),
            Record::SyncCounts(name, it) => state.sync_counters.applications.insert_mut(name, Arc::new(it)),
            Record::SyncTotal(total) => state.sync_counters.total = total,
            Record::Fleet(record) => state.fleet.load(*record),
            Record::AirGap(uid, record) => state.air_gaps.insert_mut(uid, Arc::new(*record)),
            Record::SiteDelivery(uid, record) => state.site_deliveries.insert_mut(uid, Arc::new(record.0)),
            Record::ControlNamespace(name) => state.control_namespace = Some(name.into()),
            Record::Deletion(uid, Named(record)) => state.deletions.insert_mut(uid, Arc::new(record)),
            Record::Freeze(record) => state.freezes.load(*record),
            Record::Hold(record) => state.holds.load(record.0),
            Record::End { records } => {
                self.announced = Some(records);
                return Ok(());
            }
        }
        self.read += 1;
        Ok(())
    }

    /// Returns the state after all records have been added.
    ///
    /// # Errors
    /// Returns [`SnapshotError::Incomplete`] if the final record is missing or its count is wrong.
    pub fn finish(self) -> Result<State, SnapshotError> {
        let (read, announced) = (self.read, self.announced.unwrap_or_default());
        if self.announced != Some(read) {
            return Err(SnapshotError::Incomplete { read, announced });
        }
        Ok(self.state)
    }
}

fn load_request(state: &mut State, request: RequestId, record: RequestRecord) {
    state.requests_by_time.insert_mut((record.at, request), Arc::new(()));
    state.requests.insert_mut(request, Arc::new(record));
}

/// Returns the digests of the bundles that one snapshot record refers to.
///
/// # Errors
/// Returns [`SnapshotError::Record`] if the record cannot be decoded.
pub fn bundles_in(record: &[u8]) -> Result<Vec<Digest>, SnapshotError> {
    let decoded = codec::decode_payload::<Record>(record);
    match decoded.map_err(|error| SnapshotError::Record { index: 0, message: error.to_string() })? {
        Record::Assignment(_, record) | Record::Ending(_, record) => {
            Ok(record.bundles().map(|bundle| bundle.digest).collect())
        }
        Record::Withdrawn(_, record) => {
            let assignment = record.assignment.iter();
            Ok(assignment.flat_map(|it| it.bundles().map(|bundle| bundle.digest)).collect())
        }
        Record::Parent(_, record) => {
            Ok(record.part.iter().flat_map(AssignmentRecord::bundles).map(|bundle| bundle.digest).collect())
        }
        Record::Hold(record) => Ok(record.0.bundles()),
        Record::Gates(_, record) => Ok(record.frozen.to_vec()),
        Record::Quarantined(_, record) => Ok(record.repeats.map(|failed| failed.digest).into_iter().collect()),
        Record::Staged(_, changes) => {
            Ok(changes.iter().filter_map(|planned| Some(planned.change.target.as_ref()?.digest)).collect())
        }
        Record::Ledger(_, windlass_ledger::Record::Write(write)) => Ok(crate::rollouts::needed_bundles(&write)),
        Record::TransitionPart(_, part) => Ok(part.bundles().collect()),
        Record::Ledger(..)
        | Record::Observation(..)
        | Record::PendingTransition(..)
        | Record::Notification(_)
        | Record::Meta(_)
        | Record::ControlNamespace(_)
        | Record::Object(..)
        | Record::Cluster(..)
        | Record::Token(..)
        | Record::Rollout(..)
        | Record::Request(..)
        | Record::End { .. }
        | Record::Hub(..)
        | Record::HubToken(..)
        | Record::Trust(_)
        | Record::Hashes(_)
        | Record::Unproven(_)
        | Record::Unannounced(_)
        | Record::Set(..)
        | Record::Plan(..)
        | Record::Tried(..)
        | Record::Rendering(..)
        | Record::PluginRuns(..)
        | Record::PluginRunsWithRemotes(..)
        | Record::Spec(..)
        | Record::VersionEnd(..)
        | Record::Replaced(..)
        | Record::Silent(..)
        | Record::Clock(..)
        | Record::Candidate(..)
        | Record::Checked(..)
        | Record::Audit(_)
        | Record::SyncCounts(..)
        | Record::SyncTotal(_)
        | Record::Fleet(_)
        | Record::AirGap(..)
        | Record::SiteDelivery(..)
        | Record::GroupKey(_)
        | Record::Dependencies(..)
        | Record::Deletion(..)
        | Record::Freeze(_)
        | Record::LoadedKeys(..) => Ok(Vec::new()),
    }
}

/// Returns the hash of the state. It is equal on all replicas that have applied the same log entries.
#[must_use]
pub fn hash(state: &State) -> Digest {
    hash_releasing(state.clone())
}

/// Like [`hash`], but releases the records as [`write_releasing`] does.
#[must_use]
pub fn hash_releasing(state: State) -> Digest {
    let mut whole = blake3::Hasher::new();
    let result = write_releasing::<SnapshotError>(state, |record| {
        whole.update(&(record.len() as u64).to_le_bytes());
        whole.update(&record);
        Ok(())
    });
    // A state that cannot be encoded must not get the hash of a valid state.
    if result.is_err() {
        return Digest([0; 32]);
    }
    Digest(*whole.finalize().as_bytes())
}

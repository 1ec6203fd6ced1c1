//! The parts of the replicated state that belong to gated rollouts. They are stored by position, so never add fields.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_ledger::{Input, Ledger, QuarantineScope, Record, ScopeId, Write};
use windlass_model::{
    audit::Decision,
    ids::{Digest, NamespacedName, Ordinal},
};
use windlass_protocol::{checks::CheckResult, message::ReleaseHealth};

use crate::state::{LargeMap, Map};

/// The good bundle of a hold that blocks only its own version, because the hubs may no longer have the failed bundle to
/// compare others with. Only the migration from state version 6 creates such holds.
pub const NOT_COMPARED: Digest = Digest([0; 32]);

/// The inputs below this value stand for the unknown inputs of a migrated rollout. Real inputs are 64-bit hashes.
pub const MIGRATED_INPUTS_END: Input = Input(1 << 20);

#[derive(Clone, Debug, Default)]
pub(crate) struct RolloutState {
    pub(crate) ledger: Ledger,
    pub(crate) observations: LargeMap<NamespacedName, Observation>,
    /// The transitions that are too large for one log entry, and are being staged or stored.
    pub(crate) pending: Map<ScopeId, PendingTransition>,
    pub(crate) parts: Map<(ScopeId, u32), TransitionPart>,
}

/// The facts that an agent has reported about one release, in addition to its latest status report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observation {
    pub ordinal: Ordinal,
    /// The health without resources that were already unhealthy, if there are any.
    pub release: Option<ReleaseHealth>,
    /// `state.now` at the last report that showed a health problem. The leader may not see every report.
    pub interrupted_at: Millis,
    /// The latest results of each check with their times, oldest first.
    pub results: BTreeMap<String, Vec<(Millis, CheckResult)>>,
}

/// The progress of a transition that is stored in parts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingTransition {
    /// A random name, which keeps the parts of two leaders apart.
    pub attempt: String,
    pub parts: u32,
    /// The next part to store, or `None` while parts are still being staged.
    pub next: Option<u32>,
}

/// The share of a transition that fits into one log entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransitionPart {
    pub writes: Vec<Write>,
    pub objects: Vec<RolloutObject>,
    pub audit: Vec<Decision>,
}

/// The new content of a Rollout object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutObject {
    pub name: NamespacedName,
    /// The UID and the value of the projects label, if the object is new. An object that a user has deleted is not
    /// created again.
    pub new: Option<(String, String)>,
    /// The `spec` as JSON, if it has changed.
    pub spec: Option<String>,
    /// The `status` as JSON.
    pub status: String,
}

impl RolloutState {
    /// Returns the bundles that garbage collection must keep.
    pub(crate) fn bundles(&self) -> impl Iterator<Item = Digest> + '_ {
        let stored = self.ledger.records().flat_map(|(_, record)| match record {
            Record::Write(write) => needed_bundles(&write),
            Record::Scope { .. } => Vec::new(),
        });
        stored.chain(self.parts.values().flat_map(|part| part.bundles()))
    }
}

impl TransitionPart {
    pub(crate) fn bundles(&self) -> impl Iterator<Item = Digest> + '_ {
        self.writes.iter().flat_map(needed_bundles)
    }
}

/// Returns the bundles that the hubs must keep for a record.
pub(crate) fn needed_bundles(write: &Write) -> Vec<Digest> {
    let is_uncompared =
        |hold| matches!(hold, Some(QuarantineScope::Own { good: Some(good) }) if good.bundle == NOT_COMPARED);
    match write {
        Write::Member(_, _, member) if is_uncompared(member.hold) => Vec::new(),
        _ => write.bundles(),
    }
}

//! Remembers the values from which a stored status was built, so that the same values do not rebuild it.
//!
//! Invariant: if a record has a basis, rebuilding its status from that basis gives the same bytes, at any time. A basis is
//! not replicated, so a hub that has one and a hub that has just loaded a snapshot must store the same result.

use std::{collections::BTreeMap, ops::Range};

use serde_json::{Value, value::RawValue};
use windlass_formats::time::Millis;
use windlass_model::{
    ids::NamespacedName,
    resource::ClusterPhase,
    status::{HealthStatus, SyncStatus},
};

use super::ObjectRecord;
use crate::work::ObjectWork;

/// The maximum nesting of a status that gets a basis. It is far below the limit of the JSON parser.
const DEPTH_MAX: usize = 32;
/// The start of the keys to which the JSON parser gives a meaning of its own.
const RESERVED_KEY_PREFIX: &str = "$serde_json";

/// The values from which a stored status was built.
#[derive(Clone, Debug)]
pub(crate) enum StatusBasis {
    Application(ApplicationBasis),
    /// The box keeps the basis of each Application small.
    Cluster(Box<ClusterBasis>, CounterPositions),
}

/// The values that an Application's status shows, apart from its spec, its conditions and its operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ApplicationBasis {
    pub(crate) version: u32,
    pub(crate) sync: SyncStatus,
    pub(crate) revision: Option<Box<str>>,
    pub(crate) is_failing: bool,
    pub(crate) is_assigned: bool,
    pub(crate) health: HealthStatus,
    pub(crate) message: Box<str>,
}

/// The values that a Cluster's status shows, apart from its facts, its air gap and its [`ClusterCounters`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClusterBasis {
    pub(crate) phase: ClusterPhase,
    pub(crate) has_schedules: bool,
    /// The connection schedule, or the reason why it has no effect.
    pub(crate) schedule: Option<Result<String, String>>,
    pub(crate) assignments: usize,
    pub(crate) silent_since: Option<Millis>,
    pub(crate) hub: Option<u64>,
    pub(crate) orphaned: Vec<NamespacedName>,
}

/// The numbers in a Cluster's status that every commit changes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterCounters {
    pub(crate) acknowledged: u64,
    pub(crate) generation: u64,
}

impl ClusterCounters {
    pub(crate) const ACKNOWLEDGED: &str = "acknowledgedGeneration";
    pub(crate) const GENERATION: &str = "generation";
}

/// The positions of the [`ClusterCounters`] in the JSON of a status.
#[derive(Clone, Debug)]
pub(crate) struct CounterPositions {
    acknowledged: Range<usize>,
    generation: Range<usize>,
}

impl CounterPositions {
    pub(crate) fn of(status: &str) -> Option<Self> {
        ObjectWork::Parse.count();
        let members: BTreeMap<String, &RawValue> = serde_json::from_str(status).ok()?;
        let position = |name: &str| super::position_in(status, members.get(name)?);
        Some(Self {
            acknowledged: position(ClusterCounters::ACKNOWLEDGED)?,
            generation: position(ClusterCounters::GENERATION)?,
        })
    }

    /// Returns the status with other counters, and their positions in it.
    pub(crate) fn replace(&self, status: &str, counters: ClusterCounters) -> Option<(String, Self)> {
        let (acknowledged, generation) = (counters.acknowledged.to_string(), counters.generation.to_string());
        let before = status.get(..self.acknowledged.start)?;
        let between = status.get(self.acknowledged.end..self.generation.start)?;
        let after = status.get(self.generation.end..)?;
        let first = before.len()..before.len() + acknowledged.len();
        let second = first.end + between.len()..first.end + between.len() + generation.len();
        let text = [before, acknowledged.as_str(), between, generation.as_str(), after].concat();
        Some((text, Self { acknowledged: first, generation: second }))
    }
}

impl StatusBasis {
    /// Returns whether a status may have a basis, which requires that parsing its JSON restores the same value.
    pub(crate) fn suits(status: &Value) -> bool {
        survives_parsing(status, DEPTH_MAX)
    }
}

fn survives_parsing(value: &Value, depth: usize) -> bool {
    let Some(depth) = depth.checked_sub(1) else { return false };
    match value {
        Value::Array(items) => items.iter().all(|item| survives_parsing(item, depth)),
        Value::Object(members) => {
            members.iter().all(|(key, member)| !key.starts_with(RESERVED_KEY_PREFIX) && survives_parsing(member, depth))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => true,
    }
}

impl ObjectRecord {
    /// Returns the `status.phase` of a Cluster, if it is known without parsing. Use it only to skip work.
    #[must_use]
    pub fn known_cluster_phase(&self) -> Option<ClusterPhase> {
        match self.status_basis()? {
            StatusBasis::Cluster(basis, _) => Some(basis.phase),
            StatusBasis::Application(_) => None,
        }
    }
}

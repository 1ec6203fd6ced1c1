//! Computes the changes to the dependency records on the leader. `State::apply` only stores them.
//!
//! Until the leader has seen a change, `State::apply` makes the affected Applications wait: a dependant has the problem
//! [`DependencyProblem::Unresolved`](super::graph::DependencyProblem::Unresolved), and a deletion waits for every
//! Application that may depend on it. A result replaces only the record from which it was computed.

use std::{cell::OnceCell, sync::Arc};

use serde::{Deserialize, Serialize};
use windlass_model::ids::{Digest, NamespacedName};
use windlass_protocol::{codec, dependencies::LogPosition};

use super::{
    DependencyRecord,
    parents::ParentWaves,
    refresh::{self, Unassigned},
};
use crate::{
    command::{Command, ENVELOPE_BYTES_MAX, ENVELOPE_OBJECTS_MAX},
    feature::Feature,
    state::State,
};

/// The size of the changes in one command. The rest is left for the envelope.
const BATCH_BYTES_MAX: usize = ENVELOPE_BYTES_MAX / 2;

/// A new dependency record of one Application.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DependencyChange {
    pub(crate) cluster: String,
    pub(crate) application: NamespacedName,
    /// The digest of the record that the leader has read.
    pub(crate) replaces: Option<Digest>,
    /// `None` removes the record.
    pub(crate) record: Option<Arc<DependencyRecord>>,
}

impl DependencyRecord {
    pub(crate) fn digest(&self) -> Digest {
        Digest::of(&codec::to_bytes(self, ENVELOPE_BYTES_MAX).unwrap_or_default())
    }
}

/// Resolves the clusters of one state. The clusters share the searches that read the whole fleet.
#[derive(Debug)]
pub struct DependencyResolver<'a> {
    state: &'a State,
    waves: ParentWaves,
    unassigned: OnceCell<Unassigned<'a>>,
}

impl<'a> DependencyResolver<'a> {
    #[must_use]
    pub fn new(state: &'a State) -> Self {
        Self { state, waves: ParentWaves::default(), unassigned: OnceCell::new() }
    }

    /// Returns the UIDs of the clusters that the leader must resolve.
    pub fn clusters(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let is_enabled = self.state.has(Feature::LeaderDependencies);
        self.state.dependencies.keys().take_while(move |_| is_enabled).map(String::as_str)
    }

    /// Returns the changes that bring the records of a cluster up to date.
    pub fn changes(&self, cluster: &'a str) -> Vec<DependencyChange> {
        let Some(old) = self.state.dependencies.get(cluster) else { return Vec::new() };
        // The next entry can change a target, and then has the next position.
        let now = LogPosition(self.state.meta().applied);
        let unassigned = || self.unassigned.get_or_init(|| refresh::unassigned(self.state));
        let new = refresh::records(self.state, cluster, old, (&self.waves, now), unassigned);
        let names = old.keys().chain(new.keys().filter(|name| !old.contains_key(*name)));
        let change = |name: &NamespacedName| DependencyChange {
            cluster: cluster.to_owned(),
            application: name.clone(),
            replaces: old.get(name).map(|record| record.digest()),
            record: new.get(name).cloned(),
        };
        names.filter(|name| old.get(*name) != new.get(*name)).map(change).collect()
    }

    /// Returns the commands that bring all clusters up to date.
    pub fn all_commands(&self) -> Vec<Command> {
        commands(self.clusters().flat_map(|cluster| self.changes(cluster)))
    }
}

/// Splits changes into commands. Each can be applied without the others.
pub fn commands(changes: impl IntoIterator<Item = DependencyChange>) -> Vec<Command> {
    let mut batches: Vec<(usize, Vec<DependencyChange>)> = Vec::new();
    for change in changes {
        let size = codec::named_len(&change, ENVELOPE_BYTES_MAX).unwrap_or(ENVELOPE_BYTES_MAX);
        match batches.last_mut() {
            Some((bytes, batch)) if *bytes + size <= BATCH_BYTES_MAX && batch.len() < ENVELOPE_OBJECTS_MAX => {
                *bytes += size;
                batch.push(change);
            }
            _ => batches.push((size, vec![change])),
        }
    }
    batches.into_iter().map(|(_, changes)| Command::Dependencies { changes }).collect()
}

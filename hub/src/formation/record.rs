//! The founding record, which the hubs of a StatefulSet share through one Secret. This module does no I/O.
//!
//! Every change is a compare-and-swap on the Secret, so all hubs see one sequence of records.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{Deserialize, Serialize};

/// The maximum number of replaced hub clusters in the record. A volume of an older one is treated as foreign.
const RETIRED_MAX: usize = 16;

/// The hub cluster that a StatefulSet runs, and the Pods that want to join it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct FoundingRecord {
    /// The hub cluster, or `None` before it is founded.
    pub(super) cluster: Option<Roster>,
    /// The IDs of hub clusters that a restore or a recovery has replaced, oldest first.
    pub(super) retired: Vec<String>,
    /// The join requests, by Pod ordinal. Before founding, a request also states that the Pod's volume is empty.
    pub(super) requests: BTreeMap<u32, JoinTicket>,
    /// The name of the Pod whose data an operator has chosen as the hub cluster. It is stored as an annotation.
    #[serde(skip)]
    pub(super) recover_from: Option<String>,
}

/// The ID and the members of a hub cluster, as its leader last published them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Roster {
    pub(super) id: String,
    pub(super) members: BTreeSet<u64>,
    /// The highest node ID that was ever assigned.
    pub(super) last_node: u64,
}

/// One attempt of a Pod to join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct JoinTicket {
    /// The ID that the Pod gives its new store. It distinguishes the new member from earlier members of the same Pod.
    pub(super) store: String,
    pub(super) invitation: Option<Invitation>,
}

/// The leader's response to a join request. `Debug` hides the token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Invitation {
    /// The leader's peer address.
    pub(super) address: String,
    /// A single-use hub token.
    pub(super) token: String,
}

impl fmt::Debug for Invitation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Invitation").field("address", &self.address).finish_non_exhaustive()
    }
}

impl Roster {
    /// Returns whether `node` was removed. Node IDs are never reused, so an outdated roster is never wrong about that.
    pub(super) fn has_removed(&self, node: u64) -> bool {
        node <= self.last_node && !self.members.contains(&node)
    }
}

impl FoundingRecord {
    /// Returns whether the record names the hub cluster `id`.
    pub(super) fn names(&self, id: &str) -> bool {
        self.cluster.as_ref().is_some_and(|roster| roster.id == id)
    }

    /// Makes `id` the hub cluster of the StatefulSet, and retires the previous one.
    pub(super) fn install(&mut self, id: &str) {
        let roster = Roster { id: id.to_owned(), members: BTreeSet::new(), last_node: 0 };
        // Without a previous hub cluster, the operator's request stays: the installed one may still lack a majority.
        if let Some(previous) = self.cluster.replace(roster) {
            self.retired.push(previous.id);
            self.retired.drain(..self.retired.len().saturating_sub(RETIRED_MAX));
            self.recover_from = None;
        }
        self.requests.values_mut().for_each(|ticket| ticket.invitation = None);
    }

    /// Replaces the join request of the Pod `ordinal`.
    pub(super) fn request(&mut self, ordinal: u32, store: &str) {
        self.requests.insert(ordinal, JoinTicket { store: store.to_owned(), invitation: None });
    }

    /// Records the members of a hub cluster that has a majority. Such a hub cluster needs no recovery.
    pub(super) fn publish(&mut self, roster: Roster, replicas: u32) {
        self.cluster = Some(roster);
        self.recover_from = None;
        self.requests.retain(|ordinal, _| *ordinal < replicas);
    }
}

/// Returns the ordinal of the Pod `pod`, or `None` if it is not a Pod of `stateful_set`.
pub(super) fn ordinal_of(stateful_set: &str, pod: &str) -> Option<u32> {
    let digits = pod.strip_prefix(stateful_set)?.strip_prefix('-')?;
    digits.parse().ok().filter(|ordinal: &u32| ordinal.to_string() == digits)
}

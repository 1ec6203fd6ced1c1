//! Tells the members of a hub cluster that a recovered hub cluster has replaced theirs.
//!
//! A recovered hub keeps its node ID, address and issuing key, so its former peers dial and authenticate it as usual.
//! It responds to their handshake with the ID of its new hub cluster. It never dials them, so a recovery that is
//! rehearsed on a copy of a disk does not affect the original hubs.

use std::sync::{PoisonError, RwLock};

use tokio::sync::watch;
use windlass_store::StoreId;

use super::{Peers, hello::Hello};
use crate::NodeId;

/// The hub cluster that has replaced this hub's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Successor {
    pub cluster: StoreId,
    /// The former member from whose data the hub cluster was recovered.
    pub node: NodeId,
}

/// The hub clusters that came before and after this hub's.
#[derive(Debug, Default)]
pub(super) struct Succession {
    predecessors: RwLock<Vec<StoreId>>,
    successor: watch::Sender<Option<Successor>>,
}

impl Succession {
    /// Returns whether `hello` comes from a member of a hub cluster that this one has replaced.
    pub(super) fn is_from_predecessor(&self, hello: &Hello) -> bool {
        let Hello::V1 { cluster, .. } = hello;
        self.predecessors.read().unwrap_or_else(PoisonError::into_inner).contains(&StoreId::from_bytes(*cluster))
    }

    pub(super) fn record_successor(&self, successor: Successor) {
        self.successor.send_replace(Some(successor));
    }
}

impl Peers {
    /// Sets the hub clusters that this one has replaced. Their members are told so when they connect.
    pub fn set_predecessors(&self, clusters: Vec<StoreId>) {
        *self.shared().succession.predecessors.write().unwrap_or_else(PoisonError::into_inner) = clusters;
    }

    /// Returns a receiver that gets a value when a member reports that this hub cluster has been replaced.
    #[must_use]
    pub fn successor(&self) -> watch::Receiver<Option<Successor>> {
        self.shared().succession.successor.subscribe()
    }
}

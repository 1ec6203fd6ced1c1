//! Logs peer connection problems once per change instead of on every attempt.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

use crate::NodeId;

/// Which side opened the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Direction {
    /// This hub opened the connection.
    Out,
    /// The peer opened the connection.
    In,
}

/// Maximum number of logged problems that are remembered. Node IDs come from verified certificates, so only a
/// compromised issuer could reach this limit.
const LOGGED_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct PeerProblemLog {
    told: Mutex<BTreeMap<(Direction, NodeId), String>>,
}

impl PeerProblemLog {
    /// Logs a connection problem with a peer, unless it is the same as the last one logged.
    pub(super) fn report(&self, way: Direction, node: NodeId, reason: &str) {
        let mut told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
        if told.get(&(way, node)).is_some_and(|before| before == reason) {
            return;
        }
        if told.len() >= LOGGED_MAX {
            told.pop_first();
        }
        told.insert((way, node), reason.to_owned());
        drop(told);
        match way {
            Direction::Out => tracing::warn!(peer = node, reason, "cannot connect to another hub"),
            Direction::In => tracing::warn!(peer = node, reason, "rejected a connection from another hub"),
        }
    }

    /// Clears the remembered problem after a successful connection, so that it is logged again if it recurs.
    pub(super) fn clear(&self, way: Direction, node: NodeId) {
        self.told.lock().unwrap_or_else(PoisonError::into_inner).remove(&(way, node));
    }

    /// Returns the last problem that was logged for a peer.
    #[cfg(test)]
    pub(super) fn told(&self, way: Direction, node: NodeId) -> Option<String> {
        self.told.lock().unwrap_or_else(PoisonError::into_inner).get(&(way, node)).cloned()
    }
}

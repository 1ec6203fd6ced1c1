//! Typed reasons why a hub refuses or closes an agent's session.

use serde::{Deserialize, Serialize};
use windlass_model::ids::Incarnation;

/// The reason why a hub refused or closed an agent's session. It determines how the agent reacts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Dismissal {
    /// Another key has enrolled for the cluster.
    Revoked,
    /// The Cluster was deleted from the hub.
    Removed,
    /// The key is valid, but a newer certificate has replaced this one. The agent renews its certificate.
    OutdatedCertificate,
    /// Another process with the same identity was admitted later.
    Superseded {
        /// The incarnation that a later hello must exceed.
        newest: Incarnation,
    },
    /// The response to a standby agent's probe, which confirms that its identity is valid.
    Standby {
        /// The incarnation that a later hello must exceed.
        newest: Incarnation,
        occupancy: Occupancy,
    },
}

/// Whether another agent process currently has the cluster's session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Occupancy {
    /// No hub has a session for the cluster.
    Vacant,
    /// An agent has the session.
    Active,
    /// An agent has the session, but reports that it cannot write to the cluster.
    Blocked,
}

//! The record of a cluster whose heartbeat timeout has expired.

use serde::{Deserialize, Serialize};
use windlass_protocol::time::Millis;

/// A cluster whose agent has been disconnected for so long that its last reports are considered stale.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DisconnectionRecord {
    /// The wall-clock time of the last contact with the agent.
    pub since: Millis,
}

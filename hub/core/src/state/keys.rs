//! Records which operator key encrypts data at rest, and which keys each hub has. Only key IDs are stored, never the
//! keys.

use std::{fmt, sync::Arc};

use serde::{Deserialize, Serialize};
use windlass_formats::added;
use windlass_formats::hex;

use super::State;

/// The ID of an operator key. It reveals nothing about the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyId(pub [u8; 8]);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(&self.0))
    }
}

/// The current operator key of the hub cluster. It is recorded only after the first key rotation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupKey {
    pub id: KeyId,
    /// The encrypted secret from which the names of encrypted blobs and the random values in templates are derived. It
    /// survives key rotation, because new blob names would look like new bundles to every agent.
    pub derived: Vec<u8>,
    /// The number of times that a theft has replaced `derived`.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub renewals: u32,
}

/// The operator keys that one hub has reported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadedKeys {
    /// The keys in the hub's key file, oldest first.
    pub held: Vec<KeyId>,
    /// The key with which all data on the hub's disk is encrypted.
    pub disk: KeyId,
}

impl State {
    /// Returns the current operator key, or `None` if the key has never been rotated.
    #[must_use]
    pub fn group_key(&self) -> Option<&Arc<GroupKey>> {
        self.group_key.as_ref()
    }

    /// Returns the operator keys that a hub has reported.
    #[must_use]
    pub fn held_keys(&self, node: u64) -> Option<&LoadedKeys> {
        self.held_keys.get(&node).map(|record| &**record)
    }

    /// Returns the node IDs of the hubs that have not reported having `key`.
    pub fn without_key(&self, key: KeyId) -> impl Iterator<Item = u64> {
        self.hubs()
            .map(|(node, _)| node)
            .filter(move |node| self.held_keys(*node).is_none_or(|keys| !keys.held.contains(&key)))
    }
}

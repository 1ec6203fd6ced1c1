//! The handshake in which two hubs identify themselves at the start of a connection. This module does no IO.
//!
//! The certificate authenticates the node ID; the handshake adds the cluster ID and the store ID. A node whose disk was
//! wiped must not rejoin under its old node ID, because it has forgotten votes and entries that it acknowledged.

use serde::{Deserialize, Serialize};
use windlass_formats::command;
use windlass_model::version::ProductVersion;
use windlass_store::{Identity, StoreId};

use super::service::PeerMembership;
use crate::NodeId;

/// Oldest and newest version of the hub-to-hub protocol that this binary supports.
const VERSIONS: (u16, u16) = (1, 1);

/// Maximum length of the software name in a handshake. Longer names are truncated.
const SOFTWARE_BYTES: usize = 64;

/// The handshake message with which a hub identifies itself. For wire compatibility, only append variants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Hello {
    V1 { versions: (u16, u16), cluster: [u8; 16], node: NodeId, store: [u8; 16], software: String },
}

/// The listening hub's response to a handshake. For wire compatibility, only append variants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum HelloReply {
    /// The handshake is accepted. Contains the listening hub's identity, which the dialling hub checks in turn.
    Welcome(Hello),
    /// The handshake is rejected, with the reason.
    Refused(String),
    /// The handshake is rejected, because the listening hub's hub cluster has replaced that of the dialling hub.
    Replaced { by: [u8; 16] },
}

/// Information about a peer whose handshake was accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AcceptedPeer {
    pub(super) software: String,
}

impl Hello {
    pub(super) fn new(identity: &Identity, software: &str) -> Self {
        Self::V1 {
            versions: VERSIONS,
            cluster: *identity.cluster.as_bytes(),
            node: identity.node,
            store: *identity.store.as_bytes(),
            software: software.chars().take(SOFTWARE_BYTES).collect(),
        }
    }

    /// Validates the handshake of a peer whose certificate was issued to node `certified`. The error message is logged
    /// by both hubs, so it names nodes by ID.
    pub(super) fn check(
        &self,
        own: &Identity,
        own_software: &str,
        certified: NodeId,
        expected: PeerMembership,
    ) -> Result<AcceptedPeer, String> {
        let Self::V1 { versions: (oldest, newest), cluster, node, store, software } = self;
        let software: String = software.chars().filter(|c| !c.is_control()).take(SOFTWARE_BYTES).collect();
        if *newest < VERSIONS.0 || *oldest > VERSIONS.1 {
            return Err(format!(
                "node {node} ({software}) supports hub-to-hub protocol versions {oldest} to {newest}, but node {} \
                 ({own_software}) supports {} to {}; upgrade the older hub",
                own.node, VERSIONS.0, VERSIONS.1
            ));
        }
        if cluster != own.cluster.as_bytes() {
            return Err(format!(
                "node {node} belongs to hub cluster {}, but node {} belongs to hub cluster {}; check the peer \
                 addresses",
                StoreId::from_bytes(*cluster),
                own.node,
                own.cluster
            ));
        }
        if *node != certified {
            return Err(format!(
                "a hub identifies itself as node {node}, but its certificate was issued to node {certified}; its \
                 data directory or its certificate belongs to another hub"
            ));
        }
        if *node == own.node {
            return Err(format!(
                "two hubs identify themselves as node {node}: a data directory was copied, or a peer address \
                 points to the hub itself; stop one of the two hubs or correct the address"
            ));
        }
        match expected {
            PeerMembership::Known(known) if known.as_bytes() != store => Err(format!(
                "node {node} has the data directory ID {} instead of {known}, so its disk was wiped or replaced; \
                 remove it with `{}` and join it again",
                StoreId::from_bytes(*store),
                command!("windlass hub remove {}", node)
            )),
            PeerMembership::Impostor => Err(format!(
                "the certificate of node {node} was not signed with the CA key that is registered for that node: \
                 another hub, possibly a removed one, is impersonating the node"
            )),
            PeerMembership::Removed => Err(removed(*node)),
            PeerMembership::Known(_) | PeerMembership::Unknown if !is_supported_peer(&software) => Err(format!(
                "node {node} runs {software}, but node {} runs {own_software}, which needs hubs of version {} or \
                 later; stop all hubs, replace all their binaries, and start them again. In Kubernetes, delete all \
                 Pods of the upgraded StatefulSet",
                own.node,
                ProductVersion::OLDEST_PEER
            )),
            PeerMembership::Known(_) | PeerMembership::Unknown => Ok(AcceptedPeer { software }),
        }
    }
}

/// Returns whether a hub that runs `software`, such as `windlass-hub/0.4.0`, can be a member together with this one.
#[must_use]
pub fn is_supported_peer(software: &str) -> bool {
    software.parse::<ProductVersion>().is_ok_and(|version| version >= ProductVersion::OLDEST_PEER)
}

/// Returns the message that is sent to a node that has been removed from the hub cluster.
pub(super) fn removed(node: NodeId) -> String {
    format!(
        "node {node} was removed from this hub cluster; to rejoin, it needs an empty data directory and a new \
         token from `windlass hub token`"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(cluster: u8, node: NodeId, store: u8) -> Identity {
        let id = |byte| StoreId::from_bytes([byte; 16]);
        Identity { cluster: id(cluster), node, store: id(store) }
    }

    fn refusal(their: &Hello, certified: NodeId, expected: PeerMembership) -> String {
        their.check(&identity(1, 1, 1), "windlass-hub/0.5.0", certified, expected).unwrap_err()
    }

    #[test]
    fn a_hub_that_is_too_old_or_names_no_version_is_refused_with_the_next_step() {
        for software in ["windlass-hub/0.3.9", "windlass-hub"] {
            let message = refusal(&Hello::new(&identity(1, 2, 2), software), 2, PeerMembership::Unknown);
            let versions = format!("node 2 runs {software}, but node 1 runs windlass-hub/0.5.0");
            assert!(message.starts_with(&versions) && message.contains("stop all hubs"), "{message}");
        }
    }

    #[test]
    fn every_mismatch_has_a_distinct_message() {
        let known = PeerMembership::Known(StoreId::from_bytes([2; 16]));
        let sound = Hello::new(&identity(1, 2, 2), "windlass-hub/0.4.0");
        let own = identity(1, 1, 1);
        for expected in [known, PeerMembership::Unknown] {
            assert_eq!(sound.check(&own, "x", 2, expected).unwrap().software, "windlass-hub/0.4.0");
        }
        let cases = [
            (refusal(&Hello::new(&identity(9, 2, 2), "s"), 2, known), "hub cluster 0909"),
            (refusal(&sound, 3, known), "issued to node 3"),
            (refusal(&Hello::new(&identity(1, 1, 2), "s"), 1, known), "a data directory was copied"),
            (refusal(&Hello::new(&identity(1, 2, 7), "s"), 2, known), "`windlass hub remove 2`"),
            (refusal(&sound, 2, PeerMembership::Impostor), "impersonating"),
            (refusal(&sound, 2, PeerMembership::Removed), "node 2 was removed"),
        ];
        for (message, expected) in cases {
            assert!(message.contains(expected), "{message}");
        }
        let Hello::V1 { cluster, node, store, software, .. } = sound;
        let newer = Hello::V1 { versions: (2, 3), cluster, node, store, software };
        assert!(refusal(&newer, 2, known).contains("versions 2 to 3"));
    }
}

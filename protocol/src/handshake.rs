//! Negotiation of the protocol version, and the refusal of peers that are too old. Each side announces what it supports,
//! and both compute the same result.

use std::fmt;

use serde_json::Value;
use windlass_formats::json;
use windlass_model::{status::AGENT_VERSION_FACT, version::ProductVersion};

use crate::{
    codec::Layout,
    message::{Hello, PROTOCOL_VERSION, PROTOCOL_VERSION_MIN},
};

/// The name and version that an agent of this build reports.
pub const AGENT_SOFTWARE: &str = concat!("windlass-agent/", env!("CARGO_PKG_VERSION"));
/// The name and version that a hub of this build reports.
pub const HUB_SOFTWARE: &str = concat!("windlass-hub/", env!("CARGO_PKG_VERSION"));

/// The names that peers of 0.4.0 look for in a hello. This build tests none of them, so the list never grows.
const CAPABILITIES: &str = "ask ask-scope ended checks release-health complete-check-results time dismissal observe \
    ask-mirror ask-named-secrets ask-search ask-predict ask-terminal dependencies sops user-rollbacks \
    wave-operations argo-cd-components job-checks cluster-values secret-references confirm-connection sync-timeout \
    zstd-messages bandwidth fetch site-actions attached all-apis";
/// The keys that hubs of 0.4.0 look for in an agent's facts, in the same way.
const CAPABILITY_FACTS: [&str; 2] = ["supportsFreeze", "supportsVerifiedReleases"];
/// The number of characters that are kept of a peer's `software`.
const SOFTWARE_CHARS_MAX: usize = 64;

/// Returns the hello message of this build.
#[must_use]
pub fn hello(software: &str) -> Hello {
    Hello {
        version_min: PROTOCOL_VERSION_MIN,
        version_max: PROTOCOL_VERSION,
        capabilities: CAPABILITIES.split(' ').map(str::to_owned).collect(),
        software: software.to_owned(),
    }
}

/// Adds the version of this build to an agent's facts.
pub fn add_version_facts(facts: &mut Value) {
    json::set(facts, &[AGENT_VERSION_FACT], env!("CARGO_PKG_VERSION").into());
    for name in CAPABILITY_FACTS {
        json::set(facts, &[name], true.into());
    }
}

/// The role of the other side of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerRole {
    Agent,
    Hub,
}

/// The result of a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NegotiatedProtocol {
    /// The newest protocol version that both sides support.
    pub version: u16,
    /// The Windlass version of the other side.
    pub peer: ProductVersion,
}

impl NegotiatedProtocol {
    /// Returns the layout of the messages after the handshake. The blob stream carries only content, and stays positional.
    #[must_use]
    pub const fn layout(self) -> Layout {
        if self.version >= 2 { Layout::Named } else { Layout::Positional }
    }
}

/// The error for a peer before [`ProductVersion::OLDEST_PEER`], or one that names no version.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct PeerTooOld {
    role: PeerRole,
    /// The peer's version, or the start of its `software` if that has none.
    pub version: String,
}

impl fmt::Display for PeerTooOld {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (theirs, ours, oldest) = (&self.version, ProductVersion::CURRENT, ProductVersion::OLDEST_PEER);
        match self.role {
            PeerRole::Agent => write!(
                f,
                "the agent has version {theirs}, but a hub of version {ours} accepts only agents of {oldest} or newer; \
                 upgrade the agent in its cluster, where it keeps self-healing the deployed revisions"
            ),
            PeerRole::Hub => write!(
                f,
                "the hub has version {theirs}, but an agent of version {ours} accepts only hubs of {oldest} or newer; \
                 upgrade the hubs; until then, the agent keeps self-healing the deployed revisions"
            ),
        }
    }
}

/// The reason why two peers cannot have a session.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IncompatibleVersions {
    #[error(transparent)]
    TooOld(#[from] PeerTooOld),
    #[error(
        "incompatible protocol versions: this process supports {} to {}, but the peer (version {peer}) supports {} to \
         {}; upgrade the older side",
        .ours.0, .ours.1, .theirs.0, .theirs.1
    )]
    NoCommonProtocol { ours: (u16, u16), theirs: (u16, u16), peer: ProductVersion },
}

/// Returns the version in a peer's `software`.
///
/// # Errors
/// Returns [`PeerTooOld`] if this build does not communicate with that peer.
pub fn peer_version(role: PeerRole, software: &str) -> Result<ProductVersion, PeerTooOld> {
    let version = match software.parse() {
        Ok(version) if version >= ProductVersion::OLDEST_PEER => return Ok(version),
        Ok(version) => version.to_string(),
        Err(_) => software.chars().filter(char::is_ascii_graphic).take(SOFTWARE_CHARS_MAX).collect(),
    };
    Err(PeerTooOld { role, version: if version.is_empty() { "unknown".to_owned() } else { version } })
}

/// Returns the newest common protocol version, and the version of the peer, which has this `role`.
///
/// # Errors
/// Returns [`IncompatibleVersions`] if the peer is too old, or the ranges of protocol versions do not overlap.
pub fn negotiate_protocol(
    ours: &Hello,
    theirs: &Hello,
    role: PeerRole,
) -> Result<NegotiatedProtocol, IncompatibleVersions> {
    let peer = peer_version(role, &theirs.software)?;
    let version = ours.version_max.min(theirs.version_max);
    if version < ours.version_min.max(theirs.version_min) {
        let range = |hello: &Hello| (hello.version_min, hello.version_max);
        return Err(IncompatibleVersions::NoCommonProtocol { ours: range(ours), theirs: range(theirs), peer });
    }
    Ok(NegotiatedProtocol { version, peer })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(version_min: u16, version_max: u16) -> Hello {
        Hello { version_min, version_max, ..hello("windlass-agent/0.4.0") }
    }

    #[test]
    fn the_newest_common_version_wins() {
        let agreed = negotiate_protocol(&peer(1, 3), &peer(2, 5), PeerRole::Agent);
        assert_eq!(agreed, Ok(NegotiatedProtocol { version: 3, peer: ProductVersion::new(0, 4, 0) }));
    }

    #[test]
    fn disjoint_version_ranges_are_rejected() {
        let error = negotiate_protocol(&peer(1, 1), &peer(2, 2), PeerRole::Agent).unwrap_err();
        assert!(error.to_string().contains("upgrade the older side"));
    }

    #[test]
    fn an_older_peer_is_refused_with_both_versions_and_the_next_step() {
        for (role, step) in [(PeerRole::Agent, "upgrade the agent"), (PeerRole::Hub, "upgrade the hubs")] {
            let error = negotiate_protocol(&hello(HUB_SOFTWARE), &hello("windlass/0.3.9"), role).unwrap_err();
            let (message, ours) = (error.to_string(), ProductVersion::CURRENT.to_string());
            assert!(["0.3.9", &ours, step].iter().all(|part| message.contains(part)), "{message}");
        }
    }

    #[test]
    fn a_peer_without_a_version_is_refused() {
        let long = "x".repeat(1_000);
        for (software, shown) in [("", "unknown"), ("custom\n", "custom"), (&long, &long[..SOFTWARE_CHARS_MAX])] {
            assert_eq!(peer_version(PeerRole::Agent, software).unwrap_err().version, shown);
        }
    }
}

//! The session between an agent and a hub, as two sans-IO state machines: [`AgentSession`] and [`HubSession`].
//!
//! A state machine receives input through its `handle_*` methods and returns actions from `poll`. The caller does all
//! IO and supplies the time; the state machine enforces message order and limits. After construction and after each
//! `handle_*` call, call `poll` until it returns `None`.
//!
//! ```text
//! agent                                   hub
//!   Hello(incarnation) ------------------>  admitted? Hello, or Refused or Dismissed
//!   <------------------------------ Time(now)            at once, then periodically
//!   Have(epoch, generation) ------------->
//!   <------------------------------ Rules(parts)         only if they differ from the agent's
//!   <------------------------- Attached(blobs)           optional; if they suffice, only `Have` follows
//!   <------------------------- Desired(delta, parts)     one delta in flight
//!   Received(epoch, generation) --------->  the next delta may follow at once
//!   Fetch(blobs, byte limit) ------------>  repeated, the most urgent blobs first; only what the assignments reference
//!   <----------------------- Part*, End
//!   [checkpoint of each complete Application]
//!   Stored(epoch, generation) ----------->  the acknowledgement, once all are complete
//!   Receipts(seq..) --------------------->  commit
//!   <---------------------- Committed(seq)
//! ```

mod agent;
mod assembly;
mod downloads;
mod hub;
mod transfer;

use windlass_model::ids::Digest;

pub use self::{
    agent::{AgentAction, AgentSession, DesiredChange, DownloadStart},
    assembly::BLOB_BYTES_MAX,
    downloads::DownloadingApplication,
    hub::{HubAction, HubSession},
    transfer::{PlannedBlob, TransferAction},
};
use crate::{handshake::IncompatibleVersions, message::Hello, rules::RulesDocument};

/// The prefix of the capability in which an agent sends the digest of its trusted roots and hub addresses, so that the
/// hub need not resend them.
const TRUST_CAPABILITY: &str = "trust=";
/// The prefix of the capability in which an agent sends the digest of its rules document.
const RULES_CAPABILITY: &str = "rules=";

/// Returns the digest of a set of root certificates (PEM) and hub addresses.
#[must_use]
pub fn trust_digest(roots: &str, hubs: &[String]) -> Digest {
    let mut text = roots.trim().to_owned();
    for hub in hubs {
        text.push('\n');
        text.push_str(hub);
    }
    Digest::of(text.as_bytes())
}

/// Returns the capability string that announces the agent's current roots and hub addresses.
#[must_use]
pub fn trust_capability(roots: &str, hubs: &[String]) -> String {
    format!("{TRUST_CAPABILITY}{}", trust_digest(roots, hubs))
}

/// Returns the capability string that announces the agent's current rules document.
#[must_use]
pub fn rules_capability(rules: &RulesDocument) -> String {
    format!("{RULES_CAPABILITY}{}", rules.digest)
}

/// Returns the digest in the capability that starts with `prefix`, if the hello has one.
fn announced_digest(hello: &Hello, prefix: &str) -> Option<Digest> {
    hello.capabilities.iter().find_map(|capability| capability.strip_prefix(prefix)?.parse().ok())
}

/// The error for a message that is reserved, or that the caller must handle or unpack itself.
const UNSUPPORTED: SessionError =
    SessionError::Unexpected { message: "message", phase: "no such message is supported" };

/// A protocol violation by the peer. The connection is closed with this error as the reason.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    /// A message arrived that is not valid in the current state.
    #[error("unexpected {message} while {phase}")]
    Unexpected {
        message: &'static str,
        /// The session state in which the message arrived.
        phase: &'static str,
    },
    /// The peer is too old, or the peers have no protocol version in common.
    #[error(transparent)]
    Incompatible(#[from] IncompatibleVersions),
    /// Received content does not match its digest.
    #[error("the received content does not match its digest {0}")]
    WrongContent(Digest),
    /// A message or blob exceeds its size limit.
    #[error("the size of the {what} ({size}) exceeds the limit {limit}")]
    TooLarge { what: &'static str, size: u64, limit: u64 },
    /// The parts of a blob or delta arrived out of order.
    #[error("the parts of a {what} arrived out of order")]
    OutOfOrder { what: &'static str },
    /// A bundle index cannot be decoded.
    #[error("index {digest}: {message}")]
    BadIndex { digest: Digest, message: String },
}

#[cfg(test)]
mod tests;

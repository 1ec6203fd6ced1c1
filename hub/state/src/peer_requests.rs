//! Requests between hubs that are not part of the Raft protocol, and their encoding.
//!
//! Only append variants to these enums. An older hub rejects a variant that it cannot decode, and the caller treats
//! that as a temporary failure.

#[cfg(test)]
mod tests;

use std::time::Duration;

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_hub_core::command::{ENVELOPE_BYTES_MAX, HubAnnouncement};
use windlass_protocol::codec;
use windlass_raft::{LinkError, peers::Peers};
use windlass_source::webhook::Event;

/// Maximum size of an encoded request: a forwarded command plus encoding overhead.
const REQUEST_BYTES_MAX: usize = ENVELOPE_BYTES_MAX + 1_024;
/// Maximum size of an encoded response, which can contain the bodies of the written objects.
const RESPONSE_BYTES_MAX: usize = 4 * ENVELOPE_BYTES_MAX - 1_024;

/// A request from one hub to another that is not part of the Raft protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerRequest {
    /// Forwards an encoded command envelope to the leader, which proposes it.
    Propose(#[serde(with = "codec::as_bytes")] Vec<u8>),
    /// Requests from the leader the log index that a linearizable read must wait for.
    ReadIndex,
    /// Makes the receiver start a Raft election.
    Campaign,
    /// Makes the leader transfer leadership to another member.
    Yield {
        /// The new leader. If `None`, the most up-to-date voter is chosen.
        to: Option<u64>,
    },
    /// Requests the receiver's [`MemberStatus`].
    Status,
    /// Forwards a Git webhook event to the leader, which polls the repositories.
    Announce(Event),
    /// Requests the addresses at which users reach the receiver.
    ApiAddresses,
    /// Requests the receiver's problems and the time of its system clock.
    Fitness,
}

/// The response to an [`PeerRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerResponse {
    /// The encoded result of a forwarded command.
    Answer(#[serde(with = "codec::as_bytes")] Vec<u8>),
    /// The log index that the caller must have applied before a linearizable read.
    Index(u64),
    Done,
    /// The receiver is not the leader or cannot confirm its leadership. The request had no effect.
    NotLeader,
    /// The leader has too many pending proposals. The request had no effect.
    Overloaded,
    /// The command exceeds the size limit. The request had no effect.
    TooLarge {
        size: u64,
        maximum: u64,
    },
    /// The outcome is unknown: the request may or may not take effect. Contains the reason.
    Unknown(String),
    Status(MemberStatus),
    /// The request failed. Contains the reason.
    Failed(String),
    /// The `host:port` addresses at which users reach the hub.
    ApiAddresses(Vec<String>),
    Fitness {
        clock: Millis,
        /// A `FitnessReport` as JSON.
        report: String,
    },
}

/// The status that a hub reports to other hubs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    /// Index of the newest entry in the hub's Raft log.
    pub last_log: Option<u64>,
    /// Index of the newest entry that the hub has applied.
    pub applied: Option<u64>,
    /// Index of the last entry in the hub's newest snapshot.
    pub snapshot: Option<u64>,
    /// Number of agents that are connected to the hub.
    pub sessions: u64,
    pub software: String,
    /// The number of applied commands at the hub's last hashed state, and that state's hash.
    pub hash: Option<(u64, windlass_model::ids::Digest)>,
}

/// A new hub's request to join the hub cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinRequest {
    V1 {
        /// The secret part of the join token.
        token: String,
        /// A certificate signing request for the new hub's issuing key (PKCS #10, DER).
        signing_request: Vec<u8>,
        store: [u8; 16],
        /// The new hub's name, addresses and software version.
        hub: HubAnnouncement,
        /// IDs of the operator keys that the new hub has, separated by commas.
        operator_key: String,
    },
}

/// The response to a [`JoinRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinResponse {
    /// The hub has been admitted and assigned a node ID.
    V1 {
        node: u64,
        /// ID of the hub cluster.
        cluster: [u8; 16],
        trust_domain: String,
        /// The certificate chain for the new hub's issuing key, leaf first (PEM).
        issuer: String,
        /// The root certificates that the new hub must trust (PEM).
        roots: String,
    },
    Refused {
        /// The error message for the operator.
        reason: String,
        /// Whether a later retry may succeed.
        later: bool,
    },
}

/// Sends a request to the hub `node` and waits up to `limit` for the response.
///
/// # Errors
/// Returns [`LinkError`] if there is no response or it cannot be decoded.
pub async fn send_request(
    peers: &Peers,
    node: u64,
    ask: &PeerRequest,
    limit: Duration,
) -> Result<PeerResponse, LinkError> {
    let request = encode(ask).map_err(LinkError::Refused)?;
    let answer = peers.service(node, request.into(), limit).await?;
    decode(&answer).map_err(LinkError::Refused)
}

/// Encodes a request or response for another hub.
///
/// # Errors
/// Returns an error message if the result exceeds the size limit.
pub fn encode<T: Serialize>(message: &T) -> Result<Vec<u8>, String> {
    codec::to_bytes(message, RESPONSE_BYTES_MAX).map_err(|error| error.to_string())
}

/// Decodes a request from another hub.
///
/// # Errors
/// Returns an error message if the bytes are malformed or come from a newer Windlass version.
pub fn decode_request(bytes: &[u8]) -> Result<PeerRequest, String> {
    codec::from_bytes(bytes, REQUEST_BYTES_MAX).map_err(|error| error.to_string())
}

/// Decodes a response or a join message from another hub.
///
/// # Errors
/// Returns an error message if the bytes are malformed or come from a newer Windlass version.
pub fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    codec::from_bytes(bytes, RESPONSE_BYTES_MAX).map_err(|error| error.to_string())
}

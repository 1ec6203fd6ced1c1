//! Operations on the members of the hub cluster that the API and the leader share: status, leadership transfer and join tokens.

use std::time::Duration;

use anyhow::Context as _;
use futures::future::BoxFuture;
use windlass_formats::hex;
use windlass_model::ids::Digest;
use windlass_raft::Role;
use windlass_transport::identity::RootPin;

use crate::{
    peer_requests::{MemberStatus, PeerRequest, PeerResponse, send_request},
    replica::{CommandError, Replica},
};

/// Name and version of this binary, as reported to other hubs and to agents.
pub const SOFTWARE: &str = concat!("windlass-hub/", env!("CARGO_PKG_VERSION"));

/// Maximum number of log entries by which a hub may lag to be promoted to voter or to become leader. It can catch up
/// that many in one round trip.
pub const LAG_MAX: u64 = 100;

/// Timeout for a status or election request to another hub.
const STATUS_TIME_MAX: Duration = Duration::from_secs(1);

/// Timeout for a leadership transfer that is requested from another hub.
const YIELD_TIME_MAX: Duration = Duration::from_secs(6);

/// Prefix of the tokens with which new hubs join.
const TOKEN_PREFIX: &str = "wlh_";

/// Returns this hub's status. `sessions` is the number of connected agents.
#[must_use]
pub fn own_status(replica: &Replica, sessions: usize) -> MemberStatus {
    let status = replica.raft().status().borrow().clone();
    MemberStatus {
        last_log: status.last_log,
        applied: status.applied,
        snapshot: status.snapshot,
        sessions: u64::try_from(sessions).unwrap_or(u64::MAX),
        software: SOFTWARE.to_owned(),
        hash: replica.live().hashed(),
    }
}

/// Queries the status of the hub `node`. Returns `None` if the request fails.
pub async fn status_of(replica: &Replica, node: u64) -> Option<MemberStatus> {
    match send_request(replica.peers()?, node, &PeerRequest::Status, STATUS_TIME_MAX).await {
        Ok(PeerResponse::Status(status)) => Some(status),
        _ => None,
    }
}

/// Queries the addresses at which users reach the hub `node`. Returns `None` if the request fails.
pub async fn api_addresses_of(replica: &Replica, node: u64) -> Option<Vec<String>> {
    match send_request(replica.peers()?, node, &PeerRequest::ApiAddresses, STATUS_TIME_MAX).await {
        Ok(PeerResponse::ApiAddresses(addresses)) => Some(addresses),
        _ => None,
    }
}

/// Transfers leadership to `to`, or to the most up-to-date voter if `to` is `None`. A follower forwards the request to
/// the leader.
///
/// # Errors
/// Returns an error message if leadership was not transferred.
pub fn transfer(replica: &Replica, to: Option<u64>) -> BoxFuture<'_, Result<(), String>> {
    Box::pin(async move {
        let status = replica.raft().status().borrow().clone();
        let leader = status.leader.ok_or("cannot transfer leadership: there is no leader at the moment")?;
        if leader == status.node {
            return yield_leadership(replica, to).await;
        }
        if to == Some(leader) {
            return Ok(());
        }
        let peers = replica
            .peers()
            .ok_or("cannot transfer leadership: this hub was started without a network connection to other hubs")?;
        match send_request(peers, leader, &PeerRequest::Yield { to }, YIELD_TIME_MAX).await {
            Ok(PeerResponse::Done) => Ok(()),
            Ok(PeerResponse::Failed(reason)) => Err(reason),
            Ok(_) => Err("cannot transfer leadership: the leader sent an unexpected response".to_owned()),
            Err(error) => Err(error.to_string()),
        }
    })
}

/// Transfers leadership from this hub to `to`, or to the most up-to-date voter if `to` is `None`. Works only on the
/// leader.
///
/// # Errors
/// Returns an error message if leadership was not transferred.
pub async fn yield_leadership(replica: &Replica, to: Option<u64>) -> Result<(), String> {
    let status = replica.raft().status().borrow().clone();
    if status.role != Role::Leader {
        return Err("cannot transfer leadership: this hub is not the leader".to_owned());
    }
    let newest = status.last_log.unwrap_or_default();
    let behind = |node: u64| newest.saturating_sub(status.replicated.get(&node).copied().flatten().unwrap_or_default());
    let successor = match to {
        Some(node) if node == status.node => return Ok(()),
        Some(node) if !status.voters.contains_key(&node) => {
            return Err(format!("cannot transfer leadership to node {node}: it is not a voter"));
        }
        Some(node) => node,
        None => {
            let others = status.voters.keys().copied().filter(|node| *node != status.node);
            others.min_by_key(|node| behind(*node)).ok_or("cannot transfer leadership: there is no other voter")?
        }
    };
    if behind(successor) > LAG_MAX {
        return Err(format!(
            "cannot transfer leadership to node {successor}: its Raft log is {} entries behind",
            behind(successor)
        ));
    }
    let peers = replica
        .peers()
        .ok_or("cannot transfer leadership: this hub was started without a network connection to other hubs")?;
    let campaign = async {
        if let Err(error) = send_request(peers, successor, &PeerRequest::Campaign, STATUS_TIME_MAX).await {
            tracing::debug!(successor, %error, "failed to request an election from the intended new leader");
        }
    };
    let yielded = replica.raft().yield_leadership(campaign).await;
    if yielded {
        Ok(())
    } else {
        Err(format!("cannot transfer leadership: node {successor} was not elected, so the current leader remains"))
    }
}

/// Generates a join token for a new hub. Returns the token and the hash under which the state stores it.
///
/// # Errors
/// Fails if the operating system's random number generator fails.
pub fn new_token(replica: &Replica, pin: RootPin) -> Result<(String, Digest), CommandError> {
    let secret: String = hex::encode(&replica.random_bytes::<32>()?);
    let secret = format!("{TOKEN_PREFIX}{secret}");
    let hash = token_hash(&secret);
    // The token includes the root certificate's pin, so the new hub needs nothing else to verify the server.
    Ok((format!("{secret}.{}", pin.to_string().trim_start_matches("sha256:")), hash))
}

/// Returns the hash under which the state stores the secret part of a hub token.
#[must_use]
pub fn token_hash(secret: &str) -> Digest {
    Digest::of(secret.as_bytes())
}

/// Splits a hub join token into its secret and the pin of the root certificate.
pub fn parse_token(token: &str) -> anyhow::Result<(String, RootPin)> {
    let parts = token.trim().split_once('.').filter(|(secret, _)| secret.starts_with(TOKEN_PREFIX));
    let (secret, pin) = parts.context("invalid hub token: create one with `windlass hub token`")?;
    let pin = format!("sha256:{pin}").parse().context("the hub token is incomplete: copy the whole line")?;
    Ok((secret.to_owned(), pin))
}

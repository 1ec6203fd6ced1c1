//! Operations on the members of the hub cluster that the API and the leader share: status, leadership transfer and join tokens.

use std::time::Duration;

use anyhow::Context as _;
use futures::future::BoxFuture;
use windlass_protocol::{hex, ids::Digest};
use windlass_raft::Role;
use windlass_transport::identity::RootPin;

use crate::{
    peer_requests::{Ask, MemberStatus, Told, ask},
    replica::{CommandError, Replica},
};

/// Name and version of this build, as hubs tell it to each other and to agents.
pub const SOFTWARE: &str = concat!("windlass-hub/", env!("CARGO_PKG_VERSION"));

/// A learner that is behind by at most so many entries gets its vote: the rest reaches it within a round trip.
pub const LAG_MAX: u64 = 100;

/// A hub answers about itself within this time.
const STATUS_TIME_MAX: Duration = Duration::from_secs(1);

/// A transfer ends within this time, on the other side.
const YIELD_TIME_MAX: Duration = Duration::from_secs(6);

/// What a hub token starts with.
const TOKEN_PREFIX: &str = "wlh_";

/// What this hub says about itself; it has so many sessions of agents.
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

/// What another hub says about itself.
pub async fn status_of(replica: &Replica, node: u64) -> Option<MemberStatus> {
    match ask(replica.peers()?, node, &Ask::Status, STATUS_TIME_MAX).await {
        Ok(Told::Status(status)) => Some(status),
        _ => None,
    }
}

/// Lets another member lead, wherever the leader is: `to`, or the voter that holds most.
///
/// # Errors
/// A sentence when nobody took over.
pub fn transfer(replica: &Replica, to: Option<u64>) -> BoxFuture<'_, Result<(), String>> {
    Box::pin(async move {
        let status = replica.raft().status().borrow().clone();
        let leader = status.leader.ok_or("there is no leader at the moment")?;
        if leader == status.node {
            return yield_leadership(replica, to).await;
        }
        if to == Some(leader) {
            return Ok(());
        }
        let peers = replica.peers().ok_or("this hub was started without peers")?;
        match ask(peers, leader, &Ask::Yield { to }, YIELD_TIME_MAX).await {
            Ok(Told::Done) => Ok(()),
            Ok(Told::Failed(reason)) => Err(reason),
            Ok(_) => Err("the leader did not understand".to_owned()),
            Err(error) => Err(error.to_string()),
        }
    })
}

/// On the leader.
///
/// # Errors
/// A sentence when it still leads.
pub async fn yield_leadership(replica: &Replica, to: Option<u64>) -> Result<(), String> {
    let status = replica.raft().status().borrow().clone();
    if status.role != Role::Leader {
        return Err("this hub does not lead".to_owned());
    }
    let newest = status.last_log.unwrap_or_default();
    let behind = |node: u64| newest.saturating_sub(status.replicated.get(&node).copied().flatten().unwrap_or_default());
    let heir = match to {
        Some(node) if node == status.node => return Ok(()),
        Some(node) if !status.voters.contains_key(&node) => return Err(format!("node {node} is no voter")),
        Some(node) => node,
        None => {
            let others = status.voters.keys().copied().filter(|node| *node != status.node);
            others.min_by_key(|node| behind(*node)).ok_or("there is no other voter")?
        }
    };
    if behind(heir) > LAG_MAX {
        return Err(format!("node {heir} is {} entries behind", behind(heir)));
    }
    let peers = replica.peers().ok_or("this hub was started without peers")?;
    let campaign = async {
        if let Err(error) = ask(peers, heir, &Ask::Campaign, STATUS_TIME_MAX).await {
            tracing::debug!(heir, %error, "no campaign");
        }
    };
    let yielded = replica.raft().yield_leadership(campaign).await;
    if yielded { Ok(()) } else { Err(format!("node {heir} was not elected; this hub goes on to lead")) }
}

/// A new hub token for the root with this pin, and its name in the log.
///
/// # Errors
/// When the operating system gives no random numbers.
pub fn new_token(replica: &Replica, pin: RootPin) -> Result<(String, Digest), CommandError> {
    let secret: String = hex::encode(&replica.random_bytes::<32>()?);
    let secret = format!("{TOKEN_PREFIX}{secret}");
    let hash = token_hash(&secret);
    // The pin goes with the secret: who has the token need not be told whom to believe.
    Ok((format!("{secret}.{}", pin.to_string().trim_start_matches("sha256:")), hash))
}

/// Returns the hash under which the state stores the secret part of a hub token.
#[must_use]
pub fn token_hash(secret: &str) -> Digest {
    Digest::of(secret.as_bytes())
}

/// Takes a token apart.
pub fn parse_token(token: &str) -> anyhow::Result<(String, RootPin)> {
    let parts = token.trim().split_once('.').filter(|(secret, _)| secret.starts_with(TOKEN_PREFIX));
    let (secret, pin) = parts.context("this is no hub token: get one with `windlass hub token`")?;
    let pin = format!("sha256:{pin}").parse().context("the hub token is cut: copy the whole line")?;
    Ok((secret.to_owned(), pin))
}

//! Joins a new hub to a hub cluster. The new hub presents a token, receives a node ID and a certificate for its issuing
//! key, and only then writes to disk.

use std::{net::SocketAddr, path::Path, sync::Arc, time::Duration};

use anyhow::{Context as _, bail};
use ring::rand::{SecureRandom as _, SystemRandom};
use tokio::time::Instant;
use windlass_decide::status::wording;
use windlass_formats::hex;
use windlass_hub_core::{Command, command::HubAnnouncement};
use windlass_hub_state::{
    membership::{SOFTWARE, parse_token, token_hash},
    peer_requests::{JoinRequest, JoinResponse, decode, encode},
    replica::{CommandError, Replica},
    sealing::{Sealer, names},
    trust::{SigningRoot, Trust, operator_key},
};
use windlass_model::{ids::Digest, version::ProductVersion};
use windlass_raft::peers::{is_supported_peer, join_call};
use windlass_store::{Identity, Store, StoreId, StoreOptions};
use windlass_transport::{
    endpoint::{Closed, DialError},
    identity::{KeyMaterial, RootPin, SubjectKey},
};

use super::announce::announcement;
use crate::config::Config;

/// The delay between join attempts while the hub cluster is unreachable or has no leader.
const PAUSE: Duration = Duration::from_secs(2);

/// The handler for join requests from new hubs.
#[derive(Debug)]
pub struct JoinHandler {
    /// Decrypts the root CA key, which signs the new hub's issuing certificate.
    pub sealer: Arc<Sealer>,
}

impl JoinHandler {
    /// Handles a join request. The request is untrusted, because the new hub has no certificate yet.
    pub async fn answer(&self, replica: &Replica, remote: SocketAddr, request: &[u8]) -> JoinResponse {
        let answer = match decode::<JoinRequest>(request) {
            Ok(request) => self.admit(replica, remote, request).await,
            Err(_) => {
                refused("cannot decode the join request: use the same Windlass version as the existing hubs".to_owned())
            }
        };
        match &answer {
            JoinResponse::V1 { node, .. } => tracing::info!(node, %remote, "admitted a new hub to the hub cluster"),
            JoinResponse::Refused { reason, .. } => tracing::warn!(%remote, reason, "rejected a hub's join request"),
        }
        answer
    }

    async fn admit(&self, replica: &Replica, remote: SocketAddr, request: JoinRequest) -> JoinResponse {
        let JoinRequest::V1 { token, signing_request, store, hub, operator_key } = request;
        if !is_supported_peer(&hub.software) {
            return refused(format!(
                "the joining hub runs {:.64}, but this hub runs {SOFTWARE}, which needs hubs of version {} or later: \
                 replace the binary of the joining hub, and join again with the same token",
                hub.software.replace(char::is_control, ""),
                ProductVersion::OLDEST_PEER
            ));
        }
        let ours = match self.sealer.key_id() {
            Ok(ours) => ours.to_string(),
            Err(error) => return JoinResponse::Refused { reason: error.to_string(), later: true },
        };
        if !operator_key.split(", ").any(|held| held == ours) {
            return refused(format!(
                "the hub cluster uses operator key {ours}, but the joining hub has {operator_key}: copy the key \
                 file from an existing hub and pass it with --operator-key-file"
            ));
        }
        let key = match SubjectKey::from_signing_request(&signing_request) {
            Ok(key) => key,
            Err(error) => return refused(format!("invalid certificate signing request: {error}")),
        };
        let command = Command::AdmitHub { hash: token_hash(&token), key: Digest(key.digest()), store, hub };
        let reply = match replica.propose_unauthenticated("hub:unknown", &remote.to_string(), command).await {
            Ok(reply) => reply,
            Err(CommandError::Rejected(rejection)) => {
                return refused(wording::translate(&rejection.to_string()).into_owned());
            }
            Err(error) => return JoinResponse::Refused { reason: error.to_string(), later: true },
        };
        match self.welcome(replica, &key, reply.cluster) {
            Ok(answer) => answer,
            Err(error) => JoinResponse::Refused { reason: format!("{error:#}"), later: true },
        }
    }

    fn welcome(
        &self,
        replica: &Replica,
        key: &SubjectKey,
        admitted: Option<(String, String)>,
    ) -> anyhow::Result<JoinResponse> {
        let (node, cluster) = admitted.context("internal error: the join result has no node ID")?;
        let node: u64 = node.parse().context("internal error: the join result has an invalid node ID")?;
        let cluster: StoreId =
            cluster.parse().ok().context("internal error: the join result has an invalid hub cluster ID")?;
        let state = replica.state();
        let root = SigningRoot::open(state.trust(), &self.sealer)?;
        let serial = replica.new_serial()?;
        Ok(JoinResponse::V1 {
            node,
            cluster: *cluster.as_bytes(),
            trust_domain: state.meta().trust_domain.clone(),
            issuer: root.sign_issuer(key, node, serial, replica.time_of_day())?,
            roots: state.trust().roots.clone(),
        })
    }
}

/// Joins the hub cluster through the hub at `address` and initializes the data directory. Retries for up to `patience`.
/// Does nothing if this hub has already joined.
///
/// # Errors
/// Fails if the token is rejected or no hub is reachable. The directory is then unchanged.
pub async fn join(config: &Config, address: &str, token: &str, patience: Duration) -> anyhow::Result<()> {
    join_as(config, StoreId::random()?, address, token, patience).await
}

/// Does the same as [`join`], with `store` as the ID of the new data directory.
pub(crate) async fn join_as(
    config: &Config,
    store: StoreId,
    address: &str,
    token: &str,
    patience: Duration,
) -> anyhow::Result<()> {
    let folder = config.data.join("store");
    if let Some(identity) = Store::peek(&folder)? {
        tracing::info!(node = identity.node, hub_cluster = %identity.cluster, "this hub has already joined a hub cluster; ignoring --join");
        return Ok(());
    }
    let (token, pin) = parse_token(token)?;
    let sealer = operator_key(&config.trust(), None)?;
    let key = KeyMaterial::generate()?;
    // Check the port first, so that the single-use token is not wasted on a hub that cannot listen.
    drop(windlass_transport::sockets::udp_socket(config.listen_peers).with_context(|| {
        format!("cannot listen for the other hubs on {}/udp: another process has the port", config.listen_peers)
    })?);
    let hub = announcement(config, None, config.agent_addresses());
    if hub.address.is_empty() {
        bail!("this hub has no address for other hubs to reach it: set --advertise-peers HOST:PORT or advertise_peers");
    }
    let request = JoinRequest::V1 {
        token,
        signing_request: key.signing_request()?,
        store: *store.as_bytes(),
        hub: with_default_name(hub)?,
        operator_key: names(&sealer.keys_in_file()),
    };
    let request = encode(&request).map_err(anyhow::Error::msg)?;
    let answer = request_join(address, pin, request, patience).await?;
    let JoinResponse::V1 { node, cluster, trust_domain, issuer, roots } = answer else {
        bail!("the hub at {address} rejected the join request without giving a reason");
    };
    Trust::adopt(&config.trust(), &sealer, &key, &issuer, &roots)?;
    let identity = Identity { cluster: StoreId::from_bytes(cluster), node, store };
    create(&folder, identity).await?;
    tracing::info!(
        node,
        trust_domain,
        "joined the hub cluster as a learner; this hub becomes a voter once it has caught up"
    );
    Ok(())
}

/// Gives the hub a random display name such as `hub-3fa91c` if none is configured.
fn with_default_name(hub: HubAnnouncement) -> anyhow::Result<HubAnnouncement> {
    if !hub.name.is_empty() {
        return Ok(hub);
    }
    let mut random = [0; 3];
    SystemRandom::new().fill(&mut random).ok().context("failed to get random bytes from the operating system")?;
    let name = format!("hub-{}", hex::encode(&random));
    Ok(HubAnnouncement { name, ..hub })
}

async fn create(folder: &Path, identity: Identity) -> anyhow::Result<()> {
    let folder = folder.to_owned();
    let making = tokio::task::spawn_blocking(move || Store::create(&folder, identity, &StoreOptions::default()));
    making.await.context("the thread that creates the Raft store failed")??.close();
    Ok(())
}

async fn request_join(
    address: &str,
    pin: RootPin,
    request: Vec<u8>,
    patience: Duration,
) -> anyhow::Result<JoinResponse> {
    let deadline = Instant::now() + patience;
    loop {
        let failure = match join_call(address, pin, request.clone().into()).await {
            Ok(answer) => match decode::<JoinResponse>(&answer).map_err(anyhow::Error::msg)? {
                JoinResponse::Refused { reason, later: true } => anyhow::anyhow!(reason),
                JoinResponse::Refused { reason, later: false } => {
                    bail!("the hub at {address} rejected the join request: {reason}")
                }
                accepted @ JoinResponse::V1 { .. } => return Ok(accepted),
            },
            Err(error) => error.into(),
        };
        if is_final(&failure) {
            return Err(failure.context(format!(
                "the certificate of the hub at {address} cannot be verified with the join token: use a token from \
                 that hub cluster, and check the system clocks"
            )));
        }
        if Instant::now() + PAUSE >= deadline {
            return Err(failure.context(format!(
                "cannot join through {address}: check that this is the peer address of a running hub (UDP port \
                 7444 by default)"
            )));
        }
        tracing::warn!(error = format!("{failure:#}"), "failed to join the hub cluster; retrying");
        tokio::time::sleep(PAUSE).await;
    }
}

/// Returns whether a join failed because the other hub is not trusted, which a retry cannot fix.
fn is_final(failure: &anyhow::Error) -> bool {
    let dial = failure.chain().find_map(|cause| cause.downcast_ref::<DialError>());
    matches!(dial, Some(DialError::Handshake { source: Closed::Untrusted { .. }, .. }))
}

fn refused(reason: String) -> JoinResponse {
    JoinResponse::Refused { reason, later: false }
}

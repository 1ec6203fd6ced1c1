//! The transport between hubs: one QUIC socket (7444/udp) with mutual TLS, on a dedicated thread pool.
//!
//! ```text
//! RaftNode ----- PeerLink ---.                       .--> PeerService::call(Raft | Service | Bulk)
//! forwards, reads - service() +-> Slot -> connection -+--> PeerService::snapshot(header, content)
//! blobs ----------- bulk() ---'   (one per peer)      '--> PeerService::stranger (a hub that joins)
//! ```
//!
//! Each request uses its own QUIC stream, so requests do not block each other. Small messages are sent first, then log
//! entries, blobs and snapshots. Each class has its own concurrency limit. The timeout of a request does not include the
//! transfer of a large message. Every connection starts with a handshake ([`hello`]) that rejects a peer with the wrong
//! cluster, node or store ID.
//!
//! Payloads are opaque to this module and are passed to the [`PeerService`]. The transport and the tasks spawned on
//! [`Peers::runtime`] run on two dedicated threads, so that heavy agent traffic cannot delay heartbeats and cause an
//! election.

mod hello;
mod join;
mod limits;
mod link;
mod network;
mod probe;
mod problem_log;
mod serve;
mod service;
mod succession;
#[cfg(test)]
pub(crate) mod tests;
mod wire;

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock},
    time::Duration,
};

use bytes::Bytes;
use tokio::runtime::{Handle, Runtime};
use windlass_model::ids::Digest;
use windlass_store::Identity;
use windlass_transport::{
    endpoint::{
        ClientTls, CloseCode, Connection, Dialer, EndpointError, Listener, ListenerControl, PeerAdmission, Protocol,
        RestartKey, ServerTls,
    },
    identity::{Identity as Certificate, IdentityError, Subject, TrustBundle},
};

pub use self::hello::is_supported_peer;
pub use self::join::{JoinCallError, join_call};
pub use self::limits::{BULK_CALLS_MAX, FORWARDED_PROPOSALS_MAX, HANDLER_TIMEOUT, TRANSFER_TIME_MAX};
pub use self::link::{PeerStatus, PeerStream};
pub use self::probe::is_hub_running;
pub use self::service::{CallKind, PeerMembership, PeerService};
pub use self::succession::Successor;
use self::{link::PeerSlot, problem_log::PeerProblemLog, succession::Succession, wire::StreamClass};
use crate::{LinkError, NodeId, PeerNetwork};

/// A callback that looks up a peer's membership status, given its node ID and the digest of the key that issued its
/// certificate.
pub type MembershipLookup = Arc<dyn Fn(NodeId, Digest) -> PeerMembership + Send + Sync>;

/// A callback that returns the peer address (`host:port`) of a node.
pub type AddressLookup = Arc<dyn Fn(NodeId) -> Option<String> + Send + Sync>;

/// This hub's certificate and the root certificates that it trusts for peer connections.
#[derive(Debug, Clone)]
pub struct PeerTls {
    /// Certificate and key of this hub.
    pub certificate: Certificate,
    /// The roots of the trust domain.
    pub bundle: TrustBundle,
}

/// Configuration of the transport between hubs.
#[derive(Clone)]
pub struct PeersConfig {
    /// UDP address to bind (`listen_peers`).
    pub listen: SocketAddr,
    /// The cluster, node and store IDs of this hub.
    pub identity: Identity,
    /// Name and version of this binary, sent to peers in the handshake.
    pub software: String,
    pub tls: PeerTls,
    /// Looks up a peer's membership status. It is called during each handshake and must not block.
    pub expectations: MembershipLookup,
    /// Looks up a peer's address. It is called before each connection attempt and must not block.
    pub directory: AddressLookup,
}

/// An error from starting the peer transport or replacing its certificates.
#[derive(Debug, thiserror::Error)]
pub enum PeersError {
    /// The transport's threads could not be started.
    #[error("cannot start the threads that handle connections to other hubs")]
    Threads(#[source] std::io::Error),
    /// The socket cannot be bound, or TLS cannot be set up.
    #[error("cannot listen for other hubs")]
    Endpoint(#[from] EndpointError),
    /// The certificate is not valid for the trust bundle.
    #[error("cannot use this hub's certificate for connections to other hubs")]
    Tls(#[from] IdentityError),
    /// [`Peers::shutdown`] has already been called.
    #[error("this hub has shut down its connections to other hubs")]
    ShutDown,
    /// The certificate was issued to another hub or to an agent.
    #[error("this hub is node {node}, but its certificate for connections to other hubs was issued to {found}")]
    Certificate { found: String, node: NodeId },
}

/// The transport that connects this hub to all other hubs. Cheap to clone. It stops on [`Peers::shutdown`] or when the
/// last clone is dropped.
#[derive(Clone)]
pub struct Peers {
    owner: Arc<TransportOwner>,
}

struct TransportOwner {
    shared: Arc<TransportState>,
    threads: Mutex<Threads>,
}

/// The transport's runtime. Dropping it does not wait for its threads, so it can be dropped in async code.
struct Threads(Option<Runtime>);

/// The listening and dialling handles of the UDP socket. Shutdown drops them to free the port.
#[derive(Clone)]
struct Socket {
    control: ListenerControl,
    dialer: Dialer,
}

/// State shared by the transport's tasks. It must not own the runtime, or the tasks would keep the runtime alive.
struct TransportState {
    identity: Identity,
    software: String,
    expectations: MembershipLookup,
    directory: AddressLookup,
    removal_check_interval: Duration,
    socket: RwLock<Option<Socket>>,
    runtime: Handle,
    tls: RwLock<ClientTls>,
    service: RwLock<Option<Arc<dyn PeerService>>>,
    slots: Mutex<BTreeMap<NodeId, Arc<PeerSlot>>>,
    /// Inbound connections, keyed by the peer's node ID and a connection counter.
    accepted: Mutex<BTreeMap<(NodeId, u64), Connection>>,
    problem_log: PeerProblemLog,
    succession: Succession,
}

impl Peers {
    /// Binds the socket and starts the transport's threads. Requests are rejected with "this hub is starting" until
    /// [`Peers::serve`] is called.
    ///
    /// # Errors
    /// Returns [`PeersError`] if the port is in use or the certificate does not belong to this node.
    pub fn start(config: PeersConfig) -> Result<Self, PeersError> {
        Self::start_with_check_interval(config, limits::REMOVAL_CHECK_INTERVAL)
    }

    fn start_with_check_interval(config: PeersConfig, look_every: Duration) -> Result<Self, PeersError> {
        let (server, client) = tls(&config.tls, config.identity.node)?;
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(limits::THREADS)
            .thread_name("windlass-peer")
            .enable_all()
            .build()
            .map_err(PeersError::Threads)?;
        let (handle, threads) = (runtime.handle().clone(), Threads(Some(runtime)));
        let listener = {
            let _inside = handle.enter();
            Listener::bind(config.listen, &server, limits::listener(restart_key(&config.identity)))?
        };
        let shared = Arc::new(TransportState {
            identity: config.identity,
            software: config.software,
            expectations: config.expectations,
            directory: config.directory,
            removal_check_interval: look_every,
            socket: RwLock::new(Some(Socket { control: listener.control(), dialer: listener.control().dialer() })),
            runtime: handle.clone(),
            tls: RwLock::new(client),
            service: RwLock::default(),
            slots: Mutex::default(),
            accepted: Mutex::default(),
            problem_log: PeerProblemLog::default(),
            succession: Succession::default(),
        });
        handle.spawn(serve::accept(Arc::clone(&shared), listener));
        Ok(Self { owner: Arc::new(TransportOwner { shared, threads: Mutex::new(threads) }) })
    }

    /// Registers the handler for requests from peers. It is kept until [`Peers::shutdown`].
    pub fn serve(&self, service: Arc<dyn PeerService>) {
        *self.shared().service.write().unwrap_or_else(PoisonError::into_inner) = Some(service);
    }

    /// Returns the transport's dedicated runtime. Raft should run on it too.
    #[must_use]
    pub fn runtime(&self) -> Handle {
        self.shared().runtime.clone()
    }

    /// Returns the network to pass to [`crate::RaftNode::start`]. It does not keep the transport alive.
    #[must_use]
    pub fn network(&self) -> Arc<dyn PeerNetwork> {
        Arc::new(network::Network(Arc::clone(self.shared())))
    }

    /// Returns the local address of the peer socket.
    ///
    /// # Errors
    /// Returns [`PeersError`] after shutdown or if the operating system cannot report the address.
    pub fn local_address(&self) -> Result<SocketAddr, PeersError> {
        let socket = self.shared().socket().ok_or(PeersError::ShutDown)?;
        Ok(socket.control.local_address()?)
    }

    /// Sends a small request ([`CallKind::Service`]) to the [`PeerService`] of `node` and waits up to `limit` for the
    /// response. At most `SERVICE_CALLS_MAX` run concurrently per peer.
    ///
    /// # Errors
    /// Returns [`LinkError::Refused`] with the service's error message, or another [`LinkError`] if the transport
    /// fails.
    pub async fn service(&self, node: NodeId, request: Bytes, limit: Duration) -> Result<Bytes, LinkError> {
        self.shared().call(node, StreamClass::Service, &request, limit).await
    }

    /// Sends a large, low-priority request ([`CallKind::Bulk`]) to `node` and waits up to `limit` for the response. At
    /// most [`BULK_CALLS_MAX`] run concurrently per peer.
    ///
    /// # Errors
    /// Same as [`Peers::service`].
    pub async fn bulk(&self, node: NodeId, request: Bytes, limit: Duration) -> Result<Bytes, LinkError> {
        self.shared().call(node, StreamClass::Bulk, &request, limit).await
    }

    /// Sends a low-priority request to [`PeerService::stream`] on `node` and returns the streamed response. At most
    /// `STREAMED_CALLS_MAX` run concurrently per peer. `limit` applies to connecting and sending, not to the response.
    ///
    /// # Errors
    /// Returns [`LinkError`] if the request cannot be sent.
    pub async fn stream(&self, node: NodeId, request: Bytes, limit: Duration) -> Result<PeerStream, LinkError> {
        let shared = self.shared();
        shared.slot(node).open(shared, &request, limit).await
    }

    /// Replaces the certificate and trust bundle for new connections. Existing connections stay open.
    ///
    /// # Errors
    /// Returns [`PeersError`] and changes nothing if the new values are unusable.
    pub fn set_tls(&self, tls_: &PeerTls) -> Result<(), PeersError> {
        let (server, client) = tls(tls_, self.shared().identity.node)?;
        self.shared().socket().ok_or(PeersError::ShutDown)?.control.update_tls(&server)?;
        *self.shared().tls.write().unwrap_or_else(PoisonError::into_inner) = client;
        Ok(())
    }

    /// Closes all inbound and outbound connections with a peer, to simulate a brief network failure.
    #[cfg(test)]
    fn disconnect(&self, node: NodeId) {
        let shared = self.shared();
        if let Some(slot) = shared.slots().get(&node) {
            slot.redial("the other hub closed the connection");
        }
        for (_, connection) in shared.accepted().range((node, 0)..=(node, u64::MAX)) {
            connection.close(CloseCode::DONE, "the other hub closed the connection");
        }
    }

    /// Returns the connection status of every peer that this hub has been in contact with.
    #[must_use]
    pub fn status(&self) -> Vec<PeerStatus> {
        let slots: Vec<Arc<PeerSlot>> = self.shared().slots().values().cloned().collect();
        slots.iter().map(|slot| slot.status()).collect()
    }

    /// Closes all peer connections, stops the threads, drops the service and frees the port.
    ///
    /// Stop Raft first. Do not call this from a task on [`Peers::runtime`].
    pub async fn shutdown(&self) {
        let shared = self.shared();
        let service = shared.service.write().unwrap_or_else(PoisonError::into_inner).take();
        let socket = shared.socket.write().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(Socket { control, .. }) = socket {
            control.close(CloseCode::DONE, "the hub is shutting down");
            if tokio::time::timeout(limits::CLOSE_TIMEOUT, control.wait_idle()).await.is_err() {
                tracing::debug!("timed out notifying other hubs of the shutdown");
            }
        }
        let runtime = self.owner.threads.lock().unwrap_or_else(PoisonError::into_inner).0.take();
        let stop = move || {
            drop(service);
            if let Some(runtime) = runtime {
                runtime.shutdown_timeout(limits::CLOSE_TIMEOUT);
            }
        };
        if tokio::task::spawn_blocking(stop).await.is_err() {
            tracing::error!("failed to stop the threads that handle connections to other hubs");
        }
        // Open connections also keep the socket bound.
        shared.accepted().clear();
        shared.slots().values().for_each(|slot| slot.shut_down());
    }

    fn shared(&self) -> &Arc<TransportState> {
        &self.owner.shared
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl TransportState {
    async fn call(
        self: &Arc<Self>,
        node: NodeId,
        class: StreamClass,
        request: &[u8],
        limit: Duration,
    ) -> Result<Bytes, LinkError> {
        self.slot(node).call(self, class, request, limit).await
    }

    /// Returns the connection state for `node`, creating it on first use.
    fn slot(&self, node: NodeId) -> Arc<PeerSlot> {
        Arc::clone(self.slots().entry(node).or_insert_with(|| Arc::new(PeerSlot::new(node))))
    }

    fn slots(&self) -> MutexGuard<'_, BTreeMap<NodeId, Arc<PeerSlot>>> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn accepted(&self) -> MutexGuard<'_, BTreeMap<(NodeId, u64), Connection>> {
        self.accepted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn current_service(&self) -> Option<Arc<dyn PeerService>> {
        self.service.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn socket(&self) -> Option<Socket> {
        self.socket.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn client_tls(&self) -> ClientTls {
        self.tls.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Derives the QUIC stateless reset key from the cluster and store IDs. They are random and known only to the hubs,
/// which are trusted to close each other's connections.
fn restart_key(identity: &Identity) -> RestartKey {
    let secret = [identity.cluster.as_bytes().as_slice(), identity.store.as_bytes()].concat();
    RestartKey::new(blake3::derive_key("windlass 2026 peer listener stateless reset", &secret))
}

fn tls(tls: &PeerTls, node: NodeId) -> Result<(ServerTls, ClientTls), PeersError> {
    match &tls.certificate.describe().subject {
        Subject::Hub { node: found } if *found == node.to_string() => {}
        Subject::Hub { node: found } => {
            return Err(PeersError::Certificate { found: format!("hub {found}"), node });
        }
        Subject::Cluster { name, .. } => {
            return Err(PeersError::Certificate { found: format!("the agent of cluster {name}"), node });
        }
    }
    let server = ServerTls::new(tls.certificate.clone(), tls.bundle.clone(), PeerAdmission::Enrolment)?;
    let client = ClientTls::enrolled(tls.bundle.clone(), tls.certificate.clone());
    Ok((server.with_protocol(Protocol::Peers), client.with_protocol(Protocol::Peers)))
}

impl std::fmt::Debug for Peers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Peers").field("identity", &self.shared().identity).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for PeersConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeersConfig")
            .field("listen", &self.listen)
            .field("identity", &self.identity)
            .finish_non_exhaustive()
    }
}

//! Incoming TCP connections of agents. They get the same verification and limits as QUIC connections, and join the same
//! queue.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError, RwLock},
};

use rustls::{ServerConfig, server::Acceptor};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    task::JoinSet,
    time::{Instant, timeout},
};
use tokio_rustls::{LazyConfigAcceptor, StartHandshake};

use super::{
    TcpConnections,
    driver::{LinkSetup, close_reason, full_limits, tune},
    mux::{MuxLimits, Side},
};
use crate::{
    admission::HandshakeRateLimiter,
    endpoint::{
        Closed, EndpointError, ListenerControl, ListenerLimits, ServerTls,
        link::Link,
        listener::{ListenerState, with_grace},
    },
    identity::PeerIdentity,
    sockets::accept_tcp,
};

/// The number of concurrent TCP handshakes, in multiples of [`ListenerLimits::handshakes`]. They have no queue, and
/// slots of their own, so that slow TCP clients cannot lock out QUIC.
const HANDSHAKES_FACTOR: usize = 4;

/// The part of a listener's state that only TCP needs.
#[derive(Debug)]
pub(crate) struct TcpAdmission {
    pub(crate) connections: TcpConnections,
    config: RwLock<Arc<ServerConfig>>,
    slots: Semaphore,
    rate: Mutex<HandshakeRateLimiter>,
    start: Instant,
}

impl TcpAdmission {
    pub(crate) fn new(tls: &ServerTls, limits: &ListenerLimits) -> Result<Self, EndpointError> {
        Ok(Self {
            connections: TcpConnections::default(),
            config: RwLock::new(Arc::new(tls.quic().map_err(EndpointError::Tls)?)),
            slots: Semaphore::new(handshakes_max(limits)),
            rate: Mutex::new(HandshakeRateLimiter::new(limits.handshakes_per_second, limits.handshakes_per_second / 4)),
            start: Instant::now(),
        })
    }

    pub(crate) fn update_tls(&self, tls: &ServerTls) -> Result<(), EndpointError> {
        let config = Arc::new(tls.quic().map_err(EndpointError::Tls)?);
        *self.config.write().unwrap_or_else(PoisonError::into_inner) = config;
        Ok(())
    }

    fn config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.config.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns whether the rate limit allows a handshake now, and records it if so.
    fn try_start_handshake(&self) -> bool {
        let (mut rate, now) = (self.rate.lock().unwrap_or_else(PoisonError::into_inner), self.start.elapsed());
        let is_allowed = rate.wait(now).is_zero();
        if is_allowed {
            rate.admitted(now);
        }
        is_allowed
    }
}

fn handshakes_max(limits: &ListenerLimits) -> usize {
    limits.handshakes.max(1).saturating_mul(HANDSHAKES_FACTOR)
}

impl ListenerControl {
    /// Returns whether a TLS client requests this listener's protocol by ALPN.
    pub(crate) fn is_requested_by(&self, start: &StartHandshake<TcpStream>) -> bool {
        let (config, hello) = (self.shared.tcp.config(), start.client_hello());
        let is_own = |offered: &[u8]| config.alpn_protocols.iter().any(|own| own.as_slice() == offered);
        hello.alpn().is_some_and(|mut offered| offered.any(is_own))
    }

    /// Completes the handshake of a client that requested this listener's protocol, and queues the connection. Drops
    /// the socket if a limit is reached.
    pub(crate) async fn adopt(&self, start: StartHandshake<TcpStream>, remote: SocketAddr) {
        let shared = &self.shared;
        let is_allowed = shared.open_connections() < shared.limits.connections && shared.tcp.try_start_handshake();
        let Some(_slot) = shared.tcp.slots.try_acquire().ok().filter(|_| is_allowed) else {
            shared.count_refusal();
            return;
        };
        match handshake(shared, start, remote).await {
            Ok((link, identity)) => shared.enqueue(link, identity).await,
            Err(error) => {
                shared.count_failure();
                tracing::debug!(%remote, %error, "incoming TLS handshake of an agent failed");
            }
        }
    }
}

async fn handshake(
    shared: &ListenerState,
    start: StartHandshake<TcpStream>,
    remote: SocketAddr,
) -> Result<(Link, Option<PeerIdentity>), Closed> {
    let (limits, began) = (&shared.limits, Instant::now());
    let has_room = || shared.tcp.slots.available_permits() > handshakes_max(limits) / 2;
    let stream = with_grace(limits.handshake_timeout, has_room, start.into_stream(shared.tcp.config())).await?;
    let stream = stream.map_err(|error| close_reason(&error))?;
    let rtt = began.elapsed();
    let (tcp, session) = stream.get_ref();
    tune(tcp);
    let identity = PeerIdentity::from_chain(session.peer_certificates().unwrap_or_default())
        .map_err(|error| Closed::Untrusted { reason: error.to_string() })?;
    let mut allowed = full_limits(&limits.tuning);
    if identity.is_none() {
        allowed = MuxLimits { streams: 1, replaces_streams: false, window: limits.unauthenticated.bytes, ..allowed };
    }
    let setup = LinkSetup { side: Side::Listener, limits: allowed, tuning: &limits.tuning, remote, rtt };
    Ok((Link::Tcp(shared.tcp.connections.start(stream, &setup)), identity))
}

/// Accepts connections on a socket that serves only agents, until the task is aborted.
pub(crate) async fn serve(socket: TcpListener, control: ListenerControl) {
    let slots = Arc::new(Semaphore::new(handshakes_max(&control.shared.limits)));
    // Handshakes live in this set, so that aborting this task ends them too.
    let mut handshakes = JoinSet::new();
    while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
        while handshakes.try_join_next().is_some() {}
        let (tcp, remote) = accept_tcp(&socket).await;
        let control = control.clone();
        handshakes.spawn(async move {
            let hello = LazyConfigAcceptor::new(Acceptor::default(), tcp);
            let hello = timeout(control.shared.limits.handshake_timeout, hello).await;
            drop(slot);
            match hello {
                Ok(Ok(start)) if control.is_requested_by(&start) => control.adopt(start, remote).await,
                _ => tracing::debug!(%remote, "closing a TCP connection to the agent port: the client is not an agent"),
            }
        });
    }
}

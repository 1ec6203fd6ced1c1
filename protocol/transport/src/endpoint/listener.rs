//! Incoming QUIC connections: performs handshakes at a limited rate and returns the established connections.
//!
//! One task takes connection attempts from quinn's bounded queue. Under load it first makes clients validate their
//! address (a stateless retry), and then serves the newest attempts as fast as earlier handshakes finish. quinn drops
//! attempts when too many are waiting, so a flood does not increase memory use. Connections over TCP join the same
//! queue after their handshake.

use std::{
    net::SocketAddr,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use quinn::{Endpoint, Incoming, ServerConfig, TokioRuntime, crypto::rustls::QuicServerConfig};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot},
    task::{JoinHandle, JoinSet},
    time::{Instant, sleep, timeout},
};

use super::{
    CloseCode, Closed, Connection, Dialer, EndpointError, Link, ListenerLimits, Peer, ServerTls, UnauthenticatedLimits,
    connection::identity_of,
    link::SLOW_LINK_TIMEOUT,
    restart,
    socket::with_small_batches,
    tcp::accept::{self, TcpAdmission},
    udp_socket,
};
use crate::{
    admission::{AttemptStarts, HandshakeRateLimiter, WaitingAttempts, is_overdue},
    identity::{IdentityError, PeerIdentity},
    sockets::tcp_listener,
};

/// The buffer size for one waiting connection attempt. It has room for a ClientHello, which needs two packets.
const WAITING_BYTES_EACH: u64 = 16 * 1024;

/// The total buffer size for all waiting connection attempts.
const WAITING_BYTES_TOTAL: u64 = 16 * 1024 * 1024;

/// The number of concurrent handshakes with validated addresses, in multiples of [`ListenerLimits::handshakes`].
///
/// A client that is slow or has given up keeps its slot until the timeout, and in a burst many clients are. The slots
/// must then still turn over fast enough for a whole fleet: by default, 100 times a second.
const VALIDATED_FACTOR: usize = 8;

/// How long an unfinished handshake counts against [`ListenerLimits::recent_handshakes`]. It exceeds the round-trip time
/// of a satellite link.
const RECENT: Duration = Duration::from_secs(1);

/// A bound QUIC socket that accepts connections. Dropping it stops new connections; those already accepted stay open.
#[derive(Debug)]
pub struct Listener {
    accepted: mpsc::Receiver<Connection>,
    control: ListenerControl,
    admission: JoinHandle<()>,
    /// The tasks that accept TCP connections. Dropping the set aborts them.
    tcp_admission: JoinSet<()>,
    /// If the listener has its own thread, dropping this lets that thread end.
    pub(super) thread: Option<oneshot::Sender<()>>,
}

/// A handle for controlling a [`Listener`] from another task.
#[derive(Debug, Clone)]
pub struct ListenerControl {
    pub(super) shared: Arc<ListenerState>,
}

/// The connection counters of a listener, since it was bound.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ListenerStats {
    /// The number of connections that completed their handshake and were queued for `accept`.
    pub accepted: u64,
    /// The number of attempts that had to validate their address with a QUIC Retry.
    pub retried: u64,
    /// The number of attempts or connections that were refused because a limit was reached.
    pub refused: u64,
    /// The number of handshakes that failed because of a certificate, a protocol mismatch or a timeout.
    pub failed: u64,
    /// The number of connections that are currently open.
    pub open: usize,
    /// The number of open connections without a client certificate.
    pub unauthenticated: usize,
}

#[derive(Debug)]
pub(super) struct ListenerState {
    pub(super) endpoint: Endpoint,
    pub(super) tcp: TcpAdmission,
    pub(super) limits: ListenerLimits,
    /// The queue of [`Listener::accept`]. It ends with the task that admits QUIC connections.
    queue: mpsc::WeakSender<Connection>,
    unauthenticated_slots: Arc<Semaphore>,
    accepted: AtomicU64,
    retried: AtomicU64,
    refused: AtomicU64,
    failed: AtomicU64,
}

impl Listener {
    /// Binds `address`; port 0 picks a free port. Must be called inside a tokio runtime, whose threads then serve the
    /// listener. Use a dedicated runtime if other tasks must not delay it.
    pub fn bind(address: SocketAddr, tls: &ServerTls, limits: ListenerLimits) -> Result<Self, EndpointError> {
        let config = server_config(tls, &limits)?;
        let failed = |source| EndpointError::Bind { address, source };
        let socket = udp_socket(address, limits.tuning.socket_buffer).map_err(failed)?;
        let identity = restart::endpoint_config(limits.restart_key.as_ref());
        let socket = with_small_batches(socket).map_err(failed)?;
        let runtime = Arc::new(TokioRuntime);
        let endpoint = Endpoint::new_with_abstract_socket(identity, Some(config), socket, runtime).map_err(failed)?;
        let (sender, accepted) = mpsc::channel(limits.handshakes.max(1));
        let shared = Arc::new(ListenerState {
            endpoint,
            tcp: TcpAdmission::new(tls, &limits)?,
            queue: sender.downgrade(),
            unauthenticated_slots: Arc::new(Semaphore::new(limits.unauthenticated.connections)),
            limits,
            accepted: AtomicU64::new(0),
            retried: AtomicU64::new(0),
            refused: AtomicU64::new(0),
            failed: AtomicU64::new(0),
        });
        let admission = tokio::spawn(admit(Arc::clone(&shared), sender));
        Ok(Self {
            accepted,
            control: ListenerControl { shared },
            admission,
            tcp_admission: JoinSet::new(),
            thread: None,
        })
    }

    /// Also accepts connections over TCP at `address`, and returns the bound address. To share a port with the API, use
    /// [`HttpsControl::share_with`](crate::https::HttpsControl::share_with) instead.
    pub fn listen_tcp(&mut self, address: SocketAddr) -> Result<SocketAddr, EndpointError> {
        let failed = |source| EndpointError::Bind { address, source };
        let socket = tcp_listener(address).map_err(failed)?;
        let local = socket.local_addr().map_err(failed)?;
        self.tcp_admission.spawn(accept::serve(socket, self.control.clone()));
        Ok(local)
    }

    /// Returns the next connection that has completed its handshake, or `None` once the listener is closed.
    /// Cancel-safe.
    pub async fn accept(&mut self) -> Option<Connection> {
        self.accepted.recv().await
    }

    /// Returns a handle for replacing certificates, reading counters and shutting down.
    #[must_use]
    pub fn control(&self) -> ListenerControl {
        self.control.clone()
    }

    /// Returns the local address of the socket.
    pub fn local_address(&self) -> Result<SocketAddr, EndpointError> {
        self.control.local_address()
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.admission.abort();
        // Refuse later connection attempts, which would otherwise wait for a response until they time out.
        self.control.shared.endpoint.set_server_config(None);
        drop(self.thread.take());
    }
}

impl ListenerControl {
    /// Returns a dialer that shares the listener's socket, so that incoming and outgoing connections use one port.
    /// [`close`](Self::close) also closes the dialer's connections.
    #[must_use]
    pub fn dialer(&self) -> Dialer {
        Dialer::from_endpoint(self.shared.endpoint.clone(), self.shared.limits.tuning.clone())
    }

    /// Returns the local address of the socket.
    pub fn local_address(&self) -> Result<SocketAddr, EndpointError> {
        self.shared
            .endpoint
            .local_addr()
            .map_err(|source| EndpointError::Bind { address: SocketAddr::from(([0, 0, 0, 0], 0)), source })
    }

    /// Replaces the certificate, key and trust bundle for new handshakes. Open connections are not verified again, so
    /// the caller must close any that are no longer trusted.
    pub fn update_tls(&self, tls: &ServerTls) -> Result<(), EndpointError> {
        let config = server_config(tls, &self.shared.limits)?;
        self.shared.endpoint.set_server_config(Some(config));
        self.shared.tcp.update_tls(tls)
    }

    #[must_use]
    pub fn stats(&self) -> ListenerStats {
        let shared = &self.shared;
        ListenerStats {
            accepted: shared.accepted.load(Ordering::Relaxed),
            retried: shared.retried.load(Ordering::Relaxed),
            refused: shared.refused.load(Ordering::Relaxed),
            failed: shared.failed.load(Ordering::Relaxed),
            open: shared.open_connections(),
            unauthenticated: shared
                .limits
                .unauthenticated
                .connections
                .saturating_sub(shared.unauthenticated_slots.available_permits()),
        }
    }

    /// Closes the listener and all of its connections.
    pub fn close(&self, code: CloseCode, reason: &str) {
        self.shared.endpoint.close(code.varint(), reason.as_bytes());
        self.shared.tcp.connections.close(code, reason);
    }

    /// Waits until peers have been notified of the shutdown, which takes at most a few round trips.
    pub async fn wait_idle(&self) {
        self.shared.endpoint.wait_idle().await;
        self.shared.tcp.connections.wait_idle().await;
    }
}

impl ListenerState {
    pub(super) fn open_connections(&self) -> usize {
        self.endpoint.open_connections().saturating_add(self.tcp.connections.count())
    }

    pub(super) fn count_refusal(&self) {
        self.refused.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_failure(&self) {
        self.failed.fetch_add(1, Ordering::Relaxed);
    }

    /// Applies the limits for the peer of a completed handshake, and waits for room in the queue of
    /// [`Listener::accept`].
    pub(super) async fn enqueue(&self, link: Link, identity: Option<PeerIdentity>) {
        let limits = &self.limits.unauthenticated;
        let connection = Connection::accepted(link, identity, &self.limits.tuning, limits);
        if connection.peer() == &Peer::Unauthenticated {
            let Ok(place) = Arc::clone(&self.unauthenticated_slots).try_acquire_owned() else {
                self.count_refusal();
                connection.close(
                    CloseCode::BUSY,
                    "the hub has too many connections without a client certificate; retry later",
                );
                return;
            };
            tokio::spawn(limit_lifetime(connection.clone(), *limits, place));
        }
        // Without a queue the listener was dropped, in which case the connection is dropped too.
        if let Some(queue) = self.queue.upgrade() {
            self.accepted.fetch_add(1, Ordering::Relaxed);
            let _ = queue.send(connection).await;
        }
    }
}

/// Awaits a handshake for `period`, and for further periods up to a minute in total while `has_room` returns true. A
/// slow link thus gets the time that it needs, unless other clients need its slot.
pub(super) async fn with_grace<F: Future>(
    period: Duration,
    has_room: impl Fn() -> bool,
    handshake: F,
) -> Result<F::Output, Closed> {
    let mut handshake = pin!(handshake);
    let start = Instant::now();
    loop {
        match timeout(period, &mut handshake).await {
            Ok(output) => return Ok(output),
            Err(_) if has_room() && start.elapsed() < SLOW_LINK_TIMEOUT => {}
            Err(_) => return Err(Closed::TimedOut),
        }
    }
}

fn server_config(tls: &ServerTls, limits: &ListenerLimits) -> Result<ServerConfig, EndpointError> {
    let crypto = tls.quic().map_err(EndpointError::Tls)?;
    let crypto = QuicServerConfig::try_from(crypto)
        .map_err(|error| EndpointError::Tls(IdentityError::crypto("QUIC setup", error)))?;
    let mut config = ServerConfig::with_crypto(Arc::new(crypto));
    config
        .transport_config(limits.tuning.listening(&limits.unauthenticated)?)
        .migration(true)
        .max_incoming(limits.waiting)
        .incoming_buffer_size(WAITING_BYTES_EACH)
        .incoming_buffer_size_total(WAITING_BYTES_TOTAL);
    Ok(config)
}

fn handshakes_max(limits: &ListenerLimits) -> usize {
    limits.handshakes.max(1).saturating_mul(VALIDATED_FACTOR)
}

/// Starts a handshake for each connection attempt, within the listener's limits, until the endpoint closes or the
/// [`Listener`] is dropped. `_queue` keeps the queue of [`Listener::accept`] open until then.
async fn admit(shared: Arc<ListenerState>, _queue: mpsc::Sender<Connection>) {
    let limits = &shared.limits;
    let slots = Arc::new(Semaphore::new(handshakes_max(limits)));
    let recent = Arc::new(Semaphore::new(limits.recent_handshakes.max(1)));
    let crowded = handshakes_max(limits).saturating_sub(limits.handshakes.div_ceil(2));
    let mut rate = HandshakeRateLimiter::new(limits.handshakes_per_second, limits.handshakes_per_second / 4);
    let start = Instant::now();
    // Handshakes live in this set, so that aborting this task ends them too.
    let mut handshakes = JoinSet::new();
    let (mut waiting, mut starts) = (WaitingAttempts::new(), AttemptStarts::new());
    loop {
        let delay = rate.wait(start.elapsed());
        let next_slot = async {
            if !delay.is_zero() {
                sleep(delay).await;
            }
            let turn = Arc::clone(&recent).acquire_owned().await;
            (turn, Arc::clone(&slots).acquire_owned().await)
        };
        tokio::select! {
            biased;
            (Ok(turn), Ok(slot)) = next_slot, if !waiting.is_empty() => {
                let Some(incoming) = waiting.pop(start.elapsed(), Incoming::ignore) else { continue };
                while handshakes.try_join_next().is_some() {}
                if shared.open_connections() >= limits.connections {
                    shared.count_refusal();
                    incoming.refuse();
                    continue;
                }
                rate.admitted(start.elapsed());
                handshakes.spawn(handshake(Arc::clone(&shared), incoming, slot, turn));
            }
            incoming = shared.endpoint.accept() => {
                let Some(incoming) = incoming else { return };
                let now = start.elapsed();
                waiting.expire(now, Incoming::ignore);
                let pressed = slots.available_permits() <= crowded
                    || recent.available_permits() == 0
                    || !rate.wait(now).is_zero();
                // A listener with room also serves an old attempt, whose first packets a bad link may have lost.
                let began = if pressed { starts.record(now, incoming.orig_dst_cid()) } else { now };
                if is_overdue(began, now) {
                    incoming.ignore();
                } else if pressed && !incoming.remote_address_validated() && incoming.may_retry() {
                    shared.retried.fetch_add(1, Ordering::Relaxed);
                    if let Err(error) = incoming.retry() {
                        error.into_incoming().refuse();
                    }
                } else {
                    waiting.push(began, incoming);
                }
            }
        }
    }
}

/// Completes one handshake. Keeps the handshake slot until the connection is in the queue of [`Listener::accept`], and
/// `turn` for at most [`RECENT`].
async fn handshake(
    shared: Arc<ListenerState>,
    incoming: Incoming,
    slot: OwnedSemaphorePermit,
    turn: OwnedSemaphorePermit,
) {
    let remote = incoming.remote_address();
    let limits = &shared.limits;
    let finished = async {
        let connecting = incoming.accept().map_err(Closed::from)?;
        let has_room = || slot.semaphore().available_permits() > handshakes_max(limits) / 2;
        let completion = with_grace(limits.handshake_timeout, has_room, connecting);
        keeping_turn(turn, completion).await?.map_err(Closed::from)
    };
    let inner = match finished.await {
        Ok(inner) => inner,
        Err(error) => {
            shared.count_failure();
            tracing::debug!(%remote, %error, "incoming QUIC handshake failed");
            return;
        }
    };
    match identity_of(&inner) {
        Ok(identity) => shared.enqueue(Link::Quic(inner), identity).await,
        Err(error) => {
            shared.count_failure();
            tracing::debug!(%remote, %error, "closing an incoming connection: the client certificate is unusable");
            inner.close(CloseCode::IDENTITY.varint(), error.to_string().as_bytes());
        }
    }
    drop(slot);
}

/// Awaits a handshake, and releases `turn` when the handshake has finished or is no longer recent.
async fn keeping_turn<F: Future>(turn: OwnedSemaphorePermit, handshake: F) -> F::Output {
    let mut handshake = pin!(handshake);
    if let Ok(output) = timeout(RECENT, &mut handshake).await {
        return output;
    }
    drop(turn);
    handshake.await
}

/// Closes an unauthenticated connection after its lifetime. Until it closes, `place` counts it against the connection
/// limit.
async fn limit_lifetime(connection: Connection, limits: UnauthenticatedLimits, place: OwnedSemaphorePermit) {
    let start = Instant::now();
    while timeout(limits.lifetime, connection.closed()).await.is_err() {
        let has_room = place.semaphore().available_permits() > limits.connections / 2;
        // Rounding down to whole lifetimes keeps the limit exact on a fast link.
        if !has_room || start.elapsed().saturating_add(limits.lifetime) > connection.scaled_timeout(limits.lifetime) {
            connection.close(CloseCode::DEADLINE, "time limit for a connection without a certificate reached");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_slow_handshake_continues_without_its_turn() {
        let recent = Arc::new(Semaphore::new(1));
        let turn = Arc::clone(&recent).try_acquire_owned().unwrap();
        let slow = async {
            let is_kept_at_first = recent.available_permits() == 0;
            (is_kept_at_first, recent.acquire().await.is_ok())
        };
        assert_eq!(windlass_test_support::soon(keeping_turn(turn, slow)).await, (true, true));
    }
}

//! TLS over TCP for the hub's API (7443/tcp). ALPN selects HTTP/2 or HTTP/1.1, and client certificates are accepted if
//! a CA is configured.
//!
//! This module provides byte streams; the hub's API server implements HTTP on top of them. Handshakes are limited in
//! number and duration, so idle connections cannot accumulate. Agents can share the port: ALPN identifies them.

mod clients;
mod custom;
mod plain;
mod single;

use std::{
    fmt, io,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::{Arc, OnceLock, PoisonError, RwLock},
    task::{Context, Poll},
    time::Duration,
};

use rustls::{ServerConfig, server::Acceptor};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpListener,
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    task::{JoinHandle, JoinSet},
    time::{Instant, timeout_at},
};
use tokio_rustls::LazyConfigAcceptor;

use self::custom::{CertificateResolver, CustomSlot};
pub use self::{
    clients::{ClientAuthority, ClientCertificate},
    custom::{CustomCertificate, CustomCertificateError, OWN_SERVER_NAME},
    plain::PlainListener,
    single::SingleCertificate,
};
use crate::{
    endpoint::{EndpointError, ListenerControl, ServerTls},
    sockets::{accept_tcp, tcp_listener},
};

/// The connection and handshake limits of an HTTPS listener.
#[derive(Debug, Clone)]
pub struct HttpsLimits {
    /// The maximum number of open connections. The default allows 2,000 watches in addition to ordinary requests.
    pub connections: usize,
    /// The maximum number of concurrent handshakes, and of established connections that wait for `accept`.
    pub handshakes: usize,
    /// The time allowed for a TLS handshake.
    pub handshake_timeout: Duration,
}

impl Default for HttpsLimits {
    fn default() -> Self {
        Self { connections: 4_096, handshakes: 128, handshake_timeout: Duration::from_secs(10) }
    }
}

/// A bound TCP socket that accepts TLS connections. Dropping it stops new connections; those already accepted stay
/// open.
#[derive(Debug)]
pub struct HttpsListener {
    accepted: mpsc::Receiver<(ApiStream, SocketAddr)>,
    control: HttpsControl,
    local: SocketAddr,
    admission: JoinHandle<()>,
}

/// A handle for replacing the certificate of an [`HttpsListener`] from another task.
#[derive(Debug, Clone)]
pub struct HttpsControl {
    config: Arc<RwLock<Arc<ServerConfig>>>,
    clients: ClientAuthority,
    custom: CustomSlot,
    agents: Arc<OnceLock<(ListenerControl, IpAddr)>>,
}

/// One connection of an API client. Counts against [`HttpsLimits::connections`] until it is dropped.
#[derive(Debug)]
pub struct ApiStream {
    stream: Box<dyn ByteStream>,
    certificate: Option<Arc<ClientCertificate>>,
    _place: OwnedSemaphorePermit,
}

/// A TCP stream, with or without TLS.
trait ByteStream: AsyncRead + AsyncWrite + Unpin + Send + Sync + fmt::Debug {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + Sync + fmt::Debug> ByteStream for T {}

/// A listener of the API.
#[derive(Debug)]
pub enum ApiListener {
    Tls(HttpsListener),
    Plain(PlainListener),
}

impl ApiListener {
    /// Returns the next connection, or `None` if the listener has failed. Cancel-safe.
    pub async fn accept(&mut self) -> Option<(ApiStream, SocketAddr)> {
        match self {
            Self::Tls(listener) => listener.accept().await,
            Self::Plain(listener) => listener.accept().await,
        }
    }
}

impl HttpsListener {
    /// Binds `address` (port 0 picks a free one). To be called inside a tokio runtime.
    pub fn bind(address: SocketAddr, tls: &ServerTls, limits: HttpsLimits) -> Result<Self, EndpointError> {
        Self::bind_for(address, tls, limits, ClientAuthority::default())
    }

    /// Binds `address` like [`Self::bind`], and also accepts client certificates issued by the CAs in `clients`.
    pub fn bind_for(
        address: SocketAddr,
        tls: &ServerTls,
        limits: HttpsLimits,
        clients: ClientAuthority,
    ) -> Result<Self, EndpointError> {
        let custom = CustomSlot::default();
        let config = Arc::new(RwLock::new(server_config(tls, &clients, &custom)?));
        let control = HttpsControl { config, clients, custom, agents: Arc::default() };
        let failed = |source| EndpointError::Bind { address, source };
        let listener = tcp_listener(address).map_err(failed)?;
        let local = listener.local_addr().map_err(failed)?;
        let (sender, accepted) = mpsc::channel(limits.handshakes.max(1));
        let admission = tokio::spawn(admit(listener, control.clone(), limits, sender));
        Ok(Self { accepted, control, local, admission })
    }

    /// Returns the next connection that has completed its handshake, or `None` if the accept task has failed.
    /// Cancel-safe.
    pub async fn accept(&mut self) -> Option<(ApiStream, SocketAddr)> {
        self.accepted.recv().await
    }

    /// Returns the local address of the socket.
    #[must_use]
    pub fn local_address(&self) -> SocketAddr {
        self.local
    }

    /// Returns a handle for replacing the certificate.
    #[must_use]
    pub fn control(&self) -> HttpsControl {
        self.control.clone()
    }
}

impl Drop for HttpsListener {
    fn drop(&mut self) {
        self.admission.abort();
    }
}

impl HttpsControl {
    /// Replaces the hub's own certificate and key for new handshakes.
    pub fn update_tls(&self, tls: &ServerTls) -> Result<(), EndpointError> {
        let config = server_config(tls, &self.clients, &self.custom)?;
        // A poisoned lock still contains a valid configuration, because the value is only ever replaced as a whole.
        *self.config.write().unwrap_or_else(PoisonError::into_inner) = config;
        Ok(())
    }

    /// Serves `certificate` in new handshakes that request one of its names.
    pub fn set_custom_certificate(&self, certificate: CustomCertificate) {
        *self.custom.write().unwrap_or_else(PoisonError::into_inner) = Some(certificate);
    }

    /// Passes clients that connect to `address` and request the agents' protocol to `agents`, whose certificates and
    /// limits then apply. `address` may be a wildcard. Only the first call has an effect.
    pub fn share_with(&self, agents: ListenerControl, address: IpAddr) {
        self.agents.get_or_init(|| (agents, address));
    }

    /// Returns the listener for agents, if it shares the port at the local address `local`.
    fn agents_at(&self, local: SocketAddr) -> Option<&ListenerControl> {
        let (agents, address) = self.agents.get()?;
        (address.is_unspecified() || address.to_canonical() == local.ip().to_canonical()).then_some(agents)
    }

    fn current(&self) -> Arc<ServerConfig> {
        let config = self.config.read().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(&config)
    }
}

impl ApiStream {
    /// Returns the client certificate that was verified in the handshake, if there is one.
    #[must_use]
    pub fn client_certificate(&self) -> Option<Arc<ClientCertificate>> {
        self.certificate.clone()
    }
}

impl AsyncRead for ApiStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for ApiStream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

fn server_config(
    tls: &ServerTls,
    clients: &ClientAuthority,
    custom: &CustomSlot,
) -> Result<Arc<ServerConfig>, EndpointError> {
    let mut config = tls.https(Arc::clone(&clients.0)).map_err(EndpointError::Tls)?;
    config.cert_resolver = Arc::new(CertificateResolver { own: config.cert_resolver, custom: Arc::clone(custom) });
    Ok(Arc::new(config))
}

/// Accepts connections until the listener is dropped. While a limit is reached, new clients wait in the kernel's
/// backlog or are refused by the kernel.
async fn admit(
    listener: TcpListener,
    control: HttpsControl,
    limits: HttpsLimits,
    accepted: mpsc::Sender<(ApiStream, SocketAddr)>,
) {
    let places = Arc::new(Semaphore::new(limits.connections.max(1)));
    let slots = Arc::new(Semaphore::new(limits.handshakes.max(1)));
    let mut handshakes = JoinSet::new();
    loop {
        while handshakes.try_join_next().is_some() {}
        let Ok(place) = Arc::clone(&places).acquire_owned().await else {
            return;
        };
        let Ok(slot) = Arc::clone(&slots).acquire_owned().await else {
            return;
        };
        let (tcp, remote) = accept_tcp(&listener).await;
        let (control, accepted) = (control.clone(), accepted.clone());
        let deadline = Instant::now() + limits.handshake_timeout;
        handshakes.spawn(async move {
            let agents = tcp.local_addr().ok().and_then(|local| control.agents_at(local));
            let Ok(Ok(start)) = timeout_at(deadline, LazyConfigAcceptor::new(Acceptor::default(), tcp)).await else {
                tracing::debug!(%remote, "an API client did not start a TLS handshake");
                return;
            };
            if let Some(agents) = agents.filter(|agents| agents.is_requested_by(&start)) {
                drop((place, slot));
                return Box::pin(agents.adopt(start, remote)).await;
            }
            match timeout_at(deadline, start.into_stream(control.current())).await {
                Ok(Ok(stream)) => {
                    let leaf = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
                    let certificate = leaf.and_then(|leaf| ClientCertificate::read(leaf)).map(Arc::new);
                    let stream = ApiStream { stream: Box::new(stream), certificate, _place: place };
                    // Sending fails only if the listener was dropped, in which case the stream is dropped too.
                    let _ = accepted.send((stream, remote)).await;
                }
                Ok(Err(error)) => tracing::debug!(%remote, %error, "TLS handshake with an API client failed"),
                Err(_) => tracing::debug!(%remote, "TLS handshake with an API client timed out"),
            }
            drop(slot);
        });
    }
}

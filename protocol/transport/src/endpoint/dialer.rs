//! Outgoing connections: resolves a hub's address, connects, and verifies its certificate.
//!
//! A completed handshake does not mean that the hub accepted this client; see the crate documentation. The caller is
//! responsible for retries, using [`crate::backoff`].

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use quinn::{ClientConfig, Endpoint, EndpointConfig, TokioRuntime, crypto::rustls::QuicClientConfig};
use rustls::pki_types::ServerName;
use tokio::{net::lookup_host, time::timeout};

use super::{
    ClientTls, CloseCode, Closed, Connection, EndpointError, Link, TcpFallback, Tuning, TunnelError,
    connection::identity_of, fallback::Fallback, link::SLOW_LINK_TIMEOUT, udp_socket,
};
use crate::identity::IdentityError;

/// The maximum number of IP addresses that are tried for one host name.
const MAX_ADDRESSES: usize = 4;

/// The timeout for a DNS lookup and for the first response from an address. It allows two retransmissions over a
/// satellite link.
pub(super) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// An error in connecting to a hub.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// The address is not a host name or an IP address with an optional port.
    #[error("invalid address {address:?}: expected HOST:PORT")]
    Address { address: String },
    /// The DNS lookup failed or returned no address.
    #[error("cannot resolve {address}")]
    Resolve {
        address: String,
        /// The error from the system's resolver.
        #[source]
        source: io::Error,
    },
    /// This client's certificates do not form a valid TLS configuration.
    #[error("cannot set up TLS")]
    Tls(#[source] IdentityError),
    /// A tuning value is outside the range that QUIC supports, or the dialer is closed.
    #[error("cannot dial {address}: {reason}")]
    Setup {
        address: String,
        /// The underlying error message.
        reason: String,
    },
    /// The handshake timed out. The message names UDP, because a firewall often lets the same port through for TCP,
    /// so a test with curl or nc succeeds.
    #[error(
        "cannot connect to {address}: timed out without a response over UDP (QUIC); check that the hub is running and \
         that no firewall blocks UDP to this port"
    )]
    NoResponse {
        /// The dialled address, followed by the last IP address that was tried if that is known.
        address: String,
    },
    /// The handshake failed. [`Closed::Untrusted`] means that the server is not a trusted hub.
    #[error("cannot connect to {}", describe_address(address, *remote))]
    Handshake {
        address: String,
        /// The last IP address that was tried.
        remote: SocketAddr,
        #[source]
        source: Closed,
    },
    /// No address of the host accepted a TCP connection.
    #[error("cannot connect to {address}")]
    Tcp {
        address: String,
        #[source]
        source: io::Error,
    },
    /// The HTTP proxy did not open a tunnel.
    #[error("cannot connect to {address}")]
    Tunnel {
        address: String,
        #[source]
        source: TunnelError,
    },
    /// QUIC got no response, and TCP failed too.
    #[error("{quic}; the TCP fallback failed too")]
    Unreachable {
        /// The message of the QUIC attempt's error.
        quic: String,
        #[source]
        tcp: Box<dyn std::error::Error + Send + Sync>,
    },
}

/// A bound QUIC socket that can carry many outgoing connections.
#[derive(Debug, Clone)]
pub struct Dialer {
    endpoint: Endpoint,
    tuning: Tuning,
    fallback: Option<Arc<Fallback>>,
}

/// The parsed address of a hub.
#[derive(Debug)]
pub(crate) struct Target<'a> {
    pub(super) address: &'a str,
    host: &'a str,
    port: u16,
}

impl<'a> Target<'a> {
    pub(super) fn parse(address: &'a str, default_port: u16) -> Result<Self, DialError> {
        split_address(address, default_port).map(|(host, port)| Self { address, host, port })
    }

    /// Returns the host and port in the form that URLs use.
    pub(super) fn authority(&self) -> String {
        let Self { host, port, .. } = self;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }

    /// Returns the name to send as SNI, for the benefit of proxies. The hub is verified by its SPIFFE id instead.
    pub(super) fn server_name(&self) -> &str {
        if ServerName::try_from(self.host).is_ok() { self.host } else { "windlass.invalid" }
    }

    /// Returns the IP addresses to try, in order.
    pub(super) async fn resolve(&self) -> Result<Vec<SocketAddr>, DialError> {
        let found = timeout(ATTEMPT_TIMEOUT, lookup_host((self.host, self.port)))
            .await
            .map_err(|_| self.unresolved(io::ErrorKind::TimedOut.into()))?
            .map_err(|source| self.unresolved(source))?;
        Ok(alternate_families(found).into_iter().take(MAX_ADDRESSES).collect())
    }

    fn unresolved(&self, source: io::Error) -> DialError {
        DialError::Resolve { address: self.address.to_owned(), source }
    }
}

impl Dialer {
    /// Binds a free port on all interfaces, for both IPv6 and IPv4 if the system supports both. Must be called inside a
    /// tokio runtime.
    pub fn bind(tuning: Tuning) -> Result<Self, EndpointError> {
        let dual = SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0));
        let v4 = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        Self::bind_to(dual, tuning.clone()).or_else(|_| Self::bind_to(v4, tuning))
    }

    /// Binds the given local address.
    pub fn bind_to(address: SocketAddr, tuning: Tuning) -> Result<Self, EndpointError> {
        let failed = |source| EndpointError::Bind { address, source };
        let socket = udp_socket(address, tuning.socket_buffer).map_err(failed)?;
        let endpoint =
            Endpoint::new(EndpointConfig::default(), None, socket, Arc::new(TokioRuntime)).map_err(failed)?;
        Ok(Self::from_endpoint(endpoint, tuning))
    }

    /// Makes the dialer use TLS over TCP where QUIC gets no response. Such a connection closes with
    /// [`Closed::QuicAvailable`] once QUIC works.
    #[must_use]
    pub fn with_tcp_fallback(mut self, settings: TcpFallback) -> Self {
        self.fallback = Some(Arc::new(Fallback::new(settings)));
        self
    }

    pub(super) fn tuning(&self) -> &Tuning {
        &self.tuning
    }

    /// Creates a dialer that shares the socket of a listener.
    pub(super) fn from_endpoint(endpoint: Endpoint, tuning: Tuning) -> Self {
        Self { endpoint, tuning, fallback: None }
    }

    /// Connects to the hub at `address` (`host:port`), trying up to four IP addresses of the host. The port defaults to
    /// that of the protocol in `tls`.
    pub async fn dial(&self, address: &str, tls: &ClientTls) -> Result<Connection, DialError> {
        let target = Target::parse(address, tls.protocol.port())?;
        match &self.fallback {
            Some(fallback) => Box::pin(fallback.dial(self, &target, tls)).await,
            None => self.dial_quic(&target, tls, &target.resolve().await?, &AtomicBool::new(false)).await,
        }
    }

    /// Connects over QUIC to the first of `remotes` that accepts. Sets `has_response` as soon as one of them responds.
    pub(super) async fn dial_quic(
        &self,
        target: &Target<'_>,
        tls: &ClientTls,
        remotes: &[SocketAddr],
        has_response: &AtomicBool,
    ) -> Result<Connection, DialError> {
        let config = self.client_config(target.address, tls)?;
        let mut last = target.unresolved(io::ErrorKind::NotFound.into());
        for &remote in remotes {
            match self.connect(target, remote, config.clone(), has_response).await {
                Ok(connection) => return Ok(connection),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Returns the local address of the socket.
    pub fn local_address(&self) -> io::Result<SocketAddr> {
        self.endpoint.local_addr()
    }

    /// Switches to another local socket and keeps the connections open, as happens when the network changes.
    pub fn rebind(&self, address: SocketAddr) -> Result<(), EndpointError> {
        let failed = |source| EndpointError::Bind { address, source };
        let socket = udp_socket(address, self.tuning.socket_buffer).map_err(failed)?;
        self.endpoint.rebind(socket).map_err(failed)
    }

    /// Closes every connection of this dialer.
    pub fn close(&self, code: CloseCode, reason: &str) {
        self.endpoint.close(code.varint(), reason.as_bytes());
        if let Some(fallback) = &self.fallback {
            fallback.connections.close(code, reason);
        }
    }

    /// Waits until peers have been notified of closed connections, which takes at most a few round trips.
    pub async fn wait_idle(&self) {
        self.endpoint.wait_idle().await;
        if let Some(fallback) = &self.fallback {
            fallback.connections.wait_idle().await;
        }
    }

    fn client_config(&self, address: &str, tls: &ClientTls) -> Result<ClientConfig, DialError> {
        let crypto = tls.quic().map_err(DialError::Tls)?;
        let crypto = QuicClientConfig::try_from(crypto)
            .map_err(|error| DialError::Tls(IdentityError::crypto("QUIC setup", error)))?;
        let mut config = ClientConfig::new(Arc::new(crypto));
        let transport = self
            .tuning
            .dialing()
            .map_err(|error| DialError::Setup { address: address.to_owned(), reason: error.to_string() })?;
        config.transport_config(transport);
        Ok(config)
    }

    async fn connect(
        &self,
        target: &Target<'_>,
        remote: SocketAddr,
        config: ClientConfig,
        has_response: &AtomicBool,
    ) -> Result<Connection, DialError> {
        let (address, name) = (target.address, target.server_name());
        let failed = |source: Closed| {
            if source == Closed::TimedOut {
                DialError::NoResponse { address: describe_address(address, remote) }
            } else {
                DialError::Handshake { address: address.to_owned(), remote, source }
            }
        };
        let mut connecting = self
            .endpoint
            .connect_with(config, remote, name)
            .map_err(|error| DialError::Setup { address: address.to_owned(), reason: error.to_string() })?;
        // If the handshake has failed, awaiting it below returns the error.
        let _ = timeout(ATTEMPT_TIMEOUT, connecting.handshake_data()).await.map_err(|_| failed(Closed::TimedOut))?;
        has_response.store(true, Ordering::Relaxed);
        // From here on, QUIC's idle timeout ends a handshake that makes no progress.
        let inner = timeout(SLOW_LINK_TIMEOUT, connecting)
            .await
            .map_err(|_| failed(Closed::TimedOut))?
            .map_err(|error| failed(error.into()))?;
        let identity = identity_of(&inner).map_err(DialError::Tls)?;
        Ok(Connection::dialed(Link::Quic(inner), identity, &self.tuning))
    }
}

/// Orders addresses so that IPv6 and IPv4 alternate, starting with the resolver's first choice. Otherwise the addresses
/// of an unreachable family could use up all attempts.
fn alternate_families(found: impl Iterator<Item = SocketAddr>) -> Vec<SocketAddr> {
    let mut found = found.peekable();
    let prefers_ipv6 = found.peek().is_some_and(SocketAddr::is_ipv6);
    let (preferred, others): (Vec<_>, Vec<_>) = found.partition(|address| address.is_ipv6() == prefers_ipv6);
    let mut ranked: Vec<_> = preferred.into_iter().enumerate().chain(others.into_iter().enumerate()).collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, address)| address).collect()
}

/// Returns the dialled address, followed by the address that it resolved to if the two differ.
fn describe_address(address: &str, remote: SocketAddr) -> String {
    if address.parse::<SocketAddr>() == Ok(remote) { address.to_owned() } else { format!("{address} ({remote})") }
}

/// Splits an address into host and port. Accepts `host`, `host:port`, `1.2.3.4`, `::1`, `[::1]` and `[::1]:port`.
fn split_address(address: &str, default_port: u16) -> Result<(&str, u16), DialError> {
    let refused = || DialError::Address { address: address.chars().take(300).collect() };
    let (host, port) = if let Some(rest) = address.strip_prefix('[') {
        let (host, rest) = rest.split_once(']').ok_or_else(refused)?;
        match rest {
            "" => (host, None),
            rest => (host, Some(rest.strip_prefix(':').ok_or_else(refused)?)),
        }
    } else if address.parse::<Ipv6Addr>().is_ok() {
        (address, None)
    } else {
        match address.split_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (address, None),
        }
    };
    let port = match port {
        None => default_port,
        Some(port) => port.parse().map_err(|_| refused())?,
    };
    if host.is_empty() || host.len() > 253 || port == 0 {
        return Err(refused());
    }
    Ok((host, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_split() {
        for (address, expected) in [
            ("hub.example", ("hub.example", 7443)),
            ("hub.example:1", ("hub.example", 1)),
            ("10.0.0.1", ("10.0.0.1", 7443)),
            ("10.0.0.1:99", ("10.0.0.1", 99)),
            ("::1", ("::1", 7443)),
            ("[::1]", ("::1", 7443)),
            ("[::1]:8", ("::1", 8)),
        ] {
            assert_eq!(split_address(address, 7443).unwrap(), expected);
        }
        for address in ["", ":1", "a:b", "a:0", "a:70000", "[::1", "[::1]x", "a:1:2"] {
            assert!(split_address(address, 7443).is_err(), "{address} was accepted");
        }
    }

    #[test]
    fn address_families_alternate() {
        let found = ["[::1]:1", "[::2]:1", "[::3]:1", "10.0.0.1:1"].map(|text| text.parse::<SocketAddr>().unwrap());
        assert_eq!(alternate_families(found.into_iter()), [found[0], found[3], found[1], found[2]]);
    }

    #[test]
    fn the_resolved_address_is_shown_only_if_it_differs() {
        let remote = SocketAddr::from((Ipv4Addr::LOCALHOST, 7443));
        assert_eq!(describe_address("127.0.0.1:7443", remote), "127.0.0.1:7443");
        assert_eq!(describe_address("hub.example:7443", remote), "hub.example:7443 (127.0.0.1:7443)");
    }
}

//! Outgoing QUIC connections: resolves a hub's address, connects, and verifies its certificate.
//!
//! A completed handshake does not mean that the hub accepted this client; see the crate documentation. The caller is
//! responsible for retries, using [`crate::backoff`].

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use quinn::{ClientConfig, Endpoint, EndpointConfig, TokioRuntime, crypto::rustls::QuicClientConfig};
use rustls::pki_types::ServerName;
use tokio::{net::lookup_host, time::timeout};

use super::{ClientTls, CloseCode, Closed, Connection, EndpointError, Tuning, udp_socket};
use crate::identity::IdentityError;

/// The maximum number of IP addresses that are tried for one host name.
const MAX_ADDRESSES: usize = 4;

/// The timeout for a DNS lookup and for each handshake. It allows two retransmissions over a satellite link.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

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
         that no firewall blocks UDP to this port, even if the port is reachable over TCP"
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
}

/// A bound QUIC socket that can carry many outgoing connections.
#[derive(Debug, Clone)]
pub struct Dialer {
    endpoint: Endpoint,
    tuning: Tuning,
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
        Ok(Self { endpoint, tuning })
    }

    /// Creates a dialer that shares the socket of a listener.
    pub(super) fn from_endpoint(endpoint: Endpoint, tuning: Tuning) -> Self {
        Self { endpoint, tuning }
    }

    /// Connects to the hub at `address` (`host:port`), trying up to four IP addresses of the host. The port defaults to
    /// that of the protocol in `tls`.
    pub async fn dial(&self, address: &str, tls: &ClientTls) -> Result<Connection, DialError> {
        let (host, port) = split_address(address, tls.protocol.port())?;
        let config = self.client_config(address, tls)?;
        let unresolved = |source| DialError::Resolve { address: address.to_owned(), source };
        let found = timeout(ATTEMPT_TIMEOUT, lookup_host((host, port)))
            .await
            .map_err(|_| unresolved(io::ErrorKind::TimedOut.into()))?
            .map_err(unresolved)?;
        let mut last = unresolved(io::ErrorKind::NotFound.into());
        for remote in alternate_families(found).into_iter().take(MAX_ADDRESSES) {
            match self.connect(address, host, remote, config.clone()).await {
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
    }

    /// Waits until peers have been notified of closed connections, which takes at most a few round trips.
    pub async fn wait_idle(&self) {
        self.endpoint.wait_idle().await;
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
        address: &str,
        host: &str,
        remote: SocketAddr,
        config: ClientConfig,
    ) -> Result<Connection, DialError> {
        // The name is sent as SNI for the benefit of proxies. The hub is verified by its SPIFFE id instead.
        let name = match ServerName::try_from(host) {
            Ok(_) => host,
            Err(_) => "windlass.invalid",
        };
        let failed = |source: Closed| {
            if source == Closed::TimedOut {
                DialError::NoResponse { address: describe_address(address, remote) }
            } else {
                DialError::Handshake { address: address.to_owned(), remote, source }
            }
        };
        let connecting = self
            .endpoint
            .connect_with(config, remote, name)
            .map_err(|error| DialError::Setup { address: address.to_owned(), reason: error.to_string() })?;
        let inner = timeout(ATTEMPT_TIMEOUT, connecting)
            .await
            .map_err(|_| failed(Closed::TimedOut))?
            .map_err(|error| failed(error.into()))?;
        Connection::dialed(inner, &self.tuning).map_err(DialError::Tls)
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

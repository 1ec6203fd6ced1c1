//! Outgoing TCP connections to a hub, directly or through an HTTP proxy with `CONNECT`.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use http::Uri;
use hyper_util::client::proxy::matcher::Matcher;
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, timeout},
};
use tokio_rustls::TlsConnector;

use super::{
    TcpConnections, TcpLink,
    driver::{LinkSetup, close_reason, full_limits, tune},
    mux::Side,
};
use crate::{
    endpoint::{
        ClientTls, Closed, DialError, Tuning,
        dialer::{ATTEMPT_TIMEOUT, Target},
        link::scaled_timeout,
    },
    identity::PeerIdentity,
};

/// The time allowed for the TLS handshake on a fast link.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(8);
/// The time allowed for connecting to a proxy and for its response, which includes its own connection to the hub.
const PROXY_TIMEOUT: Duration = Duration::from_secs(15);
/// The maximum size of the head of a proxy's response.
const RESPONSE_BYTES_MAX: usize = 8 * 1024;

/// An error in opening a tunnel through an HTTP proxy. No message contains the proxy's credentials.
#[derive(Debug, thiserror::Error)]
pub enum TunnelError {
    /// The proxy's URL cannot be parsed, or has a scheme other than `http`.
    #[error("HTTPS_PROXY must have the form http://[USER:PASSWORD@]HOST:PORT; correct it, or add the hub to NO_PROXY")]
    Url,
    /// The connection to the proxy failed or timed out.
    #[error("cannot use the proxy {proxy}")]
    Io {
        proxy: String,
        #[source]
        source: io::Error,
    },
    /// The proxy requires other credentials.
    #[error("the proxy {proxy} responded with status 407; set its user name and password in HTTPS_PROXY")]
    Credentials { proxy: String },
    /// The proxy refused the credentials in its URL.
    #[error("the proxy {proxy} rejected the user name or password in HTTPS_PROXY (status {status}); correct them")]
    Password { proxy: String, status: u16 },
    /// The proxy did not open the tunnel.
    #[error(
        "the proxy {proxy} responded with status {status}; check the credentials in HTTPS_PROXY, and that it allows CONNECT to this host and port"
    )]
    Status { proxy: String, status: u16 },
    /// The response is not HTTP.
    #[error("the proxy {proxy} did not send a valid HTTP response; check HTTPS_PROXY")]
    Response { proxy: String },
}

/// A connected socket, and the time that connecting it took.
pub(crate) struct Route {
    tcp: TcpStream,
    remote: SocketAddr,
    rtt: Duration,
}

/// Connects to the first of `remotes` that accepts.
pub(crate) async fn direct(remotes: &[SocketAddr]) -> io::Result<Route> {
    let mut last = io::Error::from(io::ErrorKind::NotFound);
    for &remote in remotes {
        let began = Instant::now();
        match timeout(ATTEMPT_TIMEOUT, TcpStream::connect(remote)).await {
            Ok(Ok(tcp)) => return Ok(Route { tcp, remote, rtt: began.elapsed() }),
            Ok(Err(error)) => last = error,
            Err(_) => last = io::ErrorKind::TimedOut.into(),
        }
    }
    Err(last)
}

/// Opens a tunnel to `server` through `proxy`, which resolves the server's name.
pub(crate) async fn tunnel(proxy: &Uri, server: &Uri) -> Result<Route, TunnelError> {
    // The matcher separates the credentials from the URL and encodes them.
    let parsed = Matcher::builder().all(proxy.to_string()).build_lossy().intercept(server).ok_or(TunnelError::Url)?;
    let (Some("http"), Some(host), Some(target)) = (parsed.uri().scheme_str(), parsed.uri().host(), server.authority())
    else {
        return Err(TunnelError::Url);
    };
    let proxy = format!("{host}:{}", parsed.uri().port_u16().unwrap_or(80));
    let mut request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n").into_bytes();
    if let Some(credentials) = parsed.basic_auth() {
        request.extend_from_slice(b"Proxy-Authorization: ");
        request.extend_from_slice(credentials.as_bytes());
        request.extend_from_slice(b"\r\n");
    }
    request.extend_from_slice(b"\r\n");
    let exchanged = timeout(PROXY_TIMEOUT, exchange(&proxy, &request)).await;
    match exchanged.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
        Err(source) => Err(TunnelError::Io { proxy, source }),
        Ok((route, Some(200..=299))) => Ok(route),
        // Tinyproxy responds to a wrong password with 401.
        Ok((_, Some(status @ (401 | 407)))) if parsed.basic_auth().is_some() => {
            Err(TunnelError::Password { proxy, status })
        }
        Ok((_, Some(407))) => Err(TunnelError::Credentials { proxy }),
        Ok((_, Some(status))) => Err(TunnelError::Status { proxy, status }),
        Ok((_, None)) => Err(TunnelError::Response { proxy }),
    }
}

/// Sends `request` to the proxy, and returns the status of its response.
async fn exchange(proxy: &str, request: &[u8]) -> io::Result<(Route, Option<u16>)> {
    let mut tcp = TcpStream::connect(proxy).await?;
    let (remote, began) = (tcp.peer_addr()?, Instant::now());
    tcp.write_all(request).await?;
    // Reading single bytes leaves everything after the head in the socket.
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") && head.len() < RESPONSE_BYTES_MAX {
        head.push(tcp.read_u8().await?);
    }
    Ok((Route { tcp, remote, rtt: began.elapsed() }, response_status(&head)))
}

/// Returns the status in the complete head of an HTTP/1 response.
pub(super) fn response_status(head: &[u8]) -> Option<u16> {
    let head = String::from_utf8_lossy(head.strip_suffix(b"\r\n\r\n")?);
    head.lines().next()?.strip_prefix("HTTP/1.")?.split(' ').nth(1)?.parse().ok()
}

impl Route {
    /// Performs the TLS handshake, and waits for the hub's first frame, which shows that it accepted this client.
    pub(crate) async fn secure(
        self,
        target: &Target<'_>,
        tls: &ClientTls,
        tuning: &Tuning,
        connections: &TcpConnections,
    ) -> Result<(Arc<TcpLink>, Option<PeerIdentity>), DialError> {
        let Self { tcp, remote, rtt } = self;
        let connector = TlsConnector::from(Arc::new(tls.quic().map_err(DialError::Tls)?));
        let name = ServerName::try_from(target.server_name().to_owned())
            .map_err(|_| DialError::Address { address: target.address.to_owned() })?;
        tune(&tcp);
        let handshake = async {
            let stream = connector.connect(name, tcp).await.map_err(|error| close_reason(&error))?;
            let session = stream.get_ref().1;
            if session.alpn_protocol().is_none() {
                return Err(Closed::NoTcpFallback);
            }
            let identity = PeerIdentity::from_chain(session.peer_certificates().unwrap_or_default())
                .map_err(|error| Closed::Untrusted { reason: error.to_string() })?;
            let setup = LinkSetup { side: Side::Dialer, limits: full_limits(tuning), tuning, remote, rtt };
            let link = connections.start(stream, &setup);
            link.shared.until(|mux| mux.established()).await?;
            Ok((link, identity))
        };
        let finished = timeout(scaled_timeout(HANDSHAKE_TIMEOUT, rtt), Box::pin(handshake)).await;
        finished.unwrap_or(Err(Closed::TimedOut)).map_err(|source| DialError::Handshake {
            address: target.address.to_owned(),
            remote,
            source,
        })
    }
}

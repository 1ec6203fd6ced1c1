//! Endpoints for QUIC and its TCP fallback: their limits, their tuning, and the reasons why a connection closes.
//!
//! [`Listener`] accepts [`Connection`]s and [`Dialer`] opens them. Every limit is a documented field in this module.
//! 0-RTT is never offered, because commands must not be replayable.

mod connection;
mod dialer;
mod fallback;
mod link;
mod listener;
mod outage;
mod restart;
mod socket;
mod tcp;
mod thread;

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use quinn::{IdleTimeout, MtuDiscoveryConfig, TransportConfig, VarInt};
use socket2::Socket;

pub(crate) use connection::UnauthenticatedAllowance;
pub use connection::{Connection, Peer};
pub use dialer::{DialError, Dialer};
pub use fallback::TcpFallback;
pub use link::Transport;
pub(crate) use link::{Link, ReceiveHalf, SendHalf};
pub use listener::{Listener, ListenerControl, ListenerStats};
pub use restart::RestartKey;
pub use tcp::connect::TunnelError;

use crate::identity::IdentityError;
pub use crate::tls::{ClientTls, ExpectedHub, PeerAdmission, Protocol, ServerTls, Trust};

/// An error in setting up a listener or a dialer.
#[derive(Debug, thiserror::Error)]
pub enum EndpointError {
    /// The socket could not be created or bound.
    #[error("cannot bind {address}")]
    Bind {
        /// The requested local address.
        address: SocketAddr,
        #[source]
        source: io::Error,
    },
    /// The certificates do not form a valid TLS configuration.
    #[error("cannot set up TLS")]
    Tls(#[source] IdentityError),
    /// A tuning value is outside the range that QUIC supports.
    #[error("the QUIC setting {name} is out of range")]
    Limit {
        /// The name of the setting.
        name: &'static str,
    },
}

/// Whether packets are sent in batches that the network card splits (UDP GSO).
///
/// Some cards advertise GSO but drop the packets. quinn disables it automatically after packet loss; this switch
/// disables it from the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SegmentationOffload {
    /// Use GSO if the operating system supports it.
    On,
    /// Never use GSO.
    Off,
}

/// QUIC connection settings, used by both dialers and listeners.
#[derive(Debug, Clone)]
pub struct Tuning {
    /// The idle time after which the dialer sends a ping. It must not exceed 15 s, because NATs drop idle UDP flows
    /// after 30 s.
    ///
    /// The default of 5 s lets an agent detect a dead hub quickly; 10,000 agents then cost their hubs 2,000 packets per
    /// second. The listener does not ping, because one side is enough and a hub has thousands of connections.
    pub keep_alive: Duration,
    /// The time without a response after which a connection is closed. It starts at the first unacknowledged packet,
    /// which on an idle connection is a ping. The shorter timeout of the two peers applies.
    pub idle_timeout: Duration,
    /// The round-trip time assumed until one is measured. A lost first packet is resent after three times this value.
    pub initial_rtt: Duration,
    /// The maximum number of bidirectional streams that the peer may have open. Each allowed stream costs memory per
    /// connection, even if unused: 16 of each type cost about 20 KiB, and 1,024 cost 100 KiB.
    pub bidirectional_streams: u32,
    /// The maximum number of unidirectional streams that the peer may have open.
    pub unidirectional_streams: u32,
    /// The maximum number of unread bytes that the peer may send on one stream. The default is one full frame.
    pub stream_window: u32,
    /// The maximum number of unread bytes across all streams. By default, seven streams can stall without blocking an
    /// eighth.
    pub connection_window: u32,
    /// The maximum number of bytes per connection that are buffered for retransmission.
    pub send_window: u32,
    /// The requested size of SO_RCVBUF and SO_SNDBUF in bytes; the operating system may grant less. The usual 208 KiB
    /// drop packets when 2,000 agents reconnect at once (measured: 12 s instead of 0.2 s).
    pub socket_buffer: usize,
    /// Whether to use UDP generic segmentation offload (GSO).
    pub segmentation_offload: SegmentationOffload,
    /// Whether to search for a packet size above 1,200 bytes. The search costs several large packets per connection,
    /// which pays off only for bulk transfers.
    pub mtu_discovery: bool,
    /// The frame size limit and timeouts for all streams.
    pub frames: FrameLimits,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            keep_alive: KEEP_ALIVE,
            idle_timeout: KEEP_ALIVE.saturating_mul(UNACKNOWLEDGED_INTERVALS),
            initial_rtt: Duration::from_millis(333),
            bidirectional_streams: 16,
            unidirectional_streams: 16,
            stream_window: 1024 * 1024,
            connection_window: 8 * 1024 * 1024,
            send_window: 4 * 1024 * 1024,
            socket_buffer: 4 * 1024 * 1024,
            segmentation_offload: SegmentationOffload::On,
            mtu_discovery: false,
            frames: FrameLimits::default(),
        }
    }
}

impl Tuning {
    /// Returns settings for a dialer that pings after `keep_alive` of idle time. It detects a dead peer after three
    /// times that.
    #[must_use]
    pub fn pinging_after(keep_alive: Duration) -> Self {
        Self { keep_alive, idle_timeout: keep_alive.saturating_mul(UNACKNOWLEDGED_INTERVALS), ..Self::default() }
    }

    fn transport(&self) -> Result<TransportConfig, EndpointError> {
        let idle =
            IdleTimeout::try_from(self.idle_timeout).map_err(|_| EndpointError::Limit { name: "idle_timeout" })?;
        let mut transport = TransportConfig::default();
        transport
            .max_idle_timeout(Some(idle))
            .initial_rtt(self.initial_rtt)
            .max_concurrent_bidi_streams(VarInt::from_u32(self.bidirectional_streams))
            .max_concurrent_uni_streams(VarInt::from_u32(self.unidirectional_streams))
            .stream_receive_window(VarInt::from_u32(self.stream_window))
            .receive_window(VarInt::from_u32(self.connection_window))
            .send_window(u64::from(self.send_window))
            .datagram_receive_buffer_size(None)
            .mtu_discovery_config(self.mtu_discovery.then(MtuDiscoveryConfig::default))
            .enable_segmentation_offload(self.segmentation_offload == SegmentationOffload::On);
        Ok(transport)
    }

    /// Returns the QUIC transport configuration for a dialer, which sends keep-alive pings.
    fn dialing(&self) -> Result<Arc<TransportConfig>, EndpointError> {
        let mut transport = self.transport()?;
        transport.keep_alive_interval(Some(self.keep_alive));
        Ok(Arc::new(transport))
    }

    /// Returns the QUIC transport configuration for a listener.
    ///
    /// Every peer starts with the limits of an unauthenticated connection, and gets the full limits once it is
    /// authenticated. The stream window cannot be raised later, so it starts at full size and the connection window
    /// bounds it.
    fn listening(&self, strangers: &UnauthenticatedLimits) -> Result<Arc<TransportConfig>, EndpointError> {
        let mut transport = self.transport()?;
        transport
            .max_concurrent_bidi_streams(VarInt::from_u32(1))
            .max_concurrent_uni_streams(VarInt::from_u32(0))
            .receive_window(VarInt::from_u32(strangers.bytes));
        Ok(Arc::new(transport))
    }
}

/// The default [`Tuning::keep_alive`].
const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// The number of keep-alive intervals for which a ping may go unacknowledged. Meanwhile QUIC resends it at growing
/// intervals.
const UNACKNOWLEDGED_INTERVALS: u32 = 2;
/// The idle timeout of a listener: twice the longest keep-alive interval that a dialer may use.
const LISTENER_IDLE: Duration = Duration::from_secs(30);

/// The size limit and timeouts for the frames on one stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FrameLimits {
    /// The maximum payload size in bytes, for sent and received frames.
    pub frame: usize,
    /// The time without progress after which receiving a frame fails. Idle time between frames is unlimited.
    pub receive_deadline: Duration,
    /// The time without progress after which writing a frame to the connection's send buffer fails.
    pub send_deadline: Duration,
    /// How long to wait for the peer to allow another stream, on a fast link.
    pub open_deadline: Duration,
}

impl Default for FrameLimits {
    fn default() -> Self {
        Self {
            frame: windlass_protocol::codec::MAX_FRAME,
            receive_deadline: Duration::from_secs(60),
            send_deadline: Duration::from_secs(60),
            open_deadline: Duration::from_secs(10),
        }
    }
}

/// The limits for a peer without a client certificate. Such a peer may open only one stream, in order to enrol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnauthenticatedLimits {
    /// The maximum total number of bytes that the peer may send.
    pub bytes: u32,
    /// The maximum payload size in bytes of a frame that is sent to the peer.
    pub response_bytes: usize,
    /// The time after the handshake at which the connection is closed. A slow link gets up to a minute, while less than
    /// half of the allowed connections are in use.
    pub lifetime: Duration,
    /// The maximum number of concurrent unauthenticated connections. Further ones are closed immediately.
    pub connections: usize,
}

impl Default for UnauthenticatedLimits {
    fn default() -> Self {
        Self { bytes: 16 * 1024, response_bytes: 16 * 1024, lifetime: Duration::from_secs(5), connections: 256 }
    }
}

/// The connection and handshake limits of a QUIC listener.
#[derive(Debug, Clone)]
pub struct ListenerLimits {
    /// The QUIC settings for accepted connections.
    pub tuning: Tuning,
    /// The limits for peers without a client certificate.
    pub unauthenticated: UnauthenticatedLimits,
    /// The maximum number of open connections. The default allows 10,000 agents, plus those that reconnect before their
    /// old connection times out.
    pub connections: usize,
    /// The maximum number of connections that wait for `accept`, and the unit of concurrent handshakes. From half this
    /// number, clients must validate their address with a QUIC Retry. Eight times as many handshakes may then run.
    pub handshakes: usize,
    /// The maximum number of unfinished handshakes that started within the last second. New handshakes thus start only
    /// as fast as earlier ones finish, but at least this many per second.
    pub recent_handshakes: usize,
    /// The maximum number of handshakes started per second. At 0.4 ms of CPU time each, the default uses less than half
    /// a core.
    pub handshakes_per_second: u32,
    /// The maximum number of connection attempts that wait for a handshake slot. Further attempts are refused, and
    /// retry after their backoff.
    pub waiting: usize,
    /// The time allowed for a handshake. It gets up to a minute while less than half of the slots are in use.
    pub handshake_timeout: Duration,
    /// The key for QUIC stateless resets. If it is set, peers notice a restart of this process immediately instead of
    /// after the idle timeout.
    pub restart_key: Option<RestartKey>,
}

impl Default for ListenerLimits {
    fn default() -> Self {
        Self {
            tuning: Tuning { idle_timeout: LISTENER_IDLE, ..Tuning::default() },
            unauthenticated: UnauthenticatedLimits::default(),
            connections: 12_000,
            handshakes: 128,
            recent_handshakes: 64,
            handshakes_per_second: 1_000,
            waiting: 2_048,
            handshake_timeout: Duration::from_secs(10),
            restart_key: None,
        }
    }
}

/// The application error code that a connection or stream is closed with. This crate uses the constants below; the
/// codes of the Windlass protocol start at [`CloseCode::FIRST_FREE`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct CloseCode(pub u32);

impl CloseCode {
    /// The exchange completed normally.
    pub const DONE: Self = Self(0);
    /// The peer exceeded a limit or sent an invalid frame.
    pub const LIMIT: Self = Self(1);
    /// A deadline passed.
    pub const DEADLINE: Self = Self(2);
    /// The listener is at capacity. The peer should try another hub or retry later.
    pub const BUSY: Self = Self(3);
    /// The peer's certificate is unusable although its chain is valid.
    pub const IDENTITY: Self = Self(4);
    /// The first code that users of this crate may define.
    pub const FIRST_FREE: u32 = 64;

    pub(crate) fn varint(self) -> VarInt {
        VarInt::from_u32(self.0)
    }

    pub(crate) fn of(code: VarInt) -> Self {
        Self(u32::try_from(code.into_inner()).unwrap_or(u32::MAX))
    }
}

/// The reason why a connection closed or could not be established.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Closed {
    /// This process closed the connection.
    #[error("the connection was closed by this process")]
    Local,
    /// The peer closed the connection with an application error code.
    #[error("the connection was closed by the peer with code {}: {reason}", .code.0)]
    Peer {
        code: CloseCode,
        /// The reason that the peer sent.
        reason: String,
    },
    /// One side rejected the other's certificate with a TLS alert. A client whose certificate is rejected sees this
    /// only after its handshake has completed.
    #[error("certificate not accepted: {reason}")]
    Untrusted {
        /// The verification error, or only the TLS alert if the peer rejected the certificate.
        reason: String,
    },
    /// No packet arrived within the idle timeout.
    #[error("timed out")]
    TimedOut,
    /// The peer does not know this connection, because it was restarted.
    #[error("the connection was reset by the peer")]
    Reset,
    /// The listener is at capacity or has stopped accepting connections.
    #[error("the connection was refused by the peer")]
    Refused,
    /// The two sides have no ALPN protocol in common: an agent dialled the hub-to-hub port, or a hub dialled the agent
    /// port.
    #[error("the server uses a different protocol on this port; check the port (agents: 7443/udp, hubs: 7444/udp)")]
    OtherProtocol,
    /// The TLS server on the TCP port does not speak the agents' protocol.
    #[error(
        "the server does not accept agents on this TCP port; upgrade the hub, or pass TLS through to its TCP port for \
         agents"
    )]
    NoTcpFallback,
    /// This process closed a TCP connection, because the hub is now reachable over QUIC. Dial again immediately.
    #[error("the TCP connection was closed because QUIC works again")]
    QuicAvailable,
    /// Any other error of QUIC, TLS or TCP.
    #[error("connection failed: {reason}")]
    Transport {
        /// The underlying error message.
        reason: String,
    },
}

impl From<quinn::ConnectionError> for Closed {
    fn from(error: quinn::ConnectionError) -> Self {
        use quinn::ConnectionError as E;
        match &error {
            E::LocallyClosed => Self::Local,
            E::TimedOut => Self::TimedOut,
            E::Reset => Self::Reset,
            E::ApplicationClosed(close) => Self::Peer {
                code: CloseCode::of(close.error_code),
                reason: String::from_utf8_lossy(&close.reason).into_owned(),
            },
            E::ConnectionClosed(close) if no_protocol(close.error_code) => Self::OtherProtocol,
            E::TransportError(failure) if no_protocol(failure.code) => Self::OtherProtocol,
            E::ConnectionClosed(close) if is_tls_alert(close.error_code) => {
                Self::Untrusted { reason: format!("peer: {close}") }
            }
            E::ConnectionClosed(close) if close.error_code == quinn::TransportErrorCode::CONNECTION_REFUSED => {
                Self::Refused
            }
            E::TransportError(failure) if is_tls_alert(failure.code) => {
                Self::Untrusted { reason: failure.reason.clone() }
            }
            E::TransportError(_) | E::ConnectionClosed(_) | E::VersionMismatch | E::CidsExhausted => {
                Self::Transport { reason: error.to_string() }
            }
        }
    }
}

/// Returns whether `code` is the TLS alert `no_application_protocol` (RFC 7301 section 3.2).
fn no_protocol(code: quinn::TransportErrorCode) -> bool {
    code == quinn::TransportErrorCode::crypto(120)
}

/// Returns whether `code` is a TLS alert. QUIC encodes these as 0x100 + alert (RFC 9001 section 4.8).
fn is_tls_alert(code: quinn::TransportErrorCode) -> bool {
    (0x100..0x200).contains(&u64::from(code))
}

/// Returns a bound UDP socket with buffers of `buffer` bytes. An IPv6 wildcard address also accepts IPv4.
fn udp_socket(address: SocketAddr, buffer: usize) -> io::Result<std::net::UdpSocket> {
    let socket = Socket::from(crate::sockets::udp_socket(address)?);
    // The operating system may cap the size. A smaller buffer is only slower, so continue.
    if let Err(error) = socket.set_recv_buffer_size(buffer).and_then(|()| socket.set_send_buffer_size(buffer)) {
        tracing::warn!(%error, buffer, "cannot enlarge the UDP socket buffers; packets may be dropped under load");
    }
    let granted = socket.recv_buffer_size().unwrap_or_default();
    if granted < buffer {
        tracing::debug!(granted, buffer, "the operating system granted a smaller UDP receive buffer than requested");
    }
    Ok(socket.into())
}

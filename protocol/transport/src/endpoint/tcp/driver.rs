//! The task that moves a multiplexer's frames to and from its TLS stream, and detects a dead peer.
//!
//! The dialer sends a ping whenever it has been idle. The listener responds to any input with a ping, so a dialer whose
//! own ping is queued behind a slow upload still sees progress. Either side closes a connection without input.

use std::{future::pending, io, net::SocketAddr, sync::Arc, time::Duration};

use bytes::BytesMut;
use rustls::AlertDescription;
use socket2::SockRef;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::{
    SharedMux, TcpLink,
    frame::{Frame, PAYLOAD_BYTES_MAX, Violation},
    mux::{Mux, MuxLimits, Side},
};
use crate::endpoint::{CloseCode, Closed, Tuning};

/// The idle time before a ping, in multiples of [`Tuning::keep_alive`]. A ping costs more than over QUIC, and NATs keep
/// idle TCP connections for longer.
const KEEP_ALIVE_FACTOR: u32 = 3;
/// The time for which a ping may go without a response, in multiples of [`Tuning::idle_timeout`]. TCP retransmits more
/// slowly than QUIC.
const IDLE_TIMEOUT_FACTOR: u32 = 2;
/// The minimum interval between the listener's pings.
const RESPONSE_INTERVAL: Duration = Duration::from_secs(2);
/// How long a closed connection keeps its socket, so that the peer can read the reason.
const LINGER: Duration = Duration::from_secs(2);
/// The number of unsent bytes above which the kernel accepts no more. Priorities apply only before that buffer.
#[cfg(target_os = "linux")]
const UNSENT_BYTES_MAX: u32 = 8 * 1024;

/// The TCP connections of one listener or dialer. Each driver has a receiver of this channel, which counts them.
#[derive(Debug, Default)]
pub(crate) struct TcpConnections(watch::Sender<Option<(CloseCode, String)>>);

impl TcpConnections {
    pub(crate) fn count(&self) -> usize {
        self.0.receiver_count()
    }

    /// Closes all connections, including those that are started later.
    pub(crate) fn close(&self, code: CloseCode, reason: &str) {
        self.0.send_replace(Some((code, reason.to_owned())));
    }

    pub(crate) async fn wait_idle(&self) {
        self.0.closed().await;
    }

    /// Starts the driver for a TLS stream whose handshake has completed.
    pub(super) fn start<S>(&self, stream: S, setup: &LinkSetup<'_>) -> Arc<TcpLink>
    where
        S: AsyncRead + AsyncWrite + Send + 'static,
    {
        let shared = Arc::new(SharedMux::new(Mux::new(setup.side, setup.limits)));
        let ping = setup.tuning.keep_alive.saturating_mul(KEEP_ALIVE_FACTOR);
        let idle_timeout = ping.saturating_add(setup.tuning.idle_timeout.saturating_mul(IDLE_TIMEOUT_FACTOR));
        let driver = Driver { shared: Arc::clone(&shared), side: setup.side, ping, idle_timeout };
        tokio::spawn(driver.run(stream, self.0.subscribe()));
        Arc::new(TcpLink { shared, remote: setup.remote, rtt: setup.rtt })
    }
}

/// The properties of a new connection.
pub(super) struct LinkSetup<'a> {
    pub(super) side: Side,
    pub(super) limits: MuxLimits,
    pub(super) tuning: &'a Tuning,
    pub(super) remote: SocketAddr,
    pub(super) rtt: Duration,
}

/// Returns the limits for an authenticated peer. The windows of its streams add up to the connection window.
pub(super) fn full_limits(tuning: &Tuning) -> MuxLimits {
    let streams = tuning.bidirectional_streams.saturating_add(tuning.unidirectional_streams);
    MuxLimits {
        streams,
        replaces_streams: true,
        window: (tuning.connection_window / streams.max(1)).min(tuning.stream_window),
        stream_buffer: tuning.stream_window,
        connection_buffer: tuning.send_window,
    }
}

/// Sets the socket options for a multiplexed connection. A failure only costs time or bytes, so it is logged.
pub(super) fn tune(tcp: &TcpStream) {
    let socket = SockRef::from(tcp);
    let tuned = tcp.set_nodelay(true).and_then(|()| socket.set_keepalive(false));
    #[cfg(target_os = "linux")]
    let tuned = tuned.and_then(|()| socket.set_tcp_notsent_lowat(UNSENT_BYTES_MAX));
    if let Err(error) = tuned {
        tracing::debug!(%error, "cannot set the socket options of a TCP connection");
    }
}

/// Returns the reason that corresponds to an error of a TLS stream.
pub(super) fn close_reason(error: &io::Error) -> Closed {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, TimedOut, UnexpectedEof};
    match (error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()), error.kind()) {
        (Some(rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol)), _) => Closed::NoTcpFallback,
        (Some(rustls::Error::AlertReceived(alert)), _) => Closed::Untrusted { reason: format!("peer: {alert:?}") },
        (Some(own @ (rustls::Error::InvalidCertificate(_) | rustls::Error::Other(_))), _) => {
            Closed::Untrusted { reason: own.to_string() }
        }
        (None, BrokenPipe | ConnectionReset | UnexpectedEof) => Closed::Reset,
        (None, TimedOut) => Closed::TimedOut,
        _ => Closed::Transport { reason: error.to_string() },
    }
}

struct Driver {
    shared: Arc<SharedMux>,
    side: Side,
    ping: Duration,
    idle_timeout: Duration,
}

impl Driver {
    async fn run<S: AsyncRead + AsyncWrite>(
        self,
        stream: S,
        mut shutdown: watch::Receiver<Option<(CloseCode, String)>>,
    ) {
        let (reader, writer) = tokio::io::split(stream);
        let transfer = async {
            // After a write error, the reader finds the reason: a last frame, a TLS alert or a socket error.
            let _ = tokio::join!(self.receive(reader), self.send(writer));
        };
        let close_on_shutdown = async {
            let order = shutdown.wait_for(Option::is_some).await.ok().and_then(|order| (*order).clone());
            if let Some((code, reason)) = order {
                self.shared.close(Closed::Local, code, &reason);
            }
            pending::<()>().await;
        };
        let linger = async {
            self.shared.closed().await;
            sleep(LINGER).await;
        };
        tokio::select! {
            () = transfer => {}
            () = close_on_shutdown => {}
            () = linger => {}
        }
    }

    /// Reads until the stream ends. It continues after a local close, because closing a socket with unread input resets
    /// the connection, which can discard the last frame.
    async fn receive(&self, mut reader: impl AsyncRead + Unpin) {
        let mut input = BytesMut::new();
        let mut responded = Instant::now();
        let cause = loop {
            input.reserve(PAYLOAD_BYTES_MAX);
            let count = match timeout(self.idle_timeout, reader.read_buf(&mut input)).await {
                Err(_) => break Closed::TimedOut,
                Ok(Err(error)) => break close_reason(&error),
                Ok(Ok(0)) => break Closed::Reset,
                Ok(Ok(count)) => count,
            };
            self.shared.lock().received += u64::try_from(count).unwrap_or_default();
            if let Err(violation) = self.shared.update(|mux| handle_input(mux, &mut input)) {
                let reason = format!("protocol error: {violation}");
                self.shared.close(Closed::Transport { reason: reason.clone() }, CloseCode::LIMIT, &reason);
                input.clear();
            }
            if self.side == Side::Listener && responded.elapsed() >= RESPONSE_INTERVAL {
                responded = Instant::now();
                self.shared.update(Mux::ping);
            }
        };
        self.shared.update(|mux| mux.fail(cause));
    }

    /// Writes until the connection has closed and its last frame is sent.
    async fn send(&self, mut writer: impl AsyncWrite + Unpin) -> io::Result<()> {
        loop {
            let Ok(batch) = timeout(self.ping, self.shared.until(next_batch)).await else {
                if self.side == Side::Dialer {
                    self.shared.update(Mux::ping);
                }
                continue;
            };
            if batch.is_empty() {
                return writer.shutdown().await;
            }
            writer.write_all(&batch).await?;
            writer.flush().await?;
            self.shared.lock().sent += u64::try_from(batch.len()).unwrap_or_default();
        }
    }
}

/// Applies all complete frames in `input`.
pub(super) fn handle_input(mux: &mut Mux, input: &mut BytesMut) -> Result<(), Violation> {
    while let Some(frame) = Frame::decode(input)? {
        mux.handle(frame)?;
    }
    Ok(())
}

/// Returns the frames for one TLS record, or an empty batch once the connection has closed.
pub(super) fn next_batch(mux: &mut Mux) -> Option<BytesMut> {
    let mut batch = BytesMut::new();
    while batch.len() < PAYLOAD_BYTES_MAX
        && let Some(frame) = mux.next_frame()
    {
        frame.encode(&mut batch);
    }
    (!batch.is_empty() || mux.close_reason().is_some()).then_some(batch)
}

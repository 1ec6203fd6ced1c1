//! The operations that QUIC and the TCP fallback have in common. The rest of the crate uses only these.

use std::{
    fmt,
    future::poll_fn,
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use tokio::io::{AsyncRead, ReadBuf};

use super::{
    CloseCode, Closed,
    tcp::{Direction, TcpLink, TcpReceiver, TcpSender},
};
use crate::{sockets::canonical, stream::StreamError};

/// The longest time that a slow link gets for a handshake or for one exchange of small messages.
pub(super) const SLOW_LINK_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of round trips that [`scaled_timeout`] adds. They cover about four retransmissions of one packet.
const ROUND_TRIPS: u32 = 30;

/// Returns `base`, extended for a link with the round-trip time `rtt`.
pub(super) fn scaled_timeout(base: Duration, rtt: Duration) -> Duration {
    base.saturating_add(rtt.saturating_mul(ROUND_TRIPS)).min(SLOW_LINK_TIMEOUT).max(base)
}

/// The protocol that carries a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    Quic,
    /// TLS over TCP, possibly through a proxy.
    Tcp,
}

impl fmt::Display for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Quic => "QUIC",
            Self::Tcp => "TCP",
        })
    }
}

/// A connection of either transport. Clones share it.
#[derive(Debug, Clone)]
pub(crate) enum Link {
    Quic(quinn::Connection),
    Tcp(Arc<TcpLink>),
}

impl Link {
    pub(super) fn transport(&self) -> Transport {
        match self {
            Self::Quic(_) => Transport::Quic,
            Self::Tcp(_) => Transport::Tcp,
        }
    }

    pub(super) fn remote_address(&self) -> SocketAddr {
        canonical(match self {
            Self::Quic(quic) => quic.remote_address(),
            Self::Tcp(tcp) => tcp.remote,
        })
    }

    pub(super) fn rtt(&self) -> Duration {
        match self {
            Self::Quic(quic) => quic.rtt(),
            Self::Tcp(tcp) => tcp.rtt,
        }
    }

    pub(crate) fn traffic(&self) -> (u64, u64) {
        match self {
            Self::Quic(quic) => {
                let stats = quic.stats();
                (stats.udp_tx.bytes, stats.udp_rx.bytes)
            }
            Self::Tcp(tcp) => tcp.traffic(),
        }
    }

    pub(super) async fn open_bi(&self) -> Result<(SendHalf, ReceiveHalf), Closed> {
        Ok(match self {
            Self::Quic(quic) => quic_halves(quic.open_bi().await?),
            Self::Tcp(tcp) => tcp_halves(tcp, tcp.open(Direction::Both).await?),
        })
    }

    pub(super) async fn accept_bi(&self) -> Result<(SendHalf, ReceiveHalf), Closed> {
        Ok(match self {
            Self::Quic(quic) => quic_halves(quic.accept_bi().await?),
            Self::Tcp(tcp) => tcp_halves(tcp, tcp.accept(Direction::Both).await?),
        })
    }

    pub(super) async fn open_uni(&self) -> Result<SendHalf, Closed> {
        Ok(match self {
            Self::Quic(quic) => SendHalf::Quic(quic.open_uni().await?),
            Self::Tcp(tcp) => SendHalf::Tcp(tcp.sender(tcp.open(Direction::One).await?)),
        })
    }

    pub(super) async fn accept_uni(&self) -> Result<ReceiveHalf, Closed> {
        Ok(match self {
            Self::Quic(quic) => ReceiveHalf::Quic(quic.accept_uni().await?),
            Self::Tcp(tcp) => ReceiveHalf::Tcp(tcp.receiver(tcp.accept(Direction::One).await?)),
        })
    }

    pub(super) fn close(&self, code: CloseCode, reason: &str) {
        match self {
            Self::Quic(quic) => quic.close(code.varint(), reason.as_bytes()),
            Self::Tcp(tcp) => tcp.shared.close(Closed::Local, code, reason),
        }
    }

    pub(super) async fn closed(&self) -> Closed {
        match self {
            Self::Quic(quic) => quic.closed().await.into(),
            Self::Tcp(tcp) => tcp.shared.closed().await,
        }
    }

    pub(super) fn close_reason(&self) -> Option<Closed> {
        match self {
            Self::Quic(quic) => quic.close_reason().map(Closed::from),
            Self::Tcp(tcp) => tcp.close_reason(),
        }
    }
}

fn quic_halves((send, receive): (quinn::SendStream, quinn::RecvStream)) -> (SendHalf, ReceiveHalf) {
    (SendHalf::Quic(send), ReceiveHalf::Quic(receive))
}

fn tcp_halves(tcp: &Arc<TcpLink>, id: u32) -> (SendHalf, ReceiveHalf) {
    (SendHalf::Tcp(tcp.sender(id)), ReceiveHalf::Tcp(tcp.receiver(id)))
}

/// The sending half of a byte stream. All methods are cancel-safe.
#[derive(Debug)]
pub(crate) enum SendHalf {
    Quic(quinn::SendStream),
    Tcp(TcpSender),
}

impl SendHalf {
    pub(crate) async fn write(&mut self, bytes: &[u8]) -> Result<usize, StreamError> {
        match self {
            Self::Quic(quic) => quic.write(bytes).await.map_err(write_error),
            Self::Tcp(tcp) => tcp.write(bytes).await,
        }
    }

    pub(crate) fn finish(&mut self) -> Result<(), StreamError> {
        match self {
            Self::Quic(quic) => quic.finish().map_err(|_| StreamError::Ended),
            Self::Tcp(tcp) => tcp.finish(),
        }
    }

    pub(crate) async fn delivered(&mut self) -> Result<(), StreamError> {
        match self {
            Self::Quic(quic) => match quic.stopped().await {
                Ok(None) => Ok(()),
                Ok(Some(code)) => Err(StreamError::Stopped { code: CloseCode::of(code) }),
                Err(quinn::StoppedError::ConnectionLost(error)) => Err(Closed::from(error).into()),
                Err(quinn::StoppedError::ZeroRttRejected) => Err(StreamError::Ended),
            },
            Self::Tcp(tcp) => tcp.delivered().await,
        }
    }

    /// Aborts the stream, unless it is already closed.
    pub(crate) fn reset(&mut self, code: CloseCode) {
        match self {
            Self::Quic(quic) => quic.reset(code.varint()).unwrap_or_default(),
            Self::Tcp(tcp) => tcp.reset(code),
        }
    }

    /// Sets the priority, unless the stream is already closed.
    pub(crate) fn set_priority(&self, priority: i32) {
        match self {
            Self::Quic(quic) => quic.set_priority(priority).unwrap_or_default(),
            Self::Tcp(tcp) => tcp.set_priority(priority),
        }
    }
}

/// The receiving half of a byte stream. All methods are cancel-safe.
#[derive(Debug)]
pub(crate) enum ReceiveHalf {
    Quic(quinn::RecvStream),
    Tcp(TcpReceiver),
}

impl ReceiveHalf {
    /// Returns up to `most` bytes, or `None` at the end of the stream.
    pub(crate) async fn read_chunk(&mut self, most: usize) -> Result<Option<Bytes>, StreamError> {
        match self {
            Self::Quic(quic) => Ok(quic.read_chunk(most, true).await.map_err(read_error)?.map(|chunk| chunk.bytes)),
            Self::Tcp(tcp) => poll_fn(|context| tcp.poll_read(context, most)).await,
        }
    }

    pub(crate) fn poll_read(&mut self, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Quic(quic) => AsyncRead::poll_read(Pin::new(quic), context, buffer),
            Self::Tcp(tcp) => {
                let read = ready!(tcp.poll_read(context, buffer.remaining()));
                Poll::Ready(read.map(|chunk| buffer.put_slice(&chunk.unwrap_or_default())).map_err(io::Error::other))
            }
        }
    }

    /// Signals the peer to stop sending, unless the stream is already closed.
    pub(crate) fn stop(&mut self, code: CloseCode) {
        match self {
            Self::Quic(quic) => quic.stop(code.varint()).unwrap_or_default(),
            Self::Tcp(tcp) => tcp.stop(code),
        }
    }
}

fn read_error(error: quinn::ReadError) -> StreamError {
    match error {
        quinn::ReadError::Reset(code) => StreamError::Reset { code: CloseCode::of(code) },
        quinn::ReadError::ConnectionLost(error) => Closed::from(error).into(),
        quinn::ReadError::ClosedStream | quinn::ReadError::IllegalOrderedRead | quinn::ReadError::ZeroRttRejected => {
            StreamError::Ended
        }
    }
}

fn write_error(error: quinn::WriteError) -> StreamError {
    match error {
        quinn::WriteError::Stopped(code) => StreamError::Stopped { code: CloseCode::of(code) },
        quinn::WriteError::ConnectionLost(error) => Closed::from(error).into(),
        quinn::WriteError::ClosedStream | quinn::WriteError::ZeroRttRejected => StreamError::Ended,
    }
}

//! A connection to an authenticated or unauthenticated peer.
//!
//! Its streams are exposed as frame senders and receivers. A connection closes on [`Connection::close`], or when its
//! last handle and its last stream are dropped.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use quinn::VarInt;
use rustls::pki_types::CertificateDer;
use tokio::time::timeout;
use windlass_protocol::bandwidth::Bandwidth;

use super::{
    CloseCode, Closed, FrameLimits, Link, ReceiveHalf, SendHalf, Transport, Tuning, UnauthenticatedLimits,
    link::scaled_timeout,
};
use crate::{
    identity::{IdentityError, PeerIdentity},
    stream::{FrameReceiver, FrameSender, StreamError},
    throttle::Throttle,
};

/// The identity of the remote peer, as verified by the TLS handshake.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Peer {
    /// A peer without a certificate. It is limited to one stream, a few kilobytes and a few seconds.
    Unauthenticated,
    /// A peer with a valid certificate. The caller must check the uid and serial number to see whether it is still
    /// current.
    Authenticated(PeerIdentity),
}

/// A connection over QUIC or TCP. Clones share it.
#[derive(Debug, Clone)]
pub struct Connection {
    inner: Link,
    peer: Arc<Peer>,
    /// The limits for received frames. The next field has the limits for sent frames.
    frames: FrameLimits,
    send_limits: FrameLimits,
    allowance: Option<Arc<UnauthenticatedAllowance>>,
    throttle: Throttle,
}

/// The remaining stream and byte allowance of a peer without a certificate.
#[derive(Debug)]
pub(crate) struct UnauthenticatedAllowance {
    connection: Link,
    stream_used: AtomicBool,
    bytes_left: AtomicU64,
}

impl Connection {
    #[must_use]
    pub fn peer(&self) -> &Peer {
        &self.peer
    }

    #[must_use]
    pub fn transport(&self) -> Transport {
        self.inner.transport()
    }

    /// Returns the timeout for an exchange that gets `base` on a fast link. It adds 30 round trips, up to a minute in
    /// total.
    #[must_use]
    pub fn scaled_timeout(&self, base: Duration) -> Duration {
        scaled_timeout(base, self.rtt())
    }

    /// Returns the peer's current address, which can change through QUIC connection migration.
    #[must_use]
    pub fn remote_address(&self) -> SocketAddr {
        self.inner.remote_address()
    }

    /// Returns the current estimate of the round-trip time.
    #[must_use]
    pub fn rtt(&self) -> Duration {
        self.inner.rtt()
    }

    /// Returns the numbers of bytes sent and received so far: UDP payloads, or the plaintext of TLS over TCP.
    #[must_use]
    pub fn traffic(&self) -> (u64, u64) {
        self.inner.traffic()
    }

    /// Sets or removes the limit for the rate at which all streams of the connection send together.
    pub fn set_send_rate(&self, rate: Option<Bandwidth>) {
        self.throttle.set_rate(rate);
    }

    /// Opens a bidirectional stream, which the peer sees when the first frame arrives. Fails with
    /// [`StreamError::Deadline`] if the peer allows no further stream within [`FrameLimits::open_deadline`].
    pub async fn open_bi(&self) -> Result<(FrameSender, FrameReceiver), StreamError> {
        let after = self.scaled_timeout(self.frames.open_deadline);
        let (send, receive) = timeout(after, self.inner.open_bi())
            .await
            .map_err(|_| StreamError::deadline("opening a stream", after))??;
        Ok((self.sender(send), self.receiver(receive)))
    }

    /// Opens a send-only stream to the peer, with the same timeout as [`open_bi`](Self::open_bi).
    pub async fn open_uni(&self) -> Result<FrameSender, StreamError> {
        let after = self.scaled_timeout(self.frames.open_deadline);
        let send = timeout(after, self.inner.open_uni())
            .await
            .map_err(|_| StreamError::deadline("opening a stream", after))??;
        Ok(self.sender(send))
    }

    /// Waits for the peer to open a bidirectional stream. Cancel-safe. An unauthenticated peer may open only one, so a
    /// second call waits until the connection closes.
    pub async fn accept_bi(&self) -> Result<(FrameSender, FrameReceiver), StreamError> {
        let (send, receive) = self.inner.accept_bi().await?;
        if let Some(stranger) = &self.allowance {
            // QUIC would allow a new stream whenever one ends, but an unauthenticated peer gets only one in total.
            if let Link::Quic(quic) = &self.inner {
                quic.set_max_concurrent_bi_streams(VarInt::from_u32(0));
            }
            if stranger.stream_used.swap(true, Ordering::AcqRel) {
                stranger.close("a client without a certificate may open only one stream");
                return Err(StreamError::Connection(Closed::Local));
            }
        }
        Ok((self.sender(send), self.receiver(receive)))
    }

    /// Waits for the peer to open a unidirectional stream. Cancel-safe. An unauthenticated peer cannot open one.
    pub async fn accept_uni(&self) -> Result<FrameReceiver, StreamError> {
        let receive = self.inner.accept_uni().await?;
        Ok(self.receiver(receive))
    }

    /// Closes the connection immediately. Undelivered data is lost; see [`FrameSender::delivered`].
    pub fn close(&self, code: CloseCode, reason: &str) {
        self.inner.close(code, reason);
    }

    /// Waits until the connection closes, and returns the reason. Cancel-safe.
    pub async fn closed(&self) -> Closed {
        self.inner.closed().await
    }

    /// Returns the reason why the connection closed, or `None` if it is still open.
    #[must_use]
    pub fn close_reason(&self) -> Option<Closed> {
        self.inner.close_reason()
    }

    /// Wraps an incoming connection after its handshake. If the peer is authenticated, raises its limits to those in
    /// `tuning`.
    pub(super) fn accepted(
        inner: Link,
        identity: Option<PeerIdentity>,
        tuning: &Tuning,
        strangers: &UnauthenticatedLimits,
    ) -> Self {
        let Some(identity) = identity else {
            let stranger = UnauthenticatedAllowance {
                connection: inner.clone(),
                stream_used: AtomicBool::new(false),
                bytes_left: AtomicU64::new(u64::from(strangers.bytes)),
            };
            let (mut frames, mut answers) = (tuning.frames, tuning.frames);
            frames.frame = frames.frame.min(usize::try_from(strangers.bytes).unwrap_or(usize::MAX));
            answers.frame = answers.frame.min(strangers.response_bytes);
            return Self {
                inner,
                peer: Arc::new(Peer::Unauthenticated),
                frames,
                send_limits: answers,
                allowance: Some(Arc::new(stranger)),
                throttle: Throttle::default(),
            };
        };
        if let Link::Quic(quic) = &inner {
            quic.set_max_concurrent_bi_streams(VarInt::from_u32(tuning.bidirectional_streams));
            quic.set_max_concurrent_uni_streams(VarInt::from_u32(tuning.unidirectional_streams));
            quic.set_receive_window(VarInt::from_u32(tuning.connection_window));
        }
        Self::with_full_limits(inner, Peer::Authenticated(identity), tuning)
    }

    /// Wraps an outgoing connection after its handshake, which has verified that the peer is a hub.
    pub(super) fn dialed(inner: Link, identity: Option<PeerIdentity>, tuning: &Tuning) -> Self {
        Self::with_full_limits(inner, identity.map_or(Peer::Unauthenticated, Peer::Authenticated), tuning)
    }

    pub(super) fn link(&self) -> &Link {
        &self.inner
    }

    fn with_full_limits(inner: Link, peer: Peer, tuning: &Tuning) -> Self {
        Self {
            inner,
            peer: Arc::new(peer),
            frames: tuning.frames,
            send_limits: tuning.frames,
            allowance: None,
            throttle: Throttle::default(),
        }
    }

    fn sender(&self, stream: SendHalf) -> FrameSender {
        FrameSender::new(stream, self.inner.clone(), self.send_limits, self.throttle.clone())
    }

    fn receiver(&self, stream: ReceiveHalf) -> FrameReceiver {
        FrameReceiver::new(stream, self.inner.clone(), self.frames, self.allowance.clone())
    }
}

impl UnauthenticatedAllowance {
    /// Deducts received bytes from the peer's allowance, and closes the connection if the allowance is exceeded.
    pub(crate) fn spend(&self, bytes: usize) -> Result<(), Closed> {
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        let spent = self.bytes_left.try_update(Ordering::AcqRel, Ordering::Acquire, |left| left.checked_sub(bytes));
        spent.map(|_| ()).map_err(|_| {
            self.close("the client sent too many bytes for a connection without a certificate");
            Closed::Local
        })
    }

    fn close(&self, reason: &str) {
        self.connection.close(CloseCode::LIMIT, reason);
    }
}

/// Returns the identity in the peer's certificate, which rustls has verified, or `None` if the peer presented no
/// certificate.
pub(super) fn identity_of(connection: &quinn::Connection) -> Result<Option<PeerIdentity>, IdentityError> {
    let Some(any) = connection.peer_identity() else {
        return Ok(None);
    };
    let chain = any
        .downcast::<Vec<CertificateDer<'static>>>()
        .map_err(|_| IdentityError::malformed("peer identity", "not a certificate chain"))?;
    PeerIdentity::from_chain(&chain)
}

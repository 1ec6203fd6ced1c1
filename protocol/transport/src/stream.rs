//! Sends and receives frames over the streams of a connection, with size limits and timeouts.
//!
//! Each stream is ordered and independent, so a stalled stream never blocks another. Both halves tolerate cancellation:
//! a sender completes a partly sent frame before the next one, and a receiver keeps a partly received frame.
//!
//! A frame times out only if it makes no progress, so a large frame also arrives on a slow link.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::{Buf, Bytes};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    io::{AsyncRead, AsyncReadExt, ReadBuf},
    time::{Instant, timeout_at},
};
use windlass_protocol::codec::{self, CodecError, FrameDecoder, Layout};

use crate::{
    endpoint::{CloseCode, Closed, FrameLimits, Link, ReceiveHalf, SendHalf, UnauthenticatedAllowance},
    throttle::Throttle,
};

/// An error in sending or receiving a frame. The stream is unusable afterwards, unless the method documents otherwise.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StreamError {
    /// The connection has closed.
    #[error("the connection was closed")]
    Connection(#[from] Closed),
    /// The peer aborted sending on this stream.
    #[error("stream reset by the peer with code {}", .code.0)]
    Reset {
        /// The error code that the peer sent.
        code: CloseCode,
    },
    /// The peer has stopped reading from this stream.
    #[error("stream stopped by the peer with code {}", .code.0)]
    Stopped {
        /// The error code that the peer sent.
        code: CloseCode,
    },
    /// The received bytes are not a valid frame, or the value to send cannot be encoded as one.
    #[error("invalid frame")]
    Codec(#[from] CodecError),
    /// The operation timed out.
    #[error("{what} took longer than {after:?}")]
    Deadline {
        /// The operation that timed out, such as "opening a stream".
        what: &'static str,
        /// The timeout that was exceeded.
        after: Duration,
    },
    /// A frame made no progress.
    #[error("{what} made no progress for {after:?}")]
    Stalled {
        /// The operation that stalled, such as "sending a frame".
        what: &'static str,
        /// The time without progress that is allowed.
        after: Duration,
    },
    /// This process has already finished, reset or stopped this half of the stream.
    #[error("the stream was already closed by this process")]
    Ended,
    /// The content to send could not be read.
    #[error("cannot read the data to send: {reason}")]
    Content {
        /// The I/O error message.
        reason: String,
    },
}

impl StreamError {
    pub(crate) fn deadline(what: &'static str, after: Duration) -> Self {
        Self::Deadline { what, after }
    }
}

/// The sending half of a stream. Dropping it finishes the stream. If a cancelled call left a frame incomplete, the
/// receiver reports that frame as truncated.
#[derive(Debug)]
pub struct FrameSender {
    stream: SendHalf,
    link: Link,
    limits: FrameLimits,
    /// The unsent remainder of a frame whose send was cancelled.
    pending: Bytes,
    throttle: Throttle,
    layout: Layout,
}

impl FrameSender {
    pub(crate) fn new(stream: SendHalf, link: Link, limits: FrameLimits, throttle: Throttle) -> Self {
        Self { stream, link, limits, pending: Bytes::new(), throttle, layout: Layout::Positional }
    }

    /// Sets the layout of the following frames. A receiver detects it.
    pub const fn set_layout(&mut self, layout: Layout) {
        self.layout = layout;
    }

    /// Sends one value as a frame. Returns when the frame is in the connection's send buffer, which may be before it is
    /// delivered.
    ///
    /// A value above the size limit is rejected before anything is sent, and the stream stays usable. If the frame
    /// makes no progress for [`FrameLimits::send_deadline`], the stream is reset. If the call is cancelled, the
    /// frame may be partly sent. The next call sends the remainder first, so do not send the value again.
    pub async fn send<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), StreamError> {
        let frame = self.layout.encode_frame(value, self.limits.frame)?;
        self.send_frame(frame.into()).await
    }

    /// Sends each value as a frame, and writes small frames together. After an error or cancellation, any number of the
    /// leading values may have been sent.
    pub async fn send_all<T: Serialize + Sync>(&mut self, values: &[T]) -> Result<(), StreamError> {
        let mut frames: Vec<u8> = Vec::new();
        for value in values {
            frames.extend(self.layout.encode_frame(value, self.limits.frame)?);
            if frames.len() >= JOINED_BYTES {
                self.send_frame(std::mem::take(&mut frames).into()).await?;
            }
        }
        self.send_frame(frames.into()).await
    }

    /// Sends an already encoded payload as a frame. Otherwise behaves like [`send`](Self::send).
    pub async fn send_payload(&mut self, payload: &[u8]) -> Result<(), StreamError> {
        let frame = codec::frame_payload(payload, self.limits.frame)?;
        self.send_frame(frame.into()).await
    }

    /// Sends a complete frame from [`codec::encode`]. Use it to encode a frame once and send it to many peers.
    pub async fn send_frame(&mut self, frame: Bytes) -> Result<(), StreamError> {
        self.flush().await?;
        self.pending = frame;
        self.flush().await
    }

    /// Sends the rest of a frame whose sending was cancelled. Does nothing otherwise.
    pub async fn flush(&mut self) -> Result<(), StreamError> {
        if self.pending.is_empty() {
            return Ok(());
        }
        let after = self.limits.send_deadline;
        while !self.pending.is_empty() {
            let allowed = self.throttle.admit(self.pending.len()).await;
            let slice = self.pending.slice(..allowed);
            let mut stall = StallTimer::start(after, self.link.traffic().0);
            let written = loop {
                match timeout_at(stall.deadline, self.stream.write(&slice)).await {
                    Ok(written) => break written,
                    Err(_) if stall.extend(after, self.link.traffic().0) => {}
                    Err(_) => {
                        self.reset(CloseCode::DEADLINE);
                        return Err(StreamError::Stalled { what: "sending a frame", after });
                    }
                }
            };
            match written {
                // There is no await between writing and advancing, so cancellation cannot cause bytes to be sent twice.
                Ok(count) => self.pending.advance(count),
                Err(error) => {
                    self.pending = Bytes::new();
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// Sends all of `content` as raw bytes after the previous frames, finishes the stream, and returns the number of
    /// bytes. The peer reads them with [`FrameReceiver::content`].
    ///
    /// [`FrameLimits::send_deadline`] applies to each chunk. After an error or cancellation, call
    /// [`reset`](Self::reset), or the peer will take the truncated content for complete.
    pub async fn send_content(&mut self, content: &mut (dyn AsyncRead + Send + Unpin)) -> Result<u64, StreamError> {
        self.flush().await?;
        let mut chunk = vec![0; CONTENT_CHUNK];
        let mut sent = 0_u64;
        loop {
            let count =
                content.read(&mut chunk).await.map_err(|error| StreamError::Content { reason: error.to_string() })?;
            if count == 0 {
                self.finish().await?;
                return Ok(sent);
            }
            self.pending = Bytes::copy_from_slice(chunk.get(..count).unwrap_or_default());
            self.flush().await?;
            sent = sent.saturating_add(u64::try_from(count).unwrap_or(u64::MAX));
        }
    }

    /// Signals that no more frames follow. The peer's `recv` then returns `None`.
    pub async fn finish(&mut self) -> Result<(), StreamError> {
        self.flush().await?;
        self.stream.finish()
    }

    /// Waits until the peer has acknowledged all data up to [`finish`](Self::finish), or has stopped the stream. Await
    /// it before closing a connection whose last frame must arrive. Cancel-safe.
    pub async fn delivered(&mut self) -> Result<(), StreamError> {
        self.stream.delivered().await
    }

    /// Aborts the stream and discards undelivered data. The peer receives [`StreamError::Reset`].
    pub fn reset(&mut self, code: CloseCode) {
        self.pending = Bytes::new();
        self.stream.reset(code);
    }

    /// Sets the send priority among the streams of the connection. Higher values are sent first; the default is 0.
    pub fn set_priority(&self, priority: i32) {
        self.stream.set_priority(priority);
    }
}

/// The receiving half of a stream. Dropping it signals the peer to stop sending.
#[derive(Debug)]
pub struct FrameReceiver {
    stream: ReceiveHalf,
    link: Link,
    limits: FrameLimits,
    decoder: FrameDecoder,
    /// The timer for the next bytes of a partly received frame.
    stall: Option<StallTimer>,
    allowance: Option<Arc<UnauthenticatedAllowance>>,
}

impl FrameReceiver {
    pub(crate) fn new(
        stream: ReceiveHalf,
        link: Link,
        limits: FrameLimits,
        stranger: Option<Arc<UnauthenticatedAllowance>>,
    ) -> Self {
        Self { stream, link, limits, decoder: FrameDecoder::new(limits.frame), stall: None, allowance: stranger }
    }

    /// Returns the next value, or `None` if the peer finished the stream between frames.
    ///
    /// There is no timeout for the start of a frame. After its first byte, [`FrameLimits::receive_deadline`] applies.
    /// Cancel-safe: a partly received frame is kept. After an error, the peer is signalled to stop sending.
    pub async fn recv<T: DeserializeOwned>(&mut self) -> Result<Option<T>, StreamError> {
        match self.recv_payload().await? {
            None => Ok(None),
            Some(payload) => match codec::decode_payload(&payload) {
                Ok(value) => Ok(Some(value)),
                Err(error) => {
                    self.stop(CloseCode::LIMIT);
                    Err(error.into())
                }
            },
        }
    }

    /// Like [`recv`](Self::recv), but fails if no frame has arrived within `after`. The stream stays usable after this
    /// timeout. Cancel-safe.
    pub async fn recv_within<T: DeserializeOwned>(&mut self, after: Duration) -> Result<Option<T>, StreamError> {
        timeout_at(deadline_in(after), self.recv())
            .await
            .unwrap_or_else(|_| Err(StreamError::deadline("waiting for a frame", after)))
    }

    /// Returns the next payload without decoding it. Otherwise behaves like [`recv`](Self::recv).
    pub async fn recv_payload(&mut self) -> Result<Option<Vec<u8>>, StreamError> {
        match self.read_frame().await {
            Ok(frame) => Ok(frame),
            Err(error) => {
                let code = match error {
                    StreamError::Stalled { .. } => CloseCode::DEADLINE,
                    _ => CloseCode::LIMIT,
                };
                self.stop(code);
                Err(error)
            }
        }
    }

    /// Returns whether a frame has begun to arrive and is still incomplete.
    #[must_use]
    pub const fn is_within_frame(&self) -> bool {
        self.stall.is_some()
    }

    /// Returns a reader for the raw bytes that follow the frames received so far. None of them have been consumed yet.
    /// A broken stream causes a read error, never an end of file.
    pub fn content(&mut self) -> Content<'_> {
        Content { stream: &mut self.stream }
    }

    /// Signals the peer to stop sending. The peer receives [`StreamError::Stopped`].
    pub fn stop(&mut self, code: CloseCode) {
        self.stream.stop(code);
    }

    async fn read_frame(&mut self) -> Result<Option<Vec<u8>>, StreamError> {
        loop {
            if let Some(payload) = self.decoder.pop() {
                self.stall = None;
                return Ok(Some(payload));
            }
            // Read only up to the end of the current frame, so that no part of the next one needs buffering.
            let read = self.stream.read_chunk(self.decoder.wanted());
            let after = self.limits.receive_deadline;
            let chunk = match &mut self.stall {
                None => read.await,
                Some(stall) => match timeout_at(stall.deadline, read).await {
                    Ok(chunk) => chunk,
                    Err(_) if stall.extend(after, self.link.traffic().1) => continue,
                    Err(_) => return Err(StreamError::Stalled { what: "receiving a frame", after }),
                },
            };
            let Some(chunk) = chunk? else {
                self.decoder.finish()?;
                return Ok(None);
            };
            if let Some(stranger) = &self.allowance {
                stranger.spend(chunk.len())?;
            }
            self.decoder.push(&chunk)?;
            self.stall = Some(StallTimer::start(after, self.link.traffic().1));
        }
    }
}

/// A reader for the raw bytes that follow the frames of a stream.
#[derive(Debug)]
pub struct Content<'a> {
    stream: &'a mut ReceiveHalf,
}

impl AsyncRead for Content<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.stream.poll_read(context, buffer)
    }
}

/// The number of bytes from which [`FrameSender::send_all`] writes the frames that it has collected.
const JOINED_BYTES: usize = 16 * 1024;

/// The number of bytes of raw content that are written to the connection at a time.
const CONTENT_CHUNK: usize = 256 * 1024;

/// The number of bytes in one timeout period that show that a connection carries more than keep-alive packets.
const BUSY_BYTES: u64 = 8 * 1024;
/// The maximum number of further timeout periods that a stream waits while its connection is busy.
const EXTENSIONS_MAX: u32 = 10;

/// The timeout for the next progress of a frame.
///
/// On a slow link, a stream can wait for long behind streams of a higher priority, or for flow control credit, which
/// arrives in large steps. The timeout is therefore extended while the connection moves data in the same direction.
#[derive(Debug)]
struct StallTimer {
    deadline: Instant,
    /// The connection's byte counter at the start of the current period.
    traffic: u64,
    extensions: u32,
}

impl StallTimer {
    fn start(period: Duration, traffic: u64) -> Self {
        Self { deadline: deadline_in(period), traffic, extensions: 0 }
    }

    /// Starts another period if the connection was busy in the last one. Returns whether it did.
    fn extend(&mut self, period: Duration, traffic: u64) -> bool {
        let is_extended = traffic.saturating_sub(self.traffic) >= BUSY_BYTES && self.extensions < EXTENSIONS_MAX;
        if is_extended {
            *self = Self { extensions: self.extensions + 1, ..Self::start(period, traffic) };
        }
        is_extended
    }
}

fn deadline_in(after: Duration) -> Instant {
    let now = Instant::now();
    // On overflow use one day, which is effectively no timeout.
    now.checked_add(after).unwrap_or_else(|| now + Duration::from_secs(24 * 60 * 60))
}

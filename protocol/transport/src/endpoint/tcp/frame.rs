//! The wire format of the stream multiplexer.
//!
//! A frame is a type byte and two big-endian 32-bit numbers. `Data` and `Close` are followed by a payload whose length
//! is the second number. The format is versioned by ALPN, so an unknown type is an error.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::endpoint::CloseCode;

const HEADER_BYTES: usize = 9;

/// The maximum payload size. It bounds the time for which one stream delays the others: 2 s at 16 kbit/s.
pub(super) const PAYLOAD_BYTES_MAX: usize = 4096;

/// Whether the peer that accepts a stream may also send on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    Both,
    One,
}

/// One unit on the wire.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Frame {
    /// The first frame of each side: the number of streams that the peer may open, and the window of each in bytes.
    Settings {
        streams: u32,
        window: u32,
    },
    /// Shows that the sender is alive.
    Ping,
    Open {
        stream: u32,
        direction: Direction,
    },
    /// Allows the peer to open more streams.
    MoreStreams {
        count: u32,
    },
    Data {
        stream: u32,
        payload: Bytes,
    },
    /// Allows the peer to send more bytes on a stream.
    MoreData {
        stream: u32,
        bytes: u32,
    },
    Finish {
        stream: u32,
    },
    /// Acknowledges `Finish`.
    Delivered {
        stream: u32,
    },
    Reset {
        stream: u32,
        code: CloseCode,
    },
    Stop {
        stream: u32,
        code: CloseCode,
    },
    Close {
        code: CloseCode,
        reason: Bytes,
    },
}

/// A breach of the multiplexer's protocol by the peer. It ends the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Violation {
    #[error("unknown frame type {0}")]
    UnknownType(u8),
    #[error("a frame exceeds the size limit")]
    FrameTooLong,
    #[error("a frame arrived out of order")]
    OutOfOrder,
    #[error("too many streams were opened")]
    TooManyStreams,
    #[error("a stream exceeded its flow control window")]
    WindowExceeded,
}

impl Frame {
    /// Appends the frame to `output`. A payload is cut off at [`PAYLOAD_BYTES_MAX`].
    pub(super) fn encode(&self, output: &mut BytesMut) {
        let payload: &[u8] = match self {
            Self::Data { payload, .. } | Self::Close { reason: payload, .. } => payload,
            _ => &[],
        };
        let payload = payload.get(..PAYLOAD_BYTES_MAX).unwrap_or(payload);
        let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
        let (kind, first, second) = match *self {
            Self::Settings { streams, window } => (0, streams, window),
            Self::Ping => (1, 0, 0),
            Self::Open { stream, direction: Direction::Both } => (2, stream, 0),
            Self::Open { stream, direction: Direction::One } => (3, stream, 0),
            Self::MoreStreams { count } => (4, 0, count),
            Self::Data { stream, .. } => (5, stream, length),
            Self::MoreData { stream, bytes } => (6, stream, bytes),
            Self::Finish { stream } => (7, stream, 0),
            Self::Delivered { stream } => (8, stream, 0),
            Self::Reset { stream, code } => (9, stream, code.0),
            Self::Stop { stream, code } => (10, stream, code.0),
            Self::Close { code, .. } => (11, code.0, length),
        };
        output.put_u8(kind);
        output.put_u32(first);
        output.put_u32(second);
        output.put_slice(payload);
    }

    /// Removes the first frame from `input`. Returns `None`, and leaves `input` unchanged, if the frame is incomplete.
    pub(super) fn decode(input: &mut BytesMut) -> Result<Option<Self>, Violation> {
        let Some(mut header) = input.get(..HEADER_BYTES) else { return Ok(None) };
        let (kind, first, second) = (header.get_u8(), header.get_u32(), header.get_u32());
        let length = if matches!(kind, 5 | 11) { usize::try_from(second).unwrap_or(usize::MAX) } else { 0 };
        if length > PAYLOAD_BYTES_MAX {
            return Err(Violation::FrameTooLong);
        }
        if input.len() < HEADER_BYTES + length {
            return Ok(None);
        }
        input.advance(HEADER_BYTES);
        let payload = input.split_to(length).freeze();
        Ok(Some(match kind {
            0 => Self::Settings { streams: first, window: second },
            1 => Self::Ping,
            2 => Self::Open { stream: first, direction: Direction::Both },
            3 => Self::Open { stream: first, direction: Direction::One },
            4 => Self::MoreStreams { count: second },
            5 => Self::Data { stream: first, payload },
            6 => Self::MoreData { stream: first, bytes: second },
            7 => Self::Finish { stream: first },
            8 => Self::Delivered { stream: first },
            9 => Self::Reset { stream: first, code: CloseCode(second) },
            10 => Self::Stop { stream: first, code: CloseCode(second) },
            11 => Self::Close { code: CloseCode(first), reason: payload },
            unknown => return Err(Violation::UnknownType(unknown)),
        }))
    }
}

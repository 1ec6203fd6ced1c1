//! Wire format of a stream between hubs: one request followed by its response. For compatibility, only append variants
//! to these enums.

use serde::{Deserialize, Serialize};
use windlass_protocol::codec::as_bytes;

use super::limits::SMALL_MESSAGE_BYTES;

/// The first message on a stream between hubs, in the owned form used for decoding.
#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(super) enum Request {
    Raft(#[serde(with = "as_bytes")] Vec<u8>),
    Service(#[serde(with = "as_bytes")] Vec<u8>),
    Bulk(#[serde(with = "as_bytes")] Vec<u8>),
    /// A snapshot header. The snapshot follows as raw bytes until the end of the stream.
    Snapshot(#[serde(with = "as_bytes")] Vec<u8>),
    /// A request whose response is streamed in parts. Closing the stream cancels it.
    Stream(#[serde(with = "as_bytes")] Vec<u8>),
}

/// The borrowed form of [`Request`], used for encoding without a copy.
#[derive(Debug, Serialize)]
pub(super) enum RequestRef<'a> {
    Raft(#[serde(with = "as_bytes")] &'a [u8]),
    Service(#[serde(with = "as_bytes")] &'a [u8]),
    Bulk(#[serde(with = "as_bytes")] &'a [u8]),
    Snapshot(#[serde(with = "as_bytes")] &'a [u8]),
    Stream(#[serde(with = "as_bytes")] &'a [u8]),
}

/// A response message from another hub, in the owned form used for decoding.
#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(super) enum StreamResponse {
    Done(#[serde(with = "as_bytes")] Vec<u8>),
    /// The request was rejected, with the reason.
    Refused(String),
    /// A keep-alive message: the request is still being handled.
    Working,
    /// One part of a streamed response.
    Part(#[serde(with = "as_bytes")] Vec<u8>),
}

/// The borrowed form of [`StreamResponse`], used for encoding without a copy.
#[derive(Debug, Serialize)]
pub(super) enum StreamResponseRef<'a> {
    Done(#[serde(with = "as_bytes")] &'a [u8]),
    Refused(&'a str),
    Working,
    Part(#[serde(with = "as_bytes")] &'a [u8]),
}

/// The class of a stream between hubs. Each class has its own concurrency limit and priority.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StreamClass {
    Raft,
    Service,
    Bulk,
    Snapshot,
    Stream,
}

impl StreamClass {
    pub(super) fn request(self, bytes: &[u8]) -> RequestRef<'_> {
        match self {
            Self::Raft => RequestRef::Raft(bytes),
            Self::Service => RequestRef::Service(bytes),
            Self::Bulk => RequestRef::Bulk(bytes),
            Self::Snapshot => RequestRef::Snapshot(bytes),
            Self::Stream => RequestRef::Stream(bytes),
        }
    }

    /// Returns the QUIC stream priority of a message of this class and size. Streams with a higher value are sent first.
    ///
    /// Heartbeats, votes and other small messages overtake every transfer, including one of log entries.
    pub(super) fn priority(self, bytes: usize) -> i32 {
        match (self, bytes <= SMALL_MESSAGE_BYTES) {
            (Self::Raft, true) => 4,
            (Self::Service | Self::Bulk, true) => 3,
            (Self::Raft, false) => 2,
            (Self::Service | Self::Bulk, false) | (Self::Stream, _) => 1,
            (Self::Snapshot, _) => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use windlass_protocol::codec;

    use super::*;

    #[test]
    fn written_and_read_forms_have_the_same_golden_bytes() {
        let request = |class: StreamClass| codec::to_bytes(&class.request(b"ab"), 100).unwrap();
        for (class, read, golden) in [
            (StreamClass::Raft, Request::Raft(b"ab".to_vec()), [0, 2, b'a', b'b']),
            (StreamClass::Service, Request::Service(b"ab".to_vec()), [1, 2, b'a', b'b']),
            (StreamClass::Bulk, Request::Bulk(b"ab".to_vec()), [2, 2, b'a', b'b']),
            (StreamClass::Snapshot, Request::Snapshot(b"ab".to_vec()), [3, 2, b'a', b'b']),
            (StreamClass::Stream, Request::Stream(b"ab".to_vec()), [4, 2, b'a', b'b']),
        ] {
            assert_eq!(request(class), golden);
            assert_eq!(codec::from_bytes::<Request>(&golden, 100).unwrap(), read);
        }
        for (written, read, golden) in [
            (StreamResponseRef::Done(b"a"), StreamResponse::Done(b"a".to_vec()), &[0, 1, b'a'][..]),
            (StreamResponseRef::Refused("a"), StreamResponse::Refused("a".into()), &[1, 1, b'a']),
            (StreamResponseRef::Working, StreamResponse::Working, &[2]),
            (StreamResponseRef::Part(b"a"), StreamResponse::Part(b"a".to_vec()), &[3, 1, b'a']),
        ] {
            assert_eq!(codec::to_bytes(&written, 100).unwrap(), golden);
            assert_eq!(codec::from_bytes::<StreamResponse>(golden, 100).unwrap(), read);
        }
    }
}

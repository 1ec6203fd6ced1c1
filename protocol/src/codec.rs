//! Binary encoding of frames and records. This is the only module that uses bincode and MessagePack directly.
//!
//! A *frame* is the unit sent on a stream: a fixed header and one encoded value. A *record* is the encoded value alone,
//! used in the Raft log and in stores, which have their own checksums.
//!
//! ```text
//! offset  size  field
//!      0     4  magic "WNDL"
//!      4     2  version, little endian (1)
//!      6     4  payload length in bytes, little endian
//!     10     8  checksum: first 8 bytes of BLAKE3 over bytes 0..10 and the payload
//!     18     n  payload
//! ```
//!
//! A payload has one of two [`Layout`]s. The functions of this file write the positional one, which is plain bincode
//! with varints. It is not self-describing, so golden tests pin its bytes. The decoder validates every length before
//! using it and never panics on input. Message types must not be recursive, because bincode has no depth limit.

mod layout;

use bincode::Options;
use serde::{Serialize, de::DeserializeOwned};
/// Serde helpers that encode a `Vec<u8>` as one byte string: `#[serde(with = "codec::as_bytes")]`. By default serde
/// handles each byte separately, which is slow, and makes the named layout larger.
pub use serde_bytes as as_bytes;

pub use self::layout::{Layout, named_len};

/// The magic bytes at the start of every frame. They let the decoder reject another protocol at its first byte.
pub const MAGIC: [u8; 4] = *b"WNDL";

/// The version of the frame layout. The messages inside frames are versioned separately.
pub const FRAME_VERSION: u16 = 1;

/// The size of a frame header in bytes.
pub const HEADER_LEN: usize = 18;

/// The default payload limit in bytes. It bounds the memory that a peer can occupy per stream; blobs are split into
/// much smaller chunks.
pub const MAX_FRAME: usize = 1024 * 1024;

/// The number of header bytes that the checksum covers, in addition to the payload.
const CHECKED_HEADER: usize = 10;

/// The largest initial allocation for a payload. The declared length is untrusted, so the buffer grows only as bytes
/// arrive.
const FIRST_RESERVE: usize = 64 * 1024;

/// The reason why encoding or decoding failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The stream does not contain Windlass frames.
    #[error(
        "the data is not a Windlass protocol message: it starts with the bytes {found:02x?} instead of \
         {MAGIC:02x?}"
    )]
    WrongMagic {
        /// The first bytes received, at most four.
        found: Vec<u8>,
    },
    /// The frame has an unsupported layout version.
    #[error(
        "message format version {found} is not supported: this Windlass version supports only version \
         {FRAME_VERSION}"
    )]
    UnsupportedVersion {
        /// The version announced by the frame.
        found: u16,
    },
    /// The payload exceeds the size limit.
    #[error("a protocol message of {length} bytes exceeds the limit of {limit} bytes")]
    TooLong {
        /// Announced or actual payload length in bytes.
        length: u64,
        /// The limit in bytes.
        limit: usize,
    },
    /// Header and payload do not match their checksum.
    #[error("the checksum of a protocol message does not match its content")]
    Checksum,
    /// The input ended inside a frame.
    #[error("the input ended in the middle of a protocol message: {missing} more bytes expected")]
    Truncated {
        /// The number of missing bytes. It is a lower bound if the header itself is incomplete.
        missing: usize,
    },
    /// The payload is not a value of the expected type, or has bytes left over.
    #[error("payload is not a valid {type_name}: {reason}")]
    Malformed {
        /// The Rust type that was expected.
        type_name: &'static str,
        /// The decoder's error message.
        reason: String,
    },
    /// The value cannot be encoded.
    #[error("{type_name} cannot be encoded: {reason}")]
    Unencodable {
        /// The Rust type that was being encoded.
        type_name: &'static str,
        /// The encoder's error message.
        reason: String,
    },
}

/// Encodes `value` as one whole frame. `limit` bounds the payload in bytes; see [`MAX_FRAME`].
pub fn encode<T: Serialize + ?Sized>(value: &T, limit: usize) -> Result<Vec<u8>, CodecError> {
    let mut frame = Vec::new();
    encode_behind(&mut frame, HEADER_LEN, value, limit)?;
    fill_header(frame, limit)
}

/// Builds a frame from a payload that is already encoded.
pub fn frame_payload(payload: &[u8], limit: usize) -> Result<Vec<u8>, CodecError> {
    if payload.len() > limit {
        return Err(too_long(payload.len(), limit));
    }
    let mut frame = Vec::with_capacity(HEADER_LEN.saturating_add(payload.len()));
    frame.resize(HEADER_LEN, 0);
    frame.extend_from_slice(payload);
    fill_header(frame, limit)
}

/// Decodes a payload of either [`Layout`].
pub fn decode_payload<T: DeserializeOwned>(payload: &[u8]) -> Result<T, CodecError> {
    Layout::of(payload).decode(payload)
}

/// Encodes a record for the log or a store. Fails with [`CodecError::TooLong`] above `limit` bytes.
pub fn to_bytes<T: Serialize + ?Sized>(value: &T, limit: usize) -> Result<Vec<u8>, CodecError> {
    let mut bytes = Vec::new();
    encode_behind(&mut bytes, 0, value, limit)?;
    Ok(bytes)
}

/// Returns the length of the result of [`to_bytes`], or its error, without building the bytes.
pub fn encoded_len<T: Serialize + ?Sized>(value: &T, limit: usize) -> Result<usize, CodecError> {
    let length = encoding().serialized_size(value).map_err(|error| unencodable::<T>(&error))?;
    usize::try_from(length).ok().filter(|size| *size <= limit).ok_or(CodecError::TooLong { length, limit })
}

/// Returns the same result as [`to_bytes`] without computing the size first, which takes as long as encoding. Use it for a
/// value whose size is bounded already, and whose bytes are soon dropped: they have spare capacity.
pub fn to_temporary_bytes<T: Serialize + ?Sized>(value: &T, limit: usize) -> Result<Vec<u8>, CodecError> {
    let mut bytes = Vec::new();
    encoding().serialize_into(&mut bytes, value).map_err(|error| unencodable::<T>(&error))?;
    if bytes.len() > limit { Err(too_long(bytes.len(), limit)) } else { Ok(bytes) }
}

/// Decodes a record written by [`to_bytes`]. More than `limit` bytes, or bytes left over, are an error.
pub fn from_bytes<T: DeserializeOwned>(bytes: &[u8], limit: usize) -> Result<T, CodecError> {
    from_borrowed_bytes(bytes, limit)
}

/// Like [`from_bytes`], but the result may refer to `bytes`.
pub(crate) fn from_borrowed_bytes<'a, T: serde::Deserialize<'a>>(
    bytes: &'a [u8],
    limit: usize,
) -> Result<T, CodecError> {
    if bytes.len() > limit {
        return Err(too_long(bytes.len(), limit));
    }
    encoding()
        .with_limit(u64::try_from(limit).unwrap_or(u64::MAX))
        .deserialize(bytes)
        .map_err(|error| malformed::<T>(&error))
}

/// An incremental decoder that splits a byte stream into frame payloads. It buffers at most one frame.
///
/// Call [`push`](Self::push) with the received bytes, and [`pop`](Self::pop) whenever it consumes only part of them.
/// After an error the decoder stays failed, because frame boundaries cannot be recovered.
#[derive(Debug)]
pub struct FrameDecoder {
    limit: usize,
    header: Vec<u8>,
    /// Payload length, once the header is complete and accepted.
    length: Option<usize>,
    payload: Vec<u8>,
    failed: Option<CodecError>,
}

impl FrameDecoder {
    /// Creates a decoder that rejects a payload larger than `limit` bytes as soon as it has read the header.
    #[must_use]
    pub fn new(limit: usize) -> Self {
        Self { limit, header: Vec::with_capacity(HEADER_LEN), length: None, payload: Vec::new(), failed: None }
    }

    /// Consumes bytes up to the end of the current frame and returns how many it consumed.
    ///
    /// If that is less than `input.len()`, a frame is complete: [`pop`](Self::pop) it and push the rest. A wrong magic
    /// is rejected at its first wrong byte, and an oversized payload before any of it is stored.
    pub fn push(&mut self, input: &[u8]) -> Result<usize, CodecError> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        self.take(input).inspect_err(|error| {
            self.failed = Some(error.clone());
            self.payload = Vec::new();
        })
    }

    /// Returns the payload of the completed frame, or `None` if the frame is incomplete.
    pub fn pop(&mut self) -> Option<Vec<u8>> {
        if self.failed.is_some() || self.length != Some(self.payload.len()) {
            return None;
        }
        self.length = None;
        self.header.clear();
        Some(std::mem::take(&mut self.payload))
    }

    /// Returns the number of bytes needed to complete the current header or payload, or 0 if a frame is ready for
    /// [`pop`](Self::pop). Reading at most this many never consumes bytes of the next frame.
    #[must_use]
    pub fn wanted(&self) -> usize {
        match self.length {
            None => HEADER_LEN.saturating_sub(self.header.len()),
            Some(length) => length.saturating_sub(self.payload.len()),
        }
    }

    /// Returns whether a frame has been started and not yet popped.
    #[must_use]
    pub fn mid_frame(&self) -> bool {
        !self.header.is_empty()
    }

    /// Checks, at the end of the input, that the stream did not end inside a frame.
    pub fn finish(&self) -> Result<(), CodecError> {
        match &self.failed {
            Some(error) => Err(error.clone()),
            None if self.mid_frame() => Err(CodecError::Truncated { missing: self.wanted() }),
            None => Ok(()),
        }
    }

    fn take(&mut self, input: &[u8]) -> Result<usize, CodecError> {
        let mut rest = input;
        if self.length.is_none() {
            let wanted = self.wanted().min(rest.len());
            let (head, tail) = rest.split_at(wanted);
            self.header.extend_from_slice(head);
            rest = tail;
            self.check_magic()?;
            if self.header.len() < HEADER_LEN {
                return Ok(input.len());
            }
            let length = self.check_header()?;
            self.payload.reserve_exact(length.min(FIRST_RESERVE));
            self.length = Some(length);
        }
        let wanted = self.wanted();
        if wanted > 0 || self.payload.is_empty() {
            let (body, tail) = rest.split_at(wanted.min(rest.len()));
            self.payload.extend_from_slice(body);
            rest = tail;
            if self.wanted() == 0 {
                self.check_sum()?;
            }
        }
        Ok(input.len().saturating_sub(rest.len()))
    }

    fn check_magic(&self) -> Result<(), CodecError> {
        let seen = self.header.get(..MAGIC.len()).unwrap_or(&self.header);
        if MAGIC.starts_with(seen) {
            return Ok(());
        }
        Err(CodecError::WrongMagic { found: seen.to_vec() })
    }

    fn check_header(&self) -> Result<usize, CodecError> {
        let version = u16::from_le_bytes(field(&self.header, 4));
        if version != FRAME_VERSION {
            return Err(CodecError::UnsupportedVersion { found: version });
        }
        let announced = u32::from_le_bytes(field(&self.header, 6));
        usize::try_from(announced)
            .ok()
            .filter(|length| *length <= self.limit)
            .ok_or_else(|| CodecError::TooLong { length: u64::from(announced), limit: self.limit })
    }

    fn check_sum(&self) -> Result<(), CodecError> {
        let covered = self.header.get(..CHECKED_HEADER).unwrap_or_default();
        let announced: [u8; 8] = field(&self.header, CHECKED_HEADER);
        if checksum(covered, &self.payload) == announced { Ok(()) } else { Err(CodecError::Checksum) }
    }
}

/// Encodes `value` into the empty buffer `out`, after `gap` zero bytes.
fn encode_behind<T: Serialize + ?Sized>(
    out: &mut Vec<u8>,
    gap: usize,
    value: &T,
    limit: usize,
) -> Result<(), CodecError> {
    // Compute the size first, so that an oversized value allocates nothing and the error can report its size.
    let size = encoded_len(value, limit)?;
    out.reserve_exact(gap.saturating_add(size));
    out.resize(gap, 0);
    encoding().serialize_into(out, value).map_err(|error| unencodable::<T>(&error))
}

/// Writes the header into the first [`HEADER_LEN`] bytes of `frame`, which already contains the payload after them.
fn fill_header(mut frame: Vec<u8>, limit: usize) -> Result<Vec<u8>, CodecError> {
    let payload = frame.get(HEADER_LEN..).unwrap_or_default();
    let length = u32::try_from(payload.len()).map_err(|_| too_long(payload.len(), limit))?;
    let mut header = Vec::with_capacity(HEADER_LEN);
    header.extend_from_slice(&MAGIC);
    header.extend_from_slice(&FRAME_VERSION.to_le_bytes());
    header.extend_from_slice(&length.to_le_bytes());
    let sum = checksum(&header, payload);
    header.extend_from_slice(&sum);
    for (to, from) in frame.iter_mut().zip(header) {
        *to = from;
    }
    Ok(frame)
}

fn encoding() -> impl Options {
    bincode::DefaultOptions::new().with_varint_encoding().with_little_endian().reject_trailing_bytes()
}

fn malformed<T: ?Sized>(error: &dyn std::error::Error) -> CodecError {
    CodecError::Malformed { type_name: std::any::type_name::<T>(), reason: error.to_string() }
}

fn unencodable<T: ?Sized>(error: &dyn std::error::Error) -> CodecError {
    CodecError::Unencodable { type_name: std::any::type_name::<T>(), reason: error.to_string() }
}

fn too_long(length: usize, limit: usize) -> CodecError {
    CodecError::TooLong { length: u64::try_from(length).unwrap_or(u64::MAX), limit }
}

fn checksum(header: &[u8], payload: &[u8]) -> [u8; 8] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(header);
    hasher.update(payload);
    field(hasher.finalize().as_bytes(), 0)
}

/// Returns the `N` bytes at `offset`, padded with zeros if the input is too short.
fn field<const N: usize>(bytes: &[u8], offset: usize) -> [u8; N] {
    let mut out = [0; N];
    for (to, from) in out.iter_mut().zip(bytes.iter().skip(offset)) {
        *to = *from;
    }
    out
}

#[cfg(test)]
mod tests;

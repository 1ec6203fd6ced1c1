//! Compresses the messages of one direction of a stream, each against the messages before it.
//!
//! Consecutive assignments and status reports repeat most of their names, UIDs and digests, so they shrink far more
//! than they would alone.
//!
//! Invariant: the histories of sender and receiver consist of the same bytes, which are the end of the encodings of
//! all compressed messages so far. The receiver must therefore unpack every packed message, in order.

use serde::{Serialize, de::DeserializeOwned};
use windlass_protocol::{
    codec::{self, CodecError, Layout, MAX_FRAME},
    message::{AgentControl, HubControl, ReceiptUpload},
};

use crate::{CompressionError, compress_delta_quickly, decompress_delta};

/// The size of the history in bytes, which is part of the protocol. A hub keeps up to three histories per agent.
const HISTORY_BYTES: usize = 1536;
/// The maximum size of a compressed message. It leaves room in a frame for the variant's tag and length.
const PACKED_BYTES_MAX: usize = MAX_FRAME - 64;

/// A message type with a variant that contains another message of the type in compressed form.
pub trait Compressible: Serialize + DeserializeOwned {
    /// Returns whether messages of this variant are compressed. The others are tiny, rare or already compressed.
    fn benefits_from_compression(&self) -> bool;
    /// Returns the variant that contains a zstd frame.
    fn from_frame(frame: Vec<u8>) -> Self;
    /// Returns the zstd frame if this is the variant that contains one.
    fn frame(&self) -> Option<&[u8]>;
}

/// The reason why a received message could not be unpacked. The stream is unusable afterwards.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnpackError {
    #[error("cannot decompress a protocol message")]
    Compression(#[from] CompressionError),
    #[error("cannot decode a compressed protocol message")]
    Codec(#[from] CodecError),
}

/// The recent messages of one direction of one stream.
#[derive(Debug, Default)]
pub struct MessageHistory {
    recent: Vec<u8>,
    layout: Layout,
}

impl MessageHistory {
    /// Returns the history of a sender that encodes its messages in this layout. A receiver reads both layouts.
    #[must_use]
    pub const fn new(layout: Layout) -> Self {
        Self { recent: Vec::new(), layout }
    }

    #[must_use]
    pub const fn layout(&self) -> Layout {
        self.layout
    }

    /// Returns the message to send instead of `message`. A message that cannot be compressed is returned unchanged.
    pub fn pack<M: Compressible>(&mut self, message: M) -> M {
        if !message.benefits_from_compression() {
            return message;
        }
        let Ok(encoded) = self.layout.encode(&message, MAX_FRAME) else { return message };
        match compress_delta_quickly(&self.recent, &encoded) {
            Ok(frame) if frame.len() <= PACKED_BYTES_MAX => {
                self.remember(&encoded);
                M::from_frame(frame)
            }
            _ => message,
        }
    }

    /// Returns the message that the sender passed to [`Self::pack`].
    pub fn unpack<M: Compressible>(&mut self, message: M) -> Result<M, UnpackError> {
        let Some(frame) = message.frame() else { return Ok(message) };
        let encoded = decompress_delta(&self.recent, frame, MAX_FRAME)?;
        self.remember(&encoded);
        Ok(codec::decode_payload(&encoded)?)
    }

    fn remember(&mut self, encoded: &[u8]) {
        let new = last_bytes(encoded, HISTORY_BYTES);
        self.recent = [last_bytes(&self.recent, HISTORY_BYTES - new.len()), new].concat();
    }
}

fn last_bytes(bytes: &[u8], count: usize) -> &[u8] {
    bytes.split_at(bytes.len().saturating_sub(count)).1
}

impl Compressible for HubControl {
    fn benefits_from_compression(&self) -> bool {
        matches!(self, Self::Desired(_) | Self::Rules { .. })
    }

    fn from_frame(frame: Vec<u8>) -> Self {
        Self::Compressed { frame }
    }

    fn frame(&self) -> Option<&[u8]> {
        if let Self::Compressed { frame } = self { Some(frame.as_slice()) } else { None }
    }
}

impl Compressible for AgentControl {
    fn benefits_from_compression(&self) -> bool {
        matches!(self, Self::Facts { .. })
    }

    fn from_frame(frame: Vec<u8>) -> Self {
        Self::Compressed { frame }
    }

    fn frame(&self) -> Option<&[u8]> {
        if let Self::Compressed { frame } = self { Some(frame.as_slice()) } else { None }
    }
}

impl Compressible for ReceiptUpload {
    fn benefits_from_compression(&self) -> bool {
        matches!(self, Self::Receipts { .. } | Self::Detail { .. })
    }

    fn from_frame(frame: Vec<u8>) -> Self {
        Self::Compressed { frame }
    }

    fn frame(&self) -> Option<&[u8]> {
        if let Self::Compressed { frame } = self { Some(frame.as_slice()) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use windlass_formats::time::Millis;
    use windlass_model::ids::Digest;

    use super::*;

    fn rules(content: Vec<u8>) -> HubControl {
        HubControl::Rules { digest: Digest::of(&content), offset: 0, total: 0, content }
    }

    #[test]
    fn a_repeated_message_costs_only_a_reference() {
        let message = rules((0..20_u8).flat_map(|seed| Digest::of(&[seed]).0).collect());
        let mut sender = MessageHistory::default();
        assert!(sender.pack(message.clone()).frame().unwrap().len() > 640);
        let second = sender.pack(message);
        assert!(second.frame().unwrap().len() < 40);
        assert!(MessageHistory::default().unpack(second).is_err(), "the receiver missed the first message");
    }

    #[test]
    fn a_message_cannot_expand_beyond_the_frame_limit() {
        let frame = crate::compress(&vec![0; MAX_FRAME + 1]).unwrap();
        let error = MessageHistory::default().unpack(HubControl::Compressed { frame }).unwrap_err();
        assert!(matches!(error, UnpackError::Compression(CompressionError::TooLarge { .. })));
    }

    proptest! {
        #[test]
        fn any_sequence_arrives_unchanged(
            contents in prop::collection::vec(prop::option::of(prop::collection::vec(0_u8..4, 0..2000)), 0..8),
        ) {
            let (mut sender, mut receiver) = (MessageHistory::default(), MessageHistory::default());
            for content in contents {
                let message = content.map_or(HubControl::Time { now: Millis(1) }, rules);
                prop_assert_eq!(receiver.unpack(sender.pack(message.clone())).unwrap(), message);
                prop_assert!(receiver.recent.len() <= HISTORY_BYTES);
            }
        }
    }
}

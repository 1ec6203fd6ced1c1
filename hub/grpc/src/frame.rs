//! gRPC's framing: each message is preceded by a flag byte and its length as four big-endian bytes.
//!
//! Invariant: a [`Decoder`] returns the same messages however the stream is split into chunks.

/// The size of the flag byte and the length.
const PREFIX_BYTES: usize = 5;
/// The flag of the frame in which gRPC-web sends trailers.
const TRAILERS_FLAG: u8 = 0x80;

/// The reason why a stream of frames cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    #[error("a gRPC message is larger than the limit of {limit} bytes")]
    TooLarge { limit: usize },
    #[error("a gRPC message is compressed, which is not supported")]
    Compressed,
    #[error("the stream ends in the middle of a gRPC message")]
    Truncated,
}

/// Returns the frame of an uncompressed message, which must be smaller than 4 GiB.
#[must_use]
pub fn encode(message: &[u8]) -> Vec<u8> {
    encode_with_flag(0, message)
}

/// Returns the frame with which gRPC-web ends a response. `lines` are HTTP/1 header lines.
#[must_use]
pub fn encode_trailers(lines: &str) -> Vec<u8> {
    encode_with_flag(TRAILERS_FLAG, lines.as_bytes())
}

fn encode_with_flag(flag: u8, content: &[u8]) -> Vec<u8> {
    let length = u32::try_from(content.len()).unwrap_or(u32::MAX).to_be_bytes();
    [[flag].as_slice(), length.as_slice(), content].concat()
}

/// Splits a stream into messages. After each [`push`](Self::push), call [`next_message`](Self::next_message) until it
/// returns `None`, so that at most one message and one chunk are buffered.
#[derive(Clone, Debug)]
pub struct Decoder {
    buffer: Vec<u8>,
    /// The number of bytes at the start of `buffer` that have been returned.
    consumed: usize,
    message_bytes_max: usize,
}

impl Decoder {
    #[must_use]
    pub const fn new(message_bytes_max: usize) -> Self {
        Self { buffer: Vec::new(), consumed: 0, message_bytes_max }
    }

    /// Appends the next chunk of the stream.
    pub fn push(&mut self, chunk: &[u8]) {
        self.buffer.drain(..std::mem::take(&mut self.consumed));
        self.buffer.extend_from_slice(chunk);
    }

    /// Returns the next message, or `None` if it has not arrived completely.
    pub fn next_message(&mut self) -> Result<Option<Vec<u8>>, FrameError> {
        let unread = self.buffer.get(self.consumed..).unwrap_or_default();
        let Some(([flag, length @ ..], rest)) = unread.split_first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
        if *flag != 0 {
            return Err(FrameError::Compressed);
        }
        let limit = self.message_bytes_max;
        let length = usize::try_from(u32::from_be_bytes(*length)).ok().filter(|length| *length <= limit);
        let length = length.ok_or(FrameError::TooLarge { limit })?;
        let Some(message) = rest.get(..length).map(<[u8]>::to_vec) else { return Ok(None) };
        self.consumed += PREFIX_BYTES + length;
        Ok(Some(message))
    }

    /// Fails if the stream ended inside a message.
    pub const fn finish(&self) -> Result<(), FrameError> {
        if self.consumed == self.buffer.len() { Ok(()) } else { Err(FrameError::Truncated) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn rejects_large_compressed_and_truncated_messages() {
        let decoder = |bytes: &[u8]| {
            let mut decoder = Decoder::new(2);
            decoder.push(bytes);
            decoder
        };
        assert_eq!(decoder(&[0, 0, 0, 0, 3]).next_message(), Err(FrameError::TooLarge { limit: 2 }));
        assert_eq!(decoder(&[1, 0, 0, 0, 0]).next_message(), Err(FrameError::Compressed));
        let mut truncated = decoder(&[0, 0, 0, 0, 2, 7]);
        assert_eq!((truncated.next_message(), truncated.finish()), (Ok(None), Err(FrameError::Truncated)));
    }

    proptest! {
        #[test]
        fn chunk_boundaries_do_not_matter(messages: Vec<Vec<u8>>, size in 1_usize..300) {
            let stream: Vec<u8> = messages.iter().flat_map(|message| encode(message)).collect();
            let (mut decoder, mut read) = (Decoder::new(1024), Vec::new());
            for chunk in stream.chunks(size) {
                decoder.push(chunk);
                while let Some(message) = decoder.next_message().unwrap() {
                    read.push(message);
                }
            }
            prop_assert_eq!((read, decoder.finish()), (messages, Ok(())));
        }
    }
}

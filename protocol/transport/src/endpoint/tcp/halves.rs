//! The state of the two halves of one multiplexed stream.

use bytes::{Bytes, BytesMut};

use super::frame::{Frame, PAYLOAD_BYTES_MAX, Violation};
use crate::{endpoint::CloseCode, stream::StreamError};

/// The way in which a sender ends its half of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Finish,
    Reset(CloseCode),
}

/// The sending half of a stream.
#[derive(Debug, Default)]
pub(super) struct Outbound {
    pub(super) has_handle: bool,
    pub(super) priority: i32,
    /// The number of bytes that the peer still accepts.
    pub(super) credit: usize,
    /// Whether the peer received the whole stream, or the code with which it stopped reading.
    pub(super) outcome: Option<Result<(), CloseCode>>,
    pub(super) buffer: BytesMut,
    ending: Option<Ending>,
    /// Whether this half will send no further frame.
    is_done: bool,
}

impl Outbound {
    pub(super) fn new(credit: usize) -> Self {
        Self { has_handle: true, credit, ..Self::default() }
    }

    /// Returns the half that the receiver of a unidirectional stream does not have.
    pub(super) fn absent() -> Self {
        Self { ending: Some(Ending::Finish), is_done: true, ..Self::default() }
    }

    pub(super) fn check_writable(&self) -> Result<(), StreamError> {
        match (self.outcome, self.ending) {
            (Some(Err(code)), _) => Err(StreamError::Stopped { code }),
            (_, Some(_)) => Err(StreamError::Ended),
            (_, None) => Ok(()),
        }
    }

    /// Ends the stream after the buffered data. Returns `false` if it has already ended.
    pub(super) fn finish(&mut self) -> bool {
        let is_open = self.ending.is_none();
        self.ending.get_or_insert(Ending::Finish);
        is_open
    }

    pub(super) fn reset(&mut self, code: CloseCode) {
        if !self.is_done {
            (self.buffer, self.ending) = (BytesMut::new(), Some(Ending::Reset(code)));
        }
    }

    pub(super) fn was_reset(&self) -> bool {
        matches!(self.ending, Some(Ending::Reset(_)))
    }

    pub(super) fn handle_stop(&mut self, code: CloseCode) {
        self.outcome.get_or_insert(Err(code));
        (self.buffer, self.is_done) = (BytesMut::new(), true);
    }

    pub(super) fn has_sendable_data(&self) -> bool {
        self.credit > 0 && !self.buffer.is_empty()
    }

    pub(super) fn next_data(&mut self, stream: u32) -> Frame {
        let count = self.credit.min(PAYLOAD_BYTES_MAX);
        let payload = take_front(&mut self.buffer, count);
        self.credit -= payload.len();
        Frame::Data { stream, payload }
    }

    pub(super) fn next_control(&mut self, stream: u32) -> Option<Frame> {
        let ending = self.ending.filter(|_| !self.is_done && self.buffer.is_empty())?;
        self.is_done = true;
        Some(match ending {
            Ending::Finish => Frame::Finish { stream },
            Ending::Reset(code) => Frame::Reset { stream, code },
        })
    }

    pub(super) fn is_released(&self) -> bool {
        !self.has_handle && self.is_done
    }
}

/// The receiving half of a stream.
#[derive(Debug, Default)]
pub(super) struct Inbound {
    pub(super) has_handle: bool,
    pub(super) buffer: BytesMut,
    /// The number of bytes that the peer may still send.
    credit: usize,
    /// The number of bytes that were read, but not yet returned to the peer as credit.
    consumed: usize,
    ending: Option<Ending>,
    is_stopped: bool,
    /// The `Delivered` or `Stop` frame that is yet to be sent.
    reply: Option<Frame>,
}

impl Inbound {
    pub(super) fn new(credit: usize) -> Self {
        Self { has_handle: true, credit, ..Self::default() }
    }

    pub(super) fn handle_data(&mut self, payload: &[u8]) -> Result<(), Violation> {
        if self.ending.is_some() {
            return Err(Violation::OutOfOrder);
        }
        self.credit = self.credit.checked_sub(payload.len()).ok_or(Violation::WindowExceeded)?;
        if !self.is_stopped {
            self.buffer.extend_from_slice(payload);
        }
        Ok(())
    }

    pub(super) fn handle_ending(&mut self, stream: u32, ending: Ending) -> Result<(), Violation> {
        if self.ending.replace(ending).is_some() {
            return Err(Violation::OutOfOrder);
        }
        match ending {
            Ending::Finish if !self.is_stopped => self.reply = Some(Frame::Delivered { stream }),
            Ending::Finish => {}
            Ending::Reset(_) => self.buffer = BytesMut::new(),
        }
        Ok(())
    }

    /// Returns up to `most` bytes, `Ok(None)` at the end of the stream, or `None` if the caller must wait.
    pub(super) fn read(&mut self, most: usize) -> Option<Result<Option<Bytes>, StreamError>> {
        if self.is_stopped {
            return Some(Err(StreamError::Ended));
        }
        if !self.buffer.is_empty() {
            let chunk = take_front(&mut self.buffer, most);
            self.consumed += chunk.len();
            return Some(Ok(Some(chunk)));
        }
        self.ending.map(|ending| match ending {
            Ending::Finish => Ok(None),
            Ending::Reset(code) => Err(StreamError::Reset { code }),
        })
    }

    pub(super) fn stop(&mut self, stream: u32, code: CloseCode) {
        if !self.is_stopped && self.ending.is_none() {
            self.reply = Some(Frame::Stop { stream, code });
        }
        (self.buffer, self.is_stopped) = (BytesMut::new(), true);
    }

    pub(super) fn next_control(&mut self, stream: u32, window: usize) -> Option<Frame> {
        if let Some(reply) = self.reply.take() {
            return Some(reply);
        }
        // Credit is returned in large steps, so that small messages cause no frame in the other direction.
        if self.is_stopped || self.ending.is_some() || self.consumed <= window / 4 {
            return None;
        }
        let bytes = std::mem::take(&mut self.consumed);
        self.credit += bytes;
        Some(Frame::MoreData { stream, bytes: u32::try_from(bytes).unwrap_or(u32::MAX) })
    }

    pub(super) fn is_released(&self) -> bool {
        !self.has_handle && self.reply.is_none()
    }
}

/// Removes up to `most` bytes from the front. An emptied buffer gives up its memory, because most streams are idle.
fn take_front(buffer: &mut BytesMut, most: usize) -> Bytes {
    if most >= buffer.len() { std::mem::take(buffer).freeze() } else { buffer.split_to(most).freeze() }
}

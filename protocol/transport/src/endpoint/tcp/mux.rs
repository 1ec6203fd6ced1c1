//! The state machine that multiplexes streams over one ordered byte stream. It uses no socket and no clock.
//!
//! Invariants, whatever the peer sends:
//!
//! - Each stream delivers a prefix of the bytes written to it, and reports its end only after all of them.
//! - A stream that is not read never blocks another, because each has its own window and all input is consumed.
//! - The unread data never exceeds [`MuxLimits::streams`] windows for the streams that the peer opened.
//! - Control frames are derived from the state when they are sent, so no queue grows if the peer does not read.
//!
//! Methods that return an `Option` of a result return `None` if the caller must wait for a change.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
};

use bytes::Bytes;

use super::{
    frame::{Direction, Frame, PAYLOAD_BYTES_MAX, Violation},
    halves::{Ending, Inbound, Outbound},
};
use crate::{
    endpoint::{CloseCode, Closed},
    stream::StreamError,
};

/// The end of the connection. The dialer's streams have even numbers, and the listener's have odd numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Dialer,
    Listener,
}

/// The limits that one side imposes on its peer and on itself.
#[derive(Debug, Clone, Copy)]
pub(super) struct MuxLimits {
    /// The maximum number of streams that the peer may have open.
    pub(super) streams: u32,
    /// Whether the peer may open another stream when one has ended.
    pub(super) replaces_streams: bool,
    /// The maximum number of unread bytes per stream.
    pub(super) window: u32,
    /// The maximum number of unsent bytes per stream.
    pub(super) stream_buffer: u32,
    /// The maximum number of unsent bytes of all streams. A stream without unsent bytes may always add one frame.
    pub(super) connection_buffer: u32,
}

#[derive(Debug)]
struct Stream {
    /// The direction of a stream whose `Open` frame is yet to be sent.
    unannounced: Option<Direction>,
    outbound: Outbound,
    inbound: Inbound,
}

/// The streams of one connection.
#[derive(Debug)]
pub(super) struct Mux {
    limits: MuxLimits,
    /// The peer's window per stream, once its settings have arrived.
    peer_window: Option<usize>,
    streams: BTreeMap<u32, Stream>,
    unaccepted: VecDeque<(u32, Direction)>,
    next_own: u32,
    next_peer: u32,
    /// The number of further streams that this side may open. The next field has the same for the peer.
    own_allowance: u32,
    peer_allowance: u32,
    /// The stream that sent data last. Streams of equal priority take turns.
    last_sender: u32,
    /// The `Settings`, `Ping` or `Close` frame that is yet to be sent.
    urgent: Option<Frame>,
    closed: Option<Closed>,
}

impl Mux {
    pub(super) fn new(side: Side, limits: MuxLimits) -> Self {
        Self {
            limits,
            peer_window: None,
            streams: BTreeMap::new(),
            unaccepted: VecDeque::new(),
            next_own: u32::from(side == Side::Listener),
            next_peer: u32::from(side == Side::Dialer),
            own_allowance: 0,
            peer_allowance: limits.streams,
            last_sender: 0,
            urgent: Some(Frame::Settings { streams: limits.streams, window: limits.window }),
            closed: None,
        }
    }

    /// Succeeds once the peer's settings have arrived.
    pub(super) fn established(&self) -> Option<Result<(), Closed>> {
        if self.peer_window.is_some() { Some(Ok(())) } else { self.closed.clone().map(Err) }
    }

    pub(super) fn close_reason(&self) -> Option<Closed> {
        self.closed.clone()
    }

    /// Closes the connection, and notifies the peer. Local callers see `cause`.
    pub(super) fn close(&mut self, cause: Closed, code: CloseCode, reason: &str) {
        if self.closed.is_none() {
            self.closed = Some(cause);
            self.urgent = Some(Frame::Close { code, reason: Bytes::copy_from_slice(reason.as_bytes()) });
        }
    }

    /// Closes the connection without notifying the peer.
    pub(super) fn fail(&mut self, cause: Closed) {
        if self.closed.is_none() {
            (self.closed, self.urgent) = (Some(cause), None);
        }
    }

    pub(super) fn ping(&mut self) {
        if self.closed.is_none() {
            self.urgent.get_or_insert(Frame::Ping);
        }
    }

    pub(super) fn open(&mut self, direction: Direction) -> Option<Result<u32, Closed>> {
        if let Some(closed) = &self.closed {
            return Some(Err(closed.clone()));
        }
        let (id, credit) = (self.next_own, self.peer_window?);
        (self.own_allowance, self.next_own) = (self.own_allowance.checked_sub(1)?, id.checked_add(2)?);
        let inbound = match direction {
            Direction::Both => Inbound::new(size(self.limits.window)),
            Direction::One => Inbound::default(),
        };
        self.streams.insert(id, Stream { unannounced: Some(direction), outbound: Outbound::new(credit), inbound });
        Some(Ok(id))
    }

    pub(super) fn accept(&mut self, direction: Direction) -> Option<Result<u32, Closed>> {
        match self.unaccepted.iter().position(|(_, opened)| *opened == direction) {
            Some(index) => self.unaccepted.remove(index).map(|(id, _)| Ok(id)),
            None => self.closed.clone().map(Err),
        }
    }

    /// Buffers a prefix of `bytes`, and returns its length.
    pub(super) fn write(&mut self, id: u32, bytes: &[u8]) -> Option<Result<usize, StreamError>> {
        if let Some(closed) = &self.closed {
            return Some(Err(closed.clone().into()));
        }
        let total: usize = self.streams.values().map(|stream| stream.outbound.buffer.len()).sum();
        let (per_stream, shared) = (size(self.limits.stream_buffer), size(self.limits.connection_buffer));
        let Some(outbound) = self.outbound(id) else { return Some(Err(StreamError::Ended)) };
        if let Err(error) = outbound.check_writable() {
            return Some(Err(error));
        }
        let room = per_stream.saturating_sub(outbound.buffer.len()).min(shared.saturating_sub(total));
        let room = if outbound.buffer.is_empty() { room.max(PAYLOAD_BYTES_MAX) } else { room };
        let accepted = bytes.get(..room).unwrap_or(bytes);
        outbound.buffer.extend_from_slice(accepted);
        (room > 0).then_some(Ok(accepted.len()))
    }

    pub(super) fn delivered(&mut self, id: u32) -> Option<Result<(), StreamError>> {
        let Some(outbound) = self.outbound(id) else { return Some(Err(StreamError::Ended)) };
        match outbound.outcome {
            Some(outcome) => Some(outcome.map_err(|code| StreamError::Stopped { code })),
            None if outbound.was_reset() => Some(Err(StreamError::Ended)),
            None => self.closed.clone().map(|closed| Err(closed.into())),
        }
    }

    /// Returns up to `most` bytes, or `Ok(None)` at the end of the stream. Data that arrived before the connection
    /// closed can still be read.
    pub(super) fn read(&mut self, id: u32, most: usize) -> Option<Result<Option<Bytes>, StreamError>> {
        let Some(inbound) = self.inbound(id) else { return Some(Err(StreamError::Ended)) };
        inbound.read(most).or_else(|| self.closed.clone().map(|closed| Err(closed.into())))
    }

    pub(super) fn outbound(&mut self, id: u32) -> Option<&mut Outbound> {
        self.streams.get_mut(&id).map(|stream| &mut stream.outbound)
    }

    pub(super) fn inbound(&mut self, id: u32) -> Option<&mut Inbound> {
        self.streams.get_mut(&id).map(|stream| &mut stream.inbound)
    }

    /// Finishes the stream, because its sender was dropped.
    pub(super) fn release_sender(&mut self, id: u32) {
        if let Some(outbound) = self.outbound(id) {
            outbound.finish();
            outbound.has_handle = false;
        }
    }

    /// Stops the stream, because its receiver was dropped.
    pub(super) fn release_receiver(&mut self, id: u32) {
        if let Some(inbound) = self.inbound(id) {
            inbound.stop(id, CloseCode::DONE);
            inbound.has_handle = false;
        }
    }

    /// Applies a frame from the peer. Frames for a stream that this side has already released are ignored.
    pub(super) fn handle(&mut self, frame: Frame) -> Result<(), Violation> {
        if self.closed.is_some() {
            return Ok(());
        }
        match frame {
            Frame::Settings { streams, window } => {
                if self.peer_window.replace(size(window)).is_some() {
                    return Err(Violation::OutOfOrder);
                }
                self.own_allowance = streams;
            }
            Frame::Ping => {}
            Frame::Open { stream, direction } => return self.handle_open(stream, direction),
            Frame::MoreStreams { count } => self.own_allowance = self.own_allowance.saturating_add(count),
            Frame::Data { stream, payload } => {
                return self.inbound(stream).map_or(Ok(()), |inbound| inbound.handle_data(&payload));
            }
            Frame::Finish { stream } => return self.handle_ending(stream, Ending::Finish),
            Frame::Reset { stream, code } => return self.handle_ending(stream, Ending::Reset(code)),
            Frame::MoreData { stream, bytes } => {
                if let Some(outbound) = self.outbound(stream) {
                    outbound.credit = outbound.credit.saturating_add(size(bytes));
                }
            }
            Frame::Delivered { stream } => {
                if let Some(outbound) = self.outbound(stream) {
                    outbound.outcome.get_or_insert(Ok(()));
                }
            }
            Frame::Stop { stream, code } => {
                if let Some(outbound) = self.outbound(stream) {
                    outbound.handle_stop(code);
                }
            }
            Frame::Close { code, reason } => {
                self.fail(Closed::Peer { code, reason: String::from_utf8_lossy(&reason).into_owned() });
            }
        }
        Ok(())
    }

    fn handle_ending(&mut self, id: u32, ending: Ending) -> Result<(), Violation> {
        self.inbound(id).map_or(Ok(()), |inbound| inbound.handle_ending(id, ending))
    }

    fn handle_open(&mut self, id: u32, direction: Direction) -> Result<(), Violation> {
        let credit = self.peer_window.filter(|_| id == self.next_peer).ok_or(Violation::OutOfOrder)?;
        self.peer_allowance = self.peer_allowance.checked_sub(1).ok_or(Violation::TooManyStreams)?;
        self.next_peer = id.checked_add(2).ok_or(Violation::TooManyStreams)?;
        let outbound = match direction {
            Direction::Both => Outbound::new(credit),
            Direction::One => Outbound::absent(),
        };
        self.streams
            .insert(id, Stream { unannounced: None, outbound, inbound: Inbound::new(size(self.limits.window)) });
        self.unaccepted.push_back((id, direction));
        Ok(())
    }

    /// Returns the next frame to send: control frames first, and then data in the order of the streams' priorities.
    pub(super) fn next_frame(&mut self) -> Option<Frame> {
        if self.urgent.is_some() || self.closed.is_some() {
            return self.urgent.take();
        }
        let window = size(self.limits.window);
        let control = self.streams.iter_mut().find_map(|(&id, stream)| {
            let open = stream.unannounced.take().map(|direction| Frame::Open { stream: id, direction });
            open.or_else(|| stream.outbound.next_control(id)).or_else(|| stream.inbound.next_control(id, window))
        });
        control.or_else(|| self.remove_released()).or_else(|| self.next_data())
    }

    /// Forgets the streams that have ended, and returns the frame that allows the peer to replace its own.
    fn remove_released(&mut self) -> Option<Frame> {
        let (mut count, parity, replaces) = (0, self.next_peer % 2, self.limits.replaces_streams);
        self.streams.retain(|id, stream| {
            let is_released = stream.outbound.is_released() && stream.inbound.is_released();
            count += u32::from(is_released && replaces && id % 2 == parity);
            !is_released
        });
        self.peer_allowance += count;
        (count > 0).then_some(Frame::MoreStreams { count })
    }

    fn next_data(&mut self) -> Option<Frame> {
        let last = self.last_sender;
        let ready = self.streams.iter_mut().filter(|(_, stream)| stream.outbound.has_sendable_data());
        let (&id, stream) = ready.max_by_key(|(id, stream)| (stream.outbound.priority, **id > last, Reverse(**id)))?;
        self.last_sender = id;
        Some(stream.outbound.next_data(id))
    }
}

fn size(bytes: u32) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

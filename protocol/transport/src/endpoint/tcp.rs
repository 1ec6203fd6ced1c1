//! Streams over TLS and TCP, for networks that block QUIC. They behave like QUIC streams, except that a lost packet
//! delays all of them.
//!
//! [`mux`] makes the decisions, and [`driver`] moves its frames. This module has the handles that callers use.

pub(super) mod accept;
pub(super) mod connect;
mod driver;
mod frame;
mod halves;
mod mux;
#[cfg(test)]
mod tests;

use std::{
    future::poll_fn,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::Bytes;

use self::mux::Mux;
pub(super) use self::{driver::TcpConnections, frame::Direction};
use super::{CloseCode, Closed};
use crate::stream::StreamError;

/// The state that the handles of a connection share with its driver. It does not keep the connection open.
#[derive(Debug)]
pub(super) struct SharedMux(Mutex<MuxState>);

#[derive(Debug)]
struct MuxState {
    mux: Mux,
    /// The tasks that wait for any change. A connection has only a few, so every change wakes all of them.
    waiting: Vec<Waker>,
    sent: u64,
    received: u64,
}

impl SharedMux {
    fn new(mux: Mux) -> Self {
        Self(Mutex::new(MuxState { mux, waiting: Vec::new(), sent: 0, received: 0 }))
    }

    fn lock(&self) -> MutexGuard<'_, MuxState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update<T>(&self, change: impl FnOnce(&mut Mux) -> T) -> T {
        let mut state = self.lock();
        let result = change(&mut state.mux);
        wake_all(state);
        result
    }

    /// Polls an operation that returns `None` while it must wait.
    fn poll<T>(&self, context: &Context<'_>, attempt: impl FnOnce(&mut Mux) -> Option<T>) -> Poll<T> {
        let mut state = self.lock();
        if let Some(result) = attempt(&mut state.mux) {
            wake_all(state);
            return Poll::Ready(result);
        }
        if !state.waiting.iter().any(|waker| waker.will_wake(context.waker())) {
            state.waiting.push(context.waker().clone());
        }
        Poll::Pending
    }

    /// Repeats `attempt` after every change until it returns a value. Cancel-safe.
    async fn until<T>(&self, mut attempt: impl FnMut(&mut Mux) -> Option<T>) -> T {
        poll_fn(|context| self.poll(context, &mut attempt)).await
    }

    /// Closes the connection with a code and a reason for the peer. Local callers see `cause`.
    pub(super) fn close(&self, cause: Closed, code: CloseCode, reason: &str) {
        self.update(|mux| mux.close(cause, code, reason));
    }

    pub(super) async fn closed(&self) -> Closed {
        self.until(|mux| mux.close_reason()).await
    }
}

fn wake_all(mut state: MutexGuard<'_, MuxState>) {
    let waiting = std::mem::take(&mut state.waiting);
    drop(state);
    waiting.into_iter().for_each(Waker::wake);
}

/// A connection over TCP. Dropping it closes the connection, so each of its streams has a reference to it.
#[derive(Debug)]
pub(crate) struct TcpLink {
    pub(super) shared: Arc<SharedMux>,
    /// The address of the peer, or of the proxy in between.
    pub(super) remote: SocketAddr,
    /// The round-trip time that was measured while connecting.
    pub(super) rtt: Duration,
}

impl TcpLink {
    pub(super) async fn open(&self, direction: Direction) -> Result<u32, Closed> {
        self.shared.until(|mux| mux.open(direction)).await
    }

    pub(super) async fn accept(&self, direction: Direction) -> Result<u32, Closed> {
        self.shared.until(|mux| mux.accept(direction)).await
    }

    pub(super) fn close_reason(&self) -> Option<Closed> {
        self.shared.lock().mux.close_reason()
    }

    /// Returns the numbers of bytes sent and received so far, without the overhead of TLS and TCP.
    pub(super) fn traffic(&self) -> (u64, u64) {
        let state = self.shared.lock();
        (state.sent, state.received)
    }

    pub(super) fn sender(self: &Arc<Self>, id: u32) -> TcpSender {
        TcpSender { link: Arc::clone(self), id }
    }

    pub(super) fn receiver(self: &Arc<Self>, id: u32) -> TcpReceiver {
        TcpReceiver { link: Arc::clone(self), id }
    }
}

impl Drop for TcpLink {
    fn drop(&mut self) {
        self.shared.close(Closed::Local, CloseCode::DONE, "");
    }
}

/// The sending half of a stream. Dropping it finishes the stream.
#[derive(Debug)]
pub(crate) struct TcpSender {
    link: Arc<TcpLink>,
    id: u32,
}

impl TcpSender {
    pub(super) async fn write(&self, bytes: &[u8]) -> Result<usize, StreamError> {
        self.link.shared.until(|mux| mux.write(self.id, bytes)).await
    }

    pub(super) fn finish(&self) -> Result<(), StreamError> {
        let was_open = self.link.shared.update(|mux| mux.outbound(self.id).is_some_and(|half| half.finish()));
        if was_open { Ok(()) } else { Err(StreamError::Ended) }
    }

    pub(super) async fn delivered(&self) -> Result<(), StreamError> {
        self.link.shared.until(|mux| mux.delivered(self.id)).await
    }

    pub(super) fn reset(&self, code: CloseCode) {
        self.link.shared.update(|mux| mux.outbound(self.id).into_iter().for_each(|half| half.reset(code)));
    }

    pub(super) fn set_priority(&self, priority: i32) {
        self.link.shared.update(|mux| mux.outbound(self.id).into_iter().for_each(|half| half.priority = priority));
    }
}

impl Drop for TcpSender {
    fn drop(&mut self) {
        self.link.shared.update(|mux| mux.release_sender(self.id));
    }
}

/// The receiving half of a stream. Dropping it signals the peer to stop sending.
#[derive(Debug)]
pub(crate) struct TcpReceiver {
    link: Arc<TcpLink>,
    id: u32,
}

impl TcpReceiver {
    pub(super) fn poll_read(&self, context: &Context<'_>, most: usize) -> Poll<Result<Option<Bytes>, StreamError>> {
        self.link.shared.poll(context, |mux| mux.read(self.id, most))
    }

    pub(super) fn stop(&self, code: CloseCode) {
        self.link.shared.update(|mux| mux.inbound(self.id).into_iter().for_each(|half| half.stop(self.id, code)));
    }
}

impl Drop for TcpReceiver {
    fn drop(&mut self) {
        self.link.shared.update(|mux| mux.release_receiver(self.id));
    }
}

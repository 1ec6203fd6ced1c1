//! The outbound connection to one peer. It is opened on demand and limits the number of concurrent requests.
//!
//! ```text
//! Idle --call--> Dialling --hello--> Up --closed--> Idle
//!                   '---failed--> Down --call after 100 ms--> Dialling
//! ```
//!
//! While a peer is down, requests fail immediately with the last connection error. The backoff never grows, because a
//! longer one would delay elections.

mod dial;
mod exchange;

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use tokio::{
    io::AsyncRead,
    sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit, watch},
    time::{Instant, timeout, timeout_at},
};
use windlass_protocol::codec::CodecError;
use windlass_transport::{
    endpoint::{CloseCode, Connection},
    stream::{FrameReceiver, FrameSender, StreamError},
};

use super::{
    TransportState,
    limits::{self, BULK_CALLS_MAX, RAFT_CALLS_MAX, SERVICE_CALLS_MAX, SNAPSHOT_STREAMS_MAX, STREAMED_CALLS_MAX},
    wire::{StreamClass, StreamResponse},
};
use crate::{LinkError, NodeId};

/// The status of the outbound connection to one peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerStatus {
    pub node: NodeId,
    /// Whether the connection is open.
    pub connected: bool,
    /// Round-trip time to the peer, if connected.
    pub rtt: Option<Duration>,
    /// The peer's software name and version, if connected.
    pub software: Option<String>,
    /// The error of the last connection attempt, if it failed.
    pub problem: Option<String>,
}

/// The connection state, addresses and concurrency limits for one peer. It lives as long as the transport.
pub(super) struct PeerSlot {
    node: NodeId,
    /// The connection state. The watch channel also serves as the lock for state transitions.
    link: watch::Sender<Link>,
    addresses: Mutex<Addresses>,
    raft: Semaphore,
    service: Semaphore,
    bulk: Semaphore,
    snapshots: Semaphore,
    streamed: Arc<Semaphore>,
}

#[derive(Debug)]
enum Link {
    Idle,
    Dialling { attempt: u64 },
    Up { attempt: u64, connection: Connection, software: String },
    Down { since: Instant, error: LinkError },
}

#[derive(Debug, Default)]
struct Addresses {
    /// The peer's address in the Raft membership.
    member: Option<String>,
    /// The address of the last successful connection.
    good: Option<String>,
    /// The source address of the peer's last inbound connection. It can be dialled because hubs connect from their
    /// listening socket.
    seen: Option<String>,
    attempts: u64,
}

impl PeerSlot {
    pub(super) fn new(node: NodeId) -> Self {
        Self {
            node,
            link: watch::Sender::new(Link::Idle),
            addresses: Mutex::default(),
            raft: Semaphore::new(RAFT_CALLS_MAX),
            service: Semaphore::new(SERVICE_CALLS_MAX),
            bulk: Semaphore::new(BULK_CALLS_MAX),
            snapshots: Semaphore::new(SNAPSHOT_STREAMS_MAX),
            streamed: Arc::new(Semaphore::new(STREAMED_CALLS_MAX)),
        }
    }

    /// Records the peer's address from the Raft membership. If it changed, closes the connection to the old address.
    pub(super) fn move_to(&self, address: &str) {
        let mut addresses = self.addresses.lock().unwrap_or_else(PoisonError::into_inner);
        let moved = addresses.member.as_deref().is_some_and(|known| known != address);
        addresses.member = Some(address.to_owned());
        if moved {
            addresses.good = None;
            drop(addresses);
            tracing::info!(peer = self.node, address, "peer has a new address");
            self.redial("the other hub has a new address");
        }
    }

    /// Records the source address of an inbound connection, as a fallback when no other address of the peer works.
    pub(super) fn seen_at(&self, address: SocketAddr) {
        self.addresses.lock().unwrap_or_else(PoisonError::into_inner).seen = Some(address.to_string());
    }

    /// Closes the connection. The next request opens a new one.
    pub(super) fn redial(&self, reason: &str) {
        self.link.send_modify(|link| {
            if let Link::Up { connection, .. } = std::mem::replace(link, Link::Idle) {
                connection.close(CloseCode::DONE, reason);
            }
        });
    }

    /// Drops the connection because the transport is shutting down.
    pub(super) fn shut_down(&self) {
        let error = LinkError::Unreachable(SHUT_DOWN.to_owned());
        self.link.send_replace(Link::Down { since: Instant::now(), error });
    }

    pub(super) fn status(&self) -> PeerStatus {
        let (mut rtt, mut software, mut problem) = (None, None, None);
        match &*self.link.borrow() {
            Link::Up { connection, software: theirs, .. } if connection.close_reason().is_none() => {
                rtt = Some(connection.rtt());
                software = Some(theirs.clone());
            }
            Link::Down { error, .. } => problem = Some(error.to_string()),
            Link::Idle | Link::Dialling { .. } | Link::Up { .. } => {}
        }
        PeerStatus { node: self.node, connected: rtt.is_some(), rtt, software, problem }
    }

    /// Returns the number of bytes that have arrived on the outbound connection.
    pub(super) fn received_bytes(&self) -> u64 {
        match &*self.link.borrow() {
            Link::Up { connection, .. } => connection.traffic().1,
            Link::Idle | Link::Dialling { .. } | Link::Down { .. } => 0,
        }
    }

    /// Sends one request to the peer and waits up to `limit` for the response, not counting large transfers.
    pub(super) async fn call(
        self: &Arc<Self>,
        shared: &Arc<TransportState>,
        class: StreamClass,
        request: &[u8],
        limit: Duration,
    ) -> Result<Bytes, LinkError> {
        let deadline = Instant::now() + limit;
        let _place = self.acquire_permit(class, deadline).await?;
        let connection = self.connection(shared, deadline).await?;
        let exchange = exchange::exchange(&connection, class, request, deadline, limit);
        let reason = match timeout_at(deadline + limits::TRANSFER_TIME_MAX, exchange).await {
            Ok(Ok(Some(response))) => return Ok(response),
            Ok(Err(error)) => return Err(error),
            Ok(Ok(None)) => format!("node {} did not respond within {limit:?}", self.node),
            Err(_) => {
                format!("a transfer to or from node {} took longer than {:?}", self.node, limits::TRANSFER_TIME_MAX)
            }
        };
        Err(LinkError::Failed(reason))
    }

    /// Sends a snapshot header and its content, and waits for the response. Times out if the transfer makes no
    /// progress.
    pub(super) async fn stream(
        self: &Arc<Self>,
        shared: &Arc<TransportState>,
        header: &[u8],
        content: &mut (dyn AsyncRead + Send + Unpin),
    ) -> Result<Bytes, LinkError> {
        let deadline = Instant::now() + limits::SNAPSHOT_STALL_TIMEOUT;
        let _place = self.acquire_permit(StreamClass::Snapshot, deadline).await?;
        let connection = self.connection(shared, deadline).await?;
        let (send, mut receive) = connection.open_bi().await.map_err(failed)?;
        let mut send = ResetOnDrop(Some(send));
        let sending = async {
            let Some(stream) = send.0.as_mut() else { return Ok(()) };
            stream.set_priority(StreamClass::Snapshot.priority(header.len()));
            stream.send(&StreamClass::Snapshot.request(header)).await?;
            stream.send_content(content).await?;
            // All content has been written, so the stream must no longer be reset on drop.
            send.0 = None;
            Ok(())
        };
        // Receive while sending: the peer may respond before it has read all content.
        let answering = async {
            loop {
                match timeout(limits::SNAPSHOT_STALL_TIMEOUT, receive.recv::<StreamResponse>()).await {
                    Ok(Ok(Some(StreamResponse::Working))) => {}
                    Ok(frame) => return of_answer(frame),
                    Err(_) => {
                        let reason = format!("the snapshot transfer to node {} has stalled", self.node);
                        return Err(LinkError::Failed(reason));
                    }
                }
            }
        };
        tokio::pin!(sending, answering);
        tokio::select! {
            answered = &mut answering => answered,
            sent = &mut sending => match sent {
                // If the peer stopped the stream, its response contains the reason.
                Ok(()) | Err(StreamError::Stopped { .. }) => answering.await,
                Err(error) => Err(failed(error)),
            },
        }
    }

    /// Sends one request and returns its streamed response. `limit` applies to connecting and sending only.
    pub(super) async fn open(
        self: &Arc<Self>,
        shared: &Arc<TransportState>,
        request: &[u8],
        limit: Duration,
    ) -> Result<PeerStream, LinkError> {
        let deadline = Instant::now() + limit;
        let Ok(place) = Arc::clone(&self.streamed).try_acquire_owned() else {
            let (node, most) = (self.node, STREAMED_CALLS_MAX);
            let reason = format!(
                "{most} streamed responses from node {node} are already in progress (limit peers.streamed_calls)"
            );
            return Err(LinkError::Failed(reason));
        };
        let connection = self.connection(shared, deadline).await?;
        let opening = async {
            let (mut send, receive) = connection.open_bi().await.map_err(failed)?;
            send.set_priority(StreamClass::Stream.priority(request.len()));
            send.send(&StreamClass::Stream.request(request)).await.map_err(failed)?;
            Ok(PeerStream { receive, _send: send, _place: place })
        };
        timeout_at(deadline, opening).await.unwrap_or_else(|_| {
            Err(LinkError::Failed(format!("cannot send a request to node {} within {limit:?}", self.node)))
        })
    }

    async fn acquire_permit(&self, class: StreamClass, deadline: Instant) -> Result<SemaphorePermit<'_>, LinkError> {
        let (places, limit, most) = match class {
            StreamClass::Raft => (&self.raft, "peers.raft_calls", RAFT_CALLS_MAX),
            StreamClass::Service => (&self.service, "peers.service_calls", SERVICE_CALLS_MAX),
            StreamClass::Bulk => (&self.bulk, "peers.bulk_calls", BULK_CALLS_MAX),
            StreamClass::Snapshot => (&self.snapshots, "peers.snapshot_streams", SNAPSHOT_STREAMS_MAX),
            StreamClass::Stream => (&*self.streamed, "peers.streamed_calls", STREAMED_CALLS_MAX),
        };
        match timeout_at(deadline, places.acquire()).await {
            Ok(Ok(place)) => Ok(place),
            _ => Err(LinkError::Failed(format!(
                "{most} requests to node {} are already in progress (limit {limit})",
                self.node
            ))),
        }
    }
}

/// A streamed response from a peer. Dropping it cancels the request.
#[derive(Debug)]
pub struct PeerStream {
    receive: FrameReceiver,
    /// The sending half of the stream. It is kept open because closing it cancels the request.
    _send: FrameSender,
    _place: OwnedSemaphorePermit,
}

impl PeerStream {
    /// Returns the next part of the response, or `None` after the last part. Cancel-safe.
    ///
    /// # Errors
    /// Returns [`LinkError`] if the peer rejects the request or the stream breaks.
    pub async fn next(&mut self) -> Result<Option<Bytes>, LinkError> {
        loop {
            match self.receive.recv::<StreamResponse>().await {
                Ok(Some(StreamResponse::Part(bytes))) => return Ok(Some(bytes.into())),
                Ok(Some(StreamResponse::Working)) => {}
                frame => return of_answer(frame).map(|_| None),
            }
        }
    }
}

const SHUT_DOWN: &str = "this hub is shutting down";

/// A guard that resets a stream if it is dropped before it is finished, so that the receiver cannot mistake truncated
/// content for complete content.
struct ResetOnDrop(Option<FrameSender>);

impl Drop for ResetOnDrop {
    fn drop(&mut self) {
        if let Some(stream) = &mut self.0 {
            stream.reset(CloseCode::DEADLINE);
        }
    }
}

async fn answer(receive: &mut FrameReceiver) -> Result<Bytes, LinkError> {
    loop {
        let frame = receive.recv::<StreamResponse>().await;
        if !matches!(frame, Ok(Some(StreamResponse::Working))) {
            return of_answer(frame);
        }
    }
}

fn of_answer(frame: Result<Option<StreamResponse>, StreamError>) -> Result<Bytes, LinkError> {
    match frame {
        Ok(Some(StreamResponse::Done(bytes))) => Ok(bytes.into()),
        Ok(Some(StreamResponse::Refused(reason))) => Err(LinkError::Refused(reason)),
        Ok(Some(StreamResponse::Working | StreamResponse::Part(_)) | None) => {
            Err(LinkError::Failed("the peer closed the stream without a response".into()))
        }
        Err(error) => Err(failed(error)),
    }
}

fn failed(error: StreamError) -> LinkError {
    match &error {
        StreamError::Codec(CodecError::TooLong { length, limit }) => LinkError::Refused(format!(
            "a message of {length} bytes is too large to send between hubs: the limit peers.frame_bytes is {limit}"
        )),
        StreamError::Codec(_) => LinkError::Refused(chain(&error)),
        _ => LinkError::Failed(chain(&error)),
    }
}

/// Formats an error and its chain of sources on one line.
pub(super) fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    text
}

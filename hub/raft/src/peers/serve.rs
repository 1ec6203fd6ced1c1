//! Accepts connections from other hubs and dispatches their requests.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use bytes::Bytes;
use futures::StreamExt as _;
use tokio::{
    task::JoinSet,
    time::{interval, timeout},
};
use windlass_model::ids::Digest;
use windlass_transport::{
    endpoint::{CloseCode, Closed, Connection, Listener, Peer},
    identity::Subject,
    stream::{FrameReceiver, FrameSender, StreamError},
};

use super::{
    TransportState,
    hello::{self, Hello, HelloReply},
    limits,
    problem_log::Direction,
    service::{CallKind, PeerMembership, PeerService},
    wire::{Request, StreamClass, StreamResponseRef},
};
use crate::NodeId;

/// The QUIC close code for a peer that is rejected because of its identity. The close reason explains why.
pub(super) const REFUSED: CloseCode = CloseCode(CloseCode::FIRST_FREE);

/// The error for requests that arrive before this hub has finished starting.
const STARTING: &str = "this hub is starting; try again";

/// Accepts connections until the listener closes.
pub(super) async fn accept(shared: Arc<TransportState>, mut listener: Listener) {
    let numbers = AtomicU64::new(0);
    while let Some(connection) = listener.accept().await {
        let number = numbers.fetch_add(1, Ordering::Relaxed);
        tokio::spawn(admit(Arc::clone(&shared), connection, number));
    }
}

async fn admit(shared: Arc<TransportState>, connection: Connection, number: u64) {
    match connection.peer().clone() {
        Peer::Unauthenticated => serve_join_request(&shared, &connection).await,
        Peer::Authenticated(identity) => match identity.subject {
            Subject::Hub { node } => match node.parse() {
                Ok(node) => {
                    let issuer = Digest(identity.issuer_digest.unwrap_or_default());
                    if let Err(reason) = accept_handshake(&shared, &connection, node, issuer).await {
                        shared.problem_log.report(Direction::In, node, &reason);
                        connection.close(REFUSED, shortened(&reason));
                        return;
                    }
                    shared.slot(node).seen_at(connection.remote_address());
                    shared.accepted().insert((node, number), connection.clone());
                    let end = serve(&shared, &connection, node, issuer).await;
                    shared.accepted().remove(&(node, number));
                    match end {
                        // The dialling hub checks this hub's handshake second, and rejects it by closing the
                        // connection.
                        Closed::Peer { code: REFUSED, reason } => {
                            shared.problem_log.report(Direction::In, node, &reason)
                        }
                        end => tracing::debug!(peer = node, reason = %end, "inbound peer connection closed"),
                    }
                }
                Err(_) => connection.close(CloseCode::IDENTITY, "the hub certificate does not contain a valid node ID"),
            },
            Subject::Cluster { name, .. } => {
                tracing::debug!(cluster = name, "an agent connected to the hub-to-hub port");
                connection.close(CloseCode::IDENTITY, "this port is for hubs; agents use the agents' port (7443/udp)");
            }
        },
    }
}

/// Receives and validates a peer's handshake, and responds with this hub's identity or the reason for the rejection.
async fn accept_handshake(
    shared: &TransportState,
    connection: &Connection,
    node: NodeId,
    issuer: Digest,
) -> Result<(), String> {
    let unclear = |error: StreamError| format!("the handshake with node {node} failed: {}", super::link::chain(&error));
    let (mut send, mut receive) = timeout(limits::HELLO_TIMEOUT, connection.accept_bi())
        .await
        .map_err(|_| format!("timed out waiting for the handshake of node {node}"))?
        .map_err(unclear)?;
    let theirs = receive.recv_within::<Hello>(limits::HELLO_TIMEOUT).await.map_err(unclear)?;
    let theirs = theirs.ok_or_else(|| format!("node {node} closed the stream without sending a handshake"))?;
    let expected = (shared.expectations)(node, issuer);
    match theirs.check(&shared.identity, &shared.software, node, expected) {
        Ok(greeted) => {
            let own = Hello::new(&shared.identity, &shared.software);
            send.send(&HelloReply::Welcome(own)).await.map_err(unclear)?;
            send.finish().await.map_err(unclear)?;
            shared.problem_log.clear(Direction::In, node);
            tracing::debug!(peer = node, software = greeted.software, "peer connected");
            Ok(())
        }
        Err(reason) => {
            let (reply, reason) = if shared.succession.is_from_predecessor(&theirs) {
                let reason =
                    format!("node {node} of the hub cluster before the recovery is running; telling it to stop");
                (HelloReply::Replaced { by: *shared.identity.cluster.as_bytes() }, reason)
            } else {
                (HelloReply::Refused(reason.clone()), reason)
            };
            send.send(&reply).await.map_err(unclear)?;
            send.finish().await.map_err(unclear)?;
            // Wait for delivery: closing the connection now would discard the rejection message.
            let _ = timeout(limits::CLOSE_TIMEOUT, send.delivered()).await;
            Err(reason)
        }
    }
}

/// Handles a peer's requests until the connection closes or the peer is removed from the hub cluster. Requests that are
/// still running then are cancelled. QUIC limits the number of concurrent requests.
async fn serve(shared: &Arc<TransportState>, connection: &Connection, node: NodeId, issuer: Digest) -> Closed {
    let (mut streams, mut removed) = (JoinSet::new(), 0);
    let mut look = interval(shared.removal_check_interval);
    loop {
        let accepted = tokio::select! {
            accepted = connection.accept_bi() => accepted,
            _ = look.tick() => {
                removed = if (shared.expectations)(node, issuer) == PeerMembership::Removed { removed + 1 } else { 0 };
                if removed >= limits::REMOVAL_CHECKS {
                    let reason = hello::removed(node);
                    shared.problem_log.report(Direction::In, node, &reason);
                    connection.close(REFUSED, shortened(&reason));
                }
                continue;
            }
        };
        match accepted {
            Ok((send, receive)) => {
                while streams.try_join_next().is_some() {}
                streams.spawn(stream(Arc::clone(shared), node, send, receive));
            }
            Err(_) => return connection.closed().await,
        }
    }
}

async fn stream(shared: Arc<TransportState>, node: NodeId, mut send: FrameSender, mut receive: FrameReceiver) {
    let served = async {
        let Some(request) = receive.recv_within::<Request>(limits::TRANSFER_TIME_MAX).await? else { return Ok(()) };
        let Some(service) = shared.current_service() else {
            return reply(&mut send, Err(STARTING.to_owned())).await;
        };
        let (kind, class, bytes) = match request {
            Request::Raft(bytes) => (CallKind::Raft, StreamClass::Raft, bytes),
            Request::Service(bytes) => (CallKind::Service, StreamClass::Service, bytes),
            Request::Bulk(bytes) => (CallKind::Bulk, StreamClass::Bulk, bytes),
            Request::Stream(bytes) => {
                send.set_priority(StreamClass::Stream.priority(bytes.len()));
                return parts(service.as_ref(), bytes.into(), &mut send, &mut receive).await;
            }
            Request::Snapshot(header) => {
                return snapshot(service.as_ref(), node, header.into(), &mut send, &mut receive).await;
            }
        };
        let answer = timeout(limits::HANDLER_TIMEOUT, service.call(node, kind, bytes.into())).await;
        let answer = answer.unwrap_or_else(|_| Err("the hub timed out while handling the request".to_owned()));
        send.set_priority(class.priority(answer.as_ref().map_or(0, Bytes::len)));
        reply(&mut send, answer).await
    };
    if let Err(error) = served.await {
        tracing::debug!(peer = node, error = super::link::chain(&error), "failed to serve a request from another hub");
    }
}

/// Passes a snapshot stream to the service. Sends keep-alive messages meanwhile, because verifying and installing a
/// snapshot can take long.
async fn snapshot(
    service: &dyn PeerService,
    node: NodeId,
    header: Bytes,
    send: &mut FrameSender,
    receive: &mut FrameReceiver,
) -> Result<(), StreamError> {
    let answer = {
        let mut content = receive.content();
        let mut installing = service.snapshot(node, header, &mut content);
        let mut progress = interval(limits::SNAPSHOT_KEEPALIVE_INTERVAL);
        loop {
            tokio::select! {
                answer = &mut installing => break answer,
                _ = progress.tick() => send.send(&StreamResponseRef::Working).await?,
            }
        }
    };
    reply(send, answer).await
}

/// Sends a streamed response until it ends or the peer cancels by closing its half of the stream.
async fn parts(
    service: &dyn PeerService,
    request: Bytes,
    send: &mut FrameSender,
    receive: &mut FrameReceiver,
) -> Result<(), StreamError> {
    let answering = async {
        let mut parts = match timeout(limits::HANDLER_TIMEOUT, service.stream(request)).await {
            Ok(Ok(parts)) => parts,
            Ok(Err(reason)) => return reply(send, Err(reason)).await,
            Err(_) => return reply(send, Err("the hub timed out while handling the request".to_owned())).await,
        };
        while let Some(part) = parts.next().await {
            send.send(&StreamResponseRef::Part(&part)).await?;
        }
        reply(send, Ok(Bytes::new())).await
    };
    tokio::select! {
        answered = answering => answered,
        // The peer sends nothing after its request, so any event here means cancellation.
        _ = receive.recv_payload() => Ok(()),
    }
}

async fn reply(send: &mut FrameSender, answer: Result<Bytes, String>) -> Result<(), StreamError> {
    match &answer {
        Ok(bytes) => match send.send(&StreamResponseRef::Done(bytes)).await {
            // Encoding failed before anything was sent, so the stream can still carry the error.
            Err(StreamError::Codec(error)) => send.send(&StreamResponseRef::Refused(&error.to_string())).await?,
            sent => sent?,
        },
        Err(reason) => send.send(&StreamResponseRef::Refused(reason)).await?,
    }
    send.finish().await
}

/// Handles the single join request that an unauthenticated connection may send.
async fn serve_join_request(shared: &TransportState, connection: &Connection) {
    let remote = connection.remote_address();
    let exchange = async {
        let (mut send, mut receive) = connection.accept_bi().await?;
        let request = timeout(limits::JOIN_REQUEST_TIMEOUT, receive.recv_payload()).await;
        let Ok(request) = request else {
            connection.close(CloseCode::DEADLINE, "timed out receiving the join request");
            return Ok(());
        };
        let Some(request) = request? else { return Ok(()) };
        if request.len() > limits::JOIN_REQUEST_BYTES_MAX {
            connection.close(CloseCode::LIMIT, "the join request is too large");
            return Ok(());
        }
        let Some(service) = shared.current_service() else {
            connection.close(CloseCode::BUSY, STARTING);
            return Ok(());
        };
        let Ok(answer) = timeout(limits::JOIN_HANDLER_TIMEOUT, service.stranger(remote, request.into())).await else {
            connection.close(CloseCode::BUSY, "the hub cluster did not process the join request in time; try again");
            return Ok(());
        };
        send.send_payload(&answer).await?;
        send.finish().await?;
        send.delivered().await
    };
    match exchange.await {
        Ok::<(), StreamError>(()) => connection.close(CloseCode::DONE, "done"),
        Err(error) => tracing::debug!(%remote, error = super::link::chain(&error), "failed to serve a join request"),
    }
}

/// Truncates `reason` so that it fits into a QUIC close frame.
pub(super) fn shortened(reason: &str) -> &str {
    let mut end = reason.len().min(limits::REASON_BYTES);
    while !reason.is_char_boundary(end) {
        end -= 1;
    }
    reason.get(..end).unwrap_or_default()
}

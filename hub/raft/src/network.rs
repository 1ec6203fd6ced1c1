//! The traits that a transport between hubs implements, and their adapter for openraft.
//!
//! A transport carries opaque bytes: either one request or one snapshot stream, followed by one response. It first
//! authenticates the peer (mutual TLS, plus cluster, node and store ID). Each message also names the cluster, sender
//! and receiver, so a message sent to the wrong address is rejected and can never cause a wrong vote.

mod append;

use std::{fmt, future::Future, pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use openraft::{
    RaftNetwork, RaftNetworkFactory, Snapshot,
    error::{Fatal, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, RPCOption},
    raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse},
};
use tokio::io::{AsyncRead, AsyncSeekExt};

use self::append::Appender;
pub(super) use self::append::{HEARTBEAT_TIMEOUT, send_append};
use super::{
    types::{Config, NodeId, Peer, Vote},
    wire::{Envelope, Offer, Request, Response},
};

pub type PeerFuture<'a> = Pin<Box<dyn Future<Output = Result<Bytes, LinkError>> + Send + 'a>>;

/// The content of a snapshot file, starting at the offset that the receiver requested.
pub type SnapshotStream = Box<dyn AsyncRead + Send + Sync + Unpin>;

pub trait PeerNetwork: Send + Sync + 'static {
    /// Returns a link to `node` without connecting. openraft requests links to nodes that may be down, and requests a
    /// new link when an address changes.
    fn link(&self, node: NodeId, peer: &Peer) -> Arc<dyn PeerLink>;

    /// Returns the number of bytes that have arrived on the open connections with `node`, if the transport counts them.
    fn received_bytes(&self, _node: NodeId) -> Option<u64> {
        None
    }
}

/// A channel for Raft messages to one peer. Several tasks use it concurrently.
pub trait PeerLink: Send + Sync + 'static {
    /// Sends `request` (at most 1 MiB plus one log entry) and waits up to `limit` for the response, not counting the
    /// transfer of a large request. The peer passes the request to [`super::RaftNode::serve`].
    fn call(&self, request: Bytes, limit: Duration) -> PeerFuture<'_>;

    /// Sends `header` followed by `content` on one stream and waits for the response. Times out only if the transfer
    /// stops making progress. The peer passes the stream to [`super::RaftNode::serve_snapshot`].
    fn stream(&self, header: Bytes, content: SnapshotStream) -> PeerFuture<'_>;
}

/// An error from a request to another hub.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    /// The peer is unreachable. The caller should back off before retrying.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// This request failed, for example with a broken stream or a timeout. An immediate retry may succeed.
    #[error("failed: {0}")]
    Failed(String),
    /// The peer rejected the request, for example because of a wrong cluster, node or version.
    #[error("refused: {0}")]
    Refused(String),
}

/// A network without peers, for a single-node Raft cluster. Every request fails as unreachable.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoPeers;

impl PeerNetwork for NoPeers {
    fn link(&self, _: NodeId, _: &Peer) -> Arc<dyn PeerLink> {
        Arc::new(Self)
    }
}

impl PeerLink for NoPeers {
    fn call(&self, _: Bytes, _: Duration) -> PeerFuture<'_> {
        Box::pin(async { Err(no_peers()) })
    }

    fn stream(&self, _: Bytes, _: SnapshotStream) -> PeerFuture<'_> {
        Box::pin(async { Err(no_peers()) })
    }
}

fn no_peers() -> LinkError {
    LinkError::Unreachable("this hub was started without a network connection to other hubs".into())
}

/// Creates openraft network clients on top of a [`PeerNetwork`].
#[derive(Clone)]
pub(super) struct Factory {
    pub(super) network: Arc<dyn PeerNetwork>,
    pub(super) cluster: [u8; 16],
    pub(super) node: NodeId,
    pub(super) heartbeat: Duration,
}

impl Factory {
    /// Returns the link to `target` and the envelope for requests on it.
    pub(super) fn link(&self, target: NodeId, peer: &Peer) -> (Arc<dyn PeerLink>, Envelope) {
        (self.network.link(target, peer), Envelope { cluster: self.cluster, from: self.node, to: target })
    }
}

impl RaftNetworkFactory<Config> for Factory {
    type Network = Client;

    async fn new_client(&mut self, target: NodeId, peer: &Peer) -> Client {
        let (link, envelope) = self.link(target, peer);
        Client { appender: Appender::new(Arc::clone(&link), envelope), link, envelope, heartbeat: self.heartbeat }
    }
}

/// The openraft network client for one peer.
pub(super) struct Client {
    link: Arc<dyn PeerLink>,
    envelope: Envelope,
    appender: Appender,
    heartbeat: Duration,
}

type RpcError<E = RaftError<NodeId>> = RPCError<NodeId, Peer, E>;
type SendError = StreamingError<Config, Fatal<NodeId>>;

impl Client {
    async fn call(&self, request: Request, limit: Duration) -> Result<Response, LinkError> {
        decode_response(&self.link.call(request.encode(&self.envelope).into(), limit).await?)
    }

    #[allow(clippy::result_large_err, reason = "openraft defines this error type")]
    async fn send(&self, vote: Vote, snapshot: Snapshot<Config>, limit: Duration) -> Result<Vote, SendError> {
        let file = snapshot.snapshot;
        let offer = Offer { vote, meta: snapshot.meta, length: file.length };
        // Request the start offset first: the receiver keeps the bytes of an interrupted transfer.
        let from = match self.call(Request::Offer(offer.clone()), limit).await.map_err(send_error)? {
            Response::Offered { vote: theirs, from } if theirs <= vote => from.min(file.length),
            Response::Offered { vote: theirs, .. } => return Ok(theirs),
            _ => return Err(send_error(unexpected())),
        };
        let read_failed = |error: &std::io::Error| {
            openraft::StorageIOError::read_snapshot(Some(offer.meta.signature()), openraft::AnyError::new(error))
        };
        let mut content = tokio::fs::File::open(&file.path).await.map_err(|error| {
            // A missing file is not a storage failure: a newer snapshot replaced it, and the next attempt sends that
            // one.
            if error.kind() == std::io::ErrorKind::NotFound {
                send_error(LinkError::Failed("the snapshot was replaced by a newer one".into()))
            } else {
                StreamingError::StorageError(read_failed(&error).into())
            }
        })?;
        content
            .seek(std::io::SeekFrom::Start(from))
            .await
            .map_err(|error| StreamingError::StorageError(read_failed(&error).into()))?;
        let header = Request::Stream { offer, from }.encode(&self.envelope);
        let bytes = self.link.stream(header.into(), Box::new(content)).await.map_err(send_error)?;
        match decode_response(&bytes).map_err(send_error)? {
            Response::Installed(vote) => Ok(vote),
            _ => Err(send_error(unexpected())),
        }
    }
}

impl RaftNetwork<Config> for Client {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Config>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<NodeId>, RpcError> {
        self.appender.append(request, option.hard_ttl()).await.map_err(rpc_error)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<NodeId>,
        option: RPCOption,
    ) -> Result<VoteResponse<NodeId>, RpcError> {
        match self.call(Request::Vote(request), option.hard_ttl()).await.map_err(rpc_error)? {
            Response::Vote(response) => Ok(response),
            _ => Err(rpc_error(unexpected())),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<Config>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<NodeId>, SendError> {
        // openraft sends no heartbeats to a follower that is receiving a snapshot.
        let heartbeats = Appender::new(Arc::clone(&self.link), self.envelope).keep_alive(vote, self.heartbeat);
        tokio::select! {
            closed = cancel => Err(closed.into()),
            newer = heartbeats => Ok(SnapshotResponse::new(newer)),
            sent = self.send(vote, snapshot, option.hard_ttl()) => sent.map(SnapshotResponse::new),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(UNREACHABLE_PAUSE))
    }
}

fn decode_response(bytes: &[u8]) -> Result<Response, LinkError> {
    match Response::decode(bytes) {
        Ok(Response::Failed(reason)) => Err(LinkError::Refused(reason)),
        Ok(response) => Ok(response),
        Err(error) => Err(LinkError::Refused(error.to_string())),
    }
}

fn unexpected() -> LinkError {
    LinkError::Refused("the peer's response does not match the type of the request".into())
}

fn rpc_error(error: LinkError) -> RpcError {
    match error {
        LinkError::Failed(_) => RPCError::Network(NetworkError::new(&error)),
        LinkError::Unreachable(_) | LinkError::Refused(_) => RPCError::Unreachable(Unreachable::new(&error)),
    }
}

fn send_error(error: LinkError) -> SendError {
    match error {
        LinkError::Failed(_) => StreamingError::Network(NetworkError::new(&error)),
        LinkError::Unreachable(_) | LinkError::Refused(_) => StreamingError::Unreachable(Unreachable::new(&error)),
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("envelope", &self.envelope).finish_non_exhaustive()
    }
}

/// Delay before retrying an unreachable peer. It is two heartbeat intervals, so a peer that returns hears from the
/// leader before its election timeout.
const UNREACHABLE_PAUSE: Duration = Duration::from_millis(200);

//! The callbacks through which the transport handles peer requests and checks peer membership.

use std::net::SocketAddr;

use bytes::Bytes;
use futures::{future::BoxFuture, stream::BoxStream};
use tokio::io::AsyncRead;
use windlass_store::StoreId;

use crate::NodeId;

/// The class of a request from another hub.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CallKind {
    /// A Raft message, to be passed to [`crate::RaftNode::serve`].
    Raft,
    /// A small request that is not part of Raft, such as a forwarded proposal.
    Service,
    /// A large, low-priority request, such as a blob transfer.
    Bulk,
}

/// The membership status of a peer according to the replicated state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerMembership {
    /// The node is a member and must present this store ID.
    Known(StoreId),
    /// The node is not in this hub's state yet. A valid certificate is enough to accept it.
    Unknown,
    /// The node's certificate was signed by a different hub's issuing key.
    Impostor,
    /// The node was removed from the hub cluster and can never rejoin with this node ID.
    Removed,
}

/// The handler for requests from other hubs. It is called concurrently on the peer transport's threads.
pub trait PeerService: Send + Sync + 'static {
    /// Handles a request from the authenticated peer `from`. The caller receives an error message as
    /// [`crate::LinkError::Refused`]. The future is dropped if the peer disconnects.
    fn call(&self, from: NodeId, kind: CallKind, request: Bytes) -> BoxFuture<'_, Result<Bytes, String>>;

    /// Receives a snapshot: see [`crate::RaftNode::serve_snapshot`].
    fn snapshot<'a>(
        &'a self,
        from: NodeId,
        header: Bytes,
        content: &'a mut (dyn AsyncRead + Send + Unpin),
    ) -> BoxFuture<'a, Result<Bytes, String>>;

    /// Handles a request with a streamed response. Each part must fit into one frame. The stream is polled as fast as
    /// the peer reads and is dropped when the peer cancels.
    fn stream(&self, _request: Bytes) -> BoxFuture<'_, Result<BoxStream<'static, Bytes>, String>> {
        Box::pin(async { Err("this hub does not support streamed responses".to_owned()) })
    }

    /// Handles a join request from a client without a certificate. The request is untrusted input.
    fn stranger(&self, remote: SocketAddr, request: Bytes) -> BoxFuture<'_, Bytes>;
}

//! Handles Raft requests and snapshots from other nodes.
//!
//! The transport passes an authenticated peer's bytes to [`RaftNode::serve`] or [`RaftNode::serve_snapshot`] and sends
//! back the result. An error means that the request is malformed or was not meant for this node.

use std::{collections::BTreeSet, io::Read};

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::{
    Snapshot,
    raft::{AppendEntriesRequest, AppendEntriesResponse},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    time::Instant,
};

use super::{
    node::RaftNode,
    snapshot,
    types::{Config, NodeId, Vote},
    wire::{Envelope, Offer, Request, Response},
};

/// The reason why a Raft request from a peer was rejected before it reached openraft.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ServeError {
    #[error("cannot decode the Raft request ({0}); the sending hub may run an incompatible Windlass version")]
    Malformed(String),
    /// The sender belongs to a different hub cluster.
    #[error("the Raft request is for a different hub cluster; check the peer addresses")]
    OtherCluster,
    /// The request is addressed to another node, so the sender has a wrong peer address.
    #[error("the Raft request is for node {wanted} but reached node {this}; check the peer addresses")]
    OtherNode { wanted: u64, this: u64 },
    /// The sender named in the request is not the node that the transport authenticated.
    #[error(
        "the Raft request names node {claimed} as its sender, but the connection is authenticated as node \
         {authenticated}"
    )]
    OtherSender { claimed: u64, authenticated: u64 },
}

/// A function that opens the state inside a received snapshot for reading. It blocks on disk IO.
pub type OpenSnapshot = Box<dyn FnOnce() -> std::io::Result<Box<dyn Read + Send>> + Send>;

/// A hook that delays the installation of a received snapshot until this node has the data that the snapshot refers to.
pub trait SnapshotGate: Send + Sync + 'static {
    /// Completes when the snapshot may be installed. An error rejects the snapshot, and the sender retries.
    ///
    /// `members` are the Raft members recorded in the snapshot. The future is dropped if the sender aborts.
    fn before_install(
        &self,
        from: NodeId,
        members: BTreeSet<NodeId>,
        open: OpenSnapshot,
    ) -> BoxFuture<'_, Result<(), String>>;
}

impl RaftNode {
    /// Handles one Raft request from the authenticated peer `from` and returns the encoded response.
    pub async fn serve(&self, from: u64, request: &[u8]) -> Result<Bytes, ServeError> {
        let response = match self.accept(from, request)? {
            Request::Append(request) => self.handle_append(request).await,
            Request::Vote(request) => match self.raft().vote(request).await {
                Ok(response) => Response::Vote(response),
                Err(error) => Response::Failed(error.to_string()),
            },
            Request::Offer(offer) => self.handle_offer(&offer).await.unwrap_or_else(Response::Failed),
            Request::Stream { .. } => {
                return Err(ServeError::Malformed(
                    "protocol error: another hub sent the header of a Raft snapshot as an ordinary request".into(),
                ));
            }
        };
        Ok(response.encode().into())
    }

    /// Stores new entries, and acknowledges them once this node has applied the committed entries before them.
    ///
    /// The leader could otherwise commit faster than its followers apply, and their consistent reads wait for that backlog.
    /// The delay ends before openraft repeats the request, and never applies to a heartbeat.
    pub(super) async fn handle_append(&self, request: AppendEntriesRequest<Config>) -> Response {
        let deadline = Instant::now() + self.config().heartbeat * 3 / 4;
        let backlog_end = request.leader_commit.min(request.prev_log_id).filter(|_| !request.entries.is_empty());
        let response = match self.raft().append_entries(request).await {
            Ok(response) => response,
            Err(error) => return Response::Failed(error.to_string()),
        };
        if let (AppendEntriesResponse::Success, Some(end)) = (&response, backlog_end) {
            self.wait_applied(end.index, deadline.saturating_duration_since(Instant::now())).await;
        }
        Response::Append(response)
    }

    /// Receives a snapshot from the authenticated peer `from` and installs it. If the stream breaks, the received bytes
    /// are kept and the next transfer resumes after them.
    pub async fn serve_snapshot(
        &self,
        from: u64,
        header: &[u8],
        content: &mut (dyn AsyncRead + Send + Unpin),
    ) -> Result<Bytes, ServeError> {
        let sender = from;
        let Request::Stream { offer, from } = self.accept(sender, header)? else {
            return Err(ServeError::Malformed(
                "protocol error: a Raft snapshot transfer does not start with a header".into(),
            ));
        };
        // Receive one snapshot at a time, or two streams could write to the same file.
        let _receiving = self.receiving().lock().await;
        let response = self.receive(sender, offer, from, content).await.unwrap_or_else(|reason| {
            tracing::warn!(reason, "failed to install a snapshot from another hub");
            Response::Failed(reason)
        });
        Ok(response.encode().into())
    }

    fn accept(&self, authenticated: u64, request: &[u8]) -> Result<Request, ServeError> {
        let (Envelope { cluster, from, to }, request) =
            Request::decode(request).map_err(|error| ServeError::Malformed(error.to_string()))?;
        let identity = self.identity();
        if cluster != *identity.cluster.as_bytes() {
            return Err(ServeError::OtherCluster);
        }
        if to != identity.node {
            return Err(ServeError::OtherNode { wanted: to, this: identity.node });
        }
        if from != authenticated {
            return Err(ServeError::OtherSender { claimed: from, authenticated });
        }
        Ok(request)
    }

    async fn own_vote(&self) -> Result<Vote, String> {
        self.raft().with_raft_state(|state| *state.vote_ref()).await.map_err(|error| error.to_string())
    }

    async fn handle_offer(&self, offer: &Offer) -> Result<Response, String> {
        let vote = self.own_vote().await?;
        if vote > offer.vote {
            return Ok(Response::Offered { vote, from: 0 });
        }
        let _receiving = self.receiving().lock().await;
        let (folder, id, length) = (self.folder(), offer.meta.snapshot_id.clone(), offer.length);
        let from = blocking(move || {
            let (file, partial) = folder.resume(&id).map_err(|error| error.to_string())?;
            if partial.length > length {
                // The partial file is longer than the snapshot, so it cannot be a prefix of it.
                file.set_len(0).map_err(|error| error.to_string())?;
                return Ok(0);
            }
            Ok(partial.length)
        })
        .await?;
        Ok(Response::Offered { vote, from })
    }

    async fn receive(
        &self,
        sender: NodeId,
        offer: Offer,
        from: u64,
        content: &mut (dyn AsyncRead + Send + Unpin),
    ) -> Result<Response, String> {
        let vote = self.own_vote().await?;
        if vote > offer.vote {
            return Ok(Response::Installed(vote));
        }
        let (folder, id) = (self.folder(), offer.meta.snapshot_id.clone());
        let (file, mut partial) = blocking(move || folder.resume(&id).map_err(|error| error.to_string())).await?;
        if partial.length != from {
            return Err(format!(
                "cannot resume the snapshot transfer at byte {from}: the receiver has {} bytes",
                partial.length
            ));
        }
        let mut file = tokio::fs::File::from_std(file);
        let (mut chunk, mut unsynced) = (vec![0; CHUNK_BYTES], 0);
        while partial.length < offer.length {
            let read = tokio::time::timeout(self.config().snapshot_timeout, content.read(&mut chunk));
            let count = match read.await {
                Ok(Ok(0)) => {
                    return Err(format!("the snapshot transfer ended at byte {} of {}", partial.length, offer.length));
                }
                Ok(Ok(count)) => count,
                Ok(Err(error)) => return Err(error.to_string()),
                Err(_) => return Err("the snapshot transfer has stalled".into()),
            };
            partial.length += u64::try_from(count).unwrap_or(u64::MAX);
            if partial.length > offer.length {
                return Err("received more bytes than the announced size of the snapshot".into());
            }
            file.write_all(chunk.get(..count).unwrap_or_default()).await.map_err(|error| error.to_string())?;
            // Flush so that the next transfer can resume after these bytes if this one breaks.
            file.flush().await.map_err(|error| error.to_string())?;
            unsynced += count;
            if unsynced >= windlass_store::disk::UNSYNCED_BYTES_MAX {
                file.sync_data().await.map_err(|error| error.to_string())?;
                unsynced = 0;
            }
        }
        drop(file);
        let path = partial.path.clone();
        // Verify first: openraft would stop the node on a damaged file, while failing here only repeats the transfer.
        blocking(move || {
            snapshot::verify(&path).map(|_| ()).map_err(|error| {
                drop(std::fs::remove_file(&path));
                error.to_string()
            })
        })
        .await?;
        if let Some(gate) = self.gate() {
            let path = partial.path.clone();
            let open: OpenSnapshot = Box::new(move || match snapshot::open(&path) {
                Ok((_, state)) => Ok(Box::new(state)),
                Err(error) => Err(std::io::Error::other(error)),
            });
            let members = offer.meta.last_membership.nodes().map(|(node, _)| *node).collect();
            gate.before_install(sender, members, open).await?;
        }
        // Rename only after the gate agrees, so that a rejected snapshot need not be transferred again.
        let folder = self.folder();
        let accepted = blocking(move || folder.accept(&partial).map_err(|error| error.to_string())).await?;
        let snapshot = Snapshot { meta: offer.meta, snapshot: Box::new(accepted) };
        let installed =
            self.raft().install_full_snapshot(offer.vote, snapshot).await.map_err(|error| error.to_string())?;
        Ok(Response::Installed(installed.vote))
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, String> + Send + 'static) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}

/// Size of the buffer for reading a snapshot stream.
const CHUNK_BYTES: usize = 256 << 10;

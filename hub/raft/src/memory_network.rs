//! An in-process Raft network for tests. Requests call the target node directly, unless a test injects a fault.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use tokio::io::AsyncReadExt;

use super::{LinkError, NodeId, Peer, PeerFuture, PeerLink, PeerNetwork, RaftNode, SnapshotStream};

/// A set of in-process Raft nodes that can reach each other.
#[derive(Debug, Default)]
pub(super) struct MemoryNetwork {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    nodes: BTreeMap<NodeId, RaftNode>,
    isolated: BTreeSet<NodeId>,
    /// Injected faults: each value breaks one snapshot stream after that many bytes.
    breaks: Vec<u64>,
    /// Number of bytes transferred by each snapshot stream so far.
    streams: Vec<u64>,
    /// The speed at which each request is transferred, if it is limited.
    bytes_per_second: Option<u32>,
    /// The time that each response takes to arrive.
    response_delay: Duration,
}

impl MemoryNetwork {
    pub(super) fn join(&self, node: &RaftNode) {
        self.state().nodes.insert(node.identity().node, node.clone());
    }

    pub(super) fn leave(&self, node: NodeId) {
        self.state().nodes.remove(&node);
    }

    pub(super) fn isolate(&self, node: NodeId) {
        self.state().isolated.insert(node);
    }

    pub(super) fn heal(&self) {
        self.state().isolated.clear();
    }

    pub(super) fn break_next_stream_after(&self, bytes: u64) {
        self.state().breaks.push(bytes);
    }

    pub(super) fn limit_bytes_per_second(&self, bytes: u32) {
        self.state().bytes_per_second = Some(bytes);
    }

    pub(super) fn delay_responses(&self, delay: Duration) {
        self.state().response_delay = delay;
    }

    pub(super) fn streams(&self) -> Vec<u64> {
        self.state().streams.clone()
    }

    /// Returns the network that `node` uses to reach the other nodes.
    pub(super) fn of(self: &Arc<Self>, node: NodeId) -> Arc<dyn PeerNetwork> {
        Arc::new(View { network: Arc::clone(self), from: node })
    }

    fn state(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn route(&self, from: NodeId, to: NodeId) -> Result<RaftNode, LinkError> {
        let state = self.state();
        if state.isolated.contains(&from) || state.isolated.contains(&to) {
            return Err(LinkError::Unreachable("isolated".into()));
        }
        state.nodes.get(&to).cloned().ok_or_else(|| LinkError::Unreachable("stopped".into()))
    }
}

struct View {
    network: Arc<MemoryNetwork>,
    from: NodeId,
}

impl PeerNetwork for View {
    fn link(&self, node: NodeId, _: &Peer) -> Arc<dyn PeerLink> {
        Arc::new(Link { network: Arc::clone(&self.network), from: self.from, to: node })
    }
}

struct Link {
    network: Arc<MemoryNetwork>,
    from: NodeId,
    to: NodeId,
}

impl PeerLink for Link {
    fn call(&self, request: Bytes, limit: Duration) -> PeerFuture<'_> {
        Box::pin(async move {
            let node = self.network.route(self.from, self.to)?;
            let speed = self.network.state().bytes_per_second;
            let delay = self.network.state().response_delay;
            let exchange = async {
                if let Some(speed) = speed {
                    tokio::time::sleep(Duration::from_secs(request.len() as u64) / speed).await;
                }
                let response = node.serve(self.from, &request).await;
                if !delay.is_zero() {
                    tokio::time::sleep(delay).await;
                }
                response
            };
            match tokio::time::timeout(limit, exchange).await {
                Ok(Ok(response)) => Ok(response),
                Ok(Err(error)) => Err(LinkError::Refused(error.to_string())),
                Err(_) => Err(LinkError::Failed("timed out".into())),
            }
        })
    }

    fn stream(&self, header: Bytes, content: SnapshotStream) -> PeerFuture<'_> {
        Box::pin(async move {
            let node = self.network.route(self.from, self.to)?;
            let limit = self.network.state().breaks.pop();
            let mut counted = Counted { inner: content.take(limit.unwrap_or(u64::MAX)), count: 0 };
            let response = node.serve_snapshot(self.from, &header, &mut counted).await;
            self.network.state().streams.push(counted.count);
            match (response, limit) {
                (_, Some(_)) => Err(LinkError::Failed("the stream broke".into())),
                (Ok(response), None) => Ok(response),
                (Err(error), None) => Err(LinkError::Refused(error.to_string())),
            }
        })
    }
}

struct Counted {
    inner: tokio::io::Take<SnapshotStream>,
    count: u64,
}

impl tokio::io::AsyncRead for Counted {
    fn poll_read(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
        buffer: &mut tokio::io::ReadBuf<'_>,
    ) -> std::task::Poll<std::io::Result<()>> {
        let before = buffer.filled().len();
        let polled = std::pin::Pin::new(&mut self.inner).poll_read(context, buffer);
        self.count += (buffer.filled().len() - before) as u64;
        polled
    }
}

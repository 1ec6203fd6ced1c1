//! Implements Raft's [`PeerNetwork`] on top of the QUIC transport between hubs.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;

use super::{TransportState, link::PeerSlot, wire::StreamClass};
use crate::{NodeId, Peer, PeerFuture, PeerLink, PeerNetwork, SnapshotStream};

pub(super) struct Network(pub(super) Arc<TransportState>);

impl PeerNetwork for Network {
    fn link(&self, node: NodeId, peer: &Peer) -> Arc<dyn PeerLink> {
        let slot = self.0.slot(node);
        slot.move_to(&peer.address);
        Arc::new(Link { shared: Arc::clone(&self.0), slot })
    }

    fn received_bytes(&self, node: NodeId) -> Option<u64> {
        let outbound = self.0.slots().get(&node).map_or(0, |slot| slot.received_bytes());
        let accepted = self.0.accepted();
        let inbound = accepted.range((node, 0)..=(node, u64::MAX)).map(|(_, connection)| connection.traffic().1);
        Some(inbound.fold(outbound, u64::saturating_add))
    }
}

struct Link {
    shared: Arc<TransportState>,
    slot: Arc<PeerSlot>,
}

impl PeerLink for Link {
    fn call(&self, request: Bytes, limit: Duration) -> PeerFuture<'_> {
        Box::pin(async move { self.slot.call(&self.shared, StreamClass::Raft, &request, limit).await })
    }

    fn stream(&self, header: Bytes, mut content: SnapshotStream) -> PeerFuture<'_> {
        Box::pin(async move { self.slot.stream(&self.shared, &header, &mut content).await })
    }
}

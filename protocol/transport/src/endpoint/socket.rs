//! The UDP socket of a listener, which limits send batches to save memory.

use std::{
    io::{self, IoSliceMut},
    net::{SocketAddr, UdpSocket},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use quinn::{
    AsyncUdpSocket, Runtime, TokioRuntime, UdpPoller,
    udp::{RecvMeta, Transmit},
};

/// The maximum number of packets per send batch. Each connection keeps a buffer for one batch, and a hub has thousands
/// of connections. quinn's default of ten costs 14 KiB per connection.
const SEGMENTS: usize = 3;

/// A UDP socket that limits send batches to [`SEGMENTS`] packets.
#[derive(Debug)]
struct SmallBatchSocket(Arc<dyn AsyncUdpSocket>);

/// Wraps `socket` so that it sends small batches, which saves memory on an endpoint with many connections.
pub(super) fn with_small_batches(socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
    Ok(Arc::new(SmallBatchSocket(TokioRuntime.wrap_udp_socket(socket)?)))
}

impl AsyncUdpSocket for SmallBatchSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.0).create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.0.try_send(transmit)
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        found: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.0.poll_recv(context, buffers, found)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.0.max_transmit_segments().min(SEGMENTS)
    }

    fn max_receive_segments(&self) -> usize {
        self.0.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.0.may_fragment()
    }
}

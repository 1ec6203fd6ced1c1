//! Limits and timeouts of the transport between hubs, with the reasons for their values.

use std::time::Duration;

use windlass_transport::endpoint::{FrameLimits, ListenerLimits, RestartKey, Tuning, UnauthenticatedLimits};

/// Maximum concurrent Raft requests to one peer. Replication and an election need one each; the rest allows for
/// requests that are about to time out.
pub(super) const RAFT_CALLS_MAX: usize = 32;
/// Maximum concurrent service requests, such as forwarded proposals and reads, to one peer.
pub(super) const SERVICE_CALLS_MAX: usize = 80;
/// The share of the service requests that forwarded proposals may use. They can be slow, and must not block the rest.
pub const FORWARDED_PROPOSALS_MAX: usize = SERVICE_CALLS_MAX - 16;
/// Maximum concurrent bulk requests (blob transfers) to one peer.
pub const BULK_CALLS_MAX: usize = 8;
/// Maximum concurrent streamed responses from one peer, such as Pod logs from agents that are connected to that hub.
pub(super) const STREAMED_CALLS_MAX: usize = 32;
/// Maximum concurrent snapshot transfers to one peer: the current one and one that is being aborted.
pub(super) const SNAPSHOT_STREAMS_MAX: usize = 2;
/// Maximum size of a request or response. It fits 1 MiB of log entries, one more entry of 1 MiB, and headers.
pub(super) const PEER_FRAME_BYTES_MAX: usize = 4 << 20;
/// Maximum size of a message that overtakes transfers. It occupies a link of 2 Mbit/s for 33 ms.
pub(super) const SMALL_MESSAGE_BYTES: usize = 8 << 10;
/// The longest time for the transfer of a request and its response: [`PEER_FRAME_BYTES_MAX`] at 112 kbit/s.
pub const TRANSFER_TIME_MAX: Duration = Duration::from_secs(300);
/// Maximum size of a join request.
pub(super) const JOIN_REQUEST_BYTES_MAX: usize = 16 << 10;
/// Maximum size of a join response, which contains certificates.
pub(super) const JOIN_ANSWER_BYTES_MAX: usize = 64 << 10;
/// Total timeout for a join request. A join goes through Raft and may have to wait for an election.
pub(super) const JOIN_LIFETIME: Duration = Duration::from_secs(15);

pub(super) const THREADS: usize = 2;
/// Timeout for connecting to one address, including the handshake. It allows three intercontinental round trips.
pub(super) const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after a failed connection attempt during which requests fail immediately. The first request after that
/// reconnects.
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(100);
/// Interval between checks whether a connected peer has been removed from the hub cluster.
pub(super) const REMOVAL_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Number of consecutive checks that must find a peer removed before it is disconnected. The second check gives a
/// removed leader time to commit its own removal.
pub(super) const REMOVAL_CHECKS: u32 = 2;
/// Timeout for receiving a peer's handshake.
pub(super) const HELLO_TIMEOUT: Duration = Duration::from_secs(2);
/// Time without progress after which sending or receiving a message fails.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for the local service to handle a peer's request. The peer receives an error after that.
pub const HANDLER_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between the keep-alive messages that a receiver sends while it receives and installs a snapshot.
pub(super) const SNAPSHOT_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// Time without a message from the receiver after which the sender aborts a snapshot transfer.
pub(super) const SNAPSHOT_STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for receiving a join request on an unauthenticated connection.
pub(super) const JOIN_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for handling a join request. The rest of [`JOIN_LIFETIME`] is left for sending the response.
pub(super) const JOIN_HANDLER_TIMEOUT: Duration = Duration::from_secs(8);
/// Timeout for delivering the final message before a connection is closed.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum size of the reason in a QUIC close frame, which must fit into one packet.
pub(super) const REASON_BYTES: usize = 900;

/// Flow control window of one QUIC stream in bytes.
const STREAM_WINDOW: u32 = 2 << 20;
/// Maximum open streams per connection. It covers all request classes, the handshake, and finished streams that have
/// not been released yet.
const STREAMS: u32 = 160;

/// Returns the QUIC settings for connections between hubs.
pub(super) fn tuning() -> Tuning {
    Tuning {
        // A dead peer is detected after 3 s, which also ends every transfer to it.
        keep_alive: Duration::from_secs(1),
        idle_timeout: Duration::from_secs(3),
        // A lost first packet is resent after 0.3 s, which is soon enough not to delay an election.
        initial_rtt: Duration::from_millis(100),
        bidirectional_streams: STREAMS,
        unidirectional_streams: 0,
        stream_window: STREAM_WINDOW,
        // Both windows cover all streams together, so one request class cannot starve another. Only a stalled
        // connection fills them; a healthy one buffers very little.
        connection_window: STREAMS * STREAM_WINDOW,
        send_window: STREAMS * STREAM_WINDOW,
        mtu_discovery: true,
        frames: FrameLimits {
            frame: PEER_FRAME_BYTES_MAX,
            receive_deadline: STALL_TIMEOUT,
            send_deadline: STALL_TIMEOUT,
            open_deadline: DIAL_TIMEOUT,
        },
        ..Tuning::default()
    }
}

pub(super) fn listener(restart_key: RestartKey) -> ListenerLimits {
    ListenerLimits {
        tuning: tuning(),
        unauthenticated: UnauthenticatedLimits {
            // The largest join request plus framing overhead.
            bytes: 17 << 10,
            response_bytes: JOIN_ANSWER_BYTES_MAX,
            lifetime: JOIN_LIFETIME,
            connections: 32,
        },
        // Enough for five hubs, their reconnects, and unauthenticated connections.
        connections: 128,
        handshakes: 32,
        recent_handshakes: 64,
        handshakes_per_second: 200,
        waiting: 128,
        handshake_timeout: Duration::from_secs(5),
        restart_key: Some(restart_key),
    }
}

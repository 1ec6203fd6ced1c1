//! Tests for keep-alive traffic and for detecting a dead peer. They use tokio's paused clock.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use tokio::{net::UdpSocket, task::AbortHandle, time::Instant};

use super::*;
use crate::endpoint::Closed;

/// A UDP relay between an agent and its hub. Aborting its task drops all packets, including connection close frames.
struct Line {
    address: SocketAddr,
    datagrams: Arc<AtomicU32>,
    task: AbortHandle,
}

impl Line {
    async fn to(hub: SocketAddr) -> Self {
        let front = UdpSocket::bind(loopback()).await.unwrap();
        let back = UdpSocket::bind(loopback()).await.unwrap();
        back.connect(hub).await.unwrap();
        let address = front.local_addr().unwrap();
        let datagrams = Arc::new(AtomicU32::new(0));
        let task = tokio::spawn(carry(front, back, Arc::clone(&datagrams))).abort_handle();
        Self { address, datagrams, task }
    }
}

pub(super) async fn carry(front: UdpSocket, back: UdpSocket, datagrams: Arc<AtomicU32>) {
    let (mut up, mut down) = (vec![0; 65_536], vec![0; 65_536]);
    let mut agent = None;
    loop {
        tokio::select! {
            received = front.recv_from(&mut up) => {
                let (length, from) = received.unwrap();
                agent = Some(from);
                back.send(&up[..length]).await.unwrap();
            }
            received = back.recv(&mut down) => {
                let length = received.unwrap();
                front.send_to(&down[..length], agent.unwrap()).await.unwrap();
            }
        }
        datagrams.fetch_add(1, Ordering::Relaxed);
    }
}

/// Connects through a relay and pauses tokio's clock, which then advances only while all tasks wait.
async fn connected(keep_alive: Duration) -> (Line, Connection, Connection, Listener) {
    let world = World::new("fleet.example");
    let mut listener = world.listen(ListenerLimits::default());
    let line = Line::to(listener.local_address().unwrap()).await;
    let dialer = Dialer::bind_to(loopback(), Tuning::pinging_after(keep_alive)).unwrap();
    let client = soon(dialer.dial(&line.address.to_string(), &world.enrolled())).await.unwrap();
    let server = soon(listener.accept()).await.unwrap();
    tokio::time::pause();
    (line, client, server, listener)
}

#[tokio::test]
async fn a_dead_hub_is_noticed_after_three_keep_alives() {
    for seconds in [1, 5, 15] {
        let keep_alive = Duration::from_secs(seconds);
        let (line, client, server, _listener) = connected(keep_alive).await;
        // Worst case for detection: the hub dies just after it has responded.
        let (mut send, _receive) = client.open_bi().await.unwrap();
        send.send(&1_u8).await.unwrap();
        let (_answer, mut ask) = server.accept_bi().await.unwrap();
        assert_eq!(ask.recv::<u8>().await, Ok(Some(1)));
        tokio::time::sleep(Duration::from_millis(100)).await;
        line.task.abort();
        let dead = Instant::now();
        assert_eq!(client.closed().await, Closed::TimedOut);
        let noticed = dead.elapsed();
        assert!(noticed > 2 * keep_alive && noticed <= 3 * keep_alive, "{noticed:?} with {keep_alive:?}");
        tokio::time::resume();
    }
}

#[tokio::test]
async fn an_idle_connection_carries_only_pings_and_acknowledgements() {
    for seconds in [5, 15] {
        let (line, client, _server, _listener) = connected(Duration::from_secs(seconds)).await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        line.datagrams.store(0, Ordering::Relaxed);
        tokio::time::sleep(Duration::from_secs(3600)).await;
        assert_eq!(client.close_reason(), None);
        let datagrams = u64::from(line.datagrams.load(Ordering::Relaxed));
        let pings = 3600 / seconds;
        assert!((pings..=2 * pings + 10).contains(&datagrams), "{datagrams} datagrams in an hour");
        tokio::time::resume();
    }
}

#[tokio::test(start_paused = true)]
async fn a_handshake_timeout_names_udp_and_a_firewall() {
    let world = World::new("fleet.example");
    let unresponsive = UdpSocket::bind(loopback()).await.unwrap();
    let address = unresponsive.local_addr().unwrap().to_string();
    // With the short keep-alive, QUIC's idle timeout can expire before the dialer's own timeout.
    for seconds in [1, 5] {
        let dialer = Dialer::bind_to(loopback(), Tuning::pinging_after(Duration::from_secs(seconds))).unwrap();
        let error = dialer.dial(&address, &world.enrolled()).await.unwrap_err();
        assert!(matches!(error, DialError::NoResponse { .. }), "{error}");
        let message = error.to_string();
        assert!(message.contains(&address) && message.contains("UDP") && message.contains("firewall"), "{message}");
    }
}

//! Tests for peers without a certificate: enrolment with a root pin, and the limits on unauthenticated connections.

use super::*;
use crate::{
    endpoint::{CloseCode, Closed, Peer, Trust, UnauthenticatedLimits},
    stream::StreamError,
};

fn limits(strangers: UnauthenticatedLimits) -> ListenerLimits {
    let mut limits = ListenerLimits { unauthenticated: strangers, ..ListenerLimits::default() };
    limits.tuning.frames.open_deadline = Duration::from_millis(200);
    limits
}

/// Returns a dialer with a short timeout for opening streams.
fn impatient() -> Dialer {
    let mut tuning = Tuning::default();
    tuning.frames.open_deadline = Duration::from_millis(200);
    Dialer::bind_to(loopback(), tuning).unwrap()
}

#[tokio::test]
async fn enrolment_needs_the_pin_and_nothing_else() {
    let world = World::new("fleet.example");
    let mut listener = world.listen(ListenerLimits::default());
    let dialer = dialer();
    let pinned = ClientTls::pinned(world.root.pin());
    let (client, server) = soon(connect(&dialer, &mut listener, &pinned)).await;
    assert_eq!(server.peer(), &Peer::Unauthenticated);
    assert!(matches!(client.peer(), Peer::Authenticated(_)));

    // The enrolment exchange: send a signing request, receive a certificate, and connect with it.
    let key = KeyMaterial::generate().unwrap();
    let (mut send, mut receive) = soon(client.open_bi()).await.unwrap();
    soon(send.send(&key.signing_request().unwrap())).await.unwrap();
    let (mut answer, mut ask) = soon(server.accept_bi()).await.unwrap();
    let request: Vec<u8> = soon(ask.recv()).await.unwrap().unwrap();
    let subject = SubjectKey::from_signing_request(&request).unwrap();
    let issued = world.issuer.issue_agent(&subject, "eu-1", "uid-7", 5, around_now(DAY)).unwrap();
    let reply = (issued, world.bundle().pem().to_owned());
    soon(answer.send(&reply)).await.unwrap();
    soon(answer.finish()).await.unwrap();
    let (chain, bundle): (String, String) = soon(receive.recv()).await.unwrap().unwrap();
    let tls = ClientTls::enrolled(TrustBundle::from_pem(&bundle).unwrap(), Identity::new(&chain, key).unwrap());
    let (_client, server) = soon(connect(&dialer, &mut listener, &tls)).await;
    assert!(matches!(server.peer(), Peer::Authenticated(agent) if agent.serial == 5));
}

#[tokio::test]
async fn a_wrong_pin_is_refused() {
    let world = World::new("fleet.example");
    let other = World::new("fleet.example");
    let listener = world.listen(ListenerLimits::default());
    let dialer = dialer();
    let tls = ClientTls { trust: Trust::Pin(other.root.pin()), ..ClientTls::pinned(world.root.pin()) };
    match soon(dial(&dialer, &listener, &tls)).await {
        Err(DialError::Handshake { source: Closed::Untrusted { reason }, .. }) => {
            assert!(reason.contains("pin"), "{reason}");
            assert!(!reason.contains(['{', '(']), "the reason contains debug output: {reason}");
        }
        other => panic!("expected a refusal, got {other:?}"),
    }
}

#[tokio::test]
async fn an_unauthenticated_peer_may_open_one_stream() {
    let world = World::new("fleet.example");
    // On a busy machine, the deadlines below add up to more than the default lifetime.
    let lasting = UnauthenticatedLimits { lifetime: Duration::from_secs(120), ..UnauthenticatedLimits::default() };
    let mut listener = world.listen(limits(lasting));
    let dialer = impatient();
    let pinned = ClientTls::pinned(world.root.pin());
    let (client, server) = soon(connect(&dialer, &mut listener, &pinned)).await;
    let (mut send, mut receive) = soon(client.open_bi()).await.unwrap();
    soon(send.send("hello")).await.unwrap();
    soon(send.finish()).await.unwrap();
    assert!(matches!(soon(client.open_bi()).await, Err(StreamError::Deadline { .. })));
    assert!(matches!(soon(client.open_uni()).await, Err(StreamError::Deadline { .. })));

    // A second stream is refused even after both sides have finished the first.
    {
        let (mut answer, mut ask) = soon(server.accept_bi()).await.unwrap();
        let hello: String = soon(ask.recv()).await.unwrap().unwrap();
        assert_eq!(hello, "hello");
        assert_eq!(soon(ask.recv::<String>()).await, Ok(None));
        soon(answer.finish()).await.unwrap();
        assert_eq!(soon(receive.recv::<String>()).await, Ok(None));
        soon(answer.delivered()).await.unwrap();
    }
    assert!(matches!(soon(client.open_bi()).await, Err(StreamError::Deadline { .. })));
}

#[tokio::test]
async fn an_unauthenticated_peer_has_a_byte_limit() {
    let world = World::new("fleet.example");
    let few = UnauthenticatedLimits { bytes: 4096, ..UnauthenticatedLimits::default() };
    let mut listener = world.listen(limits(few));
    let dialer = dialer();
    let pinned = ClientTls::pinned(world.root.pin());
    let (client, server) = soon(connect(&dialer, &mut listener, &pinned)).await;
    let (mut send, _receive) = soon(client.open_bi()).await.unwrap();
    let sending = tokio::spawn(async move {
        loop {
            if let Err(error) = send.send(&vec![0_u8; 1000]).await {
                return error;
            }
        }
    });
    let (_answer, mut ask) = soon(server.accept_bi()).await.unwrap();
    let mut frames = 0;
    let end = loop {
        match soon(ask.recv::<Vec<u8>>()).await {
            Ok(_) => frames += 1,
            Err(error) => break error,
        }
    };
    assert_eq!(frames, 4, "four frames of 1,021 bytes fit into 4,096");
    assert_eq!(end, StreamError::Connection(Closed::Local));
    let Closed::Peer { code, reason } = soon(client.closed()).await else {
        panic!("closed by the hub");
    };
    assert_eq!(code, CloseCode::LIMIT);
    assert!(reason.contains("too many bytes"), "{reason}");
    assert!(matches!(soon(sending).await.unwrap(), StreamError::Connection(_)));
}

#[tokio::test]
async fn unread_data_from_an_unauthenticated_peer_is_bounded() {
    let world = World::new("fleet.example");
    let mut listener = world.listen(limits(UnauthenticatedLimits::default()));
    let tuning = Tuning {
        // Keep the client's buffer small, so that it cannot absorb the data that the hub does not accept.
        send_window: 4096,
        ..Tuning::default()
    };
    let dialer = Dialer::bind_to(loopback(), tuning).unwrap();
    let pinned = ClientTls::pinned(world.root.pin());
    let (client, _server) = soon(connect(&dialer, &mut listener, &pinned)).await;
    let (mut send, _receive) = soon(client.open_bi()).await.unwrap();
    soon(send.send(&vec![0_u8; 14 * 1024])).await.unwrap();
    // The second frame exceeds the hub's receive window, so it blocks indefinitely.
    let more = vec![0_u8; 14 * 1024];
    let waited = tokio::time::timeout(Duration::from_millis(500), send.send(&more)).await;
    assert!(waited.is_err());
    assert!(client.close_reason().is_none());
}

#[tokio::test]
async fn an_unauthenticated_connection_has_a_time_limit() {
    let world = World::new("fleet.example");
    let short = UnauthenticatedLimits { lifetime: Duration::from_millis(100), ..UnauthenticatedLimits::default() };
    let mut listener = world.listen(limits(short));
    let dialer = dialer();
    let pinned = ClientTls::pinned(world.root.pin());
    let (client, _server) = soon(connect(&dialer, &mut listener, &pinned)).await;
    let end = soon(client.closed()).await;
    assert!(matches!(&end, Closed::Peer { code: CloseCode::DEADLINE, .. }), "{end}");
    // The limit does not apply to an authenticated peer.
    let (known, _server) = soon(connect(&dialer, &mut listener, &world.enrolled())).await;
    let stays = tokio::time::timeout(Duration::from_millis(300), known.closed()).await;
    assert!(stays.is_err());
}

#[tokio::test]
async fn the_number_of_unauthenticated_connections_is_limited() {
    let world = World::new("fleet.example");
    let one = UnauthenticatedLimits { connections: 1, ..UnauthenticatedLimits::default() };
    let mut listener = world.listen(limits(one));
    let dialer = dialer();
    let pinned = ClientTls::pinned(world.root.pin());
    let (first, first_server) = soon(connect(&dialer, &mut listener, &pinned)).await;
    let second = soon(dial(&dialer, &listener, &pinned)).await.unwrap();
    let end = soon(second.closed()).await;
    assert!(matches!(end, Closed::Peer { code: CloseCode::BUSY, .. }), "{end}");
    // The slot is free again once the first connection closes. Authenticated peers do not need one.
    let (_known, _) = soon(connect(&dialer, &mut listener, &world.enrolled())).await;
    first.close(CloseCode::DONE, "");
    soon(first_server.closed()).await;
    loop {
        let next = soon(dial(&dialer, &listener, &pinned)).await.unwrap();
        tokio::select! {
            admitted = listener.accept() => { assert!(admitted.is_some()); break; }
            _ = next.closed() => {}
        }
    }
}

#[tokio::test]
async fn a_listener_can_insist_on_certificates() {
    let world = World::new("fleet.example");
    let tls = ServerTls::new(world.hub("n1", 10), world.bundle(), PeerAdmission::CertificateRequired).unwrap();
    let listener = Listener::bind(loopback(), &tls, ListenerLimits::default()).unwrap();
    let dialer = dialer();
    let client = soon(dial(&dialer, &listener, &ClientTls::pinned(world.root.pin()))).await.unwrap();
    let end = soon(client.closed()).await;
    assert!(matches!(end, Closed::Untrusted { .. }), "{end}");
    assert_eq!(listener.control().stats().accepted, 0);
}

#[tokio::test]
async fn a_burst_of_connections_is_rate_limited_and_all_succeed() {
    const DIALS_MAX: usize = 10;
    let world = World::new("fleet.example");
    let mut limits = ListenerLimits { handshakes: 4, handshakes_per_second: 200, ..ListenerLimits::default() };
    limits.tuning.socket_buffer = 1024 * 1024;
    let mut listener = world.listen(limits);
    let address = listener.local_address().unwrap().to_string();
    let dialer = dialer();
    let tls = world.enrolled();
    let count = 100;
    let mut dials = tokio::task::JoinSet::new();
    for _ in 0..count {
        let (dialer, tls, address) = (dialer.clone(), tls.clone(), address.clone());
        // On a busy machine, an attempt can time out while it waits for a slot. An agent then dials again.
        dials.spawn(async move {
            for _ in 0..DIALS_MAX {
                if let Ok(connection) = dialer.dial(&address, &tls).await {
                    return connection;
                }
            }
            panic!("no connection after {DIALS_MAX} attempts");
        });
    }
    let (control, mut held) = (listener.control(), Vec::new());
    let accept = async {
        while let Some(connection) = listener.accept().await {
            held.push(connection);
        }
    };
    let clients = tokio::select! {
        clients = dials.join_all() => clients,
        () = accept => panic!("the listener has closed"),
    };
    let stats = control.stats();
    assert_eq!((clients.len(), stats.refused), (count, 0));
    assert!(stats.retried > 0, "under load, clients must validate their address first");
}

/// Forwards one client's packets to `server`, and only QUIC Retry packets back. The client thus validates its address,
/// but never completes its handshake.
async fn relay_until_retry(socket: tokio::net::UdpSocket, server: SocketAddr) {
    const RETRY: u8 = 0b1011_0000;
    let (mut buffer, mut client) = ([0_u8; 2_048], None);
    while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
        let to = if from == server {
            client.filter(|_| buffer[0] & RETRY == RETRY)
        } else {
            client = Some(from);
            Some(server)
        };
        if let Some(to) = to {
            socket.send_to(&buffer[..length], to).await.unwrap();
        }
    }
}

#[tokio::test]
async fn stalled_handshakes_of_a_burst_do_not_lock_out_the_next_client() {
    const STALLED: usize = 16;
    let world = World::new("fleet.example");
    let limits = ListenerLimits { handshakes: 4, ..ListenerLimits::default() };
    let mut listener = Listener::bind_on_own_thread(loopback(), &world.server(), limits).unwrap();
    let (dialer, tls, control) = (dialer(), world.enrolled(), listener.control());
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..STALLED {
        let socket = tokio::net::UdpSocket::bind(loopback()).await.unwrap();
        let (dialer, tls, address) = (dialer.clone(), tls.clone(), socket.local_addr().unwrap().to_string());
        tasks.spawn(relay_until_retry(socket, control.local_address().unwrap()));
        tasks.spawn(async move { drop(dialer.dial(&address, &tls).await) });
    }
    soon(async {
        while control.stats().open < STALLED {
            tokio::task::yield_now().await;
        }
    })
    .await;
    let _connections = soon(connect(&dialer, &mut listener, &tls)).await;
    assert_eq!(control.stats().accepted, 1);
}

#[tokio::test]
async fn each_finished_handshake_lets_the_next_one_start() {
    let world = World::new("fleet.example");
    let mut listener = world.listen(ListenerLimits { recent_handshakes: 1, ..ListenerLimits::default() });
    let (dialer, tls, mut connections) = (dialer(), world.enrolled(), Vec::new());
    for _ in 0..3 {
        connections.push(soon(connect(&dialer, &mut listener, &tls)).await);
    }
    assert_eq!((connections.len(), listener.control().stats().retried), (3, 0));
}

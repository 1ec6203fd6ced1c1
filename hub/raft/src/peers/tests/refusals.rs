//! Tests of which peers are rejected and which reason is reported.

use std::sync::Arc;

use bytes::Bytes;
use windlass_store::{Identity, StoreId};
use windlass_test_support::{eventually, soon};
use windlass_transport::endpoint::{ClientTls, Closed, Connection, Dialer, PeerAdmission, Protocol, ServerTls, Tuning};

use super::fixture::*;
use crate::{
    LinkError,
    peers::{
        PeerMembership, PeerTls, Peers, PeersConfig,
        hello::{Hello, HelloReply},
        problem_log::Direction,
    },
};

/// Sends a request that must be rejected, checks that both hubs report the same reason, and returns that reason.
async fn rejection(caller: &Peers, node: u64, called: &Peers) -> String {
    let refused = soon(caller.service(node, Bytes::from_static(b"x"), PATIENCE)).await.unwrap_err();
    let LinkError::Refused(message) = refused else { panic!("expected a refusal, got {refused}") };
    let from = caller.shared().identity.node;
    eventually(PATIENCE, "the called hub logs the same reason", async || {
        called.shared().problem_log.told(Direction::In, from).is_some_and(|told| told == message)
    })
    .await;
    message
}

#[tokio::test]
async fn another_cluster_is_refused() {
    let world = World::new();
    let (two, _) = world.echo(2);
    let stray = Identity { cluster: StoreId::from_bytes([8; 16]), ..identity(1) };
    let one = world.start(world.config(stray));
    let message = rejection(&one, 2, &two).await;
    assert!(
        message.contains("node 1") && message.contains("cluster 0808") && message.contains("cluster 0707"),
        "{message}"
    );
}

#[tokio::test]
async fn a_wiped_disk_is_detected_in_both_directions() {
    let world = World::new();
    let (one, _) = world.echo(1);
    let wiped = Identity { store: StoreId::from_bytes([9; 16]), ..identity(2) };
    let two = world.start(world.config(wiped));
    for message in [rejection(&two, 1, &one).await, rejection(&one, 2, &two).await] {
        assert!(message.contains("ID 0909"), "{message}");
        assert!(message.contains("`windlass hub remove 2`"), "{message}");
    }
    // A node that is not in the state yet, such as one that is joining, may have any store ID.
    world.expected.lock().unwrap().insert(2, PeerMembership::Unknown);
    eventually(PATIENCE, "the node is accepted", async || {
        two.service(1, Bytes::from_static(b"x"), PATIENCE).await.is_ok()
    })
    .await;
    world.expected.lock().unwrap().insert(2, PeerMembership::Removed);
    two.disconnect(1);
    one.disconnect(2);
    let message = rejection(&two, 1, &one).await;
    assert!(message.contains("node 2 was removed"), "{message}");
}

#[tokio::test]
async fn a_removed_member_is_disconnected() {
    let world = World::new();
    let one =
        Peers::start_with_check_interval(world.config(identity(1)), std::time::Duration::from_millis(20)).unwrap();
    one.serve(Arc::new(Echo::default()));
    world.addresses.lock().unwrap().insert(1, one.local_address().unwrap().to_string());
    let (two, _) = world.echo(2);
    soon(two.service(1, Bytes::from_static(b"x"), PATIENCE)).await.unwrap();
    world.expected.lock().unwrap().insert(2, PeerMembership::Removed);
    eventually(PATIENCE, "the connection ends", async || !two.status()[0].connected).await;
    let message = rejection(&two, 1, &one).await;
    assert!(message.contains("node 2 was removed"), "{message}");
}

async fn dial(peers: &Peers, tls: &ClientTls) -> Connection {
    let dialer = Dialer::bind_to(loopback(), Tuning::default()).unwrap();
    let address = peers.local_address().unwrap().to_string();
    soon(dialer.dial(&address, &tls.clone().with_protocol(Protocol::Peers))).await.unwrap()
}

#[tokio::test]
async fn a_node_with_the_certificate_of_another_is_refused() {
    let world = World::new();
    let (one, _) = world.echo(1);
    let connection = dial(&one, &ClientTls::enrolled(world.bundle(), world.hub(2))).await;
    let (mut send, mut receive) = soon(connection.open_bi()).await.unwrap();
    soon(send.send(&Hello::new(&identity(3), "windlass-hub/0.4.0"))).await.unwrap();
    let reply: HelloReply = soon(receive.recv()).await.unwrap().unwrap();
    let HelloReply::Refused(message) = reply else { panic!("the handshake was accepted") };
    assert!(message.contains("as node 3") && message.contains("issued to node 2"), "{message}");
    let Closed::Peer { reason, .. } = soon(connection.closed()).await else { panic!("closed by the hub") };
    assert_eq!(reason, message);
    // The dialling hub detects a listening hub with the wrong data directory in the same way.
    let tls = ServerTls::new(world.hub(2), world.bundle(), PeerAdmission::Enrolment).unwrap();
    let limits = crate::peers::limits::listener(windlass_transport::endpoint::RestartKey::new([0; 32]));
    let listener =
        windlass_transport::endpoint::Listener::bind(loopback(), &tls.with_protocol(Protocol::Peers), limits).unwrap();
    world.addresses.lock().unwrap().insert(2, listener.local_address().unwrap().to_string());
    let impostor = async {
        let mut listener = listener;
        let connection = listener.accept().await.unwrap();
        let (mut send, mut receive) = connection.accept_bi().await.unwrap();
        let _: Option<Hello> = receive.recv().await.unwrap();
        send.send(&HelloReply::Welcome(Hello::new(&identity(3), "windlass-hub/0.4.0"))).await.unwrap();
        connection.closed().await
    };
    let call = one.service(2, Bytes::from_static(b"x"), PATIENCE);
    let (called, closed) = soon(async { tokio::join!(call, impostor) }).await;
    assert_eq!(called.unwrap_err(), LinkError::Refused(message.clone()));
    assert!(matches!(&closed, Closed::Peer { reason, .. } if *reason == message), "{closed}");
}

#[tokio::test]
async fn a_certificate_from_the_wrong_issuer_is_rejected() {
    let world = World::new();
    let issuer = world.issuer();
    let expected =
        move |node, by| if by == issuer { PeerMembership::Known(store_of(node)) } else { PeerMembership::Impostor };
    let strict = |node| PeersConfig { expectations: Arc::new(expected), ..world.config(identity(node)) };
    let one = world.start(strict(1));
    one.serve(Arc::new(Echo::default()));
    let (two, _) = world.echo(2);
    soon(two.service(1, Bytes::from_static(b"x"), PATIENCE)).await.unwrap();
    soon(one.service(2, Bytes::from_static(b"x"), PATIENCE)).await.unwrap();

    let tls = PeerTls { certificate: world.forged(3), bundle: world.bundle() };
    let forger = world.start(PeersConfig { tls, ..world.config(identity(3)) });
    forger.serve(Arc::new(Echo::default()));
    for message in [rejection(&forger, 1, &one).await, rejection(&one, 3, &forger).await] {
        assert!(message.contains("impersonating"), "{message}");
    }
}

#[tokio::test]
async fn agents_and_foreign_roots_are_refused() {
    let (world, foreign) = (World::new(), World::new());
    let (one, _) = world.echo(1);
    let agent = dial(&one, &ClientTls::enrolled(world.bundle(), world.agent())).await;
    let Closed::Peer { reason, .. } = soon(agent.closed()).await else { panic!("closed by the hub") };
    assert!(reason.contains("agents use the agents' port"), "{reason}");
    let hub = dial(&one, &ClientTls::enrolled(world.bundle(), foreign.hub(2))).await;
    let end = soon(hub.closed()).await;
    assert!(matches!(end, Closed::Untrusted { .. }), "{end}");
}

#[tokio::test]
async fn a_starting_hub_rejects_requests() {
    let world = World::new();
    let (one, _) = world.echo(1);
    let _two = world.start(world.config(identity(2)));
    let refused = soon(one.service(2, Bytes::from_static(b"x"), PATIENCE)).await.unwrap_err();
    assert!(matches!(&refused, LinkError::Refused(message) if message.contains("is starting")), "{refused}");
}

#[tokio::test]
async fn only_a_member_can_report_that_the_hub_cluster_was_replaced() {
    let world = World::new();
    let (one, _) = world.echo(1);
    let cluster = StoreId::from_bytes([8; 16]);
    let two = world.start(world.config(Identity { cluster, ..identity(2) }));
    let call = async || one.service(2, Bytes::from_static(b"x"), PATIENCE).await.unwrap_err().to_string();
    assert!(call().await.contains("check the peer addresses"));

    two.set_predecessors(vec![identity(1).cluster]);
    world.expected.lock().unwrap().insert(2, PeerMembership::Removed);
    eventually(PATIENCE, "the reply of the recovered hub", async || call().await.contains("was recovered")).await;
    assert_eq!(*one.successor().borrow(), None);

    world.expected.lock().unwrap().insert(2, PeerMembership::Known(identity(2).store));
    eventually(PATIENCE, "the successor", async || !call().await.is_empty() && one.successor().borrow().is_some())
        .await;
    assert_eq!(*one.successor().borrow(), Some(crate::peers::Successor { cluster, node: 2 }));
    assert_eq!(*two.successor().borrow(), None);
}

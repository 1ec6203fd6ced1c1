//! Tests of peer requests: classes, limits, hung peers, restarts and address changes.

use std::{
    net::UdpSocket,
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::future::join_all;
use windlass_test_support::{eventually, soon, wait_until};

use super::fixture::*;
use crate::{
    LinkError, Peer,
    peers::{
        Peers, PeersError,
        limits::{BULK_CALLS_MAX, PEER_FRAME_BYTES_MAX, SERVICE_CALLS_MAX},
    },
};

fn bytes(text: &str) -> Bytes {
    text.as_bytes().to_vec().into()
}

#[tokio::test]
async fn requests_of_every_kind_are_answered() {
    let world = World::new();
    let (one, two) = (world.echo(1).0, world.echo(2).0);
    assert_eq!(soon(one.service(2, bytes("a"), PATIENCE)).await.unwrap(), "1 Service a");
    assert_eq!(soon(one.bulk(2, bytes("b"), PATIENCE)).await.unwrap(), "1 Bulk b");
    assert_eq!(soon(two.service(1, bytes("c"), PATIENCE)).await.unwrap(), "2 Service c");
    let link = one.network().link(2, &Peer::default());
    assert_eq!(soon(link.call(bytes("d"), PATIENCE)).await.unwrap(), "1 Raft d");
    let refused = soon(one.service(2, bytes("no"), PATIENCE)).await.unwrap_err();
    assert_eq!(refused, LinkError::Refused("rejected by the service".into()));
    // Send a request just below the frame limit, then one just above it.
    let large = vec![7; PEER_FRAME_BYTES_MAX - 100];
    assert_eq!(soon(link.call(large.clone().into(), PATIENCE)).await.unwrap().len(), large.len() + 7);
    let refused = soon(link.call(vec![7; PEER_FRAME_BYTES_MAX + 1].into(), PATIENCE)).await.unwrap_err();
    assert!(refused.to_string().contains("peers.frame_bytes"), "{refused}");
    let status = one.status();
    assert!(status[0].connected && status[0].software.as_deref() == Some("windlass-hub/0.4.0"), "{status:?}");
    soon(one.shutdown()).await;
    soon(two.shutdown()).await;
}

#[tokio::test]
async fn calls_beyond_the_limit_wait_and_other_classes_do_not() {
    let world = World::new();
    let (one, (_two, echo)) = (world.echo(1).0, world.echo(2));
    echo.shut.send_replace(true);
    let many = (0..3 * SERVICE_CALLS_MAX).map(|number| {
        let one = one.clone();
        tokio::spawn(async move { one.service(2, bytes(&number.to_string()), PATIENCE).await })
    });
    let many: Vec<_> = many.collect();
    soon(echo.inside.subscribe().wait_for(|inside| *inside == SERVICE_CALLS_MAX)).await.unwrap();
    let named = soon(one.service(2, bytes("late"), Duration::from_millis(50))).await.unwrap_err();
    assert!(named.to_string().contains("limit peers.service_calls"), "{named}");
    // Raft requests get through while all service requests are blocked.
    let link = one.network().link(2, &Peer::default());
    assert_eq!(soon(link.call(bytes("vote"), PATIENCE)).await.unwrap(), "1 Raft vote");
    echo.shut.send_replace(false);
    for (number, answer) in soon(join_all(many)).await.into_iter().enumerate() {
        assert_eq!(answer.unwrap().unwrap(), format!("1 Service {number}"));
    }
    assert_eq!(
        echo.most.load(Ordering::SeqCst),
        SERVICE_CALLS_MAX + 1,
        "only the Raft request may run in addition to the service limit"
    );
}

#[tokio::test]
async fn a_raft_call_overtakes_running_bulk_calls() {
    let world = World::new();
    let (one, (_two, echo)) = (world.echo(1).0, world.echo(2));
    let link = one.network().link(2, &Peer::default());
    soon(link.call(bytes("connect"), PATIENCE)).await.unwrap();
    echo.shut.send_replace(true);
    let bulk: Vec<_> = (0..BULK_CALLS_MAX)
        .map(|_| {
            let one = one.clone();
            tokio::spawn(async move { one.bulk(2, vec![1; 3 << 20].into(), PATIENCE).await })
        })
        .collect();
    assert_eq!(soon(link.call(vec![2; 2 << 20].into(), PATIENCE)).await.unwrap().len(), (2 << 20) + 7);
    assert!(bulk.iter().all(|call| !call.is_finished()));
    echo.shut.send_replace(false);
    for call in soon(join_all(bulk)).await {
        assert_eq!(call.unwrap().unwrap().len(), (3 << 20) + 7);
    }
}

#[tokio::test]
async fn a_hung_peer_does_not_block_calls_to_other_peers() {
    let world = World::new();
    let (one, _two, (_three, hung)) = (world.echo(1).0, world.echo(2), world.echo(3));
    hung.shut.send_replace(true);
    // Simulate a host that drops all packets.
    let silent = UdpSocket::bind(loopback()).unwrap();
    world.addresses.lock().unwrap().insert(4, silent.local_addr().unwrap().to_string());
    let to_three = (0..SERVICE_CALLS_MAX).map(|_| one.service(3, bytes("x"), Duration::from_millis(300)));
    let to_four = (0..10).map(|_| one.service(4, bytes("x"), Duration::from_millis(300)));
    let to_two = async {
        for _ in 0..50 {
            assert_eq!(one.service(2, bytes("x"), PATIENCE).await.unwrap(), "1 Service x");
        }
        Instant::now()
    };
    let (three, four, done) = soon(async { tokio::join!(join_all(to_three), join_all(to_four), to_two) }).await;
    assert!(three.iter().all(|end| matches!(end, Err(LinkError::Failed(_)))), "{three:?}");
    assert!(four.iter().all(|end| matches!(end, Err(LinkError::Unreachable(_)))), "{four:?}");
    assert!(done <= Instant::now());
    let unknown = soon(one.service(9, bytes("x"), PATIENCE)).await.unwrap_err();
    assert!(matches!(&unknown, LinkError::Unreachable(reason) if reason.contains("address for node 9")), "{unknown}");
}

#[tokio::test]
async fn a_peer_that_restarts_or_moves_is_dialled_again() {
    let world = World::new();
    let (one, (two, _)) = (world.echo(1).0, world.echo(2));
    let member = |address: &str| Peer { name: "hub-2".into(), address: address.into() };
    let address = two.local_address().unwrap();
    let link = one.network().link(2, &member(&address.to_string()));
    soon(link.call(bytes("a"), PATIENCE)).await.unwrap();

    // While the peer is down, requests fail long before their timeout.
    soon(two.shutdown()).await;
    let down = soon(one.service(2, bytes("b"), PATIENCE)).await.unwrap_err();
    assert!(matches!(down, LinkError::Unreachable(_) | LinkError::Failed(_)), "{down}");

    let mut config = world.config(identity(2));
    config.listen = address;
    let two = world.start(config);
    two.serve(std::sync::Arc::new(Echo::default()));
    eventually(PATIENCE, "the restarted peer is reachable", async || link.call(bytes("c"), PATIENCE).await.is_ok())
        .await;

    // First use another node's address, which the certificate check detects. Then use the right address.
    let (three, _) = world.echo(3);
    world.addresses.lock().unwrap().remove(&2);
    let elsewhere = three.local_address().unwrap().to_string();
    let link = one.network().link(2, &member(&elsewhere));
    let wrong = soon(link.call(bytes("d"), PATIENCE)).await.unwrap_err();
    assert!(["/hub/3", "hub 2"].iter().all(|name| wrong.to_string().contains(name)), "{wrong}");
    let link = one.network().link(2, &member(&address.to_string()));
    eventually(PATIENCE, "the peer is reachable at the corrected address", async || {
        link.call(bytes("e"), PATIENCE).await.is_ok()
    })
    .await;
}

#[tokio::test]
async fn a_crashed_and_restarted_peer_is_detected_immediately() {
    let world = World::new();
    let (one, (two, echo)) = (world.echo(1).0, world.echo(2));
    let address = two.local_address().unwrap();
    soon(one.service(2, bytes("a"), PATIENCE)).await.unwrap();
    // Simulate a crash: drop the threads and the socket without notifying the other hub.
    drop((two, echo));
    let restarted = wait_until(PATIENCE, "the address of the crashed hub", async || {
        let mut config = world.config(identity(2));
        config.listen = address;
        Ok(Some(Peers::start(config)?))
    });
    let two = restarted.await.unwrap();
    two.serve(std::sync::Arc::new(Echo::default()));
    // The restarted peer resets the old connection, so the caller does not wait for a timeout.
    if let Err(error) = soon(one.service(2, bytes("b"), PATIENCE)).await {
        assert!(error.to_string().contains("reset by the peer"), "{error}");
    }
    eventually(PATIENCE, "the restarted peer is reachable", async || {
        one.service(2, bytes("c"), PATIENCE).await.is_ok()
    })
    .await;
}

#[tokio::test]
async fn certificates_and_roots_can_be_replaced_at_runtime() {
    let (old, new) = (World::new(), World::new());
    let (one, (two, _)) = (old.echo(1).0, old.echo(2));
    soon(one.service(2, bytes("a"), PATIENCE)).await.unwrap();
    one.set_tls(&new.tls(1)).unwrap();
    assert!(soon(one.service(2, bytes("b"), PATIENCE)).await.is_ok(), "open connections must stay usable");
    one.disconnect(2);
    let refused = soon(one.service(2, bytes("c"), PATIENCE)).await.unwrap_err();
    assert!(refused.to_string().contains("certificate"), "{refused}");
    two.set_tls(&new.tls(2)).unwrap();
    eventually(PATIENCE, "both trust the new root", async || one.service(2, bytes("d"), PATIENCE).await.is_ok()).await;
    let wrong = one.set_tls(&new.tls(2)).unwrap_err();
    assert!(matches!(&wrong, PeersError::Certificate { found, node: 1 } if found == "hub 2"), "{wrong}");
}

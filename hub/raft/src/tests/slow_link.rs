//! Tests with links over which a round trip or one large entry takes several heartbeat intervals.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_large_entry_crosses_a_slow_link_and_later_ones_follow() {
    let three = Three::start().await;
    let leader = three.leader(&[1, 2, 3]).await;
    three.network.limit_bytes_per_second(256 << 10);
    let large = vec![b'z'; 256 << 10];
    let (first, second) = tokio::join!(leader.propose(large.clone()), leader.propose(command(1)));
    first.and(second).unwrap();
    for node in 1..=3 {
        three.caught_up(node, &[large.clone(), command(1)]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_and_reads_succeed_when_a_round_trip_exceeds_the_heartbeat_interval() {
    let three = Three::start().await;
    let leader = three.leader(&[1, 2, 3]).await;
    three.network.delay_responses(Duration::from_millis(250));
    write(&leader, 0..2).await;
    let written = leader.status().borrow().applied;
    assert!(Some(leader.read_index().await.unwrap()) >= written);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_heartbeat_that_was_sent_before_a_read_does_not_confirm_it() {
    let three = Three::start().await;
    let leader = three.leader(&[1, 2, 3]).await;
    three.network.delay_responses(Duration::from_millis(500));
    // One follower's response confirms the first read. The other follower's is still to come, or has just arrived.
    leader.read_index().await.unwrap();
    three.network.isolate(leader.identity().node);
    assert_eq!(leader.read_index().await, Err(ReadError::NoQuorum));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_keeps_its_majority_during_a_long_transfer() {
    let three = Three::start().await;
    let leader = three.leader(&[1, 2, 3]).await;
    write(&leader, 0..1).await;
    three.network.limit_bytes_per_second(8 << 10);
    // The transfer takes seven seconds, which is longer than a majority may be silent.
    let timeout = leader.proposal_timeout(tokio::time::Instant::now(), Duration::ZERO);
    tokio::select! {
        written = leader.propose(vec![b'z'; 56 << 10]) => drop(written.unwrap()),
        () = timeout => panic!("the leader lost its majority: {:?}", leader.status().borrow()),
    }
}

/// A snapshot gate that reports its first call and never completes, like a very slow transfer.
#[derive(Default)]
struct EndlessGate(tokio::sync::Notify);

impl SnapshotGate for EndlessGate {
    fn before_install(
        &self,
        _: NodeId,
        _: BTreeSet<NodeId>,
        _: OpenSnapshot,
    ) -> futures::future::BoxFuture<'_, Result<(), String>> {
        self.0.notify_one();
        Box::pin(std::future::pending())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_continue_during_a_snapshot() {
    let mut three = Three::start().await;
    let leader = three.leader(&[1, 2, 3]).await;
    let node = (1..=3).find(|node| *node != leader.identity().node).unwrap();
    three.stop_node(node).await;
    while leader.status().borrow().purged.is_none() {
        leader.propose(vec![b'z'; 16 << 10]).await.unwrap();
    }
    // The follower starts no election, which would also make the leader contact it.
    let directory = three.directories[usize::try_from(node - 1).unwrap()].path();
    let patient = RaftConfig { election_min: PATIENCE * 2, election_max: PATIENCE * 3, ..config(directory) };
    let (follower, _) = start(patient, three.network.of(node), node).await;
    let gate = Arc::new(EndlessGate::default());
    follower.gate_snapshots(Arc::clone(&gate) as _);
    three.network.join(&follower);
    windlass_test_support::soon(gate.0.notified()).await;
    let blocked = std::time::Instant::now();
    windlass_test_support::eventually(PATIENCE, "a heartbeat one second into the snapshot", async || {
        follower.leader_contact().await.is_some_and(|age| age + Duration::from_secs(1) < blocked.elapsed())
    })
    .await;
}

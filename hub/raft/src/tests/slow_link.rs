//! Tests with links over which one large entry takes many heartbeat intervals.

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

//! Probes the other hubs, so that the leader can report one that is down.

use std::{collections::BTreeMap, time::Duration};

use tokio::{task::JoinSet, time::Instant};
use windlass_hub_state::{membership, replica::Replica};

/// The interval between two probes of a hub.
const PROBE_PERIOD: Duration = Duration::from_secs(2);

/// Whether each hub is up, by node ID. A hub has no entry until it has responded or its timeout has expired.
pub(super) type Liveness = BTreeMap<u64, bool>;

/// The probes of one leadership term. A new leader restarts all timeouts.
#[derive(Debug)]
pub(super) struct HubProbe {
    replica: Replica,
    timeout: Duration,
    probes: JoinSet<(u64, bool)>,
    next_at: Instant,
    failing_since: BTreeMap<u64, Instant>,
    liveness: Liveness,
}

impl HubProbe {
    pub(super) fn new(replica: Replica, timeout: Duration) -> Self {
        let (probes, next_at) = (JoinSet::new(), Instant::now());
        Self { replica, timeout, probes, next_at, failing_since: BTreeMap::new(), liveness: Liveness::new() }
    }

    pub(super) fn liveness(&self) -> Liveness {
        self.liveness.clone()
    }

    /// Collects the finished probes, and starts the next ones if they are needed and due.
    pub(super) fn poll(&mut self, is_needed: bool) {
        let now = Instant::now();
        while let Some(Ok((node, is_up))) = self.probes.try_join_next() {
            if is_up {
                self.failing_since.remove(&node);
                self.liveness.insert(node, true);
            } else if now.duration_since(*self.failing_since.entry(node).or_insert(now)) >= self.timeout {
                self.liveness.insert(node, false);
            }
        }
        if !is_needed {
            self.failing_since.clear();
            self.liveness.clear();
        } else if now >= self.next_at && self.probes.is_empty() {
            self.next_at = now + PROBE_PERIOD;
            let own = self.replica.raft().identity().node;
            for (node, _) in self.replica.state().hubs() {
                let replica = self.replica.clone();
                self.probes
                    .spawn(async move { (node, node == own || membership::status_of(&replica, node).await.is_some()) });
            }
        }
    }
}

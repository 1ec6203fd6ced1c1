//! Resolves `windlass.io/depends-on` on the Raft leader. It is separate from the planner, so that neither a slow render
//! nor a cluster with many dependencies delays the other.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use windlass_hub_core::{
    Command, State,
    dependencies::resolver::{self, DependencyResolver},
};
use windlass_hub_state::{replica::Replica, wake};

/// The interval at which the loop looks for changes that give no object a new revision.
const PERIOD: Duration = Duration::from_secs(1);
/// The pause after work, as a multiple of its duration. It limits the CPU time that status reports can cause.
const REST: u32 = 10;
const REST_MIN: Duration = Duration::from_millis(2);
const REST_MAX: Duration = Duration::from_secs(1);
/// The time from which a cluster is resolved separately. A cluster with hundreds of dependencies takes far less.
const SLOW_FROM: Duration = Duration::from_millis(50);

/// The clusters that were slow to resolve, each with the time at which it was resolved last.
type SlowClusters = BTreeMap<String, Instant>;

/// The clusters that one loop resolves.
#[derive(Clone, Copy, Debug)]
enum Lane {
    Fast,
    /// The slow cluster that has waited longest.
    Slow,
}

/// Keeps the dependency records up to date while this hub is the leader, until shutdown.
pub async fn resolve_dependencies(replica: Replica, shutdown: CancellationToken) {
    let slow = Arc::new(Mutex::new(SlowClusters::new()));
    let lanes = futures::future::join(run(&replica, Lane::Fast, &slow), run(&replica, Lane::Slow, &slow));
    shutdown.run_until_cancelled(lanes).await;
}

async fn run(replica: &Replica, lane: Lane, slow: &Arc<Mutex<SlowClusters>>) {
    let mut revisions = replica.live().revision();
    loop {
        revisions.mark_unchanged();
        let state = replica.state();
        if replica.is_leader() && state.has_dependency_records() {
            let (slow, began) = (Arc::clone(slow), Instant::now());
            let commands = tokio::task::spawn_blocking(move || resolve(&state, lane, &slow)).await;
            let took = began.elapsed();
            let commands = commands.inspect_err(|error| tracing::error!(%error, "failed to resolve dependencies"));
            for command in commands.unwrap_or_default() {
                if let Err(error) = replica.propose("hub", "dependencies", Vec::new(), command).await {
                    tracing::info!(%error, "failed to store resolved dependencies; they will be resolved again");
                }
            }
            sleep((took * REST).clamp(REST_MIN, REST_MAX)).await;
        }
        tokio::select! {
            Ok(()) = revisions.changed() => {}
            () = wake::pause(replica, PERIOD) => {}
        }
    }
}

fn resolve(state: &State, lane: Lane, slow: &Mutex<SlowClusters>) -> Vec<Command> {
    let slow = || slow.lock().unwrap_or_else(PoisonError::into_inner);
    let (resolver, known) = (DependencyResolver::new(state), slow().clone());
    let clusters: Vec<&str> = match lane {
        Lane::Fast => resolver.clusters().filter(|cluster| !known.contains_key(*cluster)).collect(),
        Lane::Slow => {
            let waiting = resolver.clusters().filter_map(|cluster| Some((*known.get(cluster)?, cluster)));
            let waiting: Vec<_> = waiting.collect();
            slow().retain(|name, _| !known.contains_key(name) || waiting.iter().any(|(_, it)| *it == name.as_str()));
            waiting.into_iter().min().map(|(_, cluster)| cluster).into_iter().collect()
        }
    };
    let mut changes = Vec::new();
    for cluster in clusters {
        let began = Instant::now();
        changes.extend(resolver.changes(cluster));
        if began.elapsed() < SLOW_FROM {
            slow().remove(cluster);
        } else {
            slow().insert(cluster.to_owned(), began);
        }
    }
    resolver::commands(changes)
}

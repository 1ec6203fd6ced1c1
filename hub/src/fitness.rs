//! Measures this hub, probes the other hubs, and hands over the leadership and the agents while this hub is unfit.
//! During an upgrade, it also hands over the leadership to a hub that can plan.

use std::{collections::BTreeSet, path::PathBuf, sync::Arc, time::Duration};

use tokio_util::sync::CancellationToken;
use windlass_decide::hubs::fitness::{AgentHandover, Handover, LocalFacts, ProblemReason, UpgradeHandover};
use windlass_formats::time::Millis;
use windlass_hub_state::{fitness::Fitness, membership::yield_leadership, replica::Replica, sealing::Sealer, wake};
use windlass_protocol::message::GoAway;
use windlass_store::disk;
use windlass_transport::clock::system_time;

use crate::{
    api_backend::NodeBackend,
    backup::overdue_since,
    config::{BackupSettings, Config},
};

/// The interval between two measurements of this hub, and between two decisions.
const PERIOD: Duration = Duration::from_secs(1);
/// The pause between two probes of the other hubs.
const PROBE_PAUSE: Duration = Duration::from_secs(2);
/// The timeout of a probe. It is long, so that a busy link does not make a hub seem unreachable.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The directories below the data directory that grow. Each can be a separate volume.
const DIRECTORIES: [&str; 3] = ["store", "blobs", "git"];

/// Returns the [`Fitness`] of a hub that compares its system clock with those of the other hubs.
pub(crate) fn new_fitness(replica: &Replica, sealer: &Arc<Sealer>) -> Fitness {
    Fitness::new(replica.clone(), Arc::clone(sealer), system_time)
}

/// The task that keeps the hub's [`Fitness`] current and acts on it.
#[derive(Debug)]
pub(crate) struct FitnessMonitor {
    backend: Arc<NodeBackend>,
    data: PathBuf,
    backup: Option<BackupSettings>,
}

impl FitnessMonitor {
    /// Creates the monitor and measures once, so that the hub never reports itself as fit without a measurement.
    pub(crate) fn new(config: &Config, backend: Arc<NodeBackend>) -> Arc<Self> {
        let monitor = Self { backend, data: config.data.clone(), backup: config.backup.clone() };
        monitor.measure();
        Arc::new(monitor)
    }

    /// Runs until shutdown.
    pub(crate) async fn run(self: Arc<Self>, shutdown: CancellationToken) {
        let measuring = async {
            loop {
                wake::pause(&self.backend.replica, PERIOD).await;
                let monitor = Arc::clone(&self);
                if let Err(error) = tokio::task::spawn_blocking(move || monitor.measure()).await {
                    tracing::error!(%error, "failed to check this hub for problems");
                }
            }
        };
        let probing = async {
            loop {
                self.backend.fitness.probe_members(PROBE_TIMEOUT).await;
                wake::pause(&self.backend.replica, PROBE_PAUSE).await;
            }
        };
        tokio::select! {
            () = shutdown.cancelled() => {}
            () = measuring => {}
            () = probing => {}
            () = self.hand_over() => {}
            () = self.hand_over_during_upgrade() => {}
        }
    }

    /// Records the facts about this hub. Blocks on disk IO.
    fn measure(&self) {
        let NodeBackend { replica, bundles, sources, trust, certificate, fitness, .. } = &*self.backend;
        let now = replica.time_of_day();
        let available = |directory: &str| {
            let folder = self.data.join(directory);
            disk::available_bytes(&folder).ok().filter(|_| disk::accepts_files(&folder)).unwrap_or_default()
        };
        let life = |(name, expiry): (&'static str, Option<u64>)| Some((name, Millis::from_secs(expiry?).since(now)));
        fitness.record(LocalFacts {
            disk_available: DIRECTORIES.into_iter().map(available).min(),
            disk_lacked: sources.lacked_disk(),
            missing_manifests: bundles.missing_manifests(),
            certificates: trust.expiries().into_iter().filter_map(life).collect(),
            tls_certificate: certificate.as_ref().and_then(|certificate| certificate.problem()),
            backup_overdue_since: self.backup.as_ref().and_then(|it| overdue_since(&replica.state(), it, now)),
            held: replica.state().holds().count(),
        });
    }

    async fn hand_over(&self) {
        let NodeBackend { replica, registry, fitness, .. } = &*self.backend;
        let (mut handover, mut logged) = (Handover::default(), BTreeSet::new());
        loop {
            wake::pause(replica, PERIOD).await;
            logged = log_changes(fitness, &logged);
            let decision = handover.decide(fitness.uptime(), &fitness.handover_view());
            fitness.set_redirecting(decision.agents != AgentHandover::Serve);
            if decision.agents == AgentHandover::Start {
                let sessions = registry.leave(GoAway::Rebalance, None);
                tracing::warn!(sessions, "this hub has a problem; moving its agents to other hubs");
            }
            let Some(successor) = decision.successor else { continue };
            match yield_leadership(replica, Some(successor)).await {
                Ok(()) => tracing::warn!(successor, "this hub has a problem, and has transferred its leadership"),
                Err(reason) => tracing::warn!(reason, "this hub has a problem, but remains the leader; will retry"),
            }
        }
    }

    /// Leaves the leadership to a hub that is not upgraded, because this hub plans nothing yet. Never returns.
    async fn hand_over_during_upgrade(&self) {
        let NodeBackend { replica, fitness, .. } = &*self.backend;
        let mut handover = UpgradeHandover::default();
        while !replica.state().is_upgraded() {
            let leader = replica.raft().status().borrow().leader;
            if let Some(successor) = handover.decide(fitness.uptime(), &fitness.facts(), leader) {
                match yield_leadership(replica, Some(successor)).await {
                    Ok(()) => tracing::info!(successor, "transferred the leadership to a hub that is not upgraded yet"),
                    Err(reason) => tracing::warn!(reason, "this hub plans nothing until every hub is upgraded"),
                }
            }
            wake::pause(replica, PERIOD).await;
        }
        std::future::pending().await
    }
}

/// Logs the start and the end of this hub's own problems, and returns the current ones.
fn log_changes(fitness: &Fitness, logged: &BTreeSet<ProblemReason>) -> BTreeSet<ProblemReason> {
    let problems = fitness.facts().report().problems;
    for problem in problems.iter().filter(|problem| !logged.contains(&problem.reason)) {
        tracing::warn!(reason = problem.reason.name(), detail = problem.message, "this hub has a problem");
    }
    let current: BTreeSet<ProblemReason> = problems.iter().map(|problem| problem.reason).collect();
    for reason in logged.difference(&current) {
        tracing::info!(reason = reason.name(), "a problem of this hub has ended");
    }
    current
}

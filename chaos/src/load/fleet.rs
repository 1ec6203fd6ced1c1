//! The agents of a measurement.

use std::{path::Path, process::Command};

use anyhow::{Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::Value;
use tokio::task::JoinSet;
use windlass_agent::cluster::EmbeddedCluster;
use windlass_formats::json;

use super::{
    agent_pool::{AgentPool, AgentStatistics, CONCURRENT_ENROLMENTS, Pacing},
    fixture::{LoadFixture, PHASE_TIMEOUT, cluster_name},
};
use crate::{
    cluster::{agent::AgentTask, fleet::CLUSTERS},
    host::{Process, wait_until},
    shim::HeapMeter,
};

/// The implementation of the agents in a measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum AgentType {
    /// The real protocol and status reports, without a disk or a sync engine
    Light,
    /// One windlass-agent process per cluster, each with a simulated cluster
    Process,
}

/// The number and the type of the agents in a measurement.
#[derive(Clone, Copy, Debug)]
pub struct FleetOptions {
    pub agents: usize,
    pub agent_type: AgentType,
}

/// Running agents, which stop when this value is dropped.
#[derive(Debug, Default)]
pub(super) struct Fleet {
    pub(super) statistics: AgentStatistics,
    pub(super) processes: Vec<Process>,
    _light: JoinSet<()>,
    /// The light agents that [`Self::go_offline`] stops.
    unreliable: JoinSet<()>,
}

impl Fleet {
    /// Starts the agents, and waits until all are connected.
    pub(super) async fn start(fixture: &LoadFixture, options: FleetOptions) -> Result<Self> {
        eprintln!("enrolling {} agents", options.agents);
        if options.agent_type == AgentType::Light {
            return Self::connect(AgentPool::enrol(fixture, options.agents).await?, options.agents, Pacing::Gradual)
                .await;
        }
        let starting =
            stream::iter(0..options.agents).map(|number| start_process(fixture, number, Priority::Idle, None, None));
        Ok(Self { processes: starting.buffered(CONCURRENT_ENROLMENTS).try_collect().await?, ..Self::default() })
    }

    /// Starts `count` light agents, of which the last `unreliable` ones can go offline.
    pub(super) async fn start_unreliable(fixture: &LoadFixture, count: usize, unreliable: usize) -> Result<Self> {
        let mut pool = AgentPool::enrol(fixture, count).await?;
        let last = pool.split_off(unreliable);
        let mut fleet = Self::connect(pool, count.saturating_sub(unreliable), Pacing::Gradual).await?;
        fleet.unreliable = last.start(&fleet.statistics, Pacing::Gradual);
        fleet.statistics.wait_for_sessions(count).await?;
        Ok(fleet)
    }

    /// Stops the unreliable ones among `count` agents, and waits until the hubs regard them as silent.
    pub(super) async fn go_offline(&mut self, fixture: &LoadFixture, count: usize) -> Result<()> {
        let first = count.saturating_sub(self.unreliable.len());
        self.unreliable.shutdown().await;
        self.statistics.disconnect(first, count - first);
        for name in (first..count).map(cluster_name) {
            wait_until(PHASE_TIMEOUT, format!("the agent of {name} to be silent"), async || {
                let cluster: Value = fixture.group.api().get(0, &format!("{CLUSTERS}/{name}")).await?;
                Ok(json::at(&cluster, &["status", "silentSince"]).map(drop))
            })
            .await?;
        }
        Ok(())
    }

    /// Starts one agent process, on the cluster of `kubeconfig` or else on a simulated one.
    pub(super) async fn start_one(fixture: &LoadFixture, kubeconfig: Option<&Path>, heap: &HeapMeter) -> Result<Self> {
        Ok(Self {
            processes: vec![start_process(fixture, 0, Priority::Idle, kubeconfig, Some(heap)).await?],
            ..Self::default()
        })
    }

    /// Starts `count` enrolled light agents, and waits until all are connected.
    pub(super) async fn connect(pool: AgentPool, count: usize, pacing: Pacing) -> Result<Self> {
        let statistics = AgentStatistics::default();
        let running = pool.start(&statistics, pacing);
        statistics.wait_for_sessions(count).await?;
        eprintln!("all agents are connected; {}", statistics.take_failures());
        Ok(Self { statistics, processes: Vec::new(), _light: running, unreliable: JoinSet::new() })
    }
}

/// The scheduling priority of an agent process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Priority {
    Normal,
    /// Real agents have their own machines. With equal priority, a thousand processes would leave the hubs no CPU time
    /// for their Raft heartbeats.
    Idle,
}

/// Starts an agent process, on the cluster of `kubeconfig` or else on a simulated one, and waits until it is connected.
pub(super) async fn start_process(
    fixture: &LoadFixture,
    number: usize,
    priority: Priority,
    kubeconfig: Option<&Path>,
    heap: Option<&HeapMeter>,
) -> Result<Process> {
    let (join, name, group) = (fixture.register(number).await?, cluster_name(number), &fixture.group);
    let program = group.programs().path("windlass-agent")?;
    let mut command = Command::new(if priority == Priority::Idle { Path::new("chrt") } else { &program });
    if priority == Priority::Idle {
        command.args(["--idle", "0"]).arg(&program);
    }
    match kubeconfig {
        Some(file) => command.arg("--kubeconfig").arg(file).args(["--namespace", "default"]),
        None => command.args(["--cluster", "embedded"]),
    };
    join.configure_agent(&mut command, &group.folder().join("agents").join(&name));
    command.env_remove("HTTPS_PROXY").env_remove("https_proxy");
    command.envs(heap.into_iter().flat_map(HeapMeter::environment));
    let process = Process::start(&name, group.folder(), command)?;
    wait_until(PHASE_TIMEOUT, format!("the agent of {name} to connect"), async || {
        let cluster: Value = group.api().get(0, &format!("{CLUSTERS}/{name}")).await?;
        ensure!(json::text(&cluster, &["status", "phase"]) == "Connected", "{}", process.tail());
        Ok(Some(()))
    })
    .await?;
    Ok(process)
}

/// Starts a complete agent in this process, on a simulated cluster that the caller can change. The agent stops when its
/// task is dropped.
pub(super) async fn start_embedded(fixture: &LoadFixture, number: usize) -> Result<(EmbeddedCluster, AgentTask)> {
    let join = fixture.register(number).await?;
    let folder = fixture.group.folder().join("agents").join(cluster_name(number));
    let cluster = EmbeddedCluster::new(u64::try_from(number)?);
    let agent = AgentTask::start_on(join.agent_config(folder), &cluster);
    Ok((cluster, agent))
}

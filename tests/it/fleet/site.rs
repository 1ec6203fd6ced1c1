//! One cluster of a test fleet: its control plane and its agent process.

use std::path::PathBuf;

use anyhow::Result;
use windlass_tests::{ControlPlane, Process, Workdir};

use super::{Hub, Join, ObjectReader, agent_program};

/// A real Kubernetes control plane and the agent process that manages it.
pub(crate) struct Site {
    pub(crate) agent: Process,
    pub(crate) look: ObjectReader,
    pub(crate) plane: ControlPlane,
    data: Workdir,
}

/// Options for starting an agent process.
#[derive(Clone, Debug, Default)]
pub(crate) struct AgentOptions {
    /// Additional command-line flags.
    pub(crate) flags: Vec<String>,
    /// The kubeconfig to use instead of the cluster administrator's.
    pub(crate) kubeconfig: Option<PathBuf>,
    /// The agent binary to run instead of the current build.
    pub(crate) binary: Option<PathBuf>,
}

impl Site {
    /// Registers a cluster at the hub and starts its agent.
    pub(crate) async fn join(hub: &Hub, plane: ControlPlane, options: &AgentOptions) -> Result<Self> {
        let join = hub.add_cluster(plane.name(), plane.url()).await?;
        Self::start(&join, plane, options)
    }

    /// Starts the agent with an existing join token.
    pub(crate) fn start(join: &Join, plane: ControlPlane, options: &AgentOptions) -> Result<Self> {
        let data = Workdir::new(&format!("agent-{}", plane.name()))?;
        let program = options.binary.clone().map_or_else(agent_program, Ok)?;
        let mut command = join.agent_command(program, &data.join("data"));
        command.arg("--kubeconfig").arg(options.kubeconfig.clone().unwrap_or_else(|| plane.kubeconfig()));
        command.args(&options.flags).env("RUST_LOG", "warn,windlass=debug");
        let agent = Process::start(&format!("agent-{}", plane.name()), data.path(), command)?;
        Ok(Self { agent, look: ObjectReader::new(plane.client()), plane, data })
    }

    /// Restarts the agent with only its identity, as in a new Pod.
    pub(crate) fn replace_pod(&mut self) -> Result<()> {
        self.agent.kill()?;
        lose_checkpoint(&self.data.join("data"))?;
        self.agent.restart()
    }

    /// Returns the directory with the agent's data and log.
    pub(crate) fn directory(&self) -> &std::path::Path {
        self.data.path()
    }

    /// Returns the name of the cluster.
    pub(crate) fn name(&self) -> &str {
        self.plane.name()
    }

    /// Prints the agent's current and peak resident memory.
    pub(crate) fn print_memory(&self) -> Result<()> {
        let (now, most) = self.agent.memory_kib()?;
        println!("measured: agent of {}: {now} KiB resident, {most} KiB at most", self.name());
        Ok(())
    }
}

/// Removes everything but the identity from an agent's data directory.
pub(crate) fn lose_checkpoint(data: &std::path::Path) -> Result<()> {
    for entry in std::fs::read_dir(data)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            std::fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}

//! A simulated cluster and the replicas of its agent.

use std::{
    fs::{self, DirBuilder},
    os::unix::fs::DirBuilderExt as _,
    path::PathBuf,
};

use anyhow::Result;
use serde_json::Value;
use windlass_test_host::{Process, Workdir};

use crate::{kubernetes::Kubernetes, machines::Machine, views::text};

/// The data directories of the two replicas.
const REPLICAS: [&str; 2] = ["first", "second"];
/// The files that the replicas of an agent share through a Secret, and that therefore outlive a Pod.
const IDENTITY: [&str; 3] = ["identity.json", "age.key", "checkpoint.key"];

/// A cluster and its agent. Only one replica runs, except during a failover.
#[derive(Debug)]
pub(crate) struct Site {
    pub(crate) agent: Process,
    pub(crate) cluster: Kubernetes,
    pub(crate) machine: Machine,
    launcher: Launcher,
    /// The data directories of the running replica and of the other one.
    replicas: [&'static str; 2],
}

/// The settings that the replicas of an agent have in common.
#[derive(Debug)]
pub(crate) struct Launcher {
    pub(crate) name: String,
    pub(crate) program: PathBuf,
    pub(crate) hub: String,
    /// The hub's response to the request for a join token.
    pub(crate) join: Value,
}

impl Launcher {
    fn start(&self, directory: &Workdir, machine: &Machine, cluster: &Kubernetes, replica: &str) -> Result<Process> {
        let mut command = machine.command(&self.program)?;
        command.env("WINDLASS_AGENT_TOKEN", text(&self.join, "/status/token"));
        command.args(["--hub", &self.hub, "--root-pin", text(&self.join, "/status/rootPin")]);
        command.arg("--kubeconfig").arg(directory.write(format!("{}.kubeconfig", self.name), cluster.kubeconfig())?);
        command.args(["--endpoint", &format!("shop={}", cluster.url())]).arg("--data").arg(machine.path(replica));
        Process::start(&format!("agent-{}-{replica}", self.name), directory.path(), command)
    }
}

impl Site {
    pub(crate) fn start(
        launcher: Launcher,
        directory: &Workdir,
        machine: Machine,
        cluster: Kubernetes,
    ) -> Result<Self> {
        let agent = launcher.start(directory, &machine, &cluster, REPLICAS[0])?;
        Ok(Self { agent, cluster, machine, launcher, replicas: REPLICAS })
    }

    /// Starts the other replica with the checkpoint that it had when it last ran. Returns the replica to stop.
    pub(crate) fn start_other_replica(&mut self, directory: &Workdir) -> Result<Process> {
        let [active, other] = self.replicas.map(|name| self.machine.outside_path(name));
        DirBuilder::new().recursive(true).mode(0o700).create(&other)?;
        IDENTITY.iter().try_for_each(|name| fs::copy(active.join(name), other.join(name)).map(drop))?;
        self.replicas.reverse();
        let agent = self.launcher.start(directory, &self.machine, &self.cluster, self.replicas[0])?;
        Ok(std::mem::replace(&mut self.agent, agent))
    }

    /// Restarts the agent with only its identity, like a Pod that has moved to another node.
    pub(crate) async fn lose_checkpoint(&mut self) -> Result<()> {
        self.agent.terminate().await?;
        for entry in fs::read_dir(self.machine.outside_path(self.replicas[0]))? {
            let path = entry?.path();
            if path.is_dir() {
                fs::remove_dir_all(path)?;
            } else if !IDENTITY.iter().any(|name| path.ends_with(name)) {
                fs::remove_file(path)?;
            }
        }
        self.agent.restart()
    }
}

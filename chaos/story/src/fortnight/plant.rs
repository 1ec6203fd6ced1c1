//! The air-gapped site of the fortnight.

use std::{os::unix::net::UnixStream, path::PathBuf};

use anyhow::{Context as _, Result};
use windlass_test_host::{Process, Programs, START_DEADLINE, Workdir, wait_until};

use super::objects::PLANT;
use crate::{
    history::Recorder,
    hub::Hub,
    kubernetes::Kubernetes,
    machines::{Machine, Machines, run},
};

#[derive(Debug)]
pub(super) struct Plant {
    _agent: Process,
    pub(super) cluster: Kubernetes,
    machine: Machine,
    program: PathBuf,
    drives: usize,
}

impl Plant {
    /// Starts the agent, and enrols it with its first report.
    pub(super) async fn start(programs: &Programs, directory: &Workdir, hub: &Hub) -> Result<Self> {
        let (cluster, program) = (Kubernetes::start(PLANT, Recorder::new()).await?, programs.path("windlass-agent")?);
        let machine = Machines::new(directory.path()).add(PLANT)?;
        let mut command = machine.command(&program)?;
        command.arg("--air-gapped").arg("--data").arg(machine.path("data"));
        command.arg("--kubeconfig").arg(directory.write("plant.kubeconfig", cluster.kubeconfig())?);
        let (agent, socket) = (Process::start(PLANT, directory.path(), command)?, machine.path("data/control.sock"));
        wait_until(START_DEADLINE, "the plant's agent", async || Ok(UnixStream::connect(&socket).ok().map(drop)))
            .await?;
        let plant = Self { _agent: agent, cluster, machine, program, drives: 0 };
        let added = hub.succeed(&["cluster", "add", PLANT, "--air-gapped", "--label", "ring=plant"]).await?;
        let pin = added.split_whitespace().find(|word| word.starts_with("sha256:")).context("found no root pin")?;
        plant.report(hub, &["--cluster", PLANT, "--root-pin", pin]).await?;
        Ok(plant)
    }

    /// Carries an export to the site.
    pub(super) async fn import_drive(&mut self, hub: &Hub) -> Result<()> {
        self.drives += 1;
        let drive = self.machine.path(&format!("drive-{}", self.drives)).display().to_string();
        hub.succeed(&["airgap", "export", "--cluster", PLANT, "-o", &drive]).await?;
        self.run(&["import", &drive]).await.map(drop)
    }

    /// Carries a report to the hub.
    pub(super) async fn report(&self, hub: &Hub, flags: &[&str]) -> Result<()> {
        let file = self.machine.path(&format!("report-{}", self.drives)).display().to_string();
        let output = self.run(&[&["report", "-o", &file], flags].concat()).await?;
        let key = output.lines().find_map(|line| line.strip_prefix("Agent key: ")).context("found no key")?;
        hub.succeed(&["airgap", "import", &file, "--key", key]).await.map(drop)
    }

    /// The agent answers with the help of the simulated cluster, which runs on the caller's runtime.
    async fn run(&self, arguments: &[&str]) -> Result<String> {
        let mut command = self.machine.command(&self.program)?;
        command.args(arguments).arg("--data").arg(self.machine.path("data"));
        tokio::task::spawn_blocking(move || run(&mut command)).await?
    }
}

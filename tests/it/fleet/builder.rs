//! Starts real hub processes, alone or as a hub cluster, and the clusters and agents around them.

use std::{
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use windlass_chaos::cluster::group::{FAST_GIT_POLLING, Group, GroupOptions};
use windlass_chaos::host::Programs;
use windlass_tests::Binaries;

use super::{AgentOptions, Fleet, Hub};

/// The settings of the hubs of a test. By default, hubs run the current build and poll Git every second.
pub(crate) struct FleetBuilder {
    program: Option<PathBuf>,
    edit: Box<dyn Fn(String) -> Result<String>>,
    environment: Vec<(String, OsString)>,
}

impl FleetBuilder {
    pub(crate) fn new() -> Self {
        Self { program: None, edit: Box::new(Ok), environment: Vec::new() }
    }

    /// Runs another `windlass-hub` binary.
    pub(crate) fn hub_program(self, program: PathBuf) -> Self {
        Self { program: Some(program), ..self }
    }

    /// Changes the text of each hub's configuration file before the hub is initialized. Its last section is `[git]`.
    pub(crate) fn hub_config(self, edit: impl Fn(String) -> Result<String> + 'static) -> Self {
        Self { edit: Box::new(edit), ..self }
    }

    /// Sets an environment variable for the running hubs.
    pub(crate) fn hub_env(mut self, name: &str, value: impl Into<OsString>) -> Self {
        self.environment.push((name.to_owned(), value.into()));
        self
    }

    /// Initializes one hub, starts it, and waits until it is ready.
    pub(crate) async fn start_hub(self) -> Result<Hub> {
        let program = self.program()?;
        let initialize = |config: &Path, _: &Path| {
            fs::write(config, (self.edit)(fs::read_to_string(config)?)?)?;
            let init = Command::new(&program).args(["init", "--config"]).arg(config).output().context("run the hub")?;
            ensure!(init.status.success(), "windlass-hub init: {}", String::from_utf8_lossy(&init.stderr));
            Ok(())
        };
        Box::pin(Hub::serve(&program, &self.environment, initialize)).await
    }

    /// Starts a hub cluster, and waits until its `size` hubs are voters.
    pub(crate) async fn start_group(self, size: usize) -> Result<Group> {
        let directory = self.program()?.parent().context("the hub binary has no parent directory")?.to_owned();
        let options =
            GroupOptions { environment: self.environment, ..GroupOptions::direct(Programs::within(directory), size) };
        Group::start_with(options, |config| (self.edit)(config + FAST_GIT_POLLING)).await
    }

    /// Starts one hub, a Git server, and a control plane with a connected agent for each name.
    pub(crate) async fn start_fleet<const N: usize>(self, names: [&str; N], agents: AgentOptions) -> Result<Fleet> {
        Fleet::start_around(self.start_hub(), names, agents).await
    }

    fn program(&self) -> Result<PathBuf> {
        self.program.clone().map_or_else(|| Binaries::locate()?.path("windlass-hub"), Ok)
    }
}

/// Starts a hub cluster of `size` hubs with the default settings.
pub(crate) async fn group(size: usize) -> Result<Group> {
    FleetBuilder::new().start_group(size).await
}

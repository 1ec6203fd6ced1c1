//! The ways in which the hubs return to an earlier state: a restored backup, and reverted data directories.

use std::{fs, path::Path};

use anyhow::{Context as _, Result};

use super::{DATA, Hub};
use crate::machines::{copy_directory, run};

/// The copy of a hub's data directory, on its own disk.
const SNAPSHOT: &str = "snapshot";

impl Hub {
    pub(crate) async fn stop(&mut self) -> Result<()> {
        for member in &mut self.members {
            member.process.terminate().await?;
        }
        Ok(())
    }

    /// Starts the hubs that do not run, and waits for the election.
    pub(crate) async fn start_stopped(&mut self) -> Result<()> {
        for member in &mut self.members {
            if !member.process.is_running()? {
                member.process.restart()?;
            }
        }
        self.wait_for_leader().await.map(drop)
    }

    /// Copies the data directories of the stopped hubs, like a snapshot of their virtual machines.
    pub(crate) fn take_snapshot(&self) -> Result<()> {
        self.copy(DATA, SNAPSHOT)
    }

    pub(crate) fn revert_to_snapshot(&self) -> Result<()> {
        self.copy(SNAPSHOT, DATA)
    }

    fn copy(&self, source: &str, target: &str) -> Result<()> {
        let mut machines = self.members.iter().map(|member| &member.settings.machine);
        machines.try_for_each(|machine| copy_directory(&machine.outside_path(source), &machine.outside_path(target)))
    }

    /// Deletes the data of the stopped hubs, and restores a backup on the first one.
    pub(crate) fn restore(&self, backup: &Path) -> Result<()> {
        self.members.iter().try_for_each(|member| fs::remove_dir_all(member.settings.machine.outside_path(DATA)))?;
        let first = &self.members.first().context("there is no hub")?.settings;
        run(&mut first.command(&["restore", "--backup", &backup.display().to_string()])?).map(drop)
    }

    /// Starts the restored hub, and adds the others again.
    pub(crate) async fn start_restored(&mut self) -> Result<()> {
        let others = self.members.split_off(1);
        self.start_stopped().await?;
        for member in others {
            self.join(member.settings).await?;
        }
        Ok(())
    }
}

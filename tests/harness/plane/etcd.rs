//! The etcd for one or more test control planes, each of which uses its own key prefix.

use std::{fs, process::Command};

use anyhow::{Result, ensure};
use tokio::net::TcpStream;

use crate::{Process, START_DEADLINE, Signal, Tools, Workdir, free_port, wait_until};

/// A single-member etcd whose data is deleted when it is dropped.
#[derive(Debug)]
pub(super) struct Etcd {
    pub(super) process: Process,
    dir: Workdir,
    url: String,
}

impl Etcd {
    /// Starts etcd and waits until it accepts connections.
    pub(super) async fn start() -> Result<Self> {
        let dir = Workdir::new("etcd")?;
        let url = format!("http://127.0.0.1:{}", free_port()?);
        let peers = format!("http://127.0.0.1:{}", free_port()?);
        let mut command = Command::new(Tools::locate()?.path("etcd")?);
        command.arg("--data-dir").arg(dir.join("data")).args([
            "--name=tests",
            &format!("--listen-client-urls={url}"),
            &format!("--advertise-client-urls={url}"),
            &format!("--listen-peer-urls={peers}"),
            &format!("--initial-advertise-peer-urls={peers}"),
            &format!("--initial-cluster=tests={peers}"),
            "--unsafe-no-fsync", // The data need not survive the test.
            "--log-level=warn",
        ]);
        let mut process = Process::start("etcd", dir.path(), command)?.into_peer();
        // An open port is enough, because the API server itself waits until etcd has a leader.
        let address = url.trim_start_matches("http://");
        wait_until(START_DEADLINE, "etcd", async || {
            process.ensure_running()?;
            TcpStream::connect(address).await?;
            Ok(Some(()))
        })
        .await?;
        Ok(Self { process, dir, url })
    }

    /// Copies the data while the process is suspended.
    pub(super) fn save(&mut self) -> Result<()> {
        self.process.signal(Signal::Pause)?;
        let copy = Command::new("cp").args(["-a", "data", "saved"]).current_dir(self.dir.path()).status();
        self.process.signal(Signal::Resume)?;
        ensure!(copy?.success(), "failed to copy the data of etcd");
        Ok(())
    }

    /// Starts again with the saved data, whose revisions are used a second time.
    pub(super) fn restore(&mut self) -> Result<()> {
        self.process.kill()?;
        fs::remove_dir_all(self.dir.join("data"))?;
        fs::rename(self.dir.join("saved"), self.dir.join("data"))?;
        self.process.restart()
    }

    /// Returns the client URL.
    pub(super) fn url(&self) -> &str {
        &self.url
    }
}

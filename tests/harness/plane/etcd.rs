//! The etcd for one or more test control planes, each of which uses its own key prefix.

use std::process::Command;

use anyhow::Result;
use tokio::net::TcpStream;

use crate::{Process, START_DEADLINE, Tools, Workdir, free_port, wait_until};

/// A single-member etcd whose data is deleted when it is dropped.
#[derive(Debug)]
pub(super) struct Etcd {
    pub(super) process: Process,
    _dir: Workdir,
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
        Ok(Self { process, _dir: dir, url })
    }

    /// Returns the client URL.
    pub(super) fn url(&self) -> &str {
        &self.url
    }
}

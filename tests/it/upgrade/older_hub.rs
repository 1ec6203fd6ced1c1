//! A hub whose state stays at an earlier version until a test raises it.
//!
//! The state version rises only when every hub supports the next one, so a second hub that never starts blocks it. Until
//! then, the running hub follows the rules of that version for rendering and rollouts.

use std::{net::UdpSocket, path::Path, process, sync::Arc};

use anyhow::{Context as _, Result, anyhow, ensure};
use windlass_formats::time::Millis;
use windlass_hub_core::{Command, STATE_VERSION, command::HubAnnouncement};
use windlass_hub_state::{live::LiveState, replica::Replica};
use windlass_model::ids::Digest;
use windlass_raft::{NoPeers, RaftConfig, RaftNode};
use windlass_store::{Store, StoreOptions};
use windlass_tests::{Binaries, WAIT_DEADLINE, wait_until};
use windlass_transport::clock::system_time;

use crate::fleet::Hub;

/// The hub that supports only an earlier state version. It is a Raft learner, so the other hub commits without it.
pub(crate) struct OlderHub {
    /// Its peer address, at which nothing responds.
    socket: UdpSocket,
}

impl OlderHub {
    pub(crate) fn new() -> Result<Self> {
        Ok(Self { socket: UdpSocket::bind("127.0.0.1:0")? })
    }

    /// Starts a hub of this build, in a hub cluster with the older hub, at state version 6.
    pub(crate) async fn start_peer(&self) -> Result<Hub> {
        self.start_peer_at(6, "").await
    }

    /// Starts such a hub at any state version, with an additional section in its configuration.
    pub(crate) async fn start_peer_at(&self, version: u32, section: &str) -> Result<Hub> {
        let address = self.socket.local_addr()?.to_string();
        let hub = Hub::start_with(|config, data| {
            std::fs::write(config, std::fs::read_to_string(config)? + section)?;
            let mut init = process::Command::new(Binaries::locate()?.path("windlass-hub")?);
            let output = init.args(["init", "--config"]).arg(config).output()?;
            ensure!(output.status.success(), "windlass-hub init: {}", String::from_utf8_lossy(&output.stderr));
            // The caller's runtime cannot be blocked on.
            let admit = || tokio::runtime::Runtime::new()?.block_on(admit(data, address, version));
            std::thread::scope(|scope| scope.spawn(admit).join()).map_err(|_| anyhow!("the admission has panicked"))?
        });
        let hub = hub.await?;
        until_version(&hub, version).await?;
        Ok(hub)
    }

    /// Removes the older hub, and waits until `hub` has raised the state version.
    pub(crate) async fn remove(self, hub: &Hub) -> Result<()> {
        let (code, output) = hub.windlass(&["hub", "remove", "2", "--yes"]).await?;
        ensure!(code == 0, "{output}");
        until_version(hub, STATE_VERSION).await
    }
}

/// Adds the older hub to the log in a data directory.
async fn admit(data: &Path, address: String, state_version: u32) -> Result<()> {
    let (store, live) = (Store::open(&data.join("store"), &StoreOptions::default())?, Arc::new(LiveState::default()));
    let config = RaftConfig::new(data.join("snapshots"));
    let raft = RaftNode::start(config, store, Arc::clone(&live) as _, Arc::new(NoPeers)).await?;
    let replica = Replica::new(live, raft.clone());
    wait_until(WAIT_DEADLINE, "the election", async || Ok(replica.is_leader().then_some(()))).await?;
    let (name, software) = ("older".to_owned(), "0.0.0".to_owned());
    let hub = HubAnnouncement { name, address, agents: Vec::new(), software, state_version };
    let (hash, expires_at) = (Digest::of(b"token"), system_time().plus(Millis::from_secs(3_600)));
    let admission = Command::AdmitHub { hash, key: Digest::of(b"key"), store: [2; 16], hub };
    for command in [Command::AddHubToken { hash, expires_at }, admission] {
        replica.propose("hub", "test", Vec::new(), command).await?;
    }
    raft.shutdown().await;
    Ok(())
}

/// Waits until the hub cluster is at a state version.
pub(super) async fn until_version(hub: &Hub, version: u32) -> Result<()> {
    wait_until(WAIT_DEADLINE, format!("state version {version}"), async || {
        let (_, output) = hub.windlass(&["hub", "status", "-o", "json"]).await?;
        let status = serde_json::from_str(&output).context("the status is not JSON")?;
        crate::fleet::same(&status, "/status/stateVersion", version).map(Some)
    })
    .await
}

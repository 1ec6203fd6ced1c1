//! Raft members in one process, on real stores, with a network in memory.
//!
//! Each member lives in a folder of its own, `1`, `2`, `3`, below one data directory.

#[allow(dead_code, reason = "the hub's own tests use the rest of it")]
#[path = "../../../hub/raft/src/memory_network.rs"]
mod memory_network;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use anyhow::{Context as _, Result};
use windlass_raft::{
    LinkError, NodeId, Peer, PeerFuture, PeerLink, PeerNetwork, RaftConfig, RaftNode, Role, SnapshotStream, Status,
};
use windlass_store::{Identity, Store, StoreId, StoreOptions};

use self::memory_network::MemoryNetwork;
use super::Tally;

/// One member: its node, its state, its store.
#[derive(Debug, Clone)]
pub struct Member {
    /// The Raft node.
    pub node: RaftNode,
    /// What it has applied.
    pub replicated: Arc<Tally>,
    /// Where it lives.
    pub store: Store,
}

/// Members that can reach each other.
#[derive(Debug, Clone)]
pub struct Group {
    data: PathBuf,
    network: Arc<MemoryNetwork>,
    members: Arc<Mutex<BTreeMap<NodeId, Member>>>,
}

impl Group {
    /// A group without members, of the folders in `data`.
    #[must_use]
    pub fn new(data: &Path) -> Self {
        Self { data: data.to_path_buf(), network: Arc::default(), members: Arc::default() }
    }

    /// The settings of a member: quick elections, and compaction so early that a test sees it.
    #[must_use]
    pub fn config(folder: &Path) -> RaftConfig {
        RaftConfig {
            heartbeat: Duration::from_millis(50),
            election_min: Duration::from_millis(250),
            election_max: Duration::from_millis(500),
            compact_entries: 1_000_000,
            compact_bytes: 512 << 10,
            ..RaftConfig::new(folder.join("snapshots"))
        }
    }

    /// Makes the store of a member.
    ///
    /// # Errors
    /// What the store says.
    pub fn create(&self, id: NodeId) -> Result<()> {
        let store = StoreId::from_bytes((u128::from(id) + 100).to_be_bytes());
        let identity = Identity { cluster: StoreId::from_bytes([7; 16]), node: id, store };
        Store::create(&self.folder(id).join("store"), identity, &StoreOptions::default())?.close();
        Ok(())
    }

    /// Starts a member on its store.
    ///
    /// # Errors
    /// Why the store or the node refuses.
    pub async fn start(&self, id: NodeId) -> Result<Member> {
        let folder = self.folder(id);
        let path = folder.join("store");
        let open = move || Store::open(&path, &StoreOptions::default());
        let store = tokio::task::spawn_blocking(open).await.context("open a store")??;
        let replicated = Arc::new(Tally::default());
        let (config, network) = (Self::config(&folder), self.network.of(id));
        let node = RaftNode::start(config, store.clone(), Arc::clone(&replicated) as _, network).await?;
        let member = Member { node, replicated, store };
        self.network.join(&member.node);
        self.members().insert(id, member.clone());
        Ok(member)
    }

    /// Stops a member in order.
    pub async fn stop(&self, id: NodeId) {
        self.network.leave(id);
        let member = self.members().remove(&id);
        if let Some(member) = member {
            member.node.shutdown().await;
        }
    }

    /// Founds the group of the members `ids`.
    ///
    /// # Errors
    /// When there is a group already.
    pub async fn bootstrap(&self, ids: &[NodeId]) -> Result<()> {
        let peer = |id: &NodeId| (*id, Peer { name: format!("hub-{id}"), address: format!("hub-{id}:7444") });
        let first = ids.first().and_then(|id| self.member(*id)).context("no member runs")?;
        Ok(first.node.bootstrap(ids.iter().map(peer).collect()).await?)
    }

    /// A running member.
    #[must_use]
    pub fn member(&self, id: NodeId) -> Option<Member> {
        self.members().get(&id).cloned()
    }

    /// The members that run.
    #[must_use]
    pub fn running(&self) -> Vec<Member> {
        self.members().values().cloned().collect()
    }

    /// The member that takes itself for the leader, if there is one.
    #[must_use]
    pub fn leader(&self) -> Option<Member> {
        self.running().into_iter().find(|member| member.node.status().borrow().role == Role::Leader)
    }

    /// Waits for a leader that a quorum confirms.
    ///
    /// # Errors
    /// When there is none in time.
    pub async fn elected(&self, deadline: Duration) -> Result<Member> {
        let end = tokio::time::Instant::now() + deadline;
        loop {
            if let Some(leader) = self.leader()
                && leader.node.read_index().await.is_ok()
            {
                return Ok(leader);
            }
            let seen =
                || self.running().iter().map(|member| member.node.status().borrow().clone()).collect::<Vec<Status>>();
            anyhow::ensure!(tokio::time::Instant::now() < end, "no leader in time: {:?}", seen());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Cuts the ways from and to the members `ids`, and opens all others.
    pub fn isolate(&self, ids: &[NodeId]) {
        self.network.heal();
        ids.iter().for_each(|id| self.network.isolate(*id));
    }

    /// How many snapshots were streamed.
    #[must_use]
    pub fn streams(&self) -> usize {
        self.network.streams().len()
    }

    fn folder(&self, id: NodeId) -> PathBuf {
        self.data.join(id.to_string())
    }

    fn members(&self) -> MutexGuard<'_, BTreeMap<NodeId, Member>> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

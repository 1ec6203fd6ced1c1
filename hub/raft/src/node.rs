//! [`RaftNode`], one member of the Raft cluster: startup, proposals, linearizable reads and shutdown.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock},
    time::Duration,
};

use openraft::error::{InitializeError, RaftError};
use tokio::{sync::watch, task::JoinHandle, time::Instant};
use tokio_util::sync::CancellationToken;
use windlass_store::{Identity, Store};

use super::{
    candidacy::postpone_elections,
    compaction::Compaction,
    config::RaftConfig,
    leadership::Leadership,
    log::{LogError, LogStore},
    majority::{Majority, MajorityTracker},
    network::{Factory, PeerNetwork},
    propose::{ProposeError, Proposer, stop_reason},
    read::{ReadConfirmer, ReadError},
    replicated::Replicated,
    runtime::with_leadership,
    serve::SnapshotGate,
    snapshot::{SnapshotError, SnapshotFolder},
    state_machine::{InstallError, StateMachine},
    status::Status,
    types::{NodeId, Peer, Raft},
};

/// An error from starting a Raft node. A failed start changes nothing on disk, except that damaged files may be
/// renamed.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("invalid Raft settings: {0}")]
    Config(String),
    /// The Raft log is unreadable or inconsistent.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The snapshots cannot be read.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The state could not be restored from the newest snapshot.
    #[error(transparent)]
    Restore(#[from] InstallError),
    #[error("failed to start Raft: {0}")]
    Raft(String),
}

/// An error from bootstrapping a new Raft cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BootstrapError {
    /// The node already has a log or a vote.
    #[error("cannot bootstrap a new hub cluster: this hub already has Raft data")]
    HasData,
    /// This node is not in the list of initial members.
    #[error("cannot bootstrap a new hub cluster: this hub (node {0}) is not one of the initial members")]
    NotAMember(NodeId),
    #[error("this hub stopped ({0})")]
    Stopped(String),
}

/// A running member of the Raft cluster. Cheap to clone. It stops on [`RaftNode::shutdown`] or when the last clone is
/// dropped.
#[derive(Clone)]
pub struct RaftNode {
    inner: Arc<Inner>,
}

struct Inner {
    identity: Identity,
    config: RaftConfig,
    raft: Raft,
    store: Store,
    folder: Arc<SnapshotFolder>,
    proposer: Proposer,
    reads: ReadConfirmer,
    status: watch::Receiver<Status>,
    leadership: watch::Receiver<Leadership>,
    majority: Arc<Mutex<MajorityTracker>>,
    receiving: tokio::sync::Mutex<()>,
    gate: RwLock<Option<Arc<dyn SnapshotGate>>>,
    stop: CancellationToken,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

impl RaftNode {
    /// Verifies the log and snapshots, rebuilds `replicated` from the newest snapshot and the committed entries after
    /// it, and starts the node. The node and cluster IDs come from `store`.
    ///
    /// # Errors
    /// Returns [`StartError`] if the log and snapshots do not form a complete history. Such a node must not vote.
    pub async fn start(
        config: RaftConfig,
        store: Store,
        replicated: Arc<dyn Replicated>,
        network: Arc<dyn PeerNetwork>,
    ) -> Result<Self, StartError> {
        let settings = config.to_openraft().map_err(StartError::Config)?;
        let identity = store.identity();
        let (log_of, snapshots, machine) = (store.clone(), config.snapshots.clone(), Arc::clone(&replicated));
        let load = move || -> Result<_, StartError> {
            let log = LogStore::load(log_of)?;
            let folder = Arc::new(SnapshotFolder::open(&snapshots)?);
            // Check before restoring, so that a node with a gap in its log never exposes its state.
            let snapshot = folder.newest().and_then(|(meta, _)| meta.last_log_id);
            log.check_against(snapshot.as_ref())?;
            log.reconcile(snapshot.as_ref())?;
            let state = StateMachine::restore(identity.node, machine, Arc::clone(&folder))?;
            Ok((log, folder, state))
        };
        let (log, folder, mut state) =
            tokio::task::spawn_blocking(load).await.map_err(|error| StartError::Raft(error.to_string()))??;
        state.snapshot_runtime.clone_from(&config.snapshot_runtime);
        let applied = state.applied();
        let snapshot = applied.borrow().map(|id| id.index);
        tracing::info!(node = identity.node, snapshot, "state restored");
        let factory = Factory {
            network,
            cluster: *identity.cluster.as_bytes(),
            node: identity.node,
            heartbeat: config.heartbeat,
        };
        let leadership = watch::Sender::new(Leadership::default());
        let starting = Raft::new(identity.node, Arc::new(settings), factory.clone(), log.clone(), state);
        let raft = with_leadership(leadership.subscribe(), Box::pin(starting))
            .await
            .map_err(|error| StartError::Raft(error.to_string()))?;
        let (bytes_max, changes_max) = (config.compact_bytes, config.compact_changes);
        let compaction =
            Compaction { raft: raft.clone(), log, folder: Arc::clone(&folder), replicated, bytes_max, changes_max };
        Ok(Self::spawn(config, store, raft, compaction, folder, ReadConfirmer::new(factory, applied), leadership))
    }

    fn spawn(
        config: RaftConfig,
        store: Store,
        raft: Raft,
        compaction: Compaction,
        folder: Arc<SnapshotFolder>,
        reads: ReadConfirmer,
        publish_leadership: watch::Sender<Leadership>,
    ) -> Self {
        let stop = CancellationToken::new();
        let (proposer, writing) = Proposer::start(
            raft.clone(),
            config.in_flight_max,
            config.in_flight_bytes_max,
            config.command_bytes_max,
            stop.clone(),
        );
        let (publish, status) = watch::channel(Status::of(&raft.metrics().borrow()));
        publish_leadership.send_replace(status.borrow().leadership());
        let leadership = publish_leadership.subscribe();
        let mut majority = MajorityTracker::new(Instant::now());
        majority.observe(Instant::now(), &status.borrow());
        let majority = Arc::new(Mutex::new(majority));
        let postponing =
            postpone_elections(raft.clone(), Arc::clone(&reads.factory.network), leadership.clone(), config.heartbeat);
        let postponing = stop.clone().run_until_cancelled_owned(postponing);
        let tasks = vec![
            tokio::spawn(async move { postponing.await.unwrap_or_default() }),
            tokio::spawn(writing),
            tokio::spawn(compaction.run(stop.clone())),
            tokio::spawn(publish_status(raft.clone(), publish, publish_leadership, Arc::clone(&majority))),
        ];
        let inner = Inner {
            identity: store.identity(),
            config,
            raft,
            store,
            folder,
            proposer,
            reads,
            status,
            leadership,
            majority,
            receiving: tokio::sync::Mutex::default(),
            gate: RwLock::default(),
            stop,
            tasks: Mutex::new(tasks),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Initializes a new Raft cluster. Each node in `members` may call this once, with the same members, before any of
    /// them has data. A single member becomes leader immediately.
    pub async fn bootstrap(&self, members: BTreeMap<NodeId, Peer>) -> Result<(), BootstrapError> {
        self.inner.raft.initialize(members).await.map_err(|error| match error {
            RaftError::APIError(InitializeError::NotAllowed(_)) => BootstrapError::HasData,
            RaftError::APIError(InitializeError::NotInMembers(_)) => {
                BootstrapError::NotAMember(self.inner.identity.node)
            }
            RaftError::Fatal(fatal) => BootstrapError::Stopped(stop_reason(&fatal)),
        })
    }

    /// Proposes a command and returns its encoded result once the command is durable on a quorum and applied on this
    /// node.
    pub async fn propose(&self, command: Vec<u8>) -> Result<Vec<u8>, ProposeError> {
        let answer = self.inner.proposer.queue(command)?;
        tokio::select! {
            answer = answer => answer.unwrap_or_else(|_| Err(ProposeError::Stopped { reason: "the hub is shutting down".into() })),
            () = self.proposal_timeout(Instant::now(), self.inner.config.request_timeout) => Err(ProposeError::Timeout),
        }
    }

    /// Waits until this node has applied every write that was acknowledged before the call, and returns that log index.
    /// This makes the next read linearizable. Works only on the leader.
    pub async fn read_index(&self) -> Result<u64, ReadError> {
        let reads = &self.inner.reads;
        let applied = async {
            let index = reads.commit_index(&self.inner.raft).await?;
            reads.until_applied(|id| id.index >= index).await.map(|_| index)
        };
        tokio::time::timeout(self.inner.config.request_timeout, applied).await.unwrap_or(Err(ReadError::Timeout))
    }

    /// Returns the index that another node must pass to [`Self::wait_applied`] before a linearizable read. Works only on the
    /// leader, which may not have applied that index yet.
    pub async fn commit_index(&self) -> Result<u64, ReadError> {
        let confirmed = self.inner.reads.commit_index(&self.inner.raft);
        tokio::time::timeout(self.inner.config.request_timeout, confirmed).await.unwrap_or(Err(ReadError::Timeout))
    }

    /// Waits until this node has applied the log up to `index`. Returns `false` if that takes longer than `limit`.
    pub async fn wait_applied(&self, index: u64, limit: Duration) -> bool {
        let applied = self.inner.reads.until_applied(|id| id.index >= index);
        tokio::time::timeout(limit, applied).await.is_ok_and(|outcome| outcome.is_ok())
    }

    /// Pauses new proposals until the returned guard is dropped. Proposals that were already passed to openraft
    /// continue.
    pub(super) async fn pause_proposals(&self) -> tokio::sync::OwnedRwLockWriteGuard<()> {
        self.inner.proposer.pause().await
    }

    /// Returns a receiver for this node's current Raft status and its changes.
    #[must_use]
    pub fn status(&self) -> watch::Receiver<Status> {
        self.inner.status.clone()
    }

    /// Returns a receiver that is notified only when the leadership changes. [`Self::status`] shows the change first.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.clone()
    }

    /// Returns whether a majority of the voters has recently confirmed this node.
    #[must_use]
    pub fn majority(&self) -> Majority {
        self.majority_tracker().majority(Instant::now())
    }

    pub(super) fn majority_tracker(&self) -> MutexGuard<'_, MajorityTracker> {
        self.inner.majority.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[must_use]
    pub fn identity(&self) -> Identity {
        self.inner.identity
    }

    /// Stops the node and its tasks and closes the store. Pending proposals fail with [`ProposeError::Stopped`].
    pub async fn shutdown(&self) {
        // The gate can refer back to this node, so drop it to break the reference cycle.
        drop(self.inner.gate.write().unwrap_or_else(PoisonError::into_inner).take());
        self.inner.stop.cancel();
        if let Err(error) = self.inner.raft.shutdown().await {
            tracing::error!(error = &error as &dyn std::error::Error, "failed to shut down Raft");
        }
        let tasks = std::mem::take(&mut *self.inner.tasks.lock().unwrap_or_else(PoisonError::into_inner));
        for task in tasks {
            if let Err(error) = task.await {
                tracing::error!(error = &error as &dyn std::error::Error, "a Raft background task failed");
            }
        }
        let (store, folder) = (self.inner.store.clone(), self.folder());
        let close = move || {
            folder.close();
            store.close();
        };
        if tokio::task::spawn_blocking(close).await.is_err() {
            tracing::error!("failed to close the store");
        }
    }

    /// Triggers a snapshot now. The log up to the previous snapshot is purged afterwards.
    pub async fn compact(&self) {
        if let Err(error) = self.inner.raft.trigger().snapshot().await {
            tracing::debug!(%error, "failed to trigger a Raft snapshot");
        }
    }

    /// Waits until a snapshot contains every entry that is applied now. Returns early if the node stops.
    pub async fn save_snapshot(&self) {
        let mut metrics = self.inner.raft.metrics();
        let applied = metrics.borrow_and_update().last_applied;
        loop {
            let saved = metrics.borrow_and_update().snapshot;
            if saved >= applied {
                return;
            }
            // A snapshot that is already being written ignores this request, so it is repeated after that one.
            self.compact().await;
            if metrics.wait_for(|now| now.snapshot != saved).await.is_err() {
                return;
            }
        }
    }

    pub(super) fn raft(&self) -> &Raft {
        &self.inner.raft
    }

    pub(super) fn config(&self) -> &RaftConfig {
        &self.inner.config
    }

    pub(super) fn folder(&self) -> Arc<SnapshotFolder> {
        Arc::clone(&self.inner.folder)
    }

    /// Registers `gate`, which must approve each received snapshot before it is installed. It stays registered until
    /// shutdown.
    pub fn gate_snapshots(&self, gate: Arc<dyn SnapshotGate>) {
        *self.inner.gate.write().unwrap_or_else(PoisonError::into_inner) = Some(gate);
    }

    pub(super) fn gate(&self) -> Option<Arc<dyn SnapshotGate>> {
        self.inner.gate.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn receiving(&self) -> &tokio::sync::Mutex<()> {
        &self.inner.receiving
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.stop.cancel();
        // Dropping the handles does not stop openraft's task. Without a runtime, the task has already stopped.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let raft = self.raft.clone();
            runtime.spawn(async move { drop(raft.shutdown().await) });
        }
    }
}

impl fmt::Debug for RaftNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RaftNode").field("identity", &self.inner.identity).finish_non_exhaustive()
    }
}

async fn publish_status(
    raft: Raft,
    publish: watch::Sender<Status>,
    publish_leadership: watch::Sender<Leadership>,
    majority: Arc<Mutex<MajorityTracker>>,
) {
    let mut metrics = raft.metrics();
    drop(raft);
    // The loop ends when the node stops, after publishing the stopped status.
    while metrics.changed().await.is_ok() {
        let status = Status::of(&metrics.borrow_and_update());
        majority.lock().unwrap_or_else(PoisonError::into_inner).observe(Instant::now(), &status);
        let leadership = status.leadership();
        publish.send_if_modified(|published| {
            let changed = *published != status;
            *published = status;
            changed
        });
        publish_leadership.send_if_modified(|published| std::mem::replace(published, leadership) != *published);
    }
}

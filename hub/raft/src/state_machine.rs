//! Adapts [`Replicated`] to openraft: applies entries in order, and builds and installs snapshots.
//!
//! The applied state exists only in memory. Each snapshot's header stores the last applied entry and the membership, so
//! the state and its log position always match.

use std::{
    panic::AssertUnwindSafe,
    sync::{Arc, Mutex, PoisonError},
};

use openraft::{AnyError, EntryPayload, RaftSnapshotBuilder, Snapshot, storage::RaftStateMachine};
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    sync::watch,
};

use super::{
    replicated::{Replicated, RestoreError, SnapshotSource},
    snapshot::{self, SnapshotError, SnapshotFile, SnapshotFolder},
    types::{
        CommandResults, Commands, Config, Entry, LogId, NodeId, SnapshotMeta, StorageError, StorageIoError,
        StoredMembership,
    },
};

/// The size from which a log entry probably takes milliseconds to apply.
const LARGE_ENTRY_BYTES: usize = 4 << 10;

pub(super) struct StateMachine {
    node: NodeId,
    replicated: Arc<dyn Replicated>,
    folder: Arc<SnapshotFolder>,
    applied: watch::Sender<Option<LogId>>,
    membership: StoredMembership,
    pub(super) snapshot_runtime: Option<Handle>,
}

/// An error from loading a snapshot into the state machine.
#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error("cannot restore the state from snapshot {id}")]
    Restore { id: String, source: RestoreError },
}

/// The error for a panic in [`Replicated::apply`].
#[derive(Debug, thiserror::Error)]
#[error("the Raft state machine panicked on this log entry; this is a bug: stop this hub and report it")]
struct ApplyPanic;

impl StateMachine {
    /// Creates a state machine from the newest complete snapshot in `folder`, if there is one. Blocks on disk IO.
    pub(super) fn restore(
        node: NodeId,
        replicated: Arc<dyn Replicated>,
        folder: Arc<SnapshotFolder>,
    ) -> Result<Self, InstallError> {
        let mut this = Self {
            node,
            replicated,
            folder,
            applied: watch::Sender::new(None),
            membership: StoredMembership::default(),
            snapshot_runtime: None,
        };
        if let Some((meta, file)) = this.folder.newest() {
            load(this.replicated.as_ref(), &meta, &file)?;
            this.set_position(meta);
        }
        Ok(this)
    }

    /// Follows the ID of the last applied log entry. openraft's metrics show it only after a whole series of entries.
    pub(super) fn applied(&self) -> watch::Receiver<Option<LogId>> {
        self.applied.subscribe()
    }

    fn set_position(&mut self, meta: SnapshotMeta) {
        self.applied.send_replace(meta.last_log_id);
        self.membership = meta.last_membership;
    }

    fn apply_commands(&self, at: &LogId, commands: &[Arc<[u8]>]) -> Result<CommandResults, ApplyPanic> {
        // An uncaught panic would leave all proposers waiting. Instead, the node stops with an error that names the
        // entry.
        let apply = || {
            let apply = |command: &Arc<[u8]>| self.replicated.apply(at.index, at.leader_id.term, command);
            CommandResults(commands.iter().map(apply).collect())
        };
        let caught = || std::panic::catch_unwind(AssertUnwindSafe(apply)).map_err(|_| ApplyPanic);
        let bytes: usize = commands.iter().map(|command| command.len()).sum();
        let is_slow = bytes >= LARGE_ENTRY_BYTES || commands.iter().any(|command| self.replicated.is_slow(command));
        if is_slow { run_without_worker(caught) } else { caught() }
    }
}

impl RaftStateMachine<Config> for StateMachine {
    type SnapshotBuilder = FileSnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), StorageError> {
        Ok((*self.applied.borrow(), self.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<CommandResults>, StorageError>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let mut answers = Vec::new();
        for entry in entries {
            let answer = match entry.payload {
                EntryPayload::Blank => CommandResults(Vec::new()),
                EntryPayload::Normal(Commands(commands)) => self
                    .apply_commands(&entry.log_id, &commands)
                    .map_err(|error| StorageIoError::apply(entry.log_id, AnyError::new(&error)))?,
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership);
                    CommandResults(Vec::new())
                }
            };
            self.applied.send_replace(Some(entry.log_id));
            answers.push(answer);
            // Yield regularly so that a long replay does not block the runtime's thread.
            tokio::task::consume_budget().await;
        }
        Ok(answers)
    }

    async fn get_snapshot_builder(&mut self) -> FileSnapshotBuilder {
        let (index, term) = self.applied.borrow().map_or((0, 0), |id| (id.index, id.leader_id.term));
        let meta = SnapshotMeta {
            last_log_id: *self.applied.borrow(),
            last_membership: self.membership.clone(),
            snapshot_id: format!("{term}-{index}-{}", self.node),
        };
        let source = Mutex::new(Some(self.replicated.snapshot()));
        let runtime = self.snapshot_runtime.clone().unwrap_or_else(Handle::current);
        FileSnapshotBuilder { meta, source, folder: Arc::clone(&self.folder), runtime }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<SnapshotFile>, StorageError> {
        // Only openraft's built-in chunked transport calls this, and Windlass does not use that transport.
        let (_, file) = self.folder.resume("").map_err(|error| snapshot_failed(&error))?;
        Ok(Box::new(file))
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, file: Box<SnapshotFile>) -> Result<(), StorageError> {
        let (folder, replicated) = (Arc::clone(&self.folder), Arc::clone(&self.replicated));
        let install = move || -> Result<SnapshotMeta, InstallError> {
            let (meta, file) = folder.install(&file)?;
            load(replicated.as_ref(), &meta, &file)?;
            Ok(meta)
        };
        let installed = blocking(install).await?.map_err(|error| snapshot_failed(&error))?;
        if installed.last_log_id != meta.last_log_id {
            let reason = AnyError::error("the received snapshot does not match the one that the leader announced");
            return Err(StorageIoError::write_snapshot(Some(meta.signature()), reason).into());
        }
        self.set_position(installed);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<Config>>, StorageError> {
        Ok(self.folder.newest().map(|(meta, file)| Snapshot { meta, snapshot: Box::new(file) }))
    }
}

/// Writes one copy of the state to a snapshot file while later entries are being applied.
pub(super) struct FileSnapshotBuilder {
    runtime: Handle,
    meta: SnapshotMeta,
    /// The state to write. The mutex is only there because openraft requires builders to be `Sync`.
    source: Mutex<Option<Box<dyn SnapshotSource>>>,
    folder: Arc<SnapshotFolder>,
}

impl RaftSnapshotBuilder<Config> for FileSnapshotBuilder {
    async fn build_snapshot(&mut self) -> Result<Snapshot<Config>, StorageError> {
        let Some(source) = self.source.get_mut().unwrap_or_else(PoisonError::into_inner).take() else {
            let reason = AnyError::error("internal error: the snapshot builder was used twice");
            return Err(StorageIoError::write_snapshot(Some(self.meta.signature()), reason).into());
        };
        let (folder, meta) = (Arc::clone(&self.folder), self.meta.clone());
        let written = self.runtime.spawn_blocking(move || folder.write(meta, source)).await;
        let file = written.map_err(|error| snapshot_failed(&error))?.map_err(|error| snapshot_failed(&error))?;
        Ok(Snapshot { meta: self.meta.clone(), snapshot: Box::new(file) })
    }
}

pub(super) fn load(replicated: &dyn Replicated, meta: &SnapshotMeta, file: &SnapshotFile) -> Result<(), InstallError> {
    let (_, mut state) = snapshot::open(&file.path)?;
    replicated.restore(&mut state).map_err(|source| InstallError::Restore { id: meta.snapshot_id.clone(), source })
}

/// Runs `work` on this thread, while another thread takes over its duties in the runtime.
///
/// A busy worker runs neither the task that it has just woken, which is usually Raft's core, nor the network if it was
/// the last to poll it. Heartbeats, appends and consistent reads would wait.
fn run_without_worker<T>(work: impl FnOnce() -> T) -> T {
    let has_workers = Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
    if has_workers { tokio::task::block_in_place(work) } else { work() }
}

#[allow(clippy::result_large_err, reason = "openraft defines this error type")]
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, StorageError> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| StorageIoError::write_snapshot(None, AnyError::new(&error)).into())
}

fn snapshot_failed(error: &(impl std::error::Error + 'static)) -> StorageError {
    StorageIoError::write_snapshot(None, AnyError::new(error)).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_a_large_entry_is_applied() {
        let applying = tokio::spawn(async {
            let (sender, receiver) = std::sync::mpsc::channel();
            tokio::spawn(async move { sender.send(()).unwrap() });
            run_without_worker(move || receiver.recv_timeout(windlass_test_support::WAIT_DEADLINE))
        });
        assert_eq!(applying.await.unwrap(), Ok(()));
    }

    #[tokio::test]
    async fn a_runtime_without_workers_applies_the_entry_too() {
        assert_eq!(run_without_worker(|| 7), 7);
    }
}

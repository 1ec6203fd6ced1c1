//! Runs the executor while this process is the active agent.
//!
//! Each period of activity is a term. A term starts from the checkpoint, exactly as a new process does, and nothing of it
//! outlives it except the hub's time.

use std::{sync::Arc, time::Duration};

use anyhow::Context as _;
use tokio::{
    sync::{mpsc, watch},
    time::sleep,
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use windlass_engine::{Environment, settings::Settings, writer::Role};
use windlass_formats::time::Millis;

use crate::{
    checkpoint::{Checkpoint, Position, RestoredState},
    checks,
    clock::SharedTime,
    cluster::ClusterPort,
    config::Config,
    executor::{Command, Executor, ExecutorShared},
    hold::HoldKeeper,
    identity::IdentityStorage,
    journal_recorder,
    writer::SharedWriter,
};

/// The capacity of the executor's command queue. One change of desired state is one command.
const COMMANDS: usize = 16;
/// The delay before pruning. One commit can move a resource between Applications, and their assignments arrive moments
/// apart.
const PRUNE_DELAY: Millis = Millis(5_000);
/// The pause between attempts to discard the checkpoint. The process stays a standby until one succeeds.
const DISCARD_RETRY: Duration = Duration::from_secs(5);
/// The pause between attempts to read the local hold. No term starts until one succeeds.
const HOLD_RETRY: Duration = Duration::from_secs(2);

/// The handles through which the hub connection reaches the executor during one term (a period as the active agent).
#[derive(Clone, Debug)]
pub(crate) struct Term {
    pub(crate) shared: Arc<ExecutorShared>,
    pub(crate) commands: mpsc::Sender<Command>,
    /// The version of the checkpoint's desired state at the start of the term.
    pub(crate) position: Position,
}

impl Term {
    /// Returns a term without an executor, for an uplink that has not had a term yet.
    pub(crate) fn idle(config: &Config) -> Self {
        let shared = Arc::new(ExecutorShared::new(&config.limits));
        Self { shared, commands: mpsc::channel(1).0, position: Position::default() }
    }
}

/// The task that starts the executor when this process becomes the active agent, and stops it when that ends.
#[derive(Debug)]
pub(crate) struct TermRunner {
    pub(crate) config: Config,
    /// The cluster client, whose writes require a write permit.
    pub(crate) port: Arc<dyn ClusterPort>,
    pub(crate) checkpoint: Checkpoint,
    pub(crate) identity: Arc<IdentityStorage>,
    pub(crate) writer: SharedWriter,
    pub(crate) time: SharedTime,
    pub(crate) hold: HoldKeeper,
    /// The current term, or `None` while this process is not the active agent.
    pub(crate) current: watch::Sender<Option<Term>>,
}

impl TermRunner {
    /// Runs the executor whenever this process is the active agent, until the caller drops the future.
    ///
    /// # Errors
    /// Fails if the checkpoint cannot be read or the executor fails.
    pub(crate) async fn run(&self) -> anyhow::Result<!> {
        loop {
            self.writer.until(|writer| writer.must_discard() || writer.role() == Role::Active).await;
            if self.writer.read(|writer, _| writer.must_discard()) {
                self.discard().await;
            } else if let Err(error) = self.hold.load().await {
                let error = format!("{:#}", anyhow::Error::from(error));
                tracing::error!(error, "cannot tell whether updates are on hold at this site; retrying");
                sleep(HOLD_RETRY).await;
            } else {
                let was_failing = self.checkpoint.disk_error().borrow().is_some();
                let restored = self.checkpoint.run(Checkpoint::restore).await;
                if was_failing && restored.is_err() {
                    // The database is closed after a failed write.
                    self.checkpoint.until_writable().await;
                    continue;
                }
                self.serve(restored.context("cannot load the agent's checkpoint (the desired state on its disk)")?)
                    .await?;
            }
        }
    }

    async fn discard(&self) {
        while let Err(error) = self.checkpoint.discard().await {
            tracing::error!(
                error = format!("{:#}", anyhow::Error::from(error)),
                "failed to delete the agent's checkpoint (the desired state on its disk)"
            );
            sleep(DISCARD_RETRY).await;
        }
        tracing::info!(
            "deleted the desired state on the agent's disk because it may be outdated; it will be fetched from \
                 a hub again"
        );
        self.writer.update(|writer, _| writer.handle_discarded());
    }

    /// Runs the executor and the rollout checks until this process is no longer the active agent.
    async fn serve(&self, restored: RestoredState) -> anyhow::Result<()> {
        let position = restored.position;
        tracing::info!(
            assignments = restored.assignments.len(),
            epoch = position.epoch.0,
            generation = position.generation.0,
            "starting from the checkpoint"
        );
        // The last term may have ended between storing a change and reporting it to the writer.
        self.writer.update(|writer, _| writer.handle_stamp(restored.stamp));
        if !restored.is_empty() {
            let newest = restored.newest_position();
            self.writer.update(|writer, _| writer.handle_accepted((newest.epoch, newest.generation)));
        }
        let mut shared = ExecutorShared::new(&self.config.limits);
        shared.time = self.time.for_new_term();
        shared.hold = self.hold.current.clone();
        shared.own_namespace.clone_from(&self.config.namespace);
        let shared = Arc::new(shared);
        let (commands, received) = mpsc::channel(COMMANDS);
        let settings = Settings { looks_at_pods: true, prune_delay: PRUNE_DELAY, ..Settings::default() };
        let record_key = Some(self.checkpoint.record_key());
        let (mut executor, changes) = Executor::new(
            Arc::clone(&self.port),
            self.checkpoint.clone(),
            Arc::clone(&self.identity),
            Arc::clone(&shared),
            self.config.limits.clone(),
            Environment { settings, extension: Arc::new(shared.scripts()), record_key, ..Environment::default() },
        );
        executor.restore(restored);
        // The tasks end with this call, also when the caller drops it.
        let stop = CancellationToken::new();
        let mut executor = AbortOnDropHandle::new(tokio::spawn(executor.run(received, changes, stop.clone())));
        let evaluator = self.config.air_gapped.then(|| commands.clone());
        let checks = checks::run(self.config.endpoints.clone(), Arc::clone(&shared), evaluator, stop.clone());
        let _checks = AbortOnDropHandle::new(tokio::spawn(checks));
        let recorder = journal_recorder::run(self.config.air_gapped, Arc::clone(&shared), self.checkpoint.clone());
        let _recorder = AbortOnDropHandle::new(tokio::spawn(recorder));
        self.current.send_replace(Some(Term { shared, commands, position }));
        tokio::select! {
            ended = &mut executor => {
                ended.context("the agent's sync task failed")?;
                anyhow::bail!("the agent's sync task stopped unexpectedly");
            }
            () = self.writer.until(|writer| writer.role() != Role::Active) => {}
        }
        self.current.send_replace(None);
        stop.cancel();
        executor.await.context("the agent's sync task failed")?;
        tracing::info!("this process is no longer the active agent, and has stopped writing to the cluster");
        Ok(())
    }
}

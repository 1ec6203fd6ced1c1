//! Ends the process of `windlass-hub serve` within a fixed time, whatever its tasks are doing.
//!
//! One long computation can keep the main runtime from handling signals and timers, so both have their own threads
//! here. Exiting at the deadline is as safe as a crash: a write is acknowledged only after a majority has synced it.

use std::{
    sync::{Arc, Mutex, PoisonError},
    thread,
    time::Duration,
};

use tokio::{
    runtime::{Builder, Handle},
    signal::unix::{SignalKind, signal},
};
use tokio_util::sync::CancellationToken;

use crate::node::Node;

/// The time after which a stopping hub exits, even if the shutdown has not finished.
const STOP_TIME_MAX: Duration = Duration::from_secs(9);
/// The time that the last log line may take. Writing it blocks if nothing reads the standard error stream.
const LAST_LOG_TIME: Duration = Duration::from_millis(100);

/// Listens for SIGTERM and SIGINT, and enforces [`STOP_TIME_MAX`].
#[derive(Debug)]
pub(crate) struct Stopper {
    requested: CancellationToken,
    failed: CancellationToken,
    extension: Arc<Mutex<Duration>>,
    runtime: Handle,
}

impl Stopper {
    pub(crate) fn start() -> std::io::Result<Self> {
        let runtime =
            Builder::new_multi_thread().worker_threads(1).thread_name("windlass-stop").enable_all().build()?;
        let (mut terminate, mut interrupt) = {
            let _inside = runtime.enter();
            (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?)
        };
        let (requested, failed) = (CancellationToken::new(), CancellationToken::new());
        let extension = Arc::new(Mutex::new(Duration::ZERO));
        let stopper = Self {
            requested: requested.clone(),
            failed: failed.clone(),
            extension: Arc::clone(&extension),
            runtime: runtime.handle().clone(),
        };
        thread::Builder::new().name("windlass-deadline".to_owned()).spawn(move || {
            runtime.block_on(async {
                tokio::select! {
                    _ = terminate.recv() => {}
                    _ = interrupt.recv() => {}
                    () = failed.cancelled() => {}
                }
            });
            requested.cancel();
            thread::sleep(STOP_TIME_MAX - LAST_LOG_TIME);
            let extra = *extension.lock().unwrap_or_else(PoisonError::into_inner);
            thread::sleep(extra);
            let log = || tracing::warn!("the shutdown timed out; exiting now, which loses no acknowledged write");
            drop(thread::Builder::new().spawn(log));
            thread::sleep(LAST_LOG_TIME);
            std::process::exit(i32::from(failed.is_cancelled()))
        })?;
        Ok(stopper)
    }

    /// Returns the token that a signal cancels.
    pub(crate) const fn requested(&self) -> &CancellationToken {
        &self.requested
    }

    /// Runs the hub that `start` returns until a signal arrives or the hub fails. A signal during `start` cancels it.
    pub(crate) async fn run(&self, start: impl Future<Output = anyhow::Result<Node>>) -> anyhow::Result<()> {
        let Some(started) = self.requested().run_until_cancelled(start).await else { return Ok(()) };
        let node = started?;
        let failure = self.requested().run_until_cancelled(node.failed()).await;
        self.stop(node, failure).await
    }

    /// Stops the last hub of this process, and returns `failure` as an error.
    pub(crate) async fn stop(&self, node: Node, failure: Option<String>) -> anyhow::Result<()> {
        if failure.is_some() {
            self.failed.cancel();
        } else {
            tracing::info!("shutting down");
        }
        // Freeing a large state object by object takes seconds, and the process is about to exit.
        std::mem::forget(node.replica.clone());
        self.runtime.spawn(node.stop()).await?;
        failure.map_or(Ok(()), |reason| Err(anyhow::anyhow!(reason)))
    }

    /// Delays the exit by `extra`, for a hub that has work to finish before it may stop.
    pub(crate) fn extend(&self, extra: Duration) {
        *self.extension.lock().unwrap_or_else(PoisonError::into_inner) = extra;
    }
}

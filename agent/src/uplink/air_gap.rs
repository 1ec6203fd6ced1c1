//! The uplink's part in air-gapped operation: it stays offline, and yields to an import.
//!
//! Invariant: the uplink does not run during an import, and reads the identity again afterwards. Neither can therefore
//! overwrite the other's identity record or desired state.

use std::{convert::Infallible, future::pending, sync::Arc};

use tokio::sync::{OwnedRwLockWriteGuard, RwLock, watch};
use windlass_transport::{
    backoff::{Backoff, BackoffLimits},
    endpoint::Dialer,
};

use super::Uplink;
use crate::term::Term;

/// The switch that stops the uplink for the duration of an import.
#[derive(Clone, Debug, Default)]
pub(crate) struct UplinkPause {
    requests: watch::Sender<()>,
    /// Locked for reading while the uplink runs.
    running: Arc<RwLock<()>>,
}

impl UplinkPause {
    /// Stops the uplink until the result is dropped.
    pub(crate) async fn pause(&self) -> OwnedRwLockWriteGuard<()> {
        // The lock is fair, so joining its queue first keeps the uplink from starting again too early.
        let stopped = Arc::clone(&self.running).write_owned();
        tokio::join!(biased; stopped, async { self.requests.send_modify(|()| {}) }).0
    }
}

impl Uplink {
    /// Runs the uplink, except while it is paused, until the caller drops the future.
    ///
    /// # Errors
    /// Fails if the agent has never enrolled and cannot enrol.
    pub(crate) async fn run_unless_paused(
        mut self,
        dialer: &Dialer,
        terms: watch::Receiver<Option<Term>>,
        pause: &UplinkPause,
    ) -> anyhow::Result<Infallible> {
        loop {
            let mut requests = pause.requests.subscribe();
            let _running = pause.running.read().await;
            let work = async {
                if self.config.air_gapped {
                    self.adopt_stored_identity().await;
                    return pending().await;
                }
                Box::pin(self.run(dialer, terms.clone())).await
            };
            tokio::select! {
                ended = work => return ended,
                _ = requests.changed() => {}
            }
        }
    }

    async fn adopt_stored_identity(&mut self) {
        let record = self.identity(&mut Backoff::new(BackoffLimits::default())).await;
        if record.enrolled.is_none() {
            tracing::info!(
                "this air-gapped agent has not enrolled; run `windlass-agent report`, and import the export that \
                 is made for that report"
            );
        }
        self.adopt_identity(&record);
    }
}

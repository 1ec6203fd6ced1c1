//! The uplink's part in air-gapped operation: it stays offline, yields to an import, and publishes the age key.
//!
//! Invariant: the uplink does not run during an import, and reads the identity again afterwards. Neither can therefore
//! overwrite the other's identity record or desired state.

use std::{future::pending, sync::Arc};

use serde_json::Value;
use tokio::{
    sync::{OwnedRwLockWriteGuard, RwLock, watch},
    time::timeout,
};
use windlass_formats::json;
use windlass_model::status::RECIPIENT;
use windlass_protocol::message::FACTS_BYTES_MAX;
use windlass_transport::{backoff::ReconnectBackoff, endpoint::Dialer};

use super::{STORE_DEADLINE, Uplink};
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
    ) -> anyhow::Result<!> {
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

    /// Adds the public age key to the facts for a hub, unless they would then exceed the hub's limit.
    pub(super) async fn add_recipient(&mut self, facts: &mut Value) {
        if self.recipient.is_none() {
            match timeout(STORE_DEADLINE, self.identity_storage.age_key()).await {
                Ok(Ok(key)) => self.recipient = Some(key.recipient().to_string()),
                Ok(Err(error)) => tracing::warn!(%error, "cannot load the agent's age key"),
                Err(_) => tracing::debug!("loading the agent's age key timed out"),
            }
        }
        self.identity_storage.add_kit_keys(facts);
        let Some(recipient) = &self.recipient else { return };
        json::set(facts, &[RECIPIENT], recipient.as_str().into());
        if facts.to_string().len() > FACTS_BYTES_MAX {
            json::remove(facts, &[RECIPIENT]);
        }
    }

    async fn adopt_stored_identity(&mut self) {
        let record = self.identity(&mut ReconnectBackoff::default()).await;
        if !self.config.hubs.is_empty() || self.config.token.is_some() {
            tracing::warn!("the hub addresses and the join token are not used, because this agent is air-gapped");
        }
        if record.enrolled.is_none() {
            tracing::info!(
                "this air-gapped agent has not enrolled; run `windlass-agent report`, and import the export that \
                 is made for that report"
            );
        }
        self.adopt_identity(&record);
    }
}

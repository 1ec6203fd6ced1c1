//! Opens the new connections with which an agent confirms that a release has not cut it off from the hubs.
//!
//! The session is no evidence, because most packet filters let established flows pass. Each attempt therefore resolves the
//! hubs' names again, and uses a new socket. A TLS handshake with a trusted hub is enough, so hubs without a leader cause
//! no rollback.

use std::{future::pending, time::Duration};

use anyhow::Context as _;
use futures::future::select_ok;
use tokio::{sync::watch, time::sleep};
use windlass_transport::endpoint::{CloseCode, Dialer, TcpFallback, Tuning};

use super::{LATER_ATTEMPT, Uplink, connect};
use crate::{executor::Command, identity::IdentityRecord, term::Term};

/// The pause between two attempts. All Applications of the cluster share them.
const ATTEMPT_PAUSE: Duration = Duration::from_secs(2);

/// The addresses and the identity with which the agent's next session would connect.
#[derive(Clone, Debug)]
pub(super) struct HubAccess {
    hubs: Vec<String>,
    record: IdentityRecord,
}

impl Uplink {
    /// Passes a changed certificate, trust bundle or list of hubs on to the metrics and to [`run`].
    pub(super) fn publish_identity(&self, record: &IdentityRecord) {
        self.metrics.observe_certificate(record);
        self.access.send_replace(Some(HubAccess { hubs: self.hubs(record), record: record.clone() }));
    }
}

/// Opens connections whenever the executor of `term` needs one, until the caller drops the future.
pub(super) async fn run(term: Option<Term>, access: watch::Receiver<Option<HubAccess>>) -> ! {
    let Some(term) = term else { pending::<!>().await };
    let mut is_needed = term.shared.awaits_connection.subscribe();
    while is_needed.wait_for(|is_needed| *is_needed).await.is_ok() {
        let opened_at = term.shared.time.clock().now();
        let current = access.borrow().clone();
        match reach_any_hub(current).await {
            // Sending fails only if the term has ended.
            Ok(()) => drop(term.commands.send(Command::HubReached { opened_at }).await),
            Err(error) => tracing::warn!(
                error = format!("{error:#}"),
                "cannot open a new connection to a hub after a change; the change is undone if this lasts"
            ),
        }
        sleep(ATTEMPT_PAUSE).await;
    }
    pending().await
}

/// Tries all hubs at once, so that a dead one does not use up the timeout.
async fn reach_any_hub(access: Option<HubAccess>) -> anyhow::Result<()> {
    let HubAccess { hubs, record } = access.filter(|it| !it.hubs.is_empty()).context("no hub address is known")?;
    let dialer = Dialer::bind(Tuning::default())?.with_tcp_fallback(TcpFallback::default());
    let attempts = hubs.iter().map(|hub| Box::pin(connect(&dialer, hub, &record, LATER_ATTEMPT)));
    let result = select_ok(attempts).await;
    dialer.close(CloseCode::DONE, "done");
    result.map(drop)
}

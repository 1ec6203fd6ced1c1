//! Suspends the credentials when the agents show that this hub's data directory was reverted, as a restore does.

use std::sync::Arc;

use tokio::{sync::Mutex, time::Instant};
use windlass_decide::hubs::recovery::RevertEvidence;
use windlass_hub_api::accounts::suspend_credentials;
use windlass_hub_state::{
    replica::{Replica, millis},
    sealing::Sealer,
};

/// The evidence that this hub process has collected since its start.
#[derive(Debug)]
pub(super) struct RevertWatch {
    sealer: Arc<Sealer>,
    started: Instant,
    evidence: Mutex<RevertEvidence>,
}

impl RevertWatch {
    pub(super) fn new(sealer: Arc<Sealer>) -> Self {
        Self { sealer, started: Instant::now(), evidence: Mutex::default() }
    }

    /// Records that the agent of a Cluster has an unknown history of the current epoch.
    pub(super) async fn note(&self, replica: &Replica, cluster: &str) -> anyhow::Result<()> {
        let mut evidence = self.evidence.lock().await;
        let state = replica.state();
        if !evidence.add(&state, cluster, millis(self.started.elapsed())) {
            return Ok(());
        }
        for command in suspend_credentials(&state, &self.sealer, replica.time_of_day(), false)? {
            replica.propose("hub", "revert", Vec::new(), command).await?;
        }
        evidence.finish();
        tracing::warn!("the data directory was reverted, so credentials are suspended: run `windlass recovery review`");
        Ok(())
    }
}

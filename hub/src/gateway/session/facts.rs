//! Queues the facts that an agent reports about its cluster.

use anyhow::Context as _;
use serde_json::Value;
use windlass_formats::json::{self, Json};
use windlass_model::cluster_apis::{KnownApis, REPORT_FACT};
use windlass_protocol::message::{FACTS_BYTES_MAX, facts_fit};

use super::Session;

impl Session {
    pub(super) async fn record_facts(&mut self, mut facts: Value) -> anyhow::Result<()> {
        let report = json::remove(&mut facts, &[REPORT_FACT]).and_then(|report| serde_json::from_value(report).ok());
        if !facts_fit(&facts) {
            tracing::warn!(
                cluster = self.cluster,
                limit = FACTS_BYTES_MAX,
                "ignored the cluster information that the agent reported, because it exceeds the size limit"
            );
            return Ok(());
        }
        let (state, bundles) = (self.gateway.replica.state(), &self.gateway.bundles);
        let facts = bundles.complete_facts(&state, &self.cluster, (facts, report), self.queued_apis).await;
        let facts = facts.context("the list of the cluster's APIs could not be stored")?;
        self.queued_apis = KnownApis::blob_in(&facts);
        self.gateway.outbox.facts(&self.cluster, Json(facts));
        Ok(())
    }
}

//! Adds the cluster's APIs to the facts that a session sends.

use std::sync::Arc;

use serde_json::{Value, json};
use tokio::time::Instant;
use windlass_formats::json;
use windlass_model::cluster_apis::REPORT_FACT;

use super::{FACTS_REPEAT, Session};
use crate::cluster::Discovery;

/// The state of a session's API reports.
#[derive(Default)]
pub(super) struct SentApis {
    /// The discovery result that was last sent, and the time at which it was sent.
    last: Option<(Arc<Discovery>, Instant)>,
    is_large: bool,
}

impl Session<'_> {
    fn discovery(&self) -> Option<Arc<Discovery>> {
        self.uplink.port.reported_apis().borrow().clone()
    }

    /// Returns whether the hub may lack the newest API report.
    pub(super) fn are_apis_due(&self) -> bool {
        let Some(discovery) = self.discovery() else { return false };
        !self
            .sent_apis
            .last
            .as_ref()
            .is_some_and(|(sent, at)| Arc::ptr_eq(sent, &discovery) && at.elapsed() < FACTS_REPEAT)
    }

    /// Adds the API report. A large one is added only when it is due, because other facts can change every few seconds.
    pub(super) fn add_api_report(&mut self, facts: &mut Value) {
        let is_wanted = self.are_apis_due() || !self.sent_apis.is_large;
        let Some(discovery) = self.discovery().filter(|_| is_wanted) else { return };
        let report = discovery.report();
        self.sent_apis = SentApis { last: Some((discovery, Instant::now())), is_large: !report.fits_in_facts() };
        json::set(facts, &[REPORT_FACT], json!(report.within_limit()));
    }
}

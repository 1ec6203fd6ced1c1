//! Adds the cluster's APIs to the facts that a session sends.

use std::sync::Arc;

use serde_json::{Value, json};
use tokio::time::Instant;
use windlass_formats::json;
use windlass_model::{cluster_apis::REPORT_FACT, status::API_VERSIONS_FACT};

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

    /// Returns whether the hub supports API reports, and may lack the newest one.
    pub(super) fn are_apis_due(&self) -> bool {
        let (Some(SentApis { last: sent, .. }), Some(discovery)) = (&self.sent_apis, self.discovery()) else {
            return false;
        };
        !sent.as_ref().is_some_and(|(sent, at)| Arc::ptr_eq(sent, &discovery) && at.elapsed() < FACTS_REPEAT)
    }

    /// Adds the API report. A large one is added only when it is due, because other facts can change every few seconds.
    pub(super) fn add_api_report(&mut self, facts: &mut Value) {
        let is_wanted = self.are_apis_due() || self.sent_apis.as_ref().is_some_and(|sent| !sent.is_large);
        let Some(discovery) = self.discovery().filter(|_| is_wanted) else { return };
        let report = discovery.report();
        self.sent_apis = Some(SentApis { last: Some((discovery, Instant::now())), is_large: !report.fits_in_facts() });
        json::set(facts, &[REPORT_FACT], json!(report.within_limit()));
    }

    /// Adds the list for a hub that does not support API reports. That hub would prune after an incomplete list, so it
    /// gets the previous one again.
    pub(super) fn add_apis_for_older_hub(&mut self, facts: &mut Value) {
        let Some(discovery) = self.discovery().filter(|_| self.sent_apis.is_none()) else { return };
        let (report, listed) = (discovery.report(), &mut self.uplink.apis_for_older_hub);
        if listed.is_none() || (report.is_complete() && report.fits_in_facts()) {
            *listed = Some(report.for_older_hub());
        }
        json::set(facts, &[API_VERSIONS_FACT], json!(listed));
    }
}

//! Evaluates a rollout's checks at an air-gapped site, with the limits and the failure threshold of the hub.

use std::collections::BTreeMap;

use windlass_protocol::checks::{CheckLimits, CheckResult};

/// The results of the checks since the release last became healthy.
#[derive(Debug, Default)]
pub(crate) struct SiteChecks {
    /// The number of consecutive results outside the limits, for each check that has had a conclusive result.
    outside: BTreeMap<String, usize>,
    /// The description of the first check that failed.
    failure: Option<String>,
}

impl SiteChecks {
    /// Records a result. One that is no evidence either way changes nothing.
    pub(crate) fn record(&mut self, check: &str, limits: &CheckLimits, result: &CheckResult) {
        let passes = result.passes(limits.min.as_deref(), limits.max.as_deref(), limits.passes_without_data);
        let Some(passes) = passes else { return };
        let outside = self.outside.entry(check.to_owned()).or_default();
        *outside = if passes { 0 } else { outside.saturating_add(1) };
        if *outside >= result.failures_max() && self.failure.is_none() {
            self.failure = Some(format!("check {check} failed: {result}"));
        }
    }

    /// Returns whether the last conclusive result of each of these checks was within its limits.
    pub(crate) fn pass(&self, checks: &BTreeMap<String, CheckLimits>) -> bool {
        checks.keys().all(|check| self.outside.get(check) == Some(&0))
    }

    pub(crate) fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }
}

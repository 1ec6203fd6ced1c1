//! Limits the work of each self-service namespace's triggers, so that they cannot delay other messages.

use std::collections::BTreeMap;

use windlass_formats::{fair::FairShare, time::Millis};
use windlass_notify::TenantTurn;

/// The steps that all namespaces may use without a pause. They take about a tenth of a second.
const BURST_STEPS: usize = 1_000_000;
/// The steps that all namespaces may use per second.
const STEPS_PER_SECOND: usize = 1_000_000;
/// The steps of one evaluation that are not charged. They cost about as much as reading the object.
const FREE_STEPS: usize = 5_000;
/// The time for which a namespace is reported as throttled. Each change of the warning causes another evaluation.
const WARNING_TIME: Millis = Millis::from_secs(600);

/// The recent work of each namespace.
#[derive(Debug)]
pub(super) struct TriggerShares {
    steps: FairShare,
    /// The time at which each namespace was last postponed.
    throttled: BTreeMap<String, Millis>,
    now: Millis,
}

impl TriggerShares {
    pub(super) const fn new() -> Self {
        Self { steps: FairShare::new(BURST_STEPS), throttled: BTreeMap::new(), now: Millis(0) }
    }

    pub(super) fn advance(&mut self, now: Millis) {
        let elapsed = usize::try_from(now.since(self.now).0).unwrap_or(usize::MAX);
        self.steps.drain(elapsed.saturating_mul(STEPS_PER_SECOND / 1_000));
        self.throttled.retain(|_, at| now.since(*at) < WARNING_TIME);
        self.now = now;
    }

    /// Returns whether the namespace's own triggers may be evaluated now.
    pub(super) fn turn(&mut self, namespace: &str) -> TenantTurn {
        if self.steps.admits(namespace) {
            return TenantTurn::Now;
        }
        if self.throttled.insert(namespace.to_owned(), self.now).is_none() {
            tracing::warn!(namespace, "the notification triggers of a namespace exceed its share, and are postponed");
        }
        TenantTurn::Later
    }

    pub(super) fn charge(&mut self, namespace: &str, steps: usize) {
        self.steps.take(namespace, steps.saturating_sub(FREE_STEPS));
    }

    pub(super) fn is_throttled(&self, namespace: &str) -> bool {
        self.throttled.contains_key(namespace)
    }
}

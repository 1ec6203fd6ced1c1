//! Counts the evaluations and delivery attempts of this hub process, for its metrics.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

/// The maximum number of different label sets in each count. Tenants choose the names of triggers and services.
const SERIES_MAX: usize = 1_000;
/// The name under which further triggers and services are counted.
const OTHER: &str = "other";

/// The cumulative counts since this process started. Only the leader's counts increase.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NotificationCounts {
    /// Delivery attempts, by trigger, service name and whether they succeeded.
    pub(crate) deliveries: BTreeMap<(String, String, bool), u64>,
    /// Evaluations, by trigger and whether a condition was true.
    pub(crate) evaluations: BTreeMap<(String, bool), u64>,
    /// Messages that were given up after their last attempt or because they were too old.
    pub(crate) abandoned: u64,
}

/// A shared handle to the [`NotificationCounts`].
#[derive(Clone, Debug, Default)]
pub(crate) struct NotificationCounters(Arc<Mutex<NotificationCounts>>);

impl NotificationCounters {
    pub(crate) fn snapshot(&self) -> NotificationCounts {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn count_delivery(&self, trigger: &str, service: &str, succeeded: bool) {
        let counts = &mut self.0.lock().unwrap_or_else(PoisonError::into_inner).deliveries;
        increment(counts, (trigger.into(), service.into(), succeeded), || (OTHER.into(), OTHER.into(), succeeded));
    }

    pub(super) fn count_evaluation(&self, trigger: &str, triggered: bool) {
        let counts = &mut self.0.lock().unwrap_or_else(PoisonError::into_inner).evaluations;
        increment(counts, (trigger.into(), triggered), || (OTHER.into(), triggered));
    }

    pub(super) fn count_abandoned(&self, messages: u64) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).abandoned += messages;
    }
}

fn increment<K: Ord>(counts: &mut BTreeMap<K, u64>, key: K, overflow: impl FnOnce() -> K) {
    let key = if counts.len() < SERIES_MAX || counts.contains_key(&key) { key } else { overflow() };
    *counts.entry(key).or_default() += 1;
}

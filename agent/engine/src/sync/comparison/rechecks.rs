//! Schedules the dry runs that show whether the cause of an accepted difference has ended.
//!
//! An autoscaler or a CRD can belong to no Application, so no watch reports its change.

use std::{collections::BTreeMap, sync::Arc};

use windlass_formats::{backoff::Backoff, time::Millis};

use super::findings::Acceptance;
use crate::scope::SharedKey;

/// The intervals between checks. The same commit often changes the autoscaler or the CRD, so the first intervals are short.
const INTERVALS: Backoff<Millis> = Backoff::doubling(Millis::from_secs(2), Millis::from_secs(60));

/// The next check of each resource that has an accepted difference.
#[derive(Debug, Default)]
pub(crate) struct Rechecks(BTreeMap<SharedKey, Recheck>);

#[derive(Debug)]
struct Recheck {
    acceptance: Acceptance,
    due: Millis,
    count: u32,
}

impl Rechecks {
    /// Returns the time of a resource's next check.
    pub(crate) fn due(&mut self, key: &SharedKey, acceptance: Acceptance, now: Millis) -> Millis {
        let first = || Recheck { acceptance, due: now.plus(INTERVALS.delay(0)), count: 0 };
        let recheck = self.0.entry(Arc::clone(key)).or_insert_with(first);
        if recheck.acceptance != acceptance {
            // A user may have set the new replica count after deleting the autoscaler.
            recheck.acceptance = acceptance;
            recheck.due = recheck.due.min(first().due);
        }
        recheck.due
    }

    /// Records that a check has started.
    pub(crate) fn start(&mut self, key: &SharedKey, now: Millis) {
        if let Some(recheck) = self.0.get_mut(key) {
            recheck.count = recheck.count.saturating_add(1);
            recheck.due = now.plus(INTERVALS.delay(recheck.count));
        }
    }

    /// Makes every check due, for a user's refresh.
    pub(crate) fn expire(&mut self) {
        self.0.values_mut().for_each(|recheck| recheck.due = Millis(0));
    }

    pub(crate) fn retain(&mut self, is_accepted: impl Fn(&SharedKey) -> bool) {
        self.0.retain(|key, _| is_accepted(key));
    }
}

//! Counts finished syncs for metrics. The counts are replicated, so that they survive a leader change.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_model::{
    ids::{Digest, NamespacedName, OperationId},
    status::OperationPhase,
};
use windlass_protocol::message::OperationReport;

use super::{AssignmentRecord, Map, State};
use crate::feature::Feature;

/// The number of finished operations by their result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PhaseCounts {
    succeeded: u64,
    failed: u64,
    error: u64,
}

impl PhaseCounts {
    #[must_use]
    pub const fn by_phase(self) -> [(OperationPhase, u64); 3] {
        let Self { succeeded, failed, error } = self;
        [(OperationPhase::Succeeded, succeeded), (OperationPhase::Failed, failed), (OperationPhase::Error, error)]
    }

    const fn add(&mut self, phase: OperationPhase) {
        let count = match phase {
            OperationPhase::Succeeded => &mut self.succeeded,
            OperationPhase::Failed => &mut self.failed,
            OperationPhase::Error => &mut self.error,
            OperationPhase::Running | OperationPhase::Terminating => return,
        };
        *count = count.saturating_add(1);
    }
}

/// The finished operations of one Application.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyncCounts {
    uid: String,
    pub syncs: PhaseCounts,
    pub dry_runs: PhaseCounts,
    /// The last requested operation that was counted. Agents repeat their reports after reconnecting.
    last_requested: Option<OperationId>,
    /// The start time and bundle of the last automated operation that was counted.
    last_automated: Option<(Millis, Digest)>,
}

/// The finished operations of all Applications. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct SyncCounters {
    pub(crate) applications: Map<NamespacedName, SyncCounts>,
    pub(crate) total: PhaseCounts,
}

impl SyncCounters {
    /// Returns the counts of an Application, or `None` if none of its operations has finished.
    #[must_use]
    pub fn of(&self, application: &NamespacedName, uid: &str) -> Option<&SyncCounts> {
        self.applications.get(application).map(|counts| &**counts).filter(|counts| counts.uid == uid)
    }

    /// Returns a faster form of [`Self::of`] that must be called in the order of the Applications' names.
    pub fn in_order<'a>(&'a self) -> impl FnMut(&NamespacedName, &str) -> Option<&'a SyncCounts> {
        let mut cursor = windlass_ledger::Cursor::new(&self.applications);
        move |application, uid| cursor.seek(application).map(|counts| &**counts).filter(|counts| counts.uid == uid)
    }

    /// Returns the syncs of all Applications, including deleted ones, so that the sum never decreases.
    #[must_use]
    pub const fn total(&self) -> PhaseCounts {
        self.total
    }

    fn current(&self, application: &NamespacedName, uid: &str) -> SyncCounts {
        let new = || SyncCounts { uid: uid.to_owned(), ..SyncCounts::default() };
        self.of(application, uid).cloned().unwrap_or_else(new)
    }

    fn add(&mut self, application: &NamespacedName, mut counts: SyncCounts, phase: OperationPhase, is_dry_run: bool) {
        if is_dry_run {
            counts.dry_runs.add(phase);
        } else {
            counts.syncs.add(phase);
            self.total.add(phase);
        }
        self.applications.insert_mut(application.clone(), Arc::new(counts));
    }
}

impl State {
    #[must_use]
    pub const fn sync_counters(&self) -> &SyncCounters {
        &self.sync_counters
    }

    /// Counts a reported operation once, when it has finished. `known` is the assignment before the report.
    pub(crate) fn count_sync(
        &mut self,
        application: &NamespacedName,
        known: &AssignmentRecord,
        report: &OperationReport,
    ) {
        if !report.phase.is_final() || !self.has(Feature::SyncCounts) {
            return;
        }
        let mut counts = self.sync_counters.current(application, &known.uid);
        let automated = (report.started_at, report.bundle);
        let is_new = match report.id {
            Some(id) => counts.last_requested.replace(id).is_none_or(|last| last < id),
            None => counts.last_automated.replace(automated) != Some(automated),
        };
        if is_new {
            let is_dry_run = known.operation.as_ref().is_some_and(|asked| Some(asked.id) == report.id && asked.dry_run);
            self.sync_counters.add(application, counts, report.phase, is_dry_run);
        }
    }

    /// Counts a requested operation that the hub has refused, which ends with the phase Error.
    pub(crate) fn count_refused_sync(&mut self, application: &NamespacedName, uid: &str, is_dry_run: bool) {
        if self.has(Feature::SyncCounts) {
            let counts = self.sync_counters.current(application, uid);
            self.sync_counters.add(application, counts, OperationPhase::Error, is_dry_run);
        }
    }
}

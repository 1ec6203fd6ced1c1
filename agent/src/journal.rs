//! The journal of an air-gapped agent: the statuses, finished syncs and measured durations that its reports state.
//!
//! Invariant: a duration includes only time in which this agent watched the Application in that state, with the same
//! release. Time in which the agent was stopped, or the health was Unknown, neither extends nor interrupts it.
//!
//! This module does no I/O. [`crate::journal_recorder`] feeds the journal with the status reports that a hub would otherwise get.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_model::{
    ids::{NamespacedName, Ordinal},
    status::{HealthStatus, OperationPhase},
};
use windlass_protocol::{
    checks::{CHECK_RESULT_AGE_MAX, CheckLimits, CheckResult},
    message::{AssignmentReceipt, Detail, OperationReport, Receipt},
    site_status::{PAST_SYNCS_MAX, PastSync, SITE_RESULTS_MAX, SiteEvidence, SiteStatus},
};

/// The total size in bytes of the per-resource statuses in one report. Applications beyond it are reported without.
const DETAILS_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The name and UID of an Application.
pub(crate) type ApplicationKey = (NamespacedName, String);

/// The stored record of everything that a report states about Applications.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Journal {
    applications: BTreeMap<NamespacedName, JournalEntry>,
    /// Finished and failing deletions, with the number of the first report that listed each, or zero.
    deletions: BTreeMap<ApplicationKey, (Receipt, u64)>,
    /// The monotonic time up to which the durations are measured.
    #[serde(skip)]
    measured_at: Option<Millis>,
    /// Whether more than durations have changed since the journal was stored.
    #[serde(skip)]
    pub(crate) has_news: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct JournalEntry {
    current: Receipt,
    evidence: SiteEvidence,
    history: Vec<PastSync>,
    /// Whether this process has seen the status, so that time may be attributed to it.
    #[serde(skip)]
    is_watched: bool,
    /// The per-resource status as JSON. It is not stored, because it is large and changes often.
    #[serde(skip)]
    detail: Option<Vec<u8>>,
}

/// The state of a release that time is attributed to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReleaseState {
    Unknown,
    Healthy,
    Unhealthy,
    Degraded,
}

impl ReleaseState {
    fn of(receipt: &Receipt) -> Self {
        let (status, health, new_health) = match receipt {
            Receipt::V1(status) => (status, status.health, status.health),
            Receipt::V2(status, release) => (status, release.health, release.new_health),
            _ => return Self::Unknown,
        };
        let operation = status.operation.as_ref();
        let is_syncing = operation.is_some_and(|it| !it.phase.is_final() && Some(it.bundle) != status.applied);
        match health {
            _ if new_health == HealthStatus::Degraded => Self::Degraded,
            HealthStatus::Unknown => Self::Unknown,
            HealthStatus::Healthy if !is_syncing => Self::Healthy,
            _ => Self::Unhealthy,
        }
    }
}

impl Journal {
    /// Attributes the time since the last call to the current statuses. `now` is monotonic.
    pub(crate) fn advance(&mut self, now: Millis) {
        let elapsed = self.measured_at.map(|before| now.since(before)).unwrap_or_default();
        self.measured_at = self.measured_at.max(Some(now));
        for JournalEntry { current, evidence, .. } in self.applications.values_mut().filter(|it| it.is_watched) {
            let state = ReleaseState::of(current);
            let extend =
                |time: &mut Millis, applies: bool| *time = time.plus(if applies { elapsed } else { Millis(0) });
            extend(&mut evidence.observed_for, true);
            extend(&mut evidence.healthy_for, state == ReleaseState::Healthy);
            extend(&mut evidence.unhealthy_for, matches!(state, ReleaseState::Unhealthy | ReleaseState::Degraded));
            extend(&mut evidence.degraded_for, state == ReleaseState::Degraded);
        }
    }

    /// Records an Application's status. `revision` is that of the bundle of its operation.
    pub(crate) fn record_status(&mut self, receipt: Receipt, detail: Option<Vec<u8>>, revision: &str) {
        let Some(status) = receipt.assignment() else { return };
        let known = self.applications.remove(&status.application);
        let known = known.filter(|known| known.current.assignment().is_some_and(|known| known.uid == status.uid));
        let (mut evidence, mut history, known_detail) = match known {
            Some(JournalEntry { current, evidence, history, detail, .. }) => {
                let is_same = current.assignment().is_some_and(|known| is_same_release(known, status));
                (if is_same { evidence } else { SiteEvidence::default() }, history, detail)
            }
            None => Default::default(),
        };
        evidence.ordinal = status.ordinal;
        interrupt(&mut evidence, &receipt);
        let operation = status.operation.as_ref().filter(|it| it.phase.is_final());
        if operation.is_some_and(|operation| is_new_sync(&history, operation)) {
            history.drain(..history.len().saturating_sub(PAST_SYNCS_MAX - 1));
            history.push(PastSync { report: 0, revision: revision.to_owned(), status: receipt.clone() });
        }
        let (name, detail) = (status.application.clone(), detail.or(known_detail));
        self.applications.insert(name, JournalEntry { current: receipt, evidence, history, is_watched: true, detail });
        self.has_news = true;
    }

    /// Records the result of a check for the release `ordinal`. As at a hub, only a healthy release is checked.
    pub(crate) fn record_check(
        &mut self,
        (application, ordinal): (&NamespacedName, Ordinal),
        (check, limits): (&str, &CheckLimits),
        result: CheckResult,
    ) {
        let Some(entry) = self.applications.get_mut(application) else { return };
        let is_healthy = entry.is_watched && ReleaseState::of(&entry.current) == ReleaseState::Healthy;
        if !is_healthy || entry.evidence.ordinal != ordinal || !result.is_short() {
            return;
        }
        let passes = |result: &CheckResult| {
            result.passes(limits.min.as_deref(), limits.max.as_deref(), limits.passes_without_data)
        };
        let now = entry.evidence.observed_for;
        let known = entry.evidence.checks.entry(check.to_owned()).or_default();
        // The soak starts again with the Job that `rollout verify` requests.
        if matches!((known.results.last(), &result), (Some((_, CheckResult::Job(old))), CheckResult::Job(new)) if old.run != new.run)
        {
            (known.passed_for, known.results) = Default::default();
        }
        let last_pass = known.results.last().filter(|(_, last)| passes(last) == Some(true));
        let gap = last_pass.map(|(at, _)| now.since(*at)).filter(|gap| *gap < CHECK_RESULT_AGE_MAX);
        if passes(&result) == Some(true) {
            known.passed_for = known.passed_for.plus(gap.unwrap_or_default());
        }
        known.results.drain(..known.results.len().saturating_sub(SITE_RESULTS_MAX - 1));
        let failures_max = result.failures_max();
        known.results.push((now, result));
        let outcomes = known.results.iter().rev().filter_map(|(_, result)| passes(result));
        if outcomes.take_while(|passed| !passed).count() >= failures_max && known.passed_for > Millis(0) {
            (known.passed_for, self.has_news) = (Millis(0), true);
        }
    }

    /// Records that a deletion has finished or is failing.
    pub(crate) fn record_deletion(&mut self, key: ApplicationKey, receipt: Receipt) {
        if self.deletions.get(&key).is_none_or(|(known, _)| *known != receipt) {
            self.deletions.insert(key, (receipt, 0));
            self.has_news = true;
        }
    }

    /// Returns the finished deletions that the hub knows, given that it has imported the report with this number.
    pub(crate) fn acknowledged_deletions(&self, report: u64) -> Vec<ApplicationKey> {
        let is_known =
            |receipt: &Receipt, listed: u64| matches!(receipt, Receipt::Ended { .. }) && (1..=report).contains(&listed);
        let known = self.deletions.iter().filter(|(_, (receipt, listed))| is_known(receipt, *listed));
        known.map(|(key, _)| key.clone()).collect()
    }

    /// Drops the Applications that are no longer assigned, and the deletions that have no tombstone.
    pub(crate) fn retain(
        &mut self,
        is_assigned: impl Fn(&ApplicationKey) -> bool,
        has_tombstone: impl Fn(&ApplicationKey) -> bool,
    ) {
        self.applications.retain(|name, entry| {
            entry.current.assignment().is_some_and(|status| is_assigned(&(name.clone(), status.uid.clone())))
        });
        self.deletions.retain(|key, _| has_tombstone(key));
    }

    /// Returns the statuses for the report with this number, and notes that it lists them.
    pub(crate) fn list(&mut self, report: u64) -> Vec<SiteStatus> {
        let syncs = self.applications.values_mut().flat_map(|entry| &mut entry.history).map(|sync| &mut sync.report);
        let deletions = self.deletions.values_mut().map(|(_, listed)| listed);
        syncs.chain(deletions).filter(|listed| **listed == 0).for_each(|listed| *listed = report);
        let deleted = self.deletions.values().map(|(receipt, _)| bare_status(receipt.clone()));
        let current = self.applications.values().map(|entry| SiteStatus {
            current: entry.current.clone(),
            evidence: Some(entry.evidence.clone()),
            history: entry.history.clone(),
        });
        deleted.chain(current).collect()
    }

    /// Returns the per-resource statuses that fit into a report, those of unhealthy Applications first.
    pub(crate) fn details(&self) -> BTreeMap<String, Detail> {
        let mut entries: Vec<_> = self.applications.iter().collect();
        entries.sort_by_key(|(_, entry)| ReleaseState::of(&entry.current) == ReleaseState::Healthy);
        let mut room = DETAILS_BYTES_MAX;
        let fitting = entries.into_iter().filter_map(|(name, entry)| {
            let content = entry.detail.as_ref()?;
            room = room.checked_sub(content.len())?;
            Some((name.to_string(), serde_json::from_slice(content).ok()?))
        });
        fitting.collect()
    }
}

/// Returns a status without measurements or history.
pub(crate) const fn bare_status(current: Receipt) -> SiteStatus {
    SiteStatus { current, evidence: None, history: Vec::new() }
}

fn is_same_release(known: &AssignmentReceipt, new: &AssignmentReceipt) -> bool {
    let release = |status: &AssignmentReceipt| {
        let syncing = status.operation.as_ref().map(|operation| operation.bundle).or(status.applied);
        (status.ordinal, status.applied, syncing)
    };
    release(known) == release(new)
}

/// Resets the durations that a new status ends.
fn interrupt(evidence: &mut SiteEvidence, receipt: &Receipt) {
    let worst = match receipt {
        Receipt::V2(_, release) => Some(release.worst_health),
        other => other.assignment().map(|status| status.worst_health),
    };
    let state = ReleaseState::of(receipt);
    if matches!(state, ReleaseState::Unhealthy | ReleaseState::Degraded) || worst == Some(HealthStatus::Degraded) {
        evidence.healthy_for = Millis(0);
        evidence.checks.clear();
    }
    match state {
        ReleaseState::Healthy => (evidence.unhealthy_for, evidence.degraded_for) = (Millis(0), Millis(0)),
        ReleaseState::Unhealthy => evidence.degraded_for = Millis(0),
        ReleaseState::Degraded | ReleaseState::Unknown => {}
    }
}

/// Returns whether a finished operation belongs in the history. Self-heal must not displace the deployments from it.
fn is_new_sync(history: &[PastSync], operation: &OperationReport) -> bool {
    let mut known = history.iter().rev().filter_map(|sync| sync.status.assignment()?.operation.as_ref());
    if operation.id.is_some() {
        return known.all(|known| known.id != operation.id);
    }
    // A restarted agent repeats the sync of its rollback.
    if operation.phase == OperationPhase::Succeeded && known.clone().any(|known| known == operation) {
        return false;
    }
    let outcome = |it: &OperationReport| (it.bundle, it.phase == OperationPhase::Succeeded);
    known.next().is_none_or(|last| outcome(last) != outcome(operation))
}

#[cfg(test)]
mod tests;

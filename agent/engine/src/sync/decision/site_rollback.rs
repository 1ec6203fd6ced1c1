//! Rolls back a release at an air-gapped site, where the hub's decision would take days to arrive.
//!
//! Invariant: a rollback restores the newest other version that was healthy at this site and that the hub has not
//! withdrawn. It lasts until the hub releases other manifests, or a user requests a sync or cancels it. Restarts and
//! repeated imports do not end it. The rest of the reconciler sees an ordinary assignment that releases the earlier
//! version, and the hub sees a failed sync.
//!
//! A connected cluster uses the same rollback, for which [`super::confirmation`] chooses the time and the version.

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_model::{
    ids::{Digest, Epoch, Generation, Ordinal},
    status::{
        HealthStatus, OperationPhase, OperationReason, UNDONE_WITHOUT_HUB,
        blocker::{Blocker, Reason},
    },
};
use windlass_protocol::{
    checks::CheckResult,
    message::{Assignment, OperationReport},
    rules::{ApplicationRules, SiteRules},
};

use super::{confirmation, health_history::HealthHistory, site_checks::SiteChecks};
use crate::{
    resume::StopReason,
    site::{NOT_INSTALLED, ReleaseTrial, SiteReleases, SiteRollback, SiteVersion, is_by_step},
    status::StatusView,
    sync::{
        comparison::{placement, view::View},
        inputs::{Inputs, record::Record, schedule::Schedule},
    },
};

/// The time for which a release may be Degraded before it fails, as in a hub's rollouts.
const DEGRADED_MAX: Millis = Millis::from_secs(30);

/// The part of the state of rollbacks that is not stored. A restart starts the timers again.
#[derive(Debug, Default)]
pub(crate) struct SiteRollbacks {
    /// The hub's assignment, while a rollback replaces it.
    replaced: Option<Box<Assignment>>,
    /// The rollback target in the hub's rules.
    hub_rollback_target: Option<Digest>,
    timers: TrialTimers,
    import: (Epoch, Generation),
}

#[derive(Debug, Default)]
struct TrialTimers {
    healthy_since: Option<Millis>,
    unhealthy_since: Option<Millis>,
    degraded_since: Option<Millis>,
    checks: SiteChecks,
}

/// The revisions between which an Application can be, or has been, rolled back at the site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteRollbackView {
    /// The version of the desired state that contained the release.
    pub import: (Epoch, Generation),
    /// The revision that the hub has released.
    pub released: String,
    /// The revision that a rollback restores, or `None` if no other version was healthy at the site.
    pub previous: Option<String>,
    /// The progress of the rollback, or `None` if the Application is not rolled back.
    pub progress: Option<SiteRollbackProgress>,
    /// Whether no sync of the released revision has begun, or had begun before its rollback.
    #[serde(default)]
    pub is_undeployed: bool,
    /// Whether only a user's sync deploys the released revision.
    #[serde(default)]
    pub needs_sync: bool,
    /// Whether the hub holds or does not know the Application, so that the site deploys nothing new to it.
    #[serde(default)]
    pub is_held: bool,
    /// Whether the last import deployed to the Application. The agent fills this in, if that import recorded it.
    #[serde(default)]
    pub is_in_last_import: Option<bool>,
}

/// The progress of a rollback at the site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SiteRollbackProgress {
    /// The earlier version is not applied yet. The string is the reason, if one is known.
    Pending(String),
    Applied,
    /// The sync of the earlier version has failed with this message.
    Failed(String),
}

/// The progress of the Application's sync, from which a trial and a rollback are evaluated.
pub(crate) struct SyncProgress {
    /// The running operation, or else the last finished one.
    pub(crate) operation: Option<OperationReport>,
    pub(crate) blocked_reason: Option<String>,
    /// Whether the record has reached the disk.
    pub(crate) is_saved: bool,
}

/// The result of advancing the trial of a release.
#[derive(Default)]
pub(crate) struct TrialResult {
    /// Whether the trial has reached another stage.
    pub(crate) is_changed: bool,
    /// The reason for an automatic rollback, if one is due.
    pub(crate) failure: Option<ReleaseFailure>,
}

/// The reason why a release must be rolled back.
pub(crate) enum ReleaseFailure {
    /// The sync has failed with this message.
    Sync(String),
    Degraded,
    /// A check of the rollout has failed, with this description.
    Check(String),
    /// The release was not healthy within this time.
    Deadline(Millis),
}

impl ReleaseFailure {
    /// Returns the reason that the rollback records. `status` explains an unhealthy release.
    pub(crate) fn into_reason(self, status: StatusView) -> String {
        let reason = match self {
            Self::Sync(message) => return format!("the sync failed: {message}"),
            Self::Check(description) => return description,
            Self::Degraded => "Degraded".to_owned(),
            Self::Deadline(deadline) => format!("not healthy within {} s", deadline.as_secs()),
        };
        let message = status.release.map_or(status.message, |release| release.message);
        if message.is_empty() { reason } else { format!("{reason}: {message}") }
    }
}

impl SiteRollbacks {
    /// Records the version of the desired state that the current assignment arrived with.
    pub(crate) const fn note_import(&mut self, epoch: Epoch, generation: Generation) {
        self.import = (epoch, generation);
    }

    /// Returns the assignment to reconcile for one that the hub has sent, and ends a rollback that no longer applies.
    pub(crate) fn effective_assignment(&mut self, record: &mut Record, assignment: Assignment) -> Assignment {
        self.replaced = None;
        let Some(site) = &record.site else { return assignment };
        if let Some(rolled_back) = site.rolled_back(&assignment) {
            if site.ordinal != assignment.ordinal
                && let Some((site, released)) = record.edit().site.as_mut().zip(assignment.released.clone())
            {
                (site.ordinal, site.current.bundle) = (assignment.ordinal, released);
            }
            // A rollout's request for the same manifests is reported as failed, like the one before the rollback.
            if let Some(id) = assignment.operation.as_ref().filter(|it| is_by_step(it)).map(|it| it.id) {
                record.update(|point| {
                    let rollback = point.site.as_mut().and_then(|site| site.rollback.as_mut());
                    let Some(rollback) = rollback.filter(|rollback| rollback.operation < id) else { return false };
                    rollback.operation = id;
                    true
                });
            }
            self.replaced = Some(Box::new(assignment));
            return rolled_back;
        }
        if site.rollback.is_some()
            && let Some(site) = &mut record.edit().site
        {
            (site.rollback, site.trial, self.timers) = (None, ReleaseTrial::Unhealthy, TrialTimers::default());
            confirmation::note_retry(record.edit());
        }
        assignment
    }

    /// Returns the hub's assignment, if a rollback has replaced it.
    pub(crate) fn take_hub_assignment(&mut self) -> Option<Assignment> {
        self.replaced.take().map(|replaced| *replaced)
    }

    /// Returns the rules to follow for those that the hub has sent.
    pub(crate) fn effective_rules(&mut self, record: &Record, rules: ApplicationRules) -> ApplicationRules {
        self.hub_rollback_target = rules.rollback_target;
        ApplicationRules { rollback_target: self.rollback_target(record), ..rules }
    }

    /// Returns the bundle that a rollback would restore. The site's own history takes precedence over the hub's.
    pub(crate) fn rollback_target(&self, record: &Record) -> Option<Digest> {
        let site = record.site.as_ref();
        let site = site.filter(|site| {
            site.rollback.is_some() || site.confirmation.is_some() || self.hub_rollback_target.is_some()
        });
        site.and_then(|site| site.previous.as_ref()).map(|version| version.bundle.digest).or(self.hub_rollback_target)
    }

    /// Starts the trial of a new release, and chooses the version that a rollback would restore. Call this only
    /// on an air-gapped cluster, and not during a rollback.
    pub(crate) fn follow_release(&mut self, inputs: &Inputs, record: &mut Record) {
        let is_withdrawn = |version: &SiteVersion| inputs.rules.withdrawn.contains(&version.bundle.digest);
        record.update(|point| point.site.as_mut().and_then(|it| it.previous.take_if(|it| is_withdrawn(it))).is_some());
        // A cluster that has become air-gapped can confirm no connection.
        record.update(|point| point.site.take_if(|site| site.confirmation.is_some()).is_some());
        if record.site.as_ref().is_none_or(|site| !site.describes(&inputs.assignment))
            && let Some(current) = SiteVersion::of(&inputs.assignment)
        {
            let candidates = match record.edit().site.take() {
                Some(old) => [
                    matches!(old.trial, ReleaseTrial::Soaking | ReleaseTrial::Verified).then_some(old.current),
                    old.previous,
                ],
                None => [applied_version(record, &current), None],
            };
            // The version that the hub has rolled back must not be restored.
            let is_hubs_rollback = self.hub_rollback_target == Some(current.bundle.digest) && !inputs.rules.keeps_data;
            let previous = candidates
                .into_iter()
                .flatten()
                .find(|it| !is_hubs_rollback && !is_withdrawn(it) && !it.is_same(&current));
            let (ordinal, trial) = (inputs.assignment.ordinal, ReleaseTrial::Unhealthy);
            record.edit().site = Some(SiteReleases {
                ordinal,
                current,
                import: self.import,
                trial,
                previous,
                rollback: None,
                confirmation: None,
            });
            self.timers = TrialTimers::default();
        } else if inputs.assignment.released.is_some() {
            record.update(|point| point.site.as_mut().is_some_and(|site| site.follow_rules(&inputs.assignment)));
        }
    }

    /// Records the result of a check of the release `ordinal`. As at a hub, only a healthy release is checked.
    pub(crate) fn note_check(
        &mut self,
        inputs: &Inputs,
        record: &Record,
        ordinal: Ordinal,
        check: &str,
        result: &CheckResult,
    ) {
        let is_current = record.site.as_ref().is_some_and(|site| site.ordinal == ordinal);
        let is_checked = is_current && is_on_trial(inputs, record) && self.timers.healthy_since.is_some();
        if let Some(limits) = inputs.rules.check_limits.get(check).filter(|_| is_checked) {
            self.timers.checks.record(check, limits, result);
        }
    }

    /// Advances the trial of the current release, which must be [on trial](is_on_trial).
    pub(crate) fn evaluate(
        &mut self,
        view: View<'_>,
        record: &mut Record,
        history: &HealthHistory,
        progress: SyncProgress,
        schedule: &mut Schedule,
        now: Millis,
    ) -> TrialResult {
        let Some((site, rules)) = record.site.as_ref().zip(view.inputs.rules.site) else {
            return TrialResult::default();
        };
        let (released, before) = (site.current.bundle.digest, site.trial);
        let rules = SiteRules { rolls_back: rules.rolls_back && before != ReleaseTrial::Kept, ..rules };
        let operation = progress.operation.filter(|operation| operation.bundle == released);
        let awaits_user = operation.as_ref().map(OperationReport::reason) == Some(OperationReason::PruneConfirmation);
        let is_waiting =
            progress.blocked_reason.is_some() && placement::reported_applied(view.inputs, record) != Some(released);
        let is_observable =
            record.has_begun(released) && !is_waiting && schedule.is_api_server_available() && !record.is_deleting();
        let Some(health) = view.health().filter(|_| is_observable && !awaits_user) else {
            // A running sync reads objects for the first time, which must not extend its deadline.
            if record.running.is_none() || awaits_user {
                self.timers = TrialTimers::default();
            }
            return TrialResult::default();
        };
        let (health, new_health) =
            history.release_health(view, record).map_or((health, health), |it| (it.health, it.new_health));
        let is_applied = placement::reported_applied(view.inputs, record) == Some(released);
        let is_healthy = is_applied && health == HealthStatus::Healthy;
        let timers = &mut self.timers;
        for (since, applies) in [
            (&mut timers.healthy_since, is_healthy),
            // No deadline runs while a workload is paused by its own strategy.
            (&mut timers.unhealthy_since, !is_healthy && health != HealthStatus::Suspended),
            (&mut timers.degraded_since, new_health == HealthStatus::Degraded),
        ] {
            *since = applies.then(|| since.unwrap_or(now));
        }
        if !is_healthy {
            timers.checks = SiteChecks::default();
        }
        // A check without a conclusive result extends the soak by at most the deadline.
        let passes = timers.checks.pass(&view.inputs.rules.check_limits);
        let soak = if passes { rules.soak } else { rules.soak.plus(rules.deadline) };
        let has_failed = |it: &OperationReport| matches!(it.phase, OperationPhase::Failed | OperationPhase::Error);
        let can_roll_back = rules.rolls_back && site.previous.is_some();
        let failed = operation.filter(|it| !is_applied && has_failed(it));
        let failure = if can_roll_back { self.release_failure(rules, failed, schedule, now) } else { None };
        let trial = match is_healthy && failure.is_none() {
            true if !rules.rolls_back || has_lasted(schedule, self.timers.healthy_since, soak, now) => {
                ReleaseTrial::Verified
            }
            true => ReleaseTrial::Soaking,
            false if before == ReleaseTrial::Kept => before,
            false => ReleaseTrial::Unhealthy,
        };
        if trial != before
            && let Some(site) = &mut record.edit().site
        {
            site.trial = trial;
        }
        TrialResult { is_changed: trial != before, failure }
    }

    /// Returns the reason for an automatic rollback, if one is due.
    fn release_failure(
        &self,
        rules: SiteRules,
        failed: Option<OperationReport>,
        schedule: &mut Schedule,
        now: Millis,
    ) -> Option<ReleaseFailure> {
        if let Some(operation) = failed {
            Some(ReleaseFailure::Sync(operation.message))
        } else if let Some(description) = self.timers.checks.failure() {
            Some(ReleaseFailure::Check(description.to_owned()))
        } else if has_lasted(schedule, self.timers.degraded_since, DEGRADED_MAX, now) {
            Some(ReleaseFailure::Degraded)
        } else if has_lasted(schedule, self.timers.unhealthy_since, rules.deadline, now) {
            Some(ReleaseFailure::Deadline(rules.deadline))
        } else {
            None
        }
    }

    /// Returns a rolled-back release as a failed operation, which fails the Application in its rollout.
    pub(crate) fn report(&self, record: &Record) -> Option<OperationReport> {
        let site = record.site.as_ref()?;
        let rollback = site.rollback.as_ref()?;
        let requested = self.replaced.as_ref()?.operation.as_ref().map(|operation| operation.id);
        let (prefix, code) = match site.confirmation {
            Some(_) => (UNDONE_WITHOUT_HUB, OperationReason::UndoneWithoutHub),
            None => ("rolled back at the site: ", OperationReason::Other),
        };
        Some(OperationReport {
            id: requested.filter(|id| *id <= rollback.operation),
            bundle: site.current.bundle.digest,
            phase: OperationPhase::Failed,
            message: format!("{prefix}{}", rollback.reason),
            started_at: rollback.at,
            finished_at: Some(rollback.at),
            retries: 0,
            code: Some(code),
        })
    }
}

/// Returns whether the cluster is air-gapped and its release is neither verified nor rolled back.
pub(crate) fn is_on_trial(inputs: &Inputs, record: &Record) -> bool {
    let is_undecided = |site: &SiteReleases| site.trial != ReleaseTrial::Verified && site.rollback.is_none();
    inputs.rules.site.is_some() && record.site.as_ref().is_some_and(is_undecided)
}

/// Records a rollback. Returns false if there is no version to restore, or it is already restored.
pub(crate) fn start(inputs: &Inputs, record: &mut Record, reason: &str, now: Millis) -> bool {
    let requested = inputs.assignment.operation.as_ref().map(|operation| operation.id).unwrap_or_default();
    let rollback = SiteRollback {
        reason: reason.to_owned(),
        at: inputs.time.offset.apply(now),
        operation: requested.max(record.last_requested),
        sequence: record.sequence,
        is_requested: false,
        precedes_sync: is_undeployed(record),
    };
    let is_possible = |site: &SiteReleases| site.previous.is_some() && site.rollback.is_none();
    if record.is_deleting() || !record.site.as_ref().is_some_and(is_possible) {
        return false;
    }
    switch_release(record, |site| site.rollback = Some(rollback));
    true
}

/// Returns whether no sync of the site's release has begun, or had begun before its rollback.
fn is_undeployed(record: &Record) -> bool {
    // A release of another namespace can have the bundle that is already applied.
    let awaits_placement = record.placement_change.is_some()
        && record.running.is_none()
        && record.report.as_ref().is_none_or(|report| report.phase == OperationPhase::Succeeded);
    record.site.as_ref().is_some_and(|site| match &site.rollback {
        Some(rollback) => rollback.precedes_sync,
        None => awaits_placement || !record.has_begun(site.current.bundle.digest),
    })
}

/// Records that a user has requested the current rollback, if there is one. An automatic one may be waiting for a window.
pub(crate) fn mark_requested(record: &mut Record) {
    record.update(|point| {
        let rollback = point.site.as_mut().and_then(|site| site.rollback.as_mut());
        rollback.is_some_and(|rollback| !std::mem::replace(&mut rollback.is_requested, true))
    });
}

/// Returns whether a rollback that a user or `confirmConnection` has requested has yet to be synced. Sync windows do not
/// block that sync.
pub(crate) fn is_requested_and_due(record: &Record) -> bool {
    let rollback = record.site.as_ref().and_then(|site| site.rollback.as_ref());
    record.attempt.is_none()
        && rollback.is_some_and(|rollback| rollback.is_requested || record.confirmation().is_some())
}

/// Records the end of a rollback, after which the hub's release stays. Returns false if there is no rollback.
pub(crate) fn cancel(record: &mut Record) -> bool {
    if !record.is_rolled_back_at_site() || record.confirmation().is_some() {
        return false;
    }
    switch_release(record, |site| (site.rollback, site.trial) = (None, ReleaseTrial::Kept));
    true
}

/// Applies a change that releases the other version, and stops the sync of the current one.
fn switch_release(record: &mut Record, change: impl FnOnce(&mut SiteReleases)) {
    record.stop_running(StopReason::Released);
    let point = record.edit();
    if let Some(site) = &mut point.site {
        change(site);
    }
    // The version may have been synced before, and must be synced again even without self-heal.
    point.attempt = None;
}

/// Returns the version that the cluster ran when it became air-gapped.
fn applied_version(record: &Record, current: &SiteVersion) -> Option<SiteVersion> {
    let namespace = record.placement_change.as_ref().map_or(&current.namespace, |it| &it.from_namespace);
    let bundle = record.applied.clone().filter(|applied| applied.digest != *NOT_INSTALLED)?;
    Some(SiteVersion { bundle, namespace: namespace.clone(), ..current.clone() })
}

/// Returns whether a state has lasted for `limit`, and otherwise requests a poll for that time.
fn has_lasted(schedule: &mut Schedule, since: Option<Millis>, limit: Millis, now: Millis) -> bool {
    let Some(due) = since.map(|since| since.plus(limit)) else { return false };
    if now < due {
        schedule.wake(due);
    }
    due <= now
}

/// Returns the state of rollbacks at the site, or `None` if the Application has no release on an air-gapped cluster.
pub(crate) fn describe(inputs: &Inputs, record: &Record, progress: SyncProgress) -> Option<SiteRollbackView> {
    let site = record.site.as_ref().filter(|site| site.confirmation.is_none() && !record.is_deleting())?;
    Some(SiteRollbackView {
        import: site.import,
        released: site.current.bundle.revision.clone(),
        previous: site.previous.as_ref().map(|version| version.bundle.revision.clone()),
        progress: site.rollback.as_ref().map(|rollback| rollback_progress(inputs, record, progress, rollback)),
        is_undeployed: is_undeployed(record),
        is_in_last_import: None,
        is_held: inputs.rules.is_held,
        needs_sync: inputs.assignment.policy.automated.is_none() && inputs.pending_request(record).is_none(),
    })
}

/// Returns the blocker of an Application that is rolled back at the site.
pub(crate) fn blocker(inputs: &Inputs, record: &Record, progress: SyncProgress) -> Option<Blocker> {
    let site = record.site.as_ref()?;
    let (rollback, previous) = site.rollback.as_ref().zip(site.previous.as_ref())?;
    // The blocker describes the cluster, so it does not wait for the disk.
    let state = match rollback_progress(inputs, record, SyncProgress { is_saved: true, ..progress }, rollback) {
        SiteRollbackProgress::Applied => String::new(),
        SiteRollbackProgress::Pending(_) => "; the rollback is not applied yet".to_owned(),
        SiteRollbackProgress::Failed(message) => format!("; the rollback failed: {message}"),
    };
    let (from, to) = (&site.current.bundle.revision, &previous.bundle.revision);
    let change = if previous.bundle.digest == *NOT_INSTALLED {
        format!("the first installation, of revision {from}, was undone")
    } else if rollback.precedes_sync {
        format!("revision {from} was not deployed, and its release was rolled back to {to}")
    } else {
        format!("revision {from} was rolled back to {to}")
    };
    let message = format!("{change} at the site ({}){state}", rollback.reason);
    Some(Blocker::new(Reason::RolledBackAtSite, message))
}

fn rollback_progress(
    inputs: &Inputs,
    record: &Record,
    progress: SyncProgress,
    rollback: &SiteRollback,
) -> SiteRollbackProgress {
    let released = inputs.assignment.released.as_ref().map(|bundle| bundle.digest);
    let operation = progress.operation.filter(|it| Some(it.bundle) == released && record.sequence > rollback.sequence);
    let has_succeeded = record.attempt.as_ref().is_some_and(|it| Some(it.digest) == released && it.succeeded);
    match operation {
        _ if has_succeeded && progress.is_saved => SiteRollbackProgress::Applied,
        Some(it) if matches!(it.phase, OperationPhase::Failed | OperationPhase::Error) => {
            SiteRollbackProgress::Failed(it.message)
        }
        Some(it) => SiteRollbackProgress::Pending(it.message),
        None => SiteRollbackProgress::Pending(progress.blocked_reason.unwrap_or_default()),
    }
}

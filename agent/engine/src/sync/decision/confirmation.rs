//! Decides whether a release has cut a connected cluster off from the hubs. [`super::site_rollback`] then undoes it.
//!
//! Invariant: from the first write of a protected release, the agent keeps opening new connections. Only one that it opens
//! after the release has taken effect ends the protection. An earlier one only restarts the timeout, so a slow sync is
//! not undone, but a sync that hangs behind its own packet filter is.

use windlass_formats::time::Millis;
use windlass_model::{
    resource::ConfirmConnection,
    status::{CONNECTION_AWAITED, HealthStatus},
};
use windlass_protocol::message::{BundleRef, ReleaseHealth};

use super::health_history::HealthHistory;
use crate::{
    resume::{Cause, ResumePoint},
    site::{Confirmation, NOT_INSTALLED, ReleaseTrial, SiteReleases, SiteVersion},
    status::StatusView,
    sync::{
        comparison::{placement, view::View},
        inputs::{Inputs, record::Record, schedule::Schedule},
    },
};

/// The longest wait for Progressing workloads after a sync. Without it, an outage weeks later would undo the release.
const PROGRESS_MAX: Millis = Millis::from_secs(600);
/// The interval between connections while a release has not taken effect.
const CONNECT_INTERVAL: Millis = Millis::from_secs(30);
/// The interval at which [`Confirmation::failed_for`] is saved.
const SAVE_INTERVAL: Millis = Millis::from_secs(10);
/// The delay before a failed rollback is repeated. No hub can request that.
const ROLLBACK_RETRY: Millis = Millis::from_secs(60);

/// The part of a confirmation that is not stored.
#[derive(Debug, Default)]
pub(crate) struct ConnectionTrial {
    /// The last version that was applied when the hub replaced it. The record has only its bundle and namespace.
    replaced: Option<SiteVersion>,
    timers: Option<ConnectionTimers>,
    /// The time at which the last successful attempt to connect began.
    connected_at: Option<Millis>,
    rollback_retry_at: Option<Millis>,
    /// Whether this process has polled. Changes that the first poll finds are those of an earlier process.
    has_evaluated: bool,
}

#[derive(Clone, Copy, Debug)]
struct ConnectionTimers {
    /// The time from which the next connection is needed.
    due: Millis,
    /// The time for which earlier processes have tried to open that connection.
    failed_before: Millis,
    synced_at: Option<Millis>,
    /// The time from which a connection confirms the release.
    effective_at: Option<Millis>,
}

impl ConnectionTrial {
    /// Remembers the applied version. Call this before the assignment changes.
    pub(crate) fn note_assignment(&mut self, inputs: &Inputs, record: &Record) {
        if inputs.rules.confirmation.is_some() && is_applied(inputs, record) {
            self.replaced = SiteVersion::of(&inputs.assignment);
        }
    }

    pub(crate) const fn note_connection(&mut self, opened_at: Millis) {
        self.connected_at = Some(opened_at);
    }

    /// Returns whether the agent must try to open a new connection.
    pub(crate) fn awaits_connection(&self, now: Millis) -> bool {
        self.timers.is_some_and(|timers| timers.due <= now)
    }

    /// Starts or ends the protection when the release changes. Do not call this during a rollback.
    pub(crate) fn follow_release(&self, inputs: &Inputs, record: &mut Record) {
        if let Some(site) = &record.site
            && let Some(confirmation) = site.confirmation
            && site.describes(&inputs.assignment)
            && confirmation.has_changes
        {
            // The rules may already be those of a release that will never arrive.
            return;
        }
        let protected = self.protect(inputs, record);
        if record.site != protected {
            record.edit().site = protected;
        }
    }

    /// Returns the record with which the released version can be undone, if it needs a confirmation.
    fn protect(&self, inputs: &Inputs, record: &Record) -> Option<SiteReleases> {
        let rules = inputs.rules.confirmation?;
        let assignment = &inputs.assignment;
        // On a slow link, the rules can be one release ahead. The release before that one may be the hub's rollback.
        let is_overtaken = assignment.ordinal < rules.ordinal && assignment.released != assignment.last_good;
        if assignment.ordinal != rules.ordinal && !is_overtaken {
            return None;
        }
        let unconfirmed = record.confirmation().filter(|it| it.has_changes);
        if unconfirmed.is_none() && is_applied(inputs, record) {
            return None;
        }
        let current = SiteVersion::of(assignment)?;
        let previous = match &record.site {
            // A release that was never confirmed may be the cause, and must not be restored.
            Some(site) if site.confirmation.is_some() => site.previous.clone()?,
            _ => self.version_before(inputs, record, &current),
        };
        if previous.is_same(&current) {
            return None;
        }
        let confirmation = Confirmation {
            times: rules.times,
            has_changes: unconfirmed.is_some() || is_syncing(record, &current),
            failed_for: unconfirmed.map_or(Millis(0), |it| it.failed_for),
        };
        Some(SiteReleases {
            ordinal: assignment.ordinal,
            current,
            import: Default::default(),
            trial: ReleaseTrial::Unhealthy,
            previous: Some(previous),
            rollback: None,
            confirmation: Some(confirmation),
        })
    }

    /// Returns the version to restore. It is the hub's rollback target, because the applied version may have failed.
    fn version_before(&self, inputs: &Inputs, record: &Record, current: &SiteVersion) -> SiteVersion {
        let bundle = match inputs.assignment.last_good.as_ref().or(record.applied.as_ref()) {
            Some(bundle) => bundle.clone(),
            None => BundleRef::new(*NOT_INSTALLED, String::new()),
        };
        if let Some(replaced) = self.replaced.as_ref().filter(|it| it.bundle.digest == bundle.digest) {
            return replaced.clone();
        }
        let namespace = record.placement_change.as_ref().map_or(&current.namespace, |it| &it.from_namespace);
        SiteVersion { bundle, namespace: namespace.clone(), ..current.clone() }
    }

    /// Advances the confirmation. Returns the reason for a rollback, if one is due.
    pub(crate) fn evaluate(
        &mut self,
        view: View<'_>,
        record: &mut Record,
        history: &HealthHistory,
        schedule: &mut Schedule,
        now: Millis,
    ) -> Option<String> {
        let timers = self.timers.take();
        let is_resumed = !std::mem::replace(&mut self.has_evaluated, true);
        let confirmation = record.confirmation().filter(|it| it.has_changes)?;
        let rules = &view.inputs.rules;
        if record.is_deleting() || rules.skip_reconcile || rules.observes {
            return None;
        }
        if record.is_rolled_back_at_site() {
            self.repeat_failed_rollback(record, schedule, now);
            return None;
        }
        let ConfirmConnection { after, timeout } = confirmation.times;
        let mut timers = timers.unwrap_or_else(|| ConnectionTimers::start(confirmation, is_resumed, now));
        timers.follow_sync(view, record, history, after, now);
        if let Some(opened_at) = self.connected_at.take().filter(|opened_at| *opened_at >= timers.due) {
            if timers.effective_at.is_some_and(|effective_at| opened_at >= effective_at) {
                confirm(view.inputs, record);
                return None;
            }
            timers.due = timers.effective_at.unwrap_or_else(|| now.plus(CONNECT_INTERVAL));
            timers.failed_before = Millis(0);
        }
        let failed_for = timers.failed_before.plus(now.since(timers.due));
        if failed_for >= timeout {
            return Some(format!("no hub accepted a new connection for {} s after the change", timeout.as_secs()));
        }
        if (failed_for < confirmation.failed_for || failed_for >= confirmation.failed_for.plus(SAVE_INTERVAL))
            && let Some(stored) = confirmation_mut(record.edit())
        {
            stored.failed_for = failed_for;
        }
        let next = if now < timers.due { timers.due } else { now.plus(SAVE_INTERVAL.min(timeout.since(failed_for))) };
        schedule.wake(next);
        self.timers = Some(timers);
        None
    }

    fn repeat_failed_rollback(&mut self, record: &mut Record, schedule: &mut Schedule, now: Millis) {
        let retry_at = self.rollback_retry_at.take().unwrap_or_else(|| now.plus(ROLLBACK_RETRY));
        if record.attempt.as_ref().is_none_or(|attempt| attempt.succeeded) {
            return;
        }
        if now < retry_at {
            self.rollback_retry_at = Some(retry_at);
            schedule.wake(retry_at);
        } else {
            record.edit().attempt = None;
        }
    }
}

impl ConnectionTimers {
    fn start(confirmation: Confirmation, is_resumed: bool, now: Millis) -> Self {
        // A new process gets at least one complete attempt.
        let failed_before =
            confirmation.failed_for.min(confirmation.times.timeout.since(ConfirmConnection::TIMEOUT_MIN));
        let due = if is_resumed { now } else { now.plus(confirmation.times.after) };
        Self { due, failed_before, synced_at: None, effective_at: None }
    }

    /// Determines when the release takes effect.
    fn follow_sync(&mut self, view: View<'_>, record: &Record, history: &HealthHistory, after: Millis, now: Millis) {
        if record.running.as_ref().is_some_and(|running| deploys(&running.cause)) {
            self.synced_at = None;
            self.effective_at = None;
            return;
        }
        if self.effective_at.is_some() {
            return;
        }
        let synced_at = *self.synced_at.get_or_insert(now);
        let health = history.release_health(view, record).map(|it| it.health).or_else(|| view.health());
        // The DaemonSet of a network plugin may reach the agent's node last.
        if matches!(health, None | Some(HealthStatus::Progressing)) && now.since(synced_at) < PROGRESS_MAX {
            return;
        }
        let effective_at = now.plus(after);
        self.effective_at = Some(effective_at);
        if now < self.due {
            self.due = effective_at;
        }
    }
}

/// Records that an operation starts. The caller saves the point before the operation's first write.
pub(crate) fn note_operation(point: &mut ResumePoint, cause: &Cause) {
    let is_rolled_back = point.site.as_ref().is_some_and(|site| site.rollback.is_some());
    if let Some(confirmation) = confirmation_mut(point) {
        confirmation.has_changes |= deploys(cause) && !is_rolled_back;
    }
}

/// Prepares the next attempt after the hub has ended a rollback.
pub(crate) fn note_retry(point: &mut ResumePoint) {
    let Some(SiteReleases { current, confirmation: Some(confirmation), .. }) = &mut point.site else { return };
    let undone = current.bundle.digest;
    // If the rollback has not finished, the release can return without a sync.
    confirmation.has_changes = point.applied.as_ref().is_some_and(|applied| applied.digest == undone);
    confirmation.failed_for = Millis(0);
    // The hub would take the sync that the rollback has stopped for a failure of the new attempt.
    point.report.take_if(|report| report.bundle == undone || report.bundle == *NOT_INSTALLED);
}

/// Changes a status so that no rollout verifies an unconfirmed release, or mistakes an undone one for a failed sync.
pub(crate) fn adjust_status(record: &Record, status: &mut StatusView) {
    status.applied.take_if(|applied| *applied == *NOT_INSTALLED);
    let Some(SiteReleases { rollback, confirmation: Some(confirmation), .. }) = &record.site else { return };
    if let Some(rollback) = rollback {
        status.ended.retain(|ended| ended.id > Some(rollback.operation));
    }
    let (health, worst_health) = match &status.release {
        Some(release) => (release.health, release.worst_health),
        None => (status.health, status.worst_health),
    };
    if confirmation.has_changes && health == HealthStatus::Healthy {
        let health = HealthStatus::Progressing;
        let (message, is_unconfirmed) = match (rollback, &status.operation) {
            (Some(_), Some(operation)) => (operation.message.clone(), false),
            _ => (CONNECTION_AWAITED.to_owned(), true),
        };
        status.release = Some(ReleaseHealth {
            is_suspended: false,
            unapproved_swap: None,
            health,
            worst_health: worst_health.max(health),
            new_health: health,
            message,
            is_unconfirmed,
        });
    }
}

/// Ends the protection. After a failed or partial sync, the next sync starts it again.
fn confirm(inputs: &Inputs, record: &mut Record) {
    if is_applied(inputs, record) {
        record.edit().site = None;
    } else if let Some(confirmation) = confirmation_mut(record.edit()) {
        confirmation.has_changes = false;
        confirmation.failed_for = Millis(0);
    }
}

fn confirmation_mut(point: &mut ResumePoint) -> Option<&mut Confirmation> {
    point.site.as_mut()?.confirmation.as_mut()
}

fn is_applied(inputs: &Inputs, record: &Record) -> bool {
    let released = inputs.assignment.released.as_ref();
    released.is_some_and(|released| placement::reported_applied(inputs, record) == Some(released.digest))
}

fn is_syncing(record: &Record, version: &SiteVersion) -> bool {
    record.running.as_ref().is_some_and(|it| it.bundle.digest == version.bundle.digest && deploys(&it.cause))
}

/// Returns whether an operation can write manifests that are new to the cluster.
fn deploys(cause: &Cause) -> bool {
    match cause {
        Cause::Automatic => true,
        Cause::Requested(requested) => !requested.dry_run,
        Cause::Heal(_) | Cause::End(_) => false,
    }
}

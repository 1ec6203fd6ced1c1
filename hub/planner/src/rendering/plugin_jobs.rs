//! The leader's table of plugin jobs, which run in the background so that no planning pass waits for a plugin.
//!
//! Invariant: an Application has at most one job per [`Purpose`], and it is the job for the inputs that were requested
//! last. A failure stays visible while it is retried, so the Application's condition does not flap.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{sync::Notify, task::AbortHandle, time::Instant};
use windlass_decide::planner::StoredRevision;
use windlass_formats::backoff::Backoff;
use windlass_model::ids::{Digest, NamespacedName};

/// The delays before a failed job is retried.
const RETRY: Backoff<Duration> = Backoff::doubling(RETRY_DELAY, RETRY_DELAY_MAX);
/// The first delay of [`RETRY`].
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The longest delay of [`RETRY`].
const RETRY_DELAY_MAX: Duration = Duration::from_secs(300);
/// The time after which an unused entry is dropped. Every Application is planned several times within it.
const UNUSED_MAX: Duration = Duration::from_secs(1800);

/// The reason why the planner renders an Application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    /// The revision that the Application follows.
    Target,
    /// Another revision, such as that of a manual sync.
    OtherRevision,
    /// A revision that an earlier Windlass version has stored.
    Stored(StoredRevision),
}

pub(super) type JobKey = (NamespacedName, Purpose);

/// The result of a job.
#[derive(Clone, Debug)]
pub(super) enum JobResult {
    /// A plugin rendered the Application, and the run is in the replicated state.
    Recorded,
    /// No plugin discovers the source directories with this digest.
    Undiscovered(Digest),
    /// Discovery failed for an Application that the built-in tools have rendered so far, and continue to render.
    Undecided(String),
    Failed {
        problems: Vec<String>,
        is_transient: bool,
    },
}

#[derive(Debug)]
struct Job {
    inputs: Option<Digest>,
    task: Option<AbortHandle>,
    result: Option<JobResult>,
    failures: u32,
    /// The time at which a failed job is offered to the planner again.
    retry_at: Option<Instant>,
    /// Whether a hard refresh has invalidated the recorded run, and no job has succeeded since.
    is_refreshing: bool,
    used: Instant,
}

impl Job {
    fn new(inputs: Option<Digest>, is_refreshing: bool) -> Self {
        Self { inputs, task: None, result: None, failures: 0, retry_at: None, is_refreshing, used: Instant::now() }
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.task.iter().for_each(AbortHandle::abort);
    }
}

#[derive(Debug, Default)]
pub(super) struct PluginJobs {
    jobs: Mutex<BTreeMap<JobKey, Job>>,
    /// The Applications whose job has finished since the last pass.
    finished: Mutex<BTreeSet<NamespacedName>>,
    pub(super) changed: Notify,
}

impl PluginJobs {
    /// Returns the last result for these inputs, or `None` while the first job runs. Calls `start` if a job is due, with
    /// whether it is a retry. The job must end by calling [`Self::finish`].
    pub(super) fn poll(
        &self,
        key: &JobKey,
        inputs: Digest,
        start: impl FnOnce(bool) -> AbortHandle,
    ) -> Option<JobResult> {
        let mut jobs = lock(&self.jobs);
        let job = jobs.entry(key.clone()).or_insert_with(|| Job::new(None, false));
        // The caller has already looked for a successful result, so that result is no longer usable.
        if job.inputs != Some(inputs) || matches!(job.result, Some(JobResult::Recorded | JobResult::Undiscovered(_))) {
            *job = Job::new(Some(inputs), job.is_refreshing);
        }
        job.used = Instant::now();
        if job.task.is_none() && job.retry_at.is_none() {
            job.task = Some(start(job.failures > 0));
        }
        job.result.clone()
    }

    /// Stores the result of a job and wakes the planner, unless the job has been replaced. Call this from the job's task.
    pub(super) fn finish(&self, key: &JobKey, result: JobResult) {
        let mut jobs = lock(&self.jobs);
        let is_current = |job: &&mut Job| job.task.as_ref().map(AbortHandle::id) == tokio::task::try_id();
        let Some(job) = jobs.get_mut(key).filter(is_current) else { return };
        if matches!(result, JobResult::Recorded | JobResult::Undiscovered(_)) {
            job.is_refreshing = false;
        } else {
            let delay = RETRY.delay(job.failures);
            (job.failures, job.retry_at) = (job.failures.saturating_add(1), Some(Instant::now() + delay));
        }
        (job.task, job.result) = (None, Some(result));
        lock(&self.finished).insert(key.0.clone());
        self.changed.notify_one();
    }

    /// Returns whether a job has found that no plugin discovers these source directories.
    pub(super) fn is_undiscovered(&self, key: &JobKey, directories: Digest) -> bool {
        let mut jobs = lock(&self.jobs);
        let Some(job) = jobs.get_mut(key) else { return false };
        job.used = Instant::now();
        matches!(job.result, Some(JobResult::Undiscovered(known)) if known == directories)
    }

    pub(super) fn is_refreshing(&self, key: &JobKey) -> bool {
        lock(&self.jobs).get(key).is_some_and(|job| job.is_refreshing)
    }

    /// Makes the next render of an Application's target run its plugins, even if a run is recorded.
    pub(super) fn refresh(&self, application: &NamespacedName) {
        lock(&self.jobs).insert((application.clone(), Purpose::Target), Job::new(None, true));
    }

    pub(super) fn end_backoff(&self, application: &NamespacedName) {
        if let Some(job) = lock(&self.jobs).get_mut(&(application.clone(), Purpose::Target)) {
            job.retry_at = None;
        }
    }

    /// Returns the Applications to plan again, because a job has finished or its retry is due.
    pub(super) fn take_due(&self) -> BTreeSet<NamespacedName> {
        let (mut jobs, now) = (lock(&self.jobs), Instant::now());
        let mut due = std::mem::take(&mut *lock(&self.finished));
        jobs.retain(|(application, _), job| {
            if job.retry_at.take_if(|at| *at <= now).is_some() {
                due.insert(application.clone());
            }
            now.duration_since(job.used) < UNUSED_MAX
        });
        due
    }

    /// Cancels all jobs.
    pub(super) fn clear(&self) {
        lock(&self.jobs).clear();
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;

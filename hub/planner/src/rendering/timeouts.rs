//! Render timeouts per project, and the retries of interrupted renders.
//!
//! The more renders of a project time out, the shorter its timeout becomes, so that it cannot block the workers for other
//! projects. The cause may be the hub's load, so an interrupted render is retried for as long as it is wanted.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::time::Instant;
use windlass_formats::{backoff::Backoff, time::Millis};
use windlass_model::ids::{Digest, NamespacedName};
use windlass_render::{Entry, Remote, Tree, TreeError};

use super::plugin_jobs::lock;

/// The number of Applications in a project that may time out at the full timeout. After that, the project's timeout
/// halves with each further one.
const FULL_TIMEOUTS_ALLOWED: u32 = 2;
/// The shortest render timeout. It is enough for almost every render.
const SHORTEST: Duration = Duration::from_millis(100);
/// The time without a timed-out render after which a project gets its full timeout back. A retry that no render has
/// requested for this long after its backoff is dropped.
const RESET_AFTER: Duration = Duration::from_secs(600);
/// The factor by which the timeout grows when a render that hit a reduced timeout is retried.
const RETRY_TIMEOUT_FACTOR: u32 = 4;
/// The delays before an interrupted render is retried.
const RETRY: Backoff<Duration> = Backoff::doubling(RETRY_DELAY, RETRY_DELAY_MAX);
const RETRY_DELAY: Duration = Duration::from_secs(10);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(640);
/// The number of interruptions from which a render counts as failed between its retries. Until then, rollouts and syncs
/// wait for it.
const TRANSIENT_INTERRUPTIONS: u32 = 3;
/// The pause in a project's retries after a retry times out, as a multiple of that retry's timeout. It keeps workers
/// free for other projects.
const REST: u32 = 5;
/// The maximum number of slow Applications that an error message names.
const NAMED_MAX: usize = 3;

/// An Application, and the digest of the inputs of one of its renders.
pub(super) type RenderKey = (NamespacedName, Digest);
/// A time by the monotonic clock, and the same time of day for messages.
type Deadline = (Instant, Millis);

/// Computes render timeouts from each project's recent history of timed-out renders.
#[derive(Debug)]
pub(super) struct RenderTimeouts {
    whole: Duration,
    projects: Mutex<BTreeMap<String, Overruns>>,
}

#[derive(Debug, Default)]
struct Overruns {
    /// The number of timed-out renders of each Application.
    by: BTreeMap<NamespacedName, u32>,
    /// The Applications that exceeded even the full timeout.
    slow: BTreeSet<NamespacedName>,
    last: Option<Instant>,
    retries: BTreeMap<RenderKey, PendingRetry>,
    /// The earliest time at which any of this project's renders may be retried.
    rested: Option<Deadline>,
}

#[derive(Debug)]
struct PendingRetry {
    attempts: u32,
    had: Duration,
    /// The end of the backoff.
    again: Deadline,
    is_refreshed: bool,
    /// The last time at which the render was wanted.
    wanted: Instant,
    cause: String,
    is_transient: bool,
    /// Whether the planner has been told that the retry is due.
    is_announced: bool,
}

impl PendingRetry {
    fn due(&self, rested: Option<Deadline>) -> Deadline {
        rested.map_or(self.again, |rested| rested.max(self.again))
    }

    fn postponement(&self, rested: Option<Deadline>) -> Postponement {
        Postponement { cause: self.cause.clone(), until: self.due(rested).1, is_transient: self.is_transient }
    }
}

impl Overruns {
    /// Returns the number of timeouts that count against `application`: all of its own, and one for each other
    /// Application that timed out.
    fn count(&self, application: &NamespacedName) -> u32 {
        let own = self.by.get(application).copied().unwrap_or_default();
        u32::try_from(self.by.len()).unwrap_or(u32::MAX).saturating_add(own.saturating_sub(1))
    }

    /// Counts a timeout, and returns its description. `had` is less than `whole` if it was reduced.
    fn add(&mut self, application: &NamespacedName, had: Duration, whole: Duration) -> String {
        self.last = Some(Instant::now());
        let count = self.by.entry(application.clone()).or_default();
        *count = count.saturating_add(1);
        if had >= whole {
            self.slow.insert(application.clone());
            return format!("rendering took longer than limits.render_seconds = {}", whole.as_secs());
        }
        let slow: Vec<String> = self.slow.iter().take(NAMED_MAX).map(ToString::to_string).collect();
        let slow = if slow.is_empty() { "other Applications in the project".to_owned() } else { slow.join(", ") };
        format!(
            "rendering is postponed, and will get a longer timeout. The hub had reduced the render timeout for this \
             project, because rendering {slow} took longer than limits.render_seconds"
        )
    }
}

/// The reason why a render has ended without a result.
#[derive(Debug)]
pub(super) enum Interruption {
    Timeout,
    /// Another cause, such as a killed child process.
    Other(String),
}

/// An interrupted render that waits for its retry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Postponement {
    pub(super) cause: String,
    /// The time of day from which it is retried.
    pub(super) until: Millis,
    pub(super) is_transient: bool,
}

impl RenderTimeouts {
    pub(super) fn new(whole: Duration) -> Self {
        Self { whole, projects: Mutex::default() }
    }

    pub(super) const fn whole(&self) -> Duration {
        self.whole
    }

    /// Returns the timeout for a render that starts now.
    ///
    /// # Errors
    /// Returns [`Postponement`] if this render was interrupted earlier and its retry is not due yet.
    pub(super) fn of(&self, project: &str, key: &RenderKey) -> Result<Duration, Postponement> {
        let mut projects = lock(&self.projects);
        let Some(overruns) = projects.get_mut(project) else { return Ok(self.whole) };
        if overruns.last.take_if(|last| last.elapsed() >= RESET_AFTER).is_some() {
            overruns.by.clear();
            overruns.slow.clear();
        }
        let halvings = overruns.count(&key.0).saturating_sub(FULL_TIMEOUTS_ALLOWED.saturating_sub(1)).min(31);
        let short = self.whole.checked_div(1 << halvings).unwrap_or_default();
        let short = short.max(SHORTEST).min(self.whole);
        let Some(retry) = overruns.retries.get_mut(key) else { return Ok(short) };
        retry.wanted = Instant::now();
        if !retry.is_refreshed && retry.due(overruns.rested).0 > retry.wanted {
            retry.is_announced = false;
            return Err(retry.postponement(overruns.rested));
        }
        Ok(retry.had.saturating_mul(RETRY_TIMEOUT_FACTOR).max(short).min(self.whole))
    }

    /// Records that a render with the timeout `had` was interrupted at the time of day `now`, and schedules its retry.
    pub(super) fn interrupted(
        &self,
        project: &str,
        key: RenderKey,
        (interruption, had): (Interruption, Duration),
        now: Millis,
    ) -> Postponement {
        let after = |delay: Duration| {
            (Instant::now() + delay, now.plus(Millis(u64::try_from(delay.as_millis()).unwrap_or(u64::MAX))))
        };
        let mut projects = lock(&self.projects);
        forget_unwanted(&mut projects);
        let overruns = projects.entry(project.to_owned()).or_default();
        let earlier = overruns.retries.get(&key).map_or(0, |retry| retry.attempts);
        let (cause, was_reduced) = match interruption {
            Interruption::Timeout => {
                overruns.rested = overruns.rested.max((earlier > 0).then(|| after(had * REST)));
                (overruns.add(&key.0, had, self.whole), had < self.whole)
            }
            Interruption::Other(cause) => (cause, false),
        };
        let attempts = earlier.saturating_add(1);
        let retry = PendingRetry {
            attempts,
            had,
            again: after(RETRY.delay(earlier)),
            is_refreshed: false,
            wanted: Instant::now(),
            cause,
            is_transient: was_reduced || attempts < TRANSIENT_INTERRUPTIONS,
            is_announced: false,
        };
        let postponement = retry.postponement(overruns.rested);
        overruns.retries.insert(key, retry);
        postponement
    }

    /// Records that a render finished in time. If it was a retry, it no longer counts against its project.
    pub(super) fn ended(&self, project: &str, key: &RenderKey) {
        if let Some(overruns) = lock(&self.projects).get_mut(project)
            && overruns.retries.remove(key).is_some()
        {
            overruns.by.remove(&key.0);
            overruns.slow.remove(&key.0);
        }
    }

    /// Returns the Applications with a retry that has become due.
    pub(super) fn take_due(&self) -> Vec<NamespacedName> {
        let (mut projects, mut due) = (lock(&self.projects), Vec::new());
        forget_unwanted(&mut projects);
        for Overruns { retries, rested, .. } in projects.values_mut() {
            for ((application, _), retry) in retries {
                let is_due = retry.due(*rested).0 <= Instant::now();
                if is_due && !std::mem::replace(&mut retry.is_announced, true) {
                    due.push(application.clone());
                }
            }
        }
        due
    }

    /// Makes the retries of an Application due.
    pub(super) fn end_backoff(&self, application: &NamespacedName) {
        for overruns in lock(&self.projects).values_mut() {
            let own = overruns.retries.iter_mut().filter(|((name, _), _)| name == application);
            own.for_each(|(_, retry)| retry.is_refreshed = true);
        }
    }
}

/// Removes the retries that no render has taken up, and the projects with nothing left to remember.
fn forget_unwanted(projects: &mut BTreeMap<String, Overruns>) {
    projects.retain(|_, Overruns { retries, last, .. }| {
        retries.retain(|_, retry| retry.wanted.max(retry.again.0).elapsed() < RESET_AFTER);
        !retries.is_empty() || last.is_some_and(|last| last.elapsed() < RESET_AFTER)
    });
}

/// A tree that carries a cancellation flag, so that a render stops soon after its caller stops waiting.
pub(super) struct CancellableTree {
    pub(super) tree: Arc<dyn Tree>,
    pub(super) given_up: Arc<AtomicBool>,
}

impl Tree for CancellableTree {
    fn read(&self, path: &str) -> Result<Option<Arc<[u8]>>, TreeError> {
        self.tree.read(path)
    }

    fn list(&self, path: &str) -> Result<Option<Vec<Entry>>, TreeError> {
        self.tree.list(path)
    }

    fn object_id(&self, path: &str) -> Result<Option<String>, TreeError> {
        self.tree.object_id(path)
    }

    fn without_links(&self, path: &str) -> Result<Option<String>, TreeError> {
        self.tree.without_links(path)
    }

    fn remote(&self, url: &str) -> Option<Remote> {
        self.tree.remote(url)
    }

    fn given_up(&self) -> Option<Arc<AtomicBool>> {
        Some(Arc::clone(&self.given_up))
    }
}

/// A guard that sets a render's cancellation flag when it is dropped.
pub(super) struct CancelOnDrop(pub(super) Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests;

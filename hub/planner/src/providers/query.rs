//! The background task that polls one provider query and caches its result.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::{Notify, OwnedSemaphorePermit, watch},
    task::AbortHandle,
    time::{Instant, sleep, sleep_until},
};
use windlass_formats::{backoff::Backoff, time::Millis};
use windlass_generate::{
    Size,
    provider::{ProviderError, ProviderResponse, QueryRun, Request, Reset},
};
use windlass_hub_state::clock::time_of_day;

use super::{QueryContext, objects::ObjectRevisions};

/// The minimum interval between two runs of a provider query, because webhook events come in bursts.
const GAP_MIN: Duration = Duration::from_secs(1);
/// The delay before a query that a webhook or refresh triggered is run once more. A provider's API can lag behind its
/// webhooks.
const RECHECK_DELAY: Duration = Duration::from_secs(10);
/// The delay after the first failure of a query. It doubles with each failure, up to the query's poll interval.
const RETRY: Duration = Duration::from_secs(15);
/// The longest delay after a failure, about 11 days. It applies only to queries with a longer poll interval.
const RETRY_MAX: Duration = RETRY.saturating_mul(65_536);
/// The longest wait for a provider's rate limit to reset, whatever time the provider reports.
const RATE_LIMIT_MAX: Duration = Duration::from_secs(3_600);
/// The interval between two checks for changes to the Secrets and ConfigMaps that a query used.
const OBJECTS_PERIOD: Duration = Duration::from_secs(2);

/// The next version number for a query result. It is global, so that a restarted query never repeats an earlier
/// version.
static VERSION: AtomicU64 = AtomicU64::new(1);

/// A handle to a provider query that is polled in the background. Dropping it stops the polling.
#[derive(Debug)]
pub(super) struct PolledQuery {
    pub(super) request: Request,
    known: watch::Receiver<VersionedResult>,
    signals: Arc<Signals>,
    task: AbortHandle,
    _memory: OwnedSemaphorePermit,
}

/// The version and the latest result of a provider query. The version is 0 before the first result.
type VersionedResult = (u64, Result<ProviderResponse, ProviderError>);

#[derive(Debug)]
struct Signals {
    wake: Notify,
    /// The time at which the query last succeeded or failed.
    answered_at: Mutex<Option<Instant>>,
}

impl Drop for PolledQuery {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl PolledQuery {
    pub(super) fn begin(shared: Arc<QueryContext>, request: Request, memory: OwnedSemaphorePermit) -> Self {
        let (known, last) = watch::channel((0, Err(ProviderError::Pending)));
        let signals = Arc::new(Signals { wake: Notify::new(), answered_at: Mutex::default() });
        let task = tokio::spawn(follow(shared, request.clone(), known, Arc::clone(&signals))).abort_handle();
        Self { request, known: last, signals, task, _memory: memory }
    }

    pub(super) fn last(&self) -> VersionedResult {
        self.known.borrow().clone()
    }

    pub(super) fn answered_at(&self) -> Option<Instant> {
        *self.signals.answered_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Repeats the query immediately.
    pub(super) fn wake(&self) {
        self.signals.wake.notify_one();
    }
}

impl QueryContext {
    /// Runs a provider query once. Returns its result, and the Secrets and ConfigMaps that it read.
    pub(super) async fn run_query(
        &self,
        request: &Request,
    ) -> (Result<ProviderResponse, ProviderError>, ObjectRevisions) {
        let reading = self.objects.read();
        let inquiry = QueryRun::new(request, &reading);
        let private_hosts = reading.private_hosts(&request.namespace);
        let seen = reading.seen();
        let answer = match inquiry {
            Ok(inquiry) => self.client.inquire(inquiry, private_hosts).await,
            Err(error) => Err(error),
        };
        (answer, seen)
    }
}

async fn follow(
    shared: Arc<QueryContext>,
    request: Request,
    known: watch::Sender<VersionedResult>,
    signals: Arc<Signals>,
) {
    let (mut failures, mut entries, mut woken) = (0, 0, false);
    let mut memory = None;
    loop {
        let began = Instant::now();
        let (mut answer, mut seen) = shared.run_query(&request).await;
        // A pull request that closes during pagination can hide another entry. A missing entry deletes Applications, so
        // confirm a shorter result with a second query.
        if answer.as_ref().is_ok_and(|answer| answer.len() < entries) {
            (answer, seen) = shared.run_query(&request).await;
        }
        // Free the previous result's memory reservation first.
        drop(memory.take());
        let answer = answer.and_then(|answer| {
            memory = Some(shared.reserve(answer.iter().map(Size::of_map).sum::<Size>().memory)?);
            Ok(answer)
        });
        match &answer {
            Ok(answer) => (failures, entries) = (0, answer.len()),
            Err(error) => {
                failures += 1;
                tracing::warn!(namespace = request.namespace, %error, "failed to query an SCM provider or plugin");
            }
        }
        let mut pause = pause(&answer, failures, &request, time_of_day(&(shared.objects.now.0)()));
        if woken {
            pause = pause.min(RECHECK_DELAY);
        }
        let is_changed = known.send_if_modified(|known| {
            let is_changed = known.1 != answer;
            if is_changed {
                *known = (VERSION.fetch_add(1, Ordering::Relaxed), answer);
            }
            is_changed
        });
        *signals.answered_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
        if is_changed {
            shared.changed.notify_one();
        }
        woken = tokio::select! {
            () = signals.wake.notified() => true,
            () = sleep(pause) => false,
            () = changed(&shared, &seen) => false,
        };
        sleep_until(began + GAP_MIN).await;
    }
}

/// Waits until one of the objects in `seen` changes.
async fn changed(shared: &QueryContext, seen: &ObjectRevisions) {
    if seen.is_empty() {
        return std::future::pending().await;
    }
    while !shared.objects.differ(seen) {
        sleep(OBJECTS_PERIOD).await;
    }
}

/// Returns the delay before a query is repeated: its poll interval, the time until a rate limit resets, or a backoff
/// after a failure.
fn pause(answer: &Result<ProviderResponse, ProviderError>, failures: u32, request: &Request, now: Millis) -> Duration {
    let period = Duration::from_secs(request.period_seconds);
    let milliseconds = |time: u64| Duration::from_millis(time).clamp(RETRY, RATE_LIMIT_MAX);
    let pause = match answer {
        Ok(_) => period,
        Err(ProviderError::RateLimited { reset: Reset::At(time), .. }) => milliseconds(time.since(now).0),
        Err(ProviderError::RateLimited { reset: Reset::After(time), .. }) => milliseconds(time.0),
        Err(_) => Backoff::doubling(RETRY, period.min(RETRY_MAX)).delay(failures.saturating_sub(1)),
    };
    // Add up to 10% of jitter, fixed per query, so that the queries to one server do not all run at once.
    let share = request.key().bytes().fold(0, u8::wrapping_add);
    pause + pause / 2560 * u32::from(share)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use windlass_generate::provider::ProviderQuery;

    use super::*;

    fn is_about(pause: Duration, expected: Duration) -> bool {
        (expected..=expected + expected / 10).contains(&pause)
    }

    fn request(name: String, period_seconds: u64) -> Request {
        Request {
            namespace: "argocd".to_owned(),
            question: ProviderQuery::Plugin(Box::default(), name),
            period_seconds,
        }
    }

    fn limited(reset: Reset) -> Result<ProviderResponse, ProviderError> {
        Err(ProviderError::RateLimited { call: String::new(), reset })
    }

    #[test]
    fn a_rate_limit_is_respected_within_bounds_whatever_the_server_reports() {
        let cases = [
            (Reset::After(Millis(0)), RETRY),
            (Reset::After(Millis::from_secs(600)), Duration::from_secs(600)),
            (Reset::After(Millis(u64::MAX)), RATE_LIMIT_MAX),
            (Reset::At(Millis(0)), RETRY),
            (Reset::At(Millis(u64::MAX)), RATE_LIMIT_MAX),
        ];
        for (reset, expected) in cases {
            let pause = pause(&limited(reset), 1, &request("shop".to_owned(), 60), Millis(1));
            assert!(is_about(pause, expected), "{pause:?} instead of {expected:?}");
        }
    }

    proptest! {
        #![proptest_config(crate::testing::seeded())]

        #[test]
        fn retries_double_up_to_the_poll_interval(
            name in "[a-z]{1,8}",
            period in 1..86_400_u64,
            failures in prop_oneof![1..20_u32, Just(u32::MAX)],
        ) {
            let (request, period) = (request(name, period), Duration::from_secs(period));
            prop_assert!(is_about(pause(&Ok(Arc::default()), 0, &request, Millis(1)), period));
            let expected = (RETRY * (1 << (failures - 1).min(20))).min(period);
            prop_assert!(is_about(pause(&limited(Reset::Unknown), failures, &request, Millis(1)), expected));
        }
    }
}

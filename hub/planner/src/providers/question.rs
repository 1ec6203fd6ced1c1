//! One question: asked, kept, asked again.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::{Notify, OwnedSemaphorePermit, watch},
    task::AbortHandle,
    time::{Instant, sleep, sleep_until},
};
use windlass_generate::{
    Size,
    provider::{Answer, Inquiry, ProviderError, Request, Reset},
};
use windlass_hub_state::replica::wall_clock;

use super::{Shared, objects::Seen};

/// Between two askings, whatever wakes a question: events come in bursts.
const GAP_MIN: Duration = Duration::from_secs(1);
/// After an event a question is asked once more: what a forge lists may be older than its events.
const SECOND_LOOK: Duration = Duration::from_secs(10);
/// After the first failure; doubles up to the question's period.
const RETRY: Duration = Duration::from_secs(15);
/// The longest that a server's rate limit is believed.
const RATE_LIMIT_MAX: Duration = Duration::from_secs(3_600);
/// Between two looks at the Secrets and ConfigMaps that were used.
const OBJECTS_PERIOD: Duration = Duration::from_secs(2);

/// Numbers answers over all questions, so that one that begins anew is never taken for its predecessor.
static VERSION: AtomicU64 = AtomicU64::new(1);

/// A question that is followed. Ends when dropped.
#[derive(Debug)]
pub(super) struct Question {
    pub(super) request: Request,
    known: watch::Receiver<Known>,
    signals: Arc<Signals>,
    task: AbortHandle,
    _memory: OwnedSemaphorePermit,
}

/// The newest answer; version 0 before the first.
type Known = (u64, Result<Answer, ProviderError>);

#[derive(Debug)]
struct Signals {
    wake: Notify,
    /// Wall time of the last answer or failure, in milliseconds.
    answered_at: AtomicU64,
}

impl Drop for Question {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Question {
    pub(super) fn begin(shared: Arc<Shared>, request: Request, memory: OwnedSemaphorePermit) -> Self {
        let (known, last) = watch::channel((0, Err(ProviderError::Pending)));
        let signals = Arc::new(Signals { wake: Notify::new(), answered_at: AtomicU64::new(0) });
        let task = tokio::spawn(follow(shared, request.clone(), known, Arc::clone(&signals))).abort_handle();
        Self { request, known: last, signals, task, _memory: memory }
    }

    pub(super) fn last(&self) -> Known {
        self.known.borrow().clone()
    }

    pub(super) fn answered_at(&self) -> u64 {
        self.signals.answered_at.load(Ordering::Relaxed)
    }

    /// Asks again at once.
    pub(super) fn wake(&self) {
        self.signals.wake.notify_one();
    }
}

impl Shared {
    /// Asks once.
    pub(super) async fn ask(&self, request: &Request) -> (Result<Answer, ProviderError>, Seen) {
        let reading = self.objects.read();
        let inquiry = Inquiry::new(request, &reading);
        let seen = reading.seen();
        let answer = match inquiry {
            Ok(inquiry) => self.client.inquire(inquiry).await,
            Err(error) => Err(error),
        };
        (answer, seen)
    }
}

async fn follow(shared: Arc<Shared>, request: Request, known: watch::Sender<Known>, signals: Arc<Signals>) {
    let (mut failures, mut entries, mut woken) = (0, 0, false);
    let mut memory = None;
    loop {
        let began = Instant::now();
        let (mut answer, mut seen) = shared.ask(&request).await;
        // Something that is closed while pages are read can hide another entry. Fewer entries than before are believed only
        // when they are seen twice, since each that is missing takes Applications away.
        if answer.as_ref().is_ok_and(|answer| answer.len() < entries) {
            (answer, seen) = shared.ask(&request).await;
        }
        // The new answer replaces the previous one.
        drop(memory.take());
        let answer = answer.and_then(|answer| {
            memory = Some(shared.reserve(answer.iter().map(Size::of_map).sum::<Size>().memory)?);
            Ok(answer)
        });
        match &answer {
            Ok(answer) => (failures, entries) = (0, answer.len()),
            Err(error) => {
                failures += 1;
                tracing::warn!(namespace = request.namespace, %error, "a generator's question has no answer");
            }
        }
        let mut pause = pause(&answer, failures, &request);
        if woken {
            pause = pause.min(SECOND_LOOK);
        }
        let is_news = known.send_if_modified(|known| {
            let is_news = known.1 != answer;
            if is_news {
                *known = (VERSION.fetch_add(1, Ordering::Relaxed), answer);
            }
            is_news
        });
        signals.answered_at.store(wall_clock().0, Ordering::Relaxed);
        if is_news {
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

/// Waits until an object that was read differs.
async fn changed(shared: &Shared, seen: &Seen) {
    if seen.is_empty() {
        return std::future::pending().await;
    }
    while !shared.objects.differ(seen) {
        sleep(OBJECTS_PERIOD).await;
    }
}

/// How long the answer is good for.
fn pause(answer: &Result<Answer, ProviderError>, failures: u32, request: &Request) -> Duration {
    let period = Duration::from_secs(request.period_seconds);
    let milliseconds = |time: u64| Duration::from_millis(time).clamp(RETRY, RATE_LIMIT_MAX);
    let pause = match answer {
        Ok(_) => period,
        Err(ProviderError::RateLimited { reset: Reset::At(time), .. }) => {
            milliseconds(time.0.saturating_sub(wall_clock().0))
        }
        Err(ProviderError::RateLimited { reset: Reset::After(time), .. }) => milliseconds(time.0),
        Err(_) => RETRY.saturating_mul(1 << failures.saturating_sub(1).min(16)).min(period),
    };
    // Up to a tenth more, always the same for one question: those of a server are not all asked at once.
    let share = request.key().bytes().fold(0, u8::wrapping_add);
    pause + pause / 2560 * u32::from(share)
}

//! The history of client operations, with the time of each request and response.
//!
//! Each key is a register that is either absent or contains one value. No two operations write the same value, so a
//! value identifies a `resourceVersion`, and a compare-and-swap can name the expected version by its value.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

/// The action that a client requested on a register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// A linearizable read.
    Read,
    /// Creates the register with this value. The register must not exist.
    Create(u64),
    /// Replaces the register's value (compare-and-swap).
    Swap {
        /// The value that the register must contain for the swap to succeed.
        expected: u64,
        value: u64,
    },
    /// Deletes the register if it contains this value.
    Delete(u64),
}

/// The outcome of an operation as observed by the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A read returned this value, or `None` if the register did not exist.
    Saw(Option<u64>),
    /// A write took effect.
    Done,
    /// A write was rejected because its precondition failed. Nothing changed.
    Refused,
    /// The response was missing or inconclusive. The write may have taken effect, or may still do so.
    Unknown,
}

/// One operation on one key. Times are nanoseconds since the start of the recorder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The number of the client. Each client runs one operation at a time.
    pub client: usize,
    pub action: Action,
    pub outcome: Outcome,
    /// The time at which the request was sent.
    pub invoked: u64,
    /// The time at which the response arrived. Meaningless if the outcome is unknown.
    pub returned: u64,
}

/// The request and response times of the successful attempt of a write.
#[derive(Clone, Copy, Debug)]
pub struct Acknowledgement {
    pub sent: Instant,
    pub answered: Instant,
}

/// The shared record of all client operations in one run.
#[derive(Debug)]
pub struct Recorder {
    start: Instant,
    inner: Mutex<RecorderState>,
}

#[derive(Debug, Default)]
struct RecorderState {
    operations: BTreeMap<String, Vec<Operation>>,
    acknowledgements: Vec<Acknowledgement>,
    counts: Counts,
}

/// The number of client operations by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub reads: u64,
    pub writes: u64,
    /// Writes that were rejected because their precondition failed.
    pub refused: u64,
    /// Writes whose outcome the client does not know.
    pub unknown: u64,
    /// Reads that the hub marked as possibly stale. They are excluded from the history.
    pub labelled: u64,
    /// Failed attempts that were retried.
    pub retries: u64,
    /// Operations that failed after all retries. A user would have seen an error.
    pub abandoned: u64,
}

impl Default for Recorder {
    fn default() -> Self {
        Self { start: Instant::now(), inner: Mutex::default() }
    }
}

impl Recorder {
    /// Converts `time` to nanoseconds since the recorder started, the unit that [`Operation`] uses.
    #[must_use]
    pub fn at(&self, time: Instant) -> u64 {
        u64::try_from(time.saturating_duration_since(self.start).as_nanos()).unwrap_or(u64::MAX)
    }

    pub fn record(&self, key: &str, operation: Operation) {
        let mut inner = self.lock();
        let counts = &mut inner.counts;
        match operation.outcome {
            Outcome::Saw(_) => counts.reads += 1,
            Outcome::Done => counts.writes += 1,
            Outcome::Refused => counts.refused += 1,
            Outcome::Unknown => counts.unknown += 1,
        }
        inner.operations.entry(key.to_owned()).or_default().push(operation);
    }

    /// Records the request and response times of an acknowledged write.
    pub fn acknowledge(&self, acknowledgement: Acknowledgement) {
        self.lock().acknowledgements.push(acknowledgement);
    }

    /// Counts a read that the hub marked as possibly stale.
    pub fn count_stale_read(&self) {
        self.lock().counts.labelled += 1;
    }

    /// Counts a retried attempt.
    pub fn count_retry(&self) {
        self.lock().counts.retries += 1;
    }

    /// Counts an operation that failed after all retries.
    pub fn count_abandoned(&self) {
        self.lock().counts.abandoned += 1;
    }

    #[must_use]
    pub fn counts(&self) -> Counts {
        self.lock().counts
    }

    /// Returns the recorded operations, grouped by key.
    #[must_use]
    pub fn operations(&self) -> BTreeMap<String, Vec<Operation>> {
        self.lock().operations.clone()
    }

    /// Returns the time from `moment` until the first acknowledgement of a write that was sent after `moment`.
    #[must_use]
    pub fn next_acknowledged(&self, moment: Instant) -> Option<Duration> {
        let inner = self.lock();
        let later = inner.acknowledgements.iter().rev().take_while(|one| one.answered >= moment);
        later.filter(|one| one.sent >= moment).map(|one| one.answered.saturating_duration_since(moment)).min()
    }

    /// Returns the longest interval between `from` and `to` in which no write was acknowledged.
    #[must_use]
    pub fn longest_gap(&self, from: Instant, to: Instant) -> Duration {
        let inner = self.lock();
        let answered = inner.acknowledgements.iter().map(|one| one.answered);
        let mut times: Vec<Instant> = answered.filter(|time| (from..to).contains(time)).collect();
        times.extend([from, to]);
        times.sort();
        let gaps = times.iter().zip(times.iter().skip(1)).map(|(one, next)| next.saturating_duration_since(*one));
        gaps.max().unwrap_or_default()
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, RecorderState> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

//! Decides when the next message is sent to each destination: in order, with backoff, rate-limited and summarized.
//!
//! This module does no I/O, and its time is the leader's monotonic clock. None of its state is replicated, so a new
//! leader retries every destination at once.

use std::collections::BTreeMap;

use windlass_formats::{backoff::Backoff, fair::FairShare, time::Millis};
use windlass_hub_core::notifications::{Destination, Notifications};

use super::outbox::{Attempt, AttemptResult, Share};

/// The delays after failed attempts. The maximum applies even if the service requests a longer delay.
const RETRY: Backoff<Millis> = Backoff::doubling(Millis::from_secs(1), Millis::from_secs(300));
/// The maximum number of concurrent attempts for one central service or one tenant.
pub(super) const CONCURRENT_MAX: usize = 8;
/// The number of waiting messages above which people get a summary instead.
pub(super) const SUMMARY_ABOVE: usize = 20;
/// The maximum number of messages in one summary. They leave the queue in one Raft command.
pub(super) const SUMMARY_MAX: usize = 400;

/// The readers of a destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Audience {
    /// Chat and mail, where a summary is more useful than a flood.
    People,
    /// Webhooks, commit statuses and incidents, which need every message in its own format.
    Programs,
}

impl Audience {
    /// Returns the number of requests that may be sent without a pause, and the interval between further requests.
    pub(super) const fn rate(self) -> (u64, Millis) {
        match self {
            Self::People => (20, Millis::from_secs(2)),
            Self::Programs => (100, Millis(100)),
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Lane {
    /// Whether an attempt is running, or its result is not stored yet.
    is_busy: bool,
    /// Whether the rate limit has delayed the waiting messages.
    is_throttled: bool,
    /// The message that waits for a retry, and the time of that retry.
    retry: Option<(u64, Millis)>,
    /// The time at which the whole burst is available again.
    rested_at: Millis,
}

/// The send schedule of all destinations.
#[derive(Debug, Default)]
pub(super) struct Pacer {
    lanes: BTreeMap<Destination, Lane>,
}

impl Pacer {
    pub(super) fn is_busy(&self, destination: &Destination) -> bool {
        self.lanes.get(destination).is_some_and(|lane| lane.is_busy)
    }

    /// Returns the attempts to start now. Their destinations are busy until [`Self::release`].
    pub(super) fn start(
        &mut self,
        records: &Notifications,
        now: Millis,
        audience: impl Fn(&Destination) -> Audience,
    ) -> Vec<Attempt> {
        self.lanes.retain(|to, lane| lane.is_busy || lane.rested_at > now || records.queue(to).next().is_some());
        let mut running: BTreeMap<Share, usize> = BTreeMap::new();
        for (to, _) in self.lanes.iter().filter(|(_, lane)| lane.is_busy) {
            *running.entry(Share::of(to)).or_default() += 1;
        }
        let oldest = records.destinations().filter_map(|(to, size)| Some((records.queue(to).next()?, to, size)));
        let mut oldest: Vec<_> = oldest.collect();
        // Neither recipients that keep failing nor a project with many recipients may take the turns of the others.
        oldest.sort_by_key(|((number, _), ..)| *number);
        let mut turns = FairShare::new(0);
        let mut oldest: Vec<_> = oldest
            .into_iter()
            .map(|entry| {
                let header = &entry.0.1.header;
                turns.take(&header.project, 1);
                ((header.attempts, turns.used_by(&header.project), entry.0.0), entry)
            })
            .collect();
        oldest.sort_by_key(|(order, _)| *order);
        let mut attempts = Vec::new();
        for (_, ((first, message), to, size)) in oldest {
            let (lane, running) =
                (self.lanes.entry(to.clone()).or_default(), running.entry(Share::of(to)).or_default());
            let is_waiting = lane.retry.is_some_and(|(number, at)| number == first && at > now);
            if lane.is_busy || is_waiting || *running >= CONCURRENT_MAX {
                continue;
            }
            let audience = audience(to);
            let (burst, interval) = audience.rate();
            if lane.rested_at > now.plus(Millis(interval.0 * (burst - 1))) {
                lane.is_throttled = true;
                continue;
            }
            let is_storm = audience == Audience::People && (lane.is_throttled || size.messages > SUMMARY_ABOVE);
            let rested_at = lane.rested_at.max(now).plus(interval);
            *lane = Lane { is_busy: true, is_throttled: false, retry: None, rested_at };
            *running += 1;
            let messages = if is_storm { size.messages.min(SUMMARY_MAX) } else { 1 };
            attempts.push(Attempt { destination: to.clone(), first, messages, earlier: message.header.attempts });
        }
        attempts
    }

    /// Allows the next attempt at a destination, after the result of this one has been stored.
    pub(super) fn release(&mut self, attempt: &Attempt, result: &AttemptResult, now: Millis) {
        let Some(lane) = self.lanes.get_mut(&attempt.destination) else { return };
        let backoff = RETRY.delay(attempt.earlier);
        let delay = match result {
            AttemptResult::Sent { .. } => None,
            AttemptResult::Unavailable { retry_after, .. } => Some(backoff.max(retry_after.unwrap_or_default())),
            AttemptResult::Rejected { .. } => Some(backoff),
        };
        lane.is_busy = false;
        lane.retry = delay.map(|delay| (attempt.first, now.plus(delay.min(RETRY.max))));
    }
}

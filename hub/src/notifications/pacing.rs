//! Decides when the next message is sent to each destination: in order, with backoff, rate-limited and summarized.
//! Each project has its own order and retries at a destination, and the projects take turns within its rate limit.
//!
//! This module does no I/O, and its time is the leader's monotonic clock. None of its state is replicated, so a new
//! leader retries every destination at once.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use windlass_formats::{backoff::Backoff, fair::FairShare, time::Millis};
use windlass_hub_core::notifications::{Destination, Notifications, Subject};
use windlass_notify::services::Service;

use super::outbox::{Attempt, AttemptResult, Share, set_aside_messages};

/// The delays after failed attempts. A service can request a longer one.
const RETRY: Backoff<Millis> = Backoff::doubling(Millis::from_secs(1), Millis::from_secs(300));
/// The maximum number of concurrent attempts for one central service or one tenant. As many more are reserved for the
/// projects that have none.
pub(super) const CONCURRENT_MAX: usize = 8;
/// The number of waiting messages above which people get a summary instead.
pub(super) const SUMMARY_ABOVE: usize = 20;
/// The maximum number of messages in one summary. They leave the queue in one Raft command.
pub(super) const SUMMARY_MAX: usize = 400;

/// The number of requests that create content in each period. GitHub allows 80 in a minute and 500 in an hour.
const GITHUB_LIMITS: [(usize, Millis); 2] = [(75, Millis::from_secs(60)), (GITHUB_HOURLY_MAX, GITHUB_HOUR)];
const GITHUB_HOURLY_MAX: usize = 480;
const GITHUB_HOUR: Millis = Millis::from_secs(3_600);

/// The readers of a destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Audience {
    /// Chat and mail, where a summary is more useful than a flood.
    People,
    /// Webhooks and incidents, which need every message in its own format.
    Programs,
    /// Like `Programs`, but all recipients of the service also share GitHub's limits.
    Github,
}

impl Audience {
    /// Returns the number of requests that may be sent without a pause, and the interval between further requests.
    pub(super) const fn rate(self) -> (u64, Millis) {
        match self {
            Self::People => (20, Millis::from_secs(2)),
            Self::Programs | Self::Github => (100, Millis(100)),
        }
    }
}

/// The messages of one project for one destination.
#[derive(Clone, Copy, Debug, Default)]
struct Lane {
    /// Whether an attempt is running, or its result is not stored yet.
    is_busy: bool,
    /// Whether the rate limit has delayed the waiting messages.
    is_throttled: bool,
    /// The serial number of its last attempt.
    served: u64,
}

#[derive(Debug, Default)]
struct DestinationPace {
    /// The lanes by project.
    lanes: BTreeMap<String, Lane>,
    /// The numbers of the messages that wait for a retry, each with the time of that retry.
    retries: BTreeMap<u64, Millis>,
    /// The time at which the whole burst is available again.
    rested_at: Millis,
    /// The end of the pause that the service has requested.
    resumes_at: Millis,
    /// The settings with which the pause was requested.
    service: Option<Arc<Service>>,
}

/// The times of one service's newest requests to GitHub, oldest first.
#[derive(Debug, Default)]
struct GithubUse(VecDeque<Millis>);

impl GithubUse {
    fn has_room(&self, now: Millis) -> bool {
        GITHUB_LIMITS
            .iter()
            .all(|(count, period)| self.0.iter().nth_back(count - 1).is_none_or(|at| now.since(*at) > *period))
    }

    fn take(&mut self, requests: usize, now: Millis) {
        self.0.extend(std::iter::repeat_n(now, requests));
        // The requests in progress can still be taken back.
        self.0.drain(..self.0.len().saturating_sub(GITHUB_HOURLY_MAX + CONCURRENT_MAX * 2));
    }
}

/// The send schedule of all destinations.
#[derive(Debug, Default)]
pub(super) struct Pacer {
    destinations: BTreeMap<Destination, DestinationPace>,
    /// The use of GitHub's limits, by tenant and service.
    github: BTreeMap<(Option<String>, String), GithubUse>,
    started: u64,
}

impl Pacer {
    fn lane(&self, destination: &Destination, project: &str) -> Lane {
        self.destinations.get(destination).and_then(|pace| pace.lanes.get(project)).copied().unwrap_or_default()
    }

    pub(super) fn is_busy(&self, destination: &Destination, project: &str) -> bool {
        self.lane(destination, project).is_busy
    }

    /// Returns whether a destination has no attempt in progress, and has requested no pause.
    pub(super) fn is_idle(&self, destination: &Destination, now: Millis) -> bool {
        let pace = self.destinations.get(destination);
        pace.is_none_or(|pace| pace.resumes_at <= now && pace.lanes.values().all(|lane| !lane.is_busy))
    }

    /// Sends nothing to a destination before `until`.
    pub(super) fn pause(&mut self, destination: &Destination, until: Millis) {
        let pace = self.destinations.entry(destination.clone()).or_default();
        pace.resumes_at = pace.resumes_at.max(until);
    }

    /// Ends the pause of each destination whose service has new settings, because they can name another server.
    pub(super) fn follow_settings(&mut self, service: impl Fn(&Destination) -> Option<Arc<Service>>) {
        for (to, pace) in &mut self.destinations {
            // An attempt in progress can still return a pause for the earlier settings.
            let is_busy = pace.service.is_some() && pace.lanes.values().any(|lane| lane.is_busy);
            let Some(current) = service(to).filter(|_| !is_busy) else { continue };
            if pace.service.as_ref().is_some_and(|known| *known != current) {
                pace.resumes_at = Millis(0);
            }
            pace.service = Some(current);
        }
    }

    /// Returns the attempts to start now. Their lanes are busy until [`Self::release`]. `audience` returns `None` for a
    /// destination that must wait.
    pub(super) fn start(
        &mut self,
        records: &Notifications,
        now: Millis,
        audience: impl Fn(&Destination) -> Option<Audience>,
    ) -> Vec<Attempt> {
        let mut running: BTreeMap<Share, FairShare> = BTreeMap::new();
        let slots = || FairShare::new(CONCURRENT_MAX * 2);
        self.destinations.retain(|to, pace| {
            pace.retries.retain(|_, at| *at > now);
            let busy: Vec<_> = pace.lanes.iter().filter(|(_, lane)| lane.is_busy).collect();
            for (project, _) in &busy {
                running.entry(Share::of(to)).or_insert_with(slots).take(project, 1);
            }
            !busy.is_empty() || pace.rested_at.max(pace.resumes_at) > now || records.queue(to).next().is_some()
        });
        self.github.retain(|_, used| used.0.back().is_some_and(|at| now.since(*at) <= GITHUB_HOUR));
        // The lane that has waited longest goes first, so neither a flood nor a failing recipient takes the turns of others.
        let mut waiting = waiting(records);
        waiting.sort_by_cached_key(|Candidate { attempt, fixed_size }| {
            (self.lane(&attempt.destination, &attempt.project).served, fixed_size.is_some(), attempt.first)
        });
        let mut attempts = Vec::new();
        for Candidate { attempt, fixed_size } in waiting {
            let running = running.entry(Share::of(&attempt.destination)).or_insert_with(slots);
            let reserved = if running.used_by(&attempt.project) == 0 { 0 } else { CONCURRENT_MAX };
            let pace = self.destinations.entry(attempt.destination.clone()).or_default();
            let lane = pace.lanes.entry(attempt.project.clone()).or_default();
            let is_waiting = pace.retries.contains_key(&attempt.first);
            if lane.is_busy || is_waiting || pace.resumes_at > now || running.free() <= reserved {
                continue;
            }
            let Some(audience) = audience(&attempt.destination) else { continue };
            let (burst, interval) = audience.rate();
            if pace.rested_at > now.plus(Millis(interval.0 * (burst - 1))) {
                lane.is_throttled = true;
                continue;
            }
            if audience == Audience::Github {
                let used = self.github.entry(service_of(&attempt.destination)).or_default();
                if !used.has_room(now) {
                    continue;
                }
                used.take(1, now);
            }
            let is_storm = audience == Audience::People && (lane.is_throttled || attempt.messages > SUMMARY_ABOVE);
            self.started += 1;
            *lane = Lane { is_busy: true, is_throttled: false, served: self.started };
            pace.rested_at = pace.rested_at.max(now).plus(interval);
            running.take(&attempt.project, 1);
            let messages = if is_storm || fixed_size.is_some() { attempt.messages.min(SUMMARY_MAX) } else { 1 };
            attempts.push(Attempt { messages, ..attempt });
        }
        attempts
    }

    /// Replaces the one request that [`Self::start`] has counted against GitHub's limits with the real number.
    pub(super) fn count_github_writes(&mut self, attempt: &Attempt, writes: usize, now: Millis) {
        if let Some(used) = self.github.get_mut(&service_of(&attempt.destination)) {
            used.0.pop_back();
            used.take(writes, now);
        }
    }

    /// Allows the next attempt in a lane, after the result of this one has been stored.
    pub(super) fn release(&mut self, attempt: &Attempt, result: &AttemptResult, now: Millis) {
        let Some(pace) = self.destinations.get_mut(&attempt.destination) else { return };
        let Some(lane) = pace.lanes.get_mut(&attempt.project) else { return };
        let retry_at = now.plus(RETRY.delay(attempt.earlier));
        lane.is_busy = false;
        match result {
            AttemptResult::Sent { .. } | AttemptResult::Adjusted { .. } | AttemptResult::Replaced => {}
            AttemptResult::Identified { .. } => {
                // No request was made.
                pace.rested_at = pace.rested_at.since(Audience::Programs.rate().1);
            }
            AttemptResult::Unavailable { retry_after, .. } => {
                pace.retries.insert(attempt.first, retry_at);
                pace.resumes_at = pace.resumes_at.max(now.plus(retry_after.unwrap_or_default()));
            }
            AttemptResult::Rejected { .. } => {
                pace.retries.insert(attempt.first, retry_at);
            }
        }
    }
}

fn service_of(destination: &Destination) -> (Option<String>, String) {
    (destination.tenant.clone(), destination.service.clone())
}

/// Messages that can be the next attempt of their lane.
struct Candidate {
    attempt: Attempt,
    /// The number of messages in a mail that is set aside. Its retries must contain the same messages.
    fixed_size: Option<usize>,
}

/// Returns the candidates of each lane: every mail that is set aside, and all other waiting messages together.
fn waiting(records: &Notifications) -> Vec<Candidate> {
    let mut all = Vec::new();
    for (to, _) in records.destinations() {
        let mut lanes = BTreeMap::<&str, Vec<Candidate>>::new();
        let mut oldest = BTreeMap::<&Subject, &str>::new();
        let mut blocked = BTreeSet::new();
        for (first, message) in records.queue(to) {
            let (project, earlier) = (&message.header.project, message.header.attempts);
            let fixed_size = if earlier > 0 { set_aside_messages(records, to, first) } else { None };
            // The messages of an Application stay in order when it moves to another project.
            if *oldest.entry(&message.header.subject).or_insert(project) != project.as_str() {
                blocked.insert(first);
            }
            let lane = lanes.entry(project).or_default();
            if let Some(last) = lane.last_mut()
                && fixed_size.is_none()
                && last.fixed_size.is_none_or(|size| last.attempt.messages < size)
            {
                last.attempt.messages += 1;
                continue;
            }
            let attempt = Attempt { destination: to.clone(), project: project.clone(), first, messages: 1, earlier };
            lane.push(Candidate { attempt, fixed_size });
        }
        all.extend(lanes.into_values().flatten().filter(|it| !blocked.contains(&it.attempt.first)));
    }
    all
}

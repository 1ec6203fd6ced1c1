//! The time of day that the uplink and the executor share. The uplink records the hub's time, and the executor reads
//! the result.

use serde_json::Value;
use tokio::{sync::watch, time::Instant};
use windlass_engine::sync::TimeOfDay;
use windlass_formats::{json, time::Millis};
use windlass_protocol::clock::{CLOCK_SKEW, ClockOffset, SKEW_TOLERATED};

use super::{
    Clock,
    source::{Reading, TimeSource},
    wall,
};

/// The agent's monotonic clock and its time of day. Clones share their state.
#[derive(Clone, Debug)]
pub(crate) struct SharedTime {
    clock: Clock,
    source: watch::Sender<TimeSource>,
}

impl SharedTime {
    pub(crate) fn start() -> Self {
        let clock = Clock::start();
        Self { clock, source: watch::Sender::new(TimeSource::new(clock.now())) }
    }

    /// Returns the time for a new executor. It keeps the hub's time if the process knows it, and otherwise waits for it.
    pub(crate) fn for_new_term(&self) -> Self {
        self.source.send_modify(|source| source.restart_wait(self.clock.now()));
        self.clone()
    }

    /// Returns the monotonic clock to which [`Self::time_of_day`] refers.
    pub(crate) const fn clock(&self) -> Clock {
        self.clock
    }

    pub(crate) fn time_of_day(&self) -> TimeOfDay {
        self.source.borrow().time_of_day(self.read())
    }

    /// Returns the current time of day.
    pub(crate) fn now(&self) -> Millis {
        self.time_of_day().offset.apply(self.clock.now())
    }

    /// Returns when the wait for a hub's time ends, while it lasts.
    pub(crate) fn provisional_until(&self) -> Option<Instant> {
        self.source.borrow().waits_until(self.read()).map(|until| self.clock.instant(until))
    }

    /// Returns a receiver that is notified when a hub sends its time or a session ends.
    pub(crate) fn subscribe(&self) -> TimeChanges {
        TimeChanges(self.source.subscribe())
    }

    fn read(&self) -> Reading {
        Reading { monotonic: self.clock.now(), system: wall() }
    }
}

/// Notifications that the time of day may have changed.
#[derive(Debug)]
pub(crate) struct TimeChanges(watch::Receiver<TimeSource>);

impl TimeChanges {
    /// Waits for the next notification; `None` once all senders are gone.
    pub(crate) async fn next(&mut self) -> Option<()> {
        self.0.changed().await.ok()
    }
}

/// A session's handle for recording the hub's time. While it exists, the hub's time overrides changes to the system
/// clock.
#[derive(Debug)]
pub(crate) struct SessionTime {
    time: SharedTime,
    /// The clock skew that this session last reported to the hub.
    reported_skew: Option<ClockOffset>,
}

impl SessionTime {
    pub(crate) fn new(time: &SharedTime) -> Self {
        Self { time: time.clone(), reported_skew: None }
    }

    /// Records the time that the hub sent.
    pub(crate) fn record(&self, hub: Millis) {
        self.time.source.send_modify(|source| source.record(hub, self.time.read()));
    }

    /// Returns whether the clock skew has changed enough to be reported again. Small changes are ignored, because each
    /// report causes a write on every hub.
    pub(crate) fn has_new_skew(&self) -> bool {
        match (self.skew(), self.reported_skew) {
            (Some(skew), Some(reported)) => skew.distance(reported) > SKEW_TOLERATED,
            // Hysteresis: a skew near the threshold must not be reported and withdrawn repeatedly.
            (None, Some(reported)) => reported.distance(self.difference()).0 > SKEW_TOLERATED.0 / 2,
            (skew, None) => skew.is_some(),
        }
    }

    /// Adds the clock skew, if it is large, to the cluster facts that are about to be sent.
    pub(crate) fn add_skew(&mut self, facts: &mut Value) {
        let skew = self.skew();
        if let Some(skew) = skew {
            if self.has_new_skew() {
                tracing::warn!(
                    seconds = skew.as_secs(),
                    "the system clock differs from the hub's clock; the agent uses the hub's time"
                );
            }
            json::set(facts, &[CLOCK_SKEW], skew.as_secs().into());
        }
        self.reported_skew = skew;
    }

    fn skew(&self) -> Option<ClockOffset> {
        self.time.source.borrow().skew(self.time.read())
    }

    fn difference(&self) -> ClockOffset {
        ClockOffset::between(self.time.now(), wall())
    }
}

impl Drop for SessionTime {
    fn drop(&mut self) {
        self.time.source.send_modify(TimeSource::end_session);
    }
}

//! Chooses between the hub's time and the system clock for the agent's time of day. The caller supplies the clock
//! readings.
//!
//! - During a session it is the hub's, advanced by the monotonic clock.
//! - After a session it stays the hub's until the system clock is set, since a wrong clock is still wrong when the hub is gone.
//! - Otherwise it is the system clock's current time.

use windlass_engine::sync::TimeOfDay;
use windlass_formats::time::Millis;
use windlass_protocol::clock::ClockOffset;

/// How long a starting agent waits for a hub's time before it evaluates sync windows by its system clock. It allows for several
/// attempts to connect.
const HUB_WAIT: Millis = Millis::from_secs(20);
/// The largest drift between the system clock and the monotonic clock that is ignored. A larger one means that the
/// system clock was set, or that the machine was suspended.
const STEP_MIN: Millis = Millis::from_secs(5);

/// Simultaneous readings of the monotonic clock and the system clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    pub(super) monotonic: Millis,
    pub(super) system: Millis,
}

impl Reading {
    fn system_offset(self) -> ClockOffset {
        ClockOffset::between(self.monotonic, self.system)
    }
}

/// The offsets of the hub's clock and of the system clock from the monotonic clock, measured when the hub sent its
/// time.
#[derive(Clone, Copy, Debug)]
struct HubSample {
    hub: ClockOffset,
    system: ClockOffset,
}

/// The hub's recent time samples, from which the time of day is computed.
#[derive(Debug)]
pub(super) struct TimeSource {
    /// The monotonic time until which the agent waits for a hub; `None` once one has responded.
    waits_until: Option<Millis>,
    sample: Option<HubSample>,
    /// The hub's clock offset according to its latest time message, or `None` outside a session.
    in_session: Option<ClockOffset>,
}

impl TimeSource {
    pub(super) const fn new(started_at: Millis) -> Self {
        Self { waits_until: Some(started_at.plus(HUB_WAIT)), sample: None, in_session: None }
    }

    /// Records a time message. A delayed message makes the hub's clock look late, so the later of the last two is used.
    pub(super) fn record(&mut self, hub: Millis, now: Reading) {
        let offset = ClockOffset::between(now.monotonic, hub);
        let hub = self.in_session.replace(offset).map_or(offset, |previous| previous.max(offset));
        self.sample = Some(HubSample { hub, system: now.system_offset() });
        self.waits_until = None;
    }

    /// Waits for a hub's time from `now` on, unless a hub has sent it before.
    pub(super) const fn restart_wait(&mut self, now: Millis) {
        if self.sample.is_none() {
            self.waits_until = Some(now.plus(HUB_WAIT));
        }
    }

    pub(super) const fn end_session(&mut self) {
        self.in_session = None;
    }

    /// Returns the monotonic time at which the wait for a hub ends, while it lasts.
    pub(super) fn waits_until(&self, now: Reading) -> Option<Millis> {
        self.waits_until.filter(|until| now.monotonic < *until)
    }

    pub(super) fn time_of_day(&self, now: Reading) -> TimeOfDay {
        let system = now.system_offset();
        let is_valid = |sample: &HubSample| self.in_session.is_some() || sample.system.distance(system) <= STEP_MIN;
        let offset = self.sample.filter(is_valid).map_or(system, |sample| sample.hub);
        TimeOfDay { offset, is_provisional: self.waits_until(now).is_some() }
    }

    /// Returns how far the system clock is ahead of the hub's, if the difference is large.
    pub(super) fn skew(&self, now: Reading) -> Option<ClockOffset> {
        let time = self.time_of_day(now).offset.apply(now.monotonic);
        Some(ClockOffset::between(time, now.system)).filter(|skew| skew.is_large())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600;
    const NOON: i64 = 1_800_000_000;

    /// Returns the true time, this many seconds after the start.
    fn true_time(seconds: i64) -> Millis {
        Millis::from_secs(u64::try_from(NOON + seconds).unwrap())
    }

    /// Returns the clocks of an agent whose system clock is `error` seconds ahead.
    fn reading(seconds: i64, error: i64) -> Reading {
        Reading { monotonic: Millis::from_secs(seconds.unsigned_abs()), system: true_time(seconds + error) }
    }

    fn time(source: &TimeSource, now: Reading) -> Millis {
        source.time_of_day(now).offset.apply(now.monotonic)
    }

    #[test]
    fn without_a_hub_corrections_of_the_system_clock_apply_at_once() {
        let source = TimeSource::new(Millis(0));
        assert_eq!(time(&source, reading(1, 3 * HOUR)), true_time(1 + 3 * HOUR));
        assert_eq!(time(&source, reading(2, 0)), true_time(2));
        assert_eq!(source.skew(reading(2, 3 * HOUR)), None);
    }

    #[test]
    fn the_hubs_time_outlasts_the_session_until_the_system_clock_is_set() {
        for error in [3 * HOUR, -3 * HOUR, 400 * 24 * HOUR, 31] {
            let mut source = TimeSource::new(Millis(0));
            source.record(true_time(1), reading(1, error));
            assert_eq!(time(&source, reading(5, error)), true_time(5));
            assert_eq!(time(&source, reading(6, -error)), true_time(6), "a session ignores the system clock");
            assert_eq!(source.skew(reading(7, error)).map(ClockOffset::as_secs), Some(error));
            assert_eq!(source.skew(reading(7, 2)), None);
            source.end_session();
            assert_eq!(time(&source, reading(HOUR, error)), true_time(HOUR));
            assert_eq!(time(&source, reading(HOUR, 2)), true_time(HOUR + 2));
        }
    }

    #[test]
    fn one_delayed_message_is_ignored_but_a_corrected_hub_is_followed() {
        let mut source = TimeSource::new(Millis(0));
        source.record(true_time(0), reading(0, 0));
        source.record(true_time(30), reading(50, 0));
        assert_eq!(time(&source, reading(50, 0)), true_time(50));
        source.record(true_time(60 - HOUR), reading(60, 0));
        source.record(true_time(90 - HOUR), reading(90, 0));
        assert_eq!(time(&source, reading(90, 0)), true_time(90 - HOUR));
    }

    #[test]
    fn the_time_is_provisional_until_a_hub_responds_or_the_wait_ends() {
        let is_provisional = |source: &TimeSource, seconds| source.time_of_day(reading(seconds, 0)).is_provisional;
        let mut source = TimeSource::new(Millis(0));
        source.end_session();
        assert!(is_provisional(&source, 19) && !is_provisional(&source, 20));
        source.restart_wait(Millis::from_secs(100));
        assert!(is_provisional(&source, 119) && !is_provisional(&source, 120), "a standby that takes over waits too");
        source.record(true_time(101), reading(101, 0));
        assert!(!is_provisional(&source, 101));
        source.restart_wait(Millis::from_secs(200));
        assert!(!is_provisional(&source, 200), "the hub's time is known");
    }
}

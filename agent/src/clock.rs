//! The agent's clocks: a monotonic one for timers, and the time of day for sync windows and reports.
//!
//! The monotonic clock starts at the system's time and never follows a correction. [`SharedTime`] converts it to the time of day.

mod shared;
mod source;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;
use windlass_protocol::time::Millis;

pub(crate) use self::shared::{SessionTime, SharedTime};

/// A monotonic clock. Copies agree.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    wall: Millis,
    start: Instant,
}

impl Clock {
    pub(crate) fn start() -> Self {
        Self { wall: wall(), start: Instant::now() }
    }

    pub(crate) fn now(&self) -> Millis {
        self.wall.plus(millis(self.start.elapsed()))
    }

    /// When this clock shows `at`; now when that has passed.
    pub(crate) fn instant(&self, at: Millis) -> Instant {
        self.start + Duration::from_millis(at.since(self.wall).0)
    }
}

/// Wall time, for what outlives the process (certificates, incarnations).
pub(crate) fn wall() -> Millis {
    millis(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

fn millis(duration: Duration) -> Millis {
    Millis(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}

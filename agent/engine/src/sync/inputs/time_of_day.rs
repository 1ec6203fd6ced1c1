//! The time of day, which decides sync windows and appears in reports.
//!
//! Invariant: timers use only the monotonic `now`. A correction of the time of day therefore never shortens or extends a backoff, a
//! deadline or a delay, and it takes effect on the windows with the next poll.

use windlass_protocol::clock::ClockOffset;

/// The conversion from the caller's monotonic time to the time of day.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimeOfDay {
    /// The offset from monotonic time to the time of day.
    pub offset: ClockOffset,
    /// Whether the agent has just started and is still waiting for a hub's time. Applications with sync windows are not
    /// changed meanwhile.
    pub is_provisional: bool,
}

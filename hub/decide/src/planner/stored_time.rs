//! The rule for wall-clock times in the state from which work is scheduled.
//!
//! A clock that was ahead leaves such times in the future, where they would delay the work for as long. Durations that
//! are measured with `state.now` or a monotonic clock are not affected.

use windlass_formats::time::Millis;

/// Returns the stored time of an event, unless it is later than `now`. The caller must then schedule its work as if the
/// event had never happened.
#[must_use]
pub fn if_past(stored: Millis, now: Millis) -> Option<Millis> {
    (stored <= now).then_some(stored)
}

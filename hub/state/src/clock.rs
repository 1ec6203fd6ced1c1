//! The hub's only source of wall-clock time. `tests/it/tidy/clocks.rs` enforces that.

use windlass_formats::time::Millis;
use windlass_hub_core::{Command, State};
use windlass_transport::clock::system_time;

/// Returns the wall-clock time. This is the local clock, unless it differs too much from the median of at least three
/// hubs' clocks.
#[must_use]
pub fn time_of_day(state: &State) -> Millis {
    state.time_by(system_time())
}

/// Returns the time for the envelope of `command`. Only a hub's report of its clock carries the uncorrected time.
pub(crate) fn proposal_time(state: &State, command: &Command) -> Millis {
    if matches!(command, Command::Clock { .. }) { system_time() } else { time_of_day(state) }
}

/// Returns the latest time that it may be. After an outage of all hubs, [`time_of_day`] is behind until they have
/// reported their clocks again.
pub(crate) fn latest_time(state: &State) -> Millis {
    time_of_day(state).max(system_time())
}

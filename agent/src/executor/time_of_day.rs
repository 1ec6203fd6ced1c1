//! Passes corrections of the time of day on to the assignments.

use windlass_protocol::time::Millis;

use super::Executor;

/// The smallest clock correction that is passed to the reconcilers. Smaller changes are network jitter, and not worth
/// polling every assignment for.
const CORRECTION_MIN: Millis = Millis(1_000);

impl Executor {
    /// Updates the time of day. It runs before every poll, so no assignment acts on an outdated time.
    pub(super) fn follow_time_of_day(&mut self) {
        let time = self.shared.time.time_of_day();
        let is_corrected = time.offset.distance(self.time.offset) >= CORRECTION_MIN;
        if !is_corrected && time.is_provisional == self.time.is_provisional {
            return;
        }
        self.time = time;
        self.shared.reporter().set_clock_offset(time.offset);
        for (key, slot) in &mut self.slots {
            slot.reconciler.handle_time_of_day(time);
            self.dirty.insert(key.clone());
        }
    }
}

//! Delays waiting releases after a start, until a hub has had the chance to withdraw them.

use std::time::Duration;

use tokio::time::Instant;

use super::Executor;

/// The longest wait. An agent that reaches no hub must still deploy the releases that it has.
pub(super) const HUB_WAIT_MAX: Duration = Duration::from_secs(30);

impl Executor {
    /// Ends the wait once its time is over.
    pub(super) fn follow_hub_wait(&mut self) {
        if self.awaits_hub_until.is_some_and(|until| until <= Instant::now()) {
            self.end_hub_wait();
        }
    }

    pub(super) fn end_hub_wait(&mut self) {
        if self.awaits_hub_until.take().is_none() {
            return;
        }
        for (key, slot) in &mut self.slots {
            slot.reconciler.handle_hub_wait(false);
            self.dirty.insert(key.clone());
        }
    }
}

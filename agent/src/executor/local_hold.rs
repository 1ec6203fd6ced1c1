//! Passes the start and end of a local hold on to the assignments.

use super::Executor;

impl Executor {
    /// Updates the hold. It runs before every poll, so no update starts after a hold has been published.
    pub(super) fn follow_local_hold(&mut self) {
        let is_on_hold = self.shared.hold.borrow().is_some();
        if std::mem::replace(&mut self.is_on_hold, is_on_hold) == is_on_hold {
            return;
        }
        if is_on_hold {
            tracing::warn!("updates are on hold at this site until `windlass-agent resume` is run");
        } else {
            tracing::info!("the local hold has ended; updates continue");
        }
        let now = self.clock.now();
        for (key, slot) in &mut self.slots {
            slot.reconciler.handle_local_hold(is_on_hold);
            slot.report_at = Some(now);
            self.dirty.insert(key.clone());
        }
    }
}

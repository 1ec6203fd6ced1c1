//! Publishes the executor's use of its limits, for metrics.

use super::{Executor, memory::MemoryUse};

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ExecutorUsage {
    /// The number of assignments, including those beyond the limit.
    pub(crate) assignments: usize,
    pub(crate) queued_events: usize,
    pub(crate) memory: MemoryUse,
}

impl Executor {
    pub(super) fn publish_usage(&mut self, queued_events: usize) {
        let assignments = self.slots.len() + self.surplus.len();
        let known = *self.shared.usage.borrow();
        // Adding up the memory takes time, and this runs after every event.
        let has_changed = self.loader.take_change() || assignments != known.assignments;
        let memory =
            if has_changed { self.loader.memory_use(|key| self.slots.contains_key(key)) } else { known.memory };
        self.shared.usage.send_replace(ExecutorUsage { assignments, queued_events, memory });
    }
}

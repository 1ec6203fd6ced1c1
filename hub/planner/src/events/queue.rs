//! Decides which Events are written: the most important ones first, and no routine ones during a large change.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::{Duration, Instant};
use windlass_decide::event_objects::{EventDraft, Importance};
use windlass_model::ids::NamespacedName;

use super::PENDING_MAX;

/// The maximum number of Applications that can change within one [`CHANGE_WINDOW`] and have their routine Events stored.
pub(super) const SMALL_CHANGE_MAX: usize = 50;
/// The period in which changed Applications are counted.
pub(super) const CHANGE_WINDOW: Duration = Duration::from_secs(10);

/// The Events that wait to be written.
#[derive(Debug, Default)]
pub(super) struct EventQueue {
    events: BTreeMap<(Importance, String), EventDraft>,
    window_start: Option<Instant>,
    /// The Applications that have changed in the current window, up to one more than [`SMALL_CHANGE_MAX`].
    changed: BTreeSet<NamespacedName>,
    /// Whether too many Applications have changed in this window or in the one just before it.
    is_large_change: bool,
}

impl EventQueue {
    /// Counts a changed Application, and returns whether it is part of a large change.
    pub(super) fn count_change(&mut self, application: &NamespacedName, now: Instant) -> bool {
        let age = now.duration_since(*self.window_start.get_or_insert(now));
        if age >= CHANGE_WINDOW {
            self.is_large_change = self.changed.len() > SMALL_CHANGE_MAX && age < CHANGE_WINDOW * 2;
            self.changed.clear();
            self.window_start = Some(now);
        }
        if self.changed.len() <= SMALL_CHANGE_MAX {
            self.changed.insert(application.clone());
        }
        if self.changed.len() > SMALL_CHANGE_MAX && !self.is_large_change {
            self.is_large_change = true;
            self.events.retain(|_, event| !event.is_derivable());
        }
        self.is_large_change
    }

    /// Queues an Event, or counts it if it is a repetition. A full queue drops its least important Event.
    pub(super) fn push(&mut self, event: EventDraft) {
        if self.is_large_change && event.is_derivable() {
            return;
        }
        let key = (event.importance(), event.name.clone());
        if let Some(known) = self.events.get_mut(&key) {
            known.count = known.count.saturating_add(1);
            known.last = event.last;
        } else if self.has_room_for(key.0) {
            self.events.insert(key, event);
            if self.events.len() > PENDING_MAX {
                self.events.pop_first();
            }
        }
    }

    pub(super) fn has_room_for(&self, importance: Importance) -> bool {
        self.events.len() < PENDING_MAX || self.events.keys().next().is_some_and(|(least, _)| *least < importance)
    }

    /// Removes the most important Event.
    pub(super) fn pop(&mut self) -> Option<EventDraft> {
        self.events.pop_last().map(|(_, event)| event)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.events.is_empty()
    }
}

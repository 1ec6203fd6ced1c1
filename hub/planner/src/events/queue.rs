//! Decides which Events are written: the most important ones first, and no routine ones during a large change.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::{Duration, Instant};
use windlass_decide::status::event_objects::{EventDraft, Importance};
use windlass_model::{ids::NamespacedName, resource::Kind};

use super::PENDING_MAX;

/// The maximum number of objects of a kind that can change within one [`CHANGE_WINDOW`] and have their routine Events stored.
pub(super) const SMALL_CHANGE_MAX: usize = 50;
/// The period in which changed Applications are counted.
pub(super) const CHANGE_WINDOW: Duration = Duration::from_secs(10);

/// The Events that wait to be written.
#[derive(Debug, Default)]
pub(super) struct EventQueue {
    events: BTreeMap<(Importance, String), EventDraft>,
    applications: ChangeWindow,
    /// A commit starts one Rollout for each Application without an ApplicationSet.
    rollouts: ChangeWindow,
}

/// Counts the objects of one kind that have changed recently.
#[derive(Debug, Default)]
struct ChangeWindow {
    start: Option<Instant>,
    /// The objects that have changed in the current window, up to one more than [`SMALL_CHANGE_MAX`].
    changed: BTreeSet<NamespacedName>,
    /// Whether too many objects have changed in this window or in the one just before it.
    is_large: bool,
}

impl ChangeWindow {
    /// Counts a changed object, and returns whether a large change begins with it.
    fn count(&mut self, name: &NamespacedName, now: Instant) -> bool {
        let age = now.duration_since(*self.start.get_or_insert(now));
        if age >= CHANGE_WINDOW {
            self.is_large = self.changed.len() > SMALL_CHANGE_MAX && age < CHANGE_WINDOW * 2;
            self.changed.clear();
            self.start = Some(now);
        }
        if self.changed.len() <= SMALL_CHANGE_MAX {
            self.changed.insert(name.clone());
        }
        self.changed.len() > SMALL_CHANGE_MAX && !std::mem::replace(&mut self.is_large, true)
    }
}

/// Returns whether an Event only repeats what the status of its Rollout shows.
fn is_routine_of_rollout(event: &EventDraft) -> bool {
    event.kind == Kind::Rollout && event.importance() == Importance::Routine
}

impl EventQueue {
    /// Counts a changed Application, and returns whether it is part of a large change.
    pub(super) fn count_change(&mut self, application: &NamespacedName, now: Instant) -> bool {
        if self.applications.count(application, now) {
            self.events.retain(|_, event| !event.is_derivable());
        }
        self.applications.is_large
    }

    pub(super) fn count_rollout(&mut self, rollout: &NamespacedName, now: Instant) {
        if self.rollouts.count(rollout, now) {
            self.events.retain(|_, event| !is_routine_of_rollout(event));
        }
    }

    /// Queues an Event, or counts it if it is a repetition. A full queue drops its least important Event.
    pub(super) fn push(&mut self, event: EventDraft) {
        if (self.applications.is_large && event.is_derivable())
            || (self.rollouts.is_large && is_routine_of_rollout(&event))
        {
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

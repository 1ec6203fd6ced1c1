//! Retains the state snapshots that continue tokens refer to.
//!
//! A snapshot keeps every object that has changed since, so its cost grows with the changes. Most lists are finished or
//! abandoned within seconds. A snapshot that has become expensive is therefore released once no client reads it.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use windlass_hub_core::State;
use windlass_model::ids::StateRevision;

/// How long a snapshot is retained at most, and therefore how long a continue token returns consistent pages.
const PIN_TIME: Duration = Duration::from_secs(300);
/// The time without a read after which an expensive snapshot is released.
const UNREAD_TIME_MAX: Duration = Duration::from_secs(30);
/// The number of later object changes from which a snapshot is expensive.
const CHANGES_MAX: u64 = 20_000;
/// The maximum number of retained snapshots. In the worst case, each uses as much memory as the whole state.
const PINS_MAX: usize = 32;
/// The interval at which a retained snapshot is checked. Waiting for changes would wake its task for every log entry.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The state snapshots that this hub retains for continue tokens, by revision.
#[derive(Debug, Default)]
pub(crate) struct PinnedSnapshots {
    pinned: Mutex<BTreeMap<StateRevision, PinnedSnapshot>>,
}

#[derive(Debug)]
struct PinnedSnapshot {
    state: Arc<State>,
    until: Instant,
    read_at: Instant,
}

impl PinnedSnapshots {
    /// Retains a snapshot, and evicts the oldest one if there are too many. Returns whether the snapshot is new.
    pub(super) fn pin(&self, state: &Arc<State>, now: Instant) -> bool {
        let (mut pinned, revision) = (self.lock(), state.meta().revision);
        let is_new = !pinned.contains_key(&revision);
        // The retention starts with the first page. Later pages do not extend it.
        let first = || PinnedSnapshot { state: Arc::clone(state), until: now + PIN_TIME, read_at: now };
        pinned.entry(revision).or_insert_with(first).read_at = now;
        while pinned.len() > PINS_MAX {
            pinned.pop_first();
        }
        is_new
    }

    pub(super) fn find(&self, revision: StateRevision, now: Instant) -> Option<Arc<State>> {
        let mut pinned = self.lock();
        let pin = pinned.get_mut(&revision).filter(|pin| pin.until > now)?;
        pin.read_at = now;
        Some(Arc::clone(&pin.state))
    }

    /// Releases the snapshot of `revision` if it is due while the state is at `newest`. Returns whether it is still retained.
    pub(super) fn check(&self, revision: StateRevision, newest: StateRevision, now: Instant) -> bool {
        let mut pinned = self.lock();
        let is_expensive = newest.0.saturating_sub(revision.0) > CHANGES_MAX;
        let is_kept = pinned
            .get(&revision)
            .is_some_and(|pin| pin.until > now && !(is_expensive && pin.read_at + UNREAD_TIME_MAX <= now));
        let released = if is_kept { None } else { pinned.remove(&revision) };
        // Freeing the objects takes long, and must not delay other lists.
        drop(pinned);
        drop(released);
        is_kept
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<StateRevision, PinnedSnapshot>> {
        self.pinned.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PINNED: StateRevision = StateRevision::ZERO;

    #[test]
    fn a_later_page_does_not_extend_the_retention() {
        let (pins, start, state) = (PinnedSnapshots::default(), Instant::now(), Arc::new(State::default()));
        assert!(pins.pin(&state, start));
        assert!(!pins.pin(&state, start + PIN_TIME / 2));
        assert!(pins.check(PINNED, PINNED, start + PIN_TIME / 2));
        assert!(pins.find(PINNED, start + PIN_TIME).is_none());
        assert!(!pins.check(PINNED, PINNED, start + PIN_TIME));
        assert_eq!(Arc::strong_count(&state), 1);
    }

    #[test]
    fn a_snapshot_is_released_early_only_if_it_is_expensive_and_unread() {
        for (changes, is_read) in
            [(CHANGES_MAX, false), (CHANGES_MAX, true), (CHANGES_MAX + 1, false), (u64::MAX, true)]
        {
            let (pins, start, state) = (PinnedSnapshots::default(), Instant::now(), Arc::new(State::default()));
            pins.pin(&state, start);
            if is_read {
                assert!(pins.find(PINNED, start + UNREAD_TIME_MAX / 2).is_some());
            }
            let (now, is_kept) = (start + UNREAD_TIME_MAX, is_read || changes <= CHANGES_MAX);
            assert_eq!(pins.check(PINNED, StateRevision(changes), now), is_kept, "{changes} {is_read}");
            assert_eq!(pins.find(PINNED, now).is_some(), is_kept);
            assert_eq!(Arc::strong_count(&state), 1 + usize::from(is_kept));
        }
    }
}

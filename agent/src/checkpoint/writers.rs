//! Admits one writer per record. Undoing a failed write would otherwise also undo a later one that has succeeded.
//!
//! Writers of different records proceed together, so that they can share a sync.

use std::{
    collections::BTreeSet,
    sync::{Condvar, Mutex, PoisonError},
};

/// The keys of the records that are being written.
#[derive(Debug, Default)]
pub(super) struct Writers {
    busy: Mutex<BTreeSet<String>>,
    released: Condvar,
}

/// The exclusive right to write some records, until it is dropped.
#[derive(Debug)]
pub(super) struct Turn<'a> {
    writers: &'a Writers,
    keys: BTreeSet<String>,
}

impl Writers {
    /// Waits until nobody writes any of the records. Taking all keys at once rules out a deadlock.
    pub(super) fn turn(&self, keys: BTreeSet<String>) -> Turn<'_> {
        let busy = self.busy.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = self.released.wait_while(busy, |busy| !busy.is_disjoint(&keys));
        waited.unwrap_or_else(PoisonError::into_inner).extend(keys.iter().cloned());
        Turn { writers: self, keys }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.writers.busy.lock().unwrap_or_else(PoisonError::into_inner).retain(|key| !self.keys.contains(key));
        self.writers.released.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[test]
    fn a_record_has_one_writer_at_a_time() {
        let (writers, writing) = (&Writers::default(), &AtomicBool::new(false));
        let _unrelated = writers.turn(BTreeSet::from(["unrelated".to_owned()]));
        std::thread::scope(|scope| {
            for own in ["a", "b", "c", "d"] {
                scope.spawn(move || {
                    for _ in 0..100 {
                        let _turn = writers.turn(BTreeSet::from([own.to_owned(), "shared".to_owned()]));
                        assert!(!writing.swap(true, Ordering::SeqCst));
                        std::thread::yield_now();
                        writing.store(false, Ordering::SeqCst);
                    }
                });
            }
        });
    }
}

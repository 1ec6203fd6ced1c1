//! Counts the writes that the journals of this process have synced.

use std::sync::atomic::{AtomicU64, Ordering};

static JOURNAL_FSYNCS: AtomicU64 = AtomicU64::new(0);

pub(crate) fn count_journal_fsync() {
    JOURNAL_FSYNCS.fetch_add(1, Ordering::Relaxed);
}

/// Returns the number of synced journal writes since the process started.
#[must_use]
pub fn journal_fsyncs() -> u64 {
    JOURNAL_FSYNCS.load(Ordering::Relaxed)
}

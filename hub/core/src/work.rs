//! Counts the expensive work on stored objects in this process. The counts are not replicated, and nothing depends on them.

use std::sync::atomic::{AtomicU64, Ordering};

/// A kind of work that is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectWork {
    /// The JSON of a stored object, or its metadata, spec or status, was parsed.
    Parse,
    /// A status was computed and serialized.
    StatusRebuild,
}

impl ObjectWork {
    fn counter(self) -> &'static AtomicU64 {
        static PARSES: AtomicU64 = AtomicU64::new(0);
        static STATUS_REBUILDS: AtomicU64 = AtomicU64::new(0);
        match self {
            Self::Parse => &PARSES,
            Self::StatusRebuild => &STATUS_REBUILDS,
        }
    }

    pub(crate) fn count(self) {
        self.counter().fetch_add(1, Ordering::Relaxed);
        #[cfg(feature = "testing")]
        self.thread_counter().with(|count| count.set(count.get() + 1));
    }

    /// Returns the count since the process started.
    #[must_use]
    pub fn total(self) -> u64 {
        self.counter().load(Ordering::Relaxed)
    }
}

#[cfg(feature = "testing")]
impl ObjectWork {
    fn thread_counter(self) -> &'static std::thread::LocalKey<std::cell::Cell<u64>> {
        thread_local! {
            static PARSES: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
            static STATUS_REBUILDS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
        }
        match self {
            Self::Parse => &PARSES,
            Self::StatusRebuild => &STATUS_REBUILDS,
        }
    }

    /// Returns the count of the current thread, which other tests do not disturb.
    #[must_use]
    pub fn on_this_thread(self) -> u64 {
        self.thread_counter().with(std::cell::Cell::get)
    }
}

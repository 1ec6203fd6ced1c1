//! Limits the number of concurrent requests, in total and per account, so that one account cannot use all the capacity.

use std::sync::Arc;

use windlass_formats::fair::{Contention, FairPermit, FairPool, tenant_of};

/// A limit on concurrent requests or watches, with a total and a per-account maximum.
#[derive(Clone, Debug)]
pub(crate) struct ConcurrencyLimit {
    pool: FairPool,
    slots: usize,
}

/// A view of the current use of one API server's limits.
#[derive(Clone, Debug)]
pub struct ApiLoad {
    requests: ConcurrencyLimit,
    watches: ConcurrencyLimit,
    object_bytes_max: usize,
}

impl ApiLoad {
    pub(crate) fn new(requests: &ConcurrencyLimit, watches: &ConcurrencyLimit, object_bytes_max: usize) -> Self {
        Self { requests: requests.clone(), watches: watches.clone(), object_bytes_max }
    }

    /// Returns the number of requests in flight.
    #[must_use]
    pub fn requests(&self) -> usize {
        self.requests.used()
    }

    /// Returns the number of open watches and followed logs.
    #[must_use]
    pub fn watches(&self) -> usize {
        self.watches.used()
    }

    /// Returns the effective limit on the size of an object, which can be below the configured one.
    #[must_use]
    pub const fn object_bytes_max(&self) -> usize {
        self.object_bytes_max
    }
}

/// A slot in a [`ConcurrencyLimit`], released on drop.
pub(crate) type Permit = FairPermit;

impl ConcurrencyLimit {
    pub(crate) fn new(all: usize, each: usize) -> Self {
        Self { pool: FairPool::limited(all.max(1), each.max(1)), slots: all.max(1) }
    }

    /// Acquires a slot for an account. Returns `None` if the total limit or the account's limit is reached.
    pub(crate) fn try_acquire(&self, account: &str) -> Option<Arc<Permit>> {
        // The limit per account already leaves slots for the others.
        self.pool.try_acquire(tenant_of(account), Contention::Alone).map(Arc::new)
    }

    fn used(&self) -> usize {
        self.slots.saturating_sub(self.pool.free())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_account_cannot_use_all_slots() {
        let limit = ConcurrencyLimit::new(3, 2);
        let held: Vec<_> = (0..2).map(|_| limit.try_acquire("proj:a:ci").unwrap()).collect();
        assert!(limit.try_acquire("proj:a:ci").is_none() && limit.try_acquire("proj:a:other").is_none());
        let other = limit.try_acquire("b").unwrap();
        assert!(limit.try_acquire("c").is_none(), "the total limit is reached");
        drop((held, other));
        assert!(limit.try_acquire("proj:a:ci").is_some());
    }
}

//! Limits the number of concurrent requests, in total and per account, so that one account cannot use all the capacity.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A limit on concurrent requests or watches, with a total and a per-account maximum.
#[derive(Debug)]
pub(crate) struct ConcurrencyLimit {
    all: Arc<Semaphore>,
    slots: usize,
    per_account: usize,
    /// One semaphore per account or client network. Idle ones are removed, so the number of slots bounds the map.
    accounts: Mutex<BTreeMap<String, Arc<Semaphore>>>,
}

/// A view of the current use of one API server's limits.
#[derive(Clone, Debug)]
pub struct ApiLoad {
    requests: (usize, Arc<Semaphore>),
    watches: (usize, Arc<Semaphore>),
    object_bytes_max: usize,
}

impl ApiLoad {
    pub(crate) fn new(requests: &ConcurrencyLimit, watches: &ConcurrencyLimit, object_bytes_max: usize) -> Self {
        let view = |limit: &ConcurrencyLimit| (limit.slots, Arc::clone(&limit.all));
        Self { requests: view(requests), watches: view(watches), object_bytes_max }
    }

    /// Returns the number of requests in flight.
    #[must_use]
    pub fn requests(&self) -> usize {
        self.requests.0.saturating_sub(self.requests.1.available_permits())
    }

    /// Returns the number of open watches and followed logs.
    #[must_use]
    pub fn watches(&self) -> usize {
        self.watches.0.saturating_sub(self.watches.1.available_permits())
    }

    /// Returns the effective limit on the size of an object, which can be below the configured one.
    #[must_use]
    pub const fn object_bytes_max(&self) -> usize {
        self.object_bytes_max
    }
}

/// A slot in a [`ConcurrencyLimit`], released on drop.
#[derive(Debug)]
pub(crate) struct Permit {
    _all: OwnedSemaphorePermit,
    _own: OwnedSemaphorePermit,
}

impl ConcurrencyLimit {
    pub(crate) fn new(all: usize, each: usize) -> Self {
        let permits = |count: usize| count.clamp(1, Semaphore::MAX_PERMITS);
        Self {
            all: Arc::new(Semaphore::new(permits(all))),
            slots: permits(all),
            per_account: permits(each),
            accounts: Mutex::default(),
        }
    }

    /// Acquires a slot for an account. Returns `None` if the total limit or the account's limit is reached.
    pub(crate) fn try_acquire(&self, account: &str) -> Option<Arc<Permit>> {
        let own = {
            let mut accounts = self.accounts.lock().unwrap_or_else(PoisonError::into_inner);
            if accounts.len() > self.slots.saturating_mul(2) {
                accounts.retain(|_, semaphore| Arc::strong_count(semaphore) > 1);
            }
            let new = || Arc::new(Semaphore::new(self.per_account));
            Arc::clone(accounts.entry(account.to_owned()).or_insert_with(new))
        };
        let own = own.try_acquire_owned().ok()?;
        let all = Arc::clone(&self.all).try_acquire_owned().ok()?;
        Some(Arc::new(Permit { _all: all, _own: own }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_account_cannot_use_all_slots() {
        let limit = ConcurrencyLimit::new(3, 2);
        let held: Vec<_> = (0..2).map(|_| limit.try_acquire("a").unwrap()).collect();
        assert!(limit.try_acquire("a").is_none());
        let other = limit.try_acquire("b").unwrap();
        assert!(limit.try_acquire("c").is_none(), "the total limit is reached");
        drop((held, other));
        assert!(limit.try_acquire("a").is_some());
    }
}

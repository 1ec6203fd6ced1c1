//! How many requests are answered at a time: so many in all, and so many of one account, so that nobody can take every place.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A bounded number of places, shared by accounts.
#[derive(Debug)]
pub(crate) struct ConcurrencyLimit {
    all: Arc<Semaphore>,
    each: usize,
    /// By account; only authenticated ones come this far, so their number is that of the accounts.
    accounts: Mutex<BTreeMap<String, Arc<Semaphore>>>,
}

/// A place that is taken until this is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    _all: OwnedSemaphorePermit,
    _own: OwnedSemaphorePermit,
}

impl ConcurrencyLimit {
    pub(crate) fn new(all: usize, each: usize) -> Self {
        let permits = |count: usize| count.clamp(1, Semaphore::MAX_PERMITS);
        Self { all: Arc::new(Semaphore::new(permits(all))), each: permits(each), accounts: Mutex::default() }
    }

    /// A place for an account; `None` when there is none now.
    pub(crate) fn take(&self, account: &str) -> Option<Arc<Permit>> {
        let own = {
            let mut accounts = self.accounts.lock().unwrap_or_else(PoisonError::into_inner);
            let new = || Arc::new(Semaphore::new(self.each));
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
    fn one_account_leaves_places_to_others() {
        let limit = ConcurrencyLimit::new(3, 2);
        let held: Vec<_> = (0..2).map(|_| limit.take("a").unwrap()).collect();
        assert!(limit.take("a").is_none());
        let other = limit.take("b").unwrap();
        assert!(limit.take("c").is_none(), "all are taken");
        drop((held, other));
        assert!(limit.take("a").is_some());
    }
}

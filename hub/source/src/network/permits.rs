//! Limits concurrent remote operations. One server can use half of the slots, and all repositories whose last operation
//! hung can together use a quarter.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{
    sync::{AcquireError, OwnedSemaphorePermit, Semaphore},
    time::Instant,
};

/// How long a repository stays marked as hanging if no further operation runs on it.
const HANGING_TTL: Duration = Duration::from_secs(3600);

#[derive(Debug)]
pub(crate) struct Permits {
    all: Arc<Semaphore>,
    hosts: Mutex<BTreeMap<String, Arc<Semaphore>>>,
    share_of_host: usize,
    for_hanging: Arc<Semaphore>,
    /// The repositories whose last operation hung, each with the time at which that operation ended.
    hanging: Mutex<BTreeMap<String, Instant>>,
    stall_window: Duration,
}

/// Permission to run one remote operation. Dropping it frees the slot and records whether the operation hung.
#[derive(Debug)]
pub(crate) struct Permit {
    of: Arc<Permits>,
    repository: String,
    since: Instant,
    _places: (Option<OwnedSemaphorePermit>, OwnedSemaphorePermit, OwnedSemaphorePermit),
}

impl Permits {
    pub(crate) fn new(places: usize, stall_window: Duration) -> Arc<Self> {
        Arc::new(Self {
            all: Arc::new(Semaphore::new(places.max(1))),
            hosts: Mutex::default(),
            share_of_host: (places / 2).max(1),
            for_hanging: Arc::new(Semaphore::new((places / 4).max(1))),
            hanging: Mutex::default(),
            stall_window,
        })
    }

    pub(crate) async fn acquire(self: &Arc<Self>, host: &str, repository: &str) -> Result<Permit, AcquireError> {
        let hung = self.hanging().contains_key(repository);
        let apart = if hung { Some(Arc::clone(&self.for_hanging).acquire_owned().await?) } else { None };
        let places = (apart, self.host(host).acquire_owned().await?, Arc::clone(&self.all).acquire_owned().await?);
        Ok(Permit { of: Arc::clone(self), repository: repository.to_owned(), since: Instant::now(), _places: places })
    }

    fn host(&self, name: &str) -> Arc<Semaphore> {
        let mut hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(hosts.entry(name.to_owned()).or_insert_with(|| Arc::new(Semaphore::new(self.share_of_host))))
    }

    fn hanging(&self) -> MutexGuard<'_, BTreeMap<String, Instant>> {
        self.hanging.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Permit {
    /// Records that the operation succeeded, so that a long but successful fetch is not treated as hanging.
    pub(crate) fn succeeded(&mut self) {
        self.since = Instant::now();
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut hanging = self.of.hanging();
        if self.since.elapsed() < self.of.stall_window {
            hanging.remove(&self.repository);
        } else {
            hanging.retain(|_, ended| ended.elapsed() < HANGING_TTL);
            hanging.insert(std::mem::take(&mut self.repository), Instant::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn hanging_repositories_do_not_use_all_slots_of_their_server() {
        let window = Duration::from_secs(60);
        let permits = Permits::new(8, window);
        let ask = async |name| tokio::time::timeout(Duration::from_secs(1), permits.acquire("git", name)).await.ok();
        let first = [ask("a").await, ask("b").await, ask("c").await];
        let mut large = ask("large").await.unwrap().unwrap();
        tokio::time::advance(window).await;
        large.succeeded();
        drop((first, large));
        let again = [ask("a").await, ask("b").await, ask("c").await, ask("large").await, ask("sound").await];
        assert_eq!(again.each_ref().map(Option::is_some), [true, true, false, true, true]);
        drop(again);
        assert!(
            [ask("a").await, ask("b").await, ask("c").await].iter().all(Option::is_some),
            "two repositories are no longer marked as hanging"
        );
    }
}

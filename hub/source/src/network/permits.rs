//! Limits concurrent remote operations. One server can use half of the slots, and all repositories whose last operation
//! hung can together use a fifth. One project cannot use all slots of the hub or of a server.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};
use windlass_formats::fair::{FairPermit, FairPool};

/// How long a repository stays marked as hanging if no further operation runs on it.
const HANGING_TTL: Duration = Duration::from_secs(3600);
/// The time after which a wait for a slot is reported. Each report costs writes, and short waits are routine.
const REPORTED_AFTER: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Permits {
    all: FairPool,
    hosts: Mutex<BTreeMap<String, FairPool>>,
    share_of_host: usize,
    for_hanging: FairPool,
    /// The repositories whose last operation hung, each with the time at which that operation ended.
    hanging: Mutex<BTreeMap<String, Instant>>,
    stall_window: Duration,
    /// The project and the repository of each operation that has been waiting for long.
    waiting: Mutex<Vec<(String, String)>>,
    waiting_changed: Notify,
}

/// An entry of [`Permits::waiting`]. Dropping it removes the entry.
struct LongWait<'a> {
    of: &'a Permits,
    entry: (String, String),
}

impl<'a> LongWait<'a> {
    fn begin(of: &'a Permits, entry: (String, String)) -> Self {
        of.waiting().push(entry.clone());
        of.waiting_changed.notify_one();
        Self { of, entry }
    }
}

impl Drop for LongWait<'_> {
    fn drop(&mut self) {
        let mut waiting = self.of.waiting();
        if let Some(index) = waiting.iter().position(|entry| *entry == self.entry) {
            waiting.swap_remove(index);
        }
        self.of.waiting_changed.notify_one();
    }
}

/// Permission to run one remote operation. Dropping it frees the slot and records whether the operation hung.
#[derive(Debug)]
pub(crate) struct Permit {
    of: Arc<Permits>,
    repository: String,
    since: Instant,
    _places: (Option<FairPermit>, FairPermit, FairPermit),
}

/// Returns a pool in which one project can use `places` slots. A quarter as many again remain for other projects,
/// because a slot cannot be taken back from a slow operation.
fn with_reserve(places: usize) -> FairPool {
    FairPool::limited(places.saturating_add(places.div_ceil(4)), places)
}

impl Permits {
    pub(crate) fn new(places: usize, stall_window: Duration) -> Arc<Self> {
        Arc::new(Self {
            all: with_reserve(places.max(1)),
            hosts: Mutex::default(),
            share_of_host: (places / 2).max(1),
            for_hanging: FairPool::new((places / 4).max(1)),
            hanging: Mutex::default(),
            stall_window,
            waiting: Mutex::default(),
            waiting_changed: Notify::new(),
        })
    }

    pub(crate) async fn acquire(self: &Arc<Self>, project: &str, host: &str, repository: &str) -> Permit {
        let hung = self.hanging().contains_key(repository);
        let mut request = Box::pin(async {
            let apart = if hung { Some(self.for_hanging.acquire(project).await) } else { None };
            (apart, self.host(host).acquire(project).await, self.all.acquire(project).await)
        });
        let places = if let Ok(places) = timeout(REPORTED_AFTER, &mut request).await {
            places
        } else {
            let _wait = LongWait::begin(self, (project.to_owned(), repository.to_owned()));
            request.await
        };
        Permit { of: Arc::clone(self), repository: repository.to_owned(), since: Instant::now(), _places: places }
    }

    /// Returns the project and the repository of each operation that has been waiting for long.
    pub(crate) fn waiting(&self) -> MutexGuard<'_, Vec<(String, String)>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until [`Self::waiting`] has changed. Only one task is woken.
    pub(crate) async fn waiting_changed(&self) {
        self.waiting_changed.notified().await;
    }

    fn host(&self, name: &str) -> FairPool {
        let mut hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        hosts.entry(name.to_owned()).or_insert_with(|| with_reserve(self.share_of_host)).clone()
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
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn one_project_leaves_slots_of_the_hub_and_of_each_server() {
        let permits = Permits::new(8, Duration::from_secs(60));
        let hosts = ["a", "b", "shared"].into_iter().flat_map(|host| [host; 6]);
        let mut requests: Vec<_> = hosts.map(|host| Box::pin(permits.acquire("slow", host, host))).collect();
        let running: Vec<_> = requests.iter_mut().filter_map(|request| request.as_mut().now_or_never()).collect();
        assert_eq!(running.len(), 8);
        for host in ["a", "shared", "healthy"] {
            assert!(permits.acquire("other", host, "shop").now_or_never().is_some(), "{host}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_wait_is_reported_until_it_ends() {
        let permits = Permits::new(1, Duration::from_secs(60));
        let first = permits.acquire("shop", "git", "first").await;
        let mut second = Box::pin(permits.acquire("shop", "git", "second"));
        assert!(timeout(REPORTED_AFTER / 2, &mut second).await.is_err() && permits.waiting().is_empty());
        assert!(timeout(REPORTED_AFTER, &mut second).await.is_err());
        assert_eq!(*permits.waiting(), [("shop".to_owned(), "second".to_owned())]);
        permits.waiting_changed().await;
        drop(first);
        drop(second.await);
        permits.waiting_changed().await;
        assert!(permits.waiting().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn hanging_repositories_do_not_use_all_slots_of_their_server() {
        let window = Duration::from_secs(60);
        let permits = Permits::new(8, window);
        let ask = async |name| timeout(Duration::from_secs(1), permits.acquire("", "git", name)).await.ok();
        let first = [ask("a").await, ask("b").await, ask("c").await];
        let mut large = ask("large").await.unwrap();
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

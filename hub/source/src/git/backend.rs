//! Runs operations on Git mirrors, with locking, concurrency limits, blocking threads and timeouts.
//!
//! References are resolved in [`resolve`](super::resolve), not here.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::{sync::OnceCell, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{
    check::Probe,
    lazy_fetch::LazyFetches,
    mirror::{Mirror, remove, remove_unused},
    reference::{CommitId, TargetRevision},
    resolve::{Job, ResolvedRevision},
};
use crate::{
    CommitTree, LocalAccess, Repository, SourceConfig, SourceError,
    charts::Charts,
    credentials::repository::{Remote, RepositoryLocation},
    network::{
        guard::Guard,
        http::Client,
        permits::{Permit, Permits},
    },
};

/// The mirrors, caches, HTTP clients and concurrency limits that all pollers and readers share.
#[derive(Debug)]
pub(crate) struct Backend {
    pub(crate) config: Arc<SourceConfig>,
    client: Arc<Client>,
    mirrors: Mutex<BTreeMap<String, Arc<Mirror>>>,
    permits: Arc<Permits>,
    probe: Probe,
    pub(crate) lazy_fetches: LazyFetches,
    charts: Arc<Charts>,
    /// Set once unused mirrors have been deleted at startup. That must happen before the first mirror is opened.
    swept: OnceCell<()>,
    /// The free disk space that was last too small for a fetch, and the time of that fetch.
    lacked_disk: Mutex<Option<(u64, Instant)>>,
    shutdown: CancellationToken,
}

impl Backend {
    /// How long the caller waits for the thread of a timed-out operation to finish.
    const GRACE: Duration = Duration::from_secs(5);
    /// The interval between two checks for idle mirrors.
    const TIDY_EVERY: Duration = Duration::from_secs(3600);
    /// The time for which a fetch that lacked disk space is remembered. A poller repeats its fetch sooner.
    const LACK_REMEMBERED: Duration = Duration::from_secs(3600);

    pub(crate) fn new(config: SourceConfig, shutdown: CancellationToken) -> Self {
        let permits = Permits::new(config.max_concurrent, config.stall_window);
        Self {
            client: Arc::new(Client::new(config.addresses.clone(), config.identities.clone())),
            charts: Arc::new(Charts::new(&config)),
            config: Arc::new(config),
            mirrors: Mutex::default(),
            permits,
            probe: Probe::default(),
            lazy_fetches: LazyFetches::default(),
            swept: OnceCell::new(),
            lacked_disk: Mutex::default(),
            shutdown,
        }
    }

    pub(crate) fn config(&self) -> &SourceConfig {
        &self.config
    }

    pub(crate) fn client(&self) -> &Arc<Client> {
        &self.client
    }

    pub(crate) const fn charts(&self) -> &Arc<Charts> {
        &self.charts
    }

    pub(crate) fn lacked_disk(&self) -> Option<u64> {
        let lacked = *self.lacked_disk.lock().unwrap_or_else(PoisonError::into_inner);
        lacked.filter(|(_, at)| at.elapsed() < Self::LACK_REMEMBERED).map(|(bytes, _)| bytes)
    }

    pub(crate) fn probe(&self) -> &Probe {
        &self.probe
    }

    /// Waits until the per-server and hub-wide concurrency limits allow one more operation.
    pub(crate) async fn permits(&self, remote: &Remote) -> Permit {
        self.permits.acquire(&remote.project, remote.location.host(), &remote.label).await
    }

    pub(crate) fn slots(&self) -> &Permits {
        &self.permits
    }

    /// Returns the token that is cancelled when the last `Sources` handle is dropped.
    pub(crate) fn shutdown(&self) -> &CancellationToken {
        &self.shutdown
    }

    /// Parses a repository's URL. Rejects a local repository if the configuration does not allow those, and a
    /// server that must not receive the token of a cloud identity.
    pub(crate) fn admit(&self, repository: &Repository) -> Result<Remote, SourceError> {
        let mut remote = repository.parse()?;
        self.config.identities.confine(&mut remote)?;
        if self.config.local == LocalAccess::Refused && matches!(remote.location, RepositoryLocation::Local(_)) {
            return Err(SourceError::LocalRefused { repository: remote.label });
        }
        if let RepositoryLocation::Local(path) = &remote.location
            && self.config.private_directories.iter().any(|directory| is_inside(path, directory))
        {
            let reason = "it is in the hub's data directory: move the repository out of it".to_owned();
            return Err(SourceError::Url { repository: remote.label, reason });
        }
        Ok(remote)
    }

    pub(crate) fn mirror(&self, remote: &Remote) -> Arc<Mirror> {
        let mut mirrors = self.mirrors.lock().unwrap_or_else(PoisonError::into_inner);
        let mirror = mirrors.entry(remote.directory()).or_insert_with(|| Arc::new(Mirror::new(&self.config, remote)));
        mirror.touch();
        Arc::clone(mirror)
    }

    /// Periodically deletes idle mirrors until shutdown.
    pub(crate) async fn remove_idle_periodically(self: Arc<Self>) {
        let period = Self::TIDY_EVERY.min(self.config.idle_mirror_age);
        loop {
            tokio::select! {
                () = self.shutdown.cancelled() => return,
                () = tokio::time::sleep(period) => self.remove_idle().await,
            }
        }
    }

    async fn remove_idle(&self) {
        let places: Vec<PathBuf> = {
            let mut mirrors = self.mirrors.lock().unwrap_or_else(PoisonError::into_inner);
            let is_idle =
                |mirror: &Arc<Mirror>| Arc::strong_count(mirror) == 1 && mirror.is_idle(self.config.idle_mirror_age);
            let idle: Vec<String> =
                mirrors.iter().filter(|(_, mirror)| is_idle(mirror)).map(|(name, _)| name.clone()).collect();
            // Rename the directory while the lock is held, so that a new request for the mirror cannot open it.
            idle.iter().filter_map(|name| mirrors.remove(name)?.retire()).collect()
        };
        let removing = tokio::task::spawn_blocking(move || {
            for place in places {
                match remove(&place) {
                    Ok(()) => tracing::info!(mirror = %place.display(), "removed an idle Git mirror"),
                    Err(error) => tracing::warn!(mirror = %place.display(), %error, "cannot remove an idle Git mirror"),
                }
            }
        });
        if let Err(error) = removing.await {
            tracing::warn!(%error, "cannot remove idle Git mirrors");
        }
    }

    async fn sweep(&self) {
        let config = Arc::clone(&self.config);
        if let Err(error) = tokio::task::spawn_blocking(move || remove_unused(&config)).await {
            tracing::warn!(%error, "failed to check for unused Git mirrors");
        }
    }

    /// Resolves a reference to its current commit or chart version.
    pub(crate) async fn resolve(
        &self,
        remote: &Arc<Remote>,
        wanted: &TargetRevision,
    ) -> Result<ResolvedRevision, SourceError> {
        self.resolve_since(remote, wanted, Instant::now()).await
    }

    /// Resolves a reference on a blocking thread, subject to the timeout and the concurrency limits. Reuses a reference
    /// listing that another poll started at or after `since`.
    pub(crate) async fn resolve_since(
        &self,
        remote: &Arc<Remote>,
        wanted: &TargetRevision,
        since: Instant,
    ) -> Result<ResolvedRevision, SourceError> {
        if let Some(chart) = &remote.chart {
            return self.resolve_chart(remote, chart, wanted, since).await;
        }
        self.swept.get_or_init(|| self.sweep()).await;
        let mirror = self.mirror(remote);
        let together = mirror.fetches_together();
        let outcome = match self.attempt(remote, wanted, since).await {
            // A combined fetch can fail because of another poller's reference, so retry with this reference alone.
            Err(_) if together && !mirror.fetches_together() => self.attempt(remote, wanted, since).await,
            outcome => outcome,
        };
        outcome.inspect_err(|_| self.config.metrics.failures.increment([&remote.label, wanted.text()]))
    }

    async fn attempt(
        &self,
        remote: &Arc<Remote>,
        wanted: &TargetRevision,
        since: Instant,
    ) -> Result<ResolvedRevision, SourceError> {
        let wanted = wanted.clone();
        self.work(remote, since, move |job| job.resolve(&wanted)).await
    }

    /// Runs `operation` on a blocking thread with exclusive access to the repository's mirror.
    pub(crate) async fn work<T: Send + 'static>(
        &self,
        remote: &Arc<Remote>,
        since: Instant,
        operation: impl FnOnce(&Job) -> Result<T, SourceError> + Send + 'static,
    ) -> Result<T, SourceError> {
        let mirror = self.mirror(remote);
        let _pending = self.config.metrics.pending.enter([&remote.label]);
        let closed = |_| SourceError::Closed;
        // Lock the mirror first, so that a caller that waits for it does not use up a permit.
        let exclusive = Arc::clone(&mirror.exclusive).acquire_owned().await.map_err(closed)?;
        let mut permits = self.permits(remote).await;
        let guard = Guard::new(&remote.label, &self.config, self.shutdown.clone());
        let job = Job {
            config: Arc::clone(&self.config),
            client: Arc::clone(&self.client),
            mirror,
            remote: Arc::clone(remote),
            guard: guard.clone(),
            since,
        };
        let mut work = tokio::task::spawn_blocking(move || {
            let outcome = operation(&job).inspect(|_| permits.succeeded());
            // Release the lock and permits when the thread finishes, even if the caller has timed out earlier.
            drop((exclusive, permits));
            outcome
        });
        let joined = tokio::select! {
            joined = &mut work => joined,
            () = tokio::time::sleep_until(guard.deadline()) => {
                let expired = guard.expire();
                match tokio::time::timeout(Self::GRACE, work).await {
                    Ok(joined) => joined,
                    Err(_) => return Err(expired),
                }
            }
        };
        if let Some(bytes) = guard.lacked_disk() {
            *self.lacked_disk.lock().unwrap_or_else(PoisonError::into_inner) = Some((bytes, Instant::now()));
        }
        joined.map_err(|error| SourceError::Disk {
            repository: remote.label.clone(),
            reason: format!("the Git operation ended abnormally: {error}"),
        })?
    }

    /// Returns the files of a commit. Fetches the commit if it is missing, and clones the mirror again if it is
    /// damaged.
    pub(crate) async fn tree(&self, remote: &Arc<Remote>, commit: &CommitId) -> Result<Arc<CommitTree>, SourceError> {
        let mirror = self.mirror(remote);
        let wanted = TargetRevision::Commit(commit.clone());
        let known = self.is_local(remote) || mirror.admitted(remote.fingerprint());
        if !known || mirror.readable().is_empty() {
            self.resolve(remote, &wanted).await?;
        }
        match self.open_tree(remote, commit, Arc::clone(&mirror)).await {
            Err(SourceError::UnknownCommit { .. } | SourceError::Damaged { .. }) => {}
            outcome => return outcome,
        }
        self.resolve(remote, &wanted).await?;
        self.open_tree(remote, commit, mirror).await
    }

    /// Returns whether a commit is in the mirror and these credentials may read it without contacting the server.
    pub(crate) async fn has(&self, remote: &Arc<Remote>, commit: &CommitId) -> bool {
        let mirror = self.mirror(remote);
        let is_known = self.is_local(remote) || mirror.admitted(remote.fingerprint());
        is_known && self.open_tree(remote, commit, mirror).await.is_ok()
    }

    async fn open_tree(
        &self,
        remote: &Remote,
        commit: &CommitId,
        mirror: Arc<Mirror>,
    ) -> Result<Arc<CommitTree>, SourceError> {
        if let Some(held) = mirror.shared_tree(commit) {
            return Ok(held);
        }
        let config = Arc::clone(&self.config);
        let commit = commit.clone();
        let label = remote.label.clone();
        let opened = tokio::task::spawn_blocking(move || {
            let mut outcome = Err(SourceError::UnknownCommit { repository: label.clone(), commit: commit.clone() });
            for edition in mirror.readable() {
                if edition.contains(&commit) {
                    let links = Arc::clone(&mirror.followed_links);
                    outcome = CommitTree::open(edition, &commit, &label, &config, links).map(Arc::new);
                }
                if let Ok(tree) = &outcome {
                    mirror.share_tree(&commit, tree);
                    break;
                }
            }
            outcome
        });
        opened.await.map_err(|error| SourceError::Disk {
            repository: remote.label.clone(),
            reason: format!("failed to open the commit's files: {error}"),
        })?
    }

    fn is_local(&self, remote: &Remote) -> bool {
        matches!(remote.location, RepositoryLocation::Local(_))
    }
}

/// Returns whether a path leads into a directory, also through links. A missing path counts as its nearest parent.
fn is_inside(path: &std::path::Path, directory: &std::path::Path) -> bool {
    let real = path.ancestors().find_map(|part| part.canonicalize().ok());
    real.zip(directory.canonicalize().ok()).is_some_and(|(real, directory)| real.starts_with(directory))
}

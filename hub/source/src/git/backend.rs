//! Runs operations on mirrors: who waits for whom, on which threads, and for how long at most.
//!
//! It decides nothing about references; that is [`resolve`](super::resolve)'s.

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
    lazy_fetch::Errands,
    mirror::{Mirror, remove, remove_unused},
    reference::{CommitId, Wanted},
    resolve::{Job, Resolved},
};
use crate::{
    CommitTree, LocalAccess, Repository, SourceConfig, SourceError,
    charts::Charts,
    credentials::repository::{Place, Remote},
    network::{
        guard::Guard,
        http::Client,
        permits::{Permit, Permits},
    },
};

/// Mirrors, limits and threads; shared by pollers and readers.
#[derive(Debug)]
pub(crate) struct Backend {
    config: Arc<SourceConfig>,
    client: Arc<Client>,
    mirrors: Mutex<BTreeMap<String, Arc<Mirror>>>,
    permits: Arc<Permits>,
    probe: Probe,
    pub(crate) errands: Errands,
    charts: Arc<Charts>,
    /// Set when unused mirrors were removed, which must come before the first mirror is opened.
    swept: OnceCell<()>,
    shutdown: CancellationToken,
}

impl Backend {
    /// Time a stopped operation gets to leave its thread before the caller stops waiting for it.
    const GRACE: Duration = Duration::from_secs(5);
    /// Between two looks for idle mirrors.
    const TIDY_EVERY: Duration = Duration::from_secs(3600);

    pub(crate) fn new(config: SourceConfig, shutdown: CancellationToken) -> Self {
        let permits = Permits::new(config.max_concurrent, config.stall_window);
        Self {
            client: Arc::new(Client::new(config.addresses.clone())),
            charts: Arc::new(Charts::new(&config)),
            config: Arc::new(config),
            mirrors: Mutex::default(),
            permits,
            probe: Probe::default(),
            errands: Errands::default(),
            swept: OnceCell::new(),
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

    pub(crate) fn probe(&self) -> &Probe {
        &self.probe
    }

    /// Room at the server and at the hub for one operation.
    pub(crate) async fn permits(&self, remote: &Remote) -> Result<Permit, SourceError> {
        self.permits.acquire(remote.place.host(), &remote.label).await.map_err(|_| SourceError::Closed)
    }

    /// Cancelled when the last handle to the sources goes.
    pub(crate) fn shutdown(&self) -> &CancellationToken {
        &self.shutdown
    }

    /// Parses a repository and refuses what the configuration refuses.
    pub(crate) fn admit(&self, repository: &Repository) -> Result<Remote, SourceError> {
        let remote = repository.parse()?;
        if self.config.local == LocalAccess::Refused && matches!(remote.place, Place::Local(_)) {
            return Err(SourceError::LocalRefused { repository: remote.label });
        }
        Ok(remote)
    }

    pub(crate) fn mirror(&self, remote: &Remote) -> Arc<Mirror> {
        let mut mirrors = self.mirrors.lock().unwrap_or_else(PoisonError::into_inner);
        let mirror = mirrors.entry(remote.directory()).or_insert_with(|| Arc::new(Mirror::new(&self.config, remote)));
        mirror.touch();
        Arc::clone(mirror)
    }

    /// Removes idle mirrors now and then, until the last handle goes.
    pub(crate) async fn keep_tidy(self: Arc<Self>) {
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
            // Out of the way before anybody can ask for it again.
            idle.iter().filter_map(|name| mirrors.remove(name)?.retire()).collect()
        };
        let removing = tokio::task::spawn_blocking(move || {
            for place in places {
                match remove(&place) {
                    Ok(()) => tracing::info!(mirror = %place.display(), "removed an idle mirror"),
                    Err(error) => tracing::warn!(mirror = %place.display(), %error, "cannot remove an idle mirror"),
                }
            }
        });
        if let Err(error) = removing.await {
            tracing::warn!(%error, "cannot remove idle mirrors");
        }
    }

    async fn sweep(&self) {
        let config = Arc::clone(&self.config);
        if let Err(error) = tokio::task::spawn_blocking(move || remove_unused(&config)).await {
            tracing::warn!(%error, "cannot look for unused mirrors");
        }
    }

    /// Resolves a reference as it is now.
    pub(crate) async fn resolve(&self, remote: &Arc<Remote>, wanted: &Wanted) -> Result<Resolved, SourceError> {
        self.resolve_since(remote, wanted, Instant::now()).await
    }

    /// Runs one poll on a blocking thread, bounded in time, when the mirror, the server and the hub have room for it. A listing that
    /// another poll began since then will do.
    pub(crate) async fn resolve_since(
        &self,
        remote: &Arc<Remote>,
        wanted: &Wanted,
        since: Instant,
    ) -> Result<Resolved, SourceError> {
        if let Some(chart) = &remote.chart {
            return self.resolve_chart(remote, chart, wanted, since).await;
        }
        self.swept.get_or_init(|| self.sweep()).await;
        let mirror = self.mirror(remote);
        let together = mirror.fetches_together();
        match self.attempt(remote, wanted, since).await {
            // What another follower wants may be at fault.
            Err(_) if together && !mirror.fetches_together() => self.attempt(remote, wanted, since).await,
            outcome => outcome,
        }
    }

    async fn attempt(&self, remote: &Arc<Remote>, wanted: &Wanted, since: Instant) -> Result<Resolved, SourceError> {
        let wanted = wanted.clone();
        self.work(remote, since, move |job| job.resolve(&wanted)).await
    }

    /// Runs one operation that has the mirror for itself.
    pub(crate) async fn work<T: Send + 'static>(
        &self,
        remote: &Arc<Remote>,
        since: Instant,
        operation: impl FnOnce(&Job) -> Result<T, SourceError> + Send + 'static,
    ) -> Result<T, SourceError> {
        let mirror = self.mirror(remote);
        let closed = |_| SourceError::Closed;
        // The mirror first: who waits for it must hold no permit that others could use.
        let exclusive = Arc::clone(&mirror.exclusive).acquire_owned().await.map_err(closed)?;
        let mut permits = self.permits(remote).await?;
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
            // Held until the thread is done, not until the caller gives up.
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
        joined.map_err(|error| SourceError::Disk {
            repository: remote.label.clone(),
            reason: format!("the operation ended abnormally: {error}"),
        })?
    }

    /// The tree of a commit; fetches it, or clones a damaged mirror again, if it must.
    pub(crate) async fn tree(&self, remote: &Arc<Remote>, commit: &CommitId) -> Result<Arc<CommitTree>, SourceError> {
        let mirror = self.mirror(remote);
        let wanted = Wanted::Commit(commit.clone());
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

    /// Whether the files of a commit are here, and may be read with these credentials without asking anybody.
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
        if let Some(held) = mirror.held_tree(commit) {
            return Ok(held);
        }
        let config = Arc::clone(&self.config);
        let commit = commit.clone();
        let label = remote.label.clone();
        let opened = tokio::task::spawn_blocking(move || {
            let mut outcome = Err(SourceError::UnknownCommit { repository: label.clone(), commit: commit.clone() });
            for edition in mirror.readable() {
                if edition.contains(&commit) {
                    outcome = CommitTree::open(edition, &commit, &label, &config).map(Arc::new);
                }
                if let Ok(tree) = &outcome {
                    mirror.hold_tree(&commit, tree);
                    break;
                }
            }
            outcome
        });
        opened.await.map_err(|error| SourceError::Disk {
            repository: remote.label.clone(),
            reason: format!("the tree cannot be opened: {error}"),
        })?
    }

    fn is_local(&self, remote: &Remote) -> bool {
        matches!(remote.place, Place::Local(_))
    }
}

//! Checks that a repository is reachable and accepts the credentials, and lists its references. Both fetch no objects
//! and create no mirror.
//!
//! Checks have a timeout and share the concurrency limits of polls, so they cannot starve deployments.

use std::{
    fs,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use super::{
    backend::Backend,
    fetch::{Server, describe},
    local::LocalRepository,
    reference::ListedRef,
};
use crate::{
    Repository, SourceConfig, SourceError, Sources,
    credentials::repository::{Remote, RepositoryLocation},
    network::guard::Guard,
};

/// The timeout of a connection check. A user waits for the result, and a working server lists its references sooner.
const CHECK_TIME: Duration = Duration::from_secs(20);

/// The short names of the branches and tags of a Git repository, sorted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct References {
    pub branches: Vec<String>,
    pub tags: Vec<String>,
}

/// The empty local repository that gix needs in order to list remote references. It is created by the first check.
#[derive(Debug, Default)]
pub(crate) struct Probe(Mutex<Option<gix::ThreadSafeRepository>>);

impl Probe {
    /// Returns the empty repository, creating it on the first call. Blocks on disk I/O, so do not call it on an async
    /// thread.
    fn repository(&self, config: &SourceConfig, label: &str) -> Result<gix::Repository, SourceError> {
        let mut held = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(repository) = held.as_ref() {
            return Ok(repository.to_thread_local());
        }
        let path = config.data_dir.join("git-probe");
        let made = make(&path).map_err(|reason| SourceError::Disk { repository: label.to_owned(), reason })?;
        let repository = made.to_thread_local();
        *held = Some(made);
        Ok(repository)
    }
}

fn make(path: &Path) -> Result<gix::ThreadSafeRepository, String> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error.to_string()),
        _ => {}
    }
    fs::create_dir_all(path).map_err(|error| error.to_string())?;
    let options = gix::open::Options::isolated().with_enforced_trust(gix::sec::Trust::Full);
    gix::ThreadSafeRepository::init_opts(path, gix::create::Kind::Bare, gix::create::Options::default(), options)
        .map_err(|error| describe(&error))
}

impl Sources {
    /// Checks the connection to a repository. Lists the references of a Git repository, downloads the index of a Helm
    /// repository, or authenticates to an OCI registry.
    ///
    /// # Errors
    /// Fails if the URL is invalid, the server is unreachable or rejects the credentials, or the check takes longer
    /// than 20 s.
    pub async fn check(&self, repository: &Repository) -> Result<(), SourceError> {
        let backend = Arc::clone(self.backend());
        let remote = backend.admit(repository)?;
        let label = remote.label.clone();
        if let Some(chart) = &remote.chart {
            return in_time(&label, backend.check_charts(&remote, chart)).await;
        }
        // The guard already limits the operation itself. This timeout also covers the wait for permits.
        in_time(&label, run(backend, remote)).await.map(drop)
    }

    /// Returns the branches and tags of a Git repository.
    ///
    /// # Errors
    /// Fails as [`Self::check`] does.
    pub async fn references(&self, repository: &Repository) -> Result<References, SourceError> {
        let remote = self.backend().admit(repository)?;
        let label = remote.label.clone();
        if remote.chart.is_some() {
            let reason = "only a Git repository has branches".to_owned();
            return Err(SourceError::Url { repository: label, reason });
        }
        let listed = in_time(&label, run(Arc::clone(self.backend()), remote)).await?;
        let below = |prefix: &str| {
            let mut names =
                Vec::from_iter(listed.iter().filter_map(|it| Some(it.name.strip_prefix(prefix)?.to_owned())));
            names.sort();
            names
        };
        Ok(References { branches: below("refs/heads/"), tags: below("refs/tags/") })
    }
}

/// Runs a request for which a user waits, within [`CHECK_TIME`].
pub(crate) async fn in_time<T>(
    label: &str,
    request: impl Future<Output = Result<T, SourceError>>,
) -> Result<T, SourceError> {
    let late = |_| SourceError::TimedOut { repository: label.to_owned(), seconds: CHECK_TIME.as_secs() };
    tokio::time::timeout(CHECK_TIME, Box::pin(request)).await.map_err(late)?
}

async fn run(backend: Arc<Backend>, remote: Remote) -> Result<Vec<ListedRef>, SourceError> {
    let permits = backend.permits(&remote).await;
    let config = SourceConfig { operation_timeout: CHECK_TIME, stall_window: CHECK_TIME, ..backend.config().clone() };
    let guard = Guard::new(&remote.label, &config, backend.shutdown().clone());
    let label = remote.label.clone();
    let work = tokio::task::spawn_blocking(move || {
        let outcome = list(&backend, &config, &Arc::new(remote), &guard);
        drop(permits);
        outcome
    });
    work.await.map_err(|error| SourceError::Disk {
        repository: label,
        reason: format!("the repository connection check ended abnormally: {error}"),
    })?
}

fn list(
    backend: &Backend,
    config: &SourceConfig,
    remote: &Arc<Remote>,
    guard: &Guard,
) -> Result<Vec<ListedRef>, SourceError> {
    match &remote.location {
        RepositoryLocation::Local(path) => LocalRepository::open(path, config, guard)?.list(),
        RepositoryLocation::Http(_) | RepositoryLocation::Ssh(_) => {
            let probe = backend.probe().repository(config, &remote.label)?;
            Server { client: backend.client(), remote, guard, metrics: &backend.config().metrics }.list(&probe)
        }
    }
}

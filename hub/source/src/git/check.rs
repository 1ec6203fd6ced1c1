//! Checks that a repository is reachable and accepts the credentials. The check lists references; it fetches no objects
//! and creates no mirror.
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
};
use crate::{
    Repository, SourceConfig, SourceError, Sources,
    credentials::repository::{Remote, RepositoryLocation},
    network::guard::Guard,
};

/// The timeout of a connection check. A user waits for the result, and a working server lists its references sooner.
const CHECK_TIME: Duration = Duration::from_secs(20);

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
    let options = gix::open::Options::isolated().with(gix::sec::Trust::Full);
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
        let late = || SourceError::TimedOut { repository: label.clone(), seconds: CHECK_TIME.as_secs() };
        if let Some(chart) = &remote.chart {
            return tokio::time::timeout(CHECK_TIME, backend.check_charts(&remote, chart)).await.map_err(|_| late())?;
        }
        // The guard already limits the operation itself. This timeout also covers the wait for permits.
        tokio::time::timeout(CHECK_TIME, run(backend, remote)).await.map_err(|_| late())?
    }
}

async fn run(backend: Arc<Backend>, remote: Remote) -> Result<(), SourceError> {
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

fn list(backend: &Backend, config: &SourceConfig, remote: &Arc<Remote>, guard: &Guard) -> Result<(), SourceError> {
    match &remote.location {
        RepositoryLocation::Local(path) => LocalRepository::open(path, config, guard).map(drop),
        RepositoryLocation::Http(_) | RepositoryLocation::Ssh(_) => {
            let probe = backend.probe().repository(config, &remote.label)?;
            Server { client: backend.client(), remote, guard, metrics: &backend.config().metrics }
                .list(&probe)
                .map(drop)
        }
    }
}

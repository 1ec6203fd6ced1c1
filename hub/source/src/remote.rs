//! Fetches the remote inputs of a render: files and repository directories that a kustomization refers to by URL, and
//! chart dependencies.
//!
//! The renderer reports which URLs it needs, and this module mounts their content next to the source's files. As in
//! Kustomize, an HTTP URL is tried as a file first, and then as a repository. References use the same pollers as
//! Applications for as long as renders request them, so any number of overlays of one remote base need only one poll.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use tokio::sync::watch;
use windlass_model::{
    ids::Digest,
    repository_url::{is_signed_url, without_login},
};
use windlass_render::{GitDirectory, MountedTree, Tree, is_web_address};

use super::{ChartTrust, CommitId, CommitTree, Origin, RefState, Repository, SourceError, Sources};

/// Fetches and caches remote Kustomize resources and chart dependencies. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Remotes {
    sources: Sources,
    held: Arc<Mutex<BTreeMap<String, CachedRemote>>>,
}

/// The version of a remote input that a render has used.
#[derive(Clone, Debug)]
pub enum RemoteVersion {
    /// A Git reference or a chart's version constraint, and its result.
    Reference { origin: Origin, reference: String, commit: CommitId },
    /// A file, the digest of its content, and the start of its download.
    File { url: String, content: Digest, read_at: Instant },
}

/// A downloaded Helm chart: its original archive and its unpacked files.
pub struct FetchedChart {
    pub archive: Arc<[u8]>,
    pub files: Arc<dyn Tree>,
    /// The approximate memory use of the archive and the files together.
    pub bytes: u64,
    pub version: RemoteVersion,
}

impl fmt::Debug for FetchedChart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FetchedChart").field("bytes", &self.bytes).finish_non_exhaustive()
    }
}

/// A cached remote file or reference subscription that a render has used recently.
#[derive(Debug)]
struct CachedRemote {
    /// The repository and credentials that this entry was fetched with. Callers with other credentials must not reuse
    /// it.
    repository: Repository,
    used: Instant,
    what: RemoteContent,
}

#[derive(Clone, Debug)]
enum RemoteContent {
    Reference(watch::Receiver<RefState>),
    /// A downloaded file. `content` is `None` if the server has no such file.
    File {
        read: Instant,
        content: Option<Arc<[u8]>>,
    },
}

impl Remotes {
    /// How long an unused entry stays cached. This is longer than the interval between two full planner passes.
    const KEPT: Duration = Duration::from_secs(900);
    /// The maximum number of submodules of one repository, including nested ones.
    const SUBMODULES_MAX: usize = 32;

    /// Creates an empty cache that fetches through `sources`.
    #[must_use]
    pub fn new(sources: Sources) -> Self {
        Self { sources, held: Arc::default() }
    }

    #[must_use]
    pub const fn sources(&self) -> &Sources {
        &self.sources
    }

    /// Fetches the file or repository at `url` and adds it to `mounted`. `repository` supplies the credentials for a
    /// URL. Returns its version, unless `mounted` already has its repository.
    ///
    /// # Errors
    /// Fails if the URL cannot be fetched. Earlier mounts are kept.
    pub async fn mount(
        &self,
        url: &str,
        repository: &(dyn Fn(&str) -> Repository + Send + Sync),
        mounted: &mut MountedTree,
    ) -> Result<Option<RemoteVersion>, SourceError> {
        // The error from the file download is reported only if the URL is not a repository either.
        let mut unread = None;
        if is_web_address(url) {
            let address = repository(url);
            match self.file(&address).await {
                Ok((Some(content), read_at)) => {
                    let version =
                        RemoteVersion::File { url: address.url.clone(), content: Digest::of(&content), read_at };
                    mounted.add_file(url, content);
                    return Ok(Some(version));
                }
                Ok((None, _)) => {}
                Err(error) => unread = Some(error),
            }
        }
        let absent = SourceError::NotFound { repository: without_login(url) };
        let Some(directory) = GitDirectory::parse(url) else { return Err(unread.unwrap_or(absent)) };
        if mounted.refer(url, &directory) {
            return Ok(None);
        }
        let version = match self.mount_repository(&directory, repository, mounted).await {
            // Git requests lack the signature, so their failure does not show what is wrong with a signed URL.
            Err(error) if is_signed_url(url) || matches!(error, SourceError::NotFound { .. }) => {
                return Err(unread.unwrap_or(error));
            }
            outcome => outcome?,
        };
        mounted.refer(url, &directory);
        Ok(Some(version))
    }

    async fn mount_repository(
        &self,
        directory: &GitDirectory,
        repository: &(dyn Fn(&str) -> Repository + Send + Sync),
        mounted: &mut MountedTree,
    ) -> Result<RemoteVersion, SourceError> {
        let place = repository(&directory.repository);
        let commit = self.commit(&place, &directory.reference).await?;
        let tree = self.tree(&place, &commit).await?;
        mounted.add_repository(directory, Arc::clone(&tree) as _);
        if directory.submodules {
            self.mount_submodules(directory, tree, repository, mounted).await?;
        }
        Ok(RemoteVersion::Reference { origin: place.origin(), reference: directory.reference.clone(), commit })
    }

    /// Mounts the submodules of a repository, recursively.
    async fn mount_submodules(
        &self,
        directory: &GitDirectory,
        tree: Arc<CommitTree>,
        repository: &(dyn Fn(&str) -> Repository + Send + Sync),
        mounted: &mut MountedTree,
    ) -> Result<(), SourceError> {
        let mut open = vec![(String::new(), directory.repository.clone(), tree)];
        let mut count = 0;
        while let Some((above, url, tree)) = open.pop() {
            let reading = tokio::task::spawn_blocking(move || tree.submodules());
            let unreadable = |reason: String| SourceError::Protocol { repository: without_login(&url), reason };
            let found = reading.await.map_err(|error| unreadable(error.to_string()))?;
            for submodule in found.map_err(|error| unreadable(error.to_string()))? {
                count += 1;
                if count > Self::SUBMODULES_MAX {
                    let allowed = u64::try_from(Self::SUBMODULES_MAX).unwrap_or(u64::MAX);
                    return Err(SourceError::TooLarge {
                        repository: without_login(&url),
                        limit: "the number of submodules",
                        allowed,
                    });
                }
                let path = format!("{above}{}", submodule.path);
                let inner_url = submodule.resolve_url(&url);
                let inner = self.tree(&repository(&inner_url), &submodule.commit).await?;
                mounted.add_submodule(directory, &path, Arc::clone(&inner) as _);
                open.push((format!("{path}/"), inner_url, inner));
            }
        }
        Ok(())
    }

    async fn tree(&self, repository: &Repository, commit: &CommitId) -> Result<Arc<CommitTree>, SourceError> {
        let backend = self.sources.backend();
        backend.tree(&Arc::new(backend.admit(repository)?), commit).await
    }

    /// Fetches a chart that another chart depends on or that a kustomization refers to.
    ///
    /// # Errors
    /// Fails if the version cannot be resolved or downloaded, or is not signed as `trust` requires.
    pub async fn chart(
        &self,
        repository: &Repository,
        version: &str,
        trust: Option<&ChartTrust>,
    ) -> Result<FetchedChart, SourceError> {
        let found = self.commit(repository, version).await?;
        let backend = self.sources.backend();
        let remote = backend.admit(repository)?;
        let files = Box::pin(backend.trusted_chart(&remote, &found, trust)).await?;
        let version =
            RemoteVersion::Reference { origin: repository.origin(), reference: version.to_owned(), commit: found };
        Ok(FetchedChart { archive: Arc::clone(&files.archive), bytes: files.bytes, files, version })
    }

    /// Returns the current commit of a reference from its poller, and starts the poller if needed.
    async fn commit(&self, repository: &Repository, reference: &str) -> Result<CommitId, SourceError> {
        let key = format!("{}\n{}\n{reference}", repository.url, repository.origin().chart);
        let mut states = match self.held(&key, repository) {
            Some(RemoteContent::Reference(states)) => states,
            _ => {
                let states = self.sources.subscribe(repository, reference).await;
                self.cache(key, repository, RemoteContent::Reference(states.clone()));
                states
            }
        };
        let state = states.wait_for(|state| state.read_at.is_some()).await.map_err(|_| SourceError::Closed)?.clone();
        match (state.commit, state.error) {
            (Some(commit), _) => Ok(commit),
            (None, error) => Err(error.unwrap_or(SourceError::Closed)),
        }
    }

    /// Returns the file at an HTTP URL, or `None` if there is none, and the start of its download. The result is cached for
    /// one poll interval.
    async fn file(&self, address: &Repository) -> Result<(Option<Arc<[u8]>>, Instant), SourceError> {
        let backend = self.sources.backend();
        if let Some(RemoteContent::File { read, content }) = self.held(&address.url, address)
            && read.elapsed() < backend.config().poll_period
        {
            return Ok((content, read));
        }
        let read = Instant::now();
        let content = backend.read_file(address).await?.map(Arc::from);
        self.cache(address.url.clone(), address, RemoteContent::File { read, content: content.clone() });
        Ok((content, read))
    }

    /// Makes the next render download a file again, unless its last download started at or after `since`.
    pub fn expire_file(&self, url: &str, since: Instant) {
        let mut held = self.held.lock().unwrap_or_else(PoisonError::into_inner);
        if held.get(url).is_some_and(|it| matches!(it.what, RemoteContent::File { read, .. } if read < since)) {
            held.remove(url);
        }
    }

    fn held(&self, key: &str, repository: &Repository) -> Option<RemoteContent> {
        let mut held = self.held.lock().unwrap_or_else(PoisonError::into_inner);
        let found = held.get_mut(key).filter(|held| held.repository == *repository)?;
        found.used = Instant::now();
        Some(found.what.clone())
    }

    fn cache(&self, key: String, repository: &Repository, what: RemoteContent) {
        let mut held = self.held.lock().unwrap_or_else(PoisonError::into_inner);
        held.retain(|_, held| held.used.elapsed() < Self::KEPT);
        held.insert(key, CachedRemote { repository: repository.clone(), used: Instant::now(), what });
    }
}

//! What sources name elsewhere: files of web servers and directories of other repositories in kustomizations, and the dependencies of
//! charts, fetched for renderings.
//!
//! The renderer says which URLs it needs; here they are fetched and mounted beside the files of the source. As in
//! Kustomize, a web address is read as a file first, and is a repository when the server gives none. References are
//! followed by the same pollers as those of Applications, as long as renderings ask for them, so that ten thousand
//! overlays of one remote base cost one poll.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use tokio::sync::watch;
use windlass_render::{GitDirectory, Mounted, Tree, is_web_address};

use super::{CommitId, CommitTree, RefState, Repository, SourceError, Sources};
use crate::credentials::repository::redact;

/// Fetches and remembers. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Remotes {
    sources: Sources,
    held: Arc<Mutex<BTreeMap<String, Held>>>,
}

/// A chart as its repository has it, and its files.
pub struct FetchedChart {
    pub archive: Arc<[u8]>,
    pub files: Arc<dyn Tree>,
    /// What both take in memory.
    pub bytes: u64,
}

impl fmt::Debug for FetchedChart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FetchedChart").field("bytes", &self.bytes).finish_non_exhaustive()
    }
}

/// Something that a rendering asked for lately.
#[derive(Debug)]
struct Held {
    /// Whoever asks with other credentials must be let in by the server itself.
    repository: Repository,
    used: Instant,
    what: What,
}

#[derive(Clone, Debug)]
enum What {
    Reference(watch::Receiver<RefState>),
    /// `None` where the server has no such file.
    File {
        read: Instant,
        content: Option<Arc<[u8]>>,
    },
}

impl Remotes {
    /// What nobody asked for in this time is let go; longer than the time between two full looks of the planner.
    const KEPT: Duration = Duration::from_secs(900);
    /// Submodules of one repository, with those inside of them.
    const SUBMODULES_MAX: usize = 32;

    /// Over the sources of a hub.
    #[must_use]
    pub fn new(sources: Sources) -> Self {
        Self { sources, held: Arc::default() }
    }

    /// Fetches what `url` names and adds it to `mounted`. `repository` gives a URL its credentials.
    ///
    /// # Errors
    /// It cannot be fetched; what was fetched before stays mounted.
    pub async fn mount(
        &self,
        url: &str,
        repository: &(dyn Fn(&str) -> Repository + Send + Sync),
        mounted: &mut Mounted,
    ) -> Result<(), SourceError> {
        // Why there is no file is told when there is no repository either.
        let mut unread = None;
        if is_web_address(url) {
            match self.file(&repository(url)).await {
                Ok(Some(content)) => {
                    mounted.add_file(url, content);
                    return Ok(());
                }
                Ok(None) => {}
                Err(error) => unread = Some(error),
            }
        }
        let absent = SourceError::NotFound { repository: redact(url) };
        let Some(directory) = GitDirectory::parse(url) else { return Err(unread.unwrap_or(absent)) };
        if mounted.refer(url, &directory) {
            return Ok(());
        }
        match self.mount_repository(&directory, repository, mounted).await {
            Err(error @ SourceError::NotFound { .. }) => return Err(unread.unwrap_or(error)),
            outcome => outcome?,
        }
        mounted.refer(url, &directory);
        Ok(())
    }

    async fn mount_repository(
        &self,
        directory: &GitDirectory,
        repository: &(dyn Fn(&str) -> Repository + Send + Sync),
        mounted: &mut Mounted,
    ) -> Result<(), SourceError> {
        let place = repository(&directory.repository);
        let commit = self.commit(&place, &directory.reference).await?;
        let tree = self.tree(&place, &commit).await?;
        mounted.add_repository(directory, Arc::clone(&tree) as _);
        if directory.submodules {
            self.mount_submodules(directory, tree, repository, mounted).await?;
        }
        Ok(())
    }

    /// Adds the submodules of a repository, and theirs.
    async fn mount_submodules(
        &self,
        directory: &GitDirectory,
        tree: Arc<CommitTree>,
        repository: &(dyn Fn(&str) -> Repository + Send + Sync),
        mounted: &mut Mounted,
    ) -> Result<(), SourceError> {
        let mut open = vec![(String::new(), directory.repository.clone(), tree)];
        let mut count = 0;
        while let Some((above, url, tree)) = open.pop() {
            let reading = tokio::task::spawn_blocking(move || tree.submodules());
            let unreadable = |reason: String| SourceError::Protocol { repository: redact(&url), reason };
            let found = reading.await.map_err(|error| unreadable(error.to_string()))?;
            for submodule in found.map_err(|error| unreadable(error.to_string()))? {
                count += 1;
                if count > Self::SUBMODULES_MAX {
                    let allowed = u64::try_from(Self::SUBMODULES_MAX).unwrap_or(u64::MAX);
                    return Err(SourceError::TooLarge { repository: redact(&url), limit: "submodules", allowed });
                }
                let path = format!("{above}{}", submodule.path);
                let inner_url = submodule.url_beside(&url);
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

    /// A chart that another one depends on, or a kustomization names.
    ///
    /// # Errors
    /// It cannot be fetched.
    pub async fn chart(&self, repository: &Repository, version: &str) -> Result<FetchedChart, SourceError> {
        let found = self.commit(repository, version).await?;
        let backend = self.sources.backend();
        let remote = backend.admit(repository)?;
        let absent = || SourceError::NotFound { repository: remote.label.clone() };
        let chart = remote.chart.as_ref().ok_or_else(absent)?;
        let files = backend.chart_tree(&remote, chart, &found).await?;
        Ok(FetchedChart { archive: Arc::clone(&files.archive), bytes: files.bytes, files })
    }

    /// The commit of a reference, from its poller.
    async fn commit(&self, repository: &Repository, reference: &str) -> Result<CommitId, SourceError> {
        let key = format!("{}\n{}\n{reference}", repository.url, repository.origin().chart);
        let mut states = match self.held(&key, repository) {
            Some(What::Reference(states)) => states,
            _ => {
                let states = self.sources.subscribe(repository, reference).await;
                self.hold(key, repository, What::Reference(states.clone()));
                states
            }
        };
        let state = states.wait_for(|state| state.read_at.is_some()).await.map_err(|_| SourceError::Closed)?.clone();
        match (state.commit, state.error) {
            (Some(commit), _) => Ok(commit),
            (None, error) => Err(error.unwrap_or(SourceError::Closed)),
        }
    }

    /// The file at a web address, read at most once in a poll period; `None` when there is none.
    async fn file(&self, address: &Repository) -> Result<Option<Arc<[u8]>>, SourceError> {
        let backend = self.sources.backend();
        if let Some(What::File { read, content }) = self.held(&address.url, address)
            && read.elapsed() < backend.config().poll_period
        {
            return Ok(content);
        }
        let content = backend.read_file(address).await?.map(Arc::from);
        self.hold(address.url.clone(), address, What::File { read: Instant::now(), content: content.clone() });
        Ok(content)
    }

    fn held(&self, key: &str, repository: &Repository) -> Option<What> {
        let mut held = self.held.lock().unwrap_or_else(PoisonError::into_inner);
        let found = held.get_mut(key).filter(|held| held.repository == *repository)?;
        found.used = Instant::now();
        Some(found.what.clone())
    }

    fn hold(&self, key: String, repository: &Repository, what: What) {
        let mut held = self.held.lock().unwrap_or_else(PoisonError::into_inner);
        held.retain(|_, held| held.used.elapsed() < Self::KEPT);
        held.insert(key, Held { repository: repository.clone(), used: Instant::now(), what });
    }
}

//! Presents a commit like a working tree, including the files of submodules and the content of Git LFS files.
//!
//! Both are fetched on first read. A submodule or large file that no manifest uses therefore costs nothing and cannot
//! fail a render.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
        mpsc,
    },
};

use tokio::runtime::Handle;
use windlass_render::{Entry, EntryKind, Tree, TreeError};

use super::{lfs::Pointer, reference::TargetRevision, submodule::Submodule};
use crate::{CommitId, CommitTree, Repository, SourceError, Sources, credentials::repository::Remote};

/// The maximum nesting depth of submodules.
const DEPTH_MAX: usize = 4;
/// The maximum number of submodules in one commit. Each submodule that is read gets its own mirror.
const SUBMODULES_MAX: usize = 256;

/// Opens commits as trees that include submodules and Git LFS content, using one caller's credentials.
pub struct Checkouts {
    sources: Sources,
    runtime: Handle,
    /// Returns the repository for a submodule's URL, with the credentials that the caller may use.
    repository: Box<dyn Fn(&str) -> Repository + Send + Sync>,
    is_incomplete: AtomicBool,
}

impl std::fmt::Debug for Checkouts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Checkouts").finish_non_exhaustive()
    }
}

impl Checkouts {
    pub fn new(sources: Sources, repository: impl Fn(&str) -> Repository + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self {
            sources,
            runtime: Handle::current(),
            repository: Box::new(repository),
            is_incomplete: AtomicBool::new(false),
        })
    }

    /// Returns the files of a commit or chart version. Reads from the returned tree block on disk and network I/O.
    pub async fn open(
        self: &Arc<Self>,
        repository: &Repository,
        commit: &CommitId,
    ) -> Result<Arc<dyn Tree>, SourceError> {
        if repository.chart.is_some() {
            return self.sources.tree(repository, commit).await;
        }
        let remote = Arc::new(self.sources.backend().admit(repository)?);
        let tree = self.sources.backend().tree(&remote, commit).await?;
        Ok(Arc::new(Checkout { of: Arc::clone(self), remote, tree, depth: 0, submodules: OnceLock::new() }))
    }

    /// Returns whether a submodule or LFS file could not be read because of a transient error, so that a retry may
    /// succeed.
    pub fn is_incomplete(&self) -> bool {
        self.is_incomplete.load(Relaxed)
    }

    fn wait<T: Send + 'static>(
        &self,
        path: &str,
        work: impl Future<Output = Result<T, SourceError>> + Send + 'static,
    ) -> Result<T, TreeError> {
        let (tell, told) = mpsc::sync_channel(1);
        self.runtime.spawn(async move { tell.send(work.await).is_ok() });
        told.recv().unwrap_or(Err(SourceError::Closed)).map_err(|error| {
            self.is_incomplete.fetch_or(error.is_transient(), Relaxed);
            unreadable(path, error.to_string())
        })
    }
}

type Once<T> = OnceLock<Result<T, TreeError>>;
/// The submodules of a commit by path, each opened on first use.
type Submodules = BTreeMap<String, (Submodule, Once<Checkout>)>;

struct Checkout {
    of: Arc<Checkouts>,
    remote: Arc<Remote>,
    tree: Arc<CommitTree>,
    depth: usize,
    submodules: Once<Submodules>,
}

/// A path inside a submodule, split into the submodule's path (`root`) and the remainder (`rest`).
struct SubmodulePath<'a> {
    checkout: &'a Checkout,
    root: String,
    rest: String,
}

impl Checkout {
    fn submodules(&self) -> Result<&Submodules, TreeError> {
        let read = || {
            let all = self.tree.submodules()?;
            if all.len() > SUBMODULES_MAX || self.depth == DEPTH_MAX {
                let message = format!(
                    "the commit has more than {SUBMODULES_MAX} submodules, or submodules are nested more than \
                         {DEPTH_MAX} levels deep"
                );
                return Err(unreadable(".gitmodules", message));
            }
            Ok(all.into_iter().map(|one| (one.path.clone(), (one, OnceLock::new()))).collect())
        };
        self.submodules.get_or_init(read).as_ref().map_err(Clone::clone)
    }

    fn inside(&self, path: &str) -> Result<Option<SubmodulePath<'_>>, TreeError> {
        let Some((root, rest)) = self.tree.submodule_of(path)? else { return Ok(None) };
        let Some((submodule, opened)) = self.submodules()?.get(&root) else { return Ok(None) };
        let checkout = opened.get_or_init(|| self.fetch(submodule)).as_ref().map_err(Clone::clone)?;
        Ok(Some(SubmodulePath { checkout, root, rest }))
    }

    fn fetch(&self, submodule: &Submodule) -> Result<Self, TreeError> {
        let repository = (self.of.repository)(&submodule.resolve_url(&self.remote.label));
        let (backend, commit) = (Arc::clone(self.of.sources.backend()), submodule.commit.clone());
        let (remote, tree) = self.of.wait(&submodule.path, async move {
            let remote = Arc::new(backend.admit(&repository)?);
            if !backend.has(&remote, &commit).await {
                let wanted = TargetRevision::Commit(commit.clone());
                backend
                    .fetch_on_demand(&remote, format!("commit {commit}"), move |job| job.resolve(&wanted).map(drop))
                    .await?;
            }
            let tree = backend.tree(&remote, &commit).await?;
            Ok((remote, tree))
        })?;
        Ok(Self { of: Arc::clone(&self.of), remote, tree, depth: self.depth + 1, submodules: OnceLock::new() })
    }

    fn large_file(&self, path: &str, pointer: &Pointer) -> Result<Vec<u8>, TreeError> {
        let (backend, remote) = (Arc::clone(self.of.sources.backend()), Arc::clone(&self.remote));
        let (directory, limit) = (backend.mirror(&remote).large_files(), backend.config().max_file_bytes);
        if pointer.size > limit {
            return Err(TreeError::TooLarge { path: path.to_owned(), size: pointer.size, limit });
        }
        if let Some(content) = pointer.read_cached(&directory) {
            return Ok(content);
        }
        let (what, wanted) = (format!("Git LFS object {}", pointer.oid), pointer.clone());
        self.of.wait(path, async move {
            backend.fetch_on_demand(&remote, what, move |job| job.fetch_lfs_object(&wanted)).await
        })?;
        pointer
            .read_cached(&directory)
            .ok_or_else(|| unreadable(path, "the downloaded Git LFS object is missing from the hub's disk".to_owned()))
    }
}

impl Tree for Checkout {
    fn read(&self, path: &str) -> Result<Option<Arc<[u8]>>, TreeError> {
        let Some(content) = self.tree.read(path)? else {
            return self.inside(path)?.map_or(Ok(None), |inside| inside.checkout.read(&inside.rest));
        };
        match Pointer::parse(&content).filter(|_| self.remote.access.has_lfs) {
            Some(pointer) => Ok(Some(self.large_file(path, &pointer)?.into())),
            None => Ok(Some(content)),
        }
    }

    fn list(&self, path: &str) -> Result<Option<Vec<Entry>>, TreeError> {
        let Some(mut entries) = self.tree.list(path)? else {
            return self.inside(path)?.map_or(Ok(None), |inside| inside.checkout.list(&inside.rest));
        };
        for entry in entries.iter_mut().filter(|entry| entry.kind == EntryKind::Submodule) {
            if let Some((root, _)) = self.tree.submodule_of(&joined(path, &entry.name))?
                && self.submodules()?.contains_key(&root)
            {
                entry.kind = EntryKind::Directory;
            }
        }
        Ok(Some(entries))
    }

    fn object_id(&self, path: &str) -> Result<Option<String>, TreeError> {
        if let Some(id) = self.tree.object_id(path)? {
            return Ok(Some(if self.remote.access.has_lfs { format!("{id} lfs") } else { id }));
        }
        let Some(SubmodulePath { checkout, root, rest }) = self.inside(path)? else { return Ok(None) };
        Ok(checkout.object_id(&rest)?.map(|id| format!("{id} {root}/{rest}")))
    }

    fn is_executable(&self, path: &str) -> bool {
        match self.inside(path) {
            Ok(Some(inside)) => inside.checkout.is_executable(&inside.rest),
            Ok(None) | Err(_) => self.tree.is_executable(path),
        }
    }

    fn without_links(&self, path: &str) -> Result<Option<String>, TreeError> {
        let Some(SubmodulePath { checkout, root, rest }) = self.inside(path)? else {
            return self.tree.without_links(path);
        };
        let is_there = checkout.object_id(&rest)?.is_some();
        let real = joined(&root, &checkout.without_links(&rest)?.unwrap_or(rest));
        Ok((is_there && real != path).then_some(real))
    }
}

fn joined(above: &str, below: &str) -> String {
    format!("{above}/{below}").trim_matches('/').to_owned()
}

fn unreadable(path: &str, message: String) -> TreeError {
    TreeError::Io { path: path.to_owned(), message }
}

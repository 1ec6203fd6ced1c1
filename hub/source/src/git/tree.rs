//! Reads the files of one commit from the mirror's object database, without a checkout and without blocking other
//! readers.
//!
//! Symbolic links are followed only within the tree. A dangling link reads as a missing file. An absolute link, a link
//! that leaves the repository, or a chain of more than 40 links is an error that names the path. Submodules appear in
//! listings but read as missing. Names that are not UTF-8 are omitted from listings.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use gix::{
    ObjectId,
    objs::{Find as _, tree::EntryKind as GitKind},
    odb::Header as _,
};
use windlass_render::{Entry, EntryKind, Tree, TreeError};

use super::{mirror::Generation, object_cache::ObjectCache, reference::CommitId};
use crate::{SourceConfig, SourceError, SourceMetrics};

/// The immutable files of one Git commit. It is cheap to share, and keeps its mirror generation on disk until it is
/// dropped.
pub struct CommitTree {
    edition: Arc<Generation>,
    root: ObjectId,
    max_file_bytes: u64,
    max_entries: usize,
    metrics: Arc<SourceMetrics>,
    handles: Mutex<Vec<gix::OdbHandle>>,
    directories: Mutex<Directories>,
    objects: Arc<ObjectCache>,
    /// Whether any read in this repository has followed a symbolic link. The result of such a read can change even if the
    /// path itself does not.
    followed_links: Arc<AtomicBool>,
}

impl std::fmt::Debug for CommitTree {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CommitTree").field("root", &self.root).finish_non_exhaustive()
    }
}

/// A cache of decoded directories. Its total number of entries is limited by `max_entries`.
#[derive(Default)]
struct Directories {
    decoded: gix::hashtable::HashMap<ObjectId, Arc<Directory>>,
    entries: usize,
}

type Directory = BTreeMap<String, Node>;

#[derive(Debug, Clone, Copy)]
struct Node {
    kind: EntryKind,
    is_executable: bool,
    id: ObjectId,
}

/// The result of walking a path from the root of the tree.
struct Walk<'a> {
    /// The names and nodes along the resolved path, starting at the root.
    stack: Vec<(Cow<'a, str>, Node)>,
    has_links: bool,
    /// The remaining path components, in reverse order, if the walk stopped at a submodule.
    rest: Vec<Cow<'a, str>>,
}

impl Walk<'_> {
    fn path(&self) -> String {
        self.stack.iter().skip(1).map(|(name, _)| &**name).collect::<Vec<_>>().join("/")
    }
}

impl CommitTree {
    /// The maximum number of pooled object database handles. Additional reader threads open a new handle for each read.
    const MAX_HANDLES: usize = 8;
    /// The maximum number of symbolic links in one path, the same as on Linux.
    const MAX_LINKS: usize = 40;
    /// The maximum length of a symbolic link's target, the same as `PATH_MAX` on Linux.
    const MAX_LINK_BYTES: u64 = 4096;

    pub(crate) fn open(
        edition: Arc<Generation>,
        commit: &CommitId,
        label: &str,
        config: &SourceConfig,
        followed_links: Arc<AtomicBool>,
    ) -> Result<Self, SourceError> {
        let damaged = |reason: String| {
            edition.report_damage();
            SourceError::Damaged { repository: label.to_owned(), reason }
        };
        let repository = edition.repository();
        let tree = repository
            .find_commit(commit.object_id())
            .and_then(|commit| commit.tree_id().map(gix::Id::detach))
            .map_err(|error| damaged(super::fetch::describe(&error)))?;
        let tree = Self {
            edition: Arc::clone(&edition),
            root: tree,
            max_file_bytes: config.max_file_bytes,
            max_entries: config.max_tree_entries,
            metrics: Arc::clone(&config.metrics),
            handles: Mutex::default(),
            directories: Mutex::default(),
            objects: edition.object_cache(),
            followed_links,
        };
        match tree.directory("", tree.root) {
            Ok(_) => Ok(tree),
            Err(TreeError::TooLarge { limit, .. }) => {
                Err(SourceError::TooLarge { repository: label.to_owned(), limit: "tree_files", allowed: limit })
            }
            Err(TreeError::Link { message, .. }) => Err(damaged(message.to_owned())),
            Err(TreeError::Io { message, .. }) => Err(damaged(message)),
        }
    }

    /// Returns the Git repository of the mirror that contains this commit.
    pub(crate) fn repository(&self) -> gix::Repository {
        self.edition.repository()
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.edition.is_damaged()
    }

    /// Returns the paths of the files and directories that were added, removed or changed since `old`. A render that
    /// read none of these paths is unaffected.
    ///
    /// Returns `None` if that cannot be guaranteed, because a read has followed a symbolic link or a submodule
    /// changed.
    pub(crate) fn changes_since(&self, old: &Self) -> Result<Option<BTreeSet<String>>, TreeError> {
        let mut changed = BTreeSet::new();
        let mut open = vec![(String::new(), Some(self.root), Some(old.root))];
        while let Some((path, new_id, old_id)) = open.pop() {
            if new_id == old_id {
                continue;
            }
            let read = |tree: &Self, id: Option<ObjectId>| {
                id.map_or_else(|| Ok(Arc::default()), |id| tree.directory(&path, id))
            };
            let (new, old) = (read(self, new_id)?, read(old, old_id)?);
            for name in new.keys().chain(old.keys().filter(|name| !new.contains_key(*name))) {
                let (one, other) = (new.get(name).copied(), old.get(name).copied());
                if one.map(|node| node.id) == other.map(|node| node.id) {
                    continue;
                }
                if one.iter().chain(&other).any(|node| node.kind == EntryKind::Submodule) {
                    return Ok(None);
                }
                let inner = if path.is_empty() { name.clone() } else { format!("{path}/{name}") };
                let directory = |node: Option<Node>| Some(node.filter(|node| node.kind == EntryKind::Directory)?.id);
                if directory(one).is_some() || directory(other).is_some() {
                    open.push((inner.clone(), directory(one), directory(other)));
                }
                changed.insert(inner);
            }
            changed.insert(path);
        }
        Ok((!old.followed_links.load(Relaxed)).then_some(changed))
    }

    /// Returns the kind and object ID of the entry at `path`.
    pub(crate) fn entry(&self, path: &str) -> Result<Option<(EntryKind, ObjectId)>, TreeError> {
        Ok(self.resolve(path)?.map(|node| (node.kind, node.id)))
    }

    fn resolve(&self, path: &str) -> Result<Option<Node>, TreeError> {
        Ok(self.follow(path)?.map(|(node, _)| node))
    }

    /// Returns the node at `path`, or `None` if there is none. If symbolic links were followed, also returns the
    /// resolved path.
    fn follow(&self, path: &str) -> Result<Option<(Node, Option<String>)>, TreeError> {
        let Some(walk) = self.walk(path)?.filter(|walk| walk.rest.is_empty()) else { return Ok(None) };
        Ok(walk.stack.last().map(|(_, node)| (*node, walk.has_links.then(|| walk.path()))))
    }

    /// If `path` is a submodule or lies inside one, returns the submodule's path and the remainder of `path`.
    pub(crate) fn submodule_of(&self, path: &str) -> Result<Option<(String, String)>, TreeError> {
        let walk = self
            .walk(path)?
            .filter(|walk| walk.stack.last().is_some_and(|(_, node)| node.kind == EntryKind::Submodule));
        Ok(walk.map(|walk| (walk.path(), walk.rest.into_iter().rev().collect::<Vec<_>>().join("/"))))
    }

    fn walk<'a>(&self, path: &'a str) -> Result<Option<Walk<'a>>, TreeError> {
        let mut todo = components(path)?;
        todo.reverse();
        let root = Node { kind: EntryKind::Directory, is_executable: false, id: self.root };
        // The directories from the root to the current position, with their names.
        let mut stack = Vec::with_capacity(todo.len() + 1);
        stack.push((Cow::Borrowed(""), root));
        let mut links = 0;
        while let Some(name) = todo.pop() {
            if name == ".." {
                // Only link targets can contain `..`. The root is never popped.
                if stack.len() < 2 {
                    return Err(link(path, "a symbolic link leaves the repository"));
                }
                let left = stack.pop();
                if left.is_some_and(|(_, node)| node.kind != EntryKind::Directory) {
                    return Ok(None);
                }
                continue;
            }
            let Some((_, here)) = stack.last() else { return Ok(None) };
            if here.kind == EntryKind::Submodule {
                todo.push(name);
                break;
            }
            if here.kind != EntryKind::Directory {
                return Ok(None);
            }
            let Some(node) = self.directory(path, here.id)?.get(&*name).copied() else {
                return Ok(None);
            };
            if node.kind == EntryKind::Symlink {
                links += 1;
                self.followed_links.store(true, Relaxed);
                if links > Self::MAX_LINKS {
                    return Err(link(path, "too many symbolic links, or a cycle of them"));
                }
                todo.extend(self.link(path, node.id)?.into_iter().map(Cow::Owned));
            } else {
                stack.push((name, node));
            }
        }
        Ok(Some(Walk { stack, has_links: links > 0, rest: todo }))
    }

    /// Returns the components of a symbolic link's target, in reverse order.
    fn link(&self, path: &str, id: ObjectId) -> Result<Vec<String>, TreeError> {
        let target = self.blob(path, id, Self::MAX_LINK_BYTES)?;
        let target = std::str::from_utf8(&target).map_err(|_| io(path, "a symbolic link's target is not UTF-8"))?;
        if target.starts_with('/') {
            return Err(link(path, "a symbolic link leaves the repository"));
        }
        Ok(target.split('/').filter(|part| !part.is_empty() && *part != ".").map(str::to_owned).rev().collect())
    }

    fn directory(&self, path: &str, id: ObjectId) -> Result<Arc<Directory>, TreeError> {
        if let Some(known) = self.directories().decoded.get(&id) {
            return Ok(Arc::clone(known));
        }
        // An entry takes at least 24 bytes, with a name of usual length about 40.
        let limit = u64::try_from(self.max_entries).unwrap_or(u64::MAX).saturating_mul(256);
        let bytes = self.cached(path, id, gix::objs::Kind::Tree, limit)?;
        let mut directory = Directory::new();
        for entry in gix::objs::TreeRefIter::from_bytes(&bytes, gix::hash::Kind::Sha1) {
            let entry = entry.map_err(|_| self.damaged(path, "a directory (Git tree object) cannot be decoded"))?;
            let Ok(name) = std::str::from_utf8(entry.filename) else { continue };
            if name.is_empty() || name == "." || name == ".." || name.contains(['/', '\0']) {
                return Err(io(path, "a directory has an entry with a forbidden name"));
            }
            let kind = match entry.mode.kind() {
                GitKind::Tree => EntryKind::Directory,
                GitKind::Blob | GitKind::BlobExecutable => EntryKind::File,
                GitKind::Link => EntryKind::Symlink,
                GitKind::Commit => EntryKind::Submodule,
            };
            let node = Node {
                kind,
                is_executable: matches!(entry.mode.kind(), GitKind::BlobExecutable),
                id: entry.oid.to_owned(),
            };
            directory.insert(name.to_owned(), node);
        }
        let directory = Arc::new(directory);
        let mut directories = self.directories();
        // Two readers can decode the same directory concurrently. Count its entries only once.
        if directories.decoded.insert(id, Arc::clone(&directory)).is_none() {
            directories.entries += directory.len();
        }
        self.metrics.tree_files.observe(directories.entries);
        if directories.entries > self.max_entries {
            return Err(TreeError::TooLarge {
                path: path.to_owned(),
                size: u64::try_from(directories.entries).unwrap_or(u64::MAX),
                limit: u64::try_from(self.max_entries).unwrap_or(u64::MAX),
            });
        }
        Ok(directory)
    }

    /// Reads a file or directory through the cache. `limit` must be the same for all objects of one kind.
    fn cached(&self, path: &str, id: ObjectId, kind: gix::objs::Kind, limit: u64) -> Result<Arc<[u8]>, TreeError> {
        if let Some(known) = self.objects.get(id, kind) {
            return Ok(known);
        }
        let content: Arc<[u8]> = self.object(path, id, kind, limit)?.into();
        self.objects.insert(id, kind, &content);
        Ok(content)
    }

    fn file(&self, path: &str, id: ObjectId) -> Result<Arc<[u8]>, TreeError> {
        self.cached(path, id, gix::objs::Kind::Blob, self.max_file_bytes)
    }

    fn blob(&self, path: &str, id: ObjectId, limit: u64) -> Result<Vec<u8>, TreeError> {
        self.object(path, id, gix::objs::Kind::Blob, limit)
    }

    /// Reads a Git object, after checking in its header that its size is within `limit`.
    fn object(&self, path: &str, id: ObjectId, kind: gix::objs::Kind, limit: u64) -> Result<Vec<u8>, TreeError> {
        let handle = self.handle();
        let header = match handle.try_header(&id) {
            Ok(Some(header)) => header,
            Ok(None) => return Err(self.damaged(path, "an object is missing in the mirror of the Git repository")),
            Err(_) => return Err(self.damaged(path, "an object of the Git mirror cannot be read")),
        };
        if header.size() > limit {
            return Err(TreeError::TooLarge { path: path.to_owned(), size: header.size(), limit });
        }
        let mut buffer = Vec::new();
        let found = match handle.try_find(&id, &mut buffer) {
            Ok(Some(object)) => object.kind,
            Ok(None) | Err(_) => return Err(self.damaged(path, "an object of the Git mirror cannot be read")),
        };
        self.give_back(handle);
        if found != kind {
            return Err(io(path, "a Git object does not have the type that its directory entry declares"));
        }
        Ok(buffer)
    }

    fn damaged(&self, path: &str, message: &str) -> TreeError {
        self.edition.report_damage();
        io(path, message)
    }

    fn handle(&self) -> gix::OdbHandle {
        let kept = self.handles.lock().unwrap_or_else(PoisonError::into_inner).pop();
        kept.unwrap_or_else(|| self.edition.repository().objects)
    }

    fn give_back(&self, handle: gix::OdbHandle) {
        let mut handles = self.handles.lock().unwrap_or_else(PoisonError::into_inner);
        if handles.len() < Self::MAX_HANDLES {
            handles.push(handle);
        }
    }

    fn directories(&self) -> std::sync::MutexGuard<'_, Directories> {
        self.directories.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Tree for CommitTree {
    fn read(&self, path: &str) -> Result<Option<Arc<[u8]>>, TreeError> {
        match self.resolve(path)? {
            Some(node) if node.kind == EntryKind::File => Ok(Some(self.file(path, node.id)?)),
            _ => Ok(None),
        }
    }

    fn list(&self, path: &str) -> Result<Option<Vec<Entry>>, TreeError> {
        match self.resolve(path)? {
            Some(node) if node.kind == EntryKind::Directory => {
                let directory = self.directory(path, node.id)?;
                let entries = directory.iter().map(|(name, node)| Entry { name: name.clone(), kind: node.kind });
                Ok(Some(entries.collect()))
            }
            _ => Ok(None),
        }
    }

    fn object_id(&self, path: &str) -> Result<Option<String>, TreeError> {
        let found = self.follow(path)?;
        let object = found.filter(|(node, _)| matches!(node.kind, EntryKind::File | EntryKind::Directory));
        // Include the resolved path: identical content can have different neighbouring files in another location.
        Ok(object.map(|(node, real)| match real {
            None => node.id.to_hex().to_string(),
            Some(real) => format!("{} {real}", node.id.to_hex()),
        }))
    }

    fn is_executable(&self, path: &str) -> bool {
        matches!(self.resolve(path), Ok(Some(node)) if node.is_executable)
    }

    fn without_links(&self, path: &str) -> Result<Option<String>, TreeError> {
        Ok(self.follow(path)?.and_then(|(_, real)| real))
    }
}

/// Splits a path into components. Rejects absolute paths, NUL characters, and empty, `.` or `..` components.
fn components(path: &str) -> Result<Vec<Cow<'_, str>>, TreeError> {
    if path.is_empty() {
        return Ok(Vec::new());
    }
    if path.contains('\0') {
        return Err(io(path, "the path contains a NUL character"));
    }
    if path.starts_with('/') {
        return Err(io(path, "the path is absolute"));
    }
    path.split('/')
        .map(|part| match part {
            "" | "." => Err(io(path, "the path has an empty component")),
            ".." => Err(io(path, "the path leaves the repository")),
            part => Ok(part.into()),
        })
        .collect()
}

fn link(path: &str, message: &'static str) -> TreeError {
    TreeError::Link { path: path.to_owned(), message }
}

fn io(path: &str, message: &str) -> TreeError {
    TreeError::Io { path: path.to_owned(), message: message.to_owned() }
}

//! The read-only file tree through which the renderer accesses a commit.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicBool},
};

use windlass_formats::hex;

/// The type of a directory entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum EntryKind {
    File,
    Directory,
    /// A symbolic link. Reading its path returns the target within the tree.
    Symlink,
    /// A Git submodule, which the renderer never enters.
    Submodule,
}

/// An entry in a directory listing.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// The name, without slashes.
    pub name: String,
    pub kind: EntryKind,
}

/// An immutable set of files at a commit. Paths are separated by `/` and have no leading one; "" is the root.
pub trait Tree: Send + Sync {
    /// Returns the content of the file at `path`, or `None` if it is missing or not a file.
    ///
    /// # Errors
    /// The file is too large, or the underlying storage failed.
    fn read(&self, path: &str) -> Result<Option<Arc<[u8]>>, TreeError>;

    /// Returns the entries of the directory at `path` sorted by name, or `None` if it is missing or not a directory.
    ///
    /// # Errors
    /// The underlying storage failed.
    fn list(&self, path: &str) -> Result<Option<Vec<Entry>>, TreeError>;

    /// Returns the ID of the file or directory at `path`, for use in cache keys. Equal IDs mean equal content and equal
    /// link targets.
    ///
    /// # Errors
    /// The underlying storage failed.
    fn object_id(&self, path: &str) -> Result<Option<String>, TreeError>;

    /// Returns `path` with symbolic links resolved, or `None` if it contains no links or does not exist.
    ///
    /// # Errors
    /// A link may not be followed, or the underlying storage failed.
    fn without_links(&self, _path: &str) -> Result<Option<String>, TreeError> {
        Ok(None)
    }

    /// Returns whether the file at `path` has the executable mode.
    fn is_executable(&self, _path: &str) -> bool {
        false
    }

    /// Returns where the content of a kustomization's remote `url` is mounted, or `None` if it has not been fetched.
    fn remote(&self, _url: &str) -> Option<Remote> {
        None
    }

    /// Returns the flag that the caller sets to cancel the rendering.
    fn given_up(&self) -> Option<Arc<AtomicBool>> {
        None
    }
}

/// The location in a tree at which fetched remote content is mounted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Remote {
    /// The path of the fetched file or repository root. Paths inside it may not point outside it.
    pub root: String,
    /// The path of the file or directory that the URL refers to.
    pub path: String,
}

/// An error reading a file tree.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TreeError {
    /// A file exceeds the size limit.
    #[error("the file `{path}` has {size} bytes, which exceeds the limit `source_file_bytes` of {limit}")]
    TooLarge { path: String, size: u64, limit: u64 },
    /// A symbolic link may not be followed, for example because it points outside the repository.
    #[error("cannot read `{path}`: {message}")]
    Link { path: String, message: &'static str },
    /// The underlying storage failed.
    #[error("cannot read `{path}`: {message}")]
    Io {
        /// The path that was being read.
        path: String,
        message: String,
    },
}

impl TreeError {
    /// Returns the path that could not be read.
    #[must_use]
    pub fn path(&self) -> &str {
        match self {
            Self::TooLarge { path, .. } | Self::Link { path, .. } | Self::Io { path, .. } => path,
        }
    }
}

/// An in-memory file tree, for tests, the demo and offline commands.
#[derive(Debug, Clone, Default)]
pub struct MemoryTree {
    files: BTreeMap<String, Arc<[u8]>>,
}

impl MemoryTree {
    /// Creates a tree from (path, content) pairs. Leading `/` and `./` are removed, and the last pair for a path wins.
    pub fn new<P: AsRef<str>, C: Into<Vec<u8>>>(files: impl IntoIterator<Item = (P, C)>) -> Self {
        let mut tree = Self::default();
        for (path, content) in files {
            tree.insert(path.as_ref(), content);
        }
        tree
    }

    /// Adds or replaces a file.
    pub fn insert(&mut self, path: &str, content: impl Into<Vec<u8>>) {
        let path = path.trim_start_matches("./").trim_matches('/').to_owned();
        self.files.insert(path, content.into().into());
    }

    /// Returns the paths of all files, sorted.
    pub fn paths(&self) -> impl Iterator<Item = &str> {
        self.files.keys().map(String::as_str)
    }
}

impl Tree for MemoryTree {
    fn read(&self, path: &str) -> Result<Option<Arc<[u8]>>, TreeError> {
        Ok(self.files.get(path).cloned())
    }

    fn list(&self, path: &str) -> Result<Option<Vec<Entry>>, TreeError> {
        let prefix = if path.is_empty() { String::new() } else { format!("{path}/") };
        let mut entries: BTreeMap<&str, EntryKind> = BTreeMap::new();
        for file in self.files.range(prefix.clone()..).map(|(file, _)| file) {
            let Some(rest) = file.strip_prefix(&prefix) else { break };
            match rest.split_once('/') {
                Some((directory, _)) => entries.insert(directory, EntryKind::Directory),
                None => entries.insert(rest, EntryKind::File),
            };
        }
        if entries.is_empty() && !path.is_empty() {
            return Ok(None);
        }
        let entry = |(name, kind): (&str, EntryKind)| Entry { name: name.to_owned(), kind };
        Ok(Some(entries.into_iter().map(entry).collect()))
    }

    fn object_id(&self, path: &str) -> Result<Option<String>, TreeError> {
        use sha2::{Digest as _, Sha256};

        let mut hasher = Sha256::new();
        if let Some(content) = self.files.get(path) {
            hasher.update(content);
            return Ok(Some(hex::encode(&hasher.finalize())));
        }
        let prefix = if path.is_empty() { String::new() } else { format!("{path}/") };
        let mut found = path.is_empty();
        for (file, content) in self.files.range(prefix.clone()..) {
            let Some(rest) = file.strip_prefix(&prefix) else { break };
            found = true;
            hasher.update(rest.as_bytes());
            hasher.update([0]);
            hasher.update(Sha256::digest(content));
        }
        Ok(found.then(|| hex::encode(&hasher.finalize())))
    }
}

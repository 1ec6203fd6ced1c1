//! Packs the files of a commit into the `.tar.gz` archive that a plugin receives.

use std::{
    fmt, io,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use sha2::{Digest as _, Sha256};
use tar::{Builder, EntryType, Header};
use windlass_formats::{
    glob::{self, Dialect},
    hex,
};
use windlass_render::{EntryKind, Limits, Tree, TreeError};

/// The files of one source at one commit.
#[derive(Clone)]
pub struct Repository {
    /// A name that is equal only for trees with the same content. Simultaneous calls with one name share an archive.
    pub identity: String,
    pub tree: Arc<dyn Tree>,
}

impl fmt::Debug for Repository {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Repository").finish_non_exhaustive()
    }
}

/// The reason why a repository cannot be packed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ArchiveError {
    #[error(transparent)]
    Tree(#[from] TreeError),
    #[error("the repository exceeds the limit `{0}`")]
    Limit(&'static str),
    #[error("{0}")]
    Write(String),
}

impl From<io::Error> for ArchiveError {
    fn from(error: io::Error) -> Self {
        Self::Write(error.to_string())
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Archive {
    pub(crate) content: Bytes,
    /// The SHA-256 of `content`, in hexadecimal digits.
    pub(crate) checksum: String,
}

/// An archive that the first call packs for all calls that wait for it.
pub(crate) type SharedArchive = OnceLock<Result<Archive, ArchiveError>>;

/// Packs all files except those that match `exclude`. Blocks on disk and network I/O.
pub(crate) fn pack(tree: &dyn Tree, exclude: &[String], limits: &Limits) -> Result<Archive, ArchiveError> {
    let mut builder = Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    let (mut directories, mut entries, mut bytes) = (vec![String::new()], 0_usize, 0_u64);
    while let Some(directory) = directories.pop() {
        for entry in tree.list(&directory)?.unwrap_or_default() {
            let path = if directory.is_empty() { entry.name } else { format!("{directory}/{}", entry.name) };
            if exclude.iter().any(|pattern| glob::matches(pattern, &path, Dialect::GoPath)) {
                continue;
            }
            entries += 1;
            if entries > limits.tree_files {
                return Err(ArchiveError::Limit("tree_files"));
            }
            match entry.kind {
                EntryKind::Directory | EntryKind::Submodule => {
                    builder.append_data(&mut header(EntryType::Directory, 0o755, 0), &path, io::empty())?;
                    directories.push(path);
                }
                EntryKind::File => {
                    let Some(content) = tree.read(&path)? else { continue };
                    let size = u64::try_from(content.len()).unwrap_or(u64::MAX);
                    bytes = bytes.saturating_add(size);
                    if bytes > limits.render_bytes {
                        return Err(ArchiveError::Limit("render_bytes"));
                    }
                    let mode = if tree.is_executable(&path) { 0o755 } else { 0o644 };
                    builder.append_data(&mut header(EntryType::Regular, mode, size), &path, &*content)?;
                }
                EntryKind::Symlink => {
                    if let Some(target) = link_target(tree, &path)? {
                        builder.append_link(&mut header(EntryType::Symlink, 0o777, 0), &path, target)?;
                    }
                }
            }
        }
    }
    let content = builder.into_inner()?.finish()?;
    Ok(Archive { checksum: hex::encode(&Sha256::digest(&content)), content: content.into() })
}

/// Returns the final target of a link, relative to the link. Returns `None` if the link dangles or leaves the
/// repository, so that it cannot expose a file of the sidecar.
fn link_target(tree: &dyn Tree, path: &str) -> Result<Option<String>, TreeError> {
    let to_root = "../".repeat(path.matches('/').count());
    match tree.without_links(path) {
        Ok(real) => Ok(real.map(|real| format!("{to_root}{}", if real.is_empty() { "." } else { real.as_str() }))),
        Err(TreeError::Link { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

fn header(kind: EntryType, mode: u32, size: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_size(size);
    header
}

#[cfg(test)]
mod tests {
    use windlass_render::MemoryTree;

    use super::*;

    #[test]
    fn excluded_paths_are_neither_packed_nor_counted() {
        let long = format!("app/{}.yaml", "n".repeat(150));
        let tree = MemoryTree::new([(long.as_str(), "a"), ("docs/video.mp4", "0123456789")]);
        let limits = Limits { render_bytes: 5, ..Limits::default() };
        assert!(matches!(pack(&tree, &[], &limits), Err(ArchiveError::Limit("render_bytes"))));

        let packed = pack(&tree, &["docs/*".to_owned()], &limits).unwrap();
        let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(&*packed.content));
        let entries = archive.entries().unwrap();
        let paths: Vec<String> = entries.map(|entry| entry.unwrap().path().unwrap().display().to_string()).collect();
        assert_eq!(paths, ["app", "docs", long.as_str()]);
    }
}

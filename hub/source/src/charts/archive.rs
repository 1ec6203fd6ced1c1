//! Unpacks the archive of a Helm chart or an OCI artifact. As in Helm, files are unpacked in memory, never to disk.

use std::{fmt, sync::Arc};

use sha2::{Digest as _, Sha256};
use windlass_render::{ArchiveError, ArchiveLimits, Entry, MemoryTree, Tree, TreeError, unpack_chart, unpack_files};

use crate::SourceConfig;

/// The digest of an archive, and the layout of its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Archive {
    /// A Helm chart. The archive's single top-level directory becomes the root of the tree.
    Chart(ArchiveDigest),
    /// Plain files, which keep the paths that they have in the archive.
    Files(ArchiveDigest),
}

impl Archive {
    pub(super) const fn digest(self) -> ArchiveDigest {
        let (Self::Chart(digest) | Self::Files(digest)) = self;
        digest
    }
}

/// The SHA-256 digest of an archive.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ArchiveDigest([u8; 32]);

impl ArchiveDigest {
    pub(super) fn of(content: &[u8]) -> Self {
        Self(Sha256::digest(content).into())
    }

    /// Parses 64 hexadecimal digits, with or without the prefix `sha256:`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let text = text.strip_prefix("sha256:").unwrap_or(text);
        if text.len() != 64 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return None;
        }
        let mut bytes = [0; 32];
        for (at, byte) in bytes.iter_mut().enumerate() {
            *byte = u8::from_str_radix(text.get(at * 2..at * 2 + 2)?, 16).ok()?;
        }
        Some(Self(bytes))
    }

    pub(super) const fn bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl fmt::Display for ArchiveDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for ArchiveDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sha256:{self}")
    }
}

/// The unpacked files of a chart or an OCI artifact. Paths in a chart are relative to the chart's directory.
pub(crate) struct ChartTree {
    pub(super) id: Archive,
    digest: String,
    files: MemoryTree,
    /// The original archive. Charts that depend on this chart include it unchanged.
    pub(crate) archive: Arc<[u8]>,
    /// The approximate memory use of the archive and its unpacked files.
    pub(crate) bytes: u64,
}

impl fmt::Debug for ChartTree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChartTree").field("digest", &self.digest).finish_non_exhaustive()
    }
}

impl ChartTree {
    /// Unpacks an archive. Returns an error message if it is invalid or exceeds a limit.
    pub(super) fn unpack(archive: Arc<[u8]>, name: Archive, config: &SourceConfig) -> Result<Self, String> {
        let mut limits = ArchiveLimits {
            file_bytes: config.max_file_bytes,
            entries: config.max_tree_entries,
            ..ArchiveLimits::default()
        };
        let is_chart = matches!(name, Archive::Chart(_));
        let unpack = if is_chart { unpack_chart } else { unpack_files };
        let unpacked = unpack(&archive, &mut limits).map_err(|error| match error {
            ArchiveError::LargeFile(file) => {
                format!("{file} exceeds limits.source_file_bytes = {}", config.max_file_bytes)
            }
            ArchiveError::TooMany => {
                format!("the archive has more entries than limits.tree_files = {}", config.max_tree_entries)
            }
            other => other.to_string(),
        })?;
        let mut bytes = u64::try_from(archive.len()).unwrap_or(u64::MAX);
        let mut files = MemoryTree::default();
        for (path, content) in unpacked {
            // Add an estimate of the map's overhead per file.
            bytes = bytes.saturating_add(u64::try_from(content.len()).unwrap_or(u64::MAX)).saturating_add(256);
            files.insert(&path, content);
        }
        if is_chart && files.read("Chart.yaml").ok().flatten().is_none() {
            return Err("the archive has no Chart.yaml in its top-level directory".to_owned());
        }
        Ok(Self { id: name, digest: format!("{name:?}"), files, archive, bytes })
    }
}

/// Unpacks an uploaded archive that must have the digest `expected`. Returns that digest as a revision, and the files.
pub(crate) fn unpack_upload(
    archive: Vec<u8>,
    expected: Option<ArchiveDigest>,
    config: &SourceConfig,
) -> Result<(crate::CommitId, Arc<dyn Tree>), String> {
    let digest = ArchiveDigest::of(&archive);
    if expected != Some(digest) {
        return Err("the uploaded archive does not have the SHA-256 checksum that the request specifies".to_owned());
    }
    let tree: Arc<dyn Tree> = Arc::new(ChartTree::unpack(archive.into(), Archive::Files(digest), config)?);
    Ok((crate::CommitId::of_archive(&format!("sha256:{digest}"), Archive::Files(digest)), tree))
}

impl Tree for ChartTree {
    fn read(&self, path: &str) -> Result<Option<Arc<[u8]>>, TreeError> {
        self.files.read(path)
    }

    fn list(&self, path: &str) -> Result<Option<Vec<Entry>>, TreeError> {
        self.files.list(path)
    }

    /// Returns an ID made of the archive's digest and the path. The digest covers the content of every file.
    fn object_id(&self, path: &str) -> Result<Option<String>, TreeError> {
        let is_there = self.files.read(path)?.is_some() || self.files.list(path)?.is_some();
        Ok(is_there.then(|| format!("{}/{path}", self.digest)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_are_parsed_with_and_without_prefix() {
        let digest = ArchiveDigest::of(b"");
        let text = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        assert_eq!(digest.to_string(), text);
        assert_eq!(ArchiveDigest::parse(text), Some(digest));
        assert_eq!(ArchiveDigest::parse(&format!("sha256:{text}")), Some(digest));
        assert_eq!(ArchiveDigest::parse("sha256:é"), None);
        assert_eq!(ArchiveDigest::parse(&"é".repeat(32)), None);
    }
}

//! Unpacks chart archives and OCI artifact layers. A chart is a gzipped tar archive with one top-level directory. An
//! OCI layer has no such directory and may be uncompressed.

use std::io::{self, Read};

use flate2::read::MultiGzDecoder;

/// Helm's limit on the unpacked size of a chart archive in bytes, including nested archives.
const BYTES_MAX: u64 = 100 << 20;
const GZIP: &[u8] = b"\x1f\x8b";

/// The remaining unpacking budget, shared by a chart archive and the archives nested in it.
#[derive(Clone, Copy, Debug)]
pub struct ArchiveLimits {
    /// The remaining total unpacked size, in bytes.
    pub bytes: u64,
    /// The maximum size of one file, in bytes.
    pub file_bytes: u64,
    /// The remaining number of files and directories.
    pub entries: usize,
}

impl Default for ArchiveLimits {
    fn default() -> Self {
        Self { bytes: BYTES_MAX, file_bytes: BYTES_MAX, entries: 50_000 }
    }
}

/// An error unpacking a chart archive or an OCI artifact layer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ArchiveError {
    #[error("the archive cannot be unpacked: {0}")]
    Unreadable(String),
    #[error("the archive entry {0:?} is outside the chart's top-level directory")]
    Beside(String),
    #[error("the path {0:?} points outside the chart")]
    Leaves(String),
    #[error("{0:?} is a link: pack the file itself (tar --dereference --hard-dereference)")]
    Link(String),
    #[error("the path {0:?} points outside the archive")]
    Outside(String),
    #[error("the unpacked archive is larger than {} bytes", BYTES_MAX)]
    TooLarge,
    #[error("{0} is too large")]
    LargeFile(String),
    #[error("the archive has too many files")]
    TooMany,
}

/// Unpacks a chart archive and returns its files, with paths relative to the chart's directory. Their size and number
/// are subtracted from `limits`.
///
/// # Errors
/// The data is not a chart archive, exceeds `limits`, or has a path that points outside the chart.
pub fn unpack_chart(packed: &[u8], limits: &mut ArchiveLimits) -> Result<Vec<(String, Vec<u8>)>, ArchiveError> {
    if !packed.starts_with(GZIP) {
        return Err(ArchiveError::Unreadable(crate::encoding::explain_pointer(
            packed,
            "does not appear to be a gzipped archive",
        )));
    }
    unpack(&mut MultiGzDecoder::new(packed), Root::TopDirectory, limits)
}

/// Unpacks a tar archive, gzipped or not, and returns its files with their full paths.
///
/// # Errors
/// Fails like [`unpack_chart`], and also if the archive contains a link.
pub fn unpack_files(packed: &[u8], limits: &mut ArchiveLimits) -> Result<Vec<(String, Vec<u8>)>, ArchiveError> {
    if packed.starts_with(GZIP) {
        unpack(&mut MultiGzDecoder::new(packed), Root::Archive, limits)
    } else {
        unpack(&mut &*packed, Root::Archive, limits)
    }
}

/// The directory that unpacked paths are made relative to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Root {
    TopDirectory,
    Archive,
}

fn unpack(
    inner: &mut dyn Read,
    root: Root,
    limits: &mut ArchiveLimits,
) -> Result<Vec<(String, Vec<u8>)>, ArchiveError> {
    let mut stream = LimitedReader { inner, left: limits.bytes, is_over: false };
    let read = files(&mut stream, root, limits);
    let is_over = stream.is_over;
    limits.bytes = stream.left;
    // If the size limit cut the stream off, report that instead of the resulting read error.
    if is_over { Err(ArchiveError::TooLarge) } else { read }
}

fn files(
    stream: &mut impl Read,
    root: Root,
    limits: &mut ArchiveLimits,
) -> Result<Vec<(String, Vec<u8>)>, ArchiveError> {
    let unreadable = |error: io::Error| ArchiveError::Unreadable(error.to_string());
    let (mut archive, mut files, mut is_dotted) = (tar::Archive::new(stream), Vec::new(), root == Root::TopDirectory);
    for entry in archive.entries().map_err(unreadable)? {
        let mut entry = entry.map_err(unreadable)?;
        limits.entries = limits.entries.checked_sub(1).ok_or(ArchiveError::TooMany)?;
        let (kind, path) = (entry.header().entry_type(), String::from_utf8_lossy(&entry.path_bytes()).into_owned());
        if root == Root::Archive && (kind.is_symlink() || kind.is_hard_link()) {
            // Skipping the link would prune the resources that its target defines.
            return Err(ArchiveError::Link(path));
        }
        // Directories are implied by their files, and links in charts are skipped.
        if !kind.is_file() {
            continue;
        }
        is_dotted &= path.starts_with("./");
        let name = match root {
            Root::TopDirectory => path_in_chart(&path)?,
            Root::Archive => {
                crate::path::join("", &path).ok().filter(|name| !name.is_empty()).ok_or(ArchiveError::Outside(path))?
            }
        };
        let mut content = Vec::new();
        entry.by_ref().take(limits.file_bytes.saturating_add(1)).read_to_end(&mut content).map_err(unreadable)?;
        if u64::try_from(content.len()).unwrap_or(u64::MAX) > limits.file_bytes {
            return Err(ArchiveError::LargeFile(name));
        }
        files.push((name, content));
    }
    if is_dotted {
        strip_common_directory(&mut files);
    }
    Ok(files)
}

/// Removes the top-level directory if all files share one. Paths from `tar cz ./redis` still have it after `./` is
/// stripped, but paths from `tar cz .` do not.
fn strip_common_directory(files: &mut [(String, Vec<u8>)]) {
    let root = files.first().and_then(|(name, _)| Some(name.split_once('/')?.0.to_owned()));
    let Some(root) = root.map(|root| format!("{root}/")) else { return };
    if files.iter().all(|(name, _)| name.starts_with(&root)) {
        files.iter_mut().for_each(|(name, _)| drop(name.drain(..root.len())));
    }
}

/// A reader that fails after a byte limit, because an archive of a few kilobytes can expand to exhaust memory.
struct LimitedReader<R> {
    inner: R,
    left: u64,
    is_over: bool,
}

impl<R: Read> Read for LimitedReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        let left = self.left.checked_sub(u64::try_from(read).unwrap_or(u64::MAX));
        self.is_over |= left.is_none();
        self.left = left.unwrap_or_default();
        if self.is_over { Err(io::Error::other("too large")) } else { Ok(read) }
    }
}

/// Returns an archive entry's path without the chart's top-level directory, rejecting paths that point outside the
/// chart.
fn path_in_chart(name: &str) -> Result<String, ArchiveError> {
    // Archives created on Windows use backslashes.
    let delimiter = if name.contains('\\') { '\\' } else { '/' };
    let Some((_, inside)) = name.split_once(delimiter) else {
        return Err(ArchiveError::Beside(name.to_owned()));
    };
    let parts: Vec<&str> = inside.split(delimiter).filter(|part| !part.is_empty() && *part != ".").collect();
    let leaves = parts.iter().any(|part| *part == ".." || part.contains(['/', '\0']));
    let is_drive = parts.first().is_some_and(|part| part.len() == 2 && part.ends_with(':'));
    if leaves || is_drive || inside.starts_with(delimiter) || parts.is_empty() {
        return Err(ArchiveError::Leaves(name.to_owned()));
    }
    Ok(parts.join("/"))
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::{Compression, write::GzEncoder};

    use super::*;

    fn packed(files: &[(&str, &[u8])]) -> Vec<u8> {
        let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
        for (path, content) in files {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len().try_into().unwrap());
            archive.append_data(&mut header, path, *content).unwrap();
        }
        archive.into_inner().unwrap().finish().unwrap()
    }

    #[test]
    fn paths_outside_the_chart_are_rejected() {
        for (name, expect) in [
            ("redis/Chart.yaml", "Chart.yaml"),
            ("./templates/a.yaml", "templates/a.yaml"),
            ("redis\\templates\\a.yaml", "templates/a.yaml"),
            ("redis/./files//a", "files/a"),
        ] {
            assert_eq!(path_in_chart(name).as_deref(), Ok(expect), "{name}");
        }
        for name in
            ["Chart.yaml", "redis/../../etc/passwd", "redis/..", "redis//etc/passwd", "redis\\..\\a", "redis/c:/a"]
        {
            assert!(path_in_chart(name).is_err(), "{name}");
        }
    }

    #[test]
    fn the_directory_of_a_chart_may_be_the_dot() {
        for paths in [["./Chart.yaml", "./templates/a.yaml"], ["./redis/Chart.yaml", "./redis/templates/a.yaml"]] {
            // Write the header bytes directly, because the tar builder normalizes paths.
            let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
            for path in paths {
                let mut header = tar::Header::new_gnu();
                header.as_mut_bytes()[..path.len()].copy_from_slice(path.as_bytes());
                header.set_entry_type(tar::EntryType::Regular);
                header.set_size(0);
                header.set_cksum();
                archive.append(&header, &b""[..]).unwrap();
            }
            let archive = archive.into_inner().unwrap().finish().unwrap();
            let files = unpack_chart(&archive, &mut ArchiveLimits::default()).unwrap();
            let names: Vec<&str> = files.iter().map(|(name, _)| name.as_str()).collect();
            assert_eq!(names, ["Chart.yaml", "templates/a.yaml"], "{paths:?}");
        }
    }

    #[test]
    fn unpacking_limits_are_shared_between_archives() {
        let archive = packed(&[("a/Chart.yaml", b"x"), ("a/b", &[0; 20_000])]);
        let mut limits = ArchiveLimits { bytes: 50_000, ..ArchiveLimits::default() };
        let names: Vec<String> =
            unpack_chart(&archive, &mut limits).unwrap().into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["Chart.yaml", "b"]);
        assert!(unpack_chart(&archive, &mut limits).is_ok());
        assert_eq!(unpack_chart(&archive, &mut limits), Err(ArchiveError::TooLarge));
        let mut limits = ArchiveLimits { file_bytes: 10_000, ..ArchiveLimits::default() };
        assert_eq!(unpack_chart(&archive, &mut limits), Err(ArchiveError::LargeFile("b".to_owned())));
        let mut limits = ArchiveLimits { entries: 1, ..ArchiveLimits::default() };
        assert_eq!(unpack_chart(&archive, &mut limits), Err(ArchiveError::TooMany));
    }

    #[test]
    fn artifact_files_keep_their_paths() {
        let first = |path: &str, kind| {
            let (mut archive, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
            header.as_mut_bytes()[..path.len()].copy_from_slice(path.as_bytes());
            header.set_entry_type(kind);
            header.set_size(0);
            header.set_cksum();
            archive.append(&header, &b""[..]).unwrap();
            unpack_files(&archive.into_inner().unwrap(), &mut ArchiveLimits::default()).map(|files| files[0].0.clone())
        };
        assert_eq!(first("./web/a.yaml", tar::EntryType::Regular).as_deref(), Ok("web/a.yaml"));
        assert_eq!(first("a", tar::EntryType::Symlink), Err(ArchiveError::Link("a".to_owned())));
        for path in ["../a", "/a", "."] {
            assert_eq!(first(path, tar::EntryType::Regular), Err(ArchiveError::Outside(path.to_owned())));
        }
    }

    #[test]
    fn invalid_archives_are_rejected() {
        let archive = packed(&[("a/Chart.yaml", &[7; 5_000])]);
        let mut text = GzEncoder::new(Vec::new(), Compression::fast());
        text.write_all(&[b'x'; 2_000]).unwrap();
        for content in [&b"<html>"[..], &archive[..archive.len() / 2], &text.finish().unwrap()] {
            let refused = unpack_chart(content, &mut ArchiveLimits::default());
            assert!(matches!(refused, Err(ArchiveError::Unreadable(_))), "{refused:?}");
        }
    }
}

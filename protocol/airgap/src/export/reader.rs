//! Reads the files of an export. Nothing here is trusted until [`SiteIndex::verify`](super::SiteIndex::verify) and
//! [`BlobEntry::open`] have checked it.

use std::{
    collections::HashMap,
    fs::File,
    io::{self, BufReader, ErrorKind, Read as _},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use windlass_model::ids::Digest;

use super::{
    BlobEntry, INDEX_BYTES_MAX, Refusal,
    blob::STORED_BYTES_MAX,
    contents::{BLOB_HEADER_BYTES, BLOBS_MAX, CONTENTS_FILE, Contents, index_file, part_file},
};

/// The maximum number of Cluster names in the message about a foreign export.
const NAMED_MAX: usize = 5;

/// An export directory that is open for reading.
#[derive(Debug)]
pub struct Export {
    directory: PathBuf,
    contents: Contents,
    locations: HashMap<Digest, Location>,
    /// The first part that is absent or has the wrong size. It matters only to the sites that need its blobs.
    incomplete: Option<usize>,
}

/// The position of a stored blob.
#[derive(Clone, Copy, Debug)]
struct Location {
    part: usize,
    offset: u64,
    length: usize,
}

impl Export {
    /// Reads the list of contents and locates the blobs.
    pub fn open(directory: &Path) -> Result<Self, Refusal> {
        let text = read_text(directory, CONTENTS_FILE)?;
        let text = text.ok_or_else(|| Refusal::NotAnExport { directory: directory.to_owned() })?;
        let contents = Contents::decode(&text)?;
        let (mut locations, mut incomplete) = (HashMap::new(), None);
        for (part, size) in contents.parts.iter().enumerate() {
            let path = locate(directory, &part_file(part));
            match locate_blobs(&path, part, *size, &mut locations) {
                Ok(true) => {}
                Ok(false) => incomplete = incomplete.or(Some(part)),
                Err(cause) => return Err(Refusal::Unreadable { path, cause }),
            }
        }
        Ok(Self { directory: directory.to_owned(), contents, locations, incomplete })
    }

    /// Returns the names of the Clusters that the export was made for.
    pub fn sites(&self) -> impl Iterator<Item = &str> {
        self.contents.sites.keys().map(String::as_str)
    }

    /// Returns the digest of the key, or the ID of the kit, for which a Cluster was exported.
    #[must_use]
    pub fn key_of(&self, cluster: &str) -> Option<Digest> {
        self.contents.sites.get(cluster).copied()
    }

    /// Returns the text of the index for the agent whose public key has this digest, and whose Cluster has this name if
    /// it is known.
    pub fn index_for(&self, agent_key: &Digest, name: Option<&str>) -> Result<String, Refusal> {
        let is_own = |cluster: &str, key: &Digest| key == agent_key && name.is_none_or(|name| name == cluster);
        let Some((cluster, _)) = self.contents.sites.iter().find(|(cluster, key)| is_own(cluster, key)) else {
            let mut sites = self.sites().take(NAMED_MAX).collect::<Vec<_>>().join(", ");
            if self.contents.sites.len() > NAMED_MAX {
                sites = format!("{sites} and {} more", self.contents.sites.len() - NAMED_MAX);
            }
            return Err(Refusal::Foreign { sites });
        };
        let file = index_file(cluster).ok_or_else(|| Refusal::damaged(CONTENTS_FILE, "a Cluster name is invalid"))?;
        let text = read_text(&self.directory, &file)?;
        text.ok_or(Refusal::Incomplete { file })
    }

    /// Returns the stored bytes of a blob, for [`BlobEntry::open`].
    pub fn stored(&self, entry: &BlobEntry) -> Result<Vec<u8>, Refusal> {
        let Some(location) = self.locations.get(&entry.stored) else {
            return Err(match self.incomplete {
                Some(part) => Refusal::Incomplete { file: part_file(part) },
                None => Refusal::damaged(format!("blob {}", entry.stored.short()), "no part contains it"),
            });
        };
        let file = part_file(location.part);
        let (path, mut stored) = (locate(&self.directory, &file), vec![0; location.length]);
        let read = File::open(&path).and_then(|part| part.read_exact_at(&mut stored, location.offset));
        read.map_err(|cause| Refusal::Unreadable { path, cause })?;
        if Digest::of(&stored) != entry.stored {
            return Err(Refusal::damaged(file, format!("blob {} does not match its digest", entry.stored.short())));
        }
        Ok(stored)
    }
}

/// Returns the path of a file of the export. Some file systems and transfer stations change names to upper case.
pub(crate) fn locate(directory: &Path, file: &str) -> PathBuf {
    file.split('/').fold(directory.to_owned(), |parent, name| {
        let (written, upper) = (parent.join(name), parent.join(name.to_ascii_uppercase()));
        if !written.exists() && upper.exists() { upper } else { written }
    })
}

/// Returns the text of a file, or `None` if it does not exist.
fn read_text(directory: &Path, file: &str) -> Result<Option<String>, Refusal> {
    let (path, mut bytes) = (locate(directory, file), Vec::new());
    match File::open(&path).and_then(|opened| opened.take(INDEX_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)) {
        Ok(length) if length > INDEX_BYTES_MAX => {
            Err(Refusal::damaged(file, format!("it exceeds the limit of {INDEX_BYTES_MAX} bytes")))
        }
        Ok(_) => {
            let text = String::from_utf8(bytes).map_err(|_| Refusal::damaged(file, "it is not text"))?;
            // Transfers in text mode add carriage returns. An export is written without any.
            Ok(Some(text.replace("\r\n", "\n")))
        }
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        Err(cause) => Err(Refusal::Unreadable { path, cause }),
    }
}

/// Adds the blobs of one part to `locations`, up to the first damaged header. Returns `false` if the part is absent or
/// does not have `size` bytes.
fn locate_blobs(path: &Path, part: usize, size: u64, locations: &mut HashMap<Digest, Location>) -> io::Result<bool> {
    let file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        file => file?,
    };
    if file.metadata()?.len() != size {
        return Ok(false);
    }
    let (mut reader, mut offset) = (BufReader::new(file), BLOB_HEADER_BYTES);
    while offset <= size && locations.len() < BLOBS_MAX {
        let (mut digest, mut header) = ([0; 32], [0; 4]);
        reader.read_exact(&mut digest)?;
        reader.read_exact(&mut header)?;
        let bytes = u32::from_be_bytes(header);
        let end = offset + u64::from(bytes);
        let length = usize::try_from(bytes).unwrap_or(usize::MAX);
        if length > STORED_BYTES_MAX || end > size {
            break;
        }
        locations.insert(Digest(digest), Location { part, offset, length });
        reader.seek_relative(i64::from(bytes))?;
        offset = end + BLOB_HEADER_BYTES;
    }
    Ok(true)
}

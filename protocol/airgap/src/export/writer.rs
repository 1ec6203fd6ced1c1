//! Writes the files of an export. The list of contents appears last, after all other files are on disk, so an
//! interrupted export is never mistaken for a complete one.

use std::{
    collections::HashSet,
    fs::{self, File},
    io::{self, BufWriter, ErrorKind, Write as _},
    path::{Path, PathBuf},
};

use windlass_model::ids::Digest;

use super::{
    Refusal, SiteIndex,
    contents::{
        BLOB_HEADER_BYTES, BLOBS_MAX, CONTENTS_FILE, Contents, PARTS_DIRECTORY, SITES_DIRECTORY, index_file, part_file,
    },
};

/// The maximum size of a part, which is the largest file that FAT32 can store.
pub const PART_BYTES_MAX: u64 = (4 << 30) - 1;
/// The name of the list of contents while the export is being written. It marks the directory as safe to overwrite.
const UNFINISHED_FILE: &str = "contents.unfinished";

/// The reason why an export cannot be written.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    #[error("cannot write {}: {cause}", path.display())]
    Io { path: PathBuf, cause: io::Error },
    #[error("{} already exists: choose an empty directory, or delete the earlier export first", path.display())]
    Occupied { path: PathBuf },
    #[error("a manifest needs {bytes} bytes, which exceeds the part size of {limit} bytes: choose a larger part size")]
    PartTooSmall { bytes: u64, limit: u64 },
    #[error("the export has more than {BLOBS_MAX} different manifests: export fewer sites at once")]
    TooManyBlobs,
    #[error("the hub sent an invalid index: {0}")]
    Index(Refusal),
}

/// An export directory that is being written. Add each site's blobs before its index.
#[derive(Debug)]
pub struct ExportWriter {
    directory: PathBuf,
    part_bytes: u64,
    contents: Contents,
    written: HashSet<Digest>,
    /// The last part in `contents`.
    part: Option<(PathBuf, BufWriter<File>)>,
}

impl ExportWriter {
    /// Starts an export whose parts have at most `part_bytes` bytes. It replaces an unfinished export in `directory`,
    /// but never a finished one.
    pub fn create(directory: &Path, part_bytes: u64) -> Result<Self, WriteError> {
        let (finished, unfinished) = (directory.join(CONTENTS_FILE), directory.join(UNFINISHED_FILE));
        let subdirectories = [SITES_DIRECTORY, PARTS_DIRECTORY].map(|name| directory.join(name));
        let foreign = subdirectories.iter().filter(|_| !unfinished.exists());
        if let Some(path) = [&finished].into_iter().chain(foreign).find(|path| path.exists()) {
            return Err(WriteError::Occupied { path: path.clone() });
        }
        fs::create_dir_all(directory).map_err(failed(directory))?;
        write_file(&unfinished, "")?;
        for path in &subdirectories {
            match fs::remove_dir_all(path) {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(failed(path)(error)),
                _ => fs::create_dir(path).map_err(failed(path))?,
            }
        }
        Ok(Self {
            directory: directory.to_owned(),
            part_bytes: part_bytes.min(PART_BYTES_MAX),
            contents: Contents::default(),
            written: HashSet::new(),
            part: None,
        })
    }

    /// Marks the finished export in `directory` as unfinished, so that no site imports it and a new one can replace it.
    pub fn withdraw(directory: &Path) -> Result<(), WriteError> {
        let finished = directory.join(CONTENTS_FILE);
        fs::rename(&finished, directory.join(UNFINISHED_FILE)).map_err(failed(&finished))
    }

    /// Appends the stored bytes of a blob, unless the export already contains them.
    pub fn add_blob(&mut self, stored: &[u8]) -> Result<(), WriteError> {
        let digest = Digest::of(stored);
        if self.written.contains(&digest) {
            return Ok(());
        }
        if self.written.len() >= BLOBS_MAX {
            return Err(WriteError::TooManyBlobs);
        }
        let bytes = BLOB_HEADER_BYTES + stored.len() as u64;
        let length = u32::try_from(stored.len()).ok().filter(|_| bytes <= self.part_bytes);
        let length = length.ok_or(WriteError::PartTooSmall { bytes, limit: self.part_bytes })?;
        if self.contents.parts.last().is_some_and(|size| size + bytes > self.part_bytes) {
            self.close_part()?;
        }
        let (path, mut file) = match self.part.take() {
            Some(part) => part,
            None => self.open_part()?,
        };
        for piece in [digest.0.as_slice(), length.to_be_bytes().as_slice(), stored] {
            file.write_all(piece).map_err(failed(&path))?;
        }
        self.part = Some((path, file));
        if let Some(size) = self.contents.parts.last_mut() {
            *size += bytes;
        }
        self.written.insert(digest);
        Ok(())
    }

    /// Writes the signed index of a site, and returns it. Fails if one of its blobs was not added.
    pub fn add_index(&mut self, text: &str) -> Result<SiteIndex, WriteError> {
        let index = SiteIndex::unverified(text).map_err(WriteError::Index)?;
        let invalid = |problem| WriteError::Index(Refusal::damaged(&index.cluster, problem));
        if index.blobs.values().any(|entry| !self.written.contains(&entry.stored)) {
            return Err(invalid("the index names a blob that was not sent"));
        }
        let file = index_file(&index.cluster).ok_or_else(|| invalid("the Cluster name is invalid"))?;
        write_file(&self.directory.join(file), text)?;
        self.contents.sites.insert(index.cluster.clone(), index.agent_key);
        Ok(index)
    }

    /// Completes the export on disk, and returns the size of each part.
    pub fn finish(mut self) -> Result<Vec<u64>, WriteError> {
        self.close_part()?;
        let (finished, unfinished) = (self.directory.join(CONTENTS_FILE), self.directory.join(UNFINISHED_FILE));
        write_file(&unfinished, &self.contents.encode())?;
        sync_directory(&self.directory.join(SITES_DIRECTORY))?;
        sync_directory(&self.directory.join(PARTS_DIRECTORY))?;
        fs::rename(&unfinished, &finished).map_err(failed(&finished))?;
        sync_directory(&self.directory)?;
        Ok(self.contents.parts)
    }

    fn open_part(&mut self) -> Result<(PathBuf, BufWriter<File>), WriteError> {
        let path = self.directory.join(part_file(self.contents.parts.len()));
        let file = File::create(&path).map_err(failed(&path))?;
        self.contents.parts.push(0);
        Ok((path, BufWriter::new(file)))
    }

    fn close_part(&mut self) -> Result<(), WriteError> {
        let Some((path, mut file)) = self.part.take() else { return Ok(()) };
        file.flush().and_then(|()| file.get_ref().sync_all()).map_err(failed(&path))
    }
}

/// Writes a file and flushes it to disk, because a removable drive is unplugged soon afterwards.
fn write_file(path: &Path, text: &str) -> Result<(), WriteError> {
    let mut file = File::create(path).map_err(failed(path))?;
    file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).map_err(failed(path))
}

fn sync_directory(path: &Path) -> Result<(), WriteError> {
    match File::open(path).and_then(|directory| directory.sync_all()) {
        // Some network file systems cannot flush a directory.
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => Ok(()),
        result => result.map_err(failed(path)),
    }
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> WriteError {
    move |cause| WriteError::Io { path: path.to_owned(), cause }
}

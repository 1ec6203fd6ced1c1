//! The manifest cache: content-addressed blobs in encrypted pack files.
//!
//! All blobs of one change go into one temporary file, which is synced once and renamed. This avoids one slow sync per
//! blob.
//!
//! The hub computes the digests of Secrets with a key that the agent lacks, so each blob has its own checksum. Only the
//! agent's user can read the files. Every blob is encrypted, not only Secrets, so no manifest can be misclassified.

mod pack;
mod plaintext;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fs::{self, File},
    io::{self, ErrorKind},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use windlass_model::ids::Digest;

use self::pack::{Entry, Pack};
use super::{CheckpointError, CheckpointKey, partial::PartialFiles};

/// The extension of encrypted pack files. Earlier versions ignore these files and fetch the blobs again.
const EXTENSION: &str = "enc";

/// A directory of encrypted blobs, addressed by digest.
#[derive(Debug)]
pub(super) struct BlobFiles {
    folder: PathBuf,
    key: CheckpointKey,
    contents: Mutex<BlobIndex>,
}

/// The in-memory index of the stored blobs, and the open pack files.
#[derive(Debug, Default)]
struct BlobIndex {
    locations: HashMap<Digest, BlobLocation>,
    /// The number of the next pack file.
    next: u64,
    /// The number and writer of the pack file with the blobs added since the last sync.
    unsynced: Option<(u64, Pack)>,
    /// The most recently read pack file. It stays open because the blobs of a bundle are read one after another.
    last: Option<(u64, Arc<File>)>,
}

/// The location of a blob: its pack file and its position in that file.
#[derive(Clone, Copy, Debug)]
struct BlobLocation {
    file: u64,
    entry: Entry,
}

impl BlobFiles {
    pub(super) fn open(folder: &Path, key: CheckpointKey) -> Result<Self, CheckpointError> {
        let files = Self { folder: folder.to_owned(), key, contents: Mutex::default() };
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(folder)
            .map_err(|error| files.failed("cannot create the manifest cache directory", error))?;
        let found = files.find().map_err(|error| files.failed("cannot read the manifest cache directory", error))?;
        *files.contents() = found;
        let migrated = files.encrypt_plaintext_files();
        migrated.map_err(|error| {
            files.failed("cannot encrypt the manifests that an earlier agent version cached", error)
        })?;
        Ok(files)
    }

    /// Writes a blob. It is durable once [`Self::sync`] has returned.
    pub(super) fn put(&self, digest: Digest, content: &[u8]) -> Result<(), CheckpointError> {
        self.put_encrypted(digest, content).map_err(|error| self.failed("cannot write to the manifest cache", error))
    }

    fn put_encrypted(&self, digest: Digest, content: &[u8]) -> io::Result<()> {
        let encrypted = self.key.encrypt(digest, content)?;
        self.append(&mut self.contents(), digest, &encrypted)
    }

    /// Makes all blobs written so far durable.
    pub(super) fn sync(&self) -> Result<(), CheckpointError> {
        self.keep(&mut self.contents()).map_err(|error| self.failed("cannot flush the manifest cache to disk", error))
    }

    /// Checks that the disk accepts a file of this size.
    pub(super) fn probe(&self, bytes: usize) -> Result<(), CheckpointError> {
        // The extension makes the next start remove the file after a crash.
        let path = self.folder.join("probe.new");
        let written = fs::write(&path, vec![1; bytes]).and_then(|()| File::open(&path)?.sync_all());
        let removed = fs::remove_file(&path);
        written.and(removed).map_err(|error| self.failed("cannot write to the manifest cache", error))
    }

    /// Removes the blobs that are not durable yet, as a restart would. They may be the reason why the disk is full.
    pub(super) fn discard_unsynced(&self) {
        let mut contents = self.contents();
        let Some((number, _)) = contents.unsynced.take() else { return };
        contents.locations.retain(|_, place| place.file != number);
        contents.last = None;
        // An interrupted compaction has moved blobs to that file, and their originals still exist.
        if let Ok(found) = self.find() {
            *contents = found;
        }
    }

    /// Returns the directory of partly received blobs, which is next to this one.
    pub(super) fn partial_files(&self) -> PartialFiles<'_> {
        PartialFiles { folder: self.folder.with_file_name("partial"), key: &self.key }
    }

    pub(super) fn contains(&self, digest: Digest) -> bool {
        self.contents().locations.contains_key(&digest)
    }

    /// Returns the digests for which no blob is stored, or `None` if that would have to wait for a disk operation.
    pub(super) fn try_missing(&self, digests: &[Digest]) -> Option<Vec<Digest>> {
        let contents = self.contents.try_lock().ok()?;
        Some(digests.iter().copied().filter(|digest| !contents.locations.contains_key(digest)).collect())
    }

    /// Returns a blob after verifying it. If it is damaged or was encrypted with another key, drops it and returns
    /// `None`, so that it is fetched from the hub again.
    pub(super) fn read(&self, digest: Digest) -> Result<Option<Vec<u8>>, CheckpointError> {
        let mut contents = self.contents();
        let Some(place) = contents.locations.get(&digest).copied() else { return Ok(None) };
        let file = self
            .file(&mut contents, place.file)
            .map_err(|error| self.failed("cannot read from the manifest cache", error))?;
        drop(contents);
        let problem = match place.entry.read(&file) {
            Ok(Some(encrypted)) => match self.key.decrypt(digest, encrypted) {
                Some(content) => return Ok(Some(content)),
                None => "was encrypted with a different key than the agent has now",
            },
            Ok(None) => "is damaged",
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => "is damaged",
            Err(error) => return Err(self.failed("cannot read from the manifest cache", error)),
        };
        tracing::warn!(%digest, "a file in the manifest cache {problem}; it will be fetched from the hub again");
        self.contents().locations.remove(&digest);
        Ok(None)
    }

    /// Removes the blobs that are not in `referenced`, and returns their number. Unsynced blobs are kept, because they
    /// belong to a change that is still being received.
    pub(super) fn retain(&self, referenced: &BTreeSet<Digest>) -> Result<usize, CheckpointError> {
        let mut contents = self.contents();
        self.clear(&mut contents, referenced)
            .map_err(|error| self.failed("cannot remove unused files from the manifest cache", error))
    }

    /// Scans the directory and returns the index of its blobs.
    fn find(&self) -> io::Result<BlobIndex> {
        let (mut contents, mut packs) = (BlobIndex::default(), BTreeSet::new());
        for entry in fs::read_dir(&self.folder)? {
            let path = entry?.path();
            let (name, extension) = (path.file_stem(), path.extension().and_then(|extension| extension.to_str()));
            let name = name.and_then(|name| name.to_str()).unwrap_or_default();
            match extension {
                // Remove a temporary file that a crashed process left behind.
                Some("new") => fs::remove_file(&path)?,
                Some(EXTENSION) => packs.extend(name.parse::<u64>().ok()),
                Some(_) | None => {}
            }
        }
        // Entries in later files override damaged copies in earlier files.
        for number in packs {
            for (digest, entry) in pack::entries(&File::open(self.path(number))?)? {
                contents.locations.insert(digest, BlobLocation { file: number, entry });
            }
            contents.next = number.saturating_add(1);
        }
        Ok(contents)
    }

    fn append(&self, contents: &mut BlobIndex, digest: Digest, content: &[u8]) -> io::Result<()> {
        let BlobIndex { locations: places, next, unsynced, .. } = contents;
        let (file, pack) = match unsynced {
            Some(unsynced) => unsynced,
            None => {
                let number = *next;
                let pack = Pack::create(&self.temporary(number))?;
                *next = number.saturating_add(1);
                unsynced.insert((number, pack))
            }
        };
        let entry = pack.append(digest, content)?;
        places.insert(digest, BlobLocation { file: *file, entry });
        Ok(())
    }

    fn keep(&self, contents: &mut BlobIndex) -> io::Result<()> {
        let Some((number, pack)) = &contents.unsynced else { return Ok(()) };
        pack.sync()?;
        fs::rename(self.temporary(*number), self.path(*number))?;
        File::open(&self.folder)?.sync_all()?;
        contents.unsynced = None;
        Ok(())
    }

    fn clear(&self, contents: &mut BlobIndex, referenced: &BTreeSet<Digest>) -> io::Result<usize> {
        let unsynced = contents.unsynced.as_ref().map(|(number, _)| *number);
        let before = contents.locations.len();
        let mut files: BTreeMap<u64, Vec<(Digest, Entry)>> = BTreeMap::new();
        for (digest, place) in &contents.locations {
            files.entry(place.file).or_default().push((*digest, place.entry));
        }
        contents.locations.retain(|digest, place| Some(place.file) == unsynced || referenced.contains(digest));
        let mut emptied = Vec::new();
        for (number, mut entries) in files.into_iter().filter(|(number, _)| Some(*number) != unsynced) {
            entries.retain(|(digest, _)| referenced.contains(digest));
            let file = File::open(self.path(number))?;
            let used: u64 = entries.iter().map(|(_, entry)| entry.size()).sum();
            if used.saturating_mul(2) >= file.metadata()?.len() {
                continue;
            }
            // More than half of this file is unused, so move the remaining blobs to a new file.
            for (digest, entry) in entries {
                match entry.read(&file)? {
                    Some(content) => self.append(contents, digest, &content)?,
                    None => drop(contents.locations.remove(&digest)),
                }
            }
            emptied.push(number);
        }
        let after = contents.locations.len();
        if !emptied.is_empty() {
            self.keep(contents)?;
            contents.last = None;
            emptied.into_iter().try_for_each(|number| fs::remove_file(self.path(number)))?;
        }
        Ok(before.saturating_sub(after))
    }

    fn file(&self, contents: &mut BlobIndex, number: u64) -> io::Result<Arc<File>> {
        if let Some((_, file)) = contents.last.as_ref().filter(|(last, _)| *last == number) {
            return Ok(Arc::clone(file));
        }
        let is_unsynced = contents.unsynced.as_ref().is_some_and(|(unsynced, _)| *unsynced == number);
        let path = if is_unsynced { self.temporary(number) } else { self.path(number) };
        let file = Arc::new(File::open(path)?);
        contents.last = Some((number, Arc::clone(&file)));
        Ok(file)
    }

    fn contents(&self) -> MutexGuard<'_, BlobIndex> {
        self.contents.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn path(&self, number: u64) -> PathBuf {
        self.folder.join(format!("{number}.{EXTENSION}"))
    }

    fn temporary(&self, number: u64) -> PathBuf {
        self.folder.join(format!("{number}.new"))
    }

    fn failed(&self, what: &'static str, error: io::Error) -> CheckpointError {
        CheckpointError::Store { what, path: self.folder.clone(), source: error.into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open_folder(folder: &Path) -> BlobFiles {
        BlobFiles::open(folder, CheckpointKey::derive(&[1; 32]).unwrap()).unwrap()
    }

    fn digest(number: u32) -> Digest {
        Digest::of(&number.to_le_bytes())
    }

    fn content(number: u32) -> Vec<u8> {
        number.to_le_bytes().repeat(usize::try_from(number).unwrap())
    }

    #[test]
    fn blobs_survive_a_restart_once_they_are_synced() {
        let folder = tempfile::tempdir().unwrap();
        let open = || open_folder(folder.path());
        let files = open();
        (0..300).for_each(|number| files.put(digest(number), &content(number)).unwrap());
        assert_eq!(files.read(digest(7)).unwrap(), Some(content(7)), "a blob is readable before it is synced");
        files.sync().unwrap();
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1, "one file, synced once");
        files.put(digest(300), &content(300)).unwrap();
        drop(files);
        let files = open();
        assert!((0..300).all(|number| files.read(digest(number)).unwrap() == Some(content(number))));
        assert!(!files.contains(digest(300)), "it was never synced");
    }

    #[test]
    fn unused_files_are_removed_and_mostly_unused_files_are_compacted() {
        let folder = tempfile::tempdir().unwrap();
        let files = open_folder(folder.path());
        for change in 0..3 {
            (change * 100..change * 100 + 100).for_each(|number| files.put(digest(number), &content(number)).unwrap());
            files.sync().unwrap();
        }
        // Reference none of the first file, two blobs of the second, and all of the third.
        let referenced: BTreeSet<Digest> = [101, 102].into_iter().chain(200..300).map(digest).collect();
        assert_eq!(files.retain(&referenced).unwrap(), 198);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 2);
        for files in [files, open_folder(folder.path())] {
            let there: Vec<u32> = (0..300).filter(|number| files.contains(digest(*number))).collect();
            assert_eq!(there, [101, 102].into_iter().chain(200..300).collect::<Vec<_>>());
            assert!(there.iter().all(|number| files.read(digest(*number)).unwrap() == Some(content(*number))));
        }
    }

    #[test]
    fn contents_of_earlier_versions_are_encrypted_on_opening() {
        let folder = tempfile::tempdir().unwrap();
        let secret = |number: u32| format!("plain-password-{number}").into_bytes();
        let write_plaintext = || {
            for (number, sum) in [(1, *blake3::hash(&secret(1)).as_bytes()), (2, [0; 32])] {
                let whole = [sum.to_vec(), secret(number)].concat();
                fs::write(folder.path().join(digest(number).to_string()), whole).unwrap();
            }
            Pack::create(&folder.path().join("0.pack")).unwrap().append(digest(3), &secret(3)).unwrap();
            Pack::create(&folder.path().join("1.new")).unwrap().append(digest(4), &secret(4)).unwrap();
        };
        // The second round is a migration that was interrupted before it removed the old files.
        for _ in 0..2 {
            write_plaintext();
            drop(open_folder(folder.path()));
            for entry in fs::read_dir(folder.path()).unwrap() {
                let bytes = fs::read(entry.unwrap().path()).unwrap();
                assert!(!String::from_utf8_lossy(&bytes).contains("plain-password"));
            }
            let files = open_folder(folder.path());
            let found = [1, 2, 3, 4].map(|number| files.read(digest(number)).unwrap());
            assert_eq!(found, [Some(secret(1)), None, Some(secret(3)), None]);
        }
    }
}

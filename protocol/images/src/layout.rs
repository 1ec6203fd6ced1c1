//! An OCI image layout on disk.
//!
//! A blob gets its name only after its content has matched its digest. Readers check the digest again, because the
//! medium is not trusted. A blob that is too large for FAT32 continues in the files `DIGEST.1`, `DIGEST.2` and so on.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read, Write as _},
    path::{Path, PathBuf},
};

use serde_json::{Value, json};

use crate::{
    ImageError,
    digest::{Digest, Hasher},
    manifest::{Descriptor, MANIFEST_BYTES_MAX, Manifest, OCI_INDEX},
};

/// The size limit of a file, which is that of FAT32.
const PART_BYTES_MAX: u64 = (4 << 30) - 1;
/// The number of bytes that are read at once.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;

/// The directory of a layout.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    root: PathBuf,
    part_bytes: u64,
    /// Whether a name that is missing is also looked up in upper case. Such a layout is only read.
    accepts_upper_case: bool,
}

/// Returns the error for a file that does not match its digest.
fn damage(path: PathBuf, digest: &Digest) -> ImageError {
    let mut text = String::new();
    let read = File::open(&path).and_then(|file| file.take(MANIFEST_BYTES_MAX as u64).read_to_string(&mut text));
    if read.is_ok() && text.contains("\r\n") && Digest::of(text.replace("\r\n", "\n").as_bytes()) == *digest {
        ImageError::LineEndings { path }
    } else {
        ImageError::Damaged { path }
    }
}

impl Layout {
    pub(crate) fn new(root: PathBuf) -> Self {
        Self { root, part_bytes: PART_BYTES_MAX, accepts_upper_case: false }
    }

    /// Returns the layout with this name in an export that a drive has carried, which may have changed the names.
    pub(crate) fn carried(export: &Path, name: &str) -> Self {
        let parent = Self { accepts_upper_case: true, ..Self::new(export.to_owned()) };
        Self { root: parent.child(export, name), ..parent }
    }

    fn child(&self, directory: &Path, name: &str) -> PathBuf {
        let (written, upper) = (directory.join(name), directory.join(name.to_ascii_uppercase()));
        if self.accepts_upper_case && !written.exists() && upper.exists() { upper } else { written }
    }

    pub(crate) fn blobs(&self) -> PathBuf {
        self.child(&self.child(&self.root, "blobs"), "sha256")
    }

    fn part(&self, digest: &Digest, number: u64) -> PathBuf {
        let name = if number == 0 { digest.hex().to_owned() } else { format!("{}.{number}", digest.hex()) };
        self.child(&self.blobs(), &name)
    }

    /// Returns a reader of the blob's parts. It does not check the digest.
    pub(crate) fn reader(&self, digest: &Digest) -> BlobReader {
        BlobReader { layout: self.clone(), digest: digest.clone(), next_part: 0, file: None }
    }

    /// Returns whether the layout contains the blob. Fails if the content does not match the digest.
    pub(crate) fn verify(&self, blob: &Descriptor) -> Result<bool, ImageError> {
        self.verify_sized(&blob.digest, blob.size)
    }

    /// Does the same as [`Self::verify`], for the blob with this digest and size.
    pub(crate) fn verify_sized(&self, digest: &Digest, size: u64) -> Result<bool, ImageError> {
        let path = self.part(digest, 0);
        if !path.try_exists().map_err(ImageError::file(&path))? {
            return Ok(false);
        }
        let is_intact = is_intact(self.reader(digest), digest, size).map_err(ImageError::file(&path))?;
        if is_intact { Ok(true) } else { Err(damage(path, digest)) }
    }

    pub(crate) fn read_manifest(&self, digest: &Digest) -> Result<Manifest, ImageError> {
        let (path, mut bytes) = (self.part(digest, 0), Vec::new());
        let read = File::open(&path).and_then(|file| file.take(MANIFEST_BYTES_MAX as u64).read_to_end(&mut bytes));
        match read {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(ImageError::Incomplete { path }),
            Err(cause) => Err(ImageError::File { path, cause }),
            Ok(_) if Digest::of(&bytes) != *digest => Err(damage(path, digest)),
            Ok(_) => Manifest::parse(bytes.into()),
        }
    }

    pub(crate) fn write_manifest(&self, manifest: &Manifest) -> Result<(), ImageError> {
        fs::create_dir_all(self.blobs()).map_err(ImageError::file(&self.root))?;
        replace_file(&self.part(&manifest.digest, 0), &manifest.bytes)
    }

    pub(crate) fn writer(&self, digest: &Digest) -> Result<BlobWriter, ImageError> {
        fs::create_dir_all(self.blobs()).map_err(ImageError::file(&self.root))?;
        let path = temporary(&self.part(digest, 0));
        let file = File::create(&path).map_err(ImageError::file(&path))?;
        Ok(BlobWriter { layout: self.clone(), digest: digest.clone(), hasher: Hasher::new(), part: 0, file })
    }

    /// Writes the files by which other tools recognize the layout and find its images.
    pub(crate) fn write_index(&self, images: &BTreeMap<String, Manifest>) -> Result<(), ImageError> {
        let entries = images.iter().map(|(name, manifest)| {
            json!({
                "mediaType": manifest.media_type, "digest": manifest.digest, "size": manifest.bytes.len(),
                "annotations": {"org.opencontainers.image.ref.name": name, "io.containerd.image.name": name},
            })
        });
        let index = json!({"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": entries.collect::<Vec<Value>>()});
        fs::create_dir_all(self.blobs()).map_err(ImageError::file(&self.root))?;
        replace_file(&self.root.join("oci-layout"), br#"{"imageLayoutVersion":"1.0.0"}"#)?;
        replace_file(&self.root.join("index.json"), format!("{index:#}\n").as_bytes())
    }
}

/// Returns whether the first `size` bytes of a reader have this digest.
pub(crate) fn is_intact(reader: impl Read, digest: &Digest, size: u64) -> io::Result<bool> {
    let (mut reader, mut hasher, mut buffer) = (reader.take(size), Hasher::new(), vec![0; CHUNK_BYTES]);
    loop {
        let count = reader.read(&mut buffer)?;
        let Some(chunk) = buffer.get(..count).filter(|chunk| !chunk.is_empty()) else { break };
        hasher.update(chunk);
    }
    Ok(hasher.length() == size && hasher.digest() == *digest)
}

fn temporary(path: &Path) -> PathBuf {
    path.with_added_extension("partial")
}

/// Writes a file so that a crash leaves either its old or its new content.
pub(crate) fn replace_file(path: &Path, content: &[u8]) -> Result<(), ImageError> {
    let write = || -> io::Result<()> {
        let mut file = File::create(temporary(path))?;
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(temporary(path), path)
    };
    write().map_err(ImageError::file(path))
}

/// A reader of the concatenated parts of a blob.
pub(crate) struct BlobReader {
    layout: Layout,
    digest: Digest,
    next_part: u64,
    file: Option<File>,
}

impl Read for BlobReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            if let Some(file) = &mut self.file {
                let count = file.read(buffer)?;
                if count > 0 || buffer.is_empty() {
                    return Ok(count);
                }
            }
            match File::open(self.layout.part(&self.digest, self.next_part)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
                opened => self.file = Some(opened?),
            }
            self.next_part += 1;
        }
    }
}

/// A blob that is being written. Dropping it removes the unfinished files.
pub(crate) struct BlobWriter {
    layout: Layout,
    digest: Digest,
    hasher: Hasher,
    part: u64,
    file: File,
}

impl BlobWriter {
    pub(crate) fn length(&self) -> u64 {
        self.hasher.length()
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<(), ImageError> {
        self.write_parts(bytes).map_err(|cause| self.error(cause))
    }

    fn write_parts(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            if self.length() / self.layout.part_bytes > self.part {
                self.file.sync_all()?;
                self.part += 1;
                self.file = File::create(temporary(&self.layout.part(&self.digest, self.part)))?;
            }
            let room = self.layout.part_bytes - self.length() % self.layout.part_bytes;
            let (now, later) = bytes.split_at(bytes.len().min(usize::try_from(room).unwrap_or(usize::MAX)));
            self.file.write_all(now)?;
            self.hasher.update(now);
            bytes = later;
        }
        Ok(())
    }

    /// Adds the blob to the layout. Returns `false` and adds nothing if the content does not match the digest.
    pub(crate) fn commit(self) -> Result<bool, ImageError> {
        if self.hasher.digest() != self.digest {
            return Ok(false);
        }
        self.file.sync_all().map_err(|cause| self.error(cause))?;
        // The first part makes the blob visible, so it is renamed last.
        for number in (0..=self.part).rev() {
            let path = self.layout.part(&self.digest, number);
            fs::rename(temporary(&path), &path).map_err(ImageError::file(&path))?;
        }
        Ok(true)
    }

    fn error(&self, cause: io::Error) -> ImageError {
        ImageError::File { path: self.layout.part(&self.digest, self.part), cause }
    }
}

impl Drop for BlobWriter {
    fn drop(&mut self) {
        for number in 0..=self.part {
            // The file is gone after a commit. A file that remains is never read.
            let _ = fs::remove_file(temporary(&self.layout.part(&self.digest, number)));
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn descriptor(content: &[u8]) -> Descriptor {
        serde_json::from_value(json!({"digest": Digest::of(content), "size": content.len()})).unwrap()
    }

    fn files(layout: &Layout) -> Vec<PathBuf> {
        fs::read_dir(layout.blobs()).unwrap().map(|entry| entry.unwrap().path()).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn split_blobs_are_read_back_and_any_damage_is_found(
            content in prop::collection::vec(any::<u8>(), 1..100),
            part_bytes in 20..60_u64,
            chunk in 1..70_usize,
            victim: prop::sample::Index,
        ) {
            let directory = tempfile::tempdir().unwrap();
            let layout = Layout { part_bytes, ..Layout::new(directory.path().to_owned()) };
            let blob = descriptor(&content);
            let mut writer = layout.writer(&blob.digest).unwrap();
            content.chunks(chunk).for_each(|bytes| writer.write(bytes).unwrap());
            prop_assert!(!layout.verify(&blob).unwrap());
            prop_assert!(writer.commit().unwrap());
            prop_assert!(layout.verify(&blob).unwrap());
            let files = files(&layout);
            prop_assert!(files.iter().all(|path| fs::metadata(path).unwrap().len() <= part_bytes));

            let mut bytes = fs::read(victim.get(&files)).unwrap();
            *victim.get_mut(&mut bytes) ^= 1;
            fs::write(victim.get(&files), bytes).unwrap();
            let is_found = matches!(layout.verify(&blob), Err(ImageError::Damaged { .. }));
            prop_assert!(is_found);
        }
    }

    #[test]
    fn wrong_content_leaves_no_file() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout { part_bytes: 2, ..Layout::new(directory.path().to_owned()) };
        let mut writer = layout.writer(&Digest::of(b"right")).unwrap();
        writer.write(b"wrong").unwrap();
        assert!(!writer.commit().unwrap());
        assert!(files(&layout).is_empty());
    }
}

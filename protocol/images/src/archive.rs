//! Reads images from a local OCI layout, which is a directory or a tar file. Nothing is unpacked.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read as _, Seek as _, SeekFrom, Take},
    path::{Path, PathBuf},
};

use bytes::Bytes;

use crate::{
    ImageError,
    digest::Digest,
    layout::{CHUNK_BYTES, Layout},
    manifest::{Descriptor, MANIFEST_BYTES_MAX, Manifest},
    name::ImageName,
};

/// The maximum number of files in a tar file. The position of each is kept in memory.
const FILES_MAX: usize = 100_000;
/// The annotations with an image's name. Docker and containerd put only the tag in the second one.
const NAME_ANNOTATIONS: [&str; 2] = ["io.containerd.image.name", "org.opencontainers.image.ref.name"];

/// An archive that is open for reading.
#[derive(Debug)]
pub(crate) struct ImageArchive {
    pub(crate) path: PathBuf,
    /// The offset and the size of each file, or `None` for a directory.
    files: Option<BTreeMap<String, (u64, u64)>>,
    /// The manifest of each full image name.
    images: BTreeMap<String, Digest>,
}

fn list_files(path: &Path) -> io::Result<BTreeMap<String, (u64, u64)>> {
    let (mut archive, mut files) = (tar::Archive::new(File::open(path)?), BTreeMap::new());
    for entry in archive.entries_with_seek()? {
        // The library's message quotes binary data.
        let entry = entry.map_err(|_| io::Error::other("it is not a tar file"))?;
        let name = entry.path()?.to_string_lossy().trim_start_matches("./").to_owned();
        files.insert(name, (entry.raw_file_position(), entry.size()));
        if files.len() > FILES_MAX {
            return Err(io::Error::other(format!("it has more than {FILES_MAX} files")));
        }
    }
    Ok(files)
}

fn blob_file(digest: &Digest) -> String {
    format!("blobs/sha256/{}", digest.hex())
}

impl ImageArchive {
    pub(crate) fn open(path: &Path) -> Result<Self, ImageError> {
        let mut archive = Self { path: path.to_owned(), files: None, images: BTreeMap::new() };
        archive.files = (!path.is_dir()).then(|| list_files(path)).transpose().map_err(|cause| archive.error(cause))?;
        let index = Manifest::parse(archive.read("index.json")?).map_err(|cause| archive.error(cause))?;
        for entry in index.children {
            let name = NAME_ANNOTATIONS.iter().find_map(|key| entry.annotations.get(key)?.as_str());
            let name = name.filter(|name| name.contains(['/', ':'])).and_then(|name| name.parse::<ImageName>().ok());
            archive.images.extend(name.map(|name| (name.to_string(), entry.digest)));
        }
        if archive.images.is_empty() { Err(archive.error("its index.json names no image")) } else { Ok(archive) }
    }

    /// Returns the digest of an image's manifest, if the archive has the image.
    pub(crate) fn find(&self, image: &ImageName) -> Option<Digest> {
        match &image.digest {
            Some(digest) => self.reader(&blob_file(digest)).is_ok().then(|| digest.clone()),
            None => self.images.get(&image.to_string()).cloned(),
        }
    }

    /// Returns a manifest or a configuration.
    pub(crate) fn small_blob(&self, digest: &Digest) -> Result<Bytes, ImageError> {
        let content = self.read(&blob_file(digest))?;
        if Digest::of(&content) == *digest { Ok(content) } else { Err(self.error(format!("{digest} is damaged"))) }
    }

    /// Adds a blob to the layout of an export.
    pub(crate) fn copy(&self, Descriptor { digest, size, .. }: &Descriptor, layout: &Layout) -> Result<(), ImageError> {
        let (mut reader, mut writer) = (self.reader(&blob_file(digest))?.take(*size), layout.writer(digest)?);
        let mut buffer = vec![0; CHUNK_BYTES];
        while let count @ 1.. = reader.read(&mut buffer).map_err(ImageError::file(&self.path))? {
            writer.write(buffer.get(..count).unwrap_or_default())?;
        }
        if writer.commit()? { Ok(()) } else { Err(self.error(format!("{digest} is damaged"))) }
    }

    fn read(&self, name: &str) -> Result<Bytes, ImageError> {
        let (mut reader, mut content) = (self.reader(name)?.take(MANIFEST_BYTES_MAX as u64), Vec::new());
        reader.read_to_end(&mut content).map(|_| content.into()).map_err(ImageError::file(&self.path))
    }

    fn reader(&self, name: &str) -> Result<Take<File>, ImageError> {
        let open = || -> io::Result<_> {
            let Some(files) = &self.files else { return Ok(File::open(self.path.join(name))?.take(u64::MAX)) };
            let (offset, size) = files.get(name).ok_or_else(|| io::Error::other("no such file"))?;
            let mut file = File::open(&self.path)?;
            file.seek(SeekFrom::Start(*offset)).map(|_| file.take(*size))
        };
        open().map_err(|cause| self.error(format!("{name}: {cause}")))
    }

    pub(crate) fn error(&self, reason: impl ToString) -> ImageError {
        ImageError::Archive { path: self.path.clone(), reason: reason.to_string() }
    }
}

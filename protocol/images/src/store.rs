//! The images that an agent keeps for its built-in registry.
//!
//! ```text
//! blobs/sha256/HEX   manifests and layers; a file gets its name only after its content has matched its digest
//! upload             the blob that is arriving
//! catalog.json       the tags, and the reasons to keep an image that no workload names
//! ```
//!
//! Invariant: a tag moves only after every image of its export is complete. One caller at a time changes the store, and any
//! number may read it. All methods block their thread.

mod retention;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, ErrorKind, Read},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

pub use self::retention::{ExportNumber, LastImport, Removal};
use crate::{
    ImageError, LAYOUT_DIRECTORY, Pins,
    attachments::workload_tag,
    digest::Digest,
    layout::{Layout, is_intact, replace_file},
    manifest::{Manifest, Traversal},
    mirror::origin_path,
    name::ImageName,
};

const CATALOG_FILE: &str = "catalog.json";
const UPLOAD_FILE: &str = "upload";
/// The free space that images leave for the agent's desired state.
const RESERVE_BYTES: u64 = 64 << 20;

/// A manifest or a layer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Blob {
    digest: Digest,
    pub size: u64,
}

impl Blob {
    #[must_use]
    pub fn digest(&self) -> String {
        self.digest.to_string()
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Catalog {
    /// The root manifest of each `REPOSITORY:TAG`.
    tags: BTreeMap<String, Digest>,
    /// The original registries of all images so far.
    origins: BTreeSet<String>,
    claims: retention::Claims,
    /// Whether an earlier catalog was lost, and no current export has restored its tags since.
    is_incomplete: bool,
}

/// The available and the total size of a file system in bytes, as the kubelet measures them.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct DiskSpace {
    pub free: u64,
    pub total: u64,
}

/// The directory with an agent's images.
#[derive(Clone, Debug)]
pub struct ImageStore {
    root: PathBuf,
    layout: Layout,
}

/// The images of an export on a drive.
#[derive(Debug)]
pub struct CarriedImages {
    layout: Layout,
    pub manifests: BTreeSet<Blob>,
    /// The layers and configurations, including those that the export omits.
    pub layers: BTreeSet<Blob>,
}

/// Returns the key of an image's tag in the catalog.
fn tag_key(name: &ImageName) -> Option<String> {
    // A runtime ignores the tag of a name that has a digest.
    let tag = name.tag.as_ref().filter(|_| name.digest.is_none())?;
    Some(format!("{}/{}:{tag}", origin_path(&name.registry), name.repository))
}

fn manifests_of(layout: &Layout, root: &Digest) -> Result<Vec<Manifest>, ImageError> {
    let mut traversal = Traversal::new(layout.read_manifest(root)?);
    while let Some(child) = traversal.next_digest() {
        traversal.add(layout.read_manifest(&child)?)?;
    }
    Ok(traversal.finish())
}

fn layers_of(manifests: &[Manifest]) -> impl Iterator<Item = Blob> {
    let descriptors = manifests.iter().flat_map(|manifest| &manifest.blobs);
    descriptors.map(|blob| Blob { digest: blob.digest.clone(), size: blob.size })
}

impl CarriedImages {
    /// Reads the manifests that are reachable from the signed `pins` of the export in `directory`.
    ///
    /// # Errors
    /// Fails if a manifest is damaged or missing.
    pub fn read(directory: &Path, pins: &Pins) -> Result<Self, ImageError> {
        let layout = Layout::carried(directory, LAYOUT_DIRECTORY);
        let (mut manifests, mut layers) = (BTreeSet::new(), BTreeSet::new());
        for (name, digest) in pins {
            let found = manifests_of(&layout, &digest.parse()?).map_err(|error| error.in_image(name))?;
            layers.extend(layers_of(&found));
            manifests.extend(found.into_iter().map(|it| Blob { size: it.bytes.len() as u64, digest: it.digest }));
        }
        Ok(Self { layout, manifests, layers })
    }

    /// Checks that the export contains a blob.
    ///
    /// # Errors
    /// Fails if the blob is damaged or missing.
    pub fn verify(&self, blob: &Blob) -> Result<(), ImageError> {
        let is_carried = self.layout.verify_sized(&blob.digest, blob.size)?;
        is_carried.then_some(()).ok_or_else(|| ImageError::Missing { digest: blob.digest() })
    }

    /// Returns the content of a blob.
    #[must_use]
    pub fn reader(&self, blob: &Blob) -> Box<dyn Read + Send> {
        Box::new(self.layout.reader(&blob.digest).take(blob.size))
    }
}

impl ImageStore {
    /// Returns the store in an agent's data directory.
    #[must_use]
    pub fn new(data: &Path) -> Self {
        let root = data.join("registry");
        Self { layout: Layout::new(root.clone()), root }
    }

    fn catalog(&self) -> Result<Catalog, ImageError> {
        let path = self.root.join(CATALOG_FILE);
        match fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|_| ImageError::Catalog { path }),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let has_blobs = fs::read_dir(self.layout.blobs()).is_ok_and(|mut entries| entries.next().is_some());
                Ok(Catalog { is_incomplete: has_blobs, ..Catalog::default() })
            }
            Err(cause) => Err(ImageError::File { path, cause }),
        }
    }

    fn save(&self, catalog: &Catalog) -> Result<(), ImageError> {
        let path = self.root.join(CATALOG_FILE);
        let bytes = serde_json::to_vec(catalog).map_err(io::Error::from).map_err(ImageError::file(&path))?;
        if fs::read(&path).is_ok_and(|stored| stored == bytes) {
            return Ok(());
        }
        fs::create_dir_all(self.layout.blobs()).map_err(ImageError::file(&self.root))?;
        replace_file(&path, &bytes)?;
        sync_directory(&self.root)
    }

    /// Returns the original registries of the imported images.
    ///
    /// # Errors
    /// Fails if the catalog cannot be read.
    pub fn origins(&self) -> Result<BTreeSet<String>, ImageError> {
        Ok(self.catalog()?.origins)
    }

    /// Returns whether the store has a blob. It reads the whole blob, so that an import replaces a damaged one.
    #[must_use]
    pub fn has(&self, blob: &Blob) -> bool {
        self.layout.verify_sized(&blob.digest, blob.size).unwrap_or(false)
    }

    fn has_file(&self, blob: &Blob) -> bool {
        fs::metadata(self.path_of(&blob.digest)).is_ok_and(|found| found.len() == blob.size)
    }

    fn is_complete(&self, root: &Digest) -> bool {
        manifests_of(&self.layout, root).is_ok_and(|manifests| layers_of(&manifests).all(|it| self.has_file(&it)))
    }

    pub(crate) fn path_of(&self, digest: &Digest) -> PathBuf {
        self.layout.blobs().join(digest.hex())
    }

    /// Returns the manifest with a digest, or with a tag in a repository.
    pub(crate) fn manifest(&self, repository: &str, reference: &str) -> Result<Option<Manifest>, ImageError> {
        let digest = match reference.parse::<Digest>() {
            Ok(digest) => Some(digest),
            Err(_) => self.catalog()?.tags.remove(&format!("{repository}:{reference}")),
        };
        Ok(digest.and_then(|digest| self.layout.read_manifest(&digest).ok()))
    }

    /// Returns those of the images with these names that are neither in `pins` nor complete in the store.
    ///
    /// # Errors
    /// Fails if the catalog cannot be read.
    pub fn missing_images(&self, names: &BTreeSet<String>, pins: &Pins) -> Result<BTreeSet<String>, ImageError> {
        let catalog = self.catalog()?;
        // No runtime can pull an invalid name. It is a placeholder that an operator or a webhook replaces.
        let is_missing = |name: &&String| {
            name.parse::<ImageName>().is_ok_and(|image| {
                !pins.contains_key(&image.to_string())
                    && !catalog.resolve(&image).is_some_and(|root| self.is_complete(&root))
            })
        };
        Ok(names.iter().filter(is_missing).cloned().collect())
    }

    /// Returns the names in `pins` whose tags point at other images now.
    ///
    /// # Errors
    /// Fails if the catalog cannot be read.
    pub fn moved_tags(&self, pins: &Pins) -> Result<Vec<String>, ImageError> {
        let (catalog, mut moved) = (self.catalog()?, Vec::new());
        for (name, digest) in pins {
            let (image, root): (ImageName, Digest) = (name.parse()?, digest.parse()?);
            if workload_tag(&image).is_some() && catalog.resolve(&image).is_some_and(|current| current != root) {
                moved.push(name.clone());
            }
        }
        Ok(moved)
    }

    /// Returns the space on the store's disk.
    ///
    /// # Errors
    /// Fails if the file system cannot be queried.
    pub fn space(&self) -> Result<DiskSpace, ImageError> {
        let existing = self.root.ancestors().find(|path| path.exists()).unwrap_or_else(|| Path::new("."));
        let disk = rustix::fs::statvfs(existing).map_err(io::Error::from).map_err(ImageError::file(existing))?;
        let [free, total] = [disk.f_bavail, disk.f_blocks].map(|blocks| blocks.saturating_mul(disk.f_frsize));
        Ok(DiskSpace { free, total })
    }

    /// Checks that the disk has room for `bytes` of new blobs.
    ///
    /// # Errors
    /// Fails if it has not.
    pub fn check_space(&self, bytes: u64) -> Result<(), ImageError> {
        let (free, needed) = (self.space()?.free, bytes.saturating_add(RESERVE_BYTES));
        if bytes > 0 && free < needed {
            return Err(ImageError::NoSpace { path: self.root.clone(), needed, free });
        }
        Ok(())
    }

    /// Writes the bytes of a blob from `offset`, and adds the blob after its last byte. A failure frees its space.
    ///
    /// # Errors
    /// Fails if the disk refuses the bytes, or if the content does not match the digest.
    pub fn write(&self, blob: &Blob, offset: u64, bytes: &[u8]) -> Result<(), ImageError> {
        let upload = self.root.join(UPLOAD_FILE);
        let write = || -> io::Result<bool> {
            fs::create_dir_all(self.layout.blobs())?;
            let file = File::options().write(true).create(offset == 0).truncate(offset == 0).open(&upload)?;
            file.write_all_at(bytes, offset)?;
            if offset.saturating_add(bytes.len() as u64) < blob.size {
                return Ok(true);
            }
            file.sync_all()?;
            if file.metadata()?.len() != blob.size || !is_intact(File::open(&upload)?, &blob.digest, blob.size)? {
                return Ok(false);
            }
            fs::rename(&upload, self.path_of(&blob.digest)).map(|()| true)
        };
        let error = match write() {
            Ok(true) => return Ok(()),
            Ok(false) => ImageError::Upload { digest: blob.digest() },
            Err(cause) => ImageError::File { path: upload.clone(), cause },
        };
        // A file that remains is replaced by the next blob.
        let _ = fs::remove_file(&upload);
        Err(error)
    }

    /// Points the tags at the images of an export. An outdated export only adds missing tags.
    ///
    /// # Errors
    /// Fails if an image is incomplete, and then changes no tag.
    pub fn publish(&self, pins: &Pins, is_outdated: bool) -> Result<(), ImageError> {
        let mut catalog = self.catalog()?;
        for (name, digest) in pins {
            let (image, root): (ImageName, Digest) = (name.parse()?, digest.parse()?);
            if !self.is_complete(&root) {
                return Err(ImageError::Missing { digest: digest.clone() }.in_image(name));
            }
            if let Some(key) = tag_key(&image).filter(|key| !is_outdated || !catalog.tags.contains_key(key)) {
                catalog.tags.insert(key, root);
            }
            catalog.origins.insert(image.registry);
        }
        catalog.is_incomplete &= is_outdated;
        sync_directory(&self.layout.blobs())?;
        self.save(&catalog)
    }
}

impl Catalog {
    /// Returns the digest of the manifest that a runtime gets for an image.
    fn resolve(&self, image: &ImageName) -> Option<Digest> {
        image.digest.clone().or_else(|| self.tags.get(&tag_key(image)?).cloned())
    }
}

fn sync_directory(path: &Path) -> Result<(), ImageError> {
    File::open(path).and_then(|directory| directory.sync_all()).map_err(ImageError::file(path))
}

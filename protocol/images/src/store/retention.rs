//! Decides which blobs an [`ImageStore`] keeps, and removes the others.
//!
//! Invariant: a blob stays while it belongs to an image that is in use, or while an export may omit it. An image is in use if the
//! caller names it, if an import that has not finished needs it, or if one of the last exports carried it. An export may omit
//! the layers of the report that it is based on, so those stay until the site imports an export based on a later report.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::ErrorKind,
};

use serde::{Deserialize, Serialize};

use super::{Blob, Catalog, ImageStore, UPLOAD_FILE, layers_of};
use crate::{ImageError, Pins, digest::Digest, name::ImageName};

/// The number of exports whose images all stay. An export can carry images that no manifest names, and a rollback at the
/// site needs those of the previous one.
const RECENT_EXPORTS_MAX: usize = 2;

/// The epoch and the sequence number of an export.
pub type ExportNumber = (u64, u64);

/// The last export whose desired state the site has stored.
#[derive(Clone, Copy, Debug, Default)]
pub struct LastImport {
    pub export: ExportNumber,
    /// The number of the report that the export is based on.
    pub report: u64,
}

/// The blobs that were removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removal {
    pub files: usize,
    pub bytes: u64,
}

/// The reasons to keep images and layers that no workload names.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Claims {
    /// The last import that these claims reflect.
    imported: ExportNumber,
    /// The export whose import has begun last, with the images that it carries.
    pending: Option<(ExportNumber, BTreeSet<Digest>)>,
    /// The images that the next import may need: those that it has asked for, and those of outdated exports.
    awaited: BTreeSet<Digest>,
    /// The images of the last imported exports that had any, newest first.
    recent: Vec<BTreeSet<Digest>>,
    /// The number of the newest report that lists each layer.
    reported: BTreeMap<Digest, u64>,
}

impl Claims {
    /// Ends the claims that an import has made obsolete. The desired state is stored elsewhere, so this can be done later.
    fn settle(&mut self, last: LastImport) {
        if last.export == self.imported {
            return;
        }
        self.imported = last.export;
        self.awaited.clear();
        self.reported.retain(|_, report| *report >= last.report);
        if let Some((_, roots)) = self.pending.take_if(|(export, _)| *export <= last.export)
            && !roots.is_empty()
            && self.recent.first() != Some(&roots)
        {
            self.recent.insert(0, roots);
            self.recent.truncate(RECENT_EXPORTS_MAX);
        }
    }
}

/// The manifests and layers of the images in use.
#[derive(Default)]
struct InUse {
    manifests: BTreeSet<Digest>,
    layers: BTreeSet<Blob>,
    /// A manifest that exists and cannot be read, so that its layers are unknown.
    unreadable: Option<ImageError>,
}

impl ImageStore {
    fn settled_catalog(&self, last: LastImport) -> Result<Catalog, ImageError> {
        let mut catalog = self.catalog()?;
        catalog.claims.settle(last);
        Ok(catalog)
    }

    /// Keeps the images that an export carries, and those of `needed` that the store has, until the next import has finished.
    ///
    /// # Errors
    /// Fails if the catalog cannot be written.
    pub fn begin_import(
        &self,
        last: LastImport,
        export: ExportNumber,
        pins: &Pins,
        needed: &BTreeSet<String>,
    ) -> Result<(), ImageError> {
        let mut catalog = self.settled_catalog(last)?;
        let roots = pins.values().map(|digest| digest.parse()).collect::<Result<BTreeSet<Digest>, _>>()?;
        let needed = catalog.resolve_all(needed);
        catalog.claims.awaited.extend(needed);
        if export > last.export {
            catalog.claims.pending = Some((export, roots));
        } else {
            catalog.claims.awaited.extend(roots);
        }
        self.save(&catalog)
    }

    /// Returns the layers of the images in use that have a file. `names` are the images that workloads name.
    ///
    /// # Errors
    /// Fails if the catalog cannot be read.
    pub fn layers_in_use(&self, last: LastImport, names: &BTreeSet<String>) -> Result<Vec<Blob>, ImageError> {
        let in_use = self.find_in_use(&self.settled_catalog(last)?, names);
        Ok(in_use.layers.into_iter().filter(|layer| self.has_file(layer)).collect())
    }

    /// Keeps layers for the exports that are based on a report, and returns those of them that the store has.
    ///
    /// # Errors
    /// Fails if the catalog cannot be written.
    pub fn confirm(
        &self,
        last: LastImport,
        report: u64,
        mut layers: BTreeSet<String>,
    ) -> Result<BTreeSet<String>, ImageError> {
        let mut catalog = self.settled_catalog(last)?;
        layers.retain(|layer| {
            let digest = layer.parse::<Digest>().ok().filter(|digest| self.path_of(digest).is_file());
            digest.map(|digest| catalog.claims.reported.insert(digest, report)).is_some()
        });
        self.save(&catalog).map(|()| layers)
    }

    /// Removes the blobs that nothing needs. `names` must have every image that a workload or a stored release names.
    ///
    /// # Errors
    /// Fails, and removes nothing, if the layers of an image in use are unknown.
    pub fn remove_unused(&self, last: LastImport, names: &BTreeSet<String>) -> Result<Removal, ImageError> {
        let mut catalog = self.settled_catalog(last)?;
        if catalog.is_incomplete {
            return Err(ImageError::LostCatalog);
        }
        let InUse { manifests: mut kept, layers, unreadable } = self.find_in_use(&catalog, names);
        unreadable.map_or(Ok(()), Err)?;
        if catalog.claims.pending.is_none() && catalog.claims.awaited.is_empty() {
            // Only an interrupted import leaves this file.
            let _ = fs::remove_file(self.root.join(UPLOAD_FILE));
        }
        catalog.tags.retain(|_, root| kept.contains(root));
        kept.extend(layers.into_iter().map(|layer| layer.digest).chain(catalog.claims.reported.keys().cloned()));
        let (directory, mut removal) = (self.layout.blobs(), Removal::default());
        let entries = match fs::read_dir(&directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(removal),
            entries => entries.map_err(ImageError::file(&directory))?,
        };
        for entry in entries {
            let entry = entry.map_err(ImageError::file(&directory))?;
            let digest = format!("sha256:{}", entry.file_name().to_string_lossy()).parse::<Digest>();
            if digest.is_ok_and(|digest| !kept.contains(&digest)) {
                let bytes = entry.metadata().map_or(0, |found| found.len());
                fs::remove_file(entry.path()).map_err(ImageError::file(&entry.path()))?;
                removal = Removal { files: removal.files + 1, bytes: removal.bytes + bytes };
            }
        }
        // The catalog comes last, because a full disk has room for it only now.
        self.save(&catalog).map(|()| removal)
    }

    fn find_in_use(&self, catalog: &Catalog, names: &BTreeSet<String>) -> InUse {
        let Claims { pending, awaited, recent, .. } = &catalog.claims;
        let claimed = pending.iter().map(|(_, roots)| roots).chain(recent).chain([awaited]).flatten().cloned();
        let mut unvisited: Vec<Digest> = claimed.chain(catalog.resolve_all(names)).collect();
        // Signatures and other referrers have the tag `sha256-HEX`, with an optional suffix.
        let mut attachments: BTreeMap<&str, Vec<Digest>> = BTreeMap::new();
        for (key, root) in &catalog.tags {
            if let Some(subject) = key.rsplit_once(":sha256-").and_then(|(_, tag)| tag.split('.').next()) {
                attachments.entry(subject).or_default().push(root.clone());
            }
        }
        let mut in_use = InUse::default();
        while let Some(digest) = unvisited.pop() {
            if !in_use.manifests.insert(digest.clone()) {
                continue;
            }
            unvisited.extend(attachments.remove(digest.hex()).into_iter().flatten());
            match self.layout.read_manifest(&digest) {
                Ok(manifest) => {
                    unvisited.extend(manifest.children.iter().map(|child| child.digest.clone()));
                    in_use.layers.extend(layers_of(std::slice::from_ref(&manifest)));
                }
                // The image comes from another source, or has not arrived yet. A Pod's status can name a configuration.
                Err(ImageError::Incomplete { .. } | ImageError::Manifest { .. }) => {}
                Err(error) => in_use.unreadable = Some(error),
            }
        }
        in_use
    }
}

impl Catalog {
    fn resolve_all(&self, names: &BTreeSet<String>) -> Vec<Digest> {
        names.iter().filter_map(|name| self.resolve(&name.parse::<ImageName>().ok()?)).collect()
    }
}

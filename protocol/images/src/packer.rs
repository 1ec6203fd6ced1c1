//! Pins the images of sites and writes them to one OCI layout.
//!
//! Each name is resolved once, so all sites of an export get the same digest. The layout contains every manifest of
//! every image, and each layer that at least one site has not confirmed.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    path::Path,
};

use crate::{
    ImageError, LAYOUT_DIRECTORY, Pins, Platform, RegistryOptions, SiteRegistry,
    archive::ImageArchive,
    attachments::AttachmentSearch,
    digest::Digest,
    layout::Layout,
    manifest::{Descriptor, Manifest, Traversal},
    name::{ImageName, is_host},
    source::{ImageSource, ImageSources},
};

/// A writer of the images of one export. It blocks its thread while it uses the disk.
#[derive(Debug)]
pub struct Packer {
    layout: Layout,
    sources: ImageSources,
    platforms: Vec<Platform>,
    /// The pinned manifest of each full name.
    roots: BTreeMap<String, Manifest>,
    /// The blobs of each pinned manifest and its children.
    blobs: BTreeMap<Digest, Vec<Descriptor>>,
    packed: BTreeSet<Digest>,
    foreign_layers: BTreeSet<Digest>,
    /// The tags with the signatures and other referrers of each full name.
    attachments: BTreeMap<String, Vec<ImageName>>,
    warnings: Vec<String>,
}

/// The contents of a layout. The configuration of an image is counted as a layer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PackSummary {
    pub images: usize,
    pub layers: usize,
    pub bytes: u64,
    /// The number of layers that every site that needs them has confirmed.
    pub omitted_layers: usize,
    /// The number of layers that are skipped, because registries do not distribute them.
    pub foreign_layers: usize,
}

impl Packer {
    /// Creates a writer for the export in `directory`. If `platforms` is empty, all platforms are packed.
    ///
    /// # Errors
    /// Fails if the CA file is invalid.
    pub fn new(directory: &Path, options: RegistryOptions, platforms: Vec<Platform>) -> Result<Self, ImageError> {
        Ok(Self {
            layout: Layout::new(directory.join(LAYOUT_DIRECTORY)),
            sources: ImageSources::new(options)?,
            platforms,
            roots: BTreeMap::new(),
            blobs: BTreeMap::new(),
            packed: BTreeSet::new(),
            foreign_layers: BTreeSet::new(),
            attachments: BTreeMap::new(),
            warnings: Vec::new(),
        })
    }

    /// Takes the images that an OCI layout contains from there. The first archive with an image is used.
    ///
    /// # Errors
    /// Fails if `path` is neither the directory nor the tar file of a layout.
    pub fn add_archive(&mut self, path: &Path) -> Result<(), ImageError> {
        ImageArchive::open(path).map(|archive| self.sources.archives.push(archive))
    }

    /// Pulls the images of one registry from a mirror, given as `REGISTRY=URL`.
    ///
    /// # Errors
    /// Fails if the rule is invalid, or if the registry already has a mirror.
    pub fn add_mirror(&mut self, rule: &str) -> Result<(), ImageError> {
        let parts = rule.split_once('=').filter(|(it, _)| is_host(it) && !self.sources.mirrors.contains_key(*it));
        let (origin, mirror) = parts.ok_or_else(|| ImageError::Invalid {
            subject: "image mirror",
            // The part before an at sign is a password.
            value: rule.rsplit('@').next().unwrap_or_default().to_owned(),
            expected: "one REGISTRY=URL for each registry, such as docker.io=harbor.example/hub",
        })?;
        self.sources.mirrors.insert(origin.to_owned(), mirror.parse()?);
        Ok(())
    }

    /// Returns the archive or the mirror that an image is taken from, if any.
    pub fn source_of(&mut self, name: &str) -> Option<String> {
        let image = name.parse().ok()?;
        match self.sources.select(&image).ok()? {
            ImageSource::Archive(archive) => Some(archive.path.display().to_string()),
            ImageSource::Registry(..) => self.sources.mirrors.get(&image.registry).map(SiteRegistry::address),
        }
    }

    /// Packs an image and its referrers for a site, except for the layers in `confirmed`, and adds them to the site's `pins`.
    ///
    /// # Errors
    /// Fails if the name is invalid, or if the image cannot be pulled or written.
    pub async fn pack(&mut self, name: &str, confirmed: &BTreeSet<String>, pins: &mut Pins) -> Result<(), ImageError> {
        let image: ImageName = name.parse()?;
        let digest =
            Box::pin(self.pack_image(&image, &image, confirmed)).await.map_err(|error| error.in_image(name))?;
        pins.insert(image.to_string(), digest.to_string());
        for attachment in self.attachments.get(&image.to_string()).cloned().unwrap_or_default() {
            let name = attachment.to_string();
            let digest = Box::pin(self.pack_image(&attachment, &image, confirmed))
                .await
                .map_err(|error| error.in_image(&name))?;
            pins.insert(name, digest.to_string());
        }
        Ok(())
    }

    /// Returns the warnings since the last call.
    pub fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings)
    }

    /// Resolves a name to its manifest, and finds its referrers, unless that has been done.
    async fn resolve(&mut self, image: &ImageName) -> Result<Manifest, ImageError> {
        if let Some(root) = self.roots.get(&image.to_string()) {
            return Ok(root.clone());
        }
        let mut source = self.sources.select(image)?;
        let whole = Box::pin(source.manifest(image, &self.layout)).await?;
        Box::pin(check_platform(&mut source, &whole, &self.platforms)).await?;
        let original = whole.digest.clone();
        // An index that a workload names by digest cannot be changed, but must have one of the platforms too.
        let selected = whole.clone().select(&self.platforms)?;
        let root = if image.digest.is_some() { whole } else { selected };
        let (mut search, mut found) = (AttachmentSearch { source, layout: &self.layout, image }, Vec::new());
        let is_reduced = root.digest != original;
        if is_reduced && !Box::pin(search.find(&original)).await.is_ok_and(|dropped| dropped.is_empty()) {
            self.warnings.push(format!(
                "--platform changes the digest of {image}, so the signatures and attestations of its index are dropped; \
                 omit --platform, or name the image by digest"
            ));
        }
        let children = root.children.iter().map(|child| child.digest.clone());
        let subjects = (!is_reduced).then_some(original).into_iter().chain(children).collect();
        if let Err(error) = Box::pin(search.find_all(subjects, &mut found)).await {
            self.warnings.push(format!("some signatures and attestations of {image} are not exported: {error}"));
        }
        if let ImageSource::Registry(registry, _) = search.source
            && std::mem::take(&mut registry.has_denied_referrers)
        {
            self.warnings.push(format!(
                "the registry denies access to the referrers of {image}, so only signatures and attestations that have \
                 tags are exported; check the permissions of your `docker login`"
            ));
        }
        self.attachments.insert(image.to_string(), found.iter().map(|(name, _)| name.clone()).collect());
        self.roots.extend(found.into_iter().map(|(name, manifest)| (name.to_string(), manifest)));
        self.roots.insert(image.to_string(), root.clone());
        Ok(root)
    }

    /// Packs `image`, which is `subject` or one of its referrers.
    async fn pack_image(
        &mut self,
        image: &ImageName,
        subject: &ImageName,
        confirmed: &BTreeSet<String>,
    ) -> Result<Digest, ImageError> {
        let root = Box::pin(self.resolve(image)).await?;
        let mut source = self.sources.select(subject)?;
        let blobs = match self.blobs.entry(root.digest.clone()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let mut traversal = Traversal::new(root.clone());
                while let Some(digest) = traversal.next_digest() {
                    let child = ImageName { digest: Some(digest), ..image.clone() };
                    traversal.add(Box::pin(source.manifest(&child, &self.layout)).await?)?;
                }
                let manifests = traversal.finish();
                manifests.iter().try_for_each(|manifest| self.layout.write_manifest(manifest))?;
                let foreign = manifests.iter().flat_map(|manifest| &manifest.foreign_layers);
                self.foreign_layers.extend(foreign.map(|layer| layer.digest.clone()));
                entry.insert(manifests.into_iter().flat_map(|manifest| manifest.blobs).collect())
            }
        };
        for blob in blobs.iter().filter(|blob| !confirmed.contains(&blob.digest.to_string())) {
            // An interrupted export has left its complete layers in the directory.
            if !self.packed.contains(&blob.digest) && !self.layout.verify(blob).unwrap_or(false) {
                source.copy(blob, &self.layout).await?;
            }
            self.packed.insert(blob.digest.clone());
        }
        Ok(root.digest)
    }

    /// Writes the index of the layout.
    ///
    /// # Errors
    /// Fails if the index cannot be written.
    pub fn finish(mut self) -> Result<PackSummary, ImageError> {
        // An image whose manifests could not be pulled is in no site's export.
        self.roots.retain(|_, root| self.blobs.contains_key(&root.digest));
        self.layout.write_index(&self.roots)?;
        let sizes: BTreeMap<&Digest, u64> =
            self.blobs.values().flatten().map(|blob| (&blob.digest, blob.size)).collect();
        Ok(PackSummary {
            images: self.roots.len(),
            layers: self.packed.len(),
            bytes: self.packed.iter().filter_map(|digest| sizes.get(digest)).sum(),
            foreign_layers: self.foreign_layers.len(),
            omitted_layers: sizes.len().saturating_sub(self.packed.len()),
        })
    }
}

/// Checks that an image without an index is built for one of `platforms`. Its configuration names its platform.
async fn check_platform(
    source: &mut ImageSource<'_>,
    image: &Manifest,
    platforms: &[Platform],
) -> Result<(), ImageError> {
    let Some(config) = image.blobs.first().filter(|_| !platforms.is_empty()) else { return Ok(()) };
    // The configuration of another artifact, such as the content of an image volume, names no platform.
    match serde_json::from_slice::<Platform>(&source.small_blob(&config.digest).await?) {
        Ok(offered) if offered.is_known() && !platforms.iter().any(|wanted| wanted.selects(&offered)) => {
            Err(ImageError::NoPlatform { available: offered.to_string() })
        }
        _ => Ok(()),
    }
}

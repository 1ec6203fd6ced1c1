//! Pushes the images of an export to a site's registry.
//!
//! Planning only reads, and finds a verified source for every blob. Pushing moves the tags that workloads use only
//! after all images are complete in the registry, so a damaged export or a full disk changes no workload's image.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use crate::{
    ImageError, Inventory, LAYOUT_DIRECTORY, Pins, RegistryOptions, SiteRegistry,
    attachments::workload_tag,
    digest::Digest,
    layout::Layout,
    manifest::{Descriptor, Manifest, Traversal},
    name::ImageName,
    registry::Registry,
};

/// A verified plan for pushing images. It blocks its thread while it uses the disk.
#[derive(Debug)]
pub struct Delivery {
    layout: Layout,
    registry: Registry,
    inventory: Inventory,
    images: Vec<PlannedImage>,
    /// A repository that contains each blob once the images that were planned so far are pushed.
    repositories: BTreeMap<Digest, String>,
}

/// The size of a delivery. The configuration of an image is counted as a layer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeliverySummary {
    pub images: usize,
    /// The number of layers that the registry lacks.
    pub layers: usize,
    pub bytes: u64,
}

#[derive(Debug)]
struct PlannedImage {
    name: ImageName,
    repository: String,
    root: Manifest,
    manifests: Vec<Manifest>,
    /// The blobs that the repository lacks.
    transfers: Vec<(Descriptor, BlobSource)>,
    /// Whether the tag stays where it is.
    keeps_tag: bool,
}

#[derive(Debug)]
enum BlobSource {
    Layout,
    Repository(String),
}

impl Delivery {
    /// Verifies the images of the export in `directory`, and determines which blobs the registry lacks.
    ///
    /// # Errors
    /// Fails if a needed file is damaged or missing, or if the registry cannot be read.
    pub async fn plan(
        pins: &Pins,
        directory: &Path,
        mut inventory: Inventory,
        site: &SiteRegistry,
        options: RegistryOptions,
    ) -> Result<Self, ImageError> {
        inventory.note_registry(site, &options);
        let mut delivery = Self {
            layout: Layout::carried(directory, LAYOUT_DIRECTORY),
            registry: site.connect(options)?,
            inventory,
            images: Vec::new(),
            repositories: BTreeMap::new(),
        };
        for (name, digest) in pins {
            let planned = Box::pin(delivery.plan_image(name.parse()?, digest.parse()?, site)).await;
            delivery.images.push(planned.map_err(|error| error.in_image(name))?);
        }
        Ok(delivery)
    }

    /// Makes the push leave every tag that the registry already has, as the push of an older export must.
    ///
    /// # Errors
    /// Fails if the registry cannot be read.
    pub async fn keep_tags(&mut self) -> Result<(), ImageError> {
        for image in &mut self.images {
            let Some(tag) = &image.name.tag else { continue };
            image.keeps_tag = Box::pin(self.registry.find_manifest(&image.repository, tag)).await?.is_some();
        }
        Ok(())
    }

    /// Returns the names whose tags the push points at other images.
    ///
    /// # Errors
    /// Fails if the registry cannot be read.
    pub async fn moved_tags(&mut self) -> Result<Vec<String>, ImageError> {
        let mut moved = Vec::new();
        for image in self.images.iter().filter(|image| !image.keeps_tag) {
            let Some(tag) = workload_tag(&image.name) else { continue };
            let current = match Box::pin(self.registry.find_manifest(&image.repository, tag)).await? {
                Some(Some(digest)) => digest,
                Some(None) => Box::pin(self.registry.manifest(&image.repository, tag)).await?.digest,
                None => continue,
            };
            moved.extend((current != image.root.digest).then(|| image.name.to_string()));
        }
        Ok(moved)
    }

    async fn plan_image(
        &mut self,
        name: ImageName,
        digest: Digest,
        site: &SiteRegistry,
    ) -> Result<PlannedImage, ImageError> {
        let root = self.layout.read_manifest(&digest)?;
        let mut traversal = Traversal::new(root.clone());
        while let Some(child) = traversal.next_digest() {
            traversal.add(self.layout.read_manifest(&child)?)?;
        }
        let (manifests, repository) = (traversal.finish(), site.repository(&name));
        let blobs: Vec<Descriptor> = manifests.iter().flat_map(|manifest| manifest.blobs.clone()).collect();
        let (mut transfers, mut seen) = (Vec::new(), BTreeSet::new());
        for blob in blobs {
            let digest = blob.digest.clone();
            if !seen.insert(digest.clone()) || self.repositories.get(&digest) == Some(&repository) {
                continue;
            }
            if !self.registry.has_blob(&repository, &digest).await? {
                let source = self.find_source(&blob).await?;
                transfers.push((blob, source));
            }
            self.repositories.insert(digest, repository.clone());
        }
        Ok(PlannedImage { name, repository, root, manifests, transfers, keeps_tag: false })
    }

    async fn find_source(&mut self, blob: &Descriptor) -> Result<BlobSource, ImageError> {
        if let Some(repository) = self.repositories.get(&blob.digest) {
            return Ok(BlobSource::Repository(repository.clone()));
        }
        if self.layout.verify(blob)? {
            return Ok(BlobSource::Layout);
        }
        if let Some(repository) = self.inventory.repository(&blob.digest)
            && self.registry.has_blob(repository, &blob.digest).await?
        {
            return Ok(BlobSource::Repository(repository.to_owned()));
        }
        Err(ImageError::Missing { digest: blob.digest.to_string() })
    }

    /// Returns the amount of data that [`Self::push`] uploads.
    #[must_use]
    pub fn summary(&self) -> DeliverySummary {
        let transfers = self.images.iter().flat_map(|image| &image.transfers);
        let uploads = transfers.filter(|(_, source)| matches!(source, BlobSource::Layout));
        let sizes: Vec<u64> = uploads.map(|(blob, _)| blob.size).collect();
        DeliverySummary { images: self.images.len(), layers: sizes.len(), bytes: sizes.iter().sum() }
    }

    /// Pushes the images, and returns the inventory with their layers. It can be repeated after a failure.
    ///
    /// # Errors
    /// Fails if the registry refuses a request.
    pub async fn push(self) -> Result<Inventory, ImageError> {
        let Self { layout, mut registry, mut inventory, images, repositories } = self;
        for image in &images {
            let pushed = Box::pin(push_content(&mut registry, &layout, image)).await;
            pushed.map_err(|error| error.in_image(&image.name.to_string()))?;
        }
        for image in &images {
            // A runtime ignores the tag of a name that has a digest, and another name may pin that tag differently.
            if let (Some(tag), None, false) = (&image.name.tag, &image.name.digest, image.keeps_tag) {
                let tagged = Box::pin(registry.put_manifest(&image.repository, tag, &image.root)).await;
                tagged.map_err(|error| error.in_image(&image.name.to_string()))?;
            }
        }
        inventory.record(repositories);
        Ok(inventory)
    }
}

async fn push_content(registry: &mut Registry, layout: &Layout, image: &PlannedImage) -> Result<(), ImageError> {
    for (blob, source) in &image.transfers {
        match source {
            BlobSource::Layout => registry.upload(&image.repository, blob, layout).await?,
            BlobSource::Repository(source) => registry.mount(&image.repository, blob, source, layout).await?,
        }
    }
    for manifest in &image.manifests {
        let digest = manifest.digest.to_string();
        match registry.put_manifest(&image.repository, &digest, manifest).await {
            Err(error @ ImageError::Status { .. }) if !manifest.foreign_layers.is_empty() => {
                let reason = format!(
                    "it has foreign layers, which the site's registry must permit (validation.manifests.urls.allow in \
                     docker-registry); otherwise export and import with --skip-image: {error}"
                );
                return Err(ImageError::Manifest { digest, reason });
            }
            result => result?,
        }
    }
    // Registries can delete untagged manifests, which workloads and rollbacks may still need.
    registry.put_manifest(&image.repository, &format!("windlass-{}", image.root.digest.hex()), &image.root).await
}

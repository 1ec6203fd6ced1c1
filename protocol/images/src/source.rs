//! Selects where an export reads an image: in an archive, else in the mirror of its registry, else in that registry.
//!
//! Invariant: the source never changes the name under which a site gets the image.

use std::collections::{BTreeMap, btree_map::Entry};

use bytes::Bytes;
use windlass_outgoing::Client;

use crate::{
    ImageError, RegistryOptions, SiteRegistry,
    archive::ImageArchive,
    digest::Digest,
    layout::Layout,
    manifest::{Descriptor, Manifest},
    name::ImageName,
    registry::Registry,
};

/// The sources of one export.
#[derive(Debug)]
pub(crate) struct ImageSources {
    client: Client,
    options: RegistryOptions,
    pub(crate) archives: Vec<ImageArchive>,
    /// The mirrors, by original registry.
    pub(crate) mirrors: BTreeMap<String, SiteRegistry>,
    /// The clients, by original registry.
    registries: BTreeMap<String, Registry>,
}

/// The source of one image and its referrers.
pub(crate) enum ImageSource<'a> {
    Archive(&'a ImageArchive),
    /// A registry, and the image's repository in it.
    Registry(&'a mut Registry, String),
}

impl ImageSources {
    pub(crate) fn new(options: RegistryOptions) -> Result<Self, ImageError> {
        let (archives, mirrors, registries) = Default::default();
        Ok(Self { client: options.client()?, options, archives, mirrors, registries })
    }

    pub(crate) fn select(&mut self, image: &ImageName) -> Result<ImageSource<'_>, ImageError> {
        if let Some(archive) = self.archives.iter().find(|archive| archive.find(image).is_some()) {
            return Ok(ImageSource::Archive(archive));
        }
        let mirror = self.mirrors.get(&image.registry);
        let registry = match self.registries.entry(image.registry.clone()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(match mirror {
                Some(mirror) => mirror.connect(self.options.clone())?,
                None => Registry::new(self.client.clone(), &image.registry, &self.options)?,
            }),
        };
        Ok(ImageSource::Registry(registry, format!("{}{}", mirror.map_or("", |it| &it.prefix), image.repository)))
    }
}

impl ImageSource<'_> {
    /// Returns a manifest. One from a registry is stored in the layout, so that a repeated export pulls it no more.
    pub(crate) async fn manifest(&mut self, image: &ImageName, layout: &Layout) -> Result<Manifest, ImageError> {
        let (registry, repository) = match self {
            Self::Archive(archive) => {
                let digest = archive.find(image).ok_or_else(|| archive.error(format!("it lacks {image}")))?;
                return Manifest::parse(archive.small_blob(&digest)?);
            }
            Self::Registry(registry, repository) => (registry, repository),
        };
        let digest = match &image.digest {
            Some(digest) => Some(digest.clone()),
            // The pull repeats any error, with the registry's message.
            None => registry.find_manifest(repository, &image.reference()).await.ok().flatten().flatten(),
        };
        if let Some(stored) = digest.and_then(|digest| layout.read_manifest(&digest).ok()) {
            return Ok(stored);
        }
        let manifest = registry.manifest(repository, &image.reference()).await?;
        layout.write_manifest(&manifest).map(|()| manifest)
    }

    pub(crate) async fn has(&mut self, image: &ImageName) -> Result<bool, ImageError> {
        Ok(match self {
            Self::Archive(archive) => archive.find(image).is_some(),
            Self::Registry(registry, name) => registry.find_manifest(name, &image.reference()).await?.is_some(),
        })
    }

    pub(crate) async fn referrers(&mut self, subject: &Digest) -> Result<Option<Manifest>, ImageError> {
        match self {
            Self::Archive(_) => Ok(None),
            Self::Registry(registry, repository) => registry.referrers(repository, subject).await,
        }
    }

    pub(crate) async fn small_blob(&mut self, digest: &Digest) -> Result<Bytes, ImageError> {
        match self {
            Self::Archive(archive) => archive.small_blob(digest),
            Self::Registry(registry, repository) => registry.small_blob(repository, digest).await,
        }
    }

    pub(crate) async fn copy(&mut self, blob: &Descriptor, layout: &Layout) -> Result<(), ImageError> {
        match self {
            Self::Archive(archive) => archive.copy(blob, layout),
            Self::Registry(registry, repository) => registry.download(repository, blob, layout).await,
        }
    }
}

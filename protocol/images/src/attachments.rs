//! Finds the signatures, attestations and other referrers of an image.

use std::collections::BTreeSet;

use crate::{
    ImageError,
    digest::Digest,
    layout::Layout,
    manifest::{MANIFESTS_MAX, Manifest},
    name::ImageName,
    registry::Registry,
};

/// The endings of the tags in which Cosign stores signatures, attestations and SBOMs. The tag without an ending lists the
/// referrers in a registry that lacks the referrers API.
const ATTACHMENT_SUFFIXES: [&str; 4] = ["", ".sig", ".att", ".sbom"];

/// Returns the tag by which a runtime pulls an image, or `None` for a name with a digest and for the tag of a referrer.
pub(crate) fn workload_tag(name: &ImageName) -> Option<&str> {
    name.tag.as_deref().filter(|tag| name.digest.is_none() && !tag.starts_with("sha256-"))
}

/// A search for the referrers of one image.
pub(crate) struct AttachmentSearch<'a> {
    pub(crate) registry: &'a mut Registry,
    pub(crate) layout: &'a Layout,
    pub(crate) image: &'a ImageName,
}

impl AttachmentSearch<'_> {
    /// Adds the referrers of these manifests to `found`, and then those of the referrers, such as an SBOM's signature.
    pub(crate) async fn find_all(
        &mut self,
        mut subjects: Vec<Digest>,
        found: &mut Vec<(ImageName, Manifest)>,
    ) -> Result<(), ImageError> {
        let mut seen = BTreeSet::new();
        subjects.reverse();
        while let Some(subject) = subjects.pop() {
            if !seen.insert(subject.clone()) {
                continue;
            }
            if seen.len() > MANIFESTS_MAX {
                let reason = format!("its image and referrers have more than {MANIFESTS_MAX} manifests");
                return Err(ImageError::Manifest { digest: subject.to_string(), reason });
            }
            for (name, manifest) in Box::pin(self.find(&subject)).await? {
                subjects.extend(manifest.children.iter().map(|child| child.digest.clone()));
                subjects.extend(manifest.children.is_empty().then(|| manifest.digest.clone()));
                found.push((name, manifest));
            }
        }
        Ok(())
    }

    /// Returns the direct referrers of a manifest, each with the tag that it gets at the site.
    pub(crate) async fn find(&mut self, subject: &Digest) -> Result<Vec<(ImageName, Manifest)>, ImageError> {
        let image = self.image;
        let (mut listed, mut found) = (self.registry.referrers(&image.repository, subject).await?, Vec::new());
        for suffix in ATTACHMENT_SUFFIXES {
            let tag = format!("sha256-{}{suffix}", subject.hex());
            let manifest = match listed.take() {
                Some(index) => index,
                None => match self.registry.find_manifest(&image.repository, &tag).await? {
                    Some(_) => Box::pin(load_manifest(self.registry, self.layout, &image.repository, &tag)).await?,
                    None => continue,
                },
            };
            found.push((ImageName { tag: Some(tag), digest: None, ..image.clone() }, manifest));
        }
        Ok(found)
    }
}

/// Returns a manifest from the layout, or else pulls it and stores it there, so that a repeated export pulls it no more.
pub(crate) async fn load_manifest(
    registry: &mut Registry,
    layout: &Layout,
    repository: &str,
    reference: &str,
) -> Result<Manifest, ImageError> {
    let digest = match reference.parse::<Digest>() {
        Ok(digest) => Some(digest),
        // The pull repeats any error, with the registry's message.
        Err(_) => registry.find_manifest(repository, reference).await.ok().flatten().flatten(),
    };
    if let Some(stored) = digest.and_then(|digest| layout.read_manifest(&digest).ok()) {
        return Ok(stored);
    }
    let manifest = registry.manifest(repository, reference).await?;
    layout.write_manifest(&manifest).map(|()| manifest)
}

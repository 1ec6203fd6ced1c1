//! Finds the signatures, attestations and other referrers of an image.

use std::collections::BTreeSet;

use crate::{
    ImageError,
    digest::Digest,
    layout::Layout,
    manifest::{MANIFESTS_MAX, Manifest},
    name::ImageName,
    source::ImageSource,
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
    pub(crate) source: ImageSource<'a>,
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
        let (mut listed, mut found) = (self.source.referrers(subject).await?, Vec::new());
        for suffix in ATTACHMENT_SUFFIXES {
            let tag = Some(format!("sha256-{}{suffix}", subject.hex()));
            let name = ImageName { tag, digest: None, ..image.clone() };
            let manifest = match listed.take() {
                Some(index) => index,
                None if self.source.has(&name).await? => Box::pin(self.source.manifest(&name, self.layout)).await?,
                None => continue,
            };
            found.push((name, manifest));
        }
        Ok(found)
    }
}

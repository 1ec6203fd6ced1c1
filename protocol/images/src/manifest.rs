//! Image manifests and indexes, in the formats of OCI and Docker.

use std::{collections::BTreeSet, fmt, str::FromStr};

use bytes::Bytes;
use serde::Deserialize;
use serde_json::Value;
pub(crate) use windlass_outgoing::registry::MEDIA_TYPES;

use crate::{ImageError, digest::Digest};

/// The size limit of a manifest, which is also the limit of common registries.
pub(crate) const MANIFEST_BYTES_MAX: usize = 4 << 20;
/// The maximum number of manifests in one image, including those of nested indexes.
pub(crate) const MANIFESTS_MAX: usize = 256;

pub(crate) const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

/// An operating system and CPU architecture, such as `linux/arm/v7`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Platform {
    os: String,
    architecture: String,
    variant: Option<String>,
}

impl Platform {
    pub(crate) fn is_known(&self) -> bool {
        !["", "unknown"].contains(&self.architecture.as_str())
    }

    pub(crate) fn selects(&self, offered: &Self) -> bool {
        let is_variant = self.variant.is_none() || offered.variant.is_none() || self.variant == offered.variant;
        self.os == offered.os && self.canonical_architecture() == offered.canonical_architecture() && is_variant
    }

    /// Returns Go's name for an architecture that has the name which `uname -m` prints.
    fn canonical_architecture(&self) -> &str {
        match self.architecture.as_str() {
            "x86_64" | "x86-64" => "amd64",
            "aarch64" => "arm64",
            "i386" => "386",
            other => other,
        }
    }
}

impl FromStr for Platform {
    type Err = ImageError;

    fn from_str(text: &str) -> Result<Self, ImageError> {
        let parts: Vec<&str> = text.split('/').collect();
        match parts.as_slice() {
            [os, architecture, variant @ ..] if variant.len() <= 1 && !parts.contains(&"") => Ok(Self {
                os: (*os).to_owned(),
                architecture: (*architecture).to_owned(),
                variant: variant.first().map(|variant| (*variant).to_owned()),
            }),
            _ => Err(ImageError::Invalid {
                subject: "platform",
                value: text.to_owned(),
                expected: "OS/ARCHITECTURE[/VARIANT], such as linux/amd64",
            }),
        }
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        self.variant.as_ref().map_or(Ok(()), |variant| write!(f, "/{variant}"))
    }
}

/// A reference from a manifest to a blob or another manifest.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Descriptor {
    pub(crate) digest: Digest,
    pub(crate) size: u64,
    platform: Option<Platform>,
    /// The addresses of a foreign layer, which registries do not store.
    #[serde(default)]
    urls: Option<Vec<String>>,
    #[serde(default)]
    pub(crate) annotations: Value,
}

impl Descriptor {
    /// Returns whether this entry of an index has the attestations that `docker buildx` made for another entry.
    fn attests(&self, image: &Self) -> bool {
        let subject = self.annotations.get("vnd.docker.reference.digest").and_then(Value::as_str);
        subject.is_some_and(|subject| subject == image.digest.to_string())
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Document {
    media_type: Option<String>,
    manifests: Option<Vec<Descriptor>>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
}

/// A manifest or an index, with its exact bytes.
#[derive(Clone, Debug)]
pub(crate) struct Manifest {
    pub(crate) digest: Digest,
    pub(crate) bytes: Bytes,
    pub(crate) media_type: &'static str,
    /// The manifests of an index.
    pub(crate) children: Vec<Descriptor>,
    /// The configuration and the layers of an image.
    pub(crate) blobs: Vec<Descriptor>,
    /// The layers that are downloaded from their own URLs, and are not in `blobs`.
    pub(crate) foreign_layers: Vec<Descriptor>,
}

impl Manifest {
    pub(crate) fn parse(bytes: Bytes) -> Result<Self, ImageError> {
        let digest = Digest::of(&bytes);
        let unsupported = |reason: String| ImageError::Manifest { digest: digest.to_string(), reason };
        let document: Document = serde_json::from_slice(&bytes).map_err(|error| unsupported(error.to_string()))?;
        let implied = match (&document.manifests, &document.config) {
            (Some(_), None) => OCI_INDEX,
            (None, Some(_)) => OCI_MANIFEST,
            _ => return Err(unsupported("it is neither an image nor an index of schema version 2".to_owned())),
        };
        let stated = document.media_type.as_deref().unwrap_or(implied);
        let media_type = MEDIA_TYPES.into_iter().find(|known| *known == stated);
        let media_type = media_type.ok_or_else(|| unsupported(format!("its media type is {stated:?}")))?;
        let is_foreign = |layer: &Descriptor| layer.urls.as_ref().is_some_and(|urls| !urls.is_empty());
        let (foreign_layers, layers): (Vec<_>, Vec<_>) = document.layers.into_iter().flatten().partition(is_foreign);
        let blobs = document.config.into_iter().chain(layers).collect();
        Ok(Self { digest, bytes, media_type, children: document.manifests.unwrap_or_default(), blobs, foreign_layers })
    }

    /// Returns an index of only the selected platforms and their attestations, or this manifest if no platform has to be removed.
    ///
    /// Registries refuse an index whose manifests they lack, so the original index cannot be kept.
    pub(crate) fn select(self, platforms: &[Platform]) -> Result<Self, ImageError> {
        let is_wanted = |child: &Descriptor| {
            child.platform.as_ref().is_none_or(|offered| platforms.iter().any(|wanted| wanted.selects(offered)))
        };
        let wanted: Vec<&Descriptor> = self.children.iter().filter(|child| is_wanted(child)).collect();
        let is_selected = |child: &Descriptor| is_wanted(child) || wanted.iter().any(|image| child.attests(image));
        if platforms.is_empty() || self.children.iter().all(is_selected) {
            return Ok(self);
        }
        if !self.children.iter().any(is_selected) {
            let offered: BTreeSet<String> =
                self.children.iter().filter_map(|child| child.platform.as_ref()).map(Platform::to_string).collect();
            return Err(ImageError::NoPlatform { available: Vec::from_iter(offered).join(", ") });
        }
        let mut index: Value = serde_json::from_slice(&self.bytes)
            .map_err(|error| ImageError::Manifest { digest: self.digest.to_string(), reason: error.to_string() })?;
        if let Some(entries) = index.get_mut("manifests").and_then(Value::as_array_mut) {
            let mut children = self.children.iter();
            entries.retain(|_| children.next().is_some_and(is_selected));
        }
        Self::parse(index.to_string().into())
    }
}

/// A traversal of an image's manifests, which the caller loads one at a time.
pub(crate) struct Traversal {
    pending: Vec<Digest>,
    loaded: Vec<Manifest>,
}

impl Traversal {
    pub(crate) fn new(root: Manifest) -> Self {
        Self { pending: root.children.iter().map(|child| child.digest.clone()).collect(), loaded: vec![root] }
    }

    /// Returns the digest of the next manifest to load.
    pub(crate) fn next_digest(&mut self) -> Option<Digest> {
        self.pending.pop()
    }

    pub(crate) fn add(&mut self, manifest: Manifest) -> Result<(), ImageError> {
        self.pending.extend(manifest.children.iter().map(|child| child.digest.clone()));
        if self.loaded.len() + self.pending.len() >= MANIFESTS_MAX {
            let reason = format!("its image has more than {MANIFESTS_MAX} manifests");
            return Err(ImageError::Manifest { digest: manifest.digest.to_string(), reason });
        }
        self.loaded.push(manifest);
        Ok(())
    }

    /// Returns the manifests with each index after its children, which is the order that registries require.
    pub(crate) fn finish(mut self) -> Vec<Manifest> {
        self.loaded.reverse();
        self.loaded
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn index(platforms: &[&str]) -> Manifest {
        let entries = platforms.iter().map(|text| {
            let Platform { os, architecture, variant } = text.parse().unwrap();
            let platform = json!({"os": os, "architecture": architecture, "variant": variant});
            json!({"digest": Digest::of(text.as_bytes()), "size": 1, "platform": platform})
        });
        let text = format!("{:#}", json!({"schemaVersion": 2, "manifests": Vec::from_iter(entries)}));
        Manifest::parse(text.into()).unwrap()
    }

    #[test]
    fn an_index_changes_only_if_a_platform_is_removed() {
        let whole = index(&["linux/amd64", "linux/arm/v6", "linux/arm/v7"]);
        let select = |wanted: &[&str]| {
            whole.clone().select(&wanted.iter().map(|text| text.parse().unwrap()).collect::<Vec<Platform>>())
        };
        assert_eq!(select(&[]).unwrap().digest, whole.digest);
        assert_eq!(select(&["linux/amd64", "linux/arm"]).unwrap().digest, whole.digest);
        let kept: Vec<_> = select(&["linux/arm/v7"]).unwrap().children.into_iter().map(|child| child.digest).collect();
        assert_eq!(kept, [Digest::of(b"linux/arm/v7")]);
        assert!(matches!(select(&["linux/s390x"]), Err(ImageError::NoPlatform { .. })));
    }

    #[test]
    fn a_layer_with_urls_is_not_requested_from_the_registry() {
        let blob = |name: &str, urls: &[&str]| json!({"digest": Digest::of(name.as_bytes()), "size": 1, "urls": urls});
        let image = json!({"config": blob("config", &[]), "layers": [blob("base", &["https://a"]), blob("app", &[])]});
        let manifest = Manifest::parse(image.to_string().into()).unwrap();
        assert!(manifest.blobs.iter().map(|blob| &blob.digest).eq(&[Digest::of(b"config"), Digest::of(b"app")]));
        assert_eq!(manifest.foreign_layers.len(), 1);
    }

    #[test]
    fn refuses_schema_1_and_digests_that_are_paths() {
        for document in [json!({"fsLayers": []}), json!({"config": {"digest": "sha256:../../a", "size": 1}})] {
            assert!(matches!(Manifest::parse(document.to_string().into()), Err(ImageError::Manifest { .. })));
        }
    }

    #[test]
    fn an_endless_chain_of_indexes_is_refused() {
        let mut traversal = Traversal::new(index(&["linux/amd64"]));
        let added = (0..MANIFESTS_MAX).try_for_each(|_| {
            traversal.next_digest().unwrap();
            traversal.add(index(&["linux/amd64"]))
        });
        assert!(added.is_err());
    }

    proptest! {
        #[test]
        fn a_mutated_index_is_refused_or_has_another_digest(at: prop::sample::Index, change in 1..=255_u8) {
            let original = index(&["linux/amd64", "linux/arm64"]);
            let mut bytes = original.bytes.to_vec();
            *at.get_mut(&mut bytes) ^= change;
            if let Ok(manifest) = Manifest::parse(bytes.into()).and_then(|m| m.select(&["linux/arm64".parse()?])) {
                prop_assert_ne!(manifest.digest, original.digest);
            }
        }
    }
}

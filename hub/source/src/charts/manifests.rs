//! OCI manifests and indexes, and a cache of their layers. The cache is keyed by a digest that the hub computed itself,
//! so an entry never becomes outdated.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

use serde::Deserialize;
use serde_json::Value;
use windlass_formats::json;
use windlass_outgoing::Url;

use super::{CACHED_VERSIONS_MAX, archive::ArchiveDigest};
use crate::credentials::repository::Fingerprint;

/// The maximum size of the layer descriptions of one cached manifest. A chart needs about 250 bytes.
const CACHED_BYTES_MAX: usize = 4096;

/// An OCI manifest, or an index of manifests.
#[derive(Deserialize)]
pub(super) struct Manifest {
    #[serde(default)]
    pub(super) layers: Vec<Layer>,
    #[serde(default)]
    manifests: Vec<Value>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Layer {
    pub(super) media_type: String,
    pub(super) digest: String,
}

impl Manifest {
    pub(super) const fn is_index(&self) -> bool {
        !self.manifests.is_empty()
    }

    /// Returns the digests of the manifests in an index that may contain a chart or files. Attestations never do, and
    /// images for a platform only if there is nothing else.
    pub(super) fn candidates(&self) -> Vec<String> {
        let is_attestation = |entry: &Value| json::at(entry, &["annotations", "vnd.docker.reference.type"]).is_some();
        let is_image = |entry: &Value| !json::text(entry, &["platform", "architecture"]).is_empty();
        let mut entries: Vec<&Value> = self.manifests.iter().filter(|entry| !is_attestation(entry)).collect();
        if entries.iter().any(|entry| !is_image(entry)) {
            entries.retain(|entry| !is_image(entry));
        }
        entries.iter().map(|entry| json::text(entry, &["digest"]).to_owned()).collect()
    }
}

/// The cache key of a manifest: repository URL, credentials fingerprint and digest. A digest is no secret, so it must
/// not give other credentials access to a manifest.
type ManifestKey = (String, Fingerprint, ArchiveDigest);

/// The layers of downloaded manifests.
#[derive(Debug, Default)]
pub(super) struct ManifestCache(Mutex<BTreeMap<ManifestKey, Vec<Layer>>>);

impl ManifestCache {
    pub(super) fn get(&self, repository: &Url, access: Fingerprint, digest: ArchiveDigest) -> Option<Vec<Layer>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&(repository.to_string(), access, digest)).cloned()
    }

    pub(super) fn insert(&self, repository: &Url, access: Fingerprint, digest: ArchiveDigest, layers: &[Layer]) {
        let bytes = layers.iter().map(|layer| size_of::<Layer>() + layer.media_type.len() + layer.digest.len());
        if bytes.sum::<usize>() > CACHED_BYTES_MAX {
            return;
        }
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() >= CACHED_VERSIONS_MAX {
            all.pop_first();
        }
        all.insert((repository.to_string(), access, digest), layers.to_vec());
    }
}

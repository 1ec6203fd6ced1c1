//! OCI artifacts as sources. A tag, version range or digest selects an OCI manifest, which must have exactly one layer
//! of files.
//!
//! As in Argo CD, the revision is the manifest's digest. A tag can move, and a rollback must restore the earlier
//! content.

use std::sync::Arc;

use tokio::time::Instant;

use super::{
    Archive, ArchiveDigest, CachedVersion, index::ChartVersion, manifests::Layer, source::ChartClient,
    store::ArchiveKey, transfer::SizeLimit, version_key,
};
use crate::{
    Chart, CommitId, SourceError,
    git::{reference::TargetRevision, resolve::ResolvedRevision},
};

/// The size limit of an artifact's layer, which is loaded into memory. Kubernetes manifests compress to about a tenth.
const LAYER: SizeLimit = SizeLimit { name: "the size of an OCI artifact layer in bytes", bytes: 32 << 20 };
/// The maximum length of a tag, from the OCI distribution specification.
const TAG_MAX: usize = 128;
const CHART_TYPE: &str = "application/vnd.cncf.helm.chart.content.v1.tar+gzip";
/// The media types of the file layers that `oras`, `crane` and `flux` push.
const FILE_TYPES: [&str; 4] = [
    "application/vnd.oci.image.layer.v1.tar+gzip",
    "application/vnd.oci.image.layer.v1.tar",
    "application/vnd.docker.image.rootfs.diff.tar.gzip",
    "application/vnd.cncf.flux.content.v1.tar+gzip",
];

impl Chart {
    pub(super) const fn is_artifact(&self) -> bool {
        self.is_oci && self.name.is_empty()
    }

    /// Parses a `targetRevision` for this chart or OCI artifact. For an artifact, `HEAD` or an empty string means
    /// `latest`.
    pub(crate) fn parse_revision(&self, text: &str) -> Result<TargetRevision, SourceError> {
        let text = text.trim();
        match TargetRevision::parse_version(text) {
            version if !self.is_artifact() => version,
            Ok(TargetRevision::Head) => Ok(TargetRevision::Name("latest".to_owned())),
            Ok(version) => Ok(version),
            Err(_) if is_tag(text) || parse_digest(text).is_some() => Ok(TargetRevision::Name(text.to_owned())),
            Err(_) => Err(SourceError::Reference {
                reference: text.chars().take(200).collect(),
                reason: "the revision of an OCI artifact must be a tag, a version range, or a digest (sha256: and 64 \
                     hex digits)"
                    .to_owned(),
            }),
        }
    }
}

impl ChartClient<'_> {
    /// Resolves the revision of an OCI artifact and downloads its layer if it is not cached.
    pub(super) async fn find_artifact(&self, wanted: &TargetRevision) -> Result<ResolvedRevision, SourceError> {
        let _permits = self.backend.permits(self.remote).await;
        let (began, mut registry) = (Instant::now(), self.registry(self.base_url.clone()));
        let versions =
            if matches!(wanted, TargetRevision::Range { .. }) { registry.versions().await? } else { Vec::new() };
        let unknown = || SourceError::UnknownReference {
            repository: self.remote.label.clone(),
            reference: wanted.text().to_owned(),
        };
        let tag = wanted.select_version(versions.iter().map(String::as_str)).unwrap_or_else(|| wanted.text());
        if !is_tag(tag) && parse_digest(tag).is_none() {
            return Err(unknown());
        }
        let (digest, layers) = registry.manifest(tag).await?.ok_or_else(unknown)?;
        let refuse =
            |reason: String| self.transfer.protocol_error(format!("OCI artifact {tag} cannot be used: {reason}"));
        if parse_digest(tag).is_some_and(|asked| asked != digest) {
            return Err(refuse(format!("the registry returned a manifest with a different digest, sha256:{digest}")));
        }
        let (archive, revision) = (files_layer(&layers).map_err(refuse)?, format!("sha256:{digest}"));
        let commit = CommitId::of_archive(&revision, archive);
        if self.backend.open_chart(self.remote, &commit).await.is_none() {
            let layer = registry.download(archive.digest(), LAYER).await?;
            self.cache_layer(archive, layer).await.map_err(refuse)?;
        }
        let release =
            ChartVersion { version: revision.clone(), location: String::new(), digest: Some(archive.digest()) };
        self.backend
            .charts()
            .remember(version_key(self.remote, self.chart, &revision), CachedVersion { release, archive });
        Ok(ResolvedRevision {
            commit,
            name: parse_digest(tag).is_none().then(|| tag.to_owned()),
            listed_at: Some(began),
        })
    }

    async fn cache_layer(&self, archive: Archive, layer: Vec<u8>) -> Result<(), String> {
        let (charts, config) = (Arc::clone(self.backend.charts()), self.backend.config().clone());
        let key = ArchiveKey::new(self.remote, archive);
        let keeping = tokio::task::spawn_blocking(move || {
            if ArchiveDigest::of(&layer) != archive.digest() {
                return Err(format!("the downloaded layer does not match its digest sha256:{}", archive.digest()));
            }
            charts.store.add(key, layer, &config).map(drop)
        });
        keeping.await.map_err(|error| error.to_string())?
    }
}

/// Returns the one layer that contains files. Other layers, such as a chart's provenance, are ignored.
fn files_layer(layers: &[Layer]) -> Result<Archive, String> {
    let holds_files =
        |layer: &&Layer| layer.media_type == CHART_TYPE || FILE_TYPES.contains(&layer.media_type.as_str());
    match layers.iter().filter(holds_files).collect::<Vec<_>>().as_slice() {
        [layer] => {
            let digest =
                parse_digest(&layer.digest).ok_or("the digest of the artifact's layer is not a SHA-256 digest")?;
            Ok(if layer.media_type == CHART_TYPE { Archive::Chart(digest) } else { Archive::Files(digest) })
        }
        found => Err(format!(
            "the artifact has {} layers that contain files, but exactly one is required; push a directory with the \
             media type {}",
            found.len(),
            FILE_TYPES[0]
        )),
    }
}

fn parse_digest(text: &str) -> Option<ArchiveDigest> {
    ArchiveDigest::parse(text).filter(|_| text.starts_with("sha256:"))
}

/// Returns whether `text` is a valid tag, and so is safe as a URL path segment. `+` is allowed because it is sent as
/// `_`.
fn is_tag(text: &str) -> bool {
    let is_word = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    text.len() <= TAG_MAX
        && text.starts_with(is_word)
        && text.chars().all(|letter| is_word(letter) || ".-+".contains(letter))
}

//! Reads charts and artifacts from an OCI registry. A repository's tags are the chart's versions, and one layer of a
//! tag's manifest is the archive.

use std::future::ready;

use serde::Deserialize;
use serde_json::Value;
use windlass_outgoing::{
    Failure, FailureKind, Method, Request, Url,
    registry::{self, Login, MANIFEST_BYTES_MAX},
};

use super::{
    archive::ArchiveDigest,
    manifests::{Layer, Manifest, ManifestCache},
    transfer::{SizeLimit, Transfer},
};
use crate::{Credentials, SourceError};

/// The maximum number of pages that are read from a registry's tag list.
const PAGES_MAX: usize = 1_000;
const MANIFEST: SizeLimit = SizeLimit { name: "the size of an OCI manifest in bytes", bytes: MANIFEST_BYTES_MAX };
/// The maximum number of manifests that are read for one OCI index.
const INDEXED_MAX: usize = 16;
/// The maximum number of pages that are read from the referrers of a manifest.
const REFERRER_PAGES_MAX: usize = 4;
const CHART_TYPES: [&str; 2] = ["application/vnd.cncf.helm.chart.content.v1.tar+gzip", "application/tar+gzip"];

/// A client for one repository in an OCI registry. It is used for a single operation.
pub(super) struct Registry<'a> {
    transfer: &'a Transfer<'a>,
    manifests: &'a ManifestCache,
    credentials: Option<&'a Credentials>,
    /// The repository's URL, such as `https://registry.example.com/charts/redis`.
    base_url: Url,
    /// The repository's name in the registry.
    name: String,
    api: registry::Registry,
}

#[derive(Deserialize)]
struct Tags {
    tags: Option<Vec<String>>,
}

#[derive(Default, Deserialize)]
struct Referrers {
    manifests: Vec<Value>,
}

impl<'a> Registry<'a> {
    pub(super) fn new(
        transfer: &'a Transfer<'a>,
        manifests: &'a ManifestCache,
        credentials: Option<&'a Credentials>,
        place: Url,
    ) -> Self {
        let login = credentials.cloned().map(|credentials| match credentials {
            Credentials::Basic { username, password } => Login::Password { username, password },
            Credentials::Token(password) => Login::Password { username: "x-access-token".to_owned(), password },
        });
        let find_login: registry::FindLogin = Box::new(move || Box::pin(ready(Ok(login.clone()))));
        let api = registry::Registry::new(transfer.client.clone(), &place, find_login, transfer.time());
        Self { transfer, manifests, credentials, name: place.path().trim_matches('/').to_owned(), base_url: place, api }
    }

    /// Checks that the registry is reachable and accepts the credentials.
    pub(super) async fn check(&mut self) -> Result<(), SourceError> {
        self.api.check().await.map_err(|failure| self.error(&failure))
    }

    /// Checks that the repository exists and that its tags can be listed.
    pub(super) async fn check_tags(&mut self) -> Result<(), SourceError> {
        let request = self.api.request(Method::GET, &self.name, "tags/list");
        self.api.fetch(&self.name, request).await.map(drop).map_err(|failure| self.error(&failure))
    }

    /// Returns all tags as versions. Tags cannot contain `+`, so each `_` is converted back to `+`.
    pub(super) async fn versions(&mut self) -> Result<Vec<String>, SourceError> {
        let config = self.transfer.config;
        let mut left = config.max_listing_bytes;
        let mut next = Some(self.api.request(Method::GET, &self.name, "tags/list"));
        let mut versions = Vec::new();
        for _ in 0..PAGES_MAX {
            let Some(request) = next.take() else { return Ok(versions) };
            let response = self.api.fetch(&self.name, request).await.map_err(|failure| self.error(&failure))?;
            next = response.next_page().map_err(|failure| self.error(&failure))?.map(Request::get);
            let content = self.transfer.read(response, SizeLimit { name: "max_listing_bytes", bytes: left }).await?;
            left = left.saturating_sub(content.len() as u64);
            let page: Tags = self.read(&content)?;
            versions.extend(page.tags.into_iter().flatten().map(|tag| tag.replace('_', "+")));
        }
        Err(self.transfer.protocol_error(format!("the chart has more than {PAGES_MAX} pages of tags")))
    }

    /// Returns the digest of a chart version's archive, or `None` if the tag does not exist.
    pub(super) async fn archive(&mut self, version: &str) -> Result<Option<ArchiveDigest>, SourceError> {
        let Some((_, layers)) = self.manifest(version).await? else { return Ok(None) };
        let chart = layers.iter().find(|layer| CHART_TYPES.contains(&layer.media_type.as_str()));
        let digest = chart.and_then(|layer| ArchiveDigest::parse(&layer.digest));
        digest
            .map(Some)
            .ok_or_else(|| self.transfer.protocol_error(format!("{} {version} is not a Helm chart", self.name)))
    }

    /// Returns the locally computed digest and the layers of the OCI manifest for a tag or digest, or `None` if it does
    /// not exist. For an index, these are the index's digest and the layers of the manifest that it points to.
    ///
    /// Docker Hub counts each GET of a manifest as a pull, but no HEAD. A known manifest is therefore not downloaded.
    pub(super) async fn manifest(&mut self, name: &str) -> Result<Option<(ArchiveDigest, Vec<Layer>)>, SourceError> {
        let request = self.api.manifest_request(Method::HEAD, &self.name, &name.replace('+', "_"));
        let current = match self.api.fetch(&self.name, request).await {
            Ok(response) => response.header("docker-content-digest").and_then(ArchiveDigest::parse),
            // Some registries do not support HEAD.
            Err(failure) if failure.kind == FailureKind::Invalid => None,
            // A response to HEAD has no body, so only GET shows the reason for a refusal.
            Err(failure) if failure.kind == FailureKind::Refused && failure.detail.is_empty() => None,
            Err(failure) => return Err(self.error(&failure)),
        };
        let access = self.transfer.fingerprint;
        if let Some(known) =
            current.and_then(|digest| Some((digest, self.manifests.get(&self.base_url, access, digest)?)))
        {
            return Ok(Some(known));
        }
        let Some((digest, manifest)) = self.download_manifest(name).await? else { return Ok(None) };
        let layers = if manifest.is_index() { self.follow_index(name, &manifest).await? } else { manifest.layers };
        self.manifests.insert(&self.base_url, access, digest, &layers);
        Ok(Some((digest, layers)))
    }

    /// Returns the layers of the one manifest in an index that contains a chart or, without a chart, other files.
    async fn follow_index(&mut self, name: &str, index: &Manifest) -> Result<Vec<Layer>, SourceError> {
        let transfer = self.transfer;
        let refuse = |reason: String| transfer.protocol_error(format!("the OCI index {name} cannot be used: {reason}"));
        let (mut open, mut found) = (index.candidates(), Vec::<Vec<Layer>>::new());
        for _ in 0..INDEXED_MAX {
            let Some(listed) = open.pop() else { break };
            let listed =
                ArchiveDigest::parse(&listed).ok_or_else(|| refuse("it lists an invalid digest".to_owned()))?;
            let manifest = self.download_manifest(&format!("sha256:{listed}")).await?;
            let Some((_, manifest)) = manifest.filter(|(digest, _)| *digest == listed) else {
                return Err(refuse(format!("the registry does not return its manifest sha256:{listed}")));
            };
            open.extend(manifest.candidates());
            found.extend((!manifest.layers.is_empty()).then_some(manifest.layers));
        }
        if !open.is_empty() {
            return Err(refuse(format!("it points to more than {INDEXED_MAX} manifests")));
        }
        let has_chart =
            |layers: &Vec<Layer>| layers.iter().any(|layer| CHART_TYPES.contains(&layer.media_type.as_str()));
        if found.iter().any(has_chart) {
            found.retain(has_chart);
        }
        match <[Vec<Layer>; 1]>::try_from(found) {
            Ok([layers]) => Ok(layers),
            Err(found) => {
                Err(refuse(format!("it points to {} artifacts; use a tag that names exactly one", found.len())))
            }
        }
    }

    async fn download_manifest(&mut self, name: &str) -> Result<Option<(ArchiveDigest, Manifest)>, SourceError> {
        let Some(content) = self.manifest_content(name).await? else { return Ok(None) };
        Ok(Some((ArchiveDigest::of(&content), self.read(&content)?)))
    }

    /// Returns the manifest or index with a tag or digest, without caching it.
    pub(super) async fn document(&mut self, name: &str) -> Result<Option<Value>, SourceError> {
        let Some(content) = self.manifest_content(name).await? else { return Ok(None) };
        self.read(&content).map(Some)
    }

    /// Returns the descriptors that the referrers API lists for a manifest. There are none if the registry lacks the API.
    pub(super) async fn referrers(&mut self, digest: ArchiveDigest) -> Result<Vec<Value>, SourceError> {
        let mut next = Some(self.api.request(Method::GET, &self.name, &format!("referrers/sha256:{digest}")));
        let mut found = Vec::new();
        for _ in 0..REFERRER_PAGES_MAX {
            let Some(request) = next.take() else { break };
            let response = self.api.send(&self.name, request).await.map_err(|failure| self.error(&failure))?;
            // Registries report a missing API with any of several statuses.
            let Ok(response) = response.success() else { break };
            next = response.next_page().map_err(|failure| self.error(&failure))?.map(Request::get);
            let content = self.transfer.read(response, MANIFEST).await?;
            found.extend(self.read::<Referrers>(&content).unwrap_or_default().manifests);
        }
        Ok(found)
    }

    async fn manifest_content(&mut self, name: &str) -> Result<Option<Vec<u8>>, SourceError> {
        let request = self.api.manifest_request(Method::GET, &self.name, &name.replace('+', "_"));
        let found = self.api.find(&self.name, request).await.map_err(|failure| self.error(&failure))?;
        let Some(response) = found else { return Ok(None) };
        self.transfer.read(response, MANIFEST).await.map(Some)
    }

    pub(super) async fn download(&mut self, digest: ArchiveDigest, limit: SizeLimit) -> Result<Vec<u8>, SourceError> {
        let request = self.api.request(Method::GET, &self.name, &format!("blobs/sha256:{digest}"));
        let response = self.api.fetch(&self.name, request).await.map_err(|failure| self.error(&failure))?;
        self.transfer.read(response, limit).await
    }

    fn read<'c, T: Deserialize<'c>>(&self, content: &'c [u8]) -> Result<T, SourceError> {
        serde_json::from_slice(content)
            .map_err(|error| self.transfer.protocol_error(format!("failed to parse the registry's response: {error}")))
    }

    fn error(&self, failure: &Failure) -> SourceError {
        self.transfer.error(self.credentials, failure)
    }
}

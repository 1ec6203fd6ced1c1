//! Looks up a chart version in a Helm repository's index or in an OCI registry, and downloads the archive if it is not
//! cached.

use std::{
    collections::BTreeMap,
    io::{Read as _, Write as _},
    sync::Arc,
};

use flate2::{Compression, read::ZlibDecoder, write::ZlibEncoder};
use tokio::time::Instant;
use windlass_model::repository_url::without_password;
use windlass_outgoing::{
    Request, Response, StatusCode, Url,
    header::{self, HeaderName},
};

use super::{
    CachedIndex, CachedVersion,
    archive::{Archive, ArchiveDigest},
    index::{self, ChartVersion},
    registry::Registry,
    store::ArchiveKey,
    transfer::{SizeLimit, Transfer},
    version_key,
};
use crate::{
    Chart, CommitId, Credentials, SourceError,
    credentials::repository::Remote,
    git::{backend::Backend, reference::TargetRevision},
    network::http::failure_error,
};

/// The size limit of a chart archive. Most have a few hundred kilobytes, or a few megabytes with dependencies.
const ARCHIVE: SizeLimit = SizeLimit { name: "the size of a chart archive in bytes", bytes: 32 << 20 };

/// A client for one chart in a Helm repository or an OCI registry. It is used for a single operation.
pub(super) struct ChartClient<'a> {
    pub(super) backend: &'a Backend,
    pub(super) remote: &'a Remote,
    pub(super) chart: &'a Chart,
    /// The credentials for a registry: the repository's own, or those of the hub's cloud identity.
    pub(super) credentials: Option<Credentials>,
    /// The repository's URL.
    pub(super) base_url: &'a Url,
    pub(super) transfer: Transfer<'a>,
}

impl Chart {
    /// Returns whether the chart can only be at `URL/name` in a registry, and not at the URL itself.
    pub(super) fn is_always_below(&self, url: &Url) -> bool {
        self.is_below_url || url.path().trim_matches('/').is_empty()
    }

    /// Returns `URL/name`.
    pub(super) fn below(&self, url: &Url) -> Url {
        let mut place = url.clone();
        place.set_path(&format!("{}/{}", url.path().trim_end_matches('/'), self.name.trim_matches('/')));
        place
    }
}

impl ChartClient<'_> {
    pub(super) fn registry(&self, place: Url) -> Registry<'_> {
        Registry::new(&self.transfer, &self.backend.charts().manifests, self.credentials.as_ref(), place)
    }

    pub(super) async fn check_registry(&self) -> Result<(), SourceError> {
        let _permits = self.backend.permits(self.remote).await;
        let mut registry = self.registry(self.base_url.clone());
        let names_repository =
            self.chart.has_oci_type && self.chart.is_artifact() && !self.base_url.path().trim_matches('/').is_empty();
        // The root of a registry does not show whether anonymous clients can read a repository.
        if names_repository && self.credentials.is_none() {
            registry.check_tags().await
        } else {
            registry.check().await
        }
    }

    pub(super) async fn find_in_registry(
        &self,
        wanted: &TargetRevision,
    ) -> Result<(String, ArchiveDigest, Instant), SourceError> {
        let _permits = self.backend.permits(self.remote).await;
        let charts = self.backend.charts();
        let key = version_key(self.remote, self.chart, "");
        let is_below = self.chart.is_always_below(self.base_url);
        // Once the chart has been found, a failure of its repository must not select the other one.
        if let Some(is_at_url) = if is_below { Some(false) } else { charts.is_at_url(&key) } {
            return self.find_at(is_at_url, wanted).await;
        }
        // Argo CD treats an `oci://` URL as the chart's full address. Registries report a missing repository with any
        // of several statuses, so every failure but an outage leads to the second attempt.
        let at_url = match self.find_at(true, wanted).await {
            Ok(found) => {
                charts.remember_place(key, true);
                return Ok(found);
            }
            Err(error @ (SourceError::Unreachable { .. } | SourceError::Stalled { .. })) => return Err(error),
            Err(error) => error,
        };
        let found = self.find_at(false, wanted).await;
        let ends_in_name = self.remote.label.ends_with(&format!("/{}", self.chart.name));
        found.inspect(|_| charts.remember_place(key, false)).map_err(|below| if ends_in_name { at_url } else { below })
    }

    /// Resolves a version in the registry's repository at the URL itself, or at `URL/name`.
    async fn find_at(
        &self,
        is_at_url: bool,
        wanted: &TargetRevision,
    ) -> Result<(String, ArchiveDigest, Instant), SourceError> {
        let began = Instant::now();
        let place = if is_at_url { self.base_url.clone() } else { self.chart.below(self.base_url) };
        let mut registry = self.registry(place);
        // Try the exact tag first: one lookup is cheaper than listing thousands of tags.
        let exact = match wanted {
            TargetRevision::Name(version) => registry.archive(version).await?.map(|archive| (version.clone(), archive)),
            _ => None,
        };
        let (version, archive) = match exact {
            Some(found) => found,
            None => {
                let versions = registry.versions().await?;
                let version = self.select(wanted, versions.iter().map(String::as_str))?.to_owned();
                let archive = registry.archive(&version).await?;
                (version.clone(), archive.ok_or_else(|| self.unknown(wanted))?)
            }
        };
        self.download_if_missing(&mut registry, &version, archive).await?;
        Ok((version, archive, began))
    }

    /// Downloads a chart archive from a registry if it is not cached, and records it for `version`.
    async fn download_if_missing(
        &self,
        registry: &mut Registry<'_>,
        version: &str,
        archive: ArchiveDigest,
    ) -> Result<(), SourceError> {
        let known = CommitId::of_chart(version, archive);
        if self.backend.open_chart(self.remote, &known).await.is_none() {
            let content = registry.download(archive, ARCHIVE).await?;
            self.verify_and_cache(version, content, Some(archive)).await?;
        }
        let release = ChartVersion { version: version.to_owned(), location: String::new(), digest: Some(archive) };
        self.remember(release, archive);
        Ok(())
    }

    pub(super) async fn find_in_index(
        &self,
        wanted: &TargetRevision,
        since: Instant,
    ) -> Result<(String, ArchiveDigest, Instant), SourceError> {
        let (began, releases) = self.releases(since).await?;
        let unknown =
            || SourceError::UnknownChart { repository: self.remote.label.clone(), chart: self.chart.name.clone() };
        let releases = releases.ok_or_else(unknown)?;
        let version = self.select(wanted, releases.iter().map(|release| release.version.as_str()))?;
        let release = releases.iter().find(|release| release.version == version).ok_or_else(|| self.unknown(wanted))?;
        let known = self.backend.charts().cached_version(&version_key(self.remote, self.chart, version));
        let known = known.filter(|known| known.release == *release).map(|known| known.archive.digest());
        let archive = match known.or(release.digest) {
            Some(archive)
                if self.backend.open_chart(self.remote, &CommitId::of_chart(version, archive)).await.is_some() =>
            {
                archive
            }
            _ => self.fetch(release).await?,
        };
        self.remember(release.clone(), archive);
        Ok((version.to_owned(), archive, began))
    }

    /// Returns the URL that the index lists for the archive of a chart version.
    pub(super) fn archive_url(&self, release: &ChartVersion) -> Result<Url, SourceError> {
        let mut place = self.base_url.clone();
        // The trailing slash makes a relative URL resolve against the repository, not against its parent directory.
        place.set_path(&format!("{}/", place.path().trim_end_matches('/')));
        let url = place.join(&release.location);
        let mut url = url.map_err(|error| {
            self.archive_error(&release.version, &format!("the chart's URL in index.yaml is invalid: {error}"))
        })?;
        // As in Helm, a relative URL inherits the query of the repository.
        if place.query().is_some() && Url::parse(&release.location).is_err() && url.origin() == place.origin() {
            url.set_query(place.query());
        }
        Ok(url)
    }

    /// Downloads the archive of a chart version from the URL in the index.
    async fn fetch(&self, release: &ChartVersion) -> Result<ArchiveDigest, SourceError> {
        let _permits = self.backend.permits(self.remote).await;
        let url = self.archive_url(release)?;
        if url.scheme() == "oci" {
            return self.fetch_from_registry(release).await;
        }
        let answer = self.get(&url, &[]).await?;
        if let Some(failure) = answer.failure() {
            if failure.is_transient() {
                return Err(self.transfer.error(None, failure));
            }
            return Err(self.archive_error(&release.version, &format!("{}: {failure}", without_password(url.as_str()))));
        }
        let content = self.transfer.read(answer, ARCHIVE).await?;
        // Helm does not compare the digest, and public repositories repack archives without updating their index.
        let archive = self.verify_and_cache(&release.version, content, None).await?;
        if release.digest.is_some_and(|listed| listed != archive) {
            tracing::warn!(
                repository = %self.remote.label,
                revision = %format!("{} {}", self.chart.name, release.version),
                "index.yaml lists another digest than the chart's archive has; using the archive anyway"
            );
        }
        Ok(archive)
    }

    /// Returns the registry and the tag of an index entry that points to an OCI registry, such as
    /// `oci://registry.example.com/charts/redis:1.2.3`.
    pub(super) fn listed_registry<'r>(
        &self,
        release: &'r ChartVersion,
    ) -> Result<(Registry<'_>, &'r str), SourceError> {
        let location = release.location.strip_prefix("oci://").unwrap_or(&release.location);
        let (place, tag) =
            location.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).unwrap_or((location, &release.version));
        let place = Url::parse(&format!("https://{place}"));
        let place = place.map_err(|error| {
            self.archive_error(&release.version, &format!("the chart's URL in index.yaml is invalid: {error}"))
        })?;
        let credentials = self.remote.credentials.as_ref().filter(|_| self.chart.passes_credentials);
        Ok((Registry::new(&self.transfer, &self.backend.charts().manifests, credentials, place), tag))
    }

    /// Downloads an archive whose index entry points to an OCI registry.
    async fn fetch_from_registry(&self, release: &ChartVersion) -> Result<ArchiveDigest, SourceError> {
        let location = release.location.strip_prefix("oci://").unwrap_or(&release.location);
        let (mut registry, tag) = self.listed_registry(release)?;
        let archive = registry.archive(tag).await?;
        let archive =
            archive.ok_or_else(|| self.archive_error(&release.version, &format!("{location} does not exist")))?;
        let content = registry.download(archive, ARCHIVE).await?;
        self.verify_and_cache(&release.version, content, Some(archive)).await
    }

    /// Checks a downloaded archive against the expected digest, then unpacks and caches it. Returns its digest.
    async fn verify_and_cache(
        &self,
        version: &str,
        content: Vec<u8>,
        expected: Option<ArchiveDigest>,
    ) -> Result<ArchiveDigest, SourceError> {
        let (charts, config) = (Arc::clone(self.backend.charts()), self.backend.config().clone());
        let remote = Remote::clone(self.remote);
        let keeping = tokio::task::spawn_blocking(move || {
            let digest = ArchiveDigest::of(&content);
            if let Some(expected) = expected.filter(|expected| *expected != digest) {
                return Err(format!(
                    "the archive's digest is sha256:{digest}, but the repository lists sha256:{expected}"
                ));
            }
            charts.store.add(ArchiveKey::new(&remote, Archive::Chart(digest)), content, &config).map(|_| digest)
        });
        let kept = keeping.await.map_err(|error| self.archive_error(version, &error.to_string()))?;
        kept.map_err(|reason| self.archive_error(version, &reason))
    }

    fn remember(&self, release: ChartVersion, archive: ArchiveDigest) {
        self.backend.charts().remember(
            version_key(self.remote, self.chart, &release.version),
            CachedVersion { release, archive: Archive::Chart(archive) },
        );
    }

    /// Returns the time at which the index was requested and the chart's versions, or `None` if the index does not list
    /// the chart. The index is requested again if the cached copy is older than `since`.
    pub(super) async fn releases(&self, since: Instant) -> Result<(Instant, Option<Arc<[ChartVersion]>>), SourceError> {
        let index = self.backend.charts().index(self.remote);
        let mut index = index.lock().await;
        if index.as_ref().is_none_or(|index| index.began < since) {
            let began = self.read_index(&mut index).await?;
            // Wake the pollers of this repository's other charts, so that they use the same download.
            let listings = &self.backend.mirror(self.remote).listings;
            listings.share(self.remote.fingerprint(), began, &Arc::default());
        } else {
            self.backend.mirror(self.remote).listings.read(self.remote.fingerprint(), since);
        }
        let Some(index) = index.as_mut() else { return Err(SourceError::Closed) };
        if let Some(known) = index.charts.get(&self.chart.name) {
            return Ok((index.began, known.clone()));
        }
        let (packed, name) = (Arc::clone(&index.packed), self.chart.name.clone());
        let reading = tokio::task::spawn_blocking(move || {
            let mut text = Vec::new();
            ZlibDecoder::new(&*packed).read_to_end(&mut text).map_err(|error| error.to_string())?;
            index::releases(&text, &name)
        });
        let found = reading.await.map_err(|error| self.transfer.protocol_error(error.to_string()))?;
        let found: Option<Arc<[ChartVersion]>> =
            found.map_err(|reason| self.transfer.protocol_error(reason))?.map(Arc::from);
        index.charts.insert(self.chart.name.clone(), found.clone());
        Ok((index.began, found))
    }

    /// Downloads `index.yaml` unless the server reports that it is unchanged. Returns the time at which the request
    /// started.
    async fn read_index(&self, index: &mut Option<CachedIndex>) -> Result<Instant, SourceError> {
        let _permits = self.backend.permits(self.remote).await;
        let began = Instant::now();
        let mut url = self.base_url.clone();
        url.set_path(&format!("{}/index.yaml", url.path().trim_end_matches('/')));
        let validators = index.as_ref().map(|last| last.validators.clone()).unwrap_or_default();
        let limit = SizeLimit { name: "max_listing_bytes", bytes: self.backend.config().max_listing_bytes };
        let answer = self.get(&url, &validators).await?;
        if answer.status() == StatusCode::NOT_MODIFIED
            && let Some(last) = index
        {
            last.began = began;
            return Ok(began);
        }
        let answer = answer
            .success()
            .map_err(|failure| failure_error(&self.remote.label, self.remote.subject().as_deref(), &failure))?;
        let validators = [("etag", header::IF_NONE_MATCH), ("last-modified", header::IF_MODIFIED_SINCE)].into_iter();
        let validators: Vec<_> =
            validators.filter_map(|(given, sent)| Some((sent, answer.header(given)?.to_owned()))).collect();
        let content = self.transfer.read(answer, limit).await?;
        let packing = tokio::task::spawn_blocking(move || {
            let mut packer = ZlibEncoder::new(Vec::new(), Compression::fast());
            packer.write_all(&content).and_then(|()| packer.finish())
        });
        let packed = packing.await.map_err(std::io::Error::other).and_then(|packed| packed);
        let packed = packed.map_err(|error| self.transfer.protocol_error(error.to_string()))?.into();
        *index = Some(CachedIndex { began, validators, packed, charts: BTreeMap::new() });
        Ok(began)
    }

    /// Sends a GET request, trying each form of the credentials. Credentials are sent to servers other than the
    /// repository's only if `passCredentials` is set.
    pub(super) async fn get(&self, url: &Url, headers: &[(HeaderName, String)]) -> Result<Response, SourceError> {
        let is_safe = url.scheme() == "https" || self.base_url.scheme() == "http";
        let is_passed = self.chart.passes_credentials && is_safe;
        let is_sent = is_passed || url.origin() == self.base_url.origin();
        let plain = Request::get(url.clone()).time(self.transfer.time());
        let plain = headers.iter().fold(plain, |request, (name, value)| request.header(name, value));
        let mut forms = self.remote.authorizations(self.remote.credentials.as_ref()).into_iter().peekable();
        while let Some(form) = forms.next() {
            let request = plain.clone().authorization(form.as_deref().filter(|_| is_sent));
            let request = if is_passed { request.passing_secrets() } else { request };
            let answer = Box::pin(self.transfer.client.send(request)).await;
            let answer = answer.map_err(|failure| self.transfer.error(None, &failure))?;
            if answer.status() != StatusCode::UNAUTHORIZED || forms.peek().is_none() {
                return Ok(answer);
            }
        }
        Err(SourceError::Closed)
    }

    fn select<'v>(
        &self,
        wanted: &TargetRevision,
        versions: impl Iterator<Item = &'v str> + Clone,
    ) -> Result<&'v str, SourceError> {
        wanted.select_version(versions).ok_or_else(|| self.unknown(wanted))
    }

    fn unknown(&self, wanted: &TargetRevision) -> SourceError {
        SourceError::UnknownVersion {
            repository: self.remote.label.clone(),
            chart: self.chart.name.clone(),
            version: if *wanted == TargetRevision::Head {
                "that is not a pre-release".to_owned()
            } else {
                format!("{:?}", wanted.text())
            },
        }
    }

    fn archive_error(&self, version: &str, reason: &str) -> SourceError {
        let chart = &self.chart.name;
        self.transfer.protocol_error(format!("the archive of chart {chart} {version} cannot be used: {reason}"))
    }
}

//! Helm charts as sources: resolves a chart version and reads the files of its archive.
//!
//! ```text
//! index.yaml, or tags of a registry ──> version ──> archive (by digest) ──> ChartTree: windlass_render::Tree
//! ```
//!
//! One download of `index.yaml` serves all polled charts of a repository. Later requests are conditional, so the server
//! does not send an unchanged index again.

mod archive;
mod artifact;
mod catalogue;
mod cosign;
mod index;
mod manifests;
mod provenance;
mod registry;
mod signatures;
mod source;
mod store;
mod transfer;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use http::HeaderName;
use tokio::time::Instant;

use self::{
    archive::ChartTree,
    index::ChartVersion,
    manifests::ManifestCache,
    signatures::Verifications,
    source::ChartClient,
    store::{ArchiveCache, ArchiveKey},
    transfer::Transfer,
};
use super::{Chart, CommitId, SourceConfig, SourceError};
use crate::{
    credentials::repository::{Fingerprint, Remote, RepositoryLocation},
    git::{backend::Backend, reference::TargetRevision, resolve::ResolvedRevision},
};

pub(super) use self::archive::{Archive, ArchiveDigest, unpack_upload};
pub use self::signatures::ChartTrust;

/// How long an unused `index.yaml` stays cached. This is longer than the interval between two polls.
const INDEX_IDLE_TTL: Duration = Duration::from_secs(900);
/// The maximum number of chart versions whose archive digest is cached.
const CACHED_VERSIONS_MAX: usize = 10_000;

/// The caches for Helm charts: archives, repository indexes and resolved versions.
#[derive(Debug)]
pub(super) struct Charts {
    store: ArchiveCache,
    /// The cached indexes by repository and credentials, each with the time of its last use.
    indexes: Mutex<BTreeMap<(String, Fingerprint), (Instant, SharedIndex)>>,
    known: Mutex<BTreeMap<VersionKey, CachedVersion>>,
    manifests: ManifestCache,
    /// Whether a chart was found at its `oci://` URL itself rather than below it. The key's version is empty.
    is_at_url: Mutex<BTreeMap<VersionKey, bool>>,
    verifications: Verifications,
}

/// A cached `index.yaml` that pollers share. It is `None` until the first download.
type SharedIndex = Arc<tokio::sync::Mutex<Option<CachedIndex>>>;

/// The cache key of a chart version: repository URL, credentials fingerprint, chart name and version.
type VersionKey = (String, Fingerprint, String, String);

/// A resolved chart version: its entry in the repository, and the archive that was downloaded for it.
#[derive(Clone, Debug)]
struct CachedVersion {
    release: ChartVersion,
    archive: Archive,
}

/// The most recently downloaded `index.yaml` of a Helm repository.
#[derive(Debug)]
struct CachedIndex {
    /// The time at which the last request for the index started.
    began: Instant,
    /// The `If-None-Match` and `If-Modified-Since` headers for the next conditional request.
    validators: Vec<(HeaderName, String)>,
    /// The compressed text of the index. It is only parsed again when another chart of the repository is requested.
    packed: Arc<[u8]>,
    charts: BTreeMap<String, Option<Arc<[ChartVersion]>>>,
}

impl Charts {
    pub(super) fn new(config: &SourceConfig) -> Self {
        Self {
            store: ArchiveCache::new(config),
            indexes: Mutex::default(),
            known: Mutex::default(),
            manifests: ManifestCache::default(),
            is_at_url: Mutex::default(),
            verifications: Verifications::default(),
        }
    }

    fn index(&self, remote: &Remote) -> SharedIndex {
        let mut indexes = self.indexes.lock().unwrap_or_else(PoisonError::into_inner);
        indexes.retain(|_, (used, _)| used.elapsed() < INDEX_IDLE_TTL);
        let (used, index) = indexes
            .entry((remote.label.clone(), remote.fingerprint()))
            .or_insert_with(|| (Instant::now(), Arc::default()));
        *used = Instant::now();
        Arc::clone(index)
    }

    fn cached_version(&self, version: &VersionKey) -> Option<CachedVersion> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner).get(version).cloned()
    }

    fn is_at_url(&self, chart: &VersionKey) -> Option<bool> {
        self.is_at_url.lock().unwrap_or_else(PoisonError::into_inner).get(chart).copied()
    }

    fn remember_place(&self, chart: VersionKey, is_at_url: bool) {
        let mut all = self.is_at_url.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() >= CACHED_VERSIONS_MAX {
            all.pop_first();
        }
        all.insert(chart, is_at_url);
    }

    fn remember(&self, version: VersionKey, known: CachedVersion) {
        self.verifications.note_resolved(&version);
        let mut all = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() >= CACHED_VERSIONS_MAX {
            all.pop_first();
        }
        all.insert(version, known);
    }
}

fn version_key(remote: &Remote, chart: &Chart, version: &str) -> VersionKey {
    (remote.label.clone(), remote.fingerprint(), chart.name.clone(), version.to_owned())
}

impl Backend {
    /// Resolves a chart version and downloads its archive if it is not cached. An index that was requested at or after
    /// `since` is reused.
    pub(super) async fn resolve_chart(
        &self,
        remote: &Remote,
        chart: &Chart,
        wanted: &TargetRevision,
        since: Instant,
    ) -> Result<ResolvedRevision, SourceError> {
        let limit = self.config().operation_timeout;
        let finding = Box::pin(self.find_chart(remote, chart, wanted, since));
        let late = |_| SourceError::TimedOut { repository: remote.label.clone(), seconds: limit.as_secs() };
        let found = tokio::time::timeout(limit, finding).await.map_err(late)?;
        if matches!(found, Err(SourceError::Unauthorized { .. })) {
            self.client().identities.forget(remote);
        }
        found
    }

    async fn find_chart(
        &self,
        remote: &Remote,
        chart: &Chart,
        wanted: &TargetRevision,
        since: Instant,
    ) -> Result<ResolvedRevision, SourceError> {
        // The lock makes concurrent callers download an archive only once. It is taken before any permit, so that a
        // waiting caller does not use up a permit.
        let exclusive = Arc::clone(&self.mirror(remote).exclusive);
        let _exclusive = exclusive.acquire_owned().await.map_err(|_| SourceError::Closed)?;
        let source = self.source(remote, chart).await?;
        if chart.is_artifact() {
            return source.find_artifact(wanted).await;
        }
        let (version, archive, listed_at) = if chart.is_oci {
            source.find_in_registry(wanted).await?
        } else {
            source.find_in_index(wanted, since).await?
        };
        // An exact version is treated as immutable: without a `name`, it is only polled again on a refresh.
        let is_fixed = version == wanted.text();
        let name = (!is_fixed).then(|| version.clone());
        Ok(ResolvedRevision { commit: CommitId::of_chart(&version, archive), name, listed_at: Some(listed_at) })
    }

    /// Returns the files of a chart version. Downloads the archive again if it is no longer cached.
    pub(super) async fn chart_tree(
        &self,
        remote: &Remote,
        chart: &Chart,
        version: &CommitId,
    ) -> Result<Arc<ChartTree>, SourceError> {
        if let Some(tree) = self.open_chart(remote, version).await {
            return Ok(tree);
        }
        let wanted = chart.parse_revision(version.as_str())?;
        let found = self.resolve_chart(remote, chart, &wanted, Instant::now()).await?.commit;
        let gone = || SourceError::Disk {
            repository: remote.label.clone(),
            reason: format!(
                "the cached archive of chart {} {version} was removed before it could be opened",
                chart.name
            ),
        };
        self.open_chart(remote, &found).await.ok_or_else(gone)
    }

    async fn open_chart(&self, remote: &Remote, version: &CommitId) -> Option<Arc<ChartTree>> {
        let key = ArchiveKey::new(remote, version.archive()?);
        if let Some(tree) = self.charts().store.unpacked(key) {
            return Some(tree);
        }
        let (charts, config) = (Arc::clone(self.charts()), self.config().clone());
        let opening = tokio::task::spawn_blocking(move || charts.store.open(key, &config));
        opening.await.ok()?
    }

    /// Returns the ID of a chart version if it was resolved with these credentials before and its archive is still
    /// cached.
    pub(super) async fn cached_chart_version(&self, remote: &Remote, chart: &Chart, version: &str) -> Option<CommitId> {
        let known = self.charts().cached_version(&version_key(remote, chart, version))?;
        let found = CommitId::of_archive(version, known.archive);
        self.open_chart(remote, &found).await.map(|_| found)
    }

    /// Returns a warning if `index.yaml` lists another digest for a chart version than its archive has.
    pub(super) fn chart_warning(&self, remote: &Remote, chart: &Chart, version: &CommitId) -> Option<String> {
        let known = self.charts().cached_version(&version_key(remote, chart, version.as_str()))?;
        let actual = version.archive().filter(|archive| *archive == known.archive)?.digest();
        let listed = known.release.digest.filter(|listed| *listed != actual)?;
        Some(format!(
            "the archive of chart {} {version} has the digest sha256:{actual}, but index.yaml of {} lists \
             sha256:{listed}; the archive is used anyway, as by Helm: ask the publisher to regenerate the index",
            chart.name, remote.label
        ))
    }

    /// Checks that a Helm repository is reachable and accepts the credentials.
    pub(super) async fn check_charts(&self, remote: &Remote, chart: &Chart) -> Result<(), SourceError> {
        let source = self.source(remote, chart).await?;
        if chart.is_oci { source.check_registry().await } else { source.releases(Instant::now()).await.map(drop) }
    }

    async fn source<'a>(&'a self, remote: &'a Remote, chart: &'a Chart) -> Result<ChartClient<'a>, SourceError> {
        let label = &remote.label;
        let RepositoryLocation::Http(place) = &remote.location else {
            let reason =
                "Helm charts cannot be read from a local path; use an https://, http:// or oci:// URL".to_owned();
            return Err(SourceError::Url { repository: label.clone(), reason });
        };
        let (fingerprint, client) = (remote.fingerprint(), self.client().of(remote)?);
        let transfer = Transfer { label, fingerprint, config: self.config(), client };
        let credentials = self.client().credentials(remote).await?;
        Ok(ChartClient { backend: self, remote, chart, credentials, base_url: place, transfer })
    }
}

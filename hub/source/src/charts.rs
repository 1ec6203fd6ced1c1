//! Charts of Helm repositories: which version is asked for, and the files of its archive.
//!
//! ```text
//! index.yaml, or tags of a registry ──> version ──> archive (by digest) ──> ChartTree: windlass_render::Tree
//! ```
//!
//! One reading of an index serves all charts that are followed of it; a server that says that nothing has changed sends nothing.

mod archive;
mod artifact;
mod index;
mod registry;
mod source;
mod store;
mod transfer;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use http::HeaderMap;
use tokio::time::Instant;

use self::{
    archive::ChartTree,
    index::Release,
    source::Source,
    store::{Key, Store},
    transfer::Transfer,
};
use super::{Chart, CommitId, SourceConfig, SourceError};
use crate::{
    credentials::repository::{Fingerprint, Place, Remote},
    git::{backend::Backend, reference::Wanted, resolve::Resolved},
};

pub(super) use self::archive::{Archive, ArchiveDigest};

/// An index that nobody asked for in this time is let go; longer than the time between two polls.
const INDEX_KEPT: Duration = Duration::from_secs(900);
/// Versions whose archives are remembered.
const KNOWN_MAX: usize = 10_000;

/// What is known of charts.
#[derive(Debug)]
pub(super) struct Charts {
    store: Store,
    /// By repository and credentials, with the moment when each was last asked for.
    indexes: Mutex<BTreeMap<(String, Fingerprint), (Instant, SharedIndex)>>,
    known: Mutex<BTreeMap<Version, Known>>,
}

/// Nothing before it was first read.
type SharedIndex = Arc<tokio::sync::Mutex<Option<Index>>>;

/// Repository, credentials, chart and version.
type Version = (String, Fingerprint, String, String);

/// What a repository said of a version, and what came.
#[derive(Clone, Debug)]
struct Known {
    release: Release,
    archive: Archive,
}

/// An index as it was last read.
#[derive(Debug)]
struct Index {
    /// When that began.
    began: Instant,
    /// What the server wants to see to say that nothing has changed.
    validators: HeaderMap,
    /// The text, packed: it is only looked at for a chart that nobody followed before.
    packed: Arc<[u8]>,
    charts: BTreeMap<String, Option<Arc<[Release]>>>,
}

impl Charts {
    pub(super) fn new(config: &SourceConfig) -> Self {
        Self { store: Store::new(config), indexes: Mutex::default(), known: Mutex::default() }
    }

    fn index(&self, remote: &Remote) -> SharedIndex {
        let mut indexes = self.indexes.lock().unwrap_or_else(PoisonError::into_inner);
        indexes.retain(|_, (used, _)| used.elapsed() < INDEX_KEPT);
        let (used, index) = indexes
            .entry((remote.label.clone(), remote.fingerprint()))
            .or_insert_with(|| (Instant::now(), Arc::default()));
        *used = Instant::now();
        Arc::clone(index)
    }

    fn known(&self, version: &Version) -> Option<Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner).get(version).cloned()
    }

    fn remember(&self, version: Version, known: Known) {
        let mut all = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() >= KNOWN_MAX {
            all.pop_first();
        }
        all.insert(version, known);
    }
}

fn name(remote: &Remote, chart: &Chart, version: &str) -> Version {
    (remote.label.clone(), remote.fingerprint(), chart.name.clone(), version.to_owned())
}

impl Backend {
    /// Finds the version that is asked for and brings its archive here. What was listed since then will do.
    pub(super) async fn resolve_chart(
        &self,
        remote: &Remote,
        chart: &Chart,
        wanted: &Wanted,
        since: Instant,
    ) -> Result<Resolved, SourceError> {
        let limit = self.config().operation_timeout;
        let finding = Box::pin(self.find_chart(remote, chart, wanted, since));
        let late = |_| SourceError::TimedOut { repository: remote.label.clone(), seconds: limit.as_secs() };
        tokio::time::timeout(limit, finding).await.map_err(late)?
    }

    async fn find_chart(
        &self,
        remote: &Remote,
        chart: &Chart,
        wanted: &Wanted,
        since: Instant,
    ) -> Result<Resolved, SourceError> {
        // What two of them want is fetched once. Before any permit: who waits must hold none that others could use.
        let exclusive = Arc::clone(&self.mirror(remote).exclusive);
        let _exclusive = exclusive.acquire_owned().await.map_err(|_| SourceError::Closed)?;
        let source = self.source(remote, chart)?;
        if chart.is_artifact() {
            return source.find_artifact(wanted).await;
        }
        let (version, archive, listed_at) = if chart.is_oci {
            source.find_in_registry(wanted).await?
        } else {
            source.find_in_index(wanted, since).await?
        };
        // A version names the same for ever, unless somebody asks whether it still does.
        let is_fixed = version == wanted.text();
        let name = (!is_fixed).then(|| version.clone());
        Ok(Resolved { commit: CommitId::of_chart(&version, archive), name, listed_at: Some(listed_at) })
    }

    /// The files of a version, fetched again if they are not here any more.
    pub(super) async fn chart_tree(
        &self,
        remote: &Remote,
        chart: &Chart,
        version: &CommitId,
    ) -> Result<Arc<ChartTree>, SourceError> {
        if let Some(tree) = self.open_chart(remote, version).await {
            return Ok(tree);
        }
        let wanted = chart.wanted(version.as_str())?;
        let found = self.resolve_chart(remote, chart, &wanted, Instant::now()).await?.commit;
        let gone = || SourceError::Disk {
            repository: remote.label.clone(),
            reason: format!("the archive of chart {} {version} was removed while it was opened", chart.name),
        };
        self.open_chart(remote, &found).await.ok_or_else(gone)
    }

    async fn open_chart(&self, remote: &Remote, version: &CommitId) -> Option<Arc<ChartTree>> {
        let key = Key::new(&remote.label, version.archive()?);
        if let Some(tree) = self.charts().store.unpacked(key) {
            return Some(tree);
        }
        let (charts, config) = (Arc::clone(self.charts()), self.config().clone());
        let opening = tokio::task::spawn_blocking(move || charts.store.open(key, &config));
        opening.await.ok()?
    }

    /// A version that these credentials were given before, and whose files are here.
    pub(super) async fn held_version(&self, remote: &Remote, chart: &Chart, version: &str) -> Option<CommitId> {
        let known = self.charts().known(&name(remote, chart, version))?;
        let found = CommitId::of_archive(version, known.archive);
        self.open_chart(remote, &found).await.map(|_| found)
    }

    /// Whether a Helm repository answers, and takes the credentials.
    pub(super) async fn check_charts(&self, remote: &Remote, chart: &Chart) -> Result<(), SourceError> {
        let source = self.source(remote, chart)?;
        if chart.is_oci { source.check_registry().await } else { source.releases(Instant::now()).await.map(drop) }
    }

    fn source<'a>(&'a self, remote: &'a Remote, chart: &'a Chart) -> Result<Source<'a>, SourceError> {
        let label = &remote.label;
        let Place::Http(place) = &remote.place else {
            let reason = "charts do not come from the hub's own disk".to_owned();
            return Err(SourceError::Url { repository: label.clone(), reason });
        };
        let own = (place, self.client().to(place, remote)?);
        let transfer = Transfer {
            label,
            config: self.config(),
            own,
            others: self.client().get(&remote.access.for_others(), label)?,
        };
        Ok(Source { backend: self, remote, chart, place, transfer })
    }
}

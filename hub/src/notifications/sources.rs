//! The data that notifications read from outside the replicated state: commits, manifests and agents' reports.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use serde_json::Value;
use tokio::{
    runtime::Handle,
    time::{Instant, timeout},
};
use windlass_decide::{
    planner::PreparedApplication,
    rollouts::{PendingChange, changed_resources},
};
use windlass_formats::json;
use windlass_hub_api::{Backend as _, application_with_status};
use windlass_hub_core::{ObjectKey, ObjectRecord, State};
use windlass_hub_state::{repositories::Repositories, sealing::Sealer};
use windlass_model::{
    application,
    ids::{Digest, NamespacedName},
    manifest,
    resource::{ApplicationSource, parse},
    sources,
};
use windlass_notify::{AppDetails, CommitMetadata, LookupError, Repository};
use windlass_render::ChartDetails;

use super::fleet::ChangeSummary;
use crate::api_backend::NodeBackend;

/// The time limit for reading a commit or a chart, which the hub may have to fetch first.
pub(super) const LOOKUP_TIME_MAX: Duration = Duration::from_secs(20);
/// The maximum number of commits, and of charts, that are read at the same time.
const LOOKUPS_MAX: usize = 8;
/// The maximum number of remembered commits.
const COMMITS_MAX: usize = 1_000;
/// The maximum number of Applications whose chart values are remembered.
const CHARTS_MAX: usize = 64;
/// The time for which a failed lookup is not repeated.
const FAILURE_MEMORY: Duration = Duration::from_secs(30);
/// The maximum length of a commit message, in characters.
const COMMIT_MESSAGE_CHARS_MAX: usize = 10_000;
/// The maximum number of pairs of bundles that are compared for the summary of an approval.
const COMPARISONS_MAX: usize = 50;
/// The time limit for that summary. No other trigger is evaluated in the meantime.
const COMPARISON_TIME_MAX: Duration = Duration::from_secs(3);

/// The inputs of an evaluation that are not in the replicated state. The methods may block.
pub(super) trait Sources: Repository {
    fn sealer(&self) -> &Sealer;

    /// Returns an Application with the status that API clients see.
    fn application(&self, state: &State, key: &ObjectKey, record: &ObjectRecord) -> Value;

    /// Returns a summary of the resources that change.
    fn summarize(&self, changes: &[PendingChange]) -> String;

    /// Returns a number that increases whenever a lookup in a repository finishes.
    fn finished_lookups(&self) -> u64;
}

/// The project, repository URL and revision of a commit. The project selects the credentials.
type CommitKey = (String, String, String);
/// The name of an Application, the digest of its spec, and its revision.
type ChartKey = (NamespacedName, Digest, String);

#[derive(Debug)]
struct Lookup<T> {
    started: Instant,
    result: Result<T, LookupError>,
}

/// The running and finished lookups of one type.
#[derive(Debug)]
struct Lookups<K, T> {
    entries: Mutex<BTreeMap<K, Lookup<T>>>,
    capacity: usize,
    finished: AtomicU64,
}

impl<K: Ord + Clone + Send + 'static, T: Clone + Send + 'static> Lookups<K, T> {
    fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self { entries: Mutex::default(), capacity, finished: AtomicU64::new(0) })
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<K, Lookup<T>>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the remembered result. Without one, it starts `read` unless too many lookups are running.
    fn get(
        self: &Arc<Self>,
        runtime: &Handle,
        key: K,
        read: impl Future<Output = Result<T, String>> + Send + 'static,
    ) -> Result<T, LookupError> {
        let mut entries = self.entries();
        entries.retain(|_, lookup| lookup.result.is_ok() || lookup.started.elapsed() < FAILURE_MEMORY);
        if let Some(lookup) = entries.get(&key) {
            return lookup.result.clone();
        }
        if entries.values().filter(|lookup| matches!(lookup.result, Err(LookupError::Pending))).count() < LOOKUPS_MAX {
            let oldest = entries.iter().min_by_key(|(_, lookup)| lookup.started).map(|(key, _)| key.clone());
            if let Some(oldest) = oldest.filter(|_| entries.len() >= self.capacity) {
                entries.remove(&oldest);
            }
            entries.insert(key.clone(), Lookup { started: Instant::now(), result: Err(LookupError::Pending) });
            let lookups = Arc::clone(self);
            runtime.spawn(async move {
                let result = timeout(LOOKUP_TIME_MAX, read).await;
                let result = result.unwrap_or_else(|_| Err("timed out waiting for the repository".to_owned()));
                let result = result.map_err(LookupError::Failed);
                lookups.entries().insert(key, Lookup { started: Instant::now(), result });
                lookups.finished.fetch_add(1, Ordering::Relaxed);
            });
        }
        Err(LookupError::Pending)
    }
}

/// The [`Sources`] of a running hub.
#[derive(Debug)]
pub(super) struct HubSources {
    backend: Arc<NodeBackend>,
    runtime: Handle,
    commits: Arc<Lookups<CommitKey, CommitMetadata>>,
    charts: Arc<Lookups<ChartKey, ChartDetails>>,
}

impl HubSources {
    pub(super) fn new(backend: Arc<NodeBackend>) -> Self {
        Self {
            backend,
            runtime: Handle::current(),
            commits: Lookups::new(COMMITS_MAX),
            charts: Lookups::new(CHARTS_MAX),
        }
    }

    /// Returns whether the Application's project permits its sources. Otherwise a template could read the commits of
    /// any repository that the hub has credentials for.
    fn is_permitted(&self, application: &Value) -> bool {
        let state = self.backend.replica.state();
        let name = NamespacedName::new(manifest::namespace(application), manifest::name(application));
        let repositories = Repositories::new(&state, &self.backend.sealer);
        let prepared = repositories.applications(&state).prepare(&name, &ObjectRecord::unstored(application));
        matches!(prepared, PreparedApplication::Render(_))
    }
}

impl Repository for HubSources {
    fn commit_metadata(&self, application: &Value, revision: &str) -> Result<CommitMetadata, LookupError> {
        let source = git_source(application, revision)
            .ok_or_else(|| LookupError::Failed("the Application has no Git source".to_owned()))?;
        if !self.is_permitted(application) {
            return Err(LookupError::Failed("the Application is invalid or not permitted by its project".to_owned()));
        }
        let url = json::text(source, &["repoURL"]);
        let key = (application::project(application).to_owned(), url.to_owned(), revision.to_owned());
        let source = parse::<ApplicationSource>("source", source).map_err(|it| LookupError::Failed(it.to_string()))?;
        let (backend, (project, _, revision)) = (Arc::clone(&self.backend), key.clone());
        self.commits.get(&self.runtime, key, async move {
            let commit = backend.authorship(&project, &source.value, &revision).await.map_err(|it| it.to_string())?;
            let commit = commit.ok_or_else(|| format!("{revision:?} is not the full ID of a Git commit"))?;
            Ok(CommitMetadata {
                message: commit.message.chars().take(COMMIT_MESSAGE_CHARS_MAX).collect(),
                author: commit.author,
                date: commit.at.unwrap_or_default(),
                tags: Vec::new(),
            })
        })
    }

    fn app_details(&self, application: &Value) -> Result<AppDetails, LookupError> {
        let details = AppDetails::from_source(application, "");
        if details.source_type != "Helm" {
            return Ok(details);
        }
        let name = NamespacedName::new(manifest::namespace(application), manifest::name(application));
        let spec = Digest::of(application.get("spec").unwrap_or(&Value::Null).to_string().as_bytes());
        let key = (name.clone(), spec, compared_revision(application));
        let (backend, application, revision) = (Arc::clone(&self.backend), application.clone(), key.2.clone());
        let chart = self.charts.get(&self.runtime, key, async move {
            Box::pin(backend.chart_details(&name, &application, &revision)).await.map_err(|it| it.to_string())
        })?;
        Ok(AppDetails {
            helm_value_files: chart.value_files,
            helm_values: chart.values,
            helm_parameters: chart.parameters.into_iter().collect(),
            ..details
        })
    }
}

/// Returns the revisions in an Application's `status.sync`, joined.
fn compared_revision(application: &Value) -> String {
    match json::at(application, &["status", "sync", "revisions"]).and_then(Value::as_array) {
        Some(revisions) => sources::join(revisions.iter().filter_map(Value::as_str)),
        None => json::text(application, &["status", "sync", "revision"]).to_owned(),
    }
}

/// Returns the source that is at `revision`, or else the first Git source.
fn git_source<'a>(application: &'a Value, revision: &str) -> Option<&'a Value> {
    let all = sources::of_application(application);
    let lists = ["/status/sync/revisions", "/status/operationState/syncResult/revisions"];
    let index =
        lists.into_iter().find_map(|path| application.pointer(path)?.as_array()?.iter().position(|it| it == revision));
    index
        .and_then(|index| all.get(index))
        .or_else(|| all.iter().find(|source| json::text(source, &["chart"]).is_empty()))
}

impl Sources for HubSources {
    fn sealer(&self) -> &Sealer {
        &self.backend.sealer
    }

    fn application(&self, state: &State, key: &ObjectKey, record: &ObjectRecord) -> Value {
        application_with_status(state, &*self.backend, key, record)
    }

    fn summarize(&self, changes: &[PendingChange]) -> String {
        let mut pairs: BTreeMap<(Option<Digest>, Option<Digest>), usize> = BTreeMap::new();
        for change in changes {
            *pairs.entry(change.bundles()).or_default() += 1;
        }
        let mut summary = ChangeSummary::new(changes.len());
        let deadline = Instant::now() + COMPARISON_TIME_MAX;
        let read = |digest: Digest| {
            self.runtime
                .block_on(async { tokio::time::timeout_at(deadline, self.backend.bundle(&digest)).await.ok()?.ok() })
        };
        let read_side = |digest: Option<Digest>| digest.map_or_else(|| Some(Vec::new()), &read);
        for ((from, to), applications) in
            pairs.into_iter().take(COMPARISONS_MAX).take_while(|_| Instant::now() < deadline)
        {
            if let Some((before, after)) = read_side(from).zip(read_side(to)) {
                summary.add(&changed_resources(before, after, &[]), applications);
            }
        }
        summary.to_string()
    }

    fn finished_lookups(&self) -> u64 {
        self.commits.finished.load(Ordering::Relaxed) + self.charts.finished.load(Ordering::Relaxed)
    }
}

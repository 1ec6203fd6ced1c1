//! The worker pool that renders an Application at a commit into a stored bundle of manifests, and the cache of render
//! results.
//!
//! The renderer reports which paths it read. If those paths have the same object IDs at another commit and the
//! parameters are unchanged, the cached bundle is reused. A commit that touches one of 10,000 paths therefore renders
//! one Application. Applications that agree on everything that a render has read share its result.
//!
//! The renderer itself fetches nothing. If a kustomization or chart needs a remote input, this module fetches it with
//! the credentials that the project permits, and renders again.

mod build_environment;
mod cache;
mod cache_copy;
mod cache_file;
mod fetching;
mod helm_values;
mod inputs;
mod memo;
mod plugin_jobs;
mod plugins;
mod recorded_remotes;
mod removed_data;
mod sops;
mod sources;
#[cfg(test)]
mod tests;
mod timeouts;
mod unmarked;
mod unreviewed;
mod work;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, atomic::AtomicBool},
    time::{Duration, Instant},
};

use windlass_decide::planner::{RenderableApplication, RenderedSources};
use windlass_formats::fair::{FairPermit, FairPool};
use windlass_hub_state::{
    blobs::{BundleError, Bundles},
    clock::time_of_day,
    repositories::Repositories,
};
use windlass_model::{
    cluster_values::ValueProblem,
    ids::Digest,
    repository_url::{UrlSecrets, mask_urls},
};
use windlass_protocol::message::ResourceRef;
use windlass_render::{ChartDependency, Limits, MountedTree, ProblemKind, RenderError};
use windlass_rollout::Input;
use windlass_source::{RemoteVersion, Remotes};
use windlass_store::blobs::BlobLease;

pub(crate) use self::unreviewed::{Captured, ChangedBranch, PlanRenderer, is_within_project};
pub use self::{
    build_environment::EnvironmentBuilder,
    cache_copy::RenderCacheCopier,
    cache_file::RenderCacheFile,
    sources::{OpenedSource, SourceRef, revision},
};
use self::{
    cache::RenderCache,
    fetching::FetchedCharts,
    memo::Memo,
    timeouts::{CancelOnDrop, Interruption, Postponement, RenderTimeouts},
    unmarked::Unmarked,
    work::{Attempt, SourceInput, UnstoredBundle, Work, cache_key},
};
pub(crate) use self::{plugin_jobs::Purpose, removed_data::RemovedKinds};
use crate::metrics::{PlannerMetrics, RenderResult};

/// The memory of a string in a collection, in addition to its characters.
const STRING_OVERHEAD: usize = 48;
/// The workers that one project cannot use. A render cannot be interrupted, so another project would wait for a slow one.
const SPARE_WORKERS: usize = 1;
/// How long a render waits for a free worker. This is longer than the queue takes when a whole fleet is rendered.
const WORKER_WAIT_TIMEOUT: Duration = Duration::from_secs(300);

/// Renders Applications with a limited number of workers. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Renderer {
    bundles: Bundles,
    surroundings: Arc<EnvironmentBuilder>,
    limits: Limits,
    timeouts: Arc<RenderTimeouts>,
    workers: FairPool,
    remotes: Remotes,
    cache: Arc<RenderCache>,
    metrics: Arc<PlannerMetrics>,
    plugins: Option<Arc<plugins::PluginRenders>>,
    /// The files that each Application's last render read, by the digest of its UID.
    reads: Arc<Mutex<Memo<unreviewed::KnownReads>>>,
    /// The results of [`Self::removes_data`], by the old and the new bundle.
    removed_data: Arc<Mutex<BTreeMap<(Digest, Digest), RemovedKinds>>>,
    /// The metrics of renders for plans, which are not exported.
    unreported: Arc<PlannerMetrics>,
    /// Set only for a render of a plan.
    captured: Option<Arc<Mutex<Captured>>>,
}

/// The paths that a render read from a tree, each with its object ID, or `None` if the path did not exist.
pub type ReadPaths = BTreeMap<String, Option<String>>;

/// The paths that one Application's manifests depend on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RenderReads {
    /// The paths of each source. All Applications with the same result share this copy.
    shared: Arc<[ReadPaths]>,
    /// The paths that only this Application depends on and that have no object ID, each with the index of its source.
    own: Vec<(usize, String)>,
}

impl RenderReads {
    /// Returns all paths, by source.
    pub(crate) fn by_source(&self) -> Vec<ReadPaths> {
        let mut all = self.shared.to_vec();
        for (source, path) in &self.own {
            if let Some(paths) = all.get_mut(*source) {
                paths.insert(path.clone(), None);
            }
        }
        all
    }

    /// Adds the paths of the commit that the render has read at another place, as it does for a `file://` dependency.
    fn add_originals(&mut self, parts: &[SourceInput]) {
        for (index, (part, read)) in parts.iter().zip(self.shared.iter()).enumerate() {
            let originals = read.keys().filter_map(|path| part.tree.original_of(path));
            self.own.extend(originals.filter(|path| !read.contains_key(path)).map(|path| (index, path)));
        }
    }

    pub(crate) fn paths(&self) -> impl Iterator<Item = &str> {
        self.shared.iter().flat_map(ReadPaths::keys).chain(self.own.iter().map(|(_, path)| path)).map(String::as_str)
    }
}

#[derive(Debug)]
pub struct Rendering {
    /// The rendered bundle, and the information from its manifests that appears in the Application's status.
    pub observed: RenderedSources,
    /// For each source, the files that were skipped because they cannot be parsed as manifests.
    pub(crate) unreadable: Arc<[Vec<String>]>,
    /// Set if the bundle has generated values.
    unmarked: Option<Unmarked>,
    /// Protects the bundle from garbage collection until it is committed.
    pub lease: Option<BlobLease>,
    /// The paths that the result depends on. A commit that changes none of them renders the same bundle. `None` if the
    /// result depends on the commit ID itself.
    pub read: Option<RenderReads>,
    /// Whether the result depends on an input that can change without a commit or an edit: the cluster's capabilities,
    /// the time, a remote resource or a plugin.
    pub(crate) is_volatile: bool,
    /// The remote resources and charts that were fetched.
    pub(crate) remotes: Vec<RemoteVersion>,
    /// The fingerprints of the files that were read, and of the commit if the result depends on it.
    pub inputs: Arc<[Input]>,
}

/// The error for an Application that could not be rendered.
#[derive(Debug)]
pub struct NotRendered {
    /// The error messages, each naming a file, line or field. Each message becomes a separate condition.
    pub problems: Vec<String>,
    /// Whether a retry may succeed, as when a remote input could not be fetched or the hub was busy.
    pub(crate) is_transient: bool,
    /// Whether a chart that the render needs is not signed as the project requires.
    pub(crate) is_unverified: bool,
    /// Whether the render did not finish, so that it shows nothing about the source.
    pub(crate) is_interrupted: bool,
}

impl NotRendered {
    /// The messages are stored, and can quote the URL of a remote input with its credentials.
    fn new(problems: Vec<String>, is_transient: bool) -> Self {
        let problems = problems.iter().map(|problem| mask_urls(problem, UrlSecrets::Possible).into_owned()).collect();
        Self { problems, is_transient, is_unverified: false, is_interrupted: false }
    }
}

impl From<Vec<String>> for NotRendered {
    fn from(problems: Vec<String>) -> Self {
        Self::new(problems, false)
    }
}

/// The reason why one render attempt produced no bundle.
enum AttemptError {
    /// The source with this index needs these remote URLs to be fetched first.
    Remotes(usize, Vec<String>),
    /// The source with this index needs these charts to be fetched first.
    Dependencies(usize, Vec<ChartDependency>),
    /// The source has errors.
    Problems(Vec<String>),
    /// This hub could not do the render. The source itself may be valid.
    Hub(String),
    /// The render has started, and has ended for a cause other than its source.
    Interrupted(String),
    /// An interrupted render waits for its retry.
    Postponed(Postponement),
}

impl AttemptError {
    fn of(index: usize, error: &RenderError) -> Self {
        let (remotes, dependencies) = (error.remotes(), error.dependencies());
        if !remotes.is_empty() {
            return Self::Remotes(index, remotes.into_iter().map(str::to_owned).collect());
        }
        if !dependencies.is_empty() {
            return Self::Dependencies(index, dependencies.into_iter().cloned().collect());
        }
        if error.problems.iter().any(|problem| problem.kind == ProblemKind::Interrupted) {
            return Self::Interrupted(error.to_string());
        }
        Self::Problems(error.problems.iter().map(ToString::to_string).collect())
    }
}

impl Renderer {
    /// Creates a renderer that runs at most `workers` renders of one project at a time, each limited to `timeout`.
    #[must_use]
    pub fn new(
        bundles: Bundles,
        surroundings: EnvironmentBuilder,
        remotes: Remotes,
        limits: Limits,
        timeout: Duration,
        workers: usize,
    ) -> Self {
        let workers = FairPool::limited(workers.saturating_add(SPARE_WORKERS), workers);
        let patience = Arc::new(RenderTimeouts::new(timeout));
        let surroundings = Arc::new(surroundings);
        Self {
            bundles,
            surroundings,
            limits,
            timeouts: patience,
            workers,
            remotes,
            cache: Arc::new(RenderCache::new()),
            metrics: Arc::default(),
            plugins: None,
            reads: Arc::new(Mutex::new(Memo::new())),
            removed_data: Arc::default(),
            unreported: Arc::default(),
            captured: None,
        }
    }

    #[must_use]
    pub fn metrics(&self) -> &PlannerMetrics {
        &self.metrics
    }

    pub(crate) const fn stored_content(&self) -> &Bundles {
        &self.bundles
    }

    /// Shrinks the caches to the size that this number of Applications needs.
    pub(crate) fn fit_caches(&self, applications: usize) {
        self.cache.fit(applications);
        plugin_jobs::lock(&self.reads).fit(applications);
        self.plugins.iter().for_each(|plugins| plugins.fit_cache(applications));
    }

    /// Returns the number of workers that are not rendering.
    #[must_use]
    pub fn idle_workers(&self) -> usize {
        self.workers.free().saturating_sub(SPARE_WORKERS)
    }

    /// Renders an Application from its sources and stores the bundle. `outputs` has the documents of each source that a
    /// plugin has rendered.
    async fn render_sources(
        &self,
        application: &RenderableApplication,
        opened: &[OpenedSource],
        repositories: &Repositories,
        outputs: &[Option<Arc<[String]>>],
    ) -> Result<Rendering, NotRendered> {
        let started = Instant::now();
        let mut result = self.render_with_remotes(application, opened, repositories, outputs).await;
        if let Ok(Rendering { unmarked: Some(unmarked), observed, .. }) = &mut result {
            unmarked.apply(&(self.surroundings.now.0)(), application, observed);
        }
        let labels = [application.application().namespace.as_str(), application.cluster().unwrap_or_default()];
        self.metrics.reconciles.observe(labels, started.elapsed());
        result.inspect_err(|_| self.metrics.count_render(RenderResult::Failed))
    }

    async fn render_with_remotes(
        &self,
        application: &RenderableApplication,
        opened: &[OpenedSource],
        repositories: &Repositories,
        outputs: &[Option<Arc<[String]>>],
    ) -> Result<Rendering, NotRendered> {
        let mut environment = self.surroundings.of(application, &self.bundles);
        environment.lists_cluster_fields = self.is_unreviewed();
        let mut parts = SourceInput::all(application, opened, &environment);
        for (part, output) in parts.iter_mut().zip(outputs) {
            part.environment.plugin_output.clone_from(output);
        }
        self.withhold_secrets(&mut parts);
        let revision = revision(opened.iter().map(|opened| &opened.commit));
        let (mut charts, mut remotes, mut round) = (FetchedCharts::default(), Vec::new(), 0);
        // The loop terminates: each round mounts the missing inputs, and their number is limited.
        loop {
            match self.attempt(application, parts.clone(), &revision, round).await {
                Ok(rendering)
                    if rendering.observed.shares.hub
                        && application.routes().is_some()
                        && application.cluster_values.is_some() =>
                {
                    return Err(vec![format!("clusterValues: {}", ValueProblem::HubObjects)].into());
                }
                Ok(mut rendering) => {
                    rendering.is_volatile |= round > 0;
                    rendering.remotes = remotes;
                    if let Some(read) = rendering.read.as_mut().filter(|_| round > 0) {
                        read.add_originals(&parts);
                    }
                    rendering.observed.warnings.extend(opened.iter().filter_map(|opened| opened.warning.clone()));
                    return Ok(rendering);
                }
                Err(AttemptError::Problems(problems)) => {
                    return Err(problems.into());
                }
                Err(AttemptError::Hub(problem) | AttemptError::Interrupted(problem)) => {
                    return Err(NotRendered::new(vec![problem], true));
                }
                Err(AttemptError::Postponed(Postponement { cause, until, is_transient })) => {
                    let until = until.rfc3339();
                    let problem = format!("{cause}. It is retried from {until}, or on a refresh");
                    return Err(NotRendered { is_interrupted: true, ..NotRendered::new(vec![problem], is_transient) });
                }
                Err(AttemptError::Remotes(index, urls)) => {
                    remotes.extend(self.fetch(application, &urls, repositories, tree(&mut parts, index)?).await?);
                }
                Err(AttemptError::Dependencies(index, wanted)) => {
                    fetching::check_verifiable(application, &wanted, outputs)?;
                    charts.begin(index);
                    let mounted = tree(&mut parts, index)?;
                    remotes.extend(self.fetch_charts(application, wanted, repositories, &mut charts, mounted).await?);
                }
            }
            round += 1;
        }
    }

    /// Returns the shared result for these inputs, or renders and stores one. `round` is the number of earlier attempts
    /// that ended because a remote input was missing.
    async fn attempt(
        &self,
        application: &RenderableApplication,
        parts: Vec<SourceInput>,
        revision: &str,
        round: usize,
    ) -> Result<Rendering, AttemptError> {
        let given_up = Arc::new(AtomicBool::new(false));
        let parts: Arc<[SourceInput]> = parts.into();
        let work = Work::new(self, application, Arc::clone(&parts), revision, &given_up);
        let _waiter = CancelOnDrop(given_up);
        let key = cache_key(work.common, &parts);
        // Files that a user has chosen or uploaded must not influence what is deployed.
        let is_shared = self.captured.is_none() && !application.is_preview;
        let files = Digest::of(format!("{revision} {round}").as_bytes());
        let _running = if is_shared { Some(self.cache.start(&key, files).await) } else { None };
        let permit = tokio::time::timeout(WORKER_WAIT_TIMEOUT, self.workers.acquire(&application.project)).await;
        let permit = permit.map_err(|_| {
            AttemptError::Hub(format!(
                "rendering could not start: the project's share of this hub's render workers (limits.renderers) was \
                 busy for {} s",
                WORKER_WAIT_TIMEOUT.as_secs()
            ))
        })?;
        let (rendered, permit) =
            self.run_in_time(application, work, Digest::keyed(&files.0, &[is_shared.into()]), permit).await?;
        let UnstoredBundle { bundle, shared, rendering } = match rendered {
            Attempt::Known(rendering) => {
                self.metrics.count_render(RenderResult::Cached);
                return Ok(*rendering);
            }
            Attempt::KnownForOtherApis(rendering, shared) => {
                self.metrics.count_render(RenderResult::Cached);
                if is_shared {
                    // The next lookup then needs no list of APIs.
                    self.cache.insert(&key, shared);
                }
                return Ok(*rendering);
            }
            Attempt::New(rendered) => *rendered,
        };
        if self.captured.is_some() {
            return Ok(rendering);
        }
        let stored = self.bundles.save_releasing(bundle, permit).await;
        let lease = stored.map_err(|error| AttemptError::Hub(error.to_string()))?;
        self.metrics.count_render(RenderResult::Rendered);
        if is_shared {
            self.cache.insert(&key, shared);
        }
        Ok(Rendering { lease: Some(lease), ..rendering })
    }

    /// Runs `work` on the worker of `permit`, unless it waits for a retry. `files` identifies its trees.
    async fn run_in_time(
        &self,
        application: &RenderableApplication,
        work: Work,
        files: Digest,
        permit: FairPermit,
    ) -> Result<(Attempt, FairPermit), AttemptError> {
        let project = &application.project;
        let key = (application.application().clone(), Digest::keyed(&work.common.0, &files.0));
        let timeout = self.timeouts.of(project, &key).map_err(AttemptError::Postponed)?;
        // The thread owns the permit, so a render that has timed out occupies its worker until it really ends.
        let running = tokio::task::spawn_blocking(move || (work.run(), permit));
        let interruption = match tokio::time::timeout(timeout, running).await {
            Ok(Ok((Err(AttemptError::Interrupted(cause)), _))) => Interruption::Other(cause),
            Ok(Ok((result, permit))) => {
                self.timeouts.ended(project, &key);
                return Ok((result?, permit));
            }
            Ok(Err(error)) => Interruption::Other(format!("the render task ended abnormally: {error}")),
            Err(_) => Interruption::Timeout,
        };
        let now = time_of_day(&(self.surroundings.now.0)());
        Err(AttemptError::Postponed(self.timeouts.interrupted(project, key, (interruption, timeout), now)))
    }

    /// Waits until the blobs of these leases are stored on a majority of hubs. Call this before proposing their
    /// digests.
    ///
    /// # Errors
    /// Returns a [`BundleError`] that names the hubs that did not respond.
    pub async fn replicate<'a>(&self, leases: impl IntoIterator<Item = &'a BlobLease>) -> Result<(), BundleError> {
        self.bundles.replicate(leases).await
    }

    /// Returns the resource list of each bundle, in order. Returns `None` if this hub cannot read one of them.
    pub async fn indexes(&self, bundles: Vec<Digest>) -> Option<Vec<Arc<Vec<ResourceRef>>>> {
        self.bundles.indexes(bundles).await
    }

    /// Returns an agent's detailed status report, or `None` if no reachable hub has it.
    pub(crate) async fn reported_detail(&self, digest: Digest) -> Option<windlass_protocol::message::Detail> {
        self.bundles.fetch_detail(digest).await
    }

    /// Returns the container images that a query asks for, or `None` if they cannot be read.
    pub(crate) async fn images(
        &self,
        query: windlass_decide::rollouts::images::ImageQuery,
    ) -> Option<Arc<[windlass_decide::rollouts::images::Image]>> {
        self.bundles.images(query).await
    }

    /// Returns the manifests of a stored bundle.
    pub(crate) async fn manifests(&self, bundle: &Digest) -> Result<Vec<serde_json::Value>, BundleError> {
        self.bundles.manifests(bundle).await
    }
}

/// Returns the tree of the source with this index, into which its remote inputs are mounted.
fn tree(parts: &mut [SourceInput], index: usize) -> Result<&mut MountedTree, NotRendered> {
    parts
        .get_mut(index)
        .map(|part| &mut part.tree)
        .ok_or_else(|| vec![format!("spec.sources[{index}] does not exist")].into())
}

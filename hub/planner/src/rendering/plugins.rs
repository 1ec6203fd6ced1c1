//! Renders Applications whose sources use a config management plugin, or may be discovered by one.
//!
//! Invariant: the planner uses a plugin's manifests only through a run in the replicated state
//! ([`PluginRun`]). The same inputs therefore give the same bundle under every leader, whatever the plugin prints. A change of
//! routes replaces the run's bundle, and does not call the plugin.

use std::sync::{Arc, Mutex};

use serde_json::Value;
use tokio::sync::Semaphore;
use windlass_decide::{
    planner::{ApplicationRoutes, RenderableApplication, RenderedSources, Rerouted, inputs},
    projects::PLUGINS_ANNOTATION,
};
use windlass_hub_core::{
    ObjectKey,
    state::{PluginRun, PluginRunChange, ReplacedOutput},
};
use windlass_hub_state::{replica::Replica, repositories::Repositories};
use windlass_model::{
    application_status::ApplicationStatus,
    ids::{Digest, NamespacedName},
};
use windlass_plugin::{CallError, PluginError, Plugins, Repository};
use windlass_protocol::message::BundleRef;
use windlass_render::{PluginCall, Request};

use super::{
    NotRendered, OpenedSource, Renderer, Rendering, build_environment,
    memo::Memo,
    plugin_jobs::{JobKey, JobResult, PluginJobs, Purpose, lock},
    recorded_remotes::{self, RecordedOutput},
    revision, sops,
    work::{self, SourceInput},
};

/// The maximum number of warnings that are recorded with a run.
const WARNINGS_MAX: usize = 16;
/// The estimated memory that the cache needs for each manifest of a bundle.
const BYTES_PER_MANIFEST: usize = 256;

/// The plugins of a hub, and the jobs that call them.
#[derive(Debug)]
pub(super) struct PluginRenders {
    plugins: Plugins,
    replica: Replica,
    jobs: PluginJobs,
    /// Limits the jobs that repeat a failure, so that they leave room for other Applications of the same plugin.
    retries: Semaphore,
    /// The contents of recorded bundles, by the digest of the run's inputs and the routes. Their warnings are those about
    /// the routes.
    observed: Mutex<Memo<RenderedSources>>,
}

impl PluginRenders {
    pub(super) fn fit_cache(&self, applications: usize) {
        lock(&self.observed).fit(applications);
    }
}

/// An Application with at least one source that a plugin may render.
#[derive(Clone)]
struct PluginWork {
    shared: Arc<PluginRenders>,
    application: RenderableApplication,
    opened: Vec<OpenedSource>,
    /// The call for each source, or `None` if the source selects another tool.
    calls: Vec<Option<PluginCall>>,
    /// The permitted plugins that may discover a source.
    candidates: Vec<String>,
    /// The recorded runs of the Application, oldest first.
    runs: Vec<PluginRun>,
    /// The digest of everything that a plugin receives.
    inputs: Digest,
    /// The digest of the sources, their directories and the candidates, on which discovery depends.
    directories: Digest,
}

/// The reason why plugins did not produce a rendering.
enum Failure {
    Plugin(PluginError),
    Render(NotRendered),
}

impl From<Failure> for NotRendered {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Render(error) => error,
            Failure::Plugin(error) => {
                let is_transient = matches!(
                    error,
                    PluginError::Call { error: CallError::Unreachable(_), .. }
                        | PluginError::Discovery { error: CallError::Unreachable(_), .. }
                );
                Self::new(vec![error.to_string()], is_transient)
            }
        }
    }
}

impl Renderer {
    /// Returns the renderer with a client for config management plugins.
    #[must_use]
    pub fn with_plugins(self, plugins: Plugins, replica: Replica) -> Self {
        let retries = Semaphore::new(plugins.settings().concurrency.div_ceil(2));
        let (jobs, observed) = (PluginJobs::default(), Mutex::new(Memo::new()));
        Self { plugins: Some(Arc::new(PluginRenders { plugins, replica, jobs, retries, observed })), ..self }
    }

    /// Renders an Application and stores the bundle. The result's lease protects the bundle until it is committed.
    ///
    /// Waits for plugins, and does not record their output. The planning loop uses `try_render`.
    ///
    /// # Errors
    /// Returns [`NotRendered`] if a source is invalid, a remote input or a plugin fails, or the render times out.
    pub async fn render(
        &self,
        application: &RenderableApplication,
        opened: &[OpenedSource],
        repositories: &Repositories,
    ) -> Result<Rendering, NotRendered> {
        if let Some(work) = Box::pin(self.plugin_work(application, opened)).await? {
            if let Some(rendering) = Box::pin(work.restore(self)).await? {
                return Ok(rendering);
            }
            if let Some(rendering) = self.run_plugins(&work, repositories).await? {
                return Ok(rendering);
            }
        }
        self.render_sources(application, opened, repositories, &[]).await
    }

    /// Renders an Application like [`Self::render`], but calls its plugins even if their output is recorded.
    pub(crate) async fn render_again(
        &self,
        application: &RenderableApplication,
        opened: &[OpenedSource],
        repositories: &Repositories,
    ) -> Result<Rendering, NotRendered> {
        if let Some(work) = Box::pin(self.plugin_work(application, opened)).await?
            && let Some(rendering) = self.run_plugins(&work, repositories).await?
        {
            return Ok(rendering);
        }
        self.render_sources(application, opened, repositories, &[]).await
    }

    /// Waits for the plugins of an Application. Returns `None` if the built-in tools must render it.
    async fn run_plugins(
        &self,
        work: &PluginWork,
        repositories: &Repositories,
    ) -> Result<Option<Rendering>, NotRendered> {
        match Box::pin(work.run(self, repositories, false)).await {
            Ok(rendered) => Ok(rendered.map(|(rendering, _)| rendering)),
            Err(failure) if work.can_skip_discovery(&failure) => Ok(None),
            Err(failure) => Err(failure.into()),
        }
    }

    /// Renders an Application without waiting for a plugin. Returns `None` while a plugin runs in the background.
    pub(crate) async fn try_render(
        &self,
        application: &RenderableApplication,
        opened: &[OpenedSource],
        repositories: &Repositories,
        purpose: Purpose,
    ) -> Result<Option<Rendering>, NotRendered> {
        let Some(work) = Box::pin(self.plugin_work(application, opened)).await? else {
            return self.render_sources(application, opened, repositories, &[]).await.map(Some);
        };
        let (jobs, key) = (&work.shared.jobs, (application.application().clone(), purpose));
        let is_refreshing = jobs.is_refreshing(&key) || (purpose == Purpose::Target && work.has_unfinished_refresh());
        let mut inputs = work.inputs;
        if !is_refreshing && let Some(rendering) = Box::pin(work.restore(self)).await? {
            if purpose != Purpose::Target {
                return Ok(Some(rendering));
            }
            let recorded = (rendering, work.recorded().and_then(|run| run.remotes));
            match Box::pin(recorded_remotes::check(self, (application, opened), repositories, recorded)).await? {
                RecordedOutput::Current(rendering) => return Ok(Some(*rendering)),
                RecordedOutput::Outdated(remotes) => inputs = Digest::of(format!("{inputs} {remotes}").as_bytes()),
            }
        }
        let mut warning = None;
        if !jobs.is_undiscovered(&key, work.directories) {
            let start = |is_retry| {
                let job = PluginWork::clone(&work).run_job(self.clone(), key.clone(), is_retry, is_refreshing);
                tokio::spawn(Box::pin(job)).abort_handle()
            };
            match jobs.poll(&key, inputs, start) {
                Some(JobResult::Undecided(problem)) => warning = Some(problem),
                Some(JobResult::Failed { problems, is_transient }) => {
                    return Err(NotRendered::new(problems, is_transient));
                }
                None | Some(JobResult::Recorded | JobResult::Undiscovered(_)) => return Ok(None),
            }
        }
        let mut rendering = self.render_sources(application, opened, repositories, &[]).await?;
        rendering.observed.warnings.extend(warning);
        // Any new file in a source's directory can make a plugin discover it.
        if let Some(read) = &mut rendering.read {
            let directories = work.calls.iter().enumerate();
            read.own.extend(directories.filter_map(|(index, call)| Some((index, call.as_ref()?.directory.clone()))));
        }
        rendering.is_volatile = true;
        Ok(Some(rendering))
    }

    /// Waits until a plugin job has finished.
    pub(crate) async fn plugin_job_finished(&self) {
        match &self.plugins {
            Some(shared) => shared.jobs.changed.notified().await,
            None => std::future::pending().await,
        }
    }

    /// Returns the Applications to plan again, because a plugin job has finished, or a job or a render must be retried.
    pub(crate) fn take_due(&self) -> Vec<NamespacedName> {
        self.plugins.iter().flat_map(|shared| shared.jobs.take_due()).chain(self.timeouts.take_due()).collect()
    }

    /// Lets the next render of an Application retry a failed plugin job or an interrupted render at once.
    pub(crate) fn end_backoff(&self, application: &NamespacedName) {
        self.timeouts.end_backoff(application);
        self.plugins.iter().for_each(|shared| shared.jobs.end_backoff(application));
    }

    /// Makes the next render of an Application run its plugins again.
    pub(crate) fn refresh_plugins(&self, application: &NamespacedName, uid: &str) {
        if let Some(shared) = self.plugins.as_ref().filter(|shared| shared.may_apply_to(application, uid)) {
            shared.jobs.refresh(application);
        }
    }

    pub(crate) fn cancel_plugin_jobs(&self) {
        self.plugins.iter().for_each(|shared| shared.jobs.clear());
    }

    /// Returns `None` if the built-in tools render all sources of an Application, whatever a plugin would respond.
    async fn plugin_work(
        &self,
        application: &RenderableApplication,
        opened: &[OpenedSource],
    ) -> Result<Option<Box<PluginWork>>, NotRendered> {
        let (name, uid) = (application.application(), application.uid());
        let Some(shared) = self.plugins.clone().filter(|shared| shared.may_apply_to(name, uid)) else {
            return Ok(None);
        };
        let (renderer, application, opened) = (self.clone(), application.clone(), opened.to_vec());
        let preparing =
            tokio::task::spawn_blocking(move || PluginWork::prepare(shared, &renderer, application, opened));
        preparing.await.map_err(|error| transient(&error))?
    }
}

impl PluginRenders {
    /// Fails for a new Application that a stopped sidecar could discover. The built-in tools would deploy its sources as they
    /// are, without the plugin's work.
    fn await_missing_plugins(
        &self,
        application: &RenderableApplication,
        calls: &[Option<PluginCall>],
        runs: &[PluginRun],
    ) -> Result<(), NotRendered> {
        if calls.iter().flatten().all(|call| !call.name.is_empty()) {
            return Ok(());
        }
        // After a restart of the hub, only the recorded runs show which sidecars should exist.
        if let Some(run) = runs.last().filter(|_| calls.iter().flatten().all(|call| call.name.is_empty())) {
            run.plugins.iter().for_each(|plugin| self.plugins.note_discovering(plugin));
        }
        let is_new =
            self.replica.state().assignment(application.application()).is_none_or(|known| known.target.is_none());
        let missing = if is_new { self.plugins.missing() } else { Vec::new() };
        let Some(plugin) = missing.iter().find(|plugin| application.rules.plugins.contains(plugin)) else {
            return Ok(());
        };
        let problem = format!(
            "plugin {plugin} may discover this source, but its sidecar is not running. Start it, or select a tool in the \
             source. If you have removed the plugin, restart the hub"
        );
        Err(NotRendered::new(vec![problem], true))
    }

    fn may_apply_to(&self, application: &NamespacedName, uid: &str) -> bool {
        self.plugins.is_configured() || !self.replica.state().plugin_runs(application, uid).is_empty()
    }
}

impl PluginWork {
    /// Determines the call for each source. Blocks on disk I/O.
    fn prepare(
        shared: Arc<PluginRenders>,
        renderer: &Renderer,
        application: RenderableApplication,
        opened: Vec<OpenedSource>,
    ) -> Result<Option<Box<Self>>, NotRendered> {
        let environment = renderer.surroundings.of(&application, &renderer.bundles);
        let (mut calls, mut directory_ids) = (Vec::new(), Vec::new());
        for (part, own) in SourceInput::all(&application, &opened, &environment).iter().zip(&opened) {
            let SourceInput { source, environment, tree } = part;
            let request = Request { tree, source, environment, limits: &renderer.limits };
            let call = if source.is_ref_only() { Ok(None) } else { windlass_render::plugin_call(&request) };
            let call = call.map_err(|error| vec![error.to_string()])?;
            let id = call.as_ref().map(|call| own.tree.object_id(&call.directory)).transpose();
            directory_ids.push(id.map_err(|error| transient(&error))?);
            calls.push(call);
        }
        let mut candidates = shared.plugins.discovering();
        candidates.retain(|plugin| application.rules.plugins.contains(plugin));
        let runs = shared.replica.state().plugin_runs(application.application(), application.uid()).to_vec();
        runs.iter().flat_map(|run| &run.plugins).for_each(|plugin| shared.plugins.note_in_use(plugin));
        shared.await_missing_plugins(&application, &calls, &runs)?;
        if !calls.iter().flatten().any(|call| call.is_required || !candidates.is_empty() || !runs.is_empty()) {
            return Ok(None);
        }
        let mut sources = serde_json::to_string(&application.sources).unwrap_or_default();
        sources.extend(application.cluster_values.iter().map(|values| values.to_json().to_string()));
        let directories = Digest::of(format!("{sources} {directory_ids:?} {candidates:?}").as_bytes());
        // This digest is stored. If its input changes between Windlass versions, an upgrade runs every plugin again.
        let variables: Vec<_> = calls.iter().map(|call| call.as_ref().map(|call| &call.variables)).collect();
        let other_tools = (calls.len() > 1).then(|| {
            (build_environment::chart_inputs_digest(&environment).to_string(), &environment.kustomize_build_options)
        });
        if environment.capabilities.is_unreadable() {
            return Err(NotRendered::new(vec![windlass_model::cluster_apis::UNREADABLE_APIS.to_owned()], true));
        }
        let naming = renderer.bundles.digest_key_fingerprint().map(|key| key.to_string());
        let all = (&sources, revision(opened.iter().map(|it| &it.commit)), variables, other_tools, naming);
        let mut all = serde_json::to_vec(&all).unwrap_or_default();
        // An output from before the project required signed charts can contain another source's unverified dependency.
        all.extend((calls.len() > 1 && application.rules.charts.is_some()).then_some(b'!'));
        let inputs = Digest::of(&all);
        Ok(Some(Box::new(Self { shared, application, opened, calls, candidates, runs, inputs, directories })))
    }

    fn recorded(&self) -> Option<&PluginRun> {
        self.runs.iter().find(|run| run.inputs == self.inputs)
    }

    /// Returns whether the current state has a hard refresh of these inputs that has not succeeded.
    fn has_unfinished_refresh(&self) -> bool {
        let state = self.shared.replica.state();
        let runs = state.plugin_runs(self.application.application(), self.application.uid());
        runs.iter().any(|run| run.inputs == self.inputs && run.is_refreshing)
    }

    /// Returns the rendering that is recorded for these inputs, if its bundle still exists and has the current routes.
    async fn restore(&self, renderer: &Renderer) -> Result<Option<Rendering>, NotRendered> {
        let Some(run) = self.recorded() else { return Ok(None) };
        run.plugins.iter().try_for_each(|plugin| self.check_permitted(plugin))?;
        let (bundles, digest) = (renderer.bundles.clone(), run.bundle);
        let lease = || {
            let bundles = bundles.clone();
            async move { tokio::task::spawn_blocking(move || bundles.lease(&digest)).await.ok()?.ok()? }
        };
        let routes = self.application.routes().map(ApplicationRoutes::fingerprint);
        let memo = Digest::of(format!("{} {routes:?}", self.inputs).as_bytes());
        let known = lock(&self.shared.observed).get(&memo).filter(|known| known.bundle.digest == digest);
        let (mut observed, lease) = match (known, lease().await) {
            (Some(known), Some(lease)) => (RenderedSources::clone(&known), lease),
            (_, None) if !self.shared.replica.state().bundles().any(|used| used == digest) => return Ok(None),
            _ => {
                // This also fetches the manifests that only other hubs have.
                let manifests = bundles.manifests(&digest).await.map_err(|error| transient(&error))?;
                let Some(Rerouted { manifests: None, warnings }) = self.reroute(&manifests) else { return Ok(None) };
                let bundle = BundleRef::new(digest, revision(self.opened.iter().map(|it| &it.commit)));
                let namespace = self.application.namespace();
                let observed =
                    work::observe(renderer, &manifests, bundle, run.source_type.clone(), namespace, warnings);
                let bytes = manifests.len().saturating_mul(BYTES_PER_MANIFEST);
                lock(&self.shared.observed).insert(memo, observed.clone(), bytes);
                let Some(lease) = lease().await else { return Ok(None) };
                (observed, lease)
            }
        };
        observed.warnings.retain(|warning| !run.warnings.contains(warning));
        observed.warnings.extend(run.warnings.iter().cloned());
        let unreadable = run.unreadable.clone().into();
        let inputs = self.commit_inputs();
        Ok(Some(Rendering {
            unmarked: None,
            observed,
            unreadable,
            lease: Some(lease),
            read: None,
            is_volatile: true,
            remotes: Vec::new(),
            inputs,
        }))
    }

    fn reroute(&self, manifests: &[Value]) -> Option<Rerouted> {
        match self.application.routes() {
            Some(routes) => routes.reroute(manifests, self.shared.replica.state().control_namespace()),
            None => Some(Rerouted { manifests: None, warnings: Vec::new() }),
        }
    }

    /// Records the existing output with the current routes. Returns `false` if the plugins must run instead.
    async fn record_new_routes(&self, renderer: &Renderer) -> Result<bool, NotRendered> {
        let Some(run) = self.recorded().filter(|_| self.application.routes().is_some()) else { return Ok(false) };
        let Ok(stored) = renderer.bundles.manifests(&run.bundle).await else { return Ok(false) };
        let Some(Rerouted { manifests: Some(manifests), .. }) = self.reroute(&stored) else { return Ok(false) };
        let state = self.shared.replica.state();
        let checked = sops::check_hub_objects(&manifests, self.application.namespace(), state.control_namespace());
        checked.map_err(|problem| vec![problem])?;
        let bundles = renderer.bundles.clone();
        let storing = tokio::task::spawn_blocking(move || bundles.put(&manifests));
        let (bundle, lease) = storing.await.map_err(|error| transient(&error))?.map_err(|error| transient(&error))?;
        renderer.bundles.replicate([&lease]).await.map_err(|error| transient(&error))?;
        self.propose(Some(PluginRun { bundle, ..run.clone() })).await.map(|()| true)
    }

    /// Returns the inputs for rollouts. A plugin can read the whole commit and its ID.
    fn commit_inputs(&self) -> Arc<[windlass_rollout::Input]> {
        let mut all = Vec::new();
        for (source, opened) in self.application.sources.iter().zip(&self.opened) {
            all.push(inputs::commit(&inputs::repository_name(&source.repo_url, &source.chart), opened.commit.as_str()));
        }
        all.sort_unstable();
        all.dedup();
        all.into()
    }

    /// Calls the plugins and renders the Application. Returns the rendering and the names of the plugins, or `None` if
    /// no plugin discovers a source.
    async fn run(
        &self,
        renderer: &Renderer,
        repositories: &Repositories,
        is_refreshing: bool,
    ) -> Result<Option<(Rendering, Vec<String>)>, Failure> {
        if !is_refreshing {
            self.check_previous_plugins().map_err(Failure::Render)?;
        }
        let (mut outputs, mut plugins, mut warnings) = (Vec::new(), Vec::new(), Vec::new());
        for ((call, opened), source) in self.calls.iter().zip(&self.opened).zip(&self.application.sources) {
            let Some(call) = call else {
                outputs.push(None);
                continue;
            };
            if !call.name.is_empty() {
                self.check_permitted(&call.name).map_err(Failure::Render)?;
            }
            // Projects never share an archive, because each fetches submodules with its own credentials.
            let identity =
                format!("{} {} {} {}", self.application.project, source.repo_url, source.chart, opened.commit);
            let repository = Repository { identity, tree: Arc::clone(&opened.tree) };
            let output =
                self.shared.plugins.render(call, &repository, &self.candidates).await.map_err(Failure::Plugin)?;
            if let Some(output) = &output {
                if output.expects_credentials {
                    let plugin = &output.plugin;
                    warnings.push(format!(
                        "plugin {plugin}: provideGitCreds is ignored. Give the sidecar its own credentials"
                    ));
                }
                plugins.push(output.plugin.clone());
            }
            outputs.push(output.map(|output| Arc::<[String]>::from(output.documents)));
        }
        if plugins.is_empty() {
            return Ok(None);
        }
        let rendered = renderer.render_sources(&self.application, &self.opened, repositories, &outputs).await;
        let mut rendering = rendered.map_err(|mut error| {
            // With several sources, a problem may come from another tool.
            if let ([plugin], [_]) = (plugins.as_slice(), self.calls.as_slice()) {
                error.problems = error.problems.iter().map(|problem| format!("plugin {plugin}: {problem}")).collect();
            }
            Failure::Render(error)
        })?;
        rendering.observed.warnings.extend(warnings);
        Ok(Some((Rendering { read: None, is_volatile: true, inputs: self.commit_inputs(), ..rendering }, plugins)))
    }

    /// Fails if a plugin that has discovered the Application can no longer be called. A built-in tool would render the
    /// same files to other manifests, and the deployed resources would be pruned.
    fn check_previous_plugins(&self) -> Result<(), NotRendered> {
        if self.calls.iter().flatten().all(|call| !call.name.is_empty()) {
            return Ok(());
        }
        let is_usable =
            |plugin: &&String| self.shared.plugins.contains(plugin) && self.application.rules.plugins.contains(plugin);
        let Some(plugin) = self.runs.last().and_then(|run| run.plugins.iter().find(|it| !is_usable(it))) else {
            return Ok(());
        };
        Err(vec![format!(
            "plugin {plugin} has rendered this Application so far, but its sidecar is not running or the project no \
             longer permits it. Restore the plugin, or request a hard refresh to render the Application without it"
        )]
        .into())
    }

    fn check_permitted(&self, plugin: &str) -> Result<(), NotRendered> {
        if self.application.rules.plugins.contains(plugin) {
            return Ok(());
        }
        let project = &self.application.project;
        Err(vec![format!(
            "plugin {plugin} is not permitted in project {project}. Add it to the project's annotation {PLUGINS_ANNOTATION}"
        )]
        .into())
    }

    /// Returns whether a failure is that of discovery, for an Application that the built-in tools have rendered so far.
    fn can_skip_discovery(&self, failure: &Failure) -> bool {
        let state = self.shared.replica.state();
        matches!(failure, Failure::Plugin(PluginError::Discovery { .. } | PluginError::Archive(_)))
            && self.runs.is_empty()
            && !self.calls.iter().flatten().any(|call| call.is_required)
            && state.assignment(self.application.application()).is_some_and(|known| known.target.is_some())
    }

    async fn run_job(self, renderer: Renderer, key: JobKey, is_retry: bool, is_refreshing: bool) {
        if let Some(run) = self.recorded().filter(|run| is_refreshing && !run.is_refreshing)
            && let Err(NotRendered { problems, is_transient, .. }) =
                self.propose(Some(PluginRun { is_refreshing: true, ..run.clone() })).await
        {
            self.shared.jobs.finish(&key, JobResult::Failed { problems, is_transient });
            return;
        }
        let rerouted = if is_refreshing { Ok(false) } else { self.record_new_routes(&renderer).await };
        match rerouted {
            Ok(false) => {}
            Ok(true) => return self.shared.jobs.finish(&key, JobResult::Recorded),
            Err(NotRendered { problems, is_transient, .. }) => {
                return self.shared.jobs.finish(&key, JobResult::Failed { problems, is_transient });
            }
        }
        let _permit = if is_retry { self.shared.retries.acquire().await.ok() } else { None };
        let repositories = Repositories::new(&self.shared.replica.state(), &renderer.surroundings.sealer);
        let result = match self.run(&renderer, &repositories, is_refreshing).await {
            Ok(Some((rendering, plugins))) => self.record(&renderer, rendering, plugins, key.1, is_refreshing).await,
            Ok(None) if key.1 == Purpose::Target && !self.runs.is_empty() => {
                self.propose(None).await.map(|()| JobResult::Undiscovered(self.directories))
            }
            Ok(None) => Ok(JobResult::Undiscovered(self.directories)),
            Err(failure) if self.can_skip_discovery(&failure) => {
                let problem = NotRendered::from(failure).problems.join("; ");
                Ok(JobResult::Undecided(format!("the source was rendered without a plugin, because {problem}")))
            }
            Err(failure) => Err(failure.into()),
        };
        let failed = |NotRendered { problems, is_transient, .. }| JobResult::Failed { problems, is_transient };
        self.shared.jobs.finish(&key, result.unwrap_or_else(failed));
    }

    async fn record(
        &self,
        renderer: &Renderer,
        rendering: Rendering,
        plugins: Vec<String>,
        purpose: Purpose,
        is_refreshing: bool,
    ) -> Result<JobResult, NotRendered> {
        renderer.replicate(&rendering.lease).await.map_err(|error| transient(&error))?;
        let remotes = recorded_remotes::fingerprint(&rendering.remotes);
        let replaces = |run: &PluginRun| is_refreshing || (purpose == Purpose::Target && run.remotes != remotes);
        let replaced = match self.recorded() {
            Some(run) if replaces(run) && run.bundle != rendering.observed.bundle.digest => self.replaced_output(),
            recorded => recorded.and_then(|run| run.replaced.clone()),
        };
        // The warnings about routes follow the settings, so they are not recorded.
        let mut warnings = rendering.observed.warnings.clone();
        if self.application.routes().is_some() {
            let manifests = renderer.bundles.manifests(&rendering.observed.bundle.digest).await;
            let routed = self.reroute(&manifests.map_err(|error| transient(&error))?);
            warnings.retain(|warning| routed.as_ref().is_none_or(|routed| !routed.warnings.contains(warning)));
        }
        warnings.truncate(WARNINGS_MAX);
        let run = PluginRun {
            inputs: self.inputs,
            bundle: rendering.observed.bundle.digest,
            plugins,
            source_type: rendering.observed.source_type.clone(),
            warnings,
            unreadable: rendering.unreadable.to_vec(),
            replaced,
            is_refreshing: false,
            remotes,
        };
        self.propose(Some(run)).await.map(|()| JobResult::Recorded)
    }

    /// Returns the deployments so far, which have used an earlier output. Returns `None` if there are none.
    fn replaced_output(&self) -> Option<ReplacedOutput> {
        let state = self.shared.replica.state();
        let application = state.object(&ObjectKey::application(self.application.application()))?.value();
        let history_id = ApplicationStatus::of(&application).history().last()?.get("id")?.as_u64()?;
        Some(ReplacedOutput { revision: revision(self.opened.iter().map(|it| &it.commit)), history_id })
    }

    async fn propose(&self, run: Option<PluginRun>) -> Result<(), NotRendered> {
        let change = PluginRunChange {
            application: self.application.application().clone(),
            uid: self.application.uid().to_owned(),
            run,
            replaces: self.recorded().map(|run| run.bundle),
        };
        let proposed = self.shared.replica.propose("hub", "plugin", Vec::new(), change.into()).await;
        proposed.map(drop).map_err(|error| transient(&error))
    }
}

fn transient(error: &impl ToString) -> NotRendered {
    NotRendered::new(vec![error.to_string()], true)
}

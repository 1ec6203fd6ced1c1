//! The work of a render worker for one Application: returns a cached result, or renders all its sources into one
//! bundle.

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Instant,
};

use serde_json::Value;
use windlass_decide::agents::version_table::AGENT_VERSIONS;
use windlass_decide::{
    planner::{ApplicationRoutes, RenderableApplication, RenderedSources},
    settings,
};
use windlass_hub_core::app_of_apps::ApplyTargets;
use windlass_hub_state::blobs::{BundleError, EncodedBundle};
use windlass_model::{
    helm_release::{self, HelmLifecycle, LIFECYCLE_OPTION},
    ids::Digest,
    kinds::ManifestKind,
    manifest,
    resource::ApplicationSource,
    sources,
};
use windlass_protocol::message::BundleRef;
use windlass_render::{
    ApiQueries, BuildEnvironment, EnvironmentReads, HelmSecrets, MountedTree, OwnOverride, Request, Tree as _,
};
use windlass_rollout::Input;

use super::{
    AttemptError, OpenedSource, ReadPaths, RenderReads, Renderer, Rendering,
    cache::{CacheKey, CachedRender},
    inputs::{self, ReadSource},
    sops,
    timeouts::CancellableTree,
};

pub(super) struct Work {
    renderer: Renderer,
    parts: Arc<[SourceInput]>,
    /// The digest of the inputs that count whatever the render reads.
    pub(super) common: Digest,
    /// For each source, whether its spec names `ARGOCD_APP_REVISION`.
    names_commit: Vec<bool>,
    revision: String,
    /// Set if the destination is `in-cluster`.
    routes: Option<ApplicationRoutes>,
    given_up: Arc<AtomicBool>,
}

/// One source of an Application, with the files and build environment that its render can read.
#[derive(Clone)]
pub(super) struct SourceInput {
    pub(super) source: ApplicationSource,
    pub(super) environment: BuildEnvironment,
    pub(super) tree: MountedTree,
}

/// The result of a render worker: a cached bundle or a newly rendered one.
pub(super) enum Attempt {
    Known(Box<Rendering>),
    /// A cached result for other APIs of the cluster, none of which its charts have queried.
    KnownForOtherApis(Box<Rendering>, Arc<CachedRender>),
    New(Box<UnstoredBundle>),
}

/// A newly rendered bundle that has not been stored yet.
pub(super) struct UnstoredBundle {
    pub(super) bundle: EncodedBundle,
    pub(super) shared: Arc<CachedRender>,
    pub(super) rendering: Rendering,
}

pub(super) fn cache_key(common: Digest, parts: &[SourceInput]) -> CacheKey<'_> {
    CacheKey { common, environments: parts.iter().map(|part| &part.environment).collect() }
}

impl Work {
    pub(super) fn new(
        renderer: &Renderer,
        application: &RenderableApplication,
        parts: Arc<[SourceInput]>,
        revision: &str,
        given_up: &Arc<AtomicBool>,
    ) -> Self {
        let (state, routes) = ((renderer.surroundings.now.0)(), application.routes().cloned());
        let routing = routes.as_ref().map(ApplicationRoutes::fingerprint);
        // With a different key for blob names, the same manifests have a different bundle digest.
        let naming = renderer.bundles.digest_key_fingerprint().map(|naming| naming.0);
        let control = state.control_namespace();
        let (mut all, mut names_commit) = (format!("{naming:?} {routing:?} {control:?}"), Vec::new());
        for SourceInput { source, environment, .. } in parts.iter() {
            let source = serde_json::to_string(source).unwrap_or_default();
            let is_named = source.contains("ARGOCD_APP_REVISION");
            let commit = if is_named { environment.revision.as_str() } else { "" };
            // In the control namespace, some manifests belong to the hub's own API.
            let is_control = environment.app_namespace == control;
            all.push_str(&format!("\n{source} {commit:?} {is_control} {}", environment.common_digest()));
            names_commit.push(is_named);
        }
        let (renderer, revision, given_up) = (renderer.clone(), revision.to_owned(), Arc::clone(given_up));
        Self { renderer, parts, common: Digest::of(all.as_bytes()), names_commit, revision, routes, given_up }
    }

    pub(super) fn run(self) -> Result<Attempt, AttemptError> {
        let (cache, key) = (&self.renderer.cache, cache_key(self.common, &self.parts));
        if let Some(known) = cache.candidates(&key).iter().find_map(|known| self.reuse(known)) {
            return Ok(Attempt::Known(Box::new(known)));
        }
        for known in cache.candidates_for_other_apis(&key) {
            if let Some(rendering) = self.reuse(&known) {
                return Ok(Attempt::KnownForOtherApis(Box::new(rendering), known));
            }
        }
        self.render_bundle(&key)
    }

    fn render_bundle(&self, key: &CacheKey<'_>) -> Result<Attempt, AttemptError> {
        let (mut manifests, mut warnings, mut has_charts) = (Vec::new(), Vec::new(), false);
        let (mut types, mut read, mut unreadable) = (Vec::new(), Vec::new(), Vec::new());
        let (mut environment_reads, mut queries, mut own) = (EnvironmentReads::NONE, ApiQueries::default(), Vec::new());
        let (metrics, started) = (&self.renderer.metrics, Instant::now());
        let sources = self.render();
        metrics.observe_worker(started.elapsed());
        for (index, rendered) in sources?.into_iter().enumerate() {
            let found = rendered.map(|mut rendered| {
                metrics.peaks.observe_reads(rendered.usage);
                if let Some(path) = rendered.own_path {
                    rendered.read.remove(&path);
                    own.push((index, path));
                }
                manifests.extend(rendered.manifests);
                warnings.extend(rendered.warnings);
                has_charts |= rendered.has_charts;
                environment_reads = environment_reads | rendered.environment_reads;
                queries.merge(&rendered.api_queries);
                (rendered.source_type.name(), rendered.read, rendered.unreadable)
            });
            let (tool, paths, files) = found.unwrap_or_default();
            types.push(tool);
            read.push(paths);
            unreadable.push(files);
        }
        let namespace = self.parts.first().map_or("", |part| &part.environment.app_namespace);
        warnings.extend(settings::manifest_warnings(&manifests));
        warnings.extend(windlass_model::job_checks::hide_templates(&mut manifests));
        windlass_model::secret_references::reserve_keys(&mut manifests);
        if let Some(routes) = &self.routes {
            warnings.extend(routes.mark(&mut manifests));
            self.check_carried_charts(&mut manifests, &mut warnings)?;
            let state = (self.renderer.surroundings.now.0)();
            let checked = sops::check_hub_objects(&manifests, namespace, state.control_namespace());
            checked.map_err(|problem| AttemptError::Problems(vec![problem]))?;
        }
        warnings.extend(windlass_hub_core::app_of_apps::installs_argo_cd(&manifests));
        let encoded = self.renderer.bundles.encode(&manifests);
        let bundle = encoded.map_err(|error| match error {
            BundleError::TooLarge { .. } => AttemptError::Problems(vec![error.to_string()]),
            _ => AttemptError::Interrupted(error.to_string()),
        })?;
        metrics.peaks.observe_bundle(bundle.sizes);
        let stored = BundleRef::new(bundle.digest, self.revision.clone());
        let observed = observe(&self.renderer, &manifests, stored, sources::join(types), namespace, warnings);
        let unmarked = super::Unmarked::of(&manifests, &self.renderer.bundles);
        self.renderer.capture(manifests, has_charts);
        let inputs = self.inputs(&read, environment_reads);
        let (read, unreadable) = (read.into(), unreadable.into());
        let has_keys = self.parts.iter().any(|part| matches!(part.environment.sops.helm, HelmSecrets::Decrypt { .. }));
        let common = self.common;
        let shared = Arc::new(CachedRender {
            common,
            inputs,
            read,
            environment_reads,
            api_answers: key.api_answers(environment_reads, queries),
            has_charts,
            has_keys,
            observed,
            unmarked,
            unreadable,
        });
        let rendering = self.rendering(&shared, own);
        Ok(Attempt::New(Box::new(UnstoredBundle { bundle, shared, rendering })))
    }

    /// Removes the charts for an agent from manifests that the hub applies itself, at least in part.
    fn check_carried_charts(&self, manifests: &mut Vec<Value>, warnings: &mut Vec<String>) -> Result<(), AttemptError> {
        let Some(SourceInput { environment, .. }) = self.parts.first() else { return Ok(()) };
        let state = (self.renderer.surroundings.now.0)();
        let is_parent = || ApplyTargets::of(manifests, &environment.app_namespace, state.control_namespace()).hub;
        if !manifests.iter().any(helm_release::is_carrier) || !is_parent() {
            return Ok(());
        }
        let problem = format!(
            "{LIFECYCLE_OPTION} does not apply to an app-of-apps: set the sync option {LIFECYCLE_OPTION}=false"
        );
        if environment.helm_lifecycle == HelmLifecycle::Required {
            return Err(AttemptError::Problems(vec![problem]));
        }
        manifests.retain(|manifest| !helm_release::is_carrier(manifest));
        warnings.push(problem);
        Ok(())
    }

    /// Returns for each source whether its commit ID can appear in the manifests. An override file can name it too.
    fn sees_commit(&self, reads: EnvironmentReads) -> Vec<bool> {
        let is_overridden = reads.has_any(EnvironmentReads::REVISION) && !self.names_commit.contains(&true);
        self.names_commit.iter().map(|is_named| *is_named || is_overridden).collect()
    }

    fn inputs(&self, read: &[ReadPaths], reads: EnvironmentReads) -> Arc<[Input]> {
        let sources = self.parts.iter().zip(read).zip(self.sees_commit(reads)).map(|((part, read), sees_commit)| {
            let commit = sees_commit.then_some(part.environment.revision.as_str());
            ReadSource { source: &part.source, tree: &part.tree, read, commit }
        });
        inputs::of(&sources.collect::<Vec<_>>())
    }

    fn render(&self) -> Result<Vec<Option<windlass_render::RenderedSource>>, AttemptError> {
        let awaited = |part: &SourceInput| CancellableTree {
            tree: Arc::new(part.tree.clone()),
            given_up: Arc::clone(&self.given_up),
        };
        let (trees, limits): (Vec<_>, _) = (self.parts.iter().map(awaited).collect(), &self.renderer.limits);
        let parts = self.parts.iter().zip(&trees);
        let requests: Vec<_> = parts
            .map(|(SourceInput { source, environment, .. }, tree)| Request { tree, source, environment, limits })
            .collect();
        let rendered = windlass_render::render_all(&requests);
        if self.parts.iter().any(|part| part.environment.capabilities.is_unreadable()) {
            return Err(AttemptError::Hub(windlass_model::cluster_apis::UNREADABLE_APIS.to_owned()));
        }
        rendered.map_err(|(index, error)| AttemptError::of(index, &error))
    }

    /// Returns a cached result as this Application's, if its files are unchanged.
    fn reuse(&self, known: &CachedRender) -> Option<Rendering> {
        // A plan compares charts with each other, and needs their manifests for that.
        if known.has_charts && self.renderer.is_unreviewed() {
            return None;
        }
        let mut own = Vec::new();
        for (index, (part, read)) in self.parts.iter().zip(known.read.iter()).enumerate() {
            let SourceInput { source, environment, tree } = part;
            if !read.iter().all(|(path, id)| tree.object_id(path).is_ok_and(|now| now == *id)) {
                return None;
            }
            if self.parts.len() > 1 && source.is_ref_only() {
                continue;
            }
            let request = Request { tree, source, environment, limits: &self.renderer.limits };
            let Some(OwnOverride { path, is_absent }) = windlass_render::own_override(&request) else { continue };
            let is_read = read.get(&path).is_some_and(|id| id.is_none() == is_absent);
            let is_applied = is_read && known.environment_reads.has_any(EnvironmentReads::INSTANCE_NAME);
            if !is_absent && !is_applied {
                return None;
            }
            if !is_read {
                own.push((index, path));
            }
        }
        // A bundle that was never rolled out may have been garbage-collected since.
        let lease = self.renderer.bundles.lease(&known.observed.bundle.digest).ok()??;
        Some(Rendering { lease: Some(lease), ..self.rendering(known, own) })
    }

    /// Returns the rendering of this Application from a shared result and the paths of its missing override files.
    fn rendering(&self, shared: &CachedRender, own: Vec<(usize, String)>) -> Rendering {
        let reads = shared.environment_reads;
        let missing = RenderReads { shared: vec![ReadPaths::new(); self.parts.len()].into(), own };
        let mut inputs = [shared.inputs.as_ref(), self.inputs(&missing.by_source(), reads).as_ref()].concat();
        inputs.sort_unstable();
        inputs.dedup();
        let read = RenderReads { shared: Arc::clone(&shared.read), ..missing };
        let bundle = BundleRef { revision: self.revision.clone(), ..shared.observed.bundle.clone() };
        Rendering {
            unmarked: shared.unmarked.clone(),
            observed: RenderedSources { bundle, ..shared.observed.clone() },
            unreadable: Arc::clone(&shared.unreadable),
            lease: None,
            remotes: Vec::new(),
            read: (!self.sees_commit(reads).contains(&true)).then_some(read),
            is_volatile: reads.has_any(EnvironmentReads::CAPABILITIES | EnvironmentReads::TIME_AND_SEED),
            inputs: inputs.into(),
        }
    }
}

impl SourceInput {
    /// Returns the render input of each source: the files of its own commit, plus the files of all sources that have a
    /// `ref`.
    pub(super) fn all(
        application: &RenderableApplication,
        opened: &[OpenedSource],
        environment: &BuildEnvironment,
    ) -> Vec<Self> {
        let sources = || application.sources.iter().zip(opened);
        let part = |(source, own): (&ApplicationSource, &OpenedSource)| {
            let mut tree = MountedTree::new(Arc::clone(&own.tree));
            let mut environment = BuildEnvironment { revision: own.commit.to_string(), ..environment.clone() };
            for (other, files) in sources().filter(|(other, _)| !other.reference.is_empty()) {
                let root = tree.add_reference(&other.reference, Arc::clone(&files.tree));
                environment.references.insert(other.reference.clone(), Some(root));
            }
            Self { source: without_chart_path(source), environment, tree }
        };
        sources().map(part).collect()
    }
}

/// Returns the source with `path` cleared if it is a chart, because a chart's directory is the root of its tree.
fn without_chart_path(source: &ApplicationSource) -> ApplicationSource {
    let path = if source.chart.is_empty() { source.path.clone() } else { String::new() };
    ApplicationSource { path, ..source.clone() }
}

/// Returns the information about a bundle's manifests that planning needs. `namespace` is the destination namespace.
pub(super) fn observe(
    renderer: &Renderer,
    manifests: &[Value],
    bundle: BundleRef,
    source_type: String,
    namespace: &str,
    warnings: Vec<String>,
) -> RenderedSources {
    RenderedSources {
        bundle: BundleRef { min_agent_version: AGENT_VERSIONS.of_manifests(manifests), ..bundle },
        source_type,
        images: manifest::images(manifests),
        kinds: ManifestKind::of_all(manifests),
        shares: ApplyTargets::of(manifests, namespace, (renderer.surroundings.now.0)().control_namespace()),
        warnings,
        marks: None,
    }
}

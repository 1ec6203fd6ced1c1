//! The work of a render worker for one Application: returns a cached result, or renders all its sources into one
//! bundle.

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::{Duration, Instant},
};

use serde_json::Value;
use windlass_decide::{
    planner::{RenderableApplication, RenderedSources},
    settings,
};
use windlass_hub_core::app_of_apps::ApplyTargets;
use windlass_hub_state::blobs::EncodedBundle;
use windlass_model::{ids::Digest, manifest, resource::ApplicationSource, sources};
use windlass_protocol::message::BundleRef;
use windlass_render::{BuildEnvironment, MountedTree, Request, Tree as _};
use windlass_rollout::Input;

use super::{
    AttemptError, OpenedSource, ReadPaths, Renderer, Rendering, build_environment,
    inputs::{self, ReadSource},
    plugin_jobs::lock,
    sops,
    timeouts::CancellableTree,
};

pub(super) struct Work {
    pub(super) renderer: Renderer,
    pub(super) parts: Vec<SourceInput>,
    pub(super) revision: String,
    pub(super) is_in_cluster: bool,
    pub(super) given_up: Arc<AtomicBool>,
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
    New(Box<UnstoredBundle>),
}

/// A newly rendered bundle that has not been stored yet.
pub(super) struct UnstoredBundle {
    pub(super) key: Digest,
    pub(super) chart_inputs: Option<Digest>,
    pub(super) bundle: EncodedBundle,
    pub(super) observed: RenderedSources,
    pub(super) unreadable: Arc<[Vec<String>]>,
    pub(super) read: Arc<[ReadPaths]>,
    pub(super) inputs: Arc<[Input]>,
    /// Whether the result depends only on the paths in `read`, and not on the commit ID.
    pub(super) depends: bool,
}

impl Work {
    pub(super) fn new(
        renderer: &Renderer,
        application: &RenderableApplication,
        parts: Vec<SourceInput>,
        revision: &str,
        given_up: &Arc<AtomicBool>,
    ) -> Self {
        let (renderer, revision, given_up) = (renderer.clone(), revision.to_owned(), Arc::clone(given_up));
        Self { renderer, parts, revision, is_in_cluster: application.is_in_cluster(), given_up }
    }

    pub(super) fn run(self) -> Result<Attempt, AttemptError> {
        let (key, depends) = (self.key(), !self.parts.iter().any(SourceInput::sees_commit));
        if let Some(mut known) = self.cached(&key) {
            known.read = known.read.filter(|_| depends);
            return Ok(Attempt::Known(Box::new(known)));
        }
        let (mut manifests, mut warnings, mut has_charts) = (Vec::new(), Vec::new(), false);
        let (mut types, mut read, mut unreadable) = (Vec::new(), Vec::new(), Vec::new());
        let (metrics, started) = (&self.renderer.metrics, Instant::now());
        let sources = self.render();
        metrics.observe_worker(started.elapsed());
        self.charge(started.elapsed());
        for rendered in sources? {
            let found = rendered.map(|rendered| {
                metrics.peaks.observe_reads(rendered.usage);
                manifests.extend(rendered.manifests);
                warnings.extend(rendered.warnings);
                has_charts |= rendered.has_charts;
                (rendered.source_type.name(), rendered.read, rendered.unreadable)
            });
            let (tool, paths, files) = found.unwrap_or_default();
            types.push(tool);
            read.push(paths);
            unreadable.push(files);
        }
        let namespace = self.parts.first().map_or("", |part| &part.environment.app_namespace);
        if self.is_in_cluster {
            let state = (self.renderer.surroundings.now.0)();
            let checked = sops::check_hub_objects(&manifests, namespace, state.control_namespace());
            checked.map_err(|problem| AttemptError::Problems(vec![problem]))?;
        }
        warnings.extend(settings::manifest_warnings(&manifests));
        warnings.extend(windlass_hub_core::app_of_apps::installs_argo_cd(&manifests));
        let encoded = self.renderer.bundles.encode(&manifests);
        let bundle = encoded.map_err(|error| AttemptError::Problems(vec![error.to_string()]))?;
        metrics.peaks.observe_bundle(bundle.sizes);
        let stored = BundleRef { digest: bundle.digest, revision: self.revision.clone() };
        let observed = observe(&self.renderer, &manifests, stored, sources::join(types), namespace, warnings);
        self.renderer.capture(manifests, has_charts);
        let told = if has_charts { self.chart_inputs() } else { None };
        let inputs = self.inputs(&read);
        let (read, unreadable) = (read.into(), unreadable.into());
        Ok(Attempt::New(Box::new(UnstoredBundle {
            key,
            chart_inputs: told,
            bundle,
            observed,
            unreadable,
            read,
            inputs,
            depends,
        })))
    }

    /// Adds a render to its project's time, unless it is for a plan.
    fn charge(&self, time: Duration) {
        if let Some(part) = self.parts.first().filter(|_| self.renderer.captured.is_none()) {
            *lock(&self.renderer.spent).entry(part.environment.project_name.clone()).or_default() += time;
        }
    }

    fn inputs(&self, read: &[ReadPaths]) -> Arc<[Input]> {
        let sources = self.parts.iter().zip(read).map(|(part, read)| {
            let commit = part.sees_commit().then_some(part.environment.revision.as_str());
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
        windlass_render::render_all(&requests).map_err(|(index, error)| AttemptError::of(index, &error))
    }

    fn cached(&self, key: &Digest) -> Option<Rendering> {
        let known = self.renderer.remembered(key)?;
        let is_unchanged = |(part, read): (&SourceInput, &ReadPaths)| {
            read.iter().all(|(path, id)| part.tree.object_id(path).is_ok_and(|now| now == *id))
        };
        if (known.chart_inputs.is_some() && known.chart_inputs != self.chart_inputs())
            || !self.parts.iter().zip(known.read.iter()).all(is_unchanged)
        {
            return None;
        }
        let digest = known.observed.bundle.digest;
        // A bundle that was never rolled out may have been garbage-collected since.
        let lease = self.renderer.bundles.lease(&digest).ok()??;
        let observed =
            RenderedSources { bundle: BundleRef { digest, revision: self.revision.clone() }, ..known.observed.clone() };
        Some(Rendering {
            observed,
            unreadable: Arc::clone(&known.unreadable),
            lease: Some(lease),
            read: Some(Arc::clone(&known.read)),
            inputs: Arc::clone(&known.inputs),
        })
    }

    /// Returns the digest of the inputs that only Helm charts use. They are the same for all sources.
    fn chart_inputs(&self) -> Option<Digest> {
        self.parts.first().map(|part| build_environment::chart_inputs_digest(&part.environment))
    }

    /// Returns the cache key: a digest of all render inputs except the files and the inputs that only Helm charts use.
    fn key(&self) -> Digest {
        // With a different key for blob names, the same manifests have a different bundle digest.
        let mut text: Vec<u8> =
            self.renderer.bundles.digest_key_fingerprint().iter().flat_map(|naming| naming.0).collect();
        for part in &self.parts {
            text.extend(serde_json::to_vec(&part.source).unwrap_or_default());
            if let Some(output) = &part.environment.plugin_output {
                text.push(1);
                text.extend(output.iter().flat_map(|document| Digest::of(document.as_bytes()).0));
            }
            let BuildEnvironment { app_name, app_namespace, project_name, kustomize_build_options, revision, .. } =
                &part.environment;
            let revision = part.sees_commit().then_some(revision);
            for word in [app_name, app_namespace, project_name, kustomize_build_options].into_iter().chain(revision) {
                text.extend_from_slice(word.as_bytes());
                text.push(0);
            }
            let BuildEnvironment { tracking_name, corrections, is_listed_source, allows_unresolved_secrets, .. } =
                &part.environment;
            text.extend(
                format!("{tracking_name} {corrections:?} {is_listed_source} {allows_unresolved_secrets}").bytes(),
            );
            text.extend(format!("{:?} {}", part.environment.sops, self.is_in_cluster).bytes());
        }
        Digest::of(&text)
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

    /// Returns whether the source uses `ARGOCD_APP_REVISION`, so that the commit ID can appear in the manifests.
    fn sees_commit(&self) -> bool {
        serde_json::to_string(&self.source).is_ok_and(|source| source.contains("ARGOCD_APP_REVISION"))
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
        bundle,
        source_type,
        images: manifest::images(manifests),
        kinds: manifests.iter().map(kind).collect(),
        shares: ApplyTargets::of(manifests, namespace, (renderer.surroundings.now.0)().control_namespace()),
        warnings,
    }
}

fn kind(manifest: &Value) -> (String, String, String) {
    let (group, _) = manifest::group_version(manifest);
    (group.to_owned(), manifest::kind(manifest).to_owned(), manifest::namespace(manifest).to_owned())
}

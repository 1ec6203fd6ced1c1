//! Renders unreviewed files for a plan, and remembers which files the deployed manifests were rendered from.
//!
//! Invariant: such a render stores no blob, and changes neither the render cache nor the timeouts and metrics of real
//! renders. It gets neither SOPS keys nor the seed of the deployed random values, which a chart could print. A forecast
//! renders only what its user may deploy, so it gets both.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use serde_json::Value;
use windlass_decide::planner::RenderableApplication;
use windlass_formats::fair::FairPool;
use windlass_hub_core::ObjectRecord;
use windlass_hub_state::{blobs::BundleError, repositories::Repositories};
use windlass_model::ids::Digest;
use windlass_protocol::message::BundleRef;
use windlass_render::{GitDirectory, HelmSecrets, MountedTree, Randomness, Tree};
use windlass_source::{RemoteVersion, Repository};

use super::{
    NotRendered, OpenedSource, RenderReads, Renderer, Rendering, STRING_OVERHEAD, plugin_jobs::lock,
    timeouts::RenderTimeouts, work::SourceInput,
};

/// The interval at which a plan checks whether the real renders have finished.
const YIELD_STEP: Duration = Duration::from_millis(20);
/// The number of such checks after which a render of a plan starts anyway, so that a busy hub still finishes plans.
const YIELDS_MAX: usize = 50;

/// The branch that a plan would change.
pub(crate) trait ChangedBranch: std::fmt::Debug + Send + Sync {
    /// Returns whether an input that tracks this revision of this repository would get the change.
    fn reaches(&self, url: &str, revision: &str) -> bool;

    /// Returns the changed files, or `None` if the submodules may have changed too.
    fn files(&self) -> Option<Arc<dyn Tree>>;
}

/// The results of one render that a real render would store or discard.
#[derive(Debug, Default)]
pub(crate) struct Captured {
    /// The manifests, or `None` if the render cache had the bundle.
    pub(crate) manifests: Option<Vec<Value>>,
    pub(crate) has_charts: bool,
    /// Whether the render was refused a key, or a repository outside the project.
    pub(crate) is_restricted: bool,
    /// The remote resources and charts that the render asked for, without their versions.
    pub(crate) remotes: BTreeSet<String>,
    /// The one of them that is not among `permitted_remotes`.
    pub(crate) refused_remote: Option<String>,
    /// The change, if the render is of its side. Such a render is confined to the repositories of its project.
    change: Option<Arc<dyn ChangedBranch>>,
    permitted_remotes: Option<BTreeSet<String>>,
    /// Whether the result must equal that of a real render.
    is_exact: bool,
}

impl Captured {
    /// Returns the start of a render. With a `change`, it fetches only repositories of its project, and of those only
    /// `permitted_remotes`, if given.
    pub(crate) fn new(change: Option<Arc<dyn ChangedBranch>>, permitted_remotes: Option<BTreeSet<String>>) -> Self {
        Self { change, permitted_remotes, ..Self::default() }
    }

    /// Returns the start of a render for a request that the API has authorized.
    pub(crate) fn for_forecast() -> Self {
        Self { is_exact: true, ..Self::default() }
    }
}

/// The files from which a bundle of one generation of an Application was rendered.
#[derive(Debug)]
pub(crate) struct KnownReads {
    generation: u64,
    bundle: Digest,
    /// The commit of each source, separated by commas.
    pub(crate) revision: String,
    pub(crate) read: RenderReads,
    pub(crate) remotes: Box<[RemoteVersion]>,
}

/// The renderer of all plans on one hub. Its workers are separate from those of real renders.
#[derive(Debug)]
pub(crate) struct PlanRenderer {
    real: Renderer,
    workers: FairPool,
    count: usize,
}

/// Returns whether a repository is in the `sourceRepos` of the project that it was looked up for, or is scoped to it.
pub(crate) fn is_within_project(repository: &Repository) -> bool {
    let scope = repository.origin().scope;
    !scope.is_unlisted || !scope.project.is_empty()
}

impl PlanRenderer {
    /// Creates a renderer with as many workers as `real`, which must be idle.
    pub(crate) fn new(real: Renderer) -> Self {
        let count = real.idle_workers();
        Self { real, workers: FairPool::new(count), count }
    }

    /// Renders an Application without storing anything.
    pub(crate) async fn render(
        &self,
        application: &RenderableApplication,
        opened: &[OpenedSource],
        repositories: &Repositories,
        captured: Captured,
    ) -> (Result<Rendering, NotRendered>, Captured) {
        for _ in (0..YIELDS_MAX).take_while(|_| self.real.idle_workers() < self.count) {
            tokio::time::sleep(YIELD_STEP).await;
        }
        let captured = Arc::new(Mutex::new(captured));
        let renderer = Renderer {
            workers: self.workers.clone(),
            timeouts: Arc::new(RenderTimeouts::new(self.real.timeouts.whole())),
            metrics: Arc::clone(&self.real.unreported),
            captured: Some(Arc::clone(&captured)),
            ..self.real.clone()
        };
        let result = Box::pin(renderer.render(application, opened, repositories)).await;
        (result, std::mem::take(&mut *lock(&captured)))
    }

    pub(crate) async fn manifests(&self, bundle: &Digest) -> Result<Vec<Value>, BundleError> {
        self.real.bundles.manifests(bundle).await
    }

    /// Returns the renderer for code that only reads stored bundles and reports.
    pub(crate) fn reader(&self) -> Renderer {
        self.real.clone()
    }

    pub(crate) const fn stored_content(&self) -> &windlass_hub_state::blobs::Bundles {
        self.real.stored_content()
    }

    /// Returns the resources of a bundle without reading their manifests.
    pub(crate) async fn index(&self, bundle: Digest) -> Option<Arc<Vec<windlass_protocol::message::ResourceRef>>> {
        self.real.bundles.indexes(vec![bundle]).await?.pop()
    }

    /// Returns a part of an agent's detailed status report. It is fetched from another hub if this one lacks it.
    pub(crate) async fn report<T: serde::de::DeserializeOwned + Send + 'static>(&self, digest: Digest) -> Option<T> {
        self.real.bundles.fetch_json(digest).await
    }

    /// Returns the container images that a query asks for, or `None` if they cannot be read.
    pub(crate) async fn images(
        &self,
        query: windlass_decide::rollouts::images::ImageQuery,
    ) -> Option<Arc<[windlass_decide::rollouts::images::Image]>> {
        self.real.images(query).await
    }

    /// Returns an agent's detailed status report, if this hub has it.
    pub(crate) async fn detail(&self, digest: Digest) -> Option<Value> {
        let bundles = self.real.bundles.clone();
        tokio::task::spawn_blocking(move || bundles.detail(&digest)).await.ok()?
    }

    pub(crate) fn note_reads(&self, record: &ObjectRecord, rendering: &Rendering) {
        self.real.note_reads(record, rendering);
    }

    /// Returns the files from which `bundle` was rendered for the current spec of an Application, if they are known.
    pub(crate) fn reads(&self, record: &ObjectRecord, bundle: Digest) -> Option<Arc<KnownReads>> {
        let known = lock(&self.real.reads).get(&Digest::of(record.uid.as_bytes()))?;
        (known.generation == record.generation && known.bundle == bundle).then_some(known)
    }
}

impl Renderer {
    /// Remembers the files that a rendering of a stored Application has read. Only plans use them.
    pub(crate) fn note_reads(&self, record: &ObjectRecord, rendering: &Rendering) {
        let Some(read) = rendering.read.clone() else { return };
        let remotes: Box<[RemoteVersion]> = rendering.remotes.as_slice().into();
        let bytes = read.paths().map(|path| path.len() + 3 * STRING_OVERHEAD).sum::<usize>() + size_of_val(&*remotes);
        let BundleRef { digest: bundle, revision, .. } = rendering.observed.bundle.clone();
        let known = KnownReads { generation: record.generation, bundle, revision, read, remotes };
        lock(&self.reads).insert(Digest::of(record.uid.as_bytes()), known, bytes);
    }

    /// Returns whether this render is for a plan, whose files no user with write access has chosen.
    pub(super) fn is_unreviewed(&self) -> bool {
        self.captured.as_ref().is_some_and(|captured| !lock(captured).is_exact)
    }

    /// Passes newly rendered manifests to the plan, if this render is for one.
    pub(super) fn capture(&self, manifests: Vec<Value>, has_charts: bool) {
        if let Some(captured) = &self.captured {
            let mut captured = lock(captured);
            (captured.manifests, captured.has_charts) = (Some(manifests), has_charts);
        }
    }

    /// Withholds the project's SOPS keys from a plan, and gives its charts a seed that does not reveal the real one.
    pub(super) fn withhold_secrets(&self, parts: &mut [SourceInput]) {
        let Some(captured) = self.captured.as_ref().filter(|_| self.is_unreviewed()) else { return };
        for SourceInput { environment, .. } in parts {
            if let Randomness::Kept(chance) = &mut environment.chance {
                chance.seed = Digest::keyed(&chance.seed, b"plan").0;
            }
            if !matches!(environment.sops.helm, HelmSecrets::Refuse) {
                environment.sops.helm = HelmSecrets::Unavailable("a plan does not decrypt Helm value files".to_owned());
                lock(captured).is_restricted = true;
            }
        }
    }

    /// Replaces a mounted remote base with the files of the plan's change, if it tracks the changed branch.
    pub(super) fn mount_change(&self, url: &str, mounted: &mut MountedTree) -> Result<(), NotRendered> {
        let (Some(captured), Some(directory)) = (&self.captured, GitDirectory::parse(url)) else { return Ok(()) };
        let mut captured = lock(captured);
        let change = captured.change.as_ref().filter(|it| it.reaches(&directory.repository, &directory.reference));
        let obstacle = match change.map(|change| change.files()) {
            None => return Ok(()),
            // An uploaded kustomization could read every file of the mounted repository.
            Some(_) if captured.permitted_remotes.is_some() => {
                "uploaded files need the RBAC permission `applications, override` for that: push the change, and plan \
                 it with --revision"
            }
            Some(None) => "a submodule or a symbolic link may have changed: review the change without a plan",
            Some(Some(files)) => {
                mounted.add_repository(&directory, files);
                return Ok(());
            }
        };
        captured.is_restricted = true;
        Err(vec![format!("it has a remote base on the changed branch, and {obstacle}")].into())
    }

    /// Fails if this render is confined, and may not fetch `part` of `repository`, which is a path or a chart.
    pub(super) fn check_reach(
        &self,
        application: &RenderableApplication,
        part: &str,
        repository: impl FnOnce() -> Repository,
    ) -> Result<(), NotRendered> {
        let Some(captured) = &self.captured else { return Ok(()) };
        let (repository, mut captured) = (repository(), lock(captured));
        let remote = format!("{part:?} from {}", windlass_decide::access::without_password(&repository.url));
        captured.remotes.insert(remote.clone());
        if captured.change.is_none() || is_within_project(&repository) {
            if captured.permitted_remotes.as_ref().is_none_or(|permitted| permitted.contains(&remote)) {
                return Ok(());
            }
            captured.refused_remote = Some(remote);
            return Err(vec!["permission denied".to_owned()].into());
        }
        captured.is_restricted = true;
        let (url, project) = (windlass_decide::access::without_password(&repository.url), &application.project);
        Err(vec![format!("a plan does not fetch {url}, because it is not in the sourceRepos of project {project}")]
            .into())
    }
}

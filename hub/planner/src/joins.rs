//! Renders the Applications of newly added clusters as of an earlier rollout, for the rollout controller.

use std::sync::Arc;

use futures::{StreamExt as _, stream};
use windlass_decide::{
    planner::joins::{EarlierSet, PreparedJoin, RenderableJoin, pinned_revision},
    status::event_messages::EventContent,
};
use windlass_generate::{GenerateLimits, GeneratorRun};
use windlass_hub_core::{ObjectKey, State};
use windlass_hub_state::{replica::Replica, repositories::Repositories, sealing::Sealer};
use windlass_model::{ids::NamespacedName, sources};
use windlass_rollout::{JoinRender, Recipe};
use windlass_source::Sources;
use windlass_store::blobs::BlobLease;

use crate::{
    events,
    generator_trees::{self, ROUNDS_MAX, Trees},
    previews::Previews,
    providers::Providers,
    rendering::{OpenedSource, Renderer, SourceRef},
};

/// The maximum number of Applications that one call renders at the same time.
const IN_FLIGHT: usize = 64;

/// Renders Applications from the [`Recipe`] of a rollout. Cheap to clone.
#[derive(Clone)]
pub struct JoinRenderer {
    pub(crate) replica: Replica,
    pub(crate) sources: Sources,
    pub(crate) providers: Providers,
    pub(crate) renderer: Renderer,
    pub(crate) sealer: Arc<Sealer>,
    pub(crate) limits: GenerateLimits,
}

impl std::fmt::Debug for JoinRenderer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JoinRenderer").finish_non_exhaustive()
    }
}

/// An Application that could not be rendered from a recipe.
#[derive(Clone, Debug)]
pub(crate) struct JoinFailure {
    /// The pinned revisions that failed. It is empty if the failure came before they were looked up.
    revision: String,
    reason: String,
}

impl JoinFailure {
    fn new(revision: &str, reason: &impl ToString) -> Self {
        Self { revision: revision.to_owned(), reason: reason.to_string() }
    }
}

type Joined = Result<(JoinRender, Option<BlobLease>), JoinFailure>;

impl JoinRenderer {
    /// Generates the ApplicationSet of `recipe` for the current clusters, and renders `applications` at the pinned
    /// revisions. Returns one result per Application, in order. The bundles are stored on a majority of hubs.
    pub async fn render(
        &self,
        set: &ObjectKey,
        recipe: &Recipe,
        applications: &[NamespacedName],
    ) -> Vec<(NamespacedName, JoinRender)> {
        let state = self.replica.state();
        let repositories = Repositories::new(&state, &self.sealer);
        let sources = JoinSources {
            sources: &self.sources,
            providers: &self.providers,
            repositories: &repositories,
            limits: self.limits,
        };
        let mut joined: Vec<Joined> = match sources.prepare(&state, (set, recipe), applications).await {
            Ok(prepared) => {
                let rendering: Vec<_> = prepared.into_iter().map(|one| self.join(sources, one, recipe)).collect();
                stream::iter(rendering).buffered(IN_FLIGHT).collect().await
            }
            Err(failure) => applications.iter().map(|_| Err(failure.clone())).collect(),
        };
        let leases: Vec<BlobLease> = joined.iter_mut().flatten().filter_map(|(_, lease)| lease.take()).collect();
        let stored = self.renderer.replicate(&leases).await;
        let mut results = Vec::with_capacity(joined.len());
        for (name, result) in applications.iter().zip(joined) {
            let result = match (result, &stored) {
                (Ok((JoinRender::Done(version), _)), Err(error)) => {
                    self.report(name, JoinFailure::new(&version.bundle.revision, error), recipe).await
                }
                (Ok((result, _)), _) => result,
                (Err(failure), _) => self.report(name, failure, recipe).await,
            };
            results.push((name.clone(), result));
        }
        results
    }

    async fn join(&self, sources: JoinSources<'_>, prepared: PreparedJoin, recipe: &Recipe) -> Joined {
        let Some(opened) = Box::pin(sources.open(prepared, recipe)).await? else {
            return Ok((JoinRender::Absent, None));
        };
        let OpenedJoin { join, sources: opened, revision } = opened;
        let rendered = Box::pin(self.renderer.render(&join.render, &opened, sources.repositories)).await;
        let rendering = rendered.map_err(|refused| JoinFailure::new(&revision, &refused.problems.join("; ")))?;
        let result = join.finish(rendering.observed, &rendering.inputs);
        Ok((result.map_err(|reason| JoinFailure::new(&revision, &reason))?, rendering.lease))
    }

    async fn report(&self, application: &NamespacedName, failure: JoinFailure, recipe: &Recipe) -> JoinRender {
        let JoinFailure { mut revision, reason } = failure;
        if let Some(first) = recipe.revisions.first().filter(|_| revision.is_empty()) {
            revision.clone_from(&first.resolved);
        }
        tracing::info!(%application, revision, reason, "failed to render a new cluster's Application at the revision that the other clusters run");
        let content = EventContent::earlier_revision_failed(&revision, &reason);
        events::write_event(&self.replica, &ObjectKey::application(application), content).await;
        JoinRender::Failed
    }
}

/// Reads everything that the render of a joining Application needs, and stores nothing.
#[derive(Clone, Copy)]
pub(crate) struct JoinSources<'a> {
    pub(crate) sources: &'a Sources,
    pub(crate) providers: &'a Providers,
    pub(crate) repositories: &'a Repositories,
    pub(crate) limits: GenerateLimits,
}

/// A joining Application with its sources at the revisions of a recipe.
pub(crate) struct OpenedJoin {
    pub(crate) join: RenderableJoin,
    pub(crate) sources: Vec<OpenedSource>,
    revision: String,
}

impl JoinSources<'_> {
    /// Returns `applications` as the ApplicationSet of a recipe generates them for the clusters in `state`, in order.
    pub(crate) async fn prepare(
        &self,
        state: &Arc<State>,
        (set, recipe): (&ObjectKey, &Recipe),
        applications: &[NamespacedName],
    ) -> Result<Vec<PreparedJoin>, JoinFailure> {
        Ok(match self.generate(state, set, recipe).await? {
            Some((earlier, run)) => earlier.prepare(state, &self.repositories.applications(state), &run, applications),
            None => applications.iter().map(|_| PreparedJoin::Absent).collect(),
        })
    }

    /// Returns `None` if the recipe does not generate the Application, or does not pin one of its sources.
    pub(crate) async fn open(
        &self,
        prepared: PreparedJoin,
        recipe: &Recipe,
    ) -> Result<Option<OpenedJoin>, JoinFailure> {
        let join = match prepared {
            PreparedJoin::Absent => return Ok(None),
            PreparedJoin::Blocked(reason) => return Err(JoinFailure::new("", &reason)),
            PreparedJoin::Render(join) => *join,
        };
        let named = SourceRef::followed(&join.render, self.repositories);
        let pins = named.iter().map(SourceRef::key);
        let pins = pins.map(|(origin, reference)| pinned_revision(recipe, &origin.url, &origin.chart, &reference));
        let Some(revisions) = pins.collect::<Option<Vec<&str>>>() else { return Ok(None) };
        let revision = sources::join(revisions.iter().copied());
        let mut commits = Vec::with_capacity(named.len());
        for (one, pinned) in named.iter().zip(&revisions) {
            let commit = self.sources.resolve_pinned(&one.repository, pinned).await;
            commits.push(commit.map_err(|error| JoinFailure::new(&revision, &error))?);
        }
        let reader = self.repositories.reader(self.sources, &join.render.rules);
        let opened = OpenedSource::all(&reader, &named, commits).await;
        let sources = opened.map_err(|error| JoinFailure::new(&revision, &error))?;
        Ok(Some(OpenedJoin { join, sources, revision }))
    }

    /// Runs the recipe's generators. Returns `None` if the ApplicationSet is gone or reads a reference that is not pinned.
    async fn generate(
        &self,
        state: &Arc<State>,
        set: &ObjectKey,
        recipe: &Recipe,
    ) -> Result<Option<(Arc<EarlierSet>, GeneratorRun)>, JoinFailure> {
        let Some(earlier) = EarlierSet::of(state, set, recipe).map(Arc::new) else { return Ok(None) };
        let reader = self.repositories.reader_for_set(
            self.sources,
            state,
            &windlass_decide::access::SetLimits::restricted(state, &earlier.value),
        );
        let clusters = Arc::new(earlier.clusters(state));
        // Like a preview, this run waits for providers and does not start polling them.
        let (reservation, _cancel) = Previews::new(self.limits).begin();
        let trees = Trees::new(Arc::clone(state), self.providers.clone());
        let mut trees = trees.map_err(|error| JoinFailure::new("", &error))?.for_preview(reservation);
        for _ in 0..ROUNDS_MAX {
            let (name, shared, clusters, limits) =
                (set.name.clone(), Arc::clone(&earlier), Arc::clone(&clusters), self.limits);
            let generating = tokio::task::spawn_blocking(move || {
                let settled = std::collections::BTreeMap::new();
                (windlass_generate::generate_again(&name, &shared.spec, &clusters, &trees, &limits, &settled), trees)
            });
            let (run, returned) = generating.await.map_err(|error| JoinFailure::new("", &error))?;
            trees = returned;
            let requested = trees.take_requested();
            let missing = trees.missing(&requested);
            if missing.is_empty() {
                run.result.as_ref().map_err(|error| JoinFailure::new("", error))?;
                return Ok(Some((earlier, run)));
            }
            for (url, written) in missing {
                let reference = generator_trees::reference(&written);
                let Some(revision) = pinned_revision(recipe, &url, "", reference) else { return Ok(None) };
                let repository = reader.repository(&url);
                let failure = |error| JoinFailure::new(revision, &error);
                let commit = self.sources.resolve_pinned(&repository, revision).await.map_err(failure)?;
                let tree = reader.tree(&repository, reference, &commit).await.map_err(failure)?;
                trees.insert((url, written), Ok(tree));
            }
        }
        Err(JoinFailure::new(
            "",
            &"cannot generate the Applications: the generators kept requesting further Git revisions, and the hub \
                reached its limit of fetch attempts",
        ))
    }
}

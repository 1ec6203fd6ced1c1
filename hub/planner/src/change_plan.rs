//! Computes what merging a revision would do to the fleet, for `windlass plan`. It runs on any hub.
//!
//! A plan first selects the Applications and ApplicationSets that read a changed file. It then follows the change from
//! parents to children on a [`Draft`], with the generators and checks of a real pass. Finally it renders each affected
//! Application, compares it with the hub's manifests, and evaluates the rollout rules.

mod applications;
mod confined_tree;
mod effects;
mod forecast;
mod hierarchy;
mod impact;
mod merge;
mod overlay;
mod readable;
mod resources;
mod revisions;
mod running;
mod sets;
mod sops;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt as _, stream};
use serde_json::Value;
use windlass_decide::{
    access::PlanAccess,
    agents::rules::access::masked_annotations,
    change_plan::{ChangePlan, Draft, PlanBuilder, PlanRequest, PlannedChange, dependency_findings, living},
    planner::{Applications, Renders},
    projects::{PermittedPlugins, SourceRules},
    rollouts::{
        Controller,
        images::{ImageIndex, ImageReader},
    },
};
use windlass_formats::fair::FairPool;
use windlass_generate::GenerateLimits;
use windlass_hub_core::{ObjectKey, State};
use windlass_hub_state::{calendar::CronCalendar, repositories::Repositories, sealing::Sealer};
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::Kind,
};
use windlass_rollout::{Comparison, KeptFields};
use windlass_source::Sources;

use self::{hierarchy::Followed, readable::ReadableInputs, revisions::ProposedChange};
use crate::{
    deployed::DeployedBundles,
    previews::Previews,
    providers::Providers,
    rendering::{PlanRenderer, Renderer},
};

/// The maximum number of plans that one hub computes at the same time. Others wait.
const RUNNING_MAX: usize = 3;
/// The same for one account or project, which leaves a slot for the others.
const RUNNING_PER_TENANT: usize = 2;
/// The same two limits for forecasts, which a user waits for in a dialog and which therefore do not queue behind plans.
const FORECASTS_MAX: (usize, usize) = (4, 3);
/// The maximum duration of a plan, including its wait for other plans.
const PLAN_TIMEOUT: Duration = Duration::from_secs(300);
/// The maximum number of Applications that one plan renders or compares at the same time.
const IN_FLIGHT: usize = 32;
/// The maximum number of different manifests that a plan compares with quarantined ones.
const CANDIDATES_MAX: usize = 200;
/// The maximum number of rounds of such comparisons. The result of one can make the rules request another.
const COMPARISON_ROUNDS_MAX: usize = 3;
/// The maximum number of checks of the images. They request the running versions, the earlier steps and the own step in turn.
const IMAGE_ROUNDS_MAX: usize = 5;

/// The reason why no plan could be made. Problems of single objects are part of the plan instead.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    #[error("{0}")]
    Invalid(String),
    /// A later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
}

/// Computes plans and forecasts. Cheap to clone.
#[derive(Clone)]
pub struct ChangePlanner(Arc<PlanServices>);

struct PlanServices {
    renderer: PlanRenderer,
    sources: Sources,
    providers: Providers,
    sealer: Arc<Sealer>,
    previews: Previews,
    deployed: DeployedBundles,
    running: FairPool,
    forecasts: FairPool,
}

impl std::fmt::Debug for ChangePlanner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ChangePlanner").finish_non_exhaustive()
    }
}

/// The inputs of one plan. Credentials, permissions and source rules come only from the live state.
struct PlanRun {
    services: Arc<PlanServices>,
    live: PlanState,
    access: PlanAccess,
    repositories: Repositories,
    change: Arc<ProposedChange>,
    /// The source rules of each live project, with only the plugins that it permits for plans.
    rules: BTreeMap<String, Arc<SourceRules>>,
    /// The annotations of Secrets that are masked.
    masked: Vec<String>,
    readable: ReadableInputs,
}

/// A live or draft state, with its projects and clusters prepared for checking Applications.
#[derive(Clone)]
struct PlanState {
    state: Arc<State>,
    applications: Arc<Applications>,
    /// Whether the projects or settings may differ from the live ones.
    has_new_settings: bool,
}

/// The results from which the rollouts of a plan are computed.
struct RolloutInputs {
    stage: PlanState,
    renders: Renders,
    changed: BTreeSet<NamespacedName>,
    repetitions: BTreeMap<Comparison, KeptFields>,
}

/// The files that an evaluation reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Side {
    /// The head of the base branch.
    Base,
    /// The unreviewed change.
    Proposed,
}

impl ChangePlanner {
    /// Creates a planner that reads the cache of `renderer`. Call this before the renderer is used.
    #[must_use]
    pub fn new(
        renderer: Renderer,
        sources: Sources,
        providers: Providers,
        sealer: Arc<Sealer>,
        deployed: DeployedBundles,
        limits: GenerateLimits,
    ) -> Self {
        let (renderer, previews) = (PlanRenderer::new(renderer), Previews::new(limits));
        Self(Arc::new(PlanServices {
            renderer,
            sources,
            providers,
            sealer,
            previews,
            deployed,
            running: FairPool::limited(RUNNING_MAX, RUNNING_PER_TENANT),
            forecasts: FairPool::limited(FORECASTS_MAX.0, FORECASTS_MAX.1),
        }))
    }

    /// Returns the effect of a change on `live`. `tenant` names the caller's share. Dropping the future cancels the plan.
    ///
    /// # Errors
    /// Returns [`PlanError`] if the request is invalid, the repository cannot be read, or the plan times out.
    pub async fn plan(
        &self,
        live: Arc<State>,
        request: PlanRequest,
        access: PlanAccess,
        tenant: &str,
    ) -> Result<ChangePlan, PlanError> {
        let planning = async {
            let _turn = self.0.running.acquire(tenant).await;
            Box::pin(self.start(live, request, access)).await?.finish().await
        };
        tokio::time::timeout(PLAN_TIMEOUT, Box::pin(planning)).await.unwrap_or_else(|_| {
            Err(PlanError::Unavailable(format!(
                "the plan did not finish within {} s; a hub computes {RUNNING_PER_TENANT} plans at a time for one \
                 account or project. Try again later",
                PLAN_TIMEOUT.as_secs()
            )))
        })
    }

    async fn start(
        &self,
        state: Arc<State>,
        request: PlanRequest,
        access: PlanAccess,
    ) -> Result<Arc<PlanRun>, PlanError> {
        let repositories = Repositories::new(&state, &self.0.sealer);
        let (live, all, rights, url) =
            (Arc::clone(&state), repositories.clone(), access.clone(), request.repo_url.clone());
        let sources = self.0.sources.clone();
        let (repository, applications, rules) = off_thread(move || {
            (
                impact::find_repository(&live, (&all, &sources), &rights, &url),
                all.applications(&live),
                plan_rules(&live),
            )
        })
        .await?;
        let change = ProposedChange::resolve(&self.0.sources, &repository?, request).await?;
        let masked = masked_annotations(&state);
        let live = PlanState { state, applications: Arc::new(applications), has_new_settings: false };
        let readable = ReadableInputs::default();
        Ok(Arc::new(PlanRun {
            services: Arc::clone(&self.0),
            live,
            access,
            repositories,
            change: Arc::new(change),
            rules,
            masked,
            readable,
        }))
    }
}

impl PlanRun {
    async fn finish(self: Arc<Self>) -> Result<ChangePlan, PlanError> {
        let Followed { draft, stage, affected, findings, mut renders, .. } = self.follow().await?;
        let (run, partial) = (Arc::clone(&self), self.access.is_partial());
        let base_unused = !off_thread(move || run.is_base_tracked()).await?;
        let mut builder = PlanBuilder::new(ChangePlan { partial, base_unused, ..self.change.header() });
        for (key, findings) in findings.into_iter().filter(|(key, _)| living(draft.state(), key).is_some()) {
            builder.add_findings(&key, findings);
        }
        let (mut changed, mut candidates, mut images) = (BTreeSet::new(), BTreeMap::new(), ImageIndex::new());
        let reports = affected.into_iter().map(|name| Box::pin(Arc::clone(&self).report(stage.clone(), name)));
        let mut reports = stream::iter(reports.collect::<Vec<_>>()).buffered(IN_FLIGHT);
        while let Some(report) = reports.next().await {
            let Some(report) = report? else { continue };
            let key = ObjectKey::application(&report.name);
            builder.add_findings(&key, report.findings);
            if let Some(templates) = report.job_templates {
                builder.add_job_templates(&report.name, templates);
            }
            if let Some((render, record)) = report.render.zip(stage.state.object(&key)) {
                changed.extend(render.version().map(|_| report.name.clone()));
                renders.record(&report.name, record, render);
            }
            let has_room = candidates.len() < CANDIDATES_MAX;
            candidates.extend(report.candidate.filter(|_| has_room));
            if let Some(change) = report.change {
                if let Some(((versions, _), found)) = change.diff.as_ref().zip(change.entry.images.as_ref()) {
                    let found = found.iter().filter(|image| !image.chart).cloned();
                    images.insert(versions.to.bundle.digest.into(), Some(found.collect()));
                }
                builder.add_application(&stage.state, change);
            }
        }
        let mut inputs = RolloutInputs { stage: stage.clone(), renders, changed, repetitions: BTreeMap::new() };
        for _ in 0..COMPARISON_ROUNDS_MAX {
            let run = Arc::clone(&self);
            let open;
            (open, inputs) = off_thread(move || (run.planned(&inputs, |it| it.open_comparisons()), inputs)).await?;
            if open.is_empty() {
                break;
            }
            for comparison in open.into_iter().take(CANDIDATES_MAX) {
                let result = self.services.compare(comparison, &candidates).await?;
                inputs.repetitions.extend(result.map(|it| (comparison, it)));
            }
        }
        let inputs = Arc::new(inputs);
        self.warn_of_images(&mut builder, &inputs, images).await?;
        off_thread(move || {
            for (name, findings) in dependency_findings(&self.live.state, &stage.state) {
                if self.access.may_plan(&[&self.live.state, &stage.state], &name) {
                    builder.add_findings(&ObjectKey::application(&name), findings);
                }
            }
            self.planned(&inputs, |change| builder.add_rollouts(change));
            builder.finish()
        })
        .await
    }

    /// Adds the warnings about unverified images. `index` has the images of the planned manifests.
    async fn warn_of_images(
        self: &Arc<Self>,
        builder: &mut PlanBuilder,
        inputs: &Arc<RolloutInputs>,
        mut index: ImageIndex,
    ) -> Result<(), PlanError> {
        for round in 1..=IMAGE_ROUNDS_MAX {
            let (run, inputs, known) = (Arc::clone(self), Arc::clone(inputs), index.clone());
            let (warnings, unread) = off_thread(move || {
                let reader = ImageReader::new(&known);
                (run.planned(&inputs, |change| change.image_warnings(&reader)), reader.take_unread())
            })
            .await?;
            if unread.is_empty() || round == IMAGE_ROUNDS_MAX {
                warnings.into_iter().for_each(|(key, warning)| builder.add_findings(&key, vec![warning]));
                break;
            }
            for query in unread {
                index.insert(query, self.services.renderer.images(query).await);
            }
        }
        Ok(())
    }

    fn planned<T>(&self, inputs: &RolloutInputs, evaluate: impl FnOnce(&PlannedChange<'_>) -> T) -> T {
        let RolloutInputs { stage, renders, changed, repetitions } = inputs;
        let (live, draft) = (self.live.state.as_ref(), stage.state.as_ref());
        let may_read = &|name: &NamespacedName| self.access.may_read(&[live, draft], name);
        evaluate(&PlannedChange { live, draft, renders, changed, repetitions, calendar: &CronCalendar, may_read })
    }
}

impl PlanServices {
    /// Compares manifests with quarantined ones. Returns `None` if a bundle is neither stored nor among `candidates`.
    async fn compare(
        &self,
        comparison: Comparison,
        candidates: &BTreeMap<Digest, Vec<Value>>,
    ) -> Result<Option<KeptFields>, PlanError> {
        let mut manifests = Vec::new();
        for bundle in Controller::bundles(&comparison) {
            let found = match candidates.get(&bundle) {
                Some(known) => Some(known.clone()),
                None => self.renderer.manifests(&bundle).await.ok(),
            };
            let Some(found) = found else { return Ok(None) };
            manifests.push(found);
        }
        off_thread(move || Some(Controller::compare_manifests(&comparison, &manifests))).await
    }
}

fn plan_rules(live: &State) -> BTreeMap<String, Arc<SourceRules>> {
    let projects = live.objects(Kind::AppProject, Some(live.control_namespace()));
    let rules = projects.map(|(key, record)| {
        let project = record.value();
        let mut rules = SourceRules::of(&project);
        rules.plugins = PermittedPlugins::for_plans(&project);
        (key.name.name.clone(), Arc::new(rules))
    });
    rules.collect()
}

/// Runs work that reads Git objects or handles thousands of Applications, off the threads that serve the API.
async fn off_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, PlanError> {
    let failed = |error| PlanError::Unavailable(format!("a task of the plan ended abnormally: {error}"));
    tokio::task::spawn_blocking(work).await.map_err(failed)
}

/// Changes a draft off the threads that serve the API.
async fn edit<T: Send + 'static>(
    draft: &mut Draft,
    work: impl FnOnce(&mut Draft) -> T + Send + 'static,
) -> Result<T, PlanError> {
    let mut copy = draft.clone();
    let result;
    (result, *draft) = off_thread(move || (work(&mut copy), copy)).await?;
    Ok(result)
}

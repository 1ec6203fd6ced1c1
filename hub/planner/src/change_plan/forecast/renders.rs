//! Renders Applications for a forecast, with the planner's inputs and without storing anything.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::Arc,
};

use futures::{StreamExt as _, stream};
use serde_json::Value;
use tokio::sync::OnceCell;
use windlass_decide::{
    change_plan::{Branch, Finding, ProblemType, Rehearsal, living},
    planner::{ApplicationRender, Applications, PreparedApplication, RejectedChange, RenderableApplication},
    rollouts::Controller,
};
use windlass_hub_core::{ObjectKey, ObjectRecord, State, applications::is_skipped, command::TargetChange};
use windlass_hub_state::repositories::Repositories;
use windlass_model::{
    ids::{Digest, NamespacedName},
    status::blocker::Blocker,
};
use windlass_rollout::{Comparison, KeptFields};
use windlass_source::{CommitId, Origin};

use super::SOURCE_TIMEOUT;
use crate::{
    change_plan::{
        CANDIDATES_MAX, IN_FLIGHT, PlanServices, applications::findings, effects::EffectReader,
        revisions::source_finding,
    },
    rendering::{Captured, OpenedSource, Rendering, SourceRef},
};

type SharedCommit = Rc<OnceCell<Result<CommitId, Finding>>>;

/// The renderer of one forecast.
pub(super) struct ActionRenderer {
    pub(super) services: Arc<PlanServices>,
    pub(super) repositories: Repositories,
    pub(super) effects: EffectReader,
    /// The commit of each reference, so that all Applications see the same one.
    commits: RefCell<BTreeMap<(Origin, String), SharedCommit>>,
    /// The first rendered bundles, which are not stored. Quarantines and parents need their manifests.
    rendered: RefCell<BTreeMap<Digest, Vec<Value>>>,
}

/// The planner's result for one Application.
type Planned = (Vec<Finding>, Option<(TargetChange, ApplicationRender)>);

impl ActionRenderer {
    pub(super) fn new(services: Arc<PlanServices>, repositories: Repositories) -> Self {
        let effects = EffectReader::new(Arc::clone(&services));
        Self { services, repositories, effects, commits: RefCell::default(), rendered: RefCell::default() }
    }

    pub(super) fn checks(&self, state: &State) -> Applications {
        self.repositories.applications(state)
    }

    /// Returns the rendered bundles that a comparison needs.
    pub(super) fn candidates(&self, comparison: &Comparison) -> BTreeMap<Digest, Vec<Value>> {
        let rendered = self.rendered.borrow();
        Controller::bundles(comparison).into_iter().filter_map(|it| Some((it, rendered.get(&it)?.clone()))).collect()
    }

    /// Returns the manifests of a rendered or stored bundle.
    pub(super) async fn manifests(&self, bundle: &Digest) -> Option<Vec<Value>> {
        let rendered = self.rendered.borrow().get(bundle).cloned();
        match rendered {
            Some(manifests) => Some(manifests),
            None => self.services.renderer.manifests(bundle).await.ok(),
        }
    }

    /// Returns the commit of each source.
    pub(super) async fn resolve(&self, named: &[SourceRef]) -> Result<Vec<CommitId>, Finding> {
        let mut commits = Vec::new();
        for source in named {
            let cell = Rc::clone(self.commits.borrow_mut().entry(source.key()).or_default());
            commits.push(cell.get_or_init(|| self.resolve_one(source)).await.clone()?);
        }
        Ok(commits)
    }

    async fn resolve_one(&self, SourceRef { repository, reference }: &SourceRef) -> Result<CommitId, Finding> {
        let sources = &self.services.sources;
        if let Some(commit) = sources.cached_revision(repository, reference).await {
            return Ok(commit);
        }
        match tokio::time::timeout(SOURCE_TIMEOUT, Box::pin(sources.resolve(repository, reference))).await {
            Ok(resolved) => resolved.map_err(|error| source_finding(&error)),
            Err(_) => Err(Finding::not_planned("its repository is not responding")),
        }
    }

    /// Renders the sources `named`. A failure of the manifests themselves is the inner error.
    pub(super) async fn render(
        &self,
        application: &RenderableApplication,
        named: &[SourceRef],
    ) -> Result<Result<Rendering, Vec<String>>, Finding> {
        let reader = self.repositories.reader(&self.services.sources, &application.rules);
        let commits = self.resolve(named).await?;
        let opened = Box::pin(OpenedSource::all(&reader, named, commits)).await.map_err(|it| source_finding(&it))?;
        Box::pin(self.render_opened(application, &opened)).await
    }

    pub(super) async fn render_opened(
        &self,
        application: &RenderableApplication,
        opened: &[OpenedSource],
    ) -> Result<Result<Rendering, Vec<String>>, Finding> {
        let (result, captured) =
            self.services.renderer.render(application, opened, &self.repositories, Captured::for_forecast()).await;
        let rendering = match result {
            Ok(rendering) => rendering,
            Err(error) if error.is_transient => return Err(Finding::not_planned(error.problems.join("; "))),
            Err(error) => return Ok(Err(error.problems)),
        };
        if let Some(manifests) = captured.manifests {
            let (digest, mut rendered) = (rendering.observed.bundle.digest, self.rendered.borrow_mut());
            if rendered.len() < CANDIDATES_MAX || rendering.observed.shares.hub {
                rendered.entry(digest).or_insert_with(|| manifests.clone());
            }
            self.effects.add_manifests(digest, manifests);
        }
        Ok(Ok(rendering))
    }

    /// Checks and renders Applications as the planner does, and stores the results in the rehearsal. The manual syncs of
    /// those in `overriding` accept a change that a user has rolled back.
    pub(super) async fn plan(
        &self,
        rehearsal: &mut Rehearsal,
        checks: &Applications,
        names: &BTreeSet<NamespacedName>,
        overriding: &BTreeSet<NamespacedName>,
    ) {
        let state = rehearsal.state(Branch::Acted).clone();
        let state = &state;
        let records = names.iter().filter_map(|name| Some((name, living(state, &ObjectKey::application(name))?)));
        let active = records.filter(|(name, record)| !is_skipped(record) && !checks.stays_paused(state, name, record));
        let planning = active.map(|(name, record)| async move {
            (name, Box::pin(self.plan_one(state, checks, (name, record), overriding)).await)
        });
        let (mut planning, mut results) = (stream::iter(planning).buffered(IN_FLIGHT), Vec::new());
        while let Some((name, (findings, result))) = planning.next().await {
            findings.into_iter().for_each(|finding| rehearsal.add_finding(&ObjectKey::application(name), finding));
            results.extend(result);
        }
        rehearsal.store_targets(results);
    }

    /// Renders the Applications to which a new commit may have moved the resources that it removes from the `planned` ones.
    pub(super) async fn render_receivers(
        &self,
        rehearsal: &Rehearsal,
        checks: &Applications,
        planned: &BTreeSet<NamespacedName>,
    ) {
        let (live, state) = (rehearsal.live(), rehearsal.state(Branch::Acted));
        let prepare = |name: &NamespacedName| match checks.prepare(name, living(state, &ObjectKey::application(name))?)
        {
            PreparedApplication::Render(mut application) => {
                checks.limit_secrets(state, &mut application);
                Some((SourceRef::followed(&application, &self.repositories), application))
            }
            PreparedApplication::Blocked(_) => None,
        };
        let mut references: BTreeMap<&str, BTreeSet<(Origin, String)>> = BTreeMap::new();
        for name in planned {
            let Some((old, new)) = live.assignment(name).zip(state.assignment(name)) else { continue };
            if let Some((before, after)) = old.target.as_ref().zip(new.target.as_ref())
                && before.revision != after.revision
                && self.effects.removes_resources(before.digest, after.digest).await
                && let Some((named, _)) = prepare(name)
            {
                references.entry(&old.cluster).or_default().extend(named.iter().map(SourceRef::key));
            }
        }
        for (cluster, references) in references {
            for (name, _) in state.assignments_of(cluster).filter(|(name, _)| !planned.contains(name)) {
                if let Some((named, application)) = prepare(name)
                    && named.iter().any(|source| references.contains(&source.key()))
                    && let Ok(Ok(rendering)) = Box::pin(self.render(&application, &named)).await
                {
                    self.effects.add_upcoming(name, rendering.observed.bundle.digest);
                }
            }
        }
    }

    /// Returns the blocker of a bundle that keeps a part of a change that a user has rolled back.
    async fn kept_rejection(&self, rejected: &RejectedChange, bundle: Digest) -> Option<Blocker> {
        let comparison = rejected.comparison(bundle)?;
        let kept = self.services.compare(comparison, &self.candidates(&comparison)).await;
        rejected.blocker(&kept.ok().flatten().unwrap_or_else(KeptFields::unknown))
    }

    async fn plan_one(
        &self,
        state: &State,
        checks: &Applications,
        (name, record): (&NamespacedName, &ObjectRecord),
        overriding: &BTreeSet<NamespacedName>,
    ) -> Planned {
        let mut application = match checks.prepare(name, record) {
            PreparedApplication::Render(application) => application,
            PreparedApplication::Blocked(change) => {
                return (findings(&change), Some((*change, ApplicationRender::failed(record))));
            }
        };
        checks.limit_secrets(state, &mut application);
        let result = match self.render(&application, &SourceRef::followed(&application, &self.repositories)).await {
            Ok(result) => result,
            // A new Application has nothing that its first sync could prune.
            Err(finding) if finding.kind == ProblemType::NotPlanned && state.assignment(name).is_none() => {
                return (vec![Finding::new(ProblemType::Warning, finding.message)], None);
            }
            Err(finding) if finding.kind == ProblemType::NotPlanned => return (vec![finding], None),
            Err(finding) => Err(vec![finding.message]),
        };
        if let Ok(rendering) = &result
            && let Some(rejected) = RejectedChange::of(state, &application)
            && !overriding.contains(name)
            && let Some(blocker) = Box::pin(self.kept_rejection(&rejected, rendering.observed.bundle.digest)).await
        {
            let warning = Finding::new(ProblemType::Warning, blocker.message.clone());
            let change = application.finish(Err(vec![blocker.message]));
            return (vec![warning], Some((change, ApplicationRender::failed(record))));
        }
        let (sources, values) = (application.sources.clone(), application.cluster_values.clone());
        let change = application.finish(result.as_ref().map(|it| it.observed.clone()).map_err(Clone::clone));
        let render = match result.ok().filter(|_| change.target.is_some()) {
            Some(it) => ApplicationRender::of(record, &change, &sources, &it.inputs).with_values(name, values.as_ref()),
            None => ApplicationRender::failed(record),
        };
        (findings(&change), Some((change, render)))
    }
}

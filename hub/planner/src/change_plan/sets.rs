//! Runs the generators of an ApplicationSet for a plan.
//!
//! Invariant: unreviewed files cause no request that the live ApplicationSet does not make, except to repositories of
//! its live project. A generator's token therefore never reaches a server that a branch has chosen. With uploaded files, a
//! caller without `override` can only repeat the searches of the live ApplicationSet, because their results name files.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::Value;
use windlass_decide::{
    access::{SetLimits, authorize_run, sets, without_password},
    change_plan::{Finding, ProblemType},
    planner::{Applications, SetOutcome, SetRender},
    projects::SourceRules,
};
use windlass_formats::json;
use windlass_generate::{GenerateCause, GeneratorRun};
use windlass_hub_core::{ObjectKey, ObjectRecord, State, app_of_apps::limiting_project};
use windlass_model::resource::{ApplicationSetSpec, parse};

use super::{Followed, PlanError, PlanRun, Side, edit, living, off_thread};
use crate::{
    generator_trees::{self, ROUNDS_MAX, RequestedInputs, Trees},
    rendering::{SourceRef, is_within_project},
};

const NEW_SEARCH: &str = "other files or directories, which uploaded files can only select with the RBAC permission \
                          `applications, override`: push the change, and plan it with --revision";

/// A completed run of an ApplicationSet's generators.
struct Generated {
    spec: Arc<ApplicationSetSpec>,
    run: GeneratorRun,
    requested: RequestedInputs,
}

enum NotGenerated {
    /// The generators need a file, repository or provider query that has not been permitted. The string describes it.
    Refused(String),
    Failed(Finding),
}

impl From<PlanError> for NotGenerated {
    fn from(error: PlanError) -> Self {
        Self::Failed(Finding::not_planned(error.to_string()))
    }
}

impl PlanRun {
    /// Generates an ApplicationSet of the draft, and applies the result. Returns whether another owner blocked a name.
    pub(super) async fn follow_set(
        self: &Arc<Self>,
        followed: &mut Followed,
        key: &ObjectKey,
    ) -> Result<bool, PlanError> {
        let Some(record) = living(followed.draft.state(), key).cloned() else { return Ok(false) };
        let (set, live) = (record.value(), self.live.state.as_ref());
        if !self.access.may_plan_set(live, &key.name, &set) {
            return Ok(false);
        }
        let (mut findings, has_conflicts) = match self.generate_permitted(followed, key, &set).await {
            Ok(Generated { spec, mut run, .. }) => {
                let (own, record): (ObjectKey, Arc<ObjectRecord>) = (key.clone(), record);
                let (changes, result) = edit(&mut followed.draft, move |draft| {
                    authorize_run(draft.state(), (&own, &record), &spec, &mut run);
                    (draft.apply_generated(&own, &spec, &run), SetRender::of(&own, &record, &run, Vec::new()))
                })
                .await?;
                followed.renders.record_set(followed.draft.state(), result, SetOutcome::Applied);
                if changes.is_deferred {
                    followed.deferred.insert(key.clone());
                    Box::pin(self.schedule_takers(followed, key)).await;
                }
                (changes.findings, changes.has_conflicts)
            }
            Err(finding) => (vec![finding], false),
        };
        let versions = [Some(set), live.object(key).map(|record| record.value())];
        if !versions.iter().flatten().all(|set| self.access.may_read_set(live, &key.name, set)) {
            for finding in &mut findings {
                "the details require the RBAC permission `applicationsets, get`".clone_into(&mut finding.message);
            }
        }
        followed.findings.insert(key.clone(), findings);
        Ok(has_conflicts)
    }

    /// Schedules the ApplicationSets that take over Applications from `giver` although the change does not affect them.
    async fn schedule_takers(self: &Arc<Self>, followed: &mut Followed, giver: &ObjectKey) {
        for key in followed.draft.rivals_of(giver) {
            let Some(set) = living(followed.draft.state(), &key).map(|record| record.value()) else { continue };
            if followed.findings.contains_key(&key) || !self.access.may_plan_set(&self.live.state, &key.name, &set) {
                continue;
            }
            let generated = self.generate_permitted(followed, &key, &set).await;
            if generated.is_ok_and(|it| followed.draft.takes_dropped(giver, &it.run)) {
                followed.schedule(key);
            }
        }
    }

    async fn generate_permitted(
        self: &Arc<Self>,
        followed: &Followed,
        key: &ObjectKey,
        set: &Value,
    ) -> Result<Generated, Finding> {
        let live = self.live.state.as_ref();
        let stored = living(live, key).map(|record| record.value());
        let is_reviewed = |field: &[&str]| {
            stored
                .as_ref()
                .is_some_and(|it| json::at(it, field) == json::at(set, field) && sets::marks(it) == sets::marks(set))
        };
        if !is_reviewed(&["spec"])
            && let Some(lack) =
                self.access.lack_for_clusters(live, &key.name, set, || Applications::cluster_views(live))
        {
            return Err(Finding::not_planned(format!(
                "the changed ApplicationSet can list clusters and their annotations, which requires the RBAC permission `{lack}`"
            )));
        }
        if followed.stage.has_new_settings && sets::has_generator(set, "clusters") {
            let all = Applications::cluster_views(live);
            let names =
                |state| Some(sets::own_clusters(state, set, &all)?.into_iter().map(|it| it.name).collect::<Vec<_>>());
            if names(live) != names(followed.draft.state()) {
                return Err(Finding::not_planned(
                    "its clusters depend on a change to its project, which must be merged first",
                ));
            }
        }
        let draft = followed.draft.state();
        let has_parent = limiting_project(draft, set).is_some();
        let limits = has_parent.then(|| SetLimits::of(draft, key, set, &Applications::cluster_views(live)));
        if let Some(denial) = limits.and_then(|limits| limits.denial()) {
            let kind = if is_reviewed(&["spec"]) { ProblemType::Existing } else { ProblemType::Denied };
            return Err(Finding::new(kind, denial.to_string()));
        }
        let mut result = self.generate(draft, key, set, Some(&RequestedInputs::default())).await;
        if let Some(stored) = stored.as_ref().filter(|_| matches!(result, Err(NotGenerated::Refused(_))))
            && let Ok(Generated { mut requested, .. }) = self.generate(draft, key, stored, None).await
        {
            if !is_reviewed(&["spec"]) {
                // Other paths in a generator could read any file of those repositories.
                requested.references.retain(|_| is_reviewed(&["spec", "generators"]));
                // A changed template could copy the parameters of other projects' Applications.
                let may_repeat = sets::projects(stored).iter().all(|it| self.access.may_plan_in(live, it, &key.name));
                requested.searches.retain(|_| may_repeat);
            }
            result = self.generate(draft, key, set, Some(&requested)).await;
        }
        result.map_err(|error| match error {
            NotGenerated::Failed(finding) => finding,
            NotGenerated::Refused(what) => Finding::not_planned(format!(
                "its generators need {what}. A plan makes only the requests that the current ApplicationSet makes"
            )),
        })
    }

    /// Runs the generators on the proposed files, with only the `permitted` requests outside the project. If that is
    /// `None`, runs them on the base branch without restrictions.
    async fn generate(
        self: &Arc<Self>,
        draft: &State,
        key: &ObjectKey,
        set: &Value,
        permitted: Option<&RequestedInputs>,
    ) -> Result<Generated, NotGenerated> {
        let (live, services) = (&self.live.state, &self.services);
        let set = &SetLimits::restricted(live, set);
        let spec = parse::<ApplicationSetSpec>("spec", set.get("spec").unwrap_or(&Value::Null));
        let spec = Arc::new(
            spec.map_err(|error| NotGenerated::Failed(Finding::new(ProblemType::Error, error.to_string())))?.value,
        );
        let (state, draft, value) = (Arc::clone(live), draft.clone(), set.clone());
        let clusters = off_thread(move || {
            let all = Applications::cluster_views(&state);
            let own = sets::own_clusters(&state, &value, &all).unwrap_or(all);
            Arc::new(sets::without_private_clusters(&draft, &value, &own).unwrap_or(own))
        })
        .await?;
        let (reservation, _cancel) = services.previews.begin();
        let trees = Trees::new(Arc::clone(live), services.providers.clone());
        let mut trees = trees.map_err(|error| PlanError::Unavailable(error.to_string()))?.for_preview(reservation);
        trees.permitted_queries = permitted.map(|permitted| permitted.queries.keys().cloned().collect());
        let is_confined = self.change.files.len() > 0 && !self.access.may_override_all();
        for _ in 0..ROUNDS_MAX {
            let (name, shared, clusters) = (key.name.clone(), Arc::clone(&spec), Arc::clone(&clusters));
            let limits = services.previews.limits;
            let run;
            (run, trees) = off_thread(move || {
                (windlass_generate::generate_again(&name, &shared, &clusters, &trees, &limits, &BTreeMap::new()), trees)
            })
            .await?;
            let requested = trees.take_requested();
            if permitted.is_some_and(|it| is_confined && !requested.searches.is_subset(&it.searches)) {
                return Err(NotGenerated::Refused(NEW_SEARCH.to_owned()));
            }
            let missing = trees.missing(&requested);
            if let Err(error) = &run.result
                && matches!(error.cause.innermost(), GenerateCause::Interrupted(_))
            {
                return Err(PlanError::Unavailable(error.to_string()).into());
            }
            if missing.is_empty() && requested.is_pending {
                return Err(NotGenerated::Refused("a new request to an SCM provider or plugin".to_owned()));
            }
            if missing.is_empty() {
                return Ok(Generated { spec, run, requested });
            }
            for reference in missing {
                let tree = self.open_for_set(key, set, &reference, permitted).await?;
                trees.insert(reference, tree);
            }
        }
        Err(NotGenerated::Failed(Finding::new(
            ProblemType::Error,
            "its generators kept requesting further Git revisions",
        )))
    }

    /// Returns the files for a Git generator, or the error that the generator reports.
    async fn open_for_set(
        &self,
        key: &ObjectKey,
        set: &Value,
        reference: &generator_trees::Reference,
        permitted: Option<&RequestedInputs>,
    ) -> Result<Result<Arc<dyn windlass_render::Tree>, String>, NotGenerated> {
        let (live, (url, revision)) = (self.live.state.as_ref(), reference);
        let rules = SourceRules::named(live, json::text(set, &["spec", "template", "spec", "project"]));
        let is_own = || {
            self.access.may_plan_in(live, &rules.project, &key.name)
                && is_within_project(&self.repositories.repository(url, &rules))
        };
        if !(permitted.is_none_or(|it| it.references.contains(reference)) || self.change.has_address(url) || is_own()) {
            return Err(NotGenerated::Refused(format!(
                "the repository {}, which is outside its project",
                without_password(url)
            )));
        }
        let reader = self.repositories.reader_for_set(&self.services.sources, live, set);
        let source = SourceRef {
            repository: reader.repository(url),
            reference: generator_trees::reference(revision).to_owned(),
        };
        let side = if permitted.is_some() { Side::Proposed } else { Side::Base };
        match Box::pin(self.open(&reader, &rules, &source, side)).await {
            Ok((_, tree)) => Ok(Ok(tree)),
            Err(finding) if finding.kind.is_failure() => Ok(Err(finding.message)),
            Err(finding) => Err(NotGenerated::Failed(finding)),
        }
    }
}

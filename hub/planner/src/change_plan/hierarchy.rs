//! Follows a change through app-of-apps parents and ApplicationSets, from the top down.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures::{StreamExt as _, stream};
use serde_json::Value;
use windlass_decide::{
    access::{Rights, sets},
    change_plan::{Draft, Finding, ProblemType, ResourceAction, SourceUse},
    planner::{Renders, build_options, has_default_helm_lifecycle},
    projects::effective_spec,
};
use windlass_engine::prepare::prepare;
use windlass_hub_core::{
    ObjectKey, State,
    app_of_apps::{self, is_hub_object},
};
use windlass_model::{
    ids::NamespacedName,
    manifest::{self, ResourceKey},
    resource::Kind,
};
use windlass_protocol::message::tracking_name;

use super::{IN_FLIGHT, PlanError, PlanRun, PlanState, applications::Comparison, edit, living, off_thread, resources};

/// The maximum number of rounds. Each level of parents or ApplicationSets needs one, and one more for its deletions.
const ROUNDS_MAX: usize = 8 * app_of_apps::DEPTH_MAX;
/// The ConfigMap that enables namespaces and sets the policy of all ApplicationSets.
const PARAMETERS_CONFIG_MAP: &str = "argocd-cmd-params-cm";

/// The hub's objects after a change has been followed.
pub(super) struct Followed {
    pub(super) draft: Draft,
    /// The draft as of the last round.
    pub(super) stage: PlanState,
    /// The Applications whose object, files or settings may change.
    pub(super) affected: BTreeSet<NamespacedName>,
    /// The problems of ApplicationSets, and the rejections of parents' manifests.
    pub(super) findings: BTreeMap<ObjectKey, Vec<Finding>>,
    /// The generator inputs, from which canaries are chosen.
    pub(super) renders: Renders,
    /// The parents and ApplicationSets that have to be evaluated.
    due: BTreeSet<ObjectKey>,
    /// The ApplicationSets that wait for the others, which may take over the Applications that they drop.
    pub(super) deferred: BTreeSet<ObjectKey>,
    /// The objects that parents no longer have. They are deleted last, because another parent may take them over.
    removed: Vec<(NamespacedName, ObjectKey)>,
}

impl PlanRun {
    pub(super) async fn follow(self: &Arc<Self>) -> Result<Followed, PlanError> {
        let mut followed = Followed {
            draft: Draft::of(&self.live.state),
            stage: self.live.clone(),
            affected: BTreeSet::new(),
            findings: BTreeMap::new(),
            renders: Renders::default(),
            due: BTreeSet::new(),
            deferred: BTreeSet::new(),
            removed: Vec::new(),
        };
        let run = Arc::clone(self);
        followed = off_thread(move || {
            run.affected_objects().into_iter().for_each(|key| followed.schedule(key));
            followed
        })
        .await?;
        let (mut blocked, mut retried) = (BTreeSet::new(), BTreeSet::new());
        for _ in 0..ROUNDS_MAX {
            if followed.due.is_empty() {
                followed.due = std::mem::take(&mut followed.deferred);
            }
            if followed.due.is_empty() && followed.removed.is_empty() && blocked.is_empty() {
                return Ok(followed);
            }
            let topmost = followed.draft.take_topmost(&mut followed.due);
            if topmost.is_empty() {
                followed.due = std::mem::take(&mut blocked);
                followed.prune().await?;
            }
            let (sets, parents): (Vec<_>, Vec<_>) =
                topmost.into_iter().partition(|key| key.kind == Kind::ApplicationSet);
            for key in &sets {
                if Box::pin(self.follow_set(&mut followed, key)).await? && retried.insert(key.clone()) {
                    blocked.insert(key.clone());
                }
            }
            // The status that an ApplicationSet has written is no reason to generate it again.
            let mut changed = followed.draft.take_changed();
            changed.retain(|key| sets.binary_search(key).is_err());
            self.follow_parents(&mut followed, parents).await?;
            changed.append(&mut followed.draft.take_changed());
            let run = Arc::clone(self);
            followed = off_thread(move || run.absorb(followed, changed)).await?;
        }
        Err(PlanError::Invalid(format!(
            "the Applications and ApplicationSets still changed each other after {ROUNDS_MAX} rounds: check the \
             app-of-apps for two parents that manage the same object"
        )))
    }

    async fn follow_parents(
        self: &Arc<Self>,
        followed: &mut Followed,
        parents: Vec<ObjectKey>,
    ) -> Result<(), PlanError> {
        let stage = followed.stage.clone();
        let evaluate = |key: ObjectKey| {
            let (run, stage) = (Arc::clone(self), stage.clone());
            Box::pin(async move {
                let evaluation = run.evaluate(&stage, &key.name).await;
                (evaluation, key)
            })
        };
        let mut evaluations = stream::iter(parents.into_iter().map(evaluate).collect::<Vec<_>>()).buffered(IN_FLIGHT);
        while let Some((evaluation, key)) = evaluations.next().await {
            // A sync whose manifests the project denies applies none of them.
            let Some(comparison) = evaluation.comparison.filter(|it| !it.is_denied && it.is_synced_by_hub()) else {
                continue;
            };
            let (parent, live) = (key.name.clone(), Arc::clone(&self.live.state));
            let (findings, removed) =
                edit(&mut followed.draft, move |draft| sync(&live, draft, &parent, &comparison)).await?;
            followed.removed.extend(removed.into_iter().map(|object| (key.name.clone(), object)));
            followed.findings.insert(key, findings);
        }
        Ok(())
    }

    /// Schedules the objects that depend on the `changed` objects of the draft.
    fn absorb(&self, mut followed: Followed, changed: BTreeSet<ObjectKey>) -> Followed {
        if changed.is_empty() {
            return followed;
        }
        let (live, draft) = (self.live.state.as_ref(), Arc::new(followed.draft.state().clone()));
        let has_new_settings = changed.iter().any(|key| matches!(key.kind, Kind::AppProject | Kind::ConfigMap));
        if has_new_settings {
            let is_global = build_options(live) != build_options(&draft)
                || has_default_helm_lifecycle(live) != has_default_helm_lifecycle(&draft)
                || changed.contains(&live.control_key(Kind::ConfigMap, PARAMETERS_CONFIG_MAP));
            let mut differs = BTreeMap::new();
            for (key, record) in draft.objects(Kind::Application, None) {
                let project = record.project();
                let compare = || {
                    changed.contains(&live.control_key(Kind::AppProject, project))
                        || effective_spec(live, project) != effective_spec(&draft, project)
                };
                if is_global || *differs.entry(project).or_insert_with(compare) {
                    followed.schedule(key.clone());
                }
            }
            let sets = draft.objects(Kind::ApplicationSet, None);
            let sets = sets.filter(|(_, set)| is_global || matches!(sets::marks(&set.value()), [true, _]));
            sets.for_each(|(key, _)| followed.schedule(key.clone()));
        }
        // An ApplicationSet gives up an Application that has moved to a parent.
        let applied = changed.iter().filter_map(|key| draft.object(key));
        let applied = applied.filter(|it| !it.owners.is_empty() && it.parent(draft.control_namespace()).is_some());
        let owners: BTreeSet<&String> = applied.flat_map(|record| &*record.owners).collect();
        let sets = draft.objects(Kind::ApplicationSet, None).filter(|(_, set)| owners.contains(&set.uid));
        for (key, _) in sets {
            if followed.removed.iter().all(|(_, removed)| removed != key) {
                followed.schedule(key.clone());
            }
        }
        changed.into_iter().for_each(|key| followed.schedule(key));
        let applications = Arc::new(self.repositories.applications(&draft));
        let has_new_settings = has_new_settings || followed.stage.has_new_settings;
        followed.stage = PlanState { state: draft, applications, has_new_settings };
        followed
    }
}

impl Followed {
    pub(super) fn schedule(&mut self, key: ObjectKey) {
        let state = self.draft.state();
        let is_due = match key.kind {
            Kind::ApplicationSet => living(state, &key).is_some(),
            Kind::Application => {
                self.affected.insert(key.name.clone());
                state.object(&key).is_some_and(|record| SourceUse::of(record).may_be_parent())
                    || state.assignment(&key.name).is_some_and(|it| it.cluster == app_of_apps::CLUSTER)
            }
            _ => false,
        };
        self.due.extend(is_due.then_some(key));
    }

    async fn prune(&mut self) -> Result<(), PlanError> {
        let removed = std::mem::take(&mut self.removed);
        let prune = move |draft: &mut Draft| {
            let results = removed.into_iter().map(|(parent, key)| (draft.prune::<Rights>(&parent, &key), parent));
            results.filter_map(|(result, parent)| Some((parent, result.err()?))).collect::<Vec<_>>()
        };
        for (parent, rejection) in edit(&mut self.draft, prune).await? {
            let findings = self.findings.entry(ObjectKey::application(&parent)).or_default();
            findings.push(Finding::new(ProblemType::Denied, rejection));
        }
        Ok(())
    }
}

/// Applies the changed hub objects of a parent. Returns the rejections, and the objects that the parent would delete.
fn sync(
    live: &State,
    draft: &mut Draft,
    parent: &NamespacedName,
    comparison: &Comparison,
) -> (Vec<Finding>, Vec<ObjectKey>) {
    let control = draft.state().control_namespace().to_owned();
    let tracking = tracking_name(parent, &control);
    let hub_key = |key: &ResourceKey, object: &Value| {
        let kind = Kind::of(manifest::api_version(object), manifest::kind(object))?;
        is_hub_object(object, &key.namespace, &control)
            .then(|| ObjectKey::new(kind, key.namespace.as_str(), key.name.as_str()))
    };
    let (before, after) = resources::by_key(comparison);
    let (mut findings, mut removed) = (Vec::new(), Vec::new());
    for resource in resources::changes(comparison) {
        let (old, new) = (before.get(&resource.key), after.get(&resource.key));
        let Some(key) = new.or(old).and_then(|object| hub_key(&resource.key, object)) else { continue };
        let prepared = |object: &&Value| prepare(object, &resource.key, &tracking);
        match (resource.action, new) {
            (action, Some(new)) if action.is_applied() => {
                let (old, new) = (old.map(prepared), prepared(new));
                if let Err(rejection) = draft.apply_manifest::<Rights>(parent, &key, old.as_ref(), &new) {
                    let known = old
                        .as_ref()
                        .and_then(|old| Draft::of(live).apply_manifest::<Rights>(parent, &key, None, old).err());
                    let is_known = known.as_ref() == Some(&rejection);
                    let kind = if is_known { ProblemType::Existing } else { ProblemType::Denied };
                    findings.push(Finding::new(kind, rejection));
                }
                if key.kind == Kind::Secret {
                    let message = format!("a plan uses the current credentials and clusters, not the changed {key}");
                    findings.push(Finding::new(ProblemType::Warning, message));
                }
            }
            (ResourceAction::Delete | ResourceAction::DeleteAfterConfirmation, _) => removed.push(key),
            _ => {}
        }
    }
    (findings, removed)
}

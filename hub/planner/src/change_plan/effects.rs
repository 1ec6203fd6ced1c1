//! Determines what an action does with each resource of an Application, from the agent's last report and its bundles.
//!
//! | module | responsibility |
//! |---|---|
//! | `case` | the inputs that decide the effects, read from the states |
//! | `prediction` | the effects of those inputs, by [`windlass_engine::forecast`] |
//! | `neighbours` | the resources that other Applications of the cluster need |
//!
//! The work needs the CPU, so run it on a thread of its own.

mod case;
mod neighbours;
mod prediction;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};

use serde_json::Value;
use tokio::sync::OnceCell;
use windlass_decide::{
    agents::rules::data_kinds,
    change_plan::{ChangedResource, ResourceAction},
    status::blockers::{AwaitedReceiver, receiver_of_deletion},
};
use windlass_engine::forecast::Effect;
use windlass_hub_core::{ObjectKey, State};
use windlass_model::{
    data_kinds::DataKinds,
    ids::{Digest, NamespacedName},
    status::blocker::Reason,
};
use windlass_protocol::message::AssignmentPolicy;
use windlass_rollout::Version;

use self::{
    case::{Case, Report},
    neighbours::NeighbourCache,
    prediction::{Bundles, Prediction},
};
use super::{PlanServices, resources::explain};

/// The maximum number of stored bundles that stay parsed. A fleet shares few, or else has one for each Application.
const PARSED_MAX: usize = 128;

const UNREADABLE_REPORT: &str = "the agent's last report cannot be read, so more resources may be deleted";
const UNLISTED_DELETION: &str = "the deletion has begun, and the hub no longer has the list of its resources";
const UNREADABLE_BUNDLE: &str = "the manifests cannot be read, so the effect on the resources is unknown";

/// The work that an action causes for one Application.
#[derive(Clone, Copy)]
pub(super) enum Occasion<'a> {
    /// The Application is deleted. `cascades` is false if its resources are orphaned.
    Deletion { cascades: bool },
    /// A rollout or the planner releases `version` under `policy`. Without automated sync, only a step starts the sync.
    Release { version: &'a Version, policy: &'a AssignmentPolicy, is_undo: bool, by_step: bool },
    /// The draft's assignment has a new operation.
    Operation,
    /// A user has confirmed the prunes of the running sync, or a deletion.
    Confirmation,
}

/// The effects on the resources of one Application.
#[derive(Clone, Debug, Default)]
pub(super) struct ResourceEffects {
    /// The resources, with deletions first.
    pub(super) resources: Arc<[ChangedResource]>,
    /// The facts that only the cluster has.
    pub(super) unknowns: Vec<String>,
    /// Whether manifests or the report cannot be read, so that deletions cannot be ruled out.
    pub(super) is_incomplete: bool,
}

type Manifests = Arc<Vec<Value>>;

/// Computes effects, with the caches of one forecast.
pub(super) struct EffectReader {
    services: Arc<PlanServices>,
    /// The manifests that were rendered for the forecast.
    rendered: Mutex<BTreeMap<Digest, Manifests>>,
    parsed: Mutex<BTreeMap<Digest, Arc<OnceCell<Option<Manifests>>>>>,
    /// The results, by the digest of their [`Case`].
    predictions: Mutex<BTreeMap<Digest, Arc<Prediction>>>,
    neighbours: NeighbourCache,
    kinds: OnceLock<DataKinds>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ResourceEffects {
    fn incomplete(cause: &str) -> Self {
        Self { unknowns: vec![cause.to_owned()], is_incomplete: true, ..Self::default() }
    }
}

impl EffectReader {
    pub(super) fn new(services: Arc<PlanServices>) -> Self {
        let (rendered, parsed, predictions, neighbours, kinds) = Default::default();
        Self { services, rendered, parsed, predictions, neighbours, kinds }
    }

    /// Adds manifests that were rendered for this forecast and are not stored.
    pub(super) fn add_manifests(&self, digest: Digest, manifests: Vec<Value>) {
        lock(&self.rendered).insert(digest, Arc::new(manifests));
    }

    /// Returns the effects of the hub's decisions in `draft` on an Application that is as in `live`.
    pub(super) async fn effects(
        &self,
        live: &State,
        draft: &State,
        name: &NamespacedName,
        occasion: Occasion<'_>,
    ) -> ResourceEffects {
        let Some(mut case) = Case::read(live, draft, name, occasion) else {
            let is_deleting = live.object(&ObjectKey::application(name)).is_some_and(|record| record.deleting);
            return match occasion {
                Occasion::Confirmation if is_deleting => ResourceEffects::incomplete(UNLISTED_DELETION),
                _ => ResourceEffects::default(),
            };
        };
        let mut lacks_report = false;
        if let Some(digest) = case.detail {
            let report: Option<Report> = self.services.renderer.report(digest).await;
            lacks_report = report.is_none();
            case.report = report.map(Report::without_details).unwrap_or_default();
        }
        let Some(prediction) = self.predict(&case, draft).await else {
            return ResourceEffects::incomplete(UNREADABLE_BUNDLE);
        };
        let resources = self.without_moves(&prediction, (live, draft), name).await;
        let resources = self.with_receiver_wait(resources, (live, draft), name);
        let mut unknowns = prediction.unknowns(&resources);
        unknowns.extend(case.unknowns.iter().filter(|_| !resources.is_empty()));
        unknowns.extend(lacks_report.then_some(UNREADABLE_REPORT));
        let unknowns = unknowns.into_iter().map(str::to_owned).collect();
        ResourceEffects { resources, unknowns, is_incomplete: lacks_report && case.may_delete() }
    }

    /// Marks the data that a deleted Application keeps for a broken one. If it already waits, only that data is left.
    fn with_receiver_wait(
        &self,
        resources: Arc<[ChangedResource]>,
        (live, draft): (&State, &State),
        name: &NamespacedName,
    ) -> Arc<[ChangedResource]> {
        let is_data = |it: &ChangedResource| it.may_hold_data && it.action == ResourceAction::Delete;
        let waits = |state: &State| {
            let Some(record) = state.object(&ObjectKey::application(name)).filter(|it| it.deleting) else {
                return false;
            };
            let content = self.services.renderer.stored_content();
            receiver_of_deletion(state, content, (name, record)) == Some(AwaitedReceiver::Stalled)
        };
        if !resources.iter().any(is_data) {
            return resources;
        }
        let (has_waited, will_wait) = (waits(live), waits(draft));
        if !has_waited && !will_wait {
            return resources;
        }
        let mut left = resources.to_vec();
        left.retain(|it| !has_waited || is_data(it));
        for resource in left.iter_mut().filter(|it| will_wait && is_data(it)) {
            resource.reason = explain(Effect::DeleteLater(Reason::UnknownReceiver));
        }
        left.into()
    }

    /// Returns `None` if a bundle that decides the result cannot be read.
    async fn predict(&self, case: &Case, draft: &State) -> Option<Arc<Prediction>> {
        let identity = Digest::of(&serde_json::to_vec(case).ok()?);
        if let Some(known) = lock(&self.predictions).get(&identity) {
            return Some(Arc::clone(known));
        }
        let sync = case.sync();
        let bundles = Bundles {
            desired: match sync {
                Some(sync) => self.manifests(Some(sync.bundle)).await?,
                None => Manifests::default(),
            },
            newest: self.manifests(sync.and_then(|sync| sync.newest)).await,
            compared: self.manifests(case.compared).await,
            applied: self.manifests(case.applied).await,
            sent: self.manifests(case.sent).await,
        };
        if case.report.resources.is_empty() && case.applied.is_some() && bundles.applied.is_none() {
            return None;
        }
        let prediction = Arc::new(Prediction::new(case, &bundles, self.kinds.get_or_init(|| data_kinds(draft))));
        Some(Arc::clone(lock(&self.predictions).entry(identity).or_insert(prediction)))
    }

    async fn manifests(&self, bundle: Option<Digest>) -> Option<Manifests> {
        let bundle = bundle?;
        if let Some(rendered) = lock(&self.rendered).get(&bundle) {
            return Some(Arc::clone(rendered));
        }
        let cell = {
            let mut parsed = lock(&self.parsed);
            if parsed.len() >= PARSED_MAX {
                parsed.clear();
            }
            Arc::clone(parsed.entry(bundle).or_default())
        };
        let read = || async { self.services.renderer.manifests(&bundle).await.ok().map(Arc::new) };
        cell.get_or_init(read).await.clone()
    }
}

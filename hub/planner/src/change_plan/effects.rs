//! Determines what an action does with each resource of an Application, from the agent's last report and its bundles.
//!
//! | module | responsibility |
//! |---|---|
//! | `case` | the inputs that decide the effects, read from the states |
//! | `prediction` | the effects of those inputs, by [`windlass_engine::forecast`] |
//! | `children` | the prunes of a parent that the hub's own gates delay |
//! | `neighbours` | the resources that other Applications of the cluster need |
//! | `waits` | the deletions that wait for the manifests of another Application |
//!
//! The work needs the CPU, so run it on a thread of its own.

mod case;
mod children;
mod neighbours;
mod prediction;
mod waits;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};

use serde_json::Value;
use tokio::sync::OnceCell;
use windlass_decide::{
    agents::rules::data_kinds,
    change_plan::{ChangedResource, ResourceAction},
};
use windlass_hub_core::{ObjectKey, State, app_of_apps};
use windlass_model::{
    data_kinds::DataKinds,
    ids::{Digest, NamespacedName},
    manifest::ResourceKey,
    resource::KINDS,
};
use windlass_protocol::message::AssignmentPolicy;
use windlass_rollout::Version;

use self::{
    case::{Case, Report},
    neighbours::NeighbourCache,
    prediction::{Bundles, Prediction},
    waits::ReceiverCache,
};
use super::PlanServices;

/// The maximum number of stored bundles that stay parsed. A fleet shares few, or else has one for each Application.
const PARSED_MAX: usize = 128;

const UNREADABLE_REPORT: &str = "the agent's last report cannot be read, so more resources may be deleted";
const UNLISTED_DELETION: &str = "the deletion has begun, and the hub no longer has the list of its resources";
const LATER_REVISION: &str = "the new Application gets the revision that is current once the deletion has ended, and \
                              can prune resources that the deletion keeps";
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
    receivers: ReceiverCache,
    kinds: OnceLock<DataKinds>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the key that a resource has if the hub stores it.
pub(super) fn hub_key(resource: &ResourceKey) -> Option<ObjectKey> {
    let info = KINDS.iter().find(|it| it.group == resource.group && it.name == resource.kind)?;
    Some(ObjectKey::new(info.kind, resource.namespace.as_str(), resource.name.as_str()))
}

impl ResourceEffects {
    fn incomplete(cause: &str) -> Self {
        Self { unknowns: vec![cause.to_owned()], is_incomplete: true, ..Self::default() }
    }
}

impl EffectReader {
    pub(super) fn new(services: Arc<PlanServices>) -> Self {
        let (rendered, parsed, predictions, neighbours, receivers, kinds) = Default::default();
        Self { services, rendered, parsed, predictions, neighbours, receivers, kinds }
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
        let lacks_report = !self.read_report(&mut case).await;
        let Some(prediction) = Box::pin(self.predict_with_waits(&mut case, (live, draft), name)).await else {
            return ResourceEffects::incomplete(UNREADABLE_BUNDLE);
        };
        let resources = self.without_moves(&prediction, (live, draft), name).await;
        let mut resources = waits::with_receiver_wait(resources, (live, draft), name);
        if live.assignment(name).is_some_and(|it| it.cluster == app_of_apps::CLUSTER) {
            resources = self.with_gates_of_children(&resources, (live, draft), name).await;
        }
        let mut unknowns = prediction.unknowns(&resources);
        unknowns.extend(case.unknowns.iter().filter(|_| !resources.is_empty()));
        unknowns.extend(lacks_report.then_some(UNREADABLE_REPORT));
        let unknowns = unknowns.into_iter().map(str::to_owned).collect();
        ResourceEffects { resources, unknowns, is_incomplete: lacks_report && case.may_delete() }
    }

    /// Returns the effects of the first sync of the Application that replaces a deleted one.
    pub(super) async fn successor(
        &self,
        (live, draft): (&State, &State),
        name: &NamespacedName,
        (version, policy): (&Version, &AssignmentPolicy),
        cascades: bool,
    ) -> ResourceEffects {
        let deletion = Case::read(live, draft, name, Occasion::Deletion { cascades });
        let Some((mut deletion, mut case)) = deletion.zip(Case::of_successor(live, name, (version, policy))) else {
            return ResourceEffects::default();
        };
        self.read_report(&mut deletion).await;
        self.read_report(&mut case).await;
        let deletion = self.predict(&deletion, draft).await;
        let deleted = deletion.iter().flat_map(|it| it.resources.iter()).filter(|it| it.action.is_deletion());
        let deleted: BTreeSet<&ResourceKey> = deleted.map(|it| &it.key).collect();
        let on_kept = self.predict(&case, draft).await;
        let on_empty = self.predict(&case.without_cluster(), draft).await;
        let Some((on_kept, on_empty)) = on_kept.zip(on_empty) else {
            return ResourceEffects::incomplete(UNREADABLE_BUNDLE);
        };
        let kept =
            on_kept.resources.iter().filter(|it| it.action != ResourceAction::Keep && !deleted.contains(&it.key));
        let resources = kept.chain(on_empty.resources.iter().filter(|it| deleted.contains(&it.key))).cloned().collect();
        let may_be_newer = live.is_tracked(name) || live.assignment(name).is_none();
        let unknowns = Vec::from_iter(may_be_newer.then(|| LATER_REVISION.to_owned()));
        ResourceEffects { resources, unknowns, is_incomplete: false }
    }

    /// Adds the agent's last report to a case. Returns false if there is one that cannot be read.
    async fn read_report(&self, case: &mut Case) -> bool {
        let Some(digest) = case.detail else { return true };
        let Some(report) = self.services.renderer.report::<Report>(digest).await else { return false };
        case.report = report.without_details();
        true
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

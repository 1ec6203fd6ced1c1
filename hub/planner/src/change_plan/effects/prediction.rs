//! Computes the effects of one [`Case`].

use std::{collections::BTreeSet, sync::Arc};

use serde_json::Value;
use windlass_decide::change_plan::{ChangedResource, ResourceAction};
use windlass_engine::forecast::{
    DeletionForecast, Effect, KnownCluster, LastReport, PlacedManifests, ResourceEffect, SyncForecast, SyncTrigger,
    UntrackCause,
};
use windlass_model::{
    data_kinds::{DataKinds, is_container, is_volume},
    helm_release::is_carrier,
    kinds::KnownScopes,
    manifest::{ResourceKey, Scope},
    status::blocker::Reason,
};

use super::{
    Manifests,
    case::{Case, SyncCase, Work},
};
use crate::change_plan::resources::{action_of, describe, moved};

const HOOKS: &str = "hooks run first or afterwards. The hub cannot know what they change, or whether they succeed";
const CONTENTS: &str = "a Namespace, CRD or volume is kept if it contains other data, which only the cluster knows. \
                        Otherwise it is deleted with its contents";
const CHART: &str = "the cluster renders the Helm chart itself, so its resources can differ";
const DENIED: &str =
    "the project does not permit some of the resources, so the sync may fail before it changes anything";
const LOST_MANIFESTS: &str =
    "the manifests of the agent's last report cannot be read, so an option may keep a resource";

/// The manifests that a [`Case`] refers to, as far as they can be read.
pub(super) struct Bundles {
    pub(super) desired: Manifests,
    pub(super) newest: Option<Manifests>,
    pub(super) compared: Option<Manifests>,
    pub(super) applied: Option<Manifests>,
    pub(super) sent: Option<Manifests>,
}

/// The effects on an Application that is alone in its cluster.
#[derive(Debug)]
pub(super) struct Prediction {
    pub(super) effects: Vec<ResourceEffect>,
    /// The description of each of `effects`.
    pub(super) resources: Arc<[ChangedResource]>,
    unknowns: Vec<&'static str>,
}

impl Prediction {
    pub(super) fn new(case: &Case, bundles: &Bundles, kinds: &DataKinds) -> Self {
        let Bundles { desired, newest, compared, applied, sent } = bundles;
        let all = [newest, compared, applied, sent].into_iter().flatten().chain([desired]);
        let scopes = KnownScopes::of(all.flat_map(|manifests| manifests.iter()));
        // Only the cluster knows the scope of a kind whose CRD is in no bundle.
        let reported = case.report.resources.iter().filter(|line| line.namespace.is_empty());
        let reported: BTreeSet<(&str, &str)> = reported.map(|line| (&*line.group, &*line.kind)).collect();
        let is_global = |key: &ResourceKey| match scopes.scope(&key.group, &key.kind) {
            Some(scope) => scope == Scope::Cluster,
            None => reported.contains(&(key.group.as_str(), key.kind.as_str())),
        };
        let [compared, applied, sent] = [compared, applied, sent]
            .map(|manifests| manifests.as_ref().map(|it| PlacedManifests::new(it, &case.namespace, &is_global)));
        let namespace = case.sync().map_or("", |sync| &sync.namespace);
        let placed = PlacedManifests::new(desired, namespace, &is_global);
        let newest = newest.as_ref().map(|it| PlacedManifests::new(it, namespace, &is_global));
        let mut cluster = known_cluster(case, (compared.as_ref(), applied.as_ref()), kinds);
        if let Some(sent) = &sent {
            cluster.expect(sent);
        }
        if let Some(namespace) = &case.argo_cd_namespace {
            cluster.spare_argo_cd(namespace);
        }
        let mut unknowns = Vec::from_iter((case.compared.is_some() && compared.is_none()).then_some(LOST_MANIFESTS));
        let mut effects = match &case.work {
            Work::Orphan => cluster.abandon(UntrackCause::Orphaned),
            Work::Cascade { is_confirmed } => {
                unknowns.extend(applied.as_ref().is_some_and(PlacedManifests::has_delete_hooks).then_some(HOOKS));
                DeletionForecast { policy: &case.policy, is_confirmed: *is_confirmed }.effects(&cluster)
            }
            Work::Sync(sync) => {
                let forecast = sync_forecast(case, sync, &placed, newest.as_ref());
                let effects = if sync.is_moved {
                    moved(&forecast, &cluster, kinds)
                } else if sync.wakes_automated_sync {
                    forecast.effects_with_automated_sync(&cluster)
                } else {
                    forecast.effects(&cluster)
                };
                unknowns.extend(sync_unknowns(&forecast, desired, &effects));
                effects
            }
        };
        effects.sort_by_key(|resource| rank(resource.effect));
        let resources = effects.iter().map(|resource| describe(resource, &placed, &cluster)).collect();
        Self { effects, resources, unknowns }
    }

    /// Returns the facts that only the cluster has. `resources` are the effects among the Application's neighbours.
    pub(super) fn unknowns(&self, resources: &[ChangedResource]) -> Vec<&'static str> {
        let has_contents =
            |it: &ChangedResource| it.action.is_deletion() && (is_container(&it.key) || is_volume(&it.key));
        self.unknowns.iter().copied().chain(resources.iter().any(has_contents).then_some(CONTENTS)).collect()
    }
}

fn known_cluster<'a>(
    case: &Case,
    (compared, applied): (Option<&PlacedManifests<'a>>, Option<&PlacedManifests<'a>>),
    kinds: &'a DataKinds,
) -> KnownCluster<'a> {
    let none = PlacedManifests::default();
    if case.report.resources.is_empty() {
        return KnownCluster::of_manifests(applied.unwrap_or(&none), kinds);
    }
    let facts = (!case.has_old_agent).then_some(case.report.resource_facts.as_slice());
    let report = LastReport { resources: &case.report.resources, facts, compared: compared.unwrap_or(&none), applied };
    KnownCluster::of_report(report, kinds)
}

fn sync_forecast<'a>(
    case: &'a Case,
    sync: &'a SyncCase,
    desired: &'a PlacedManifests<'a>,
    newest: Option<&'a PlacedManifests<'a>>,
) -> SyncForecast<'a> {
    let trigger = match &sync.request {
        Some(request) => SyncTrigger::Requested(request),
        None if sync.is_repeated => SyncTrigger::Repeated,
        None => SyncTrigger::Automated,
    };
    let SyncCase { bundle, is_undo, is_confirmed, .. } = *sync;
    SyncForecast { bundle, desired, newest, policy: &case.policy, rules: &sync.rules, trigger, is_undo, is_confirmed }
}

fn sync_unknowns(sync: &SyncForecast<'_>, manifests: &[Value], effects: &[ResourceEffect]) -> Vec<&'static str> {
    if effects.iter().any(|resource| resource.effect == Effect::Keep(Reason::DataSwap)) {
        return Vec::new();
    }
    let starts = matches!(sync.trigger, SyncTrigger::Requested(_)) || !effects.is_empty();
    let is_denied =
        |it: &ResourceEffect| action_of(it.effect).is_applied() && sync.policy.permitted.check_key(&it.key).is_err();
    let found = [
        (starts && sync.runs_hooks(), HOOKS),
        (starts && manifests.iter().any(is_carrier), CHART),
        (effects.iter().any(is_denied), DENIED),
    ];
    found.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect()
}

/// Returns the position of an effect in a forecast, which lists the most harmful ones first.
const fn rank(effect: Effect) -> u8 {
    match action_of(effect) {
        ResourceAction::Delete | ResourceAction::DeleteAfterConfirmation | ResourceAction::DeleteWhenPruned => 0,
        ResourceAction::Recreate | ResourceAction::RecreateIfRefused => 1,
        ResourceAction::Keep | ResourceAction::Move => 2,
        ResourceAction::Create | ResourceAction::Update => 3,
    }
}

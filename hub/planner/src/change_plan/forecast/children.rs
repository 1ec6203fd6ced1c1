//! Applies the effects of a forecast on app-of-apps parents to the hub's own objects.

use std::collections::BTreeMap;

use serde_json::Value;
use windlass_decide::access::Rights;
use windlass_decide::change_plan::{Branch, ChangedResource, Fate, Rehearsal, ResourceAction, Work};
use windlass_engine::prepare::prepare;
use windlass_hub_core::{
    State,
    app_of_apps::{self, is_hub_object},
};
use windlass_hub_state::calendar::CronCalendar;
use windlass_model::{
    ids::{Digest, NamespacedName},
    manifest::ResourceKey,
};
use windlass_protocol::message::tracking_name;

use super::{effects_of, renders::ActionRenderer};
use crate::change_plan::effects::hub_key;

/// The work of each parent that has been applied.
#[derive(Default)]
pub(super) struct FollowedParents(BTreeMap<NamespacedName, Work>);

/// The manifests of one bundle, by their identity as they write it.
struct Manifests(BTreeMap<ResourceKey, Value>);

impl FollowedParents {
    pub(super) async fn follow(&mut self, rehearsal: &mut Rehearsal, renderer: &ActionRenderer) {
        let state = rehearsal.state(Branch::Acted);
        let is_parent =
            |name: &NamespacedName| state.assignment(name).is_some_and(|it| it.cluster == app_of_apps::CLUSTER);
        for fate in rehearsal.fates(&CronCalendar, is_parent) {
            // The deletion of a parent takes its children along in another way.
            let is_sync =
                !matches!(fate.work, Work::None | Work::Deletion { .. } | Work::Return { .. } | Work::Settling(_));
            if is_sync && self.0.insert(fate.name.clone(), fate.work.clone()).as_ref() != Some(&fate.work) {
                Box::pin(sync(rehearsal, renderer, &fate)).await;
            }
        }
    }
}

async fn sync(rehearsal: &mut Rehearsal, renderer: &ActionRenderer, fate: &Fate) {
    let (parent, effects) = (&fate.name, effects_of(&renderer.effects, rehearsal, fate).await);
    let applied = rehearsal.live().assignment(parent).and_then(|record| record.receipt.as_ref()?.applied);
    let before = Manifests::read(renderer, applied).await;
    let after = Manifests::read(renderer, next_bundle(rehearsal.state(Branch::Acted), fate)).await;
    let control = rehearsal.live().control_namespace().to_owned();
    let tracking = tracking_name(parent, &control);
    // Another parent may take over an object, so the deletions come last.
    let (mut resources, is_pruned) = (effects.resources.to_vec(), |it: &ChangedResource| it.action.is_deletion());
    resources.sort_by_key(is_pruned);
    for ChangedResource { key: resource, action, .. } in &resources {
        let Some(key) = hub_key(resource) else { continue };
        match (action, &fate.delay) {
            (ResourceAction::Delete, None) => rehearsal.prune_child::<Rights>(parent, &key),
            (ResourceAction::Delete, Some(delay)) => rehearsal.await_deletion(&key, delay),
            (ResourceAction::DeleteAfterConfirmation, _) => rehearsal.await_confirmed_deletion(&key),
            (action, None) if action.is_applied() => {
                let Some(new) = after.get(resource).filter(|it| is_hub_object(it, &resource.namespace, &control))
                else {
                    continue;
                };
                let old = before.get(resource).map(|old| prepare(old, resource, &tracking));
                rehearsal.apply_child::<Rights>(parent, &key, old.as_ref(), &prepare(new, resource, &tracking));
            }
            _ => {}
        }
    }
}

/// Returns the bundle that a parent's sync applies.
fn next_bundle(state: &State, fate: &Fate) -> Option<Digest> {
    if let Work::Release { version, .. } = &fate.work {
        return Some(version.bundle.digest);
    }
    let record = state.assignment(&fate.name)?;
    let named = record.operation.as_ref().and_then(|operation| operation.bundle.as_ref());
    Some(named.or(record.released.as_ref())?.digest)
}

impl Manifests {
    async fn read(renderer: &ActionRenderer, bundle: Option<Digest>) -> Self {
        let manifests = match bundle {
            Some(bundle) => renderer.manifests(&bundle).await.unwrap_or_default(),
            None => Vec::new(),
        };
        Self(manifests.into_iter().map(|manifest| (ResourceKey::of(&manifest), manifest)).collect())
    }

    /// Returns the manifest of a resource, which may leave its namespace to the Application's destination.
    fn get(&self, key: &ResourceKey) -> Option<&Value> {
        self.0.get(key).or_else(|| self.0.get(&ResourceKey { namespace: String::new(), ..key.clone() }))
    }
}

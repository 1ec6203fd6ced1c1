//! Corrects the effects on a parent's children with what the hub knows about them, and the sync engine does not.

use std::sync::Arc;

use windlass_decide::{
    change_plan::{ChangedResource, ResourceAction, living},
    planner::removal_gate::{Dependents, RemovalGate},
};
use windlass_engine::forecast::Effect;
use windlass_hub_core::{ObjectKey, State};
use windlass_model::{ids::NamespacedName, status::blocker::Reason};

use super::{EffectReader, hub_key};
use crate::change_plan::resources::{action_of, explain};

impl EffectReader {
    /// Returns the effects on the hub objects of a parent, with the prunes that a freeze, a hold or a rollout delays.
    pub(super) async fn with_gates_of_children(
        &self,
        resources: &[ChangedResource],
        (live, draft): (&State, &State),
        parent: &NamespacedName,
    ) -> Arc<[ChangedResource]> {
        let stays = living(draft, &ObjectKey::application(parent)).is_some();
        let newest = match draft.assignment(parent).filter(|_| stays) {
            Some(record) if let Some(target) = &record.target => self.read_keys(target.digest, &record.namespace).await,
            _ => Arc::default(),
        };
        let (gate, mut corrected) = (RemovalGate::new(draft), Vec::new());
        for resource in resources {
            let mut resource = resource.clone();
            match (resource.action, hub_key(&resource.key)) {
                // Another request of the same action deletes the child that its parent keeps.
                (ResourceAction::Keep, Some(key)) if living(live, &key).is_some() && living(draft, &key).is_none() => {
                    continue;
                }
                // A sync does not bring back a child that is Terminating.
                (ResourceAction::Create, Some(key)) if draft.object(&key).is_some_and(|it| it.deleting) => continue,
                (ResourceAction::Delete, Some(key))
                    if living(draft, &key).is_some()
                        && let Some(obstacle) = gate.obstacle(&key, Dependents::Deleted) =>
                {
                    let effect = delayed_prune(draft, &obstacle, newest.contains(&resource.key));
                    (resource.action, resource.reason) = (action_of(effect), explain(effect));
                }
                _ => {}
            }
            corrected.push(resource);
        }
        corrected.into()
    }
}

/// Returns the effect of a prune that waits for `obstacle`. The parent drops it if its newest revision has the object.
fn delayed_prune(draft: &State, obstacle: &NamespacedName, is_in_git: bool) -> Effect {
    if is_in_git {
        Effect::Keep(Reason::StillInGit)
    } else if draft.frozen(obstacle).is_some() {
        Effect::DeleteLater(Reason::Frozen)
    } else if draft.restraint(obstacle).is_some() {
        Effect::DeleteLater(Reason::Held)
    } else {
        Effect::DeleteLater(Reason::RolloutStep)
    }
}

//! Predicts the deletion of an Application with its resources.

use windlass_model::{data_kinds::is_container, manifest::ResourceKey, status::blocker::Reason};
use windlass_protocol::message::AssignmentPolicy;

use super::{Effect, KnownCluster, ResourceEffect, UntrackCause, cluster::KnownResource};
use crate::{
    may_delete::{Consent, DeleteAction, DeleteFacts, DeletionPermission, may_delete},
    options::SyncOptions,
    prune,
};

/// A cascading deletion.
#[derive(Clone, Copy, Debug)]
pub struct DeletionForecast<'a> {
    pub policy: &'a AssignmentPolicy,
    /// Whether a user has confirmed the deletion of the resources with `Delete=confirm`.
    pub is_confirmed: bool,
}

impl DeletionForecast<'_> {
    /// Returns the effect on each resource.
    #[must_use]
    pub fn effects(&self, cluster: &KnownCluster<'_>) -> Vec<ResourceEffect> {
        let options = SyncOptions::new(&self.policy.sync_options);
        let decide = |(key, known)| cluster.effect(key, self.decide(cluster, key, known, &options));
        let mut effects: Vec<ResourceEffect> = cluster.owned().map(decide).collect();
        // The agent deletes nothing while one resource lacks its confirmation.
        let waits = effects.iter().any(|it| it.effect == Effect::DeleteLater(Reason::Confirmation));
        for resource in effects.iter_mut().filter(|it| !matches!(it.effect, Effect::Keep(_))) {
            let stays = |(key, known): (&ResourceKey, &KnownResource<'_>)| {
                resource.encloses(key) && prune::outlives_application(&*known.live, &options)
            };
            if is_container(&resource.key) && cluster.owned().any(stays) {
                resource.effect = Effect::Untrack(UntrackCause::Needed);
            } else if waits {
                resource.effect = Effect::DeleteLater(Reason::Confirmation);
            }
        }
        effects
    }

    fn decide(
        &self,
        cluster: &KnownCluster<'_>,
        key: &ResourceKey,
        known: &KnownResource<'_>,
        options: &SyncOptions,
    ) -> Effect {
        let option = match prune::delete_permission(&*known.live, options) {
            _ if known.is_of_argo_cd || self.policy.permitted.check_key(key).is_err() => DeletionPermission::Kept,
            DeletionPermission::NeedsConfirmation if self.is_confirmed => DeletionPermission::Allowed,
            option => option,
        };
        let facts = DeleteFacts::without_history(cluster.is_data(key), option);
        match may_delete(&facts, DeleteAction::Cascade, Consent::default())
            .err()
            .and_then(|all| Some(all.first()?.reason))
        {
            None => Effect::Delete,
            Some(Reason::Confirmation) => Effect::DeleteLater(Reason::Confirmation),
            Some(reason) => Effect::Keep(reason),
        }
    }
}

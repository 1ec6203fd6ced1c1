//! The ledger of gated rollouts ([`windlass_ledger`]) as a part of the state. The leader runs the rules, and
//! `State::apply` only stores their results.

mod members;
mod records;

use std::sync::Arc;

pub use windlass_ledger::{Action, JoinRender, Ledger, Recipe, RolloutId, Scope, ScopeId, Version};
use windlass_model::{ids::NamespacedName, resource::Kind};

pub(crate) use self::records::{RolloutState, needed_bundles};
pub use self::{
    members::{is_rolling_out, keep_placement, placement, requested_checks, requested_placement},
    records::{MIGRATED_INPUTS_END, NOT_COMPARED, Observation, PendingTransition, RolloutObject, TransitionPart},
};
use crate::state::{ObjectKey, Owner, State};

impl State {
    /// Returns the facts that an Application's agent last reported about a release.
    #[must_use]
    pub fn observation(&self, application: &NamespacedName) -> Option<&Observation> {
        self.gated_rollouts.observations.get(application).map(|it| &**it)
    }

    /// Returns the transition of a scope that is being staged or stored in parts.
    #[must_use]
    pub fn pending_transition(&self, scope: &ScopeId) -> Option<&PendingTransition> {
        self.gated_rollouts.pending.get(scope).map(|it| &**it)
    }

    /// Returns the record of all gated rollouts.
    #[must_use]
    pub const fn ledger(&self) -> &Ledger {
        &self.gated_rollouts.ledger
    }

    /// Returns whether rollouts decide which version an Application runs.
    #[must_use]
    pub fn is_tracked(&self, application: &NamespacedName) -> bool {
        self.ledger().track(application).is_some()
    }

    /// Returns the newest version that was rendered for an Application, even if a rollout has not deployed it yet.
    #[must_use]
    pub fn newest_version(&self, application: &NamespacedName) -> Option<Arc<Version>> {
        let record = self.assignment(application)?;
        let track = self.ledger().track(application).map(|(.., track)| track).filter(|track| track.uid == record.uid);
        track
            .and_then(|track| track.target.clone())
            .or_else(|| Some(Arc::new(Version::new(record.target.clone()?, placement(record)))))
    }
}

impl From<&Owner> for ScopeId {
    fn from(owner: &Owner) -> Self {
        let kind = owner.key.kind.info().name.to_owned();
        Self { kind, name: owner.key.name.clone(), repository: owner.repository.clone() }
    }
}

impl From<&ScopeId> for Owner {
    fn from(scope: &ScopeId) -> Self {
        let kind = [Kind::ApplicationSet, Kind::AppProject].into_iter().find(|kind| kind.info().name == scope.kind);
        let key = ObjectKey { kind: kind.unwrap_or(Kind::Application), name: scope.name.clone() };
        Self { key, repository: scope.repository.clone() }
    }
}

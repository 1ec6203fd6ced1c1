//! Puts a parent's deletions of Applications and ApplicationSets behind the [`RemovalGate`].
//!
//! The engine records a prune that the gate blocks, and finishes the sync without it. The rollout controller reads that
//! record, and the prune is carried out here once the rollouts have released it.

use windlass_decide::planner::removal_gate::{Dependents, RemovalGate, waiting_message};
use windlass_engine::{
    Failure, FailureReason, Outcome, Propagation, Reconciler,
    hook::{self, Role},
    may_delete::DeletePermit,
};
use windlass_formats::{command, time::Millis};
use windlass_hub_core::{ObjectKey, State};
use windlass_model::{
    deletion_cause::{DeletionCause, DeletionOrigin, DeletionReason},
    postponed::PostponedPrune,
    resource::Kind,
    status::blocker::{Blocker, Reason},
};

use super::{
    children, cycles,
    port::{self, HubApiAdapter},
};

/// Returns the failure for a deletion that must wait for a rollout or a restraint. The deletion of the parent itself has
/// passed the gate or is a user's, and a hook is deleted by its own policy. `encloses` is the result of [`cycles::encloses`].
pub(super) fn refusal(
    state: &State,
    parent: &Reconciler,
    (key, encloses): (&ObjectKey, bool),
    propagation: Propagation,
    reason: DeletionReason,
) -> Option<Failure> {
    if parent.is_ending() {
        let why = state.restraint_message(&key.name).filter(|_| key.kind == Kind::Application)?;
        let is_living = state.object(key).is_some_and(|child| !child.deleting);
        return is_living.then(|| Failure::new(FailureReason::Rejected, format!("cannot delete {key} yet: {why}")));
    }
    let is_prune = matches!(reason, DeletionReason::Prune | DeletionReason::Rollback);
    if children::is_permanent(state, key) || (!is_prune && children::is_setting(state, key)) {
        let message = format!("cannot delete {key}, which contains hub settings: remove its hook annotations");
        return Some(Failure::new(FailureReason::Rejected, message));
    }
    if !is_prune && encloses {
        let message = format!("cannot delete {key}, which contains this Application: remove its hook or Force option");
        return Some(Failure::new(FailureReason::Rejected, message));
    }
    if let Some(message) = missing_approval(state, parent, (key, encloses)) {
        return Some(Failure::new(FailureReason::Postponed, message));
    }
    let dependents = if propagation == Propagation::Orphan { Dependents::Kept } else { Dependents::Deleted };
    let obstacle = RemovalGate::new(state).obstacle(key, dependents)?;
    let message = if reason == DeletionReason::HookReplacement && state.restraint(&obstacle).is_none() {
        format!(
            "cannot delete and recreate {key}: a RolloutPolicy gates the deletion of Application {obstacle}. Delete \
             the object manually"
        )
    } else {
        waiting_message(state, &obstacle, 0)
    };
    (hook::role(&state.object(key)?.value()) == Role::Resource).then(|| Failure::new(FailureReason::Postponed, message))
}

/// Returns why a parent may not prune an object yet. Pruning itself or an object above it can delete all of its children, and
/// hub settings leave Git as a side effect when Argo CD's chart is removed.
fn missing_approval(state: &State, parent: &Reconciler, (key, encloses): (&ObjectKey, bool)) -> Option<String> {
    let effect = if encloses {
        "can delete this Application and all of its children"
    } else if children::is_setting(state, key) {
        "deletes hub settings"
    } else {
        return None;
    };
    let name = &parent.assignment().application;
    (!is_approved(parent)).then(|| {
        format!(
            "pruning {key} {effect}: restore the manifest in Git, or run `{}`",
            command!("windlass app sync {} --prune --approve-prune", name)
        )
    })
}

fn is_approved(parent: &Reconciler) -> bool {
    let assignment = parent.assignment();
    let target = assignment.target.as_ref().map(|bundle| bundle.digest.to_string());
    target.is_some() && assignment.policy.prune_approval == target
}

/// Carries out the postponed prunes that are released. Returns the parent's condition for the others.
pub(super) async fn resume_prunes(port: &HubApiAdapter, parent: &Reconciler, now: Millis) -> Option<Blocker> {
    let state = port.replica.state();
    let (mut due, mut waiting, mut unapproved) = (Vec::new(), Vec::new(), None);
    let mut approved = Vec::new();
    for prune in parent.postponed_prunes().filter(|_| !parent.is_ending()) {
        let key = port::object_key(&prune.key).ok();
        if let Some(key) = &key
            && !is_approved(parent)
        {
            let message = match cycles::encloses(&state, &port.bundles, &parent.assignment().application, key).await {
                Ok(encloses) => missing_approval(&state, parent, (key, encloses)),
                Err(error) => Some(format!("failed to prune {key}: {error}")),
            };
            if message.is_some() {
                unapproved = message;
                continue;
            }
        }
        approved.push((prune, key));
    }
    {
        let gate = RemovalGate::new(&state);
        for (prune, key) in approved {
            match key.and_then(|key| gate.obstacle(&key, prune.into())) {
                Some(obstacle) => waiting.push(obstacle),
                None => due.extend(parent.permit_postponed_prune(prune, now).map(|permit| (prune, permit))),
            }
        }
    }
    let mut message =
        unapproved.or_else(|| waiting.first().map(|first| waiting_message(&state, first, waiting.len() - 1)));
    for (prune, permit) in due {
        if let Outcome::Failed(failure) = carry_out(port, &state, parent, (prune, permit)).await {
            message = Some(format!("failed to prune {}: {}", prune.key, failure.message));
        }
    }
    message.map(|message| Blocker::new(Reason::DeletionPending, message))
}

async fn carry_out(
    port: &HubApiAdapter,
    state: &State,
    parent: &Reconciler,
    (prune, permit): (&PostponedPrune, DeletePermit),
) -> Outcome {
    let propagation = if prune.keeps_dependents { Propagation::Orphan } else { Propagation::Foreground };
    let unknown = || DeletionCause::new(DeletionReason::Prune, DeletionOrigin::default());
    let mut cause = prune.cause.as_deref().cloned().unwrap_or_else(unknown);
    let child = port::object_key(&prune.key).ok();
    let approval = child.and_then(|key| RemovalGate::new(state).approval(&key, prune.into()));
    cause.origin.approval = approval.or(cause.origin.approval);
    port.delete(&parent.assignment().application, &prune.key, Some(&prune.uid), propagation, (&cause, permit)).await
}

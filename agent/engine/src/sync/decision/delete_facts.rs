//! Collects all facts that a reconciler has about a resource that it gives up.
//!
//! Invariant: [`collect`] is the only source of the facts for a prune, for the deletion of a hook, and for the deletion
//! of an Application.

use windlass_model::{data_kinds::is_container, kinds::defined_by, manifest::ResourceKey};

use super::{consent, freeze, hub_restore, lost_takeovers, rollback, rollback_grace::RollbackGrace, strays};
use crate::{
    helm::hooks::HelmEvent,
    hook::deletion::{self, HookDeletion, HookFacts},
    may_delete::{Consent, DeleteAction, DeleteFacts, DeletePermit, DeletionPermission, is_unconfirmed, may_delete},
    metadata::Metadata as _,
    options::SyncOptions,
    packed::Packed,
    prune,
    resume::{Origin, PruneHold, SwapStage},
    sync::{
        comparison::{compare::Comparison, view::View},
        inputs::record::Record,
    },
};

/// The moment at which a deletion is decided.
#[derive(Clone, Copy)]
pub(crate) enum Occasion {
    /// The prune that an automatic sync would plan now.
    Idle(PrunePlan),
    /// The running operation plans the prune.
    Planned(PrunePlan),
    /// The running operation carries out a prune that its plan has allowed.
    Due,
    /// A parent's prune that was due has waited for a rollout.
    Postponed,
    /// The Application is being deleted.
    Cascade,
    /// A hook, or the Job of a check, is replaced or cleaned up.
    Hook(HookDeletion),
}

/// The facts about a prune that follow from a sync's whole bundle and its request.
#[derive(Clone, Copy)]
pub(crate) struct PrunePlan {
    pub(crate) is_prune_disabled: bool,
    pub(crate) is_bundle_incomplete: bool,
    pub(crate) is_in_large_prune: bool,
}

/// Returns the facts about a resource. `grace` has the prunes that are kept for a rollback.
pub(crate) fn collect(
    view: View<'_>,
    record: &Record,
    grace: &RollbackGrace,
    key: &ResourceKey,
    occasion: Occasion,
) -> DeleteFacts {
    let (rules, stored) = (&view.inputs.rules, record.resources.get(key));
    let plan = match occasion {
        Occasion::Idle(plan) | Occasion::Planned(plan) => Some(plan),
        Occasion::Due | Occasion::Postponed | Occasion::Cascade | Occasion::Hook(_) => None,
    };
    let is_postponed = matches!(occasion, Occasion::Postponed);
    let is_running = matches!(occasion, Occasion::Planned(_) | Occasion::Due);
    // The hub's wait for a deleted Application is one of the cluster's facts.
    let is_prune = !matches!(occasion, Occasion::Cascade | Occasion::Hook(_));
    // A postponed prune has passed the rules about earlier syncs, possibly with a consent that is no longer known.
    let has_history = is_prune && !is_postponed;
    let is_data = is_postponed || view.may_contain_data(key);
    let is_restored_data = has_history && stored.has(PruneHold::ClusterRestore);
    let is_leftover = has_history && strays::is_leftover(view, record, key);
    let limit = consent::limit(view.inputs, record).filter(|_| has_history);
    let is_needed = is_running && (stored.origin == Origin::TakenOver || is_given_up(view, record, key));
    // The blocker would only repeat that a user must prune.
    let is_kept = has_history && !plan.is_some_and(|it| it.is_prune_disabled) && is_kept_by_request(view, record, key);
    DeleteFacts {
        is_data,
        option: option(view, record, key, occasion),
        is_prune_disabled: plan.is_some_and(|plan| plan.is_prune_disabled),
        is_kept_after_restore: has_history
            && !is_restored_data
            && !is_leftover
            && hub_restore::is_kept(view, record, key),
        is_restored_data,
        is_leftover,
        may_be_taken_over: has_history && lost_takeovers::is_kept(record, key),
        is_kept_for_rollback: has_history && grace.is_kept_for_rollback(view, record, key),
        is_kept_since_upgrade: has_history && stored.has(PruneHold::Upgrade),
        is_bundle_incomplete: plan.is_some_and(|plan| plan.is_bundle_incomplete)
            || (is_postponed && rules.has_render_failure),
        is_in_large_prune: plan.is_some_and(|plan| plan.is_in_large_prune),
        is_replaced_data: has_history && stored.swap.is_some_and(|stage| stage != SwapStage::Approved),
        is_frozen: match occasion {
            // A freeze may end before the prune is due.
            Occasion::Idle(_) | Occasion::Planned(_) => false,
            // A hook belongs to work that the freeze has let start.
            Occasion::Hook(_) => false,
            Occasion::Due => freeze::blocks_prunes(view.inputs, record),
            Occasion::Postponed => rules.freeze.is_some(),
            Occasion::Cascade => freeze::blocks_deletion(view.inputs, record),
        },
        has_unknown_receiver: is_prune && (rules.is_evaluating_receiver || (rules.has_pending_prune && is_data)),
        has_broken_receiver: is_prune && rules.has_delayed_prune && !rules.is_evaluating_receiver,
        is_unconfirmed: !is_needed
            && is_unconfirmed(limit, key, is_kept, consent::for_prune(record, key))
            && !view.cache.object(key).is_some_and(|live| live.is_terminating()),
        is_needed,
    }
}

/// Returns whether a request for the released bundle has kept a resource from being pruned.
pub(crate) fn is_kept_by_request(view: View<'_>, record: &Record, key: &ResourceKey) -> bool {
    let kept_in = record.resources.get(key).unconfirmed_in;
    kept_in.is_some() && kept_in == rollback::digest(view.inputs.assignment.released.as_ref())
}

/// Returns whether a request with confirmed deletions only untracks a resource. Without the limit, the caller would find
/// that out when it is asked for the deletion.
fn is_given_up(view: View<'_>, record: &Record, key: &ResourceKey) -> bool {
    let Some(limit) = consent::limit(view.inputs, record).filter(|limit| !limit.contains(key)) else { return false };
    let comparison = record.running.as_ref().and_then(|running| view.bundles.comparison(running.bundle.digest));
    let is_needed = |comparison: &Comparison| {
        let live = view.cache.object(key).map(Packed::parse).unwrap_or_default();
        let kind = defined_by(&live).map(|(_, kind, _)| kind);
        comparison.placed.keys().any(|other| prune::encloses(key, kind, other))
    };
    limit.is_moved(key) || (is_container(key) && comparison.is_some_and(is_needed))
}

/// Returns the permit to delete a hook, or `None` if it must stay.
pub(crate) fn permit_hook(
    view: View<'_>,
    record: &Record,
    key: &ResourceKey,
    trigger: HookDeletion,
) -> Option<DeletePermit> {
    let facts = collect(view, record, &RollbackGrace::default(), key, Occasion::Hook(trigger));
    may_delete(&facts, DeleteAction::Hook, Consent::default()).ok()
}

/// Returns the result of a resource's own options, after any confirmation.
fn option(view: View<'_>, record: &Record, key: &ResourceKey, occasion: Occasion) -> DeletionPermission {
    // The refusal of requests that would change Argo CD covers its hooks.
    if view.cache.is_of_argo_cd(key) && !matches!(occasion, Occasion::Hook(_)) {
        return DeletionPermission::Kept;
    }
    let Some(live) = view.cache.object(key) else { return DeletionPermission::Allowed };
    let of_policy = || SyncOptions::new(&view.inputs.assignment.policy.sync_options);
    let is_taken_over = record.resources.get(key).origin == Origin::TakenOver;
    let (option, is_confirmed) = match occasion {
        Occasion::Hook(_) if HelmEvent::of(live) == Some(HelmEvent::Record) => return DeletionPermission::Kept,
        Occasion::Hook(trigger) => {
            let is_new = record.running.as_ref().is_some_and(|running| running.created_hooks.contains(live.uid()));
            let (is_data, is_meant_to_stay) = (view.may_contain_data(key), deletion::is_meant_to_stay(live));
            return deletion::permission(&HookFacts { key, is_data, is_new, is_meant_to_stay, trigger });
        }
        Occasion::Postponed => return DeletionPermission::Allowed,
        Occasion::Idle(_) => (prune::prune_permission(live, &of_policy()), false),
        // The options of a resource that is only untracked protect nothing.
        Occasion::Planned(_) | Occasion::Due if is_taken_over => return DeletionPermission::Allowed,
        Occasion::Planned(_) | Occasion::Due => {
            (prune::prune_permission(live, &view.inputs.sync_options(record)), has_confirmation(view, record))
        }
        Occasion::Cascade if !is_managed(view, key) => return DeletionPermission::Kept,
        Occasion::Cascade => {
            (prune::delete_permission(live, &of_policy()), view.inputs.rules.deletion_approved.is_some())
        }
    };
    if is_confirmed && option == DeletionPermission::NeedsConfirmation { DeletionPermission::Allowed } else { option }
}

/// Returns whether a user has confirmed the prunes since the operation started.
fn has_confirmation(view: View<'_>, record: &Record) -> bool {
    let Some(running) = &record.running else { return false };
    let approved = view.inputs.rules.deletion_approved;
    running.confirmed_at_site.is_some() || (approved.is_some() && approved != running.consent_before)
}

/// Returns whether the settings and the project currently let the Application manage a resource.
fn is_managed(view: View<'_>, key: &ResourceKey) -> bool {
    let permitted = view.inputs.rules.permitted.as_ref().unwrap_or(&view.inputs.assignment.policy.permitted);
    permitted.check_key(key).is_ok() && !view.inputs.environment.customizations.excludes(&key.group, &key.kind)
}

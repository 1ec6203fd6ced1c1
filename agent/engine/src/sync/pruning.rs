//! Decides which resources a sync keeps although they are no longer in Git, and which of them it prunes later.
//!
//! Invariant: a prune that must wait fails nothing. The sync finishes without it, and an Application with automated
//! pruning prunes the resource once the cause has ended.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use windlass_formats::time::Millis;
use windlass_model::{
    manifest::ResourceKey,
    status::{Condition, PruneSkipReason, conditions},
};
use windlass_protocol::message::BundleRef;

use super::{
    compare::Comparison,
    hub_restore,
    inputs::Inputs,
    large_prune::{LargePrune, approves_prune},
    lost_takeovers, observe,
    record::Record,
    rollback,
    schedule::Schedule,
    view::View,
};
use crate::{
    action::{Failure, FailureReason},
    neighbours::DATA_MOVE_GRACE,
    options::SyncOptions,
    prune::{self, DeletionPermission, approval_command},
    resume::Cause,
    tracking,
};

/// The reason why a sync keeps a resource, and the message for its result.
pub(super) type KeepReason = (PruneSkipReason, &'static str);

const AFTER_RESTORE: KeepReason = (
    PruneSkipReason::KeptAfterRestore,
    "not pruned: the hub was restored or has no record of this resource, so the manifests may be older than it; sync \
     with --prune to delete it",
);
const TAKEN_OVER: KeepReason = (
    PruneSkipReason::MayBeTakenOver,
    "not pruned: the agent lost its checkpoint during a rollout, which may have taken over this resource; sync with \
     --prune to delete it",
);
const FOR_ROLLBACK: KeepReason = (
    PruneSkipReason::KeptForRollback,
    "not pruned: this resource is not in the revision being synced, but the latest commit contains it, or a rollback \
     may need it; sync with --prune to delete it",
);
const BLOCKED: KeepReason = (PruneSkipReason::Blocked, "not pruned: see the condition PruneBlocked");
pub(super) const PENDING: KeepReason = (
    PruneSkipReason::MayHaveMoved,
    "the resource may have moved to another Application; see the condition PrunePending",
);
const DELAYED: KeepReason = (
    PruneSkipReason::MayHaveMoved,
    "the resource may have moved to another Application; see the condition PruneDelayed",
);

/// The maximum number of `PruneBlocked` conditions. The results of the sync list every resource.
const CONDITIONS_MAX: usize = 5;
/// The delay before resources that were kept for a rollback are pruned, once a rollback is no longer possible. A new
/// bundle that needs them again may arrive slightly later.
const GRACE: Millis = Millis(30_000);

/// The safeguards against automatic pruning.
#[derive(Debug, Default)]
pub(super) struct PruneGuard {
    /// The time after which resources that were kept for a possible rollback may be pruned.
    spared_until: Option<Millis>,
    /// Whether the hub made prunes wait at the last poll.
    had_hub_wait: bool,
    moves_known_at: Option<Millis>,
    /// The prunes that the caller has refused.
    blocked: BTreeMap<ResourceKey, Failure>,
}

impl PruneGuard {
    /// Records when the hub ends a wait. Call this at every poll.
    pub(super) fn note_rules(&mut self, inputs: &Inputs, now: Millis) {
        let has_wait = inputs.rules.has_pending_prune || inputs.rules.has_delayed_prune;
        if mem::replace(&mut self.had_hub_wait, has_wait) && !has_wait {
            self.moves_known_at = Some(now.plus(DATA_MOVE_GRACE));
        }
    }

    /// Returns the time from which resources may be pruned after the hub's last wait. The manifests of the other
    /// Application can arrive shortly after the rules.
    pub(super) const fn moves_known_at(&self) -> Option<Millis> {
        self.moves_known_at
    }

    /// Forgets the resources that are gone or back in Git, and protects the prunes that an upgrade would release.
    pub(super) fn update(&mut self, view: View<'_>, record: &mut Record) {
        LargePrune::note_approval(view.inputs, record);
        let Some(released) = &view.inputs.assignment.released else { return };
        let Some(comparison) = view.bundles.comparison(released.digest) else { return };
        if record.kept_since_upgrade.is_none() && observe::is_ready(view, record, released.digest) {
            let was_due = view.inputs.prunes_automatically() && record.has_begun(released.digest);
            let due = if was_due { self.prunable(view, record, comparison, released) } else { BTreeSet::new() };
            record.save_if(!due.is_empty());
            record.edit_lazily().kept_since_upgrade = Some(due);
        }
        let is_left = |key: &ResourceKey| {
            let is_gone = view.cache.knows(key) && view.cache.object(key).is_none_or(tracking::is_terminating);
            view.cache.inventory().contains_key(key) && !comparison.desires(key) && !is_gone
        };
        self.blocked.retain(|key, _| is_left(key));
        record.update(|point| {
            let lists = [&mut point.waiting_prunes, &mut point.large_prune].into_iter();
            let forget = |keys: &mut BTreeSet<ResourceKey>| keys.extract_if(.., |key| !is_left(key)).count();
            lists.chain(&mut point.kept_since_upgrade).map(forget).sum::<usize>() > 0
        });
    }

    /// Returns the resources that an automatic sync would prune.
    pub(super) fn prunable(
        &self,
        view: View<'_>,
        record: &Record,
        comparison: &Comparison,
        bundle: &BundleRef,
    ) -> BTreeSet<ResourceKey> {
        if !comparison.placed.complete {
            return BTreeSet::new();
        }
        let options = SyncOptions::new(&view.inputs.assignment.policy.sync_options);
        let unapproved = LargePrune::unapproved(view, record, bundle).resources;
        let allowed = view.cache.orphans(comparison).filter(|(key, live)| {
            // Resources with `Prune=confirm` are included, because the operation waits for the confirmation.
            prune::prune_permission(&live.object, &options) != DeletionPermission::Kept
                && !tracking::is_terminating(&live.object)
                && !unapproved.contains(*key)
                && self.keep_reason(view, record, key).is_none()
                && record.postponed_prunes.binary_search_by(|prune| prune.key.cmp(key)).is_err()
        });
        allowed.map(|(key, _)| key.clone()).collect()
    }

    /// Returns why only a user's `sync --prune` may try to prune a resource, if that is so.
    pub(super) fn keep_reason(&self, view: View<'_>, record: &Record, key: &ResourceKey) -> Option<KeepReason> {
        let is_blocked =
            self.blocked.contains_key(key) || record.kept_since_upgrade.as_ref().is_some_and(|it| it.contains(key));
        match () {
            () if hub_restore::is_kept(view, record, key) => Some(AFTER_RESTORE),
            () if lost_takeovers::is_kept(record, key) => Some(TAKEN_OVER),
            () if self.is_kept_for_rollback(view, record, key) => Some(FOR_ROLLBACK),
            () if is_blocked => Some(BLOCKED),
            // The first sync tries the prune, because most waits of the hub end within a second.
            () => hub_wait(view, key).filter(|_| record.waiting_prunes.contains(key)),
        }
    }

    /// Returns whether a resource with data is kept, because the rollout can still be rolled back or the latest commit
    /// contains the resource.
    fn is_kept_for_rollback(&self, view: View<'_>, record: &Record, key: &ResourceKey) -> bool {
        let target = rollback::digest(view.inputs.assignment.target.as_ref());
        let newest = target.and_then(|target| view.bundles.comparison(target));
        let is_of_newest = target != rollback::digest(view.inputs.assignment.released.as_ref())
            && view.may_contain_data(key)
            && newest.is_none_or(|newest| newest.desires(key));
        let has_grace = record.spared.contains(key) && !self.is_grace_over(view.inputs);
        is_of_newest || has_grace || (rollback::is_possible(view.inputs, record) && view.may_contain_data(key))
    }

    /// Records that the caller has refused a prune.
    pub(super) fn block(&mut self, key: ResourceKey, failure: Failure) {
        self.blocked.insert(key, failure);
    }

    /// Returns the resources whose blocker can end without a user.
    pub(super) fn blocked(&self) -> impl Iterator<Item = &ResourceKey> {
        self.blocked.iter().filter(|(_, failure)| failure.reason == FailureReason::Blocked).map(|(key, _)| key)
    }

    pub(super) fn unblock(&mut self, key: &ResourceKey) {
        self.blocked.remove(key);
    }

    /// Returns a condition for each of the first prunes that wait for a reason of the agent's own.
    pub(super) fn conditions(&self, inputs: &Inputs, record: &Record) -> Vec<Condition> {
        let sync = format!("windlass app sync {} --prune", inputs.assignment.application);
        let blocked = self.blocked.iter().map(|(key, Failure { reason, message, .. })| match reason {
            FailureReason::Unapproved => {
                let approve = approval_command(&inputs.assignment.application, key);
                format!("{key} is not pruned: {message}. Delete those and run `{sync}`, or run `{approve}`")
            }
            _ if inputs.prunes_automatically() => format!("{key} is not pruned yet: {message}"),
            _ => format!("{key} is not pruned: {message}. Afterwards, run `{sync}`"),
        });
        let upgraded = record.kept_since_upgrade.iter().flatten().map(|key| {
            format!("{key} is not pruned, because its prune was waiting when Windlass was upgraded: run `{sync}`")
        });
        let messages = blocked.chain(upgraded).take(CONDITIONS_MAX);
        messages.map(|message| Condition::new(conditions::PRUNE_BLOCKED, message)).collect()
    }

    /// Returns whether the resources that were kept for a rollback or a freeze may now be pruned.
    pub(super) fn is_grace_over(&self, inputs: &Inputs) -> bool {
        !inputs.rules.has_pending_prune && self.spared_until.is_some_and(|until| until <= inputs.polled_at)
    }

    /// Records the resources that are kept for a possible rollback, so that they are pruned later even without
    /// `selfHeal`.
    pub(super) fn record_spared(&mut self, view: View<'_>, record: &mut Record, schedule: &mut Schedule, now: Millis) {
        if rollback::is_possible(view.inputs, record) {
            self.spared_until = None;
            let released = rollback::digest(view.inputs.assignment.released.as_ref())
                .filter(|_| view.inputs.prunes_automatically() && record.running.is_none());
            let Some(comparison) = released.and_then(|released| view.bundles.comparison(released)) else { return };
            let orphans = view.cache.orphans(comparison).map(|(key, _)| key);
            let new: Vec<ResourceKey> =
                orphans.filter(|key| view.may_contain_data(key) && !record.spared.contains(*key)).cloned().collect();
            if !new.is_empty() {
                record.edit().spared.extend(new);
            }
        } else if !record.spared.is_empty() {
            let until = *self.spared_until.get_or_insert_with(|| now.plus(GRACE));
            if now < until {
                schedule.wake(until);
            }
        }
    }

    /// Ends the protection of the resources that were kept for a rollback, and returns those that are `prunable`.
    pub(super) fn take_spared(&mut self, record: &mut Record, prunable: &BTreeSet<ResourceKey>) -> Vec<ResourceKey> {
        self.spared_until = None;
        mem::take(&mut record.edit().spared).intersection(prunable).cloned().collect()
    }
}

/// Returns why the hub makes the prune of a resource wait, if it does.
pub(super) fn hub_wait(view: View<'_>, key: &ResourceKey) -> Option<KeepReason> {
    let rules = &view.inputs.rules;
    let pending = (rules.has_pending_prune && view.may_contain_data(key)).then_some(PENDING);
    pending.or_else(|| rules.has_delayed_prune.then_some(DELAYED))
}

/// Returns whether a user has requested the running sync with `--approve-prune`. Pipelines pass that flag with every
/// sync, so it covers data only if the request names the resource.
pub(super) fn is_approved_by_user(view: View<'_>, record: &Record, key: &ResourceKey) -> bool {
    let Some(Cause::Requested(requested)) = record.running.as_ref().map(|running| &running.cause) else { return false };
    let is_named = |named: &ResourceKey| {
        (&named.group, &named.kind, &named.name) == (&key.group, &key.kind, &key.name)
            && (named.namespace.is_empty() || named.namespace == key.namespace)
    };
    approves_prune(requested) && (!view.may_contain_data(key) || requested.resources.iter().any(is_named))
}

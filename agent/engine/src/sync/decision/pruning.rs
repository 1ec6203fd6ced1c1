//! Remembers the prunes that wait, and finds those that an automatic sync would try.
//!
//! Invariant: a prune that must wait fails nothing. The sync finishes without it, and an Application with automated
//! pruning prunes the resource once the cause has ended.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use windlass_formats::time::Millis;
use windlass_model::{
    ids::NamespacedName,
    manifest::ResourceKey,
    status::blocker::{Blocker, Reason},
};
use windlass_protocol::message::BundleRef;

use super::{
    data_swap::DataSwaps,
    delete_facts::{self, Occasion, PrunePlan},
    large_prune::LargePrune,
    prune_blockers, rollback,
    rollback_grace::RollbackGrace,
    strays,
};
use crate::{
    may_delete::{Consent, DeleteAction, may_delete},
    metadata::Metadata,
    prune,
    resume::PruneHold,
    sync::{
        comparison::{compare::Comparison, observe, view::View},
        inputs::{Inputs, record::Record, walk::seeker},
    },
    tracking,
};

/// The delay after the hub's wait for a receiver. The rules that end it arrive before the receiver's manifests.
const MANIFESTS_GRACE: Millis = Millis::from_secs(5);

/// The safeguards against automatic pruning.
#[derive(Debug, Default)]
pub(crate) struct PruneGuard {
    pub(crate) grace: RollbackGrace,
    /// Whether the hub made prunes wait at the last poll.
    had_hub_wait: bool,
    moves_known_at: Option<Millis>,
    /// The prunes that the caller has refused.
    blocked: BTreeMap<ResourceKey, Blocker>,
    /// The blockers of all prunes, from the last time that no operation was running.
    blockers: Vec<Blocker>,
    pub(crate) swaps: DataSwaps,
}

impl PruneGuard {
    /// Records when the hub ends a wait. Call this at every poll.
    pub(crate) fn note_rules(&mut self, inputs: &Inputs, now: Millis) {
        let has_wait = inputs.rules.has_pending_prune || inputs.rules.has_delayed_prune;
        if mem::replace(&mut self.had_hub_wait, has_wait) && !has_wait {
            self.moves_known_at = Some(now.plus(MANIFESTS_GRACE));
        }
    }

    /// Returns the time from which resources may be pruned after the hub's last wait. The manifests of the other
    /// Application can arrive shortly after the rules.
    pub(crate) const fn moves_known_at(&self) -> Option<Millis> {
        self.moves_known_at
    }

    /// Forgets the resources that are gone or back in Git, and protects the prunes that an upgrade would release.
    pub(crate) fn update(&mut self, view: View<'_>, record: &mut Record) {
        LargePrune::note_approval(view.inputs, record);
        let assignment = &view.inputs.assignment;
        let Some(released) = assignment.released.as_ref().or(assignment.target.as_ref()) else { return };
        let Some(comparison) = view.bundles.comparison(released.digest) else { return };
        self.keep_since_upgrade(view, record, comparison, released);
        let is_left = |key: &ResourceKey| {
            let is_gone = view.cache.knows(key) && view.cache.object(key).is_none_or(tracking::is_terminating);
            view.cache.inventory().contains_key(key) && !comparison.desires(key) && !is_gone
        };
        self.blocked.retain(|key, _| is_left(key));
        // A running sync keeps the blockers of its start, and can outlast their causes.
        self.blockers.retain(|blocker| match blocker.reason {
            _ if record.running.is_none() => true,
            Reason::UnknownReceiver if !view.inputs.awaits_unknown_receiver() => false,
            Reason::BrokenReceiver if !view.inputs.rules.has_delayed_prune => false,
            _ => blocker.resources.iter().any(is_left),
        });
        record.update(|point| point.resources.update_all(|key, it| !is_left(key) && it.forget_removal()));
        note_removals(view, record, comparison, released);
        self.swaps.update(view, record);
        if self.swaps.wait().is_some() {
            // No sync has begun, and the approval of the swap also ends the other waits for an approval.
            self.blockers.clear();
        } else if record.running.is_none() {
            let is_shown = |key: &ResourceKey| !view.cache.object(key).is_some_and(prune::ignores_extraneous);
            let found = self.decide_all(view, record, comparison, released).filter(|(key, _)| is_shown(key));
            let found = found.map(|(key, blockers)| (key, prune_blockers::with_true_cause(view, key, blockers)));
            let pruned = view
                .cache
                .orphans(comparison)
                .filter(|(key, live)| tracking::is_terminating(&live.object) && is_shown(key));
            let pruned = pruned.map(|(key, live)| (key, vec![termination_blocker(key, &live.object)]));
            self.blockers = prune_blockers::group(view, found.chain(pruned), &self.blockers);
        }
    }

    /// Records the prunes that an earlier Windlass version kept, and that this one would carry out.
    fn keep_since_upgrade(&self, view: View<'_>, record: &mut Record, comparison: &Comparison, released: &BundleRef) {
        let is_recorded = record.resources.tracks_waits && record.has_kept_waiting_prunes;
        if is_recorded || !observe::is_ready(view, record, released.digest) {
            return;
        }
        let was_due = view.inputs.prunes_automatically() && record.has_begun(released.digest);
        let mut due = if was_due { self.prunable(view, record, comparison, released) } else { BTreeSet::new() };
        // Since 0.3.0, the resume point lists the prunes that wait.
        if record.resources.tracks_waits {
            due.retain(|key| {
                let stored = record.resources.get(key);
                stored.has(PruneHold::LeftOut) || stored.has(PruneHold::LargePrune)
            });
        }
        record.save_if(!due.is_empty());
        let point = record.edit_lazily();
        point.resources.hold(PruneHold::Upgrade, &due);
        point.resources.tracks_waits = true;
        point.has_kept_waiting_prunes = true;
    }

    /// Returns the blockers of an automatic prune for each resource that `bundle` lacks.
    fn decide_all<'a>(
        &'a self,
        view: View<'a>,
        record: &'a Record,
        comparison: &'a Comparison,
        bundle: &BundleRef,
    ) -> impl Iterator<Item = (&'a ResourceKey, Vec<Blocker>)> + use<'a> {
        let large = LargePrune::unapproved(view, record, bundle).resources;
        let orphans = view.cache.orphans(comparison).filter(|(_, live)| !tracking::is_terminating(&live.object));
        orphans.map(move |(key, _)| {
            let plan = PrunePlan {
                is_prune_disabled: !view.inputs.prunes_automatically(),
                is_bundle_incomplete: !comparison.placed.complete,
                is_in_large_prune: large.contains(key),
            };
            let facts = delete_facts::collect(view, record, &self.grace, key, Occasion::Idle(plan));
            let mut blockers = may_delete(&facts, DeleteAction::Prune, Consent::default()).err().unwrap_or_default();
            blockers.extend(self.blocked.get(key).cloned());
            (key, blockers)
        })
    }

    /// Returns the resources that an automatic sync would try to prune.
    pub(crate) fn prunable(
        &self,
        view: View<'_>,
        record: &Record,
        comparison: &Comparison,
        bundle: &BundleRef,
    ) -> BTreeSet<ResourceKey> {
        let allowed = self.decide_all(view, record, comparison, bundle).filter(|(key, blockers)| {
            blockers.iter().all(|blocker| is_tried(record, key, blocker.reason))
                && record.resources.get(key).postponed.is_none()
        });
        allowed.map(|(key, _)| key.clone()).collect()
    }

    /// Returns the resources whose prune or termination waits only for a receiver. Another Application's problem must
    /// fail no pipeline, so they do not make this one OutOfSync.
    pub(crate) fn awaiting_receiver<'a>(
        &'a self,
        view: View<'a>,
        record: &'a Record,
        comparison: &'a Comparison,
    ) -> BTreeSet<&'a ResourceKey> {
        let rules = &view.inputs.rules;
        let terminating = view.cache.orphans(comparison).filter(|(_, live)| prune::awaits_receiver(&live.object));
        let mut found: BTreeSet<&ResourceKey> = terminating.map(|(key, _)| key).collect();
        let Some(target) = &view.inputs.assignment.target else { return found };
        let may_wait = rules.stays_synced || (!self.blocked.is_empty() && !self.had_hub_wait);
        if !may_wait {
            return found;
        }
        let is_receiver = |reason: Reason| reason.awaits_receiver() || reason == Reason::ReceiverLoading;
        for (key, blockers) in self.decide_all(view, record, comparison, target) {
            // After its rollout, data stays among the spared resources for as long as the hub's wait lasts.
            let stored = record.resources.get(key);
            let is_spared = stored.has(PruneHold::Rollback) && !rollback::is_possible(view.inputs, record);
            let is_harmless = |blocker: &Blocker| match blocker.reason {
                // A user has already synced with `--prune`.
                Reason::PruneDisabled => true,
                Reason::KeptForRollback => is_spared,
                reason => is_receiver(reason),
            };
            let was_left_out = is_spared || stored.has(PruneHold::LeftOut);
            if was_left_out && blockers.iter().any(|it| is_receiver(it.reason)) && blockers.iter().all(is_harmless) {
                found.insert(key);
            }
        }
        found
    }

    /// Returns a resource that has left Git and is unknown, if it has existed or its prune may be waiting. A Synced report
    /// would claim its prune, and the hub would end the wait.
    pub(crate) fn unread_prune<'a>(view: View<'a>, comparison: &Comparison) -> Option<&'a ResourceKey> {
        let may_wait = view.inputs.rules.has_pending_prune || view.inputs.rules.has_delayed_prune;
        let is_unread = |key: &ResourceKey| {
            !view.cache.knows(key) && !comparison.desires(key) && comparison.placed.permitted.check_key(key).is_ok()
        };
        let mut seek = seeker(&comparison.placed.items);
        let existed = view.cache.inventory().iter().filter(|(_, uid)| may_wait || !uid.is_empty());
        existed.map(|(key, _)| &**key).find(|key| seek(key).is_none() && is_unread(key))
    }

    /// Records that the caller has refused a prune.
    pub(crate) fn block(&mut self, key: ResourceKey, blocker: Blocker) {
        self.blocked.insert(key, blocker);
    }

    /// Returns the caller's last refusal of a prune.
    pub(crate) fn refusal(&self, key: &ResourceKey) -> Option<&Blocker> {
        self.blocked.get(key)
    }

    /// Returns the resources whose prune the caller has refused, each with the reason.
    pub(crate) fn blocked(&self) -> impl Iterator<Item = (&ResourceKey, Reason)> {
        self.blocked.iter().map(|(key, blocker)| (key, blocker.reason))
    }

    pub(crate) fn unblock(&mut self, key: &ResourceKey) {
        self.blocked.remove(key);
    }

    pub(crate) fn blockers(&self) -> &[Blocker] {
        &self.blockers
    }
}

/// Records the revision that has removed each resource, which a delayed prune gives as its cause.
fn note_removals(view: View<'_>, record: &mut Record, comparison: &Comparison, released: &BundleRef) {
    for (key, live) in view.cache.orphans(comparison) {
        if record.resources.get(key).removed_by.is_none() && !tracking::is_terminating(&live.object) {
            // Most prunes do not wait. Any other is saved with its hold.
            record.edit_lazily().resources.update(key, |it| it.removed_by = Some(released.revision.clone()));
            strays::note_removed_kind(record, key);
        }
    }
}

/// Returns the blocker of a pruned resource that still exists.
fn termination_blocker(key: &ResourceKey, live: &impl Metadata) -> Blocker {
    if !prune::awaits_receiver(live) {
        return Blocker::of(Reason::Terminating);
    }
    let message = "the deletion waits for a broken Application, to which resources may have moved";
    Blocker::new(Reason::Terminating, message)
        .caused_by(&key.kind, &NamespacedName::new(key.namespace.as_str(), key.name.as_str()))
        .with_remedy("find the broken Application with `windlass app list --waiting`, and fix it")
}

/// Returns whether a sync plans a prune despite this reason, and decides when the prune is due. It waits for a
/// confirmation, and the first sync also for the hub, because most of its waits end within a second.
pub(crate) fn is_tried(record: &Record, key: &ResourceKey, reason: Reason) -> bool {
    reason == Reason::Confirmation || (reason.awaits_receiver() && !record.resources.get(key).has(PruneHold::LeftOut))
}

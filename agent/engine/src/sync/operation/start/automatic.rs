//! Decides on automated syncs and self-heals, and marks a bundle as applied if the cluster already matches it.

use std::collections::BTreeSet;

use windlass_formats::{command, time::Millis};
use windlass_model::{
    manifest::ResourceKey,
    secret_references::REFERENCES_ANNOTATION,
    status::OperationReason,
    status::{
        OperationPhase,
        blocker::{Blocker, Guard, Reason, ReleasePermit},
    },
};
use windlass_protocol::message::{BundleRef, OperationReport};

use super::Decider;
use crate::{
    may_delete::Override,
    metadata::Metadata as _,
    resume::{Attempt, Cause, PruneHold},
    sync::{
        comparison::{
            compare::Comparison,
            findings::{Difference, ResourceComparison},
            namespace, observe, placement,
            view::view_of,
        },
        decision::{changed_hooks, large_prune::LargePrune, permits::Intent, rollback},
        inputs::live_cache::CacheLookup,
    },
    tracking::Owner,
};

impl Decider<'_> {
    /// Self-heals the applied bundle while the released one must wait.
    pub(super) fn heal_kept(&mut self, now: Millis) {
        let kept = self
            .bundles
            .kept_while_waiting(self.inputs, self.record)
            .filter(|kept| observe::is_ready(view_of!(self), self.record, kept.digest));
        if let Some(kept) = kept.cloned() {
            self.decide_heal(kept, &BTreeSet::new(), true, now);
        }
    }

    /// Starts an automated sync, once for each combination of bundle and sync policy. After that, only self-heal
    /// corrects drift.
    pub(super) fn decide_automatic(&mut self, now: Millis) {
        let Some(automated) = self.inputs.assignment.policy.automated else { return };
        let Some(released) = self.inputs.assignment.released.clone() else { return };
        if !observe::is_ready(view_of!(self), self.record, released.digest) {
            return;
        }
        let Some(comparison) = self.bundles.comparison(released.digest) else { return };
        let has_changes = comparison.unsynced().any(|(_, verdict)| is_change(verdict))
            || !changed_hooks::of(view_of!(self), self.record, released.digest).is_empty();
        let prunable = if automated.prune {
            self.pruning.prunable(view_of!(self), self.record, comparison, &released)
        } else {
            BTreeSet::new()
        };
        let large = automated.prune.then(|| LargePrune::unapproved(view_of!(self), self.record, &released));
        if comparison.placed.items.is_empty() && !prunable.is_empty() && !automated.allow_empty {
            let text = format!("Skipping sync attempt to {}: auto-sync will wipe out all resources", released.revision);
            let command = Override::Prune.command(&self.inputs.assignment.application, &[]);
            self.decisions.guard = Some(Blocker { command, ..Blocker::new(Reason::EmptyManifests, text) });
            return;
        }
        if let Some(large) = large.filter(|it| !it.resources.is_empty()) {
            self.decisions.guard = Some(self.large_prune_blocker(&large));
        }
        let attempt = self.record.attempt.as_ref().filter(|attempt| self.inputs.is_current_attempt(attempt, &released));
        let Some(attempt) = attempt else {
            // A commit whose only change is a postponed prune is still synced, so that its hooks run and it appears in
            // the history.
            let spares = automated.prune
                && self.record.applied.as_ref().is_none_or(|applied| applied.digest != released.digest)
                && self
                    .cache
                    .orphans(comparison)
                    .any(|(key, _)| self.record.resources.get(key).has(PruneHold::Rollback));
            let is_owed = spares
                || (!has_changes && self.has_resource_to_track(comparison, &released))
                || self.needs_sync_without_diff(&released)
                || placement::needs_sync(view_of!(self), self.record, comparison);
            if has_changes || !prunable.is_empty() || is_owed {
                self.begin(Cause::Automatic, released, now);
            } else {
                self.finish_empty_site_rollback(&released);
            }
            return;
        };
        let (succeeded, namespace) = (attempt.succeeded, namespace::key(&self.inputs.assignment.namespace));
        if succeeded
            && namespace::differs(view_of!(self), comparison)
            && self.decisions.heals.due(&namespace, &self.inputs.environment.settings) <= now
        {
            self.begin(Cause::Heal(vec![namespace]), released, now);
            return;
        }
        let has_due_prune = self.pruning.grace.is_grace_over(self.inputs)
            || prunable.iter().any(|key| self.record.resources.get(key).has(PruneHold::LeftOut));
        match self.check_guards(Intent::DelayedPrune, now) {
            Ok(permit) if succeeded && has_due_prune => self.prune_later(&prunable, released, permit, now),
            Ok(_) => self.decide_heal(released, &prunable, succeeded, now),
            Err(stopped) => {
                // Users must see before a cutover that the end of observe mode would prune.
                if stopped.by(Guard::ObserveMode) && succeeded && automated.self_heal && !prunable.is_empty() {
                    self.permit(Intent::DelayedPrune, now);
                }
                self.decide_heal(released, &BTreeSet::new(), succeeded, now);
            }
        }
    }

    fn large_prune_blocker(&self, large: &LargePrune) -> Blocker {
        let name = &self.inputs.assignment.application.name;
        let approval = if large.resources.iter().any(|key| view_of!(self).may_contain_data(key)) {
            "an approval that names the data: --approve-prune with --resource".to_owned()
        } else {
            format!("an approval: `{}`", command!("windlass app sync {} --approve-prune", name))
        };
        Blocker::new(Reason::LargePrune, format!("Pruning {} at once needs {approval}", large.size()))
    }

    /// Starts a self-heal of the resources that have drifted from `bundle`. `succeeded` is whether its sync succeeded.
    ///
    /// Without `selfHeal`, only Secrets with references are updated, because their values change without a new bundle.
    fn decide_heal(&mut self, bundle: BundleRef, prunable: &BTreeSet<ResourceKey>, succeeded: bool, now: Millis) {
        let Some(comparison) = self.bundles.comparison(bundle.digest) else { return };
        let heals = self.inputs.assignment.policy.automated.is_some_and(|automated| automated.self_heal);
        let follows = |key: &ResourceKey| {
            let item = comparison.placed.items.get(key);
            item.is_some_and(|item| item.manifest.control_annotation(REFERENCES_ANNOTATION).is_some())
        };
        let is_writable = |key: &ResourceKey| {
            comparison.placed.items.get(key).is_none_or(|item| {
                let live = self.cache.get(key).map(|live| &live.object);
                self.cache.denial(item).is_none()
                    && !self.inputs.restores_kept_value(bundle.digest, key, &item.manifest, live)
            })
        };
        let drifted = comparison
            .unsynced()
            .filter(|(key, verdict)| heals || (matches!(verdict, ResourceComparison::Different(_)) && follows(key)))
            .filter(|(key, verdict)| is_healable(verdict) && !comparison.jobs.removed.contains_key(*key))
            .map(|(key, _)| key)
            .filter(|key| succeeded || self.decisions.settled.contains(*key))
            .filter(|key| is_writable(key));
        let extra = prunable.iter().filter(|_| heals && succeeded);
        let settings = &self.inputs.environment.settings;
        let (due, later): (Vec<_>, Vec<_>) = drifted
            .chain(extra)
            .map(|key| (key, self.decisions.heals.due(key, settings)))
            .partition(|(_, due)| *due <= now);
        let (keys, next) = (
            due.into_iter().map(|(key, _)| key.clone()).collect::<Vec<_>>(),
            later.into_iter().map(|(_, due)| due).min(),
        );
        if let Some(next) = next {
            self.schedule.wake(next);
        }
        if !keys.is_empty() {
            self.begin(Cause::Heal(keys), bundle, now);
        }
    }

    /// Returns whether a new bundle has a resource that matches its manifest, but must be tracked so that it can be pruned
    /// later. As in Argo CD, a CRD alone starts no sync.
    fn has_resource_to_track(&self, comparison: &Comparison, released: &BundleRef) -> bool {
        let is_untracked = |(key, known): (&ResourceKey, CacheLookup<'_>)| {
            matches!(known, CacheLookup::Live(live) if live.owner == Owner::Nobody)
                && key.kind != "CustomResourceDefinition"
        };
        !self.inputs.rules.observes
            && self.record.applied.as_ref().is_none_or(|applied| applied.digest != released.digest)
            && self.cache.find_each(comparison.placed.keys()).any(is_untracked)
    }

    /// Returns whether the released bundle needs a sync even if no resource differs. After a failed or superseded sync,
    /// the new bundle may only fix a hook. A rollback may also have changes to undo.
    fn needs_sync_without_diff(&self, released: &BundleRef) -> bool {
        if rollback::has_to_undo(view_of!(self), self.record, released.digest) || self.inputs.owes_resync(self.record) {
            return true;
        }
        let made_way = |report: &OperationReport| {
            report.phase == OperationPhase::Failed
                && report.reason() == OperationReason::Superseded
                && report.bundle != released.digest
        };
        let has_failed = |attempt: &Attempt| !attempt.succeeded && attempt.digest != released.digest;
        let is_applied = self.record.applied.as_ref().is_some_and(|applied| applied.digest == released.digest);
        !is_applied
            && (self.record.report.as_ref().is_some_and(made_way)
                || self.record.attempt.as_ref().is_some_and(has_failed))
    }

    /// Prunes the resources that an earlier sync has kept for a cause that has ended.
    fn prune_later(
        &mut self,
        prunable: &BTreeSet<ResourceKey>,
        released: BundleRef,
        permit: ReleasePermit,
        now: Millis,
    ) {
        let mut keys = self.record.edit().resources.release(PruneHold::LeftOut, |key| prunable.contains(key));
        if self.pruning.grace.is_grace_over(self.inputs) {
            keys.extend(self.pruning.grace.take_spared(self.record, prunable));
        }
        if !keys.is_empty() {
            self.begin_permitted(Cause::Heal(keys), released, permit, now);
        }
    }

    /// Completes a rollback without a sync, if the failed release has changed nothing.
    fn finish_empty_site_rollback(&mut self, restored: &BundleRef) {
        if self.record.is_rolled_back_at_site()
            && self.record.applied.as_ref().is_some_and(|it| it.digest == restored.digest)
        {
            self.record.edit().attempt = Some(self.inputs.attempt(restored, true));
        }
    }

    /// Marks the released bundle as applied, without an operation, if the cluster already matches it.
    pub(super) fn adopt(&mut self) {
        let Some(released) = self.inputs.assignment.released.clone() else { return };
        let is_applied = self.record.applied.as_ref() == Some(&released) && self.record.placement_change.is_none();
        if is_applied || !observe::is_ready(view_of!(self), self.record, released.digest) {
            return;
        }
        let Some(comparison) = self.bundles.comparison(released.digest) else { return };
        let failed = self
            .record
            .attempt
            .as_ref()
            .is_some_and(|it| self.inputs.is_current_attempt(it, &released) && !it.succeeded);
        let synced = comparison.is_synced()
            && !placement::needs_sync(view_of!(self), self.record, comparison)
            && changed_hooks::of(view_of!(self), self.record, released.digest).is_empty();
        let prune = self.inputs.assignment.policy.automated.is_some_and(|automated| automated.prune);
        let leftover = match self.inputs.assignment.policy.automated {
            // Without automated sync, any resource left to prune requires a manual sync.
            None => self.cache.orphans(comparison).next().is_some(),
            Some(_) if prune => !self.pruning.prunable(view_of!(self), self.record, comparison, &released).is_empty(),
            Some(_) => false,
        };
        let is_owed = self.inputs.assignment.policy.automated.is_some() && self.needs_sync_without_diff(&released);
        if failed || !synced || leftover || is_owed || !comparison.placed.complete || self.decisions.guard.is_some() {
            return;
        }
        let point = self.record.edit();
        if self.inputs.assignment.policy.automated.is_some() {
            point.attempt = Some(self.inputs.attempt(&released, true));
        } else {
            // The cluster has left the bundle of that attempt, so a return to it needs a sync again.
            point.attempt.take_if(|attempt| attempt.digest != released.digest);
        }
        (point.applied, point.placement_change) = (Some(released), None);
    }
}

/// Returns whether a write can remove the difference.
const fn is_healable(verdict: &ResourceComparison) -> bool {
    matches!(
        verdict,
        ResourceComparison::Missing | ResourceComparison::Different(Difference { has_survived_write: false, .. })
    )
}

/// Returns whether a comparison result makes the resource OutOfSync.
const fn is_change(verdict: &ResourceComparison) -> bool {
    matches!(verdict, ResourceComparison::Missing | ResourceComparison::Different(_) | ResourceComparison::Shared(_))
}

//! Decides whether to start an operation, and whether to stop the running one. Each decision uses only the current
//! state.

mod automatic;
mod observe_mode;

use std::{collections::BTreeSet, sync::Arc};

use windlass_formats::time::Millis;
use windlass_model::{
    ids::Digest,
    manifest::ResourceKey,
    status::blocker::{Blocker, Guard, ReleasePermit, Stopped},
};
use windlass_protocol::message::BundleRef;

use super::{
    job_checks,
    runner::{Operations, Successor, SupersedePolicy},
};
use crate::{
    drift::SelfHealBackoff,
    resume::{Cause, RunningPoint, StopReason},
    scope::SharedKey,
    site::is_by_step,
    sync::{
        comparison::{
            bundles::Bundles,
            compare::Comparison,
            findings::ResourceComparison,
            namespace,
            pods::PodChecks,
            view::{View, view_of},
        },
        decision::{
            changed_hooks, dependencies, hub_restore, lost_takeovers,
            permits::{self, Intent, PermitRequest},
            postponed,
            pruning::PruneGuard,
            rebuild,
            rollback::{self, is_of_release},
        },
        inputs::{
            Inputs,
            live_cache::LiveCache,
            record::{Record, is_of_site},
            schedule::Schedule,
        },
    },
};

/// The state that decisions keep between polls, and the reasons why the last one started no sync.
#[derive(Debug, Default)]
pub(crate) struct Decisions {
    heals: SelfHealBackoff,
    /// The resources that have been in sync with the released bundle. After a failed sync, only these are self-healed.
    settled: BTreeSet<SharedKey>,
    /// The bundle for which `settled` was computed.
    settled_with: Option<Digest>,
    /// The safeguard that prevents an automatic sync or its prunes.
    guard: Option<Blocker>,
    /// The reason why no sync starts.
    wait: Option<Blocker>,
}

/// The parts that a decision reads and changes.
pub(crate) struct Decider<'a> {
    pub(crate) inputs: &'a Inputs,
    pub(crate) bundles: &'a Bundles,
    pub(crate) pods: &'a PodChecks,
    pub(crate) decisions: &'a mut Decisions,
    pub(crate) pruning: &'a mut PruneGuard,
    pub(crate) operations: &'a mut Operations,
    pub(crate) record: &'a mut Record,
    pub(crate) cache: &'a mut LiveCache,
    pub(crate) schedule: &'a mut Schedule,
}

impl Decisions {
    /// Returns the safeguard that prevents an automatic sync or its prunes.
    pub(crate) const fn safeguard(&self) -> Option<&Blocker> {
        self.guard.as_ref()
    }

    /// Returns the reason why a sync is blocked, such as a sync window.
    pub(crate) const fn wait(&self) -> Option<&Blocker> {
        self.wait.as_ref()
    }

    pub(crate) fn blocked_reason(&self) -> Option<&str> {
        self.wait.as_ref().map(|wait| wait.message.as_str())
    }

    /// Returns whether a resource has been in sync with the released bundle.
    pub(crate) fn is_settled(&self, key: &ResourceKey) -> bool {
        self.settled.contains(key)
    }

    /// Forgets which resources were in sync, because another bundle has been released.
    pub(crate) fn forget_settled(&mut self) {
        self.settled.clear();
        self.settled_with = None;
    }

    /// Records which resources are in sync with the released bundle. Only `changed` resources are checked, unless the
    /// bundle is new.
    pub(crate) fn note_settled(&mut self, view: View<'_>, changed: &BTreeSet<ResourceKey>, has_new_bundle: bool) {
        let Some(released) = &view.inputs.assignment.released else { return };
        let Some(comparison) = view.bundles.comparison(released.digest) else { return };
        if has_new_bundle || self.settled_with != Some(released.digest) {
            self.settled_with = Some(released.digest);
            let synced = comparison.items().filter(|(_, verdict)| **verdict == ResourceComparison::Synced);
            let mut new: BTreeSet<SharedKey> = synced.map(|(item, _)| Arc::clone(&item.key)).collect();
            self.settled.append(&mut new);
            return;
        }
        let synced = changed.iter().filter(|key| comparison.verdict(key) == Some(&ResourceComparison::Synced));
        self.settled.extend(synced.filter_map(|key| Some(Arc::clone(&comparison.placed.items.get(key)?.key))));
    }
}

impl Decider<'_> {
    /// Starts a requested, automatic or self-heal operation if one is due, or supersedes the running one.
    pub(crate) fn decide(&mut self, now: Millis) {
        let earlier = [self.decisions.guard.take(), self.decisions.wait.take()];
        self.start_due(now);
        for (blocker, earlier) in [&mut self.decisions.guard, &mut self.decisions.wait].into_iter().zip(earlier) {
            let Some(blocker) = blocker else { continue };
            let since = earlier.filter(|it| it.reason == blocker.reason).and_then(|it| it.since);
            blocker.since = since.or_else(|| Some(self.inputs.time.offset.apply(now).rfc3339()));
        }
    }

    fn start_due(&mut self, now: Millis) {
        self.operations.clear_successor();
        if let Some(unread) = rebuild::update(view_of!(self), self.record) {
            self.cache.invalidate(&unread);
            // This poll has already scanned for unread objects.
            self.schedule.wake(now);
        }
        changed_hooks::update(view_of!(self), self.record);
        hub_restore::update(view_of!(self), self.record);
        lost_takeovers::update(view_of!(self), self.record);
        job_checks::note_first_deployment(view_of!(self), self.record);
        rollback::update(view_of!(self), self.record);
        postponed::update(view_of!(self), self.record);
        self.pruning.update(view_of!(self), self.record);
        self.pruning.grace.record_spared(view_of!(self), self.record, self.schedule, now);
        self.decide_requested(now);
        self.drop_short_heal();
        if self.operations.is_running() {
            if !self.heals_while_waiting(now) {
                self.decide_superseded(now);
            }
            return;
        }
        if self.inputs.assignment.policy.automated.is_some() {
            // A deployed release needs only self-heal and delayed prunes, which have their own permits.
            if self.permit(Intent::Release, now).is_some() || self.is_release_deployed() {
                self.decide_automatic(now);
            } else {
                self.heal_kept(now);
            }
        } else if let Some(released) = rebuild::due_step_sync(view_of!(self), self.record) {
            self.begin(Cause::Automatic, released, now);
        }
        if !self.operations.is_running() {
            self.adopt();
            self.record_delete_hook_bundle();
        }
    }

    /// Records the applied bundle for its `PreDelete` and `PostDelete` hooks, in case it was marked as applied without
    /// a sync.
    fn record_delete_hook_bundle(&mut self) {
        let Some(applied) = self.record.applied.as_ref().filter(|_| self.record.delete_hook_bundle.is_none()) else {
            return;
        };
        if self.bundles.comparison(applied.digest).is_some_and(Comparison::has_end_hooks) {
            self.record.edit().delete_hook_bundle = Some(applied.clone());
        }
    }

    /// Handles a requested operation that has not been started yet.
    fn decide_requested(&mut self, now: Millis) {
        let Some(requested) = self.inputs.pending_request(self.record).cloned() else {
            return;
        };
        if requested.terminate {
            self.record.edit().last_requested = requested.id;
            self.record.stop_running(StopReason::Terminated);
            return;
        }
        let cause = Cause::Requested(Box::new(requested.clone()));
        let Some(permit) = self.permit(Intent::of(&cause), now) else { return };
        let Some(running) = &self.record.running else {
            if let Some(bundle) = requested.bundle.or_else(|| self.inputs.assignment.released.clone()) {
                self.begin_permitted(cause, bundle, permit, now);
            }
            return;
        };
        let policy = match &running.cause {
            _ if requested.ends_running => SupersedePolicy::None,
            _ if requested.bundle.as_ref().is_some_and(|bundle| self.is_rollback_to(bundle)) => SupersedePolicy::None,
            _ if requested.dry_run => SupersedePolicy::All,
            // A rollout step must not wait forever for a rollback that is stuck.
            Cause::Requested(_) if is_by_step(&requested) && is_of_release(&running.cause) => SupersedePolicy::Hooks,
            // As in Argo CD, requested operations run one at a time.
            Cause::Requested(_) => SupersedePolicy::All,
            Cause::Automatic | Cause::Heal(_) | Cause::End(_) => SupersedePolicy::Hooks,
        };
        self.operations.succeed_by(self.record, Successor { stop: StopReason::Requested, policy });
    }

    /// Supersedes the running operation if a newer bundle has been released, because it would only delay that bundle.
    fn decide_superseded(&mut self, now: Millis) {
        let Some(running) = &self.record.running else { return };
        let follows = match &running.cause {
            Cause::Requested(requested) => {
                // A user at an air-gapped site cannot terminate a sync, and may deploy only the released bundle.
                is_of_site(&running.cause)
                    || (requested.bundle.is_none() && self.inputs.assignment.policy.automated.is_some())
            }
            Cause::Automatic | Cause::Heal(_) => true,
            Cause::End(_) => false,
        };
        let Some(released) = self.inputs.assignment.released.as_ref() else { return };
        let is_displaced = running.has_old_placement && !matches!(running.cause, Cause::Requested(_));
        if follows
            && (released.digest != running.bundle.digest || is_displaced)
            && self.check_guards(Intent::Supersede, now).is_ok()
        {
            let policy = if self.is_rollback_to(released) { SupersedePolicy::None } else { SupersedePolicy::Hooks };
            self.operations.succeed_by(self.record, Successor { stop: StopReason::Released, policy });
        }
    }

    /// Returns whether the running operation is a self-heal that the released bundle cannot replace yet.
    fn heals_while_waiting(&mut self, now: Millis) -> bool {
        let is_healing = self.record.running.as_ref().is_some_and(|running| matches!(running.cause, Cause::Heal(_)));
        is_healing && !self.is_release_deployed() && self.permit(Intent::Release, now).is_none()
    }

    /// Returns whether the cluster runs the released version, so that no automated sync of it is due.
    fn is_release_deployed(&self) -> bool {
        let installed = dependencies::installed(view_of!(self), self.record);
        permits::is_release_attempted(self.inputs, self.record)
            && rollback::digest(installed) == rollback::digest(self.inputs.assignment.released.as_ref())
    }

    /// Cancels a self-heal if a CRD that it does not include has gone missing. Otherwise the self-heal would wait for
    /// the CRD, which cannot be restored until the self-heal finishes.
    fn drop_short_heal(&mut self) {
        let Some(RunningPoint { cause: Cause::Heal(keys), bundle, stop: None, .. }) = &self.record.running else {
            return;
        };
        let Some(comparison) = self.bundles.comparison(bundle.digest) else { return };
        let is_lost = |(key, verdict): (&ResourceKey, &ResourceComparison)| {
            key.kind == "CustomResourceDefinition" && *verdict == ResourceComparison::Missing && !keys.contains(key)
        };
        if comparison.unsynced().any(is_lost) && !self.operations.is_in_flight() {
            self.operations.cancel(self.record);
        }
    }

    /// Returns whether syncing this bundle is a rollback. A rollback does not wait for the operation that it undoes.
    fn is_rollback_to(&self, bundle: &BundleRef) -> bool {
        let before = [self.record.applied.as_ref(), self.inputs.assignment.last_good.as_ref()];
        let newest = [self.inputs.assignment.target.as_ref(), self.inputs.assignment.released.as_ref()];
        let is = |known: Option<&BundleRef>| known.is_some_and(|known| known.digest == bundle.digest);
        before.into_iter().any(is)
            || self.inputs.rules.rollback_target == Some(bundle.digest)
            || !newest.into_iter().any(is)
    }

    /// Returns the permit for an intent, or the guards that stop it. Unlike [`Self::permit`], it shows no wait.
    fn check_guards(&self, intent: Intent<'_>, now: Millis) -> Result<ReleasePermit, Stopped> {
        PermitRequest::new(view_of!(self), self.record, intent, now).decide()
    }

    /// Returns the permit for an intent. Otherwise shows the first guard that stops it, unless a wait is shown already.
    fn permit(&mut self, intent: Intent<'_>, now: Millis) -> Option<ReleasePermit> {
        let request = PermitRequest::new(view_of!(self), self.record, intent, now);
        let stopped = match request.decide() {
            Ok(permit) => return Some(permit),
            Err(stopped) => stopped,
        };
        if stopped.by(Guard::SyncWindow) {
            // No event announces that a window opens, so this requests a poll for that time.
            self.inputs.blocked_period(self.schedule, now);
        }
        if self.decisions.wait.is_none() {
            self.decisions.wait = request.explain(stopped);
        }
        None
    }

    /// Starts an operation, unless a guard stops it.
    fn begin(&mut self, cause: Cause, bundle: BundleRef, now: Millis) {
        if let Some(permit) = self.permit(Intent::of(&cause), now) {
            self.begin_permitted(cause, bundle, permit, now);
        }
    }

    pub(crate) fn begin_permitted(&mut self, cause: Cause, bundle: BundleRef, _: ReleasePermit, now: Millis) {
        match &cause {
            Cause::Requested(_) => {
                if !is_of_release(&cause) {
                    // Users sync when they doubt the status. This poll has already scanned for unread objects.
                    self.cache.read_afresh();
                    self.schedule.wake(now);
                }
                if !self.inputs.assignment.policy.namespace_labels.is_empty()
                    || !self.inputs.assignment.policy.namespace_annotations.is_empty()
                {
                    // A manual sync reads the namespace again, so that it sees a change made a moment ago.
                    self.cache.invalidate(&namespace::key(&self.inputs.assignment.namespace));
                    // This poll has already scanned for unread objects, so another one must request the namespace.
                    self.schedule.wake(now);
                }
            }
            Cause::Heal(keys) => self.decisions.heals.note(keys, &self.inputs.environment.settings, now),
            Cause::Automatic | Cause::End(_) => {}
        }
        self.operations.begin(self.inputs, self.record, cause, bundle, now);
    }
}

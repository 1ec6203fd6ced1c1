//! The hub's only collector of an Application's guards. Rollouts, manual syncs and the gateway each describe the release
//! that they are about to make, and [`may_release`] decides.

use std::{cell::RefCell, collections::BTreeMap};

use windlass_formats::time::Millis;
use windlass_hub_core::{
    applications::is_skipped,
    cluster_modes::{observe::ObservedCluster, pause::PausedCluster},
    operations::has_rollback_request,
    restraint::Restraint,
    state::{ObjectKey, ObjectRecord, State},
};
use windlass_model::{
    ids::NamespacedName,
    resource::{APPROVE_PRUNE_OPTION, OVERRIDE_OPTION, SKIP_RECONCILE_ANNOTATION, SyncOperation},
    status::blocker::{Guard, Guards, ReleaseAction, ReleasePermit, may_release},
    windows::{CHANGES_MAX, Calendar, Moment, Windows},
};
use windlass_protocol::message::Operation;
use windlass_rollout::{Track, Version};

use super::applications::quarantine_rejection;
use crate::{
    agents::{
        agent_upgrade::{self, Delivery},
        rules::deletions::is_at_forbidden_destination,
    },
    planner::{Renders, keeps_rejected_change, requests::sync_window_message},
    projects::{verification, windows},
};

/// The release that the hub is about to make.
#[derive(Clone, Copy)]
pub(crate) enum Release<'a> {
    /// A rollout's release or rollback.
    Rollout(&'a RolloutInputs<'a>),
    /// A manual sync whose manifests are not known yet.
    Requested(&'a SyncOperation, Moment<'a>),
    /// An admitted sync that would use the newest manifests, although they are not the target.
    Deferred(&'a SyncOperation),
    /// A manual sync with its bundle.
    Resolved(&'a Operation, Moment<'a>),
    /// The delivery of the stored assignment to its agent.
    Delivery(&'a Delivery<'a>),
}

/// The inputs of a rollout's guards that are not part of the replicated state.
pub(crate) struct RolloutInputs<'a> {
    pub(super) renders: &'a Renders,
    pub(super) track: Option<&'a Track>,
    pub(super) target: Option<&'a Version>,
    /// Whether `target` is the render of a plan, which would replace the stored target together with its quarantine.
    pub(super) is_planned: bool,
    pub(super) is_applied: bool,
    /// `None` if no project has sync windows.
    pub(super) windows: Option<&'a WindowCache<'a>>,
}

impl RolloutInputs<'_> {
    /// Returns whether there is nothing to release or roll back, which saves the slow lookups for most of a fleet.
    pub(super) fn is_idle(&self) -> bool {
        let Some(track) = self.track else { return false };
        !track.is_unsettled() && !track.is_rolled_back && self.target.is_none_or(|target| track.runs(target))
    }
}

/// The sync windows that were evaluated in one pass. Many Applications have the same ones.
pub(crate) struct WindowCache<'a> {
    calendar: &'a dyn Calendar,
    closed: RefCell<BTreeMap<Windows, bool>>,
}

impl<'a> WindowCache<'a> {
    pub(crate) fn new(calendar: &'a dyn Calendar) -> Self {
        Self { calendar, closed: RefCell::default() }
    }

    pub(crate) fn is_closed(&self, windows: Windows, now: Millis) -> bool {
        !windows.is_empty()
            && *self.closed.borrow_mut().entry(windows).or_insert_with_key(|windows| {
                let table = windows.timetable(self.calendar, now, now.plus(Millis::from_secs(60)), CHANGES_MAX);
                !table.problem.is_empty() || table.at(now).is_some()
            })
    }
}

/// One release of one Application, with the whole input of its guards.
#[derive(Clone, Copy)]
pub(crate) struct GuardedRelease<'a> {
    pub(crate) state: &'a State,
    pub(crate) name: &'a NamespacedName,
    pub(crate) object: &'a ObjectRecord,
    pub(crate) release: Release<'a>,
}

impl GuardedRelease<'_> {
    pub(crate) fn guards(&self) -> Guards {
        let restraint = self.state.restraint(self.name);
        Guards::collect(|guard| match guard {
            Guard::Paused => self.is_paused(),
            Guard::UndeletePeriod => self.object.deleting,
            Guard::ObserveMode => self.observed_cluster().is_some(),
            Guard::SyncWindow => self.is_window_closed(),
            Guard::Held => restraint == Some(Restraint::Held),
            Guard::Frozen => restraint == Some(Restraint::Frozen) && !self.is_exempt_from_freeze(),
            Guard::Quarantined => self.is_quarantined(),
            Guard::AgentTooOld => self.is_agent_too_old(),
            Guard::UnverifiedSignature => self.approves_unverified_release(),
            // These belong to one rollout, whose rules add them.
            Guard::RolloutStep | Guard::RolloutDecision | Guard::UnverifiedImage => false,
            // The agent finds these, and keeps the sync until they end.
            Guard::LocalHold | Guard::Dependency | Guard::Undecryptable | Guard::DataSwap | Guard::GeneratedValue => {
                false
            }
        })
    }

    /// Returns the permit of a manual sync, or the message that rejects it.
    pub(crate) fn permit_sync(&self, is_dry_run: bool) -> Result<ReleasePermit, String> {
        let action = if is_dry_run { ReleaseAction::DryRun } else { ReleaseAction::ManualSync };
        may_release(self.guards(), action).map_err(|stopped| {
            let guard = stopped.first();
            self.rejection(guard).unwrap_or_else(|| format!("cannot sync: {}", guard.reason().summary()))
        })
    }

    fn rejection(&self, guard: Guard) -> Option<String> {
        let Self { state, name, object, release } = *self;
        match (guard, release) {
            (Guard::Paused, _) if is_skipped(object) => Some(format!(
                "cannot sync: the Application has the annotation {SKIP_RECONCILE_ANNOTATION}; remove the annotation first"
            )),
            (Guard::Paused, _) => Some(PausedCluster::of_application(state, name)?.message()),
            (Guard::ObserveMode, _) => Some(self.observed_cluster()?.message()),
            (Guard::SyncWindow, Release::Requested(_, moment) | Release::Resolved(.., moment)) => {
                sync_window_message(state, name, object, moment)
            }
            (Guard::Held, _) => Some(format!("cannot sync: {}", state.restraint_message(name)?)),
            (Guard::Frozen, _) if state.would_rollback_move(name) => Some(format!(
                "cannot roll back to another namespace: undo the edit of the destination first, because {}",
                state.restraint_message(name)?
            )),
            (Guard::Frozen, _) => Some(format!(
                "cannot sync: {}. Until then, only a user with the permission `override` can request a sync",
                state.restraint_message(name)?
            )),
            (Guard::Quarantined, Release::Resolved(operation, ..)) => quarantine_rejection(state, name, operation),
            (Guard::AgentTooOld, Release::Resolved(operation, _)) => {
                agent_upgrade::sync_rejection(state, name, operation)
            }
            (Guard::UnverifiedSignature, _) => verification::release_block(state, name),
            _ => None,
        }
    }

    fn is_paused(&self) -> bool {
        if is_skipped(self.object) {
            return true;
        }
        let assigned = self.state.assignment(self.name);
        if let Release::Rollout(inputs) = self.release {
            // After a pause, the assignment is outdated until the planner has stored a result again.
            if inputs.renders.is_unstored(self.name) {
                return true;
            }
            // A rollout keeps the versions that it began with, although the project may have lost the destination since.
            if self.object.status_flags().has_invalid_spec
                && is_at_forbidden_destination(self.state, &ObjectKey::application(self.name))
            {
                return true;
            }
            // An Application must be able to move away from a paused cluster.
            if inputs.target.zip(assigned).is_some_and(|(target, it)| target.placement.cluster != it.cluster) {
                return false;
            }
        }
        assigned.is_some_and(|record| PausedCluster::with_uid(self.state, &record.cluster).is_some())
    }

    /// The hub syncs an app-of-apps itself, also while the agent of `in-cluster` only observes.
    fn observed_cluster(&self) -> Option<ObservedCluster<'_>> {
        if matches!(self.release, Release::Rollout(inputs) if inputs.is_idle()) {
            return None;
        }
        ObservedCluster::with_uid(self.state, &self.state.assignment(self.name)?.cluster)
    }

    fn is_window_closed(&self) -> bool {
        let Self { state, name, object, release } = *self;
        match release {
            Release::Rollout(inputs) => {
                let Some(cache) = inputs.windows else { return false };
                let now = state.meta().wall;
                if inputs.is_idle() || !cache.is_closed(windows::of_application(state, object, &name.name), now) {
                    return false;
                }
                match inputs.track {
                    // A window may allow a user's rollback, as it does a manual sync.
                    Some(track) if track.user_rollback().is_some() && !inputs.is_applied => {
                        windows::block_rollback(state, name, object, track, Moment { calendar: cache.calendar, now })
                    }
                    _ => true,
                }
            }
            Release::Requested(_, moment) | Release::Resolved(.., moment) => {
                sync_window_message(state, name, object, moment).is_some()
            }
            // Neither starts a sync.
            Release::Deferred(_) | Release::Delivery(_) => false,
        }
    }

    /// A freeze permits the requests of users with `override`, and rollbacks that do not move the Application.
    fn is_exempt_from_freeze(&self) -> bool {
        match self.release {
            Release::Requested(..) | Release::Deferred(_) | Release::Resolved(..) => {
                !self.state.is_sync_restrained(self.name)
            }
            Release::Rollout(_) | Release::Delivery(_) => false,
        }
    }

    fn is_quarantined(&self) -> bool {
        let Self { state, name, object, release } = *self;
        let is_rolled_back =
            |digest| state.has_quarantines() && state.quarantine(&ObjectKey::application(name), digest).is_some();
        match release {
            Release::Rollout(inputs) if inputs.is_planned => {
                inputs.target.is_some_and(|target| is_rolled_back(&target.bundle.digest))
            }
            Release::Rollout(_) => {
                let stored = state.assignment(name).and_then(|record| record.target.as_ref());
                // A rollout must not overtake a user's request that decides about the target.
                stored.is_some_and(|target| is_rolled_back(&target.digest)) || has_rollback_request(object)
            }
            Release::Deferred(sync) => keeps_rejected_change(object) && !has_option(sync, OVERRIDE_OPTION),
            Release::Resolved(operation, ..) => quarantine_rejection(state, name, operation).is_some(),
            Release::Requested(..) | Release::Delivery(_) => false,
        }
    }

    fn is_agent_too_old(&self) -> bool {
        match self.release {
            Release::Resolved(operation, _) => {
                agent_upgrade::sync_rejection(self.state, self.name, operation).is_some()
            }
            Release::Delivery(delivery) => delivery.cannot_run(self.state, self.name),
            // The delivery of these releases is checked.
            Release::Rollout(_) | Release::Requested(..) | Release::Deferred(_) => false,
        }
    }

    /// The approval of a prune applies the released bundle. Every other release is verified when it is rendered.
    fn approves_unverified_release(&self) -> bool {
        let Release::Requested(sync, _) = self.release else { return false };
        has_option(sync, APPROVE_PRUNE_OPTION)
            && !sync.dry_run
            && verification::release_block(self.state, self.name).is_some()
    }
}

fn has_option(sync: &SyncOperation, option: &str) -> bool {
    sync.sync_options.iter().any(|it| it == option)
}

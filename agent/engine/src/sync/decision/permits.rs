//! Requests permits from [`may_release`] with the whole state of a reconciler, and explains each refusal from its result.
//!
//! A running operation finishes despite most new guards, because a half-applied release is worse than either release.

use windlass_formats::time::Millis;
use windlass_model::{
    ids::Digest,
    manifest::ResourceKey,
    status::blocker::{Blocker, Guard, Reason, ReleaseAction, ReleasePermit, Stopped, may_release},
};
use windlass_protocol::message::Operation as RequestedOperation;

use super::{dependencies, freeze, rollback, site_rollback, suspension};
use crate::{
    guards::{self, LocalFacts},
    resume::Cause,
    site::is_by_step,
    sync::{
        comparison::{generated, view::View},
        inputs::{
            Inputs,
            record::{Record, is_of_site},
        },
    },
};

/// The reason that a sync or a deletion shows during a user's hold at the site.
pub(crate) const ON_HOLD: &str = "updates are on hold at the site; run `windlass-agent resume` there to continue";
/// The reason that an automated sync shows while observe mode prevents it.
const WOULD_SYNC: &str = "an automated sync would start now, but the cluster is in observe mode";
const UNVERIFIED_RELEASE: &str =
    "nothing new is applied until the revision passes the signature verification that the project requires";
const UNVERIFIED_REQUEST: &str = "the requested sync waits, because its revision was not verified with the project's current \
                                  signature rules and keys: terminate the sync, and request it again";

/// The work for which a reconciler needs a permit.
#[derive(Clone, Copy)]
pub(crate) enum Intent<'a> {
    /// The automated sync of the released bundle, which may be a rollback.
    Release,
    /// The early end of the running sync in favour of the released bundle.
    Supersede,
    /// A sync that the hub has requested for a user or for a rollout step.
    Request(&'a RequestedOperation),
    SiteSync(&'a RequestedOperation),
    SiteConfirmation,
    SelfHeal,
    DelayedPrune,
    JobCheck,
}

impl<'a> Intent<'a> {
    /// Returns the intent to start an operation with this cause.
    pub(crate) fn of(cause: &'a Cause) -> Self {
        match cause {
            Cause::Requested(requested) if is_of_site(cause) => Self::SiteSync(requested),
            Cause::Requested(requested) => Self::Request(requested),
            Cause::Automatic => Self::Release,
            Cause::Heal(_) | Cause::End(_) => Self::SelfHeal,
        }
    }
}

/// An intent, with the whole state on which its guards depend.
pub(crate) struct PermitRequest<'a> {
    view: View<'a>,
    record: &'a Record,
    intent: Intent<'a>,
    now: Millis,
}

impl<'a> PermitRequest<'a> {
    pub(crate) const fn new(view: View<'a>, record: &'a Record, intent: Intent<'a>, now: Millis) -> Self {
        Self { view, record, intent, now }
    }

    /// Returns the permit, or the guards that stop the intent.
    pub(crate) fn decide(&self) -> Result<ReleasePermit, Stopped> {
        let inputs = self.view.inputs;
        let released = rollback::digest(inputs.assignment.released.as_ref());
        let facts = LocalFacts {
            is_sent_by_hub: matches!(self.intent, Intent::Release | Intent::Supersede | Intent::Request(_)),
            is_window_closed: self.is_window_closed(),
            // A local hold keeps out the hub's updates, and lets the site roll back.
            is_on_local_hold: inputs.is_on_hold
                && (!matches!(self.intent, Intent::Release) || self.has_unattempted_release()),
            is_unverified: self.signature_problem().is_some(),
            is_frozen: self.is_frozen() || self.frozen_takeover().is_some(),
            is_suspended: self.is_suspended(),
            awaits_dependency: self.dependency().is_some(),
            // A confirmation belongs to a sync that has already started.
            is_withdrawn: !matches!(self.intent, Intent::SiteConfirmation)
                && released.is_some_and(|bundle| inputs.rules.withdrawn.contains(&bundle)),
            is_undecryptable: self.view.bundles.is_release_undecryptable(inputs),
            replaces_generated_value: self.generated_conflict().is_some(),
            // Self-heal follows the applied bundle, which differs from the released one unless only the namespace is new.
            swaps_data: self.record.resources.awaits_swap_approval()
                && (!matches!(self.intent, Intent::SelfHeal)
                    || rollback::digest(self.record.applied.as_ref()) == released),
        };
        may_release(guards::collect(&inputs.rules, facts), self.action())
    }

    /// Returns the blocker that explains a refusal, or `None` if the Application's status shows the cause anyway.
    pub(crate) fn explain(&self, stopped: Stopped) -> Option<Blocker> {
        let reason = stopped.first().reason();
        match stopped.first() {
            // The hub reports the deletion, and the comparison reports the decryption error.
            Guard::UndeletePeriod | Guard::Undecryptable => None,
            // An Application without automated sync shows this wait too, so the report adds it.
            Guard::DataSwap => None,
            Guard::ObserveMode => Some(Blocker::new(reason, WOULD_SYNC)),
            Guard::SyncWindow => self.view.inputs.window_blocker(self.now),
            Guard::LocalHold => Some(Blocker::new(Reason::LocalHold, ON_HOLD).ended_by("windlass-agent resume")),
            Guard::UnverifiedSignature => Some(Blocker::new(reason, self.signature_problem()?)),
            Guard::Frozen if self.is_frozen() => Some(Blocker::new(reason, freeze::FROZEN)),
            Guard::Frozen => self.frozen_takeover(),
            Guard::Dependency => self.dependency(),
            Guard::GeneratedValue => {
                let (secret, key) = self.generated_conflict()?;
                let blocker = Blocker::new(reason, generated::describe(secret, key));
                let command = generated::removal_command(self.view.inputs, self.view.cache, (secret, key));
                Some(Blocker { resources: vec![secret.clone()], command, ..blocker })
            }
            Guard::RolloutDecision => Some(suspension::blocker(self.view.inputs)),
            _ => Some(Blocker::of(reason)),
        }
    }

    /// Returns the Secret and the key whose live value the released bundle would replace.
    fn generated_conflict(&self) -> Option<&'a (ResourceKey, String)> {
        let released = self.view.inputs.assignment.released.as_ref()?;
        let conflict = self.view.bundles.comparison(released.digest)?.generated.conflict.as_ref();
        conflict.filter(|_| self.record.applied.as_ref().is_none_or(|applied| applied.digest != released.digest))
    }

    fn action(&self) -> ReleaseAction {
        match self.intent {
            Intent::Release if self.is_rollback() => ReleaseAction::Rollback,
            Intent::Release => ReleaseAction::AutomaticSync,
            Intent::Supersede => ReleaseAction::Supersede,
            Intent::Request(requested) if requested.dry_run => ReleaseAction::DryRun,
            Intent::Request(_) => ReleaseAction::ManualSync,
            Intent::SiteSync(_) | Intent::SiteConfirmation => ReleaseAction::SiteRequest,
            Intent::SelfHeal => ReleaseAction::SelfHeal,
            Intent::DelayedPrune => ReleaseAction::DelayedPrune,
            Intent::JobCheck => ReleaseAction::JobCheck,
        }
    }

    /// Returns whether the release restores the last good bundle of an installed Application.
    fn is_rollback(&self) -> bool {
        let inputs = self.view.inputs;
        let Some(target) = inputs.rules.rollback_target else { return false };
        rollback::digest(inputs.assignment.released.as_ref()) == Some(target)
            && rollback::digest(inputs.assignment.last_good.as_ref()) == Some(target)
            && dependencies::installed(self.view, self.record).is_some()
            // Rules arrive before their assignment, so a release from before a freeze may only look like a rollback.
            && !self.is_frozen()
            // So does a new destination namespace, because it keeps the bundle.
            && !self.record.resources.awaits_swap_approval()
    }

    fn is_window_closed(&self) -> bool {
        let inputs = self.view.inputs;
        let Some(windows) = &inputs.rules.windows else { return false };
        let Some(closed) = windows.at(inputs.time.offset.apply(self.now)) else { return false };
        let deploys_release = match self.intent {
            Intent::Request(requested) if is_by_step(requested) => true,
            // The hub has checked the windows for a user's request, and a running sync checks them itself.
            Intent::Request(_) | Intent::SiteConfirmation => return false,
            Intent::SiteSync(_) => return !closed.by_hand,
            Intent::DelayedPrune | Intent::JobCheck => return true,
            Intent::Release | Intent::Supersede | Intent::SelfHeal => self.has_unattempted_release(),
        };
        if site_rollback::is_requested_and_due(self.record) {
            return false;
        }
        !(closed.by_hand && deploys_release && inputs.is_user_rollback())
    }

    /// Returns the message for a bundle that the intent would deploy without a verified signature.
    fn signature_problem(&self) -> Option<&'static str> {
        let inputs = self.view.inputs;
        let deploys_release = match self.intent {
            Intent::Request(requested) if inputs.is_request_unverified(self.record, requested) => {
                return Some(UNVERIFIED_REQUEST);
            }
            Intent::Request(requested) => {
                // A hub names the target in a request for an air-gapped site, which does not make that request a rollback.
                let is_pinned = inputs.rules.site.is_some()
                    && !is_by_step(requested)
                    && requested.bundle == inputs.assignment.target;
                requested.bundle.is_none() || is_pinned
            }
            // No hub has checked this request, and even a sync of the applied bundle runs its hooks again.
            Intent::SiteSync(_) if inputs.rules.unverified => return Some(UNVERIFIED_RELEASE),
            Intent::Release | Intent::Supersede | Intent::SiteSync(_) => true,
            Intent::SiteConfirmation | Intent::SelfHeal | Intent::DelayedPrune | Intent::JobCheck => false,
        };
        if deploys_release && inputs.is_release_unverified(self.record) { Some(UNVERIFIED_RELEASE) } else { None }
    }

    /// Returns whether the Application is frozen, and the hub has not permitted the intent during the freeze.
    fn is_frozen(&self) -> bool {
        let inputs = self.view.inputs;
        match self.intent {
            Intent::Release | Intent::Supersede => freeze::blocks_release(inputs, self.record),
            Intent::Request(requested) => freeze::blocks_request(inputs, requested),
            Intent::SiteSync(_)
            | Intent::SiteConfirmation
            | Intent::SelfHeal
            | Intent::DelayedPrune
            | Intent::JobCheck => inputs.rules.freeze.is_some(),
        }
    }

    /// A user's own sync is the way to deploy a suspended release, and a rollback never waits.
    fn is_suspended(&self) -> bool {
        let is_of_rollout = match self.intent {
            Intent::Release | Intent::Supersede => true,
            Intent::Request(requested) => is_by_step(requested),
            Intent::SiteSync(_)
            | Intent::SiteConfirmation
            | Intent::SelfHeal
            | Intent::DelayedPrune
            | Intent::JobCheck => false,
        };
        is_of_rollout && !self.is_rollback() && suspension::blocks_release(self.view.inputs, self.record)
    }

    fn frozen_takeover(&self) -> Option<Blocker> {
        let rules = &self.view.inputs.rules;
        // A frozen Application starts only the syncs that the hub has permitted.
        if rules.freeze.is_some() || rules.frozen_owners.is_empty() {
            return None;
        }
        freeze::takeover_obstacle(self.view, self.update()?)
    }

    fn dependency(&self) -> Option<Blocker> {
        let rules = self.view.inputs.dependant_rules()?;
        dependencies::sync_obstacle(self.view, rules, self.update()?)
    }

    /// Returns the new bundle that the intent deploys, if other Applications can make it wait.
    fn update(&self) -> Option<Digest> {
        match self.intent {
            Intent::Release => dependencies::released_update(self.view, self.record),
            Intent::Request(requested) | Intent::SiteSync(requested) => {
                dependencies::requested_update(self.view, self.record, requested)
            }
            Intent::Supersede
            | Intent::SiteConfirmation
            | Intent::SelfHeal
            | Intent::DelayedPrune
            | Intent::JobCheck => None,
        }
    }

    /// Returns whether an automatic operation would deploy something new from the hub, as opposed to correcting drift or
    /// rolling back at the site.
    fn has_unattempted_release(&self) -> bool {
        !self.record.is_rolled_back_at_site() && !is_release_attempted(self.view.inputs, self.record)
    }
}

/// Returns whether the released version has been synced under the current sync policy, with or without success.
pub(crate) fn is_release_attempted(inputs: &Inputs, record: &Record) -> bool {
    let attempt = record.attempt.as_ref().zip(inputs.assignment.released.as_ref());
    record.placement_change.is_none()
        && attempt.is_some_and(|(attempt, released)| inputs.is_current_attempt(attempt, released))
}

/// Returns whether a pause leaves the reconciler no action, so that it does not even read the cluster.
pub(crate) fn is_suspended(inputs: &Inputs) -> bool {
    inputs.rules.skip_reconcile && ReleaseAction::OF_AGENT.into_iter().all(|action| Guard::Paused.stops(action))
}

/// Returns whether observe mode leaves the reconciler no write, so that it only compares.
pub(crate) fn is_read_only(inputs: &Inputs) -> bool {
    inputs.rules.observes && ReleaseAction::WRITES.into_iter().all(|action| Guard::ObserveMode.stops(action))
}

/// Returns whether the running sync must wait, because its bundle has lost its signature verification.
pub(crate) fn awaits_signature(view: View<'_>, record: &Record, now: Millis) -> bool {
    let Some(running) = &record.running else { return false };
    if !view.inputs.is_sync_unverified(record) {
        return false;
    }
    let action = match &running.cause {
        Cause::Requested(_) => PermitRequest::new(view, record, Intent::of(&running.cause), now).action(),
        // The bundle has never been applied, so even a self-heal continues its deployment.
        Cause::Automatic | Cause::Heal(_) | Cause::End(_) => ReleaseAction::AutomaticSync,
    };
    Guard::UnverifiedSignature.stops(action)
}

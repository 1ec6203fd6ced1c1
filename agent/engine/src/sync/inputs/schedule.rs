//! The actions in flight, the time of the next poll, and the backoff while the API server is unavailable.

use std::collections::BTreeMap;

use windlass_formats::{backoff::Backoff, time::Millis};
use windlass_model::{ids::Digest, manifest::ResourceKey, status::OperationReason};

use crate::{
    action::{Action, ActionId, Failure, FailureReason, Outcome, Work},
    discovery::GroupKind,
    packed::Packed,
    scope::SharedKey,
    settings::Settings,
};

/// The purpose of an in-flight action, which determines how its outcome is handled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Saving the resume point.
    Persist,
    /// Listing the objects of a kind.
    Observe(GroupKind),
    /// Repeating API discovery.
    Refresh,
    /// Running the task at `index` of the operation with this sequence number.
    Task { sequence: u64, index: usize, dry_run: bool },
    /// A dry run of a task before the operation's first change.
    Trial { sequence: u64, index: usize },
    /// A dry run that the comparison of a manifest in this bundle needs.
    Prediction { key: SharedKey, bundle: Digest, is_urgent: bool },
    /// Listing the Pods of a running hook.
    HookPods { sequence: u64, index: usize },
    /// Deleting a finished hook.
    HookCleanup { sequence: u64, index: usize },
    /// Removing a hook's finalizer.
    FinalizerRemoval(ResourceKey),
    /// Deleting or untracking a resource of an Application that is being deleted.
    Deletion(ResourceKey),
    /// Listing the Pods of an unhealthy workload or of a Service.
    InspectPods(ResourceKey),
    /// Listing the Pods of a workload that the release started.
    Restarts(ResourceKey),
    /// A request about the Job of a rollout check.
    CheckJob(ResourceKey, JobRequest),
    /// Creating the deleted record of a Helm release.
    ReleaseRecord(ResourceKey),
}

/// A request about one Job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JobRequest {
    Create,
    /// Lists the Pods of a Job that has not started, or that a sidecar may keep from ending.
    Pods,
    /// Lists the Pods of a failed Job, which show whether it ever ran.
    LastPods,
    Delete,
}

/// The actions that a reconciler has started, and the time at which it must be polled again.
#[derive(Debug, Default)]
pub(crate) struct Schedule {
    in_flight: BTreeMap<ActionId, Purpose>,
    last_id: u64,
    unavailable: Unavailable,
    timeout: Option<Millis>,
}

/// The backoff state while the API server is unavailable.
#[derive(Debug, Default)]
struct Unavailable {
    failures: u32,
    until: Millis,
    message: String,
    /// Whether the last request did not reach the API server.
    is_unsent: bool,
}

impl Schedule {
    /// Forgets the requested time of the next poll. Each poll requests its own.
    pub(crate) const fn begin_poll(&mut self) {
        self.timeout = None;
    }

    /// Requests a poll at the time `at`, unless an earlier one is already requested.
    pub(crate) fn wake(&mut self, at: Millis) {
        self.timeout = Some(self.timeout.map_or(at, |known| known.min(at)));
    }

    /// Returns the earliest time for which a poll has been requested.
    pub(crate) const fn timeout(&self) -> Option<Millis> {
        self.timeout
    }

    /// Returns a new action, which is in flight until [`Self::complete`] is called for it.
    pub(crate) fn start(&mut self, work: Work, purpose: Purpose) -> Action {
        let id = self.reserve_id();
        self.start_reserved(id, work, purpose)
    }

    /// Returns an ID for [`Self::start_reserved`]. It may stay unused.
    pub(crate) const fn reserve_id(&mut self) -> ActionId {
        self.last_id += 1;
        ActionId(self.last_id)
    }

    /// Starts an action whose ID was needed before its work was known.
    pub(crate) fn start_reserved(&mut self, id: ActionId, work: Work, purpose: Purpose) -> Action {
        self.in_flight.insert(id, purpose);
        Action { id, work }
    }

    /// Ends an action and returns its purpose, or `None` for an unknown ID. The outcome extends or resets the backoff.
    pub(crate) fn complete(
        &mut self,
        action: ActionId,
        outcome: &Outcome<Packed>,
        settings: &Settings,
        now: Millis,
    ) -> Option<Purpose> {
        let purpose = self.in_flight.remove(&action)?;
        if let Outcome::Failed(Failure { reason: FailureReason::Unavailable, message, pause, is_unsent, .. }) = outcome
        {
            self.note_unavailable(settings, message, *pause, now);
            self.unavailable.is_unsent = *is_unsent;
        } else if purpose != Purpose::Persist {
            self.unavailable = Unavailable::default();
        }
        Some(purpose)
    }

    fn note_unavailable(&mut self, settings: &Settings, message: &str, pause: Millis, now: Millis) {
        let backoff = Backoff::doubling(settings.unavailable_initial, settings.unavailable_max);
        // Honour `Retry-After`, up to the maximum delay.
        let wait = backoff.delay(self.unavailable.failures).max(pause).min(backoff.max);
        self.unavailable.until = self.unavailable.until.max(now.plus(wait));
        self.unavailable.failures = self.unavailable.failures.saturating_add(1);
        message.clone_into(&mut self.unavailable.message);
    }

    /// Returns the purpose of each action in flight.
    pub(crate) fn in_flight(&self) -> impl ExactSizeIterator<Item = &Purpose> {
        self.in_flight.values()
    }

    pub(crate) fn purpose(&self, action: ActionId) -> Option<&Purpose> {
        self.in_flight.get(&action)
    }

    pub(crate) fn is_in_flight(&self, purpose: &Purpose) -> bool {
        self.in_flight().any(|known| known == purpose)
    }

    pub(crate) fn is_persisting(&self) -> bool {
        self.is_in_flight(&Purpose::Persist)
    }

    /// Returns whether the backoff still delays requests, and if so requests a poll at its end.
    pub(crate) fn awaits_api_server(&mut self, now: Millis) -> bool {
        let is_waiting = now < self.unavailable.until;
        if is_waiting {
            self.wake(self.unavailable.until);
        }
        is_waiting
    }

    /// Returns whether the last request reached the API server.
    pub(crate) const fn is_api_server_available(&self) -> bool {
        self.unavailable.failures == 0
    }

    /// Returns the message for an operation that waits for the API server, and its code.
    pub(crate) fn unavailable_message(&self, polled_at: Millis) -> Option<(String, OperationReason)> {
        let code = if self.unavailable.is_unsent { OperationReason::ApiServer } else { OperationReason::Other };
        // After the backoff has expired, the operation is waiting only if a request is in flight.
        let is_waiting = polled_at < self.unavailable.until || !self.in_flight.is_empty();
        (is_waiting && !self.unavailable.message.is_empty())
            .then(|| (format!("waiting for the API server: {}", self.unavailable.message), code))
    }
}

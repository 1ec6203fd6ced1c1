//! The first stage: the values that the caller has supplied, in [`Inputs`], and the state that every later stage reads.
//!
//! | module | part | responsibility |
//! |---|---|---|
//! | `record` | `Record` | the resume point, and whether it must be saved |
//! | `schedule` | `Schedule` | actions in flight, the next poll, and the API server's backoff |
//! | `live_cache`, `live_objects`, `facts` | `LiveCache` | live objects with their facts, and the inventory |
//! | `dependency_status` | | the state of the Applications that this one waits for |
//! | `time_of_day` | | the time for sync windows and reports |
//! | `walk` | | lookups of many sorted keys in one pass |

pub(super) mod dependency_status;
pub(super) mod facts;
pub(super) mod live_cache;
pub(super) mod live_objects;
pub(super) mod record;
pub(super) mod schedule;
pub(super) mod time_of_day;
pub(super) mod walk;

use std::{collections::BTreeSet, sync::Arc};

use windlass_formats::{json, time::Millis};
use windlass_model::{
    ids::Digest,
    manifest::ResourceKey,
    status::blocker::{Blocker, Reason},
    windows::BlockedPeriod,
};
use windlass_protocol::{
    dependencies::DependencyRules,
    message::{Assignment, BundleRef, Operation as RequestedOperation},
    rules::ApplicationRules,
};

use self::{
    dependency_status::DependencyStatuses,
    live_cache::{AssessmentContext, PlannedWrites},
    record::Record,
    schedule::Schedule,
    time_of_day::TimeOfDay,
};
use crate::{
    options::SyncOptions,
    packed::Packed,
    resume::{Attempt, Cause},
    settings::Environment,
};

/// The values that the caller has supplied. The reconciler lends them to its parts only for reading.
pub(crate) struct Inputs {
    pub(crate) environment: Arc<Environment>,
    /// The hub's assignment, as changed by a rollback at the site.
    pub(crate) assignment: Assignment,
    pub(crate) rules: ApplicationRules,
    pub(crate) dependencies: DependencyStatuses,
    pub(crate) time: TimeOfDay,
    /// Whether a user at the site has put updates on hold.
    pub(crate) is_on_hold: bool,
    /// Whether the agent has started, and has neither heard from a hub nor given up on reaching one.
    pub(crate) awaits_hub: bool,
    /// The messages about Secrets that keep a value whose source is gone.
    pub(crate) reference_warnings: Vec<String>,
    /// The bundle, the Secret and the data key of each value whose source is gone.
    pub(crate) kept_values: BTreeSet<(Digest, ResourceKey, String)>,
    /// The time of the last poll.
    pub(crate) polled_at: Millis,
}

impl Inputs {
    /// Returns whether the hub makes some prunes wait for an Application with unknown manifests.
    pub(crate) const fn awaits_unknown_receiver(&self) -> bool {
        self.rules.has_pending_prune || self.rules.is_evaluating_receiver
    }

    pub(crate) fn new(assignment: Assignment, environment: Arc<Environment>) -> Self {
        Self {
            environment,
            assignment,
            rules: ApplicationRules::default(),
            dependencies: DependencyStatuses::new(),
            time: TimeOfDay::default(),
            is_on_hold: false,
            awaits_hub: false,
            reference_warnings: Vec::new(),
            kept_values: BTreeSet::new(),
            polled_at: Millis(0),
        }
    }

    /// Returns whether applying `manifest` would write a value whose source is gone, and that the `live` Secret lacks. The
    /// source may have revoked the access before it disappeared, so such a value is never written again.
    pub(crate) fn restores_kept_value(
        &self,
        bundle: Digest,
        key: &ResourceKey,
        manifest: &Packed,
        live: Option<&Packed>,
    ) -> bool {
        let value = |secret: &Packed, field: &str| json::at(&secret.parse(), &["data", field]).cloned();
        self.kept_values.iter().any(|(digest, secret, field)| {
            *digest == bundle && secret == key && live.is_none_or(|live| value(live, field) != value(manifest, field))
        })
    }

    /// Returns whether the released bundle is new to the cluster, and has not passed the project's signature verification.
    /// The applied bundle can still be self-healed, and a rollback is still possible.
    pub(crate) fn is_release_unverified(&self, record: &Record) -> bool {
        let Some(released) = self.assignment.released.as_ref().map(|bundle| bundle.digest) else { return false };
        let is_unverified = self.rules.unverified || self.rules.verified_release.is_some_and(|it| it != released);
        is_unverified && !record.is_rolled_back_at_site() && self.is_new_bundle(record, released)
    }

    /// Returns whether a requested sync would apply a new bundle of its own that has not passed the signature verification.
    pub(crate) fn is_request_unverified(&self, record: &Record, requested: &RequestedOperation) -> bool {
        !requested.dry_run
            && self.rules.first_verified_operation.is_some_and(|first| requested.id < first)
            && requested.bundle.as_ref().is_some_and(|bundle| self.is_new_bundle(record, bundle.digest))
    }

    /// Returns whether the running operation applies a new bundle that has lost its signature verification.
    pub(crate) fn is_sync_unverified(&self, record: &Record) -> bool {
        let Some(running) = &record.running else { return false };
        let (bundle, verified) = (running.bundle.digest, self.rules.verified_release);
        let is_unverified = match &running.cause {
            Cause::End(_) => false,
            Cause::Requested(requested) if requested.dry_run => false,
            Cause::Requested(requested) if requested.bundle.as_ref().is_some_and(|own| own.digest == bundle) => {
                verified != Some(bundle) && self.is_request_unverified(record, requested)
            }
            Cause::Requested(_) | Cause::Automatic | Cause::Heal(_) => {
                self.rules.unverified || verified.is_some_and(|it| it != bundle)
            }
        };
        is_unverified && !record.is_rolled_back_at_site() && self.is_new_bundle(record, bundle)
    }

    fn is_new_bundle(&self, record: &Record, bundle: Digest) -> bool {
        record.applied.iter().chain(&self.assignment.last_good).all(|old| old.digest != bundle)
    }

    /// Returns the requested operation, unless it has already been started.
    pub(crate) fn pending_request(&self, record: &Record) -> Option<&RequestedOperation> {
        self.assignment.operation.as_ref().filter(|requested| requested.id > record.last_requested)
    }

    /// Returns the context in which the cache determines a live object's owner and health.
    pub(crate) fn assessment<'a>(&'a self, planned: &'a dyn PlannedWrites) -> AssessmentContext<'a> {
        AssessmentContext {
            tracking_name: &self.assignment.tracking_name,
            extension: &*self.environment.extension,
            planned,
        }
    }

    /// Returns whether `CreateNamespace=true` applies.
    pub(crate) fn creates_namespace(&self) -> bool {
        let has = |options: &[String]| options.iter().any(|option| option.trim() == "CreateNamespace=true");
        let requested = self.assignment.operation.as_ref().is_some_and(|operation| has(&operation.sync_options));
        (has(&self.assignment.policy.sync_options) || requested) && !self.assignment.namespace.is_empty()
    }

    /// Returns whether the running operation creates the namespace. Its request can turn the Application's option off.
    pub(crate) fn sync_creates_namespace(&self, record: &Record) -> bool {
        self.creates_namespace() && self.sync_options(record).value("CreateNamespace") != Some("false")
    }

    /// Returns the Application's sync options, overridden by those of the running operation.
    pub(crate) fn sync_options(&self, record: &Record) -> SyncOptions {
        let requested = match record.running.as_ref().map(|running| &running.cause) {
            Some(Cause::Requested(requested)) => &*requested.sync_options,
            Some(Cause::Automatic | Cause::Heal(_) | Cause::End(_)) | None => &[],
        };
        SyncOptions::new(self.assignment.policy.sync_options.iter().chain(requested))
    }

    /// Returns whether the Application has automated pruning.
    pub(crate) fn prunes_automatically(&self) -> bool {
        self.assignment.policy.automated.is_some_and(|automated| automated.prune)
    }

    /// Returns whether a user has approved pruning for this bundle with `--approve-prune`.
    pub(crate) fn is_prune_approved(&self, bundle: &BundleRef) -> bool {
        self.assignment.policy.prune_approval.as_deref() == Some(&*bundle.digest.to_string())
    }

    /// Returns the record of a sync attempt for this bundle under the current sync policy.
    pub(crate) fn attempt(&self, bundle: &BundleRef, succeeded: bool) -> Attempt {
        let policy = &self.assignment.policy;
        Attempt {
            digest: bundle.digest,
            parameters: policy.parameters,
            approval: policy.prune_approval.clone(),
            succeeded,
        }
    }

    /// Returns whether `attempt` synced this bundle under the current sync policy.
    pub(crate) fn is_current_attempt(&self, attempt: &Attempt, released: &BundleRef) -> bool {
        let policy = &self.assignment.policy;
        attempt.digest == released.digest
            && attempt.parameters == policy.parameters
            && attempt.approval == policy.prune_approval
    }

    /// Returns whether the policy demands a sync whatever the comparison shows, and that sync has not succeeded yet.
    pub(crate) fn owes_resync(&self, record: &Record) -> bool {
        let attempt = record.attempt.as_ref().zip(self.assignment.released.as_ref());
        self.assignment.policy.sync_options.iter().any(|option| option == windlass_model::resource::RESYNC_OPTION)
            && attempt
                .is_none_or(|(attempt, released)| !attempt.succeeded || !self.is_current_attempt(attempt, released))
    }

    /// Returns the dependency rules, if this Application depends on others.
    pub(crate) fn dependant_rules(&self) -> Option<&DependencyRules> {
        self.rules.dependencies.as_deref().filter(|rules| rules.is_dependant())
    }

    /// Returns whether sync windows apply and cannot be evaluated yet.
    pub(crate) const fn awaits_time_of_day(&self) -> bool {
        self.time.is_provisional && self.rules.windows.is_some()
    }

    /// Returns whether a jq result is not ready, so that the comparisons are incomplete.
    pub(crate) fn awaits_scripts(&self) -> bool {
        self.environment.extension.has_postponed()
    }

    /// Returns the current period in which sync windows block syncs, if any, and requests a poll at its end.
    pub(crate) fn blocked_period(&self, schedule: &mut Schedule, now: Millis) -> Option<BlockedPeriod> {
        let closed = self.rules.windows.as_ref()?.at(self.time.offset.apply(now))?;
        schedule.wake(self.time.offset.revert(closed.until));
        Some(closed)
    }

    /// Returns whether the released bundle is a user's rollback. Sync windows treat its sync as a manual one.
    pub(crate) fn is_user_rollback(&self) -> bool {
        self.assignment.released.as_ref().is_some_and(|released| self.rules.user_rollback == Some(released.digest))
    }

    /// Returns the blocker of a sync that a window blocks.
    pub(crate) fn window_blocker(&self, now: Millis) -> Option<Blocker> {
        let (windows, now) = (self.rules.windows.as_ref()?, self.time.offset.apply(now));
        Some(Blocker::new(Reason::SyncWindow, windows.blocked_message(now)).until(windows.opens_at(now)))
    }
}

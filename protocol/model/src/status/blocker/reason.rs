//! The table of all reasons for which an Application waits. The manual's tables are generated from it.
//!
//! Invariant: a wait has one name, its [`Reason`]. The condition type and the skip reason under which scripts know it, and
//! the actions that it stops, are columns of its row.

use serde::{Deserialize, Serialize};

use super::{
    Ending,
    ReleaseAction::{
        self, AutomaticSync, DelayedPrune, Delivery, DryRun, JobCheck, ManualSync, Rollback, SelfHeal, SiteRequest,
        Supersede,
    },
};
use crate::status::{PruneSkipReason, conditions::*};

/// The three kinds of rows: a wait that ends automatically, a wait for a user, and a failure.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    Wait,
    User,
    Error,
}

macro_rules! reasons {
    ($(
        $name:ident, $class:ident, $condition:expr, $summary:literal
        $(, skip: $skip:ident)?
        $(, guard: $guard:ident = $rank:literal => $stops:expr)?;
    )*) => {
        /// The reason of a [`super::Blocker`].
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum Reason {
            $(#[doc = $summary] $name,)*
            /// A reason that a newer Windlass version added.
            #[default]
            #[serde(other)]
            Unknown,
        }

        impl Reason {
            /// All known reasons, in the order in which blockers are listed.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            const fn row(self) -> (&'static str, Class, &'static str, &'static str) {
                match self {
                    $(Self::$name => (stringify!($name), Class::$class, $condition, $summary),)*
                    Self::Unknown => ("Unknown", Class::User, "", ""),
                }
            }

            /// Returns the `skipReason` of a prune that a sync leaves out for this reason.
            #[must_use]
            pub const fn skip_reason(self) -> PruneSkipReason {
                match self {
                    $($(Self::$name => PruneSkipReason::$skip,)?)*
                    _ => PruneSkipReason::Blocked,
                }
            }
        }

        /// A reason that stops at least one [`ReleaseAction`]. Of several guards, the smallest is explained.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Guard {
            $($($guard = $rank,)?)*
        }

        impl Guard {
            /// All guards, in the order of their reasons.
            pub const ALL: &[Self] = &[$($(Self::$guard,)?)*];

            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $($(Self::$guard => stringify!($guard),)?)*
                }
            }

            /// Returns the reason of the blocker that shows this guard.
            #[must_use]
            pub const fn reason(self) -> Reason {
                match self {
                    $($(Self::$guard => Reason::$name,)?)*
                }
            }

            #[must_use]
            pub const fn stopped_actions(self) -> &'static [ReleaseAction] {
                match self {
                    $($(Self::$guard => &$stops,)?)*
                }
            }
        }
    };
}

// A guard's number is its rank in explanations. A guard with another name than its reason is only one cause of that reason.
// A stored condition without a blocker gets the first reason that has its type.
reasons! {
    InvalidSpec, Error, INVALID_SPEC_ERROR, "the spec is invalid, or the project does not permit it";
    ComparisonFailed, Error, COMPARISON_ERROR, "the source or the cluster cannot be read, or the manifests cannot be rendered",
        // A manual sync starts, and fails with the decryption error.
        guard: Undecryptable = 14 => [AutomaticSync, Rollback];
    UnverifiedSignature, Error, UNVERIFIED_SIGNATURE, "the revision has not passed the project's signature verification",
        guard: UnverifiedSignature = 7 => [AutomaticSync, ManualSync, DryRun, SiteRequest, Supersede];
    InvalidDependency, Error, DEPENDENCY_ERROR, "a dependency is invalid or missing, or forms a cycle";
    SyncFailed, Error, SYNC_ERROR, "the last sync of the revision has not succeeded";
    SyncRetrying, Error, "", "an attempt of the running sync has failed, and the sync is retried";
    Quarantined, User, QUARANTINED, "the revision has failed or was rolled back",
        guard: Quarantined = 10 => [AutomaticSync, ManualSync, SiteRequest];
    Aborted, User, QUARANTINED, "a user has aborted the rollout of the revision";

Hotfix, User, QUARANTINED, "a user has synced a hotfix in place of the revision";
    RolledBackAtSite, User, ROLLED_BACK_AT_SITE, "the agent has rolled back the revision, at an air-gapped site or because it could no longer reach a hub";
    Paused, User, RECONCILE_SKIPPED, "the Application or its Cluster has the annotation skip-reconcile",
        guard: Paused = 0 => ReleaseAction::OF_AGENT;
    Held, User, HELD, "the hub was restored, and the Application waits for a review",
        guard: Held = 4 => [AutomaticSync, ManualSync, DryRun, Rollback, JobCheck, SiteRequest];
    Frozen, User, FROZEN, "a user has frozen the Application",
        skip: Frozen,
        guard: Frozen = 8 => [AutomaticSync, ManualSync, DelayedPrune, JobCheck, SiteRequest, Supersede];
    ObserveMode, User, OBSERVE_MODE, "the Cluster is in observe mode",
        guard: ObserveMode = 2 => ReleaseAction::WRITES;
    AgentPending, Wait, AGENT_PENDING, "no agent has joined the cluster yet";
    AgentDisconnected, Wait, COMPARISON_ERROR, "the cluster's agent is not connected";
    ExportNeeded, User, "", "the cluster is air-gapped, so the change needs an export and then a report";
    AgentTooOld, User, AGENT_UPGRADE_REQUIRED, "the agent is older than the version that the Application needs",
        guard: AgentTooOld = 6 => [ManualSync, DryRun, Delivery];
    OwnerPending, User, "", "Git has a change of this Application that its ApplicationSet or parent has not made";
    OwnerFailing, Wait, "", "the ApplicationSet or parent fails, so Git may have a change of this Application";
    OwnerPaused, Wait, "", "the parent is paused, so Git may have a change of this Application";
    Throttled, Wait, THROTTLED, "the hub renders the project's changes in the background";
    RenderingChanged, User, RENDERING_CHANGED, "a Windlass upgrade has changed the rendered manifests";
    UnappliedEdits, User, UNAPPLIED_EDITS, "resources lack edits from before an upgrade or a cutover";
    RolloutStep, Wait, ROLLOUT_PENDING, "the revision waits for its rollout step",
        guard: RolloutStep = 11 => [AutomaticSync];
    RolloutDecision, User, ROLLOUT_PENDING, "the rollout waits for an approval, a resume, a manual sync or a valid policy",
        guard: RolloutDecision = 12 => [AutomaticSync, ManualSync, Supersede];
    UnverifiedImage, User, ROLLOUT_PENDING, "the rollout step waits until an earlier step has verified an image, or for an approval",
        guard: UnverifiedImage = 13 => [AutomaticSync];
    SyncPending, Wait, SYNC_PENDING, "the agent cannot start the sync yet";
    SyncWindow, Wait, SYNC_PENDING, "a sync window blocks the sync",
        guard: SyncWindow = 3 => [AutomaticSync, ManualSync, DryRun, Rollback, SelfHeal, DelayedPrune, SiteRequest];
    Dependency, Wait, SYNC_PENDING, "a dependency is not synced and healthy yet",
        guard: Dependency = 9 => [AutomaticSync, ManualSync, SiteRequest];
    LocalHold, User, SYNC_PENDING, "a user at the site has put updates on hold",
        guard: LocalHold = 5 => [AutomaticSync, ManualSync, Rollback, DelayedPrune, JobCheck, SiteRequest, Supersede];
    DataSwap, User, SYNC_PENDING, "the sync would replace data with an empty copy",
        // A manual sync starts, and fails before its first write. If it waited, no approval could follow it.
        guard: DataSwap = 15 => [AutomaticSync, SelfHeal];
    GeneratedValue, User, SYNC_PENDING, "the sync would replace a live password with one that the chart has generated",
        // A manual sync starts, and fails before its first write. A rollback keeps the live value.
        guard: GeneratedValue = 16 => [AutomaticSync];
    EmptyManifests, User, SYNC_ERROR, "an automated sync would delete all resources";
    ManualSync, User, "", "automated sync is off";
    SyncRunning, Wait, "", "a sync is running";
    Drift, User, "", "live resources differ from the synced revision";
    DeletionBlocked, Wait, DELETION_ERROR, "the deletion of the Application is waiting or is being retried",
        // Another Application may have taken over the resources of the deleted one.
        guard: UndeletePeriod = 1 => [AutomaticSync, Rollback, SelfHeal, DelayedPrune, JobCheck, SiteRequest];
    DeletionNotSent, Wait, DELETION_NOT_SENT, "the deletion has not reached the cluster";
    DeletionPending, Wait, DELETION_PENDING, "the deletion waits for its rollout step",
        skip: Postponed;
    Protected, User, "", "an option such as Prune=false, another controller or a setting keeps the resource",
        skip: Protected;
    PruneDisabled, User, "", "Git no longer contains the resource, and automated pruning is off",
        skip: NotRequested;
    KeptAfterRestore, User, "", "the data may be newer than the manifests, because the hub was restored, or the agent was reinstalled or upgraded",
        skip: KeptAfterRestore;
    MayBeTakenOver, User, "", "the agent lost its checkpoint during a rollout that may have taken over the resource",
        skip: MayBeTakenOver;
    KeptForRollback, Wait, "", "a rollback or the newest commit needs the data",
        skip: KeptForRollback;
    StillInGit, User, "", "the running revision lacks the resource, but the newest one contains it, as after a rollback";
    KeptSinceUpgrade, User, PRUNE_BLOCKED, "the prune was waiting when Windlass was upgraded";
    LeftByArgoCd, User, "", "the resource left Git before Windlass took over, and Argo CD has not pruned it";
    RestoredData, User, PRUNE_BLOCKED, "the data has returned to the cluster after its prune, as after a restore of etcd";
    IncompleteBundle, Error, "", "a manifest or the resource exclusions are invalid, so Git may still contain the resource",
        skip: IncompleteBundle;
    LargePrune, User, SYNC_ERROR, "the sync would prune most of the Application's resources",
        skip: NeedsApproval;
    ReplacedClaim, User, PRUNE_BLOCKED, "an empty copy replaces the data, and no approval has named the old resource";
    UnknownReceiver, Wait, PRUNE_PENDING, "the resource may have moved to an Application whose manifests are unknown",
        skip: MayHaveMoved;
    BrokenReceiver, Wait, PRUNE_DELAYED, "the change that removed the resource also broke a related Application",
        skip: MayHaveMoved;
    EarlierStep, Wait, PRUNE_DELAYED, "the same prune waits in an earlier rollout step";
    Unconfirmed, User, "", "a sync or rollback was confirmed without the deletion of the resource";
    Confirmation, User, "", "the resource has the option Prune=confirm or Delete=confirm";
    ReceiverLoading, Wait, PRUNE_BLOCKED, "the agent does not have the manifests of another Application yet";
    KeptContents, Wait, PRUNE_BLOCKED, "the Namespace or CRD has a resource that an Application has not pruned";
    ForeignContents, Wait, PRUNE_BLOCKED, "the Namespace has other data, the CRD has other objects, or the volume has a claim";
    Terminating, Wait, "", "the resource was pruned, and waits for its finalizers";
    RemovedFromGit, User, "", "Git no longer contains this Application, and its parent has not pruned it";
}

impl Reason {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        self.row().0
    }

    /// Returns a clause that describes the reason without any name.
    #[must_use]
    pub const fn summary(self) -> &'static str {
        self.row().3
    }

    /// Returns the type of the condition that shows the reason, if there is one.
    #[must_use]
    pub fn condition(self) -> Option<&'static str> {
        Some(self.row().2).filter(|kind| !kind.is_empty())
    }

    #[must_use]
    pub fn is_error(self) -> bool {
        self.row().1 == Class::Error
    }

    #[must_use]
    pub fn ending(self) -> Ending {
        if self.row().1 == Class::Wait { Ending::Automatically } else { Ending::Manually }
    }

    /// Returns the actions that every blocker with this reason stops.
    #[must_use]
    pub fn stopped_actions(self) -> &'static [ReleaseAction] {
        let guard = Guard::ALL.iter().find(|guard| guard.as_str() == self.as_str());
        guard.map_or(&[], |guard| guard.stopped_actions())
    }

    /// Returns whether the hub makes a resource wait for an Application to which it may have moved.
    #[must_use]
    pub const fn awaits_receiver(self) -> bool {
        matches!(self, Self::UnknownReceiver | Self::BrokenReceiver | Self::EarlierStep)
    }

    /// Returns whether the reason stops only prunes.
    #[must_use]
    pub fn stops_only_prunes(self) -> bool {
        self >= Self::Protected && self != Self::Unknown
    }

    /// Returns whether the Application's spec is behind Git, or may be against the user's intention.
    #[must_use]
    pub const fn outdates_spec(self) -> bool {
        matches!(self, Self::OwnerPending | Self::OwnerFailing | Self::RemovedFromGit)
    }

    pub(crate) fn of_condition(kind: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|reason| reason.condition() == Some(kind))
    }
}

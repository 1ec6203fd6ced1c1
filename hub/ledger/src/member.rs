//! The record of one Application in one rollout.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};
use windlass_formats::{added, time::Millis};
use windlass_model::ids::Digest;
use windlass_protocol::checks::JobResult;

use crate::{Inputs, RolloutId, Version, VersionKey};

/// One Application's part in a rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Member {
    /// The version that the rollout deploys. It is `None` if the Application could not be rendered.
    pub version: Option<Arc<Version>>,
    /// The version that this one follows in Git. A commit that restores it reverts the rollout.
    pub previous: Option<VersionKey>,
    /// The first rollout that contained the version. It is an earlier one if this rollout carries its change along.
    pub origin: RolloutId,
    /// The old and new values of the inputs that differ from the last version that a rollout completed.
    pub change: Inputs,
    pub step: usize,
    /// The steps that could select the Application. It belongs to the last one, and is a canary in any other.
    pub selection: Vec<usize>,
    pub state: MemberState,
    /// The start of the current state, or `None` while its deadline is suspended.
    pub since: Option<Millis>,
    /// The time since which the Application is Degraded. For a verified member, the time since which it is Progressing.
    pub degraded_since: Option<Millis>,
    /// Whether the Application is updated before the others of its step, because an earlier change failed on it.
    pub is_first: bool,
    /// Whether the Application was unhealthy when the rollout started.
    pub was_unhealthy: bool,
    /// Whether the Application is catching up with a step that has already passed. It then succeeds or fails alone.
    pub is_late: bool,
    /// Whether the version was applied without a sync, so that its hooks have not run.
    pub has_unverified_hooks: bool,
    /// The failure, which is kept after the rollback.
    pub failure: Option<Failure>,
    pub hold: Option<QuarantineScope>,
    /// Whether the cluster has been offline since before the Application received the version.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub is_unsent: bool,
    /// The time at which the cluster was found to have gone silent with the version, or to have undone it.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub lost_at: Option<Millis>,
    #[serde(skip)]
    pub extension: MemberExtension,
}

/// The fields that state version 8 added to a [`Member`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MemberExtension {
    /// The changed inputs with which the Application was already failing when it got the version.
    #[serde(skip_serializing_if = "Inputs::is_empty")]
    pub failing_inputs: Inputs,
    /// Whether a user has synced the version regardless of its dependencies, which then no longer stop the rollout.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub overrides_dependencies: bool,
    /// Set if a user has rolled back the member's change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rejection: Option<Rejection>,
    /// The final results of the step's Job checks, by the name of the check. A failure lasts until `rollout verify`. Only
    /// the Jobs that run again after the rollout has succeeded are recorded before they end.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub jobs: BTreeMap<String, JobResult>,
    /// The name of the last Job that was reported without a final result, by the name of the check. It keeps an agent with
    /// an older checkpoint from creating that Job again.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub started_jobs: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "added::is_default")]
    pub link: LinkHistory,
}

/// What a member's connection has shown about its version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LinkHistory {
    /// Whether the cluster had recently gone silent, before it got the version.
    pub was_unsteady: bool,
    /// Whether a connection has ended after the agent had applied the version.
    pub has_dropped: bool,
    /// Whether the agent has connected again since. The version then does not cut it off.
    pub has_returned: bool,
}

/// The properties by which a scope counts the members of a rollout. It is not stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MemberClass {
    pub step: usize,
    pub state: MemberState,
    pub is_late: bool,
    pub has_unverified_hooks: bool,
    pub has_failure: bool,
    pub has_job_results: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MemberState {
    /// The Application has not received the version.
    Waiting,
    /// The Application has received the version, and is not healthy with it at the moment.
    Updating,
    Verified,
    /// The Application has failed and still runs the version.
    Failed,
    /// The cluster was unreachable or paused, or its agent has not attempted the version. It catches up later.
    Deferred,
    /// A user continued the rollout without the Application.
    Skipped,
    /// The version is quarantined for the Application.
    Quarantined,
    Unrendered,
    /// The Application already ran the version after a completed rollout.
    Unchanged,
    /// The rollout cannot verify the Application's change. A later rollout deploys it.
    Excluded,
    RollingBack,
    RolledBack,
    /// The Application was not healthy in time after its rollback.
    RollbackFailed,
    /// A newer rollout or a manual sync has reached the Application.
    Superseded,
    /// The Application was deleted or has left the scope.
    Gone,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub reason: FailureReason,
    /// The agent's description, for display only.
    pub detail: String,
    /// The step whose `maxFailures` the failure counts against, if any.
    pub counted_in: Option<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureReason {
    SyncFailed,
    Degraded,
    Deadline,
    Check,
    /// A user rolled the Application back.
    RolledBackByUser,
}

/// The way in which a member's change is quarantined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QuarantineScope {
    /// Every version is blocked that leaves the objects as this rollout changed them from `good`.
    Own { good: Option<VersionKey> },
    /// Every version is blocked until the Applications that failed in this rollout are fixed.
    Dependent,
    /// Only this version is blocked, because a user aborted the rollout.
    Exact,
}

/// A user's rollback of a member's change. It blocks every version that keeps any field of that change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rejection {
    /// The version without the change.
    pub good: VersionKey,
    /// Whether the user rolled back the Application and not the rollout.
    pub is_manual: bool,
}

impl Member {
    /// Returns the cluster that the member's version deploys to.
    #[must_use]
    pub fn cluster(&self) -> Option<&str> {
        self.version.as_ref().map(|version| version.placement.cluster.as_str())
    }

    /// Enters a state with its timers, and forgets what was known about the cluster's absence in the previous one.
    pub const fn enter(&mut self, state: MemberState, since: Option<Millis>, degraded_since: Option<Millis>) {
        (self.state, self.since, self.degraded_since) = (state, since, degraded_since);
        (self.is_unsent, self.lost_at) = (false, None);
    }

    /// Returns a member that is waiting for the last step of `selection`.
    #[must_use]
    pub fn new(version: Option<Arc<Version>>, origin: RolloutId, selection: Vec<usize>) -> Self {
        Self {
            state: if version.is_some() { MemberState::Waiting } else { MemberState::Unrendered },
            version,
            previous: None,
            origin,
            change: Inputs::default(),
            step: selection.last().copied().unwrap_or_default(),
            selection,
            since: None,
            degraded_since: None,
            is_first: false,
            was_unhealthy: false,
            is_late: false,
            has_unverified_hooks: false,
            failure: None,
            hold: None,
            is_unsent: false,
            lost_at: None,
            extension: MemberExtension::default(),
        }
    }

    #[must_use]
    pub fn class(&self) -> MemberClass {
        MemberClass {
            step: self.step,
            state: self.state,
            is_late: self.is_late,
            has_unverified_hooks: self.has_unverified_hooks,
            has_failure: self.failure.is_some(),
            has_job_results: !self.extension.jobs.is_empty(),
        }
    }

    /// Returns whether the rollout deploys `version` to this Application.
    #[must_use]
    pub fn deploys(&self, version: &Version) -> bool {
        self.version.as_ref().is_some_and(|own| own.is_same(version))
    }

    /// Returns whether the Application's failure counts against `maxFailures`.
    pub fn has_counted_failure(&self) -> bool {
        self.failure.as_ref().is_some_and(|failure| failure.counted_in.is_some())
    }

    /// Returns whether the Application has the version and is not healthy with it at the moment, but has not failed.
    #[must_use]
    pub const fn is_in_progress(&self) -> bool {
        match self.state {
            MemberState::Updating => true,
            MemberState::Verified => self.degraded_since.is_some(),
            _ => false,
        }
    }

    /// Returns whether a step with `take` has drawn the Application from a later step.
    #[must_use]
    pub fn is_canary(&self) -> bool {
        self.selection.last().is_some_and(|home| *home != self.step)
    }

    /// Returns the new values of the changed inputs. For an Application that could not be rendered, only the old
    /// values are known, so those are returned.
    pub fn changed_inputs(&self) -> impl Iterator<Item = crate::Input> + '_ {
        self.change.iter().filter(|input| self.version.as_ref().is_none_or(|version| version.inputs.contains(*input)))
    }

    /// Returns the bundles that the hubs must keep, to deploy them or to compare later versions with them.
    pub fn bundles(&self) -> impl Iterator<Item = Digest> {
        let good = match self.hold {
            Some(QuarantineScope::Own { good }) => good.map(|good| good.bundle),
            Some(QuarantineScope::Dependent | QuarantineScope::Exact) | None => None,
        };
        let unchanged = self.extension.rejection.map(|rejection| rejection.good.bundle);
        self.version.as_ref().map(|version| version.bundle.digest).into_iter().chain(good).chain(unchanged)
    }

    /// Returns whether the member has the rollout's version, so that its dependencies can stop the rollout.
    #[must_use]
    pub const fn may_block_by_dependency(&self) -> bool {
        matches!(self.state, MemberState::Updating | MemberState::Verified)
            && !self.is_late
            && !self.extension.overrides_dependencies
    }

    /// Returns whether the Application was already failing before it got the version, and is not held against the change.
    #[must_use]
    pub fn has_earlier_failure(&self) -> bool {
        self.failure.is_some() && !self.has_counted_failure() && !self.extension.failing_inputs.is_empty()
    }
}

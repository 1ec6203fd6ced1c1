//! The record of one Application across rollouts. All types here are stored by position, so only append enum variants.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use windlass_formats::{added, time::Millis};
use windlass_model::ids::{Digest, Ordinal};
use windlass_protocol::{message::BundleRef, rules::ApprovedSwap};

use crate::{Input, RolloutId, SyncRules, Version};

/// The number of versions that are kept for each Application, which limits how far `rollback --to` can go.
pub const HISTORY_MAX: usize = 12;

/// The versions that an Application has run, and the one that Git specifies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Track {
    pub uid: String,
    /// The Application's release counter when the last entry of `history` was released.
    pub ordinal: Ordinal,
    /// The newest version that was rendered.
    pub target: Option<Arc<Version>>,
    /// The released versions, oldest first. The last one is running. A rollback removes the versions that it undoes.
    pub history: Vec<Entry>,
    /// The newest rollout that has the Application as a member.
    pub last: RolloutId,
    /// The newest rollout whose step has reached the Application. Older rollouts no longer update it.
    pub reached: RolloutId,
    /// The quarantines of rollouts up to this one do not apply, because a user has overridden them.
    pub overridden: RolloutId,
    /// Whether the running version was restored by a rollback.
    pub is_rolled_back: bool,
    /// Whether the Application is new, and it is not known yet whether its cluster joined or a change added it.
    pub is_joining: bool,
    /// Whether a rollout has deferred the Application because it was unreachable.
    pub is_deferred: bool,
    /// The quarantine that blocks `target`.
    pub block: Option<Block>,
    pub guard: Guard,
    #[serde(skip)]
    pub extension: TrackExtension,
}

/// The fields of a [`Track`] that are stored by name. A new field goes here, and its default must describe older records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TrackExtension {
    /// The commits that have changed the Application, while its project's policy orders several scopes.
    #[serde(skip_serializing_if = "crate::CommitLog::is_empty")]
    pub commits: crate::CommitLog,
    /// The commits at which the Application is planned, until all scopes of its project have been planned at the same ones
    /// since its last change. Another scope may skip the commit of that change, so the following ones are recorded for it too.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unaligned_commits: Vec<u64>,
    /// Set while the Application's deletion waits for its gates, and until the Application is deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub removal: Option<crate::Removal>,
    /// The gates that the Application's deletion must pass.
    #[serde(skip_serializing_if = "crate::GateHistory::is_empty")]
    pub gates: crate::GateHistory,
    /// Whether a user requested the rollback that restored the running version.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_rolled_back_by_user: bool,
    /// Whether the Application came from another scope with an unfinished change.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_moved: bool,
    /// Whether the hub holds the Application, so that the version that it runs is not known. It starts no rollout.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_held: bool,
    /// Whether the scope's rollouts are from before the Application's hold, and have yet to be ended.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_outdated_rollouts: bool,
    /// The selectors of the resources that may be replaced with empty copies, each with the rollout for which a user approved it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub approved_swaps: Vec<(RolloutId, String)>,
    /// The number of times that a user has requested new Jobs for the Application's checks.
    #[serde(skip_serializing_if = "is_zero")]
    pub job_reruns: u32,
    /// The time at which the cluster was last found to be silent, to within a day.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silent_at: Option<Millis>,
}

const fn is_zero(count: &u32) -> bool {
    *count == 0
}

/// A version that an Application has received.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub version: Arc<Version>,
    pub rollout: RolloutId,
    /// Whether the Application passed its step with the version. A rollback restores only such versions.
    pub is_healthy: bool,
    /// Whether a rollout with the version has succeeded.
    pub is_settled: bool,
    /// Whether a user synced the version.
    pub is_manual: bool,
}

/// The quarantine that keeps a version from an Application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    /// The rollout that failed, was rolled back or was aborted.
    pub rollout: RolloutId,
    pub cause: BlockCause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlockCause {
    /// The version itself failed or was rolled back.
    Same,
    /// The version leaves the failed objects as they were.
    Repeats,
    /// The change failed on another Application, and has not been fixed there.
    Dependent,
    Aborted,
}

/// The instructions for an Application's agent while a rollout is not complete.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Guard {
    /// The last bundle that was verified.
    pub last_good: Option<BundleRef>,
    /// The bundle that a rollback would restore, or has restored.
    pub rollback_target: Option<Digest>,
    /// Whether resources that may hold data must not be pruned.
    pub keeps_data: bool,
    /// The time within which no new container may restart.
    pub min_ready: Option<Millis>,
    /// The rollout and step whose checks the agent runs.
    pub checks: Option<(RolloutId, usize)>,
    /// The release that the agent must not begin, because its rollout is paused or was aborted.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub suspended: Option<Ordinal>,
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub approved_swap: Option<Box<ApprovedSwap>>,
}

impl Track {
    #[must_use]
    pub fn running(&self) -> Option<&Entry> {
        self.history.last()
    }

    #[must_use]
    pub fn running_rules(&self) -> Option<&SyncRules> {
        self.running()?.version.rules()
    }

    #[must_use]
    pub fn runs(&self, version: &Version) -> bool {
        self.running().is_some_and(|entry| entry.version.is_same(version))
    }

    /// Returns the target if the Application does not run it.
    #[must_use]
    pub fn pending(&self) -> Option<&Arc<Version>> {
        self.target.as_ref().filter(|target| !self.runs(target))
    }

    /// Returns whether the target has another placement than the running version.
    #[must_use]
    pub fn is_moving(&self) -> bool {
        self.target.as_ref().zip(self.running()).is_some_and(|(target, it)| target.placement != it.version.placement)
    }

    /// Returns the newest version that a rollout has completed.
    #[must_use]
    pub fn settled(&self) -> Option<&Entry> {
        self.history.iter().rfind(|entry| entry.is_settled)
    }

    /// Returns the bundle that a user's rollback has restored. Sync windows treat its sync as a manual one.
    #[must_use]
    pub fn user_rollback(&self) -> Option<Digest> {
        self.running().filter(|_| self.extension.is_rolled_back_by_user).map(|entry| entry.version.bundle.digest)
    }

    /// Returns the newest version other than `version` that the Application ran healthy.
    #[must_use]
    pub fn healthy_before(&self, version: &Version) -> Option<&Entry> {
        self.history.iter().rfind(|entry| entry.is_healthy && !entry.version.is_same(version))
    }

    /// Returns whether the Application has a change that no rollout has completed.
    #[must_use]
    pub fn is_unsettled(&self) -> bool {
        self.pending().is_some() || self.running().is_some_and(|entry| !entry.is_settled)
    }

    /// Returns whether no commit is recorded for the target, although other scopes may have to wait for it.
    pub fn lacks_commit(&self) -> bool {
        self.extension.commits.ends_unrendered() || (self.extension.commits.is_empty() && self.is_unsettled())
    }

    /// Returns whether the commits of a revision that could not be rendered are recorded.
    pub fn has_unrendered(&self, revision: &str) -> bool {
        let previous = self.target.as_ref().map_or("", |target| target.bundle.revision.as_str());
        self.extension.commits.has_unrendered((previous, revision))
    }

    /// Returns the inputs of all versions in the history. An input may appear more than once.
    pub fn inputs(&self) -> impl Iterator<Item = Input> + '_ {
        self.history.iter().flat_map(|entry| entry.version.inputs.iter())
    }

    /// Returns the bundles that the hubs must keep.
    pub fn bundles(&self) -> impl Iterator<Item = Digest> + '_ {
        let versions = self.history.iter().map(|entry| &entry.version).chain(&self.target);
        versions.map(|version| version.bundle.digest)
    }

    pub fn push(&mut self, entry: Entry) {
        // No rollback restores a version that was never healthy.
        self.history.retain(|known| known.is_healthy);
        self.history.push(entry);
        (self.is_rolled_back, self.extension.is_rolled_back_by_user) = (false, false);
        if self.history.len() > HISTORY_MAX {
            let settled = self.history.iter().rposition(|entry| entry.is_settled);
            // A series of changed cluster values must not displace the commits that a rollback may need.
            let is_series = |three: &[Entry]| {
                three
                    .iter()
                    .zip(three.iter().skip(1))
                    .all(|(old, new)| old.version.differs_only_in_values(&new.version))
            };
            let middle = self.history.windows(3).position(is_series).map(|first| first + 1);
            let middle = middle.filter(|middle| Some(*middle) < settled);
            self.history.remove(middle.unwrap_or_else(|| usize::from(settled == Some(0))));
        }
    }
}

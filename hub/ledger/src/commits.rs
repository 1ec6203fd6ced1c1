//! The commits that have changed an Application. They connect the rollouts that one commit starts in several scopes.

use serde::{Deserialize, Serialize};
use windlass_model::sources;

use crate::{Input, PinnedRevision, RolloutId, Version};

/// The number of commits that are kept for each Application. It exceeds the number of rollouts that can wait for a
/// step. Older changes are still connected by the inputs that they share.
const COMMITS_MAX: usize = 32;
/// The revision that is recorded if an Application fails before its source is read. It stands for any commit.
pub const UNKNOWN_REVISION: &str = "unknown";

/// A commit or chart version that gave an Application a new target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CommitRecord {
    pub commit: u64,
    /// The fingerprint of the target, or `None` if the commit could not be rendered.
    version: Option<u64>,
    /// The oldest rollout that can contain the change. Earlier ones with the same version are no evidence for it.
    pub since: RolloutId,
}

impl CommitRecord {
    pub const fn is_unrendered(self) -> bool {
        self.version.is_none()
    }

    /// Returns whether the record stands for commits that are not known.
    pub fn is_unknown(self) -> bool {
        self.is_unrendered() && self.commit == commit_id(UNKNOWN_REVISION)
    }

    /// Returns whether the commit rendered this version.
    pub fn produced(self, version: &Version) -> bool {
        // The bundle alone rules out most versions, and needs no hashing.
        self.version.is_some_and(|own| own >> 32 == bundle_bits(version) && own == fingerprint(version))
    }
}

/// The commits that have changed an Application, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct CommitLog(Vec<CommitRecord>);

impl CommitLog {
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn records(&self) -> &[CommitRecord] {
        &self.0
    }

    /// Returns whether the newest commit could not be rendered.
    pub fn ends_unrendered(&self) -> bool {
        self.0.last().is_some_and(|record| record.is_unrendered())
    }

    /// Returns whether the newest records say that `revision`, which follows `previous`, could not be rendered.
    pub fn has_unrendered(&self, revisions: (&str, &str)) -> bool {
        let unrendered = || self.0.iter().rev().take_while(|record| record.is_unrendered());
        moved_commits(revisions).into_iter().map(commit_id).all(|commit| unrendered().any(|it| it.commit == commit))
    }

    /// Records that `revision` follows `previous`, and renders `version`.
    pub fn push(&mut self, (previous, revision): (&str, &str), version: Option<&Version>, since: RolloutId) {
        let commits = moved_commits((previous, revision));
        let version = version.map(fingerprint);
        self.0.extend(commits.into_iter().map(|commit| CommitRecord { commit: commit_id(commit), version, since }));
        self.truncate();
    }

    /// Records that later commits have the same result as the newest one.
    pub fn repeat(&mut self, commits: &[u64]) {
        let Some(newest) = self.0.last().copied() else { return };
        self.0.extend(commits.iter().map(|commit| CommitRecord { commit: *commit, ..newest }));
        self.truncate();
    }

    fn truncate(&mut self) {
        let forgets_unrendered =
            self.0.drain(..self.0.len().saturating_sub(COMMITS_MAX)).any(CommitRecord::is_unrendered);
        if let Some(oldest) = self.0.first_mut().filter(|oldest| forgets_unrendered && oldest.is_unrendered()) {
            oldest.commit = commit_id(UNKNOWN_REVISION);
        }
    }

    /// Returns the commits that lead from the version `from` to the version `to`.
    pub fn between(&self, from: Option<&Version>, to: &Version) -> Vec<u64> {
        let Some(end) = self.0.iter().rposition(|record| record.produced(to)) else {
            return rendered_commits(to);
        };
        let earlier = self.0.iter().take(end).rev().take_while(|it| from.is_none_or(|from| !it.produced(from)));
        earlier.chain(self.0.get(end)).map(|record| record.commit).collect()
    }
}

/// Returns the commits of the sources that have moved from `previous` to `revision`, or of all if none has.
fn moved_commits<'a>((previous, revision): (&str, &'a str)) -> Vec<&'a str> {
    let (old, all) = (sources::split(previous), sources::split(revision));
    let moved: Vec<&str> = all.iter().copied().filter(|commit| !old.contains(commit)).collect();
    [moved, all].into_iter().find(|it| !it.is_empty()).unwrap_or_else(|| vec![revision])
}

/// Returns the IDs of the commits that references have resolved to.
pub fn planned_commits(revisions: &[PinnedRevision]) -> Vec<u64> {
    revisions.iter().map(|revision| commit_id(&revision.resolved)).collect()
}

/// Returns the IDs of the commits that rendered a version.
pub fn rendered_commits(version: &Version) -> Vec<u64> {
    sources::split(&version.bundle.revision).into_iter().map(commit_id).collect()
}

fn commit_id(commit: &str) -> u64 {
    Input::of(&["commit", commit]).0
}

fn bundle_bits(version: &Version) -> u64 {
    version.bundle.digest.0.first_chunk::<4>().map_or(0, |first| u64::from(u32::from_le_bytes(*first)))
}

/// Identifies a version without its sync rules, which an edit can restrict afterwards.
fn fingerprint(version: &Version) -> u64 {
    let key = Version::new(version.bundle.clone(), version.placement.clone()).key();
    (bundle_bits(version) << 32) | (key.placement.0 >> 32)
}

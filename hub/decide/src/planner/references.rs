//! The polled state of branches, tags and chart versions, and the commits that an Application is rendered from.

use std::fmt::{Debug, Display};

use windlass_model::{repository_url::RepositoryUrl, status::UNREAD};
use windlass_rollout::PinnedRevision;

use super::{SourceResolution, inputs};

/// The types in which a caller of the planning rules represents its sources and its clock.
pub trait SourceTypes: Debug {
    /// A polled reference: a repository or chart with a `targetRevision`.
    type Key: Clone + Debug + Ord;
    type Commit: Clone + Debug + Display + Ord;
    type Time: Copy + Debug + Ord;

    fn name(key: &Self::Key) -> RefName<'_>;
}

/// The parts of a polled reference.
#[derive(Clone, Copy, Debug)]
pub struct RefName<'a> {
    pub url: &'a str,
    /// The name of the chart. It is empty for Git repositories and OCI artifacts.
    pub chart: &'a str,
    pub reference: &'a str,
    pub is_git: bool,
}

/// The result of the last poll of a reference. Both fields are `None` until the first poll has finished.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefSnapshot<C> {
    /// The commit from the last successful poll.
    pub commit: Option<C>,
    pub error: Option<PollError>,
}

/// The error of a failed poll.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PollError {
    pub message: String,
    /// Whether the repository has responded that there is no such revision.
    pub is_definitive: bool,
    /// Whether a later poll may succeed without a user's action.
    pub is_transient: bool,
    /// Whether the server has responded that there is no such repository.
    pub is_not_found: bool,
}

impl<C: Display> RefSnapshot<C> {
    /// The state before the first poll has finished.
    pub const PENDING: Self = Self { commit: None, error: None };

    #[must_use]
    pub const fn at(commit: C) -> Self {
        Self { commit: Some(commit), error: None }
    }

    /// Returns the commit if the last poll succeeded.
    pub(super) fn polled_commit(&self) -> Option<&C> {
        self.commit.as_ref().filter(|_| self.error.is_none())
    }

    /// Returns the commit in the form that recipes store.
    pub fn pinned(&self, name: RefName<'_>) -> Option<PinnedRevision> {
        Some(inputs::pinned(name.url, name.chart, name.reference, &self.commit.as_ref()?.to_string()))
    }
}

/// The result of resolving all sources of an Application.
#[derive(Debug, PartialEq, Eq)]
pub enum ResolvedSources<C> {
    /// A poll has not finished yet.
    Pending,
    /// A source has no commit. Rendering the others would prune its resources.
    Failed { errors: Vec<String>, found: SourceResolution },
    /// Every source has a commit. `errors` are those of sources whose last poll failed and that use an earlier commit.
    Commits { commits: Vec<C>, errors: Vec<String> },
}

impl<C: Clone + Display> ResolvedSources<C> {
    /// Resolves sources from their states, one per source.
    #[must_use]
    pub fn of(states: &[RefSnapshot<C>]) -> Self {
        let (mut commits, mut errors, mut found) = (Vec::new(), Vec::new(), SourceResolution::Unread);
        for RefSnapshot { commit, error } in states {
            match (commit, error) {
                (None, None) => return Self::Pending,
                (_, Some(error)) if error.is_definitive => {
                    found = SourceResolution::Nothing;
                    errors.push(error.message.clone());
                }
                (commit, error) => {
                    errors.extend(error.iter().map(|error| unreadable_message(&error.message, commit.as_ref())));
                    commits.extend(commit.clone());
                }
            }
        }
        errors.dedup();
        if commits.len() < states.len() { Self::Failed { errors, found } } else { Self::Commits { commits, errors } }
    }
}

/// Returns the condition message for a source that cannot be read at the moment, naming the commit that is used
/// meanwhile.
pub(super) fn unreadable_message(error: &str, last: Option<&impl Display>) -> String {
    let stays = match last {
        Some(commit) => format!("; until a fetch succeeds, the hub keeps using the last fetched revision, {commit}"),
        None => String::new(),
    };
    format!("{error}; {UNREAD}{stays}")
}

/// The poll of one Git source of an Application, for [`lag_of`].
#[derive(Clone, Copy, Debug)]
pub struct SourcePoll<'a, C, T> {
    pub url: &'a str,
    /// The full name of the branch or tag, or `HEAD`.
    pub resolved: Option<&'a str>,
    pub state: &'a RefSnapshot<C>,
    pub moved_at: Option<T>,
    pub read_at: Option<T>,
}

/// The way in which a source is behind another source of the same repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceLag<T> {
    /// The source needs a poll that starts at or after this time.
    Unpolled(T),
    /// The source's poll fails, and its last commit may be an earlier one of the other source's branch.
    Failing,
}

/// Returns how a source is behind the others of its Application. Each reference has its own poller, so a render could
/// otherwise mix the files of two pushes, which were never in Git together.
pub fn lag_of<C: PartialEq, T: Copy + Ord>(
    own: &SourcePoll<'_, C, T>,
    all: &[SourcePoll<'_, C, T>],
) -> Option<SourceLag<T>> {
    // A commit ID has no name, and never moves.
    let name = own.resolved?;
    let mut others = all.iter().filter(|other| {
        other.state.commit != own.state.commit
            && RepositoryUrl::new(other.url).is_same_repository(RepositoryUrl::new(own.url))
    });
    if own.state.error.is_some() {
        let may_be_same = |other: &str| other == name || other == "HEAD" || name == "HEAD";
        let is_behind = others.any(|other| other.resolved.is_some_and(may_be_same) && other.moved_at > own.moved_at);
        return is_behind.then_some(SourceLag::Failing);
    }
    let newest = others.filter(|other| other.resolved.is_some()).filter_map(|other| other.moved_at).max()?;
    (own.read_at < Some(newest)).then_some(SourceLag::Unpolled(newest))
}

/// Returns the time at which one of a repository's references last moved, and the references that have not been polled
/// since. Returns `None` if there are none. Each entry has the times at which the reference last moved and was last polled.
pub fn stale_references<K: Clone, T: Copy + Ord>(polls: &[(&K, Option<T>, Option<T>)]) -> Option<(T, Vec<K>)> {
    let newest = polls.iter().filter_map(|(_, moved, _)| *moved).max()?;
    let stale = polls.iter().filter(|(_, _, polled)| polled.is_some_and(|polled| polled < newest));
    let stale: Vec<K> = stale.map(|(key, ..)| K::clone(key)).collect();
    (!stale.is_empty()).then_some((newest, stale))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failed(commit: Option<u8>, is_definitive: bool) -> RefSnapshot<u8> {
        RefSnapshot { commit, error: Some(PollError { is_definitive, ..PollError::default() }) }
    }

    #[test]
    fn an_application_is_rendered_only_if_every_source_has_a_commit() {
        let with = |other| ResolvedSources::of(&[RefSnapshot::at(1), other]);
        assert_eq!(with(RefSnapshot::at(2)), ResolvedSources::Commits { commits: vec![1, 2], errors: Vec::new() });
        assert_eq!(with(RefSnapshot::PENDING), ResolvedSources::Pending);
        assert!(matches!(with(failed(Some(2), false)), ResolvedSources::Commits { errors, .. } if errors.len() == 1));
        assert!(matches!(with(failed(None, false)), ResolvedSources::Failed { found: SourceResolution::Unread, .. }));
        assert!(matches!(
            with(failed(Some(2), true)),
            ResolvedSources::Failed { found: SourceResolution::Nothing, .. }
        ));
    }

    #[test]
    fn a_reference_is_stale_if_another_moved_after_its_last_poll() {
        let main = (&"main", Some(5), Some(5));
        assert_eq!(stale_references(&[main, (&"next", Some(1), Some(4))]), Some((5, vec!["next"])));
        assert_eq!(stale_references(&[main, (&"next", Some(1), Some(5)), (&"new", None, None)]), None);
    }

    #[test]
    fn a_source_waits_until_it_has_been_polled_since_its_repository_moved() {
        let (old, new) = (RefSnapshot::at("old"), RefSnapshot::at("new"));
        let failing = RefSnapshot { error: Some(PollError::default()), ..old.clone() };
        let poll = |url, resolved, state, moved: u8, read: u8| SourcePoll {
            url,
            resolved,
            state,
            moved_at: Some(moved),
            read_at: Some(read),
        };
        let (https, ssh, main) = ("https://git.test/a", "git@git.test:a.git", Some("refs/heads/main"));
        let moved = poll(https, main, &new, 5, 5);
        for (own, expected) in [
            (poll(ssh, Some("HEAD"), &old, 1, 4), Some(SourceLag::Unpolled(5))),
            (poll(https, Some("refs/heads/prod"), &old, 1, 4), Some(SourceLag::Unpolled(5))),
            (poll(https, Some("refs/heads/prod"), &old, 1, 5), None),
            (poll(https, Some("HEAD"), &new, 3, 3), None),
            (poll(https, None, &old, 1, 1), None),
            (poll("https://git.test/b", main, &old, 1, 4), None),
            (poll(ssh, main, &failing, 1, 6), Some(SourceLag::Failing)),
            (poll(ssh, Some("refs/tags/v1"), &failing, 1, 6), None),
        ] {
            assert_eq!(lag_of(&own, &[own, moved]), expected, "{own:?}");
        }
    }
}

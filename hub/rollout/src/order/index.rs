//! Indexes the progress of all scopes in one rank by commit, input and revision. A step then finds its obstacle in a
//! time that depends on its own change, and not on the number of scopes.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    PeerState, StepChange,
    progress::{CommitState, Obstacle, Progress},
};
use crate::{Input, PinnedRevision, RolloutId};

/// An obstacle and the index of its scope. The greatest is the most serious obstacle of the first scope.
type RankedObstacle = (PeerState, Reverse<usize>, Option<RolloutId>);

/// The results of one Application's commits, oldest first.
type History = Arc<[(u64, CommitState)]>;

/// The greatest obstacles of two different scopes, in descending order. Two suffice, because a step ignores only its own
/// scope.
#[derive(Debug, Default)]
struct WorstObstacles(Vec<RankedObstacle>);

impl WorstObstacles {
    fn add(&mut self, scope: usize, (state, rollout): Obstacle) {
        self.0.push((state, Reverse(scope), rollout));
        self.0.sort_unstable_by_key(|obstacle| Reverse(*obstacle));
        self.0.dedup_by_key(|(_, scope, _)| *scope);
        self.0.truncate(2);
    }

    fn outside(&self, scope: usize) -> Option<RankedObstacle> {
        self.0.iter().find(|(_, other, _)| other.0 != scope).copied()
    }
}

/// The [`Progress`] of all scopes in one rank.
#[derive(Debug, Default)]
pub(super) struct RankIndex {
    commits: BTreeMap<u64, WorstObstacles>,
    untested: BTreeMap<Input, WorstObstacles>,
    unrendered: BTreeMap<Input, WorstObstacles>,
    revisions: BTreeMap<PinnedRevision, WorstObstacles>,
    delays: WorstObstacles,
    /// The scopes that each commit has changed.
    recorded: BTreeMap<u64, BTreeSet<usize>>,
    /// For each commit, the different histories that have left it out, each with its scopes.
    left_out: BTreeMap<u64, BTreeMap<History, BTreeSet<usize>>>,
}

impl RankIndex {
    pub(super) fn add(&mut self, scope: usize, progress: Progress) {
        for (commit, obstacle) in progress.unpassed_commits() {
            self.commits.entry(commit).or_default().add(scope, obstacle);
        }
        for (index, own) in [(&mut self.untested, progress.untested), (&mut self.unrendered, progress.unrendered)] {
            for (input, obstacle) in own {
                index.entry(input).or_default().add(scope, obstacle);
            }
        }
        for revision in progress.revisions {
            self.revisions.entry(revision).or_default().add(scope, (PeerState::Rendering, None));
        }
        if let Some(state) = progress.delay {
            self.delays.add(scope, (state, None));
        }
        for history in progress.histories.into_iter().map(History::from) {
            for (commit, _) in history.iter() {
                self.recorded.entry(*commit).or_default().insert(scope);
            }
            for (commit, _) in history.iter().filter(|(_, state)| *state == CommitState::LeftOut) {
                self.left_out.entry(*commit).or_default().entry(Arc::clone(&history)).or_default().insert(scope);
            }
        }
    }

    /// Returns the most serious reason why another scope has not passed the rank with a change, and that scope's index.
    pub(super) fn obstacle(&self, change: &StepChange<'_>, rank: usize) -> Option<(usize, Obstacle)> {
        let commits = change.commits.iter().filter_map(|commit| self.commits.get(commit));
        // One poll can bring the commits of two services. A change that has passed its own test survives the other's failure.
        let commits = commits.filter(|worst| {
            let is_stopped = matches!(worst.outside(change.scope), Some((PeerState::Stopped, ..)));
            !is_stopped || !change.verified_ranks.contains(&rank)
        });
        let untested = change.new_inputs.iter().filter_map(|input| self.untested.get(input));
        let unrendered = change.old_inputs.iter().filter_map(|input| self.unrendered.get(input));
        let elsewhere = change.revisions.iter().flat_map(|own| self.at_other_commits(own));
        let all = commits.chain(untested).chain(unrendered).chain(elsewhere).chain([&self.delays]);
        let (state, Reverse(scope), rollout) = all.filter_map(|worst| worst.outside(change.scope)).max()?;
        Some((scope, (state, rollout)))
    }

    /// Returns the scopes that have resolved the same reference to another commit.
    fn at_other_commits<'a>(&'a self, own: &'a PinnedRevision) -> impl Iterator<Item = &'a WorstObstacles> {
        let from = self.revisions.range(PinnedRevision { resolved: String::new(), ..own.clone() }..);
        let same = from.take_while(move |(it, _)| it.repository == own.repository && it.reference == own.reference);
        same.filter(move |(it, _)| it.resolved != own.resolved).map(|(_, worst)| worst)
    }

    /// Returns whether the newest commit of a change has changed another scope.
    pub(super) fn has_recorded(&self, change: &StepChange<'_>) -> bool {
        let mut scopes = change.newest_commits.iter().filter_map(|commit| self.recorded.get(commit)).flatten();
        scopes.any(|scope| *scope != change.scope)
    }

    /// Returns whether an Application of another scope has passed the rank only with commits that are newer than those of
    /// a change.
    pub(super) fn has_left_out(&self, change: &StepChange<'_>) -> bool {
        let mut histories = change.commits.iter().filter_map(|commit| self.left_out.get(commit)).flatten();
        histories.any(|(history, scopes)| {
            scopes.iter().any(|scope| *scope != change.scope)
                && change.states(history).next_back().is_some_and(|(_, state)| state == CommitState::LeftOut)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_obstacles_give_the_same_result_as_all() {
        let states = [PeerState::Rendering, PeerState::Progressing, PeerState::Stopped];
        for sequence in 0..9_usize.pow(4) {
            let all =
                [1, 9, 81, 729].map(|digit| (states[sequence / digit % 3], Reverse(sequence / digit / 3 % 3), None));
            let mut worst = WorstObstacles::default();
            for (state, Reverse(scope), rollout) in all {
                worst.add(scope, (state, rollout));
            }
            for own in 0..3 {
                assert_eq!(worst.outside(own), all.into_iter().filter(|it| it.1.0 != own).max(), "{all:?}");
            }
        }
    }
}

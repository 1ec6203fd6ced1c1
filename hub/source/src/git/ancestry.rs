//! Determines whether one commit contains another, from the part of the history that a shallow mirror has.

use std::collections::{BTreeSet, VecDeque};

use gix::{ObjectId, hash::Kind::Sha1, objs::CommitRefIter};

/// The maximum number of commits that are read from each of the two histories.
const COMMITS_MAX: usize = 2_000;

/// Returns whether `ancestor` is `commit` or in its history, or `None` if the repositories lack the commits to tell.
pub(crate) fn contains(repositories: &[gix::Repository], commit: ObjectId, ancestor: ObjectId) -> Option<bool> {
    // No path from `commit` reaches `ancestor` through one of the commits before `ancestor`.
    let (older, _) = walk(repositories, ancestor, &BTreeSet::new());
    let (reached, is_complete) = walk(repositories, commit, &older);
    if reached.contains(&ancestor) { Some(true) } else { is_complete.then_some(false) }
}

/// Returns `start` and its ancestors up to the commits in `ends`, and whether those are all of them.
fn walk(repositories: &[gix::Repository], start: ObjectId, ends: &BTreeSet<ObjectId>) -> (BTreeSet<ObjectId>, bool) {
    let (mut open, mut reached, mut is_complete) = (VecDeque::from([start]), BTreeSet::from([start]), true);
    for _ in 0..COMMITS_MAX {
        let Some(id) = open.pop_front() else { return (reached, is_complete) };
        if ends.contains(&id) {
            continue;
        }
        let Some(data) = repositories.iter().find_map(|it| Some(it.find_commit(id).ok()?.detach().data)) else {
            is_complete = false;
            continue;
        };
        open.extend(CommitRefIter::from_bytes(&data, Sha1).parent_ids().filter(|parent| reached.insert(*parent)));
    }
    (reached, false)
}

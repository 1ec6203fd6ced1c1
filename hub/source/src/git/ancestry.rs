//! Determines where a branch has left its base, from the part of the history that a shallow mirror has.

use std::collections::{BTreeSet, VecDeque};

use gix::{ObjectId, hash::Kind::Sha1, objs::CommitRefIter};

/// The maximum number of commits that are read from each of the two histories.
const COMMITS_MAX: usize = 2_000;
/// The maximum number of times that a branch has merged its base. Each costs another walk.
const ENDS_MAX: usize = 32;

/// Returns the newest commit that `commit` and `base` both contain, or `None` if the repositories lack the commits to tell.
pub(crate) fn fork_point(repositories: &[gix::Repository], commit: ObjectId, base: ObjectId) -> Option<ObjectId> {
    let (older, _) = walk(repositories, base, &BTreeSet::new());
    let (reached, is_complete) = walk(repositories, commit, &older);
    if reached.contains(&base) {
        return Some(base);
    }
    // A branch into which its base was merged has several ends, of which one contains the others.
    let ends: BTreeSet<ObjectId> = reached.intersection(&older).copied().take(ENDS_MAX + 1).collect();
    if !is_complete || ends.len() > ENDS_MAX {
        return None;
    }
    ends.iter().copied().find(|end| ends.len() == 1 || walk(repositories, *end, &BTreeSet::new()).0.is_superset(&ends))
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

//! Merges the newer commits of a base branch into a branch that is behind, which would otherwise seem to revert them.

use std::{collections::BTreeSet, sync::Arc};

use windlass_render::Tree;

use super::overlay::LocalFiles;

/// The maximum total size of the files that the base branch has changed. They stay in memory during the plan.
const BYTES_MAX: usize = 64 << 20;
/// The maximum size of a file that both sides have changed. Comparing its lines can take quadratic time.
const MERGED_BYTES_MAX: usize = 1 << 20;

/// The files at the commit where a branch has left its base, and at both heads.
pub(super) struct MergeSides {
    pub(super) fork: Arc<dyn Tree>,
    pub(super) base: Arc<dyn Tree>,
    pub(super) branch: Arc<dyn Tree>,
}

impl MergeSides {
    /// Returns the files that a merge puts on top of the branch. `changed` has the paths that the base has changed.
    ///
    /// Returns `None` for a conflict, a symbolic link, an unreadable file or too large a change.
    pub(super) fn merge(&self, changed: BTreeSet<String>) -> Option<LocalFiles> {
        let (mut files, mut bytes) = (Vec::new(), 0);
        for path in changed.into_iter().filter(|path| !path.is_empty()) {
            let read = |tree: &dyn Tree| tree.without_links(&path).ok()?.is_none().then(|| tree.read(&path).ok())?;
            // A directory has no content on any side.
            let (fork, base, branch) = (read(&*self.fork)?, read(&*self.base)?, read(&*self.branch)?);
            if base == branch || base == fork {
                continue;
            }
            let merged = if branch == fork { base } else { Some(merge_lines(&fork?, &base?, &branch?)?) };
            bytes += merged.as_ref().map_or(0, |content| content.len());
            if bytes > BYTES_MAX {
                return None;
            }
            files.push((path, merged));
        }
        Some(files.into_iter().collect())
    }
}

fn merge_lines(fork: &[u8], base: &[u8], branch: &[u8]) -> Option<Arc<[u8]>> {
    if [fork, base, branch].iter().any(|content| content.len() > MERGED_BYTES_MAX) {
        return None;
    }
    diffy::merge_bytes(fork, base, branch).ok().map(Arc::from)
}

#[cfg(test)]
mod tests {
    use windlass_render::MemoryTree;

    use super::*;

    #[test]
    fn both_sides_keep_their_changes_unless_they_conflict() {
        let sides = |values| MergeSides {
            fork: Arc::new(MemoryTree::new([("values", "a: 1\nb: 1\nc: 1\n"), ("old", "1")])),
            base: Arc::new(MemoryTree::new([("values", "a: 2\nb: 1\nc: 1\n"), ("dir/new", "2")])),
            branch: Arc::new(MemoryTree::new([("values", values), ("old", "1")])),
        };
        let changed = || BTreeSet::from(["", "values", "old", "dir", "dir/new"].map(str::to_owned));
        let clean = sides("a: 1\nb: 1\nc: 3\n");
        let merged = Arc::new(clean.merge(changed()).unwrap()).over(clean.branch);
        let read = |path| merged.read(path).unwrap().map(|content| String::from_utf8(content.to_vec()).unwrap());
        assert_eq!(["values", "old", "dir/new"].map(read), [Some("a: 2\nb: 1\nc: 3\n".into()), None, Some("2".into())]);
        assert!(sides("a: 3\nb: 1\nc: 1\n").merge(changed()).is_none());
    }
}

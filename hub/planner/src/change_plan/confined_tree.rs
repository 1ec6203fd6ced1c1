//! The trees that record which paths an Application reads, and that show a render only those paths and the uploaded files.
//!
//! Invariant: no response of a [`ConfinedTree`] depends on a path whose name the caller may not know, not even on whether it
//! exists. Such a path appears to be missing, and the tree notes that its response may be wrong.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::AtomicBool},
};

use windlass_render::{Entry, Remote, Tree, TreeError};

use super::overlay::LocalFiles;

/// The files that were read or found missing, and the directories whose entries are known by name.
pub(super) type KnownPaths = Arc<Mutex<BTreeSet<String>>>;

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The paths for which a render did not get the true response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Withheld {
    /// The first file or directory that exists by a known name, but whose content is not known.
    pub(super) refused: Option<String>,
    /// The last path that was treated as missing, or whose listing may be incomplete.
    pub(super) guessed: Option<String>,
}

/// A tree that records the paths whose IDs are requested, which a render does for all of its inputs, also if it is cached.
pub(super) struct RecordingTree {
    pub(super) tree: Arc<dyn Tree>,
    pub(super) paths: KnownPaths,
    /// Whether reads are recorded too, because a render that fails requests no IDs.
    pub(super) includes_reads: bool,
}

impl Tree for RecordingTree {
    fn read(&self, path: &str) -> Result<Option<Arc<[u8]>>, TreeError> {
        lock(&self.paths).extend(self.includes_reads.then(|| path.to_owned()));
        self.tree.read(path)
    }

    fn list(&self, path: &str) -> Result<Option<Vec<Entry>>, TreeError> {
        self.tree.list(path)
    }

    fn object_id(&self, path: &str) -> Result<Option<String>, TreeError> {
        lock(&self.paths).insert(path.to_owned());
        self.tree.object_id(path)
    }

    fn without_links(&self, path: &str) -> Result<Option<String>, TreeError> {
        self.tree.without_links(path)
    }

    fn is_executable(&self, path: &str) -> bool {
        self.tree.is_executable(path)
    }

    fn remote(&self, url: &str) -> Option<Remote> {
        self.tree.remote(url)
    }

    fn given_up(&self) -> Option<Arc<AtomicBool>> {
        self.tree.given_up()
    }
}

/// A tree that contains only the known paths and the uploaded files.
pub(super) struct ConfinedTree {
    pub(super) tree: Arc<dyn Tree>,
    pub(super) paths: KnownPaths,
    pub(super) uploads: Arc<LocalFiles>,
    /// Whether a plugin may receive the files. Other renders request the ID of each directory whose entries they use, and list
    /// further directories only to learn that they exist.
    pub(super) may_be_archived: bool,
    pub(super) withheld: Arc<Mutex<Withheld>>,
}

impl ConfinedTree {
    fn real(&self, path: &str) -> String {
        self.tree.without_links(path).ok().flatten().unwrap_or_else(|| path.to_owned())
    }

    fn is_recorded(&self, path: &str) -> bool {
        lock(&self.paths).contains(path)
    }

    /// Returns whether a path is, or leads to, a known path or an uploaded file.
    fn is_on_known_path(&self, path: &str) -> bool {
        let prefix = format!("{path}/");
        let has_descendant = lock(&self.paths).range(prefix.clone()..).next().is_some_and(|it| it.starts_with(&prefix));
        path.is_empty() || has_descendant || self.is_recorded(path) || self.uploads.decide(&self.real(path))
    }

    /// Returns whether the caller may learn if a path exists.
    fn is_named(&self, path: &str) -> bool {
        self.is_recorded(path.rsplit_once('/').map_or("", |(directory, _)| directory)) || self.is_on_known_path(path)
    }

    /// Returns whether a path must appear to be missing, and notes that.
    fn hides(&self, path: &str) -> bool {
        let is_hidden = !self.is_named(path);
        if is_hidden {
            self.guess(path);
        }
        is_hidden
    }

    fn guess(&self, path: &str) {
        lock(&self.withheld).guessed = Some(path.to_owned());
    }

    fn refuse(&self, path: &str) -> TreeError {
        lock(&self.withheld).refused.get_or_insert_with(|| path.to_owned());
        TreeError::Io { path: path.to_owned(), message: "permission denied".to_owned() }
    }

    fn is_readable(&self, path: &str) -> bool {
        self.is_recorded(path) || self.uploads.contains(&self.real(path))
    }
}

impl Tree for ConfinedTree {
    fn read(&self, path: &str) -> Result<Option<Arc<[u8]>>, TreeError> {
        if self.hides(path) {
            return Ok(None);
        }
        match self.tree.read(path) {
            Ok(Some(_)) | Err(_) if !self.is_readable(path) => Err(self.refuse(path)),
            content => content,
        }
    }

    fn list(&self, path: &str) -> Result<Option<Vec<Entry>>, TreeError> {
        if self.hides(path) {
            return Ok(None);
        }
        let Some(mut entries) = self.tree.list(path)? else { return Ok(None) };
        if !self.is_on_known_path(path) {
            return Err(self.refuse(path));
        }
        if self.may_be_archived && !self.is_recorded(path) {
            self.guess(path);
        }
        let inside = |name: &str| if path.is_empty() { name.to_owned() } else { format!("{path}/{name}") };
        entries.retain(|entry| self.is_named(&inside(&entry.name)));
        Ok(Some(entries))
    }

    fn object_id(&self, path: &str) -> Result<Option<String>, TreeError> {
        if self.hides(path) {
            return Ok(None);
        }
        let id = self.tree.object_id(path)?;
        if id.is_none() || self.is_readable(path) {
            return Ok(id);
        }
        // A cached render must not stand in for a read or a listing, and this render must not be cached as a complete one.
        self.guess(path);
        Ok(Some(format!("withheld {}", self.uploads.digest("", path))))
    }

    fn without_links(&self, path: &str) -> Result<Option<String>, TreeError> {
        if self.is_named(path) { self.tree.without_links(path) } else { Ok(None) }
    }

    fn is_executable(&self, path: &str) -> bool {
        self.is_readable(path) && self.tree.is_executable(path)
    }

    fn remote(&self, url: &str) -> Option<Remote> {
        self.tree.remote(url)
    }

    fn given_up(&self) -> Option<Arc<AtomicBool>> {
        self.tree.given_up()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use windlass_render::MemoryTree;

    use super::*;

    const PATHS: [&str; 6] = ["bank/keys/one", "bank/secret", "base/map", "shop/map", "shop/unused", "top"];
    const DIRECTORIES: [&str; 5] = ["", "bank", "bank/keys", "base", "shop"];

    fn chosen(flags: [bool; 6]) -> impl Iterator<Item = &'static str> {
        PATHS.into_iter().zip(flags).filter_map(|(path, it)| it.then_some(path))
    }

    /// Returns a commit with the `committed` files, after an Application has used the `recorded` paths.
    fn confined(committed: [bool; 6], recorded: &[&str], uploaded: [bool; 6]) -> ConfinedTree {
        let commit: Arc<dyn Tree> = Arc::new(MemoryTree::new(chosen(committed).map(|path| (path, "committed"))));
        let base = RecordingTree { tree: Arc::clone(&commit), paths: KnownPaths::default(), includes_reads: false };
        for path in recorded {
            base.object_id(path).unwrap();
        }
        let files = chosen(uploaded).map(|path| (path.to_owned(), Some(String::new())));
        let uploads = Arc::new(LocalFiles::decode(files.collect()).unwrap());
        let (tree, withheld) = (uploads.over(commit), Arc::default());
        ConfinedTree { tree, paths: base.paths, uploads, may_be_archived: true, withheld }
    }

    proptest! {
        #![proptest_config(crate::testing::seeded())]

        #[test]
        fn only_recorded_and_uploaded_files_can_be_read(recorded: [bool; 6], uploaded: [bool; 6], has_listings: bool) {
            let known: Vec<&str> = chosen(recorded).chain(DIRECTORIES.into_iter().filter(|_| has_listings)).collect();
            for (index, path) in PATHS.into_iter().enumerate() {
                let (tree, is_readable) = (confined([true; 6], &known, uploaded), recorded[index] || uploaded[index]);
                prop_assert_eq!(tree.read(path).ok().flatten(), tree.tree.read(path).unwrap().filter(|_| is_readable));
                prop_assert_eq!(*lock(&tree.withheld) == Withheld::default(), is_readable);
            }
        }

        #[test]
        fn no_response_depends_on_the_other_files(recorded: [bool; 6], uploaded: [bool; 6], others: [bool; 6]) {
            let known: Vec<&str> = chosen(recorded).collect();
            let committed: [bool; 6] = std::array::from_fn(|index| recorded[index] || others[index]);
            for path in PATHS.into_iter().chain(DIRECTORIES) {
                let [without, with] = [recorded, committed].map(|files| {
                    let tree = confined(files, &known, uploaded);
                    let responses = (tree.read(path), tree.list(path), tree.object_id(path));
                    (responses, lock(&tree.withheld).clone())
                });
                prop_assert_eq!(&without, &with, "{}", path);
            }
        }
    }
}

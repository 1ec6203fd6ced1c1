//! A tree with uploaded files on top of a commit.

use std::{collections::BTreeMap, sync::Arc};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use windlass_model::ids::Digest;
use windlass_render::{Entry, EntryKind, Tree, TreeError};

/// The maximum number of components in the path of an uploaded file. It bounds the recursion over directories.
const DEPTH_MAX: usize = 64;

/// Uploaded files by path. `None` is a deleted file.
#[derive(Debug, Default)]
pub(super) struct LocalFiles(BTreeMap<String, Option<Arc<[u8]>>>);

impl FromIterator<(String, Option<Arc<[u8]>>)> for LocalFiles {
    fn from_iter<I: IntoIterator<Item = (String, Option<Arc<[u8]>>)>>(files: I) -> Self {
        Self(files.into_iter().collect())
    }
}

impl LocalFiles {
    /// Decodes the files of a request.
    pub(super) fn decode(files: BTreeMap<String, Option<String>>) -> Result<Self, String> {
        let decode = |(path, content): (String, Option<String>)| {
            let is_plain = |part: &str| !matches!(part, "" | "." | "..") && !part.contains('\0');
            if !path.split('/').all(is_plain) || path.split('/').count() > DEPTH_MAX {
                return Err(format!(
                    "spec.files[{path:?}]: the path must be relative to the repository root, with at most {DEPTH_MAX} components"
                ));
            }
            match content.map(|content| STANDARD.decode(content)).transpose() {
                Ok(content) => Ok((path, content.map(Arc::<[u8]>::from))),
                Err(error) => Err(format!("spec.files[{path:?}]: the content is not base64: {error}")),
            }
        };
        files.into_iter().map(decode).collect::<Result<_, _>>().map(Self)
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether these files alone decide if `path` exists.
    pub(super) fn decide(&self, path: &str) -> bool {
        self.0.contains_key(path) || self.below(path).any(|(_, content)| content.is_some())
    }

    pub(super) fn contains(&self, path: &str) -> bool {
        self.0.contains_key(path)
    }

    /// Returns the files below a directory, with their paths relative to it.
    fn below(&self, directory: &str) -> impl Iterator<Item = (&str, &Option<Arc<[u8]>>)> {
        let prefix = if directory.is_empty() { String::new() } else { format!("{directory}/") };
        self.0.range(prefix.clone()..).map_while(move |(path, content)| Some((path.strip_prefix(&prefix)?, content)))
    }

    /// Returns whether a file or directory is, or contains, one of the files.
    pub(super) fn touch(&self, path: &str) -> bool {
        !self.0.is_empty() && (self.0.contains_key(path) || self.below(path).next().is_some())
    }

    /// Returns a digest of the files below a directory and of `seed`.
    pub(super) fn digest(&self, directory: &str, seed: &str) -> Digest {
        let files = self.below(directory).map(|(path, content)| (path, content.as_deref().map(Digest::of)));
        let text: String = files.map(|(path, digest)| format!("{path}\0{:?}\0", digest.map(|it| it.0))).collect();
        Digest::of(format!("{seed}\0{text}").as_bytes())
    }

    /// Returns `tree` with these files.
    pub(super) fn over(self: &Arc<Self>, tree: Arc<dyn Tree>) -> Arc<dyn Tree> {
        if self.0.is_empty() { tree } else { Arc::new(Overlay { tree, files: Arc::clone(self) }) }
    }
}

struct Overlay {
    tree: Arc<dyn Tree>,
    files: Arc<LocalFiles>,
}

impl Overlay {
    /// Resolves the symbolic links of the commit in a path, which may end in files that only the upload has.
    fn resolve(&self, path: &str) -> Result<String, TreeError> {
        let ends = std::iter::once(path.len()).chain(path.rmatch_indices('/').map(|(index, _)| index));
        for (head, tail) in ends.filter_map(|end| path.split_at_checked(end)) {
            if self.files.0.contains_key(head) {
                break;
            }
            if let Some(real) = self.tree.without_links(head)? {
                return Ok(format!("{real}{tail}"));
            }
        }
        Ok(path.to_owned())
    }
}

impl Tree for Overlay {
    fn read(&self, path: &str) -> Result<Option<Arc<[u8]>>, TreeError> {
        match self.files.0.get(&self.resolve(path)?) {
            Some(content) => Ok(content.clone()),
            None => self.tree.read(path),
        }
    }

    fn list(&self, path: &str) -> Result<Option<Vec<Entry>>, TreeError> {
        let real = self.resolve(path)?;
        let committed = if self.files.0.contains_key(&real) { None } else { self.tree.list(path)? };
        if self.files.below(&real).next().is_none() {
            return Ok(committed);
        }
        let mut entries: BTreeMap<String, EntryKind> =
            committed.into_iter().flatten().map(|it| (it.name, it.kind)).collect();
        let mut names: Vec<&str> = self.files.below(&real).filter_map(|(rest, _)| rest.split('/').next()).collect();
        names.dedup();
        for name in names {
            let inner = if real.is_empty() { name.to_owned() } else { format!("{real}/{name}") };
            // As in Git, a directory exists only while it contains a file.
            match self.files.0.get(&inner) {
                Some(Some(_)) => entries.insert(name.to_owned(), EntryKind::File),
                _ if self.list(&inner)?.is_some() => entries.insert(name.to_owned(), EntryKind::Directory),
                _ => entries.remove(name),
            };
        }
        let entries: Vec<Entry> = entries.into_iter().map(|(name, kind)| Entry { name, kind }).collect();
        Ok(Some(entries).filter(|entries| !entries.is_empty() || real.is_empty()))
    }

    fn object_id(&self, path: &str) -> Result<Option<String>, TreeError> {
        let real = self.resolve(path)?;
        match self.files.0.get(&real) {
            Some(Some(content)) => Ok(Some(format!("{} {real}", Digest::of(content)))),
            _ if self.files.below(&real).next().is_some() => {
                let committed = self.tree.object_id(path)?.unwrap_or_default();
                Ok(self.list(path)?.map(|_| self.files.digest(&real, &committed).to_string()))
            }
            Some(None) => Ok(None),
            None => self.tree.object_id(path),
        }
    }

    fn without_links(&self, path: &str) -> Result<Option<String>, TreeError> {
        Ok(Some(self.resolve(path)?).filter(|real| real != path))
    }

    fn is_executable(&self, path: &str) -> bool {
        self.tree.is_executable(path)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use windlass_render::MemoryTree;

    use super::*;

    /// Tries every combination of a missing, an old and a new version of four files in the commit and in the upload.
    #[test]
    fn an_overlay_equals_the_commit_that_contains_its_files() {
        let paths = ["a/b/c", "a/b.yaml", "a/d", "e"];
        for (committed, uploaded) in (0..16_u32).flat_map(|committed| (0..81_u32).map(move |it| (committed, it))) {
            let (mut old, mut files) = (BTreeMap::new(), BTreeMap::new());
            for (index, path) in (0_u32..).zip(paths) {
                old.extend((committed >> index & 1 == 1).then_some((path, "old")));
                let edit =
                    [None, Some(None), Some(Some("new"))].into_iter().nth((uploaded / 3_u32.pow(index) % 3) as usize);
                files.extend(edit.flatten().map(|content| (path, content)));
            }
            let mut new = old.clone();
            for (path, content) in &files {
                match content {
                    Some(content) => new.insert(path, content),
                    None => new.remove(path),
                };
            }
            let encoded =
                files.iter().map(|(path, content)| ((*path).to_owned(), content.map(|it| STANDARD.encode(it))));
            let (old, new) = (Arc::new(MemoryTree::new(old)), MemoryTree::new(new));
            let overlay = Arc::new(LocalFiles::decode(encoded.collect()).unwrap()).over(old.clone());
            for path in paths.into_iter().chain(["", "a", "a/b", "x"]) {
                assert_eq!(
                    (overlay.read(path), overlay.list(path)),
                    (new.read(path), new.list(path)),
                    "{path} {files:?}"
                );
                let (id, expected) = (overlay.object_id(path), new.object_id(path));
                assert_eq!(id.as_ref().unwrap().is_some(), expected.as_ref().unwrap().is_some(), "{path} {files:?}");
                assert!(expected == old.object_id(path) || id != old.object_id(path), "{path} {files:?}");
            }
        }
    }

    #[test]
    fn paths_outside_the_repository_are_rejected() {
        for path in ["", "/etc/passwd", "a/../../b", "a//b", &"a/".repeat(DEPTH_MAX + 1)] {
            assert!(LocalFiles::decode(BTreeMap::from([(path.to_owned(), None)])).is_err(), "{path}");
        }
    }

    #[test]
    fn content_that_is_not_base64_is_rejected() {
        assert!(LocalFiles::decode(BTreeMap::from([("a".to_owned(), Some("not base64".to_owned()))])).is_err());
    }

    /// Generates the files of a commit. The names sort before and after `/`, and no file is also a directory.
    fn commits() -> impl Strategy<Value = BTreeMap<String, String>> {
        prop::collection::btree_map("(a|a\\.b|ab)(/(a|a\\.b|ab)){0,2}", "[xy]", 0..6).prop_map(|files| {
            let is_file = |path: &str| !files.keys().any(|other| other.starts_with(&format!("{path}/")));
            files.clone().into_iter().filter(|(path, _)| is_file(path)).collect()
        })
    }

    proptest! {
        #![proptest_config(crate::testing::seeded())]

        /// Files also become directories here, and directories become files.
        #[test]
        fn the_difference_of_two_commits_turns_one_into_the_other(old in commits(), new in commits()) {
            let changed = old.keys().chain(new.keys()).filter(|path| old.get(*path) != new.get(*path));
            let upload = changed.map(|path| (path.clone(), new.get(path).map(|content| STANDARD.encode(content))));
            let files = Arc::new(LocalFiles::decode(upload.collect()).unwrap());
            let (before, after) = (Arc::new(MemoryTree::new(old.clone())), MemoryTree::new(new.clone()));
            let overlay = files.over(before.clone());
            let paths = old.keys().chain(new.keys()).flat_map(|path| std::path::Path::new(path).ancestors());
            for path in paths.filter_map(std::path::Path::to_str) {
                prop_assert_eq!((overlay.read(path), overlay.list(path)), (after.read(path), after.list(path)), "{}", path);
                let is_changed = before.object_id(path) != after.object_id(path);
                prop_assert_eq!(overlay.object_id(path) != before.object_id(path), is_changed, "{}", path);
                prop_assert_eq!(files.touch(path), is_changed, "{}", path);
            }
        }
    }
}

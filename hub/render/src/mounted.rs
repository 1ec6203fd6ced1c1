//! A file tree that overlays fetched files, repositories and charts on the files of a commit.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::{Arc, atomic::AtomicBool},
};

use sha2::{Digest as _, Sha256};
use windlass_formats::hex;

use crate::{
    remote::GitDirectory,
    tree::{Entry, EntryKind, Remote, Tree, TreeError},
};

/// The files of a commit, plus the remote files and repositories that its kustomizations refer to by URL.
///
/// Fetched content is mounted at a path derived from its URL, so that errors can name it and the render cache can track
/// it.
#[derive(Clone)]
pub struct MountedTree {
    base: Arc<dyn Tree>,
    /// The mounted content by path. Mounts can nest, as submodules do, and the longest matching path wins.
    mounts: BTreeMap<String, Mount>,
    /// The location of each fetched URL, keyed by the URL as written in the kustomization.
    remotes: BTreeMap<String, Remote>,
    /// The paths of the mounts that appear in directory listings.
    shown: BTreeSet<String>,
}

#[derive(Clone)]
enum Mount {
    File(Arc<[u8]>),
    Tree(Arc<dyn Tree>),
    /// An alias of another directory in the commit.
    Copy(String),
}

impl std::fmt::Debug for MountedTree {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Mounted").field("remotes", &self.remotes).finish_non_exhaustive()
    }
}

impl MountedTree {
    /// Creates a tree that contains only the files of `base`.
    #[must_use]
    pub fn new(base: Arc<dyn Tree>) -> Self {
        Self { base, mounts: BTreeMap::new(), remotes: BTreeMap::new(), shown: BTreeSet::new() }
    }

    pub fn add_file(&mut self, url: &str, content: impl Into<Arc<[u8]>>) {
        let root = mount_path(url);
        self.mounts.insert(root.clone(), Mount::File(content.into()));
        self.remotes.insert(url.to_owned(), Remote { path: root.clone(), root });
    }

    /// Maps `url` to a directory of a mounted repository. Returns `false` if that repository has not been added yet.
    pub fn refer(&mut self, url: &str, directory: &GitDirectory) -> bool {
        let root = repository_mount_path(directory);
        let present = self.mounts.contains_key(&root);
        let path = if directory.path.is_empty() { root.clone() } else { format!("{root}/{}", directory.path) };
        if present {
            self.remotes.insert(url.to_owned(), Remote { root, path });
        }
        present
    }

    /// Mounts the files of a remote repository. Call [`refer`](Self::refer) to map a URL to it.
    pub fn add_repository(&mut self, directory: &GitDirectory, tree: Arc<dyn Tree>) {
        self.mounts.insert(repository_mount_path(directory), Mount::Tree(tree));
    }

    /// Adds the files of a submodule at its path in a repository.
    pub fn add_submodule(&mut self, directory: &GitDirectory, path: &str, tree: Arc<dyn Tree>) {
        self.mounts.insert(format!("{}/{}", repository_mount_path(directory), mount_path(path)), Mount::Tree(tree));
    }

    /// Mounts the files of the source whose `ref` is `name`, and returns their root directory.
    pub fn add_reference(&mut self, name: &str, tree: Arc<dyn Tree>) -> String {
        let root = format!("${name}");
        self.mounts.insert(root.clone(), Mount::Tree(tree));
        root
    }

    /// Inserts a file into the commit's tree, such as a chart archive in `charts/`. Its parent directories need not
    /// exist.
    pub fn insert_file(&mut self, path: &str, content: impl Into<Arc<[u8]>>) {
        self.mounts.insert(path.to_owned(), Mount::File(content.into()));
        self.shown.insert(path.to_owned());
    }

    /// Inserts a whole directory, such as an unpacked chart, into the commit's tree.
    pub fn insert_tree(&mut self, path: &str, tree: Arc<dyn Tree>) {
        self.mounts.insert(path.to_owned(), Mount::Tree(tree));
        self.shown.insert(path.to_owned());
    }

    /// Makes the commit's directory `of` also appear at `path`.
    pub fn insert_copy(&mut self, path: &str, of: &str) {
        self.mounts.insert(path.to_owned(), Mount::Copy(of.to_owned()));
        self.shown.insert(path.to_owned());
    }

    /// Returns the path in the commit that appears at `path` through [`Self::insert_copy`].
    #[must_use]
    pub fn original_of(&self, path: &str) -> Option<String> {
        let (Mount::Copy(of), rest) = self.find(path)? else { return None };
        Some(inside(of, rest))
    }

    /// Returns the inserted entries below `directory`, each as (full path, path relative to `directory`).
    fn below<'s>(&'s self, directory: &str) -> impl Iterator<Item = (&'s str, &'s str)> {
        let prefix = if directory.is_empty() { String::new() } else { format!("{directory}/") };
        let first = self.shown.range::<str, _>((Bound::Included(prefix.as_str()), Bound::Unbounded));
        let inside: Vec<_> = first.map_while(|path| Some((path.as_str(), path.strip_prefix(&prefix)?))).collect();
        inside.into_iter()
    }

    /// Returns the mount that contains `path`, and the path relative to that mount.
    fn find<'p>(&self, path: &'p str) -> Option<(&Mount, &'p str)> {
        let inside = |root: &String| match path.strip_prefix(root.as_str())? {
            "" => Some(""),
            rest => rest.strip_prefix('/'),
        };
        self.mounts.iter().rev().find_map(|(root, mount)| Some((mount, inside(root)?)))
    }
}

impl Tree for MountedTree {
    fn read(&self, path: &str) -> Result<Option<Arc<[u8]>>, TreeError> {
        match self.find(path) {
            None => self.base.read(path),
            Some((Mount::Tree(tree), rest)) => tree.read(rest),
            Some((Mount::Copy(of), rest)) => self.base.read(&inside(of, rest)),
            Some((Mount::File(content), "")) => Ok(Some(Arc::clone(content))),
            Some((Mount::File(_), _)) => Ok(None),
        }
    }

    fn list(&self, path: &str) -> Result<Option<Vec<Entry>>, TreeError> {
        let found = match self.find(path) {
            None => self.base.list(path),
            Some((Mount::Tree(tree), rest)) => tree.list(rest),
            Some((Mount::Copy(of), rest)) => self.base.list(&inside(of, rest)),
            Some((Mount::File(_), _)) => Ok(None),
        }?;
        let mut below = self.below(path).peekable();
        if below.peek().is_none() {
            return Ok(found);
        }
        let named = |entry: Entry| (entry.name.clone(), entry);
        let mut entries: BTreeMap<String, Entry> = found.into_iter().flatten().map(named).collect();
        for (path, rest) in below {
            let (name, deeper) = rest.split_once('/').map_or((rest, false), |(name, _)| (name, true));
            let is_file = !deeper && matches!(self.mounts.get(path), Some(Mount::File(_)));
            let kind = if is_file { EntryKind::File } else { EntryKind::Directory };
            entries.insert(name.to_owned(), Entry { name: name.to_owned(), kind });
        }
        Ok(Some(entries.into_values().collect()))
    }

    fn object_id(&self, path: &str) -> Result<Option<String>, TreeError> {
        let own = match self.find(path) {
            None => self.base.object_id(path),
            Some((Mount::Tree(tree), rest)) => tree.object_id(rest),
            Some((Mount::Copy(of), rest)) => self.base.object_id(&inside(of, rest)),
            Some((Mount::File(content), "")) => Ok(Some(hex::encode(&Sha256::digest(content)))),
            Some((Mount::File(_), _)) => Ok(None),
        }?;
        let mut below = self.below(path).filter(|(_, rest)| !rest.is_empty()).peekable();
        if below.peek().is_none() {
            return Ok(own);
        }
        let mut hasher = Sha256::new_with_prefix(own.unwrap_or_default());
        for (path, rest) in below {
            hasher.update(format!("\n{rest} {}", self.object_id(path)?.unwrap_or_default()));
        }
        Ok(Some(hex::encode(&hasher.finalize())))
    }

    fn without_links(&self, path: &str) -> Result<Option<String>, TreeError> {
        match self.find(path) {
            None => self.base.without_links(path),
            Some((Mount::Tree(tree), rest)) => {
                let root = path.strip_suffix(rest).unwrap_or(path).trim_end_matches('/');
                let within = |inner: String| if inner.is_empty() { root.to_owned() } else { format!("{root}/{inner}") };
                Ok(tree.without_links(rest)?.map(within))
            }
            Some((Mount::Copy(of), rest)) => self.base.without_links(&inside(of, rest)),
            Some((Mount::File(_), _)) => Ok(None),
        }
    }

    fn remote(&self, url: &str) -> Option<Remote> {
        self.remotes.get(url).cloned()
    }

    fn given_up(&self) -> Option<Arc<AtomicBool>> {
        self.base.given_up()
    }
}

fn inside(directory: &str, path: &str) -> String {
    match (directory, path) {
        ("", path) => path.to_owned(),
        (directory, "") => directory.to_owned(),
        (directory, path) => format!("{directory}/{path}"),
    }
}

fn repository_mount_path(directory: &GitDirectory) -> String {
    let reference = if directory.reference.is_empty() { "HEAD" } else { &directory.reference };
    mount_path(&format!("{}?ref={reference}", directory.repository))
}

/// Converts a URL to a mount path. The path has no `..` segments, and different URLs get different paths.
fn mount_path(url: &str) -> String {
    let (scheme, rest) = url.split_once("://").map_or(("", url), |(scheme, rest)| (scheme, rest));
    let parts = rest.split('/').map(|part| match part {
        "" => "%",
        "." => "%.",
        ".." => "%..",
        name => name,
    });
    let path = parts.collect::<Vec<_>>().join("/");
    if scheme.is_empty() { path } else { format!("{scheme}:/{path}") }
}

#[cfg(test)]
mod tests {
    use windlass_model::repository_url::{UrlSecrets, mask_urls};

    use super::*;
    use crate::tree::MemoryTree;

    #[test]
    fn messages_lose_the_credentials_of_a_url_but_not_its_reference() {
        for (url, shown) in [
            ("https://h/a.yaml?sv=1&sig=a//b@c", "https://h/a.yaml?***"),
            ("https://u:p@h/o/r?ref=v1&timeout=9", "https://***@h/o/r?ref=v1&timeout=9"),
            ("ssh://git@h/o/r", "ssh://git@h/o/r"),
        ] {
            let message = |url: &str| format!("{}: cannot read '{url}'", mount_path(url));
            assert_eq!(mask_urls(&message(url), UrlSecrets::Possible), message(shown));
        }
    }

    #[test]
    fn inserted_files_appear_in_directory_listings() {
        let base = MemoryTree::new([("app/Chart.yaml", "chart"), ("lib/a", "library"), ("app-2", "")]);
        let (base, mut mounted) = (Arc::new(base.clone()), MountedTree::new(Arc::new(base)));
        let names = |tree: &dyn Tree, path: &str| -> Vec<(String, EntryKind)> {
            tree.list(path).unwrap().unwrap().into_iter().map(|entry| (entry.name, entry.kind)).collect()
        };
        assert_eq!(mounted.object_id("app"), base.object_id("app"));
        mounted.insert_file("app/charts/redis.tgz", b"archive".to_vec());
        mounted.insert_copy("app/charts/lib", "lib");
        let (file, directory) = (EntryKind::File, EntryKind::Directory);
        assert_eq!(names(&mounted, "app"), [("Chart.yaml".to_owned(), file), ("charts".to_owned(), directory)]);
        assert_eq!(names(&mounted, "app/charts"), [("lib".to_owned(), directory), ("redis.tgz".to_owned(), file)]);
        assert_eq!(names(&mounted, "app/charts/lib"), [("a".to_owned(), file)]);
        assert_eq!(names(&mounted, "lib"), names(base.as_ref(), "lib"));
        assert_eq!(mounted.read("app/charts/lib/a").unwrap().as_deref(), Some(&b"library"[..]));
        assert_eq!(mounted.read("app/charts/redis.tgz").unwrap().as_deref(), Some(&b"archive"[..]));
        mounted.insert_tree("app/charts/web-1/web", Arc::new(MemoryTree::new([("templates/b", "template")])));
        assert_eq!(names(&mounted, "app/charts/web-1"), [("web".to_owned(), directory)]);
        assert_eq!(names(&mounted, "app/charts/web-1/web/templates"), [("b".to_owned(), file)]);
        let before = mounted.object_id("app").unwrap();
        assert_ne!(before, base.object_id("app").unwrap());
        mounted.insert_file("app/charts/redis.tgz", b"another".to_vec());
        assert_ne!(mounted.object_id("app").unwrap(), before);
    }

    #[test]
    fn fetched_content_is_mounted_at_url_paths() {
        let tree = |files: &[(&str, &str)]| -> Arc<dyn Tree> { Arc::new(MemoryTree::new(files.iter().copied())) };
        let mut mounted = MountedTree::new(tree(&[("a", "base")]));
        let url = "https://h.example/o/r/deep?ref=v1";
        let directory = GitDirectory::parse(url).unwrap();
        assert!(!mounted.refer(url, &directory) && mounted.remote(url).is_none());
        mounted.add_repository(&directory, tree(&[("deep/b", "repository")]));
        mounted.add_submodule(&directory, "deep/sub", tree(&[("c", "submodule")]));
        mounted.add_file("https://h.example/o/f", b"file".to_vec());
        assert!(mounted.refer(url, &directory));
        let place = mounted.remote(url).unwrap();
        assert_eq!(
            place,
            Remote {
                root: "https:/h.example/o/r?ref=v1".to_owned(),
                path: "https:/h.example/o/r?ref=v1/deep".to_owned(),
            }
        );
        let read =
            |path: &str| mounted.read(path).unwrap().map(|content| String::from_utf8_lossy(&content).into_owned());
        assert_eq!(read("a").as_deref(), Some("base"));
        assert_eq!(read(&format!("{}/b", place.path)).as_deref(), Some("repository"));
        assert_eq!(read(&format!("{}/sub/c", place.path)).as_deref(), Some("submodule"));
        assert_eq!(read("https:/h.example/o/f").as_deref(), Some("file"));
        assert_eq!(read("https:/h.example/o/f/g"), None);
        assert!(
            mounted.list(&place.path).unwrap().is_some() && mounted.list("https:/h.example/o/f").unwrap().is_none()
        );
    }
}

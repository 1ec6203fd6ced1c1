//! The local file system as a [`Tree`] for the renderer.
//!
//! For a kustomization, the tree starts at the file system root, because bases may be outside the directory that is
//! built. For an Application, it starts at the repository root. As on the hub, symlinks are followed only within the
//! root.

use std::{
    fs, io,
    path::{Component, Path, PathBuf},
    sync::Arc,
};

use windlass_render::{Entry, EntryKind, Tree, TreeError};

/// A [`Tree`] that reads files from the local file system.
#[derive(Debug)]
pub(crate) struct Disk {
    root: PathBuf,
    file_max: u64,
}

impl Disk {
    /// Creates a tree with the directory `root` as its root. The path must be absolute and contain no symlinks.
    pub(crate) const fn at(root: PathBuf, file_max: u64) -> Self {
        Self { root, file_max }
    }

    /// Creates a tree for the whole file system, and returns it with the path of the absolute `directory` in that tree.
    pub(crate) fn containing(directory: &Path, file_max: u64) -> (Self, String) {
        let (mut root, mut names) = (PathBuf::new(), Vec::new());
        for part in directory.components() {
            match part {
                Component::Normal(name) => names.push(name.to_string_lossy().into_owned()),
                part => root.push(part),
            }
        }
        (Self { root, file_max }, names.join("/"))
    }

    /// Returns the real path and the metadata of a file or directory, or `None` if it does not exist.
    fn resolve(&self, path: &str) -> Result<Option<(PathBuf, fs::Metadata)>, TreeError> {
        let place = if path.is_empty() { self.root.clone() } else { self.root.join(path) };
        match fs::canonicalize(&place).and_then(|place| Ok((fs::metadata(&place)?, place))) {
            Ok((_, place)) if !place.starts_with(&self.root) => {
                let message = "a symbolic link points outside the repository";
                Err(TreeError::Link { path: path.to_owned(), message })
            }
            Ok((metadata, place)) => Ok(Some((place, metadata))),
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
            Err(error) => Err(failed(path, &error)),
        }
    }
}

impl Tree for Disk {
    fn read(&self, path: &str) -> Result<Option<Arc<[u8]>>, TreeError> {
        let Some((place, metadata)) = self.resolve(path)? else { return Ok(None) };
        if !metadata.is_file() {
            return Ok(None);
        }
        if metadata.len() > self.file_max {
            let (path, size, limit) = (path.to_owned(), metadata.len(), self.file_max);
            return Err(TreeError::TooLarge { path, size, limit });
        }
        fs::read(&place).map(|bytes| Some(bytes.into())).map_err(|error| failed(path, &error))
    }

    fn list(&self, path: &str) -> Result<Option<Vec<Entry>>, TreeError> {
        let Some((place, metadata)) = self.resolve(path)? else { return Ok(None) };
        if !metadata.is_dir() {
            return Ok(None);
        }
        let mut entries = Vec::new();
        for entry in fs::read_dir(&place).map_err(|error| failed(path, &error))? {
            let entry = entry.map_err(|error| failed(path, &error))?;
            let kind = entry.file_type().map_err(|error| failed(path, &error))?;
            let kind = match (kind.is_symlink(), kind.is_dir()) {
                (true, _) => EntryKind::Symlink,
                (false, true) => EntryKind::Directory,
                (false, false) => EntryKind::File,
            };
            entries.push(Entry { name: entry.file_name().to_string_lossy().into_owned(), kind });
        }
        entries.sort();
        Ok(Some(entries))
    }

    fn object_id(&self, path: &str) -> Result<Option<String>, TreeError> {
        // Local renderings are not cached, so the ID only needs to exist when the file does.
        Ok(self.resolve(path)?.map(|_| path.to_owned()))
    }

    fn without_links(&self, path: &str) -> Result<Option<String>, TreeError> {
        let Some((place, _)) = self.resolve(path)? else { return Ok(None) };
        let names = place.strip_prefix(&self.root).unwrap_or(&place).iter().map(|name| name.to_string_lossy());
        let real = names.collect::<Vec<_>>().join("/");
        Ok((real != path).then_some(real))
    }
}

fn failed(path: &str, error: &io::Error) -> TreeError {
    TreeError::Io { path: path.to_owned(), message: error.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_and_directories_are_read_from_disk() {
        let folder = tempfile::tempdir().unwrap();
        let root = fs::canonicalize(folder.path()).unwrap();
        fs::create_dir(root.join("deep")).unwrap();
        fs::write(root.join("deep/file"), "12345").unwrap();
        fs::write(root.join("small"), "1").unwrap();
        let (disk, start) = Disk::containing(&root, 4);
        let names = disk.list(&start).unwrap().unwrap();
        let names: Vec<(&str, EntryKind)> = names.iter().map(|entry| (entry.name.as_str(), entry.kind)).collect();
        assert_eq!(names, [("deep", EntryKind::Directory), ("small", EntryKind::File)]);
        assert_eq!(disk.read(&format!("{start}/small")).unwrap().as_deref(), Some(&b"1"[..]));
        assert!(disk.read(&format!("{start}/absent")).unwrap().is_none());
        assert!(disk.read(&format!("{start}/deep")).unwrap().is_none());
        assert!(disk.read(&format!("{start}/small/below")).unwrap().is_none());
        assert!(matches!(disk.read(&format!("{start}/deep/file")), Err(TreeError::TooLarge { limit: 4, .. })));
        assert!(disk.list(&format!("{start}/small")).unwrap().is_none());
    }

    #[cfg(unix)]
    #[test]
    fn symlinks_in_a_path_are_resolved() {
        let folder = tempfile::tempdir().unwrap();
        let root = fs::canonicalize(folder.path()).unwrap();
        fs::create_dir(root.join("deep")).unwrap();
        fs::write(root.join("deep/file"), "1").unwrap();
        std::os::unix::fs::symlink("deep", root.join("link")).unwrap();
        let disk = Disk::at(root, 4);
        assert_eq!(disk.without_links("link/file").unwrap().as_deref(), Some("deep/file"));
        assert_eq!(disk.without_links("deep/file").unwrap(), None);
        assert_eq!(disk.without_links("link/absent").unwrap(), None);
    }
}

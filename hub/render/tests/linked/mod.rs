//! An in-memory file tree with symbolic links, which `MemoryTree` does not support.

use std::{collections::BTreeMap, sync::Arc};

use windlass_render::{Entry, MemoryTree, Tree, TreeError};

pub(crate) struct Linked {
    files: MemoryTree,
    /// The target of each link, by link path.
    links: BTreeMap<String, String>,
}

impl Linked {
    pub(crate) fn new(files: MemoryTree, links: BTreeMap<String, String>) -> Self {
        Self { files, links }
    }

    /// Returns `path` with links resolved. The tests contain no link cycles.
    fn real(&self, path: &str) -> Result<String, TreeError> {
        let mut todo: Vec<String> = path.split('/').rev().map(str::to_owned).collect();
        let mut done: Vec<String> = Vec::new();
        while let Some(name) = todo.pop() {
            if name == ".." {
                if done.pop().is_none() {
                    return Err(TreeError::Link { path: path.to_owned(), message: "a symbolic link leaves the tree" });
                }
                continue;
            }
            done.push(name);
            if let Some(target) = self.links.get(&done.join("/")) {
                done.pop();
                todo.extend(target.split('/').rev().map(str::to_owned));
            }
        }
        Ok(done.join("/"))
    }
}

impl Tree for Linked {
    fn read(&self, path: &str) -> Result<Option<Arc<[u8]>>, TreeError> {
        self.files.read(&self.real(path)?)
    }

    fn list(&self, path: &str) -> Result<Option<Vec<Entry>>, TreeError> {
        self.files.list(&self.real(path)?)
    }

    fn object_id(&self, path: &str) -> Result<Option<String>, TreeError> {
        self.files.object_id(&self.real(path)?)
    }

    fn without_links(&self, path: &str) -> Result<Option<String>, TreeError> {
        Ok(Some(self.real(path)?).filter(|real| real != path))
    }
}

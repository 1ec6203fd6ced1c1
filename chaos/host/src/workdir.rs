//! A temporary work directory for a test or a child process.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use tempfile::TempDir;

/// A temporary directory that is deleted on drop, unless `WINDLASS_KEEP` is set.
#[derive(Debug)]
pub struct Workdir {
    dir: TempDir,
}

impl Workdir {
    /// Creates an empty directory whose name contains `name`.
    pub fn new(name: &str) -> Result<Self> {
        let mut dir = tempfile::Builder::new()
            .prefix(&format!("windlass-{name}-"))
            .tempdir()
            .context("failed to create a temporary directory")?;
        dir.disable_cleanup(env::var_os("WINDLASS_KEEP").is_some());
        Ok(Self { dir })
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the path of `name` inside the directory. It does not need to exist.
    #[must_use]
    pub fn join(&self, name: impl AsRef<Path>) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Writes a file, creating its parent directories, and returns its path.
    pub fn write(&self, name: impl AsRef<Path>, content: impl AsRef<[u8]>) -> Result<PathBuf> {
        let path = self.join(name);
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent).with_context(|| format!("failed to create {}", parent.display()))?;
        }
        fs::write(&path, content).with_context(|| format!("failed to write {}", path.display()))?;
        Ok(path)
    }
}

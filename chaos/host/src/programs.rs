//! Locates the binaries under test.

use std::{env, path::PathBuf};

use anyhow::{Context as _, Result, ensure};

/// A directory that contains the binaries `windlass-hub`, `windlass-agent` and `windlass`.
#[derive(Clone, Debug)]
pub struct Programs {
    folder: PathBuf,
}

impl Programs {
    /// Uses the binaries in `folder`, for example `target/debug`.
    #[must_use]
    pub const fn within(folder: PathBuf) -> Self {
        Self { folder }
    }

    /// Uses the directory in `WINDLASS_BIN_DIR`, or else the directory of the current executable.
    ///
    /// # Errors
    /// Fails if the path of the current executable is unavailable.
    pub fn locate() -> Result<Self> {
        if let Some(folder) = env::var_os("WINDLASS_BIN_DIR") {
            return Ok(Self::within(folder.into()));
        }
        let executable = env::current_exe().context("failed to find the path of the current executable")?;
        let folder = executable.parent().context("the current executable has no parent directory")?;
        Ok(Self::within(folder.to_path_buf()))
    }

    /// Returns the path of the binary `name`, or an error if it does not exist.
    pub fn path(&self, name: &str) -> Result<PathBuf> {
        let path = self.folder.join(name);
        ensure!(path.is_file(), "{name} is not in {}: build it, or set WINDLASS_BIN_DIR", self.folder.display());
        Ok(path)
    }
}

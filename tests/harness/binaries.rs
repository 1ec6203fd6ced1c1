//! Locates or builds the binaries under test: `windlass`, `windlass-hub` and `windlass-agent`.

use std::{
    env,
    ffi::OsString,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::OnceLock,
};

use anyhow::{Context as _, Result, anyhow, ensure};
use windlass_chaos::host::Programs;

use crate::tools::workspace_root;

/// A directory with the Windlass binaries built from the current sources.
#[derive(Debug, Clone)]
pub struct Binaries {
    dir: PathBuf,
}

impl Binaries {
    /// Returns the directory in `WINDLASS_BIN_DIR`. Without that variable, builds the binaries into the test's target
    /// directory, once per process.
    pub fn locate() -> Result<Self> {
        static FOUND: OnceLock<Result<Binaries, String>> = OnceLock::new();
        FOUND.get_or_init(|| Self::find().map_err(|error| format!("{error:#}"))).clone().map_err(|error| anyhow!(error))
    }

    /// Returns the directory that contains the binaries.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the directory in the form that `windlass-chaos` takes.
    #[must_use]
    pub fn programs(&self) -> Programs {
        Programs::within(self.dir.clone())
    }

    /// Returns the path of `windlass`, `windlass-hub` or `windlass-agent`.
    pub fn path(&self, name: &str) -> Result<PathBuf> {
        let path = self.dir.join(name);
        ensure!(path.is_file(), "{name} is not in {}", self.dir.display());
        Ok(path)
    }

    fn find() -> Result<Self> {
        if let Some(dir) = env::var_os("WINDLASS_BIN_DIR") {
            return Ok(Self { dir: dir.into() });
        }
        // <target>/<profile>/build/<package>/<hash>/out/it-<hash>
        let executable = env::current_exe().context("find this executable")?;
        let dir = executable
            .ancestors()
            .nth(4)
            .filter(|build| build.ends_with("build"))
            .and_then(Path::parent)
            .context("this executable is not in a target directory: set WINDLASS_BIN_DIR")?;
        let target = dir.parent().context("a profile directory has a parent")?;
        let profile = match dir.file_name().and_then(|name| name.to_str()) {
            Some("debug") | None => "dev",
            Some(name) => name,
        };
        let cargo = env::var_os("CARGO").unwrap_or_else(|| OsString::from("cargo"));
        let mut build = Command::new(cargo);
        // Cargo sets these variables for the test. Build scripts that watch them would run again.
        for (name, _) in env::vars_os() {
            if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
                build.env_remove(name);
            }
        }
        let status = build
            .current_dir(workspace_root())
            .args(["build", "--locked", "--profile", profile])
            // These two select the dependency features of `cargo test`, whose libraries are then reused.
            .args(["--workspace", "--examples"])
            .args(["--bin", "windlass-hub", "--bin", "windlass-agent", "--bin", "windlass"])
            .arg("--target-dir")
            .arg(target)
            .stdin(Stdio::null())
            .status()
            .context("run cargo")?;
        ensure!(status.success(), "failed to build the binaries under test");
        Ok(Self { dir: dir.to_path_buf() })
    }
}

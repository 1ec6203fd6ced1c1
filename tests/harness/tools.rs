//! Locates the external tools that the tests need, and builds them with `tests/tools/build` if necessary.
//!
//! A missing tool is an error rather than a skip, because a skipped end-to-end test looks like a passed one.

use std::{
    collections::BTreeMap,
    env, fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{Mutex, OnceLock, PoisonError},
};

use anyhow::{Context as _, Result, anyhow, ensure};

/// A directory that contains the binaries of the external tools.
#[derive(Debug, Clone)]
pub struct Tools {
    bin: PathBuf,
}

impl Tools {
    /// Returns the directory in `WINDLASS_TOOLS_BIN`. Without that variable, runs `tests/tools/build`, which takes
    /// several minutes the first time.
    pub fn locate() -> Result<Self> {
        static FOUND: OnceLock<Result<Tools, String>> = OnceLock::new();
        FOUND.get_or_init(|| Self::find().map_err(|error| format!("{error:#}"))).clone().map_err(|error| anyhow!(error))
    }

    /// Returns the path of `kube-apiserver`, `kube-controller-manager`, `kubectl`, `etcd`, `kwok`, `kustomize` or
    /// `githttp`.
    pub fn path(&self, name: &str) -> Result<PathBuf> {
        let path = self.bin.join(name);
        ensure!(
            path.is_file(),
            "{name} is not in {}: run tests/tools/build, or unset WINDLASS_TOOLS_BIN",
            self.bin.display()
        );
        Ok(path)
    }

    /// Returns the directory, for example to add it to `PATH`.
    #[must_use]
    pub fn bin(&self) -> &Path {
        &self.bin
    }

    fn find() -> Result<Self> {
        if let Some(bin) = env::var_os("WINDLASS_TOOLS_BIN") {
            let bin = fs::canonicalize(&bin).with_context(|| format!("WINDLASS_TOOLS_BIN names {}", bin.display()))?;
            return Ok(Self { bin });
        }
        let script = workspace_root().join("tests/tools/build");
        // Show the script's progress, because the build can take minutes.
        let output = Command::new(&script)
            .stdin(Stdio::null())
            .stderr(Stdio::inherit())
            .output()
            .with_context(|| format!("run {}", script.display()))?;
        ensure!(
            output.status.success(),
            "failed to build the tools for the end-to-end tests with tests/tools/build ({}): it needs bash, Go \
             and, the first time, the Go module proxy",
            output.status
        );
        let stdout = String::from_utf8(output.stdout).context("tests/tools/build")?;
        let bin = stdout.lines().last().context("tests/tools/build printed no directory")?;
        Ok(Self { bin: bin.into() })
    }
}

/// Returns the path of a tool that has its own Go module: from `WINDLASS_TOOLS_BIN`, or built once by
/// `tests/tools/<module>/build`.
pub fn built(module: &str, name: &str) -> Result<PathBuf> {
    let given = env::var_os("WINDLASS_TOOLS_BIN").map(|folder| Path::new(&folder).join(name));
    if let Some(program) = given.filter(|program| program.is_file()) {
        return Ok(program);
    }
    static FOUND: Mutex<BTreeMap<String, PathBuf>> = Mutex::new(BTreeMap::new());
    // Keep the lock during the build, so that concurrent tests wait instead of building the tool again.
    let mut found = FOUND.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(folder) = found.get(module) {
        return Ok(folder.join(name));
    }
    let script = workspace_root().join("tests/tools").join(module).join("build");
    let output = Command::new(&script).stdin(Stdio::null()).stderr(Stdio::inherit()).output();
    let output = output.with_context(|| format!("run {}", script.display()))?;
    ensure!(
        output.status.success(),
        "{} failed ({}): it needs bash, Go and, the first time, the Go module proxy",
        script.display(),
        output.status
    );
    let printed = String::from_utf8(output.stdout).with_context(|| format!("run {}", script.display()))?;
    let folder = printed.lines().last().with_context(|| format!("{} printed no directory", script.display()))?;
    found.insert(module.to_owned(), folder.into());
    Ok(Path::new(folder).join(name))
}

/// Returns the root directory of the repository.
#[must_use]
pub fn workspace_root() -> PathBuf {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    tests.parent().unwrap_or(tests).to_path_buf()
}

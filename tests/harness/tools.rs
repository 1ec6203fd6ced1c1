//! Locates the external tools that the tests need, and builds them with `tests/tools/build` if necessary.
//!
//! If this machine cannot install a tool, [`scenario`] reports the test as skipped. Any other failure to install it
//! fails the test.

use std::{
    collections::BTreeMap,
    env, fmt, fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{Mutex, PoisonError},
};

use anyhow::{Context as _, Result, ensure};

use crate::skip;

/// The exit code with which a script in `tests` reports that this machine lacks a prerequisite.
pub const UNSUPPORTED: i32 = 77;

/// The error for an external tool that this machine neither has nor can install.
#[derive(Debug)]
struct MissingTool(String);

impl fmt::Display for MissingTool {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for MissingTool {}

/// Runs `test` on a new runtime, and prints the logs of its processes if it fails. Reports a skip if it ends because an
/// external tool is missing.
pub fn scenario(test: impl Future<Output = Result<()>>) -> Result<()> {
    let test = Box::pin(test);
    windlass_chaos::host::scenario(async {
        test.await.or_else(|error| error.downcast().map(|MissingTool(reason)| skip::without_peer(&reason)))
    })
}

/// Fails with the error that [`scenario`] reports as a skip, unless all programs are on the search path.
pub fn require_programs(names: &[&str]) -> Result<()> {
    for name in names {
        ensure!(skip::is_installed(name), MissingTool(format!("{name} is not installed")));
    }
    Ok(())
}

/// A directory that contains the binaries of the external tools.
#[derive(Debug, Clone)]
pub struct Tools {
    bin: PathBuf,
}

impl Tools {
    /// Returns the directory in `WINDLASS_TOOLS_BIN`. Without that variable, runs `tests/tools/build`, which takes
    /// several minutes the first time.
    pub fn locate() -> Result<Self> {
        let bin = match env::var_os("WINDLASS_TOOLS_BIN") {
            Some(bin) => {
                fs::canonicalize(&bin).with_context(|| format!("WINDLASS_TOOLS_BIN names {}", bin.display()))?
            }
            None => install("tests/tools/build")?,
        };
        Ok(Self { bin })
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
}

/// Returns the path of a tool that has its own Go module: from `WINDLASS_TOOLS_BIN`, or built once by
/// `tests/tools/<module>/build`.
pub fn built(module: &str, name: &str) -> Result<PathBuf> {
    let given = env::var_os("WINDLASS_TOOLS_BIN").map(|folder| Path::new(&folder).join(name));
    if let Some(program) = given.filter(|program| program.is_file()) {
        return Ok(program);
    }
    Ok(install(&format!("tests/tools/{module}/build"))?.join(name))
}

/// Runs an installation script, once per process, and returns the directory that it prints.
fn install(script: &str) -> Result<PathBuf> {
    static FOUND: Mutex<BTreeMap<String, PathBuf>> = Mutex::new(BTreeMap::new());
    // Keep the lock during the build, so that concurrent tests wait instead of building the tool again.
    let mut found = FOUND.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(folder) = found.get(script) {
        return Ok(folder.clone());
    }
    // Show the script's progress, because the build can take minutes.
    let output = Command::new(workspace_root().join(script)).stdin(Stdio::null()).stderr(Stdio::inherit()).output();
    let output = output.with_context(|| format!("run {script}"))?;
    ensure!(
        output.status.code() != Some(UNSUPPORTED),
        MissingTool(format!("{script} needs a tool that tests/tools/missing lists"))
    );
    ensure!(output.status.success(), "{script} failed ({}). Its first run downloads packages", output.status);
    let printed = String::from_utf8(output.stdout).with_context(|| format!("run {script}"))?;
    let folder = printed.lines().last().with_context(|| format!("{script} printed no directory"))?;
    found.insert(script.to_owned(), folder.into());
    Ok(folder.into())
}

/// Returns the root directory of the repository.
#[must_use]
pub fn workspace_root() -> PathBuf {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    tests.parent().unwrap_or(tests).to_path_buf()
}

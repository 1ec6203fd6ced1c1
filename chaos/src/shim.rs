//! Disk fault injection: slow or failing fsyncs, a full disk, and a trace of all writes.
//!
//! The faults are implemented in `chaos/shim/disk.c`, which is preloaded into the process under test. Its header
//! documents the environment variables, the control file and the trace format. This module compiles it with the system
//! C compiler and controls it. It works only on Linux, and is never installed or loaded into the current process.
//!
//! ```no_run
//! # fn main() -> anyhow::Result<()> {
//! use std::{path::Path, process::Command, time::Duration};
//! use windlass_chaos::shim::{Disk, Faults};
//!
//! let disk = Disk::new(Path::new("/data"), Path::new("/run/disk.control"))?;
//! let mut hub = Command::new("windlass-hub");
//! hub.args(["serve", "--data", "/data"]).envs(disk.environment());
//! disk.set(&Faults { fsync: Duration::from_secs(1), ..Faults::default() })?;
//! # Ok(()) }
//! ```

mod clock;
mod heap;
mod trace;

use std::{
    ffi::OsString,
    fs,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};

pub use self::clock::Clock;
pub use self::heap::HeapMeter;
pub use self::trace::{Event, Marker, read_trace};

/// The disk faults to inject. The default injects none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Faults {
    /// The delay added to every `fsync` and `fdatasync`, with millisecond resolution.
    pub fsync: Duration,
    /// Whether every `fsync` and `fdatasync` fails with EIO.
    pub fsync_fails: bool,
    /// The writes that fail with ENOSPC.
    pub full: Full,
    /// The number of further bytes after which the disk is full. The write that crosses the limit is short, and later
    /// ones fail with ENOSPC.
    pub full_after: Option<u64>,
}

/// The simulated level of disk exhaustion.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Full {
    #[default]
    Not,
    /// Creating or growing a file fails with ENOSPC, but overwriting works.
    Growth,
    /// Every write fails with ENOSPC.
    All,
}

/// A fault injector for the files under one directory. Several processes can share it.
#[derive(Debug, Clone)]
pub struct Disk {
    library: PathBuf,
    directory: PathBuf,
    control: PathBuf,
    trace: Option<PathBuf>,
}

impl Disk {
    /// Creates a fault injector for `directory`, creating the directory and compiling the library if needed. The active
    /// faults are stored in the file `control`, which must be outside `directory`.
    ///
    /// # Errors
    /// Fails if there is no C compiler or the directory cannot be created.
    pub fn new(directory: &Path, control: &Path) -> Result<Self> {
        fs::create_dir_all(directory).with_context(|| format!("failed to create {}", directory.display()))?;
        let directory =
            directory.canonicalize().with_context(|| format!("failed to resolve {}", directory.display()))?;
        ensure!(
            !control.starts_with(&directory),
            "the control file must be outside the directory in which faults are injected"
        );
        let disk = Self { library: library()?, directory, control: control.to_path_buf(), trace: None };
        disk.set(&Faults::default())?;
        Ok(disk)
    }

    /// Appends every change to the file `trace`, which must be outside the directory. Read it with [`read_trace`].
    #[must_use]
    pub fn recording(mut self, trace: &Path) -> Self {
        self.trace = Some(trace.to_path_buf());
        self
    }

    /// Returns the environment variables that enable fault injection in a child process.
    #[must_use]
    pub fn environment(&self) -> Vec<(&'static str, OsString)> {
        let mut variables = vec![
            ("LD_PRELOAD", self.library.clone().into_os_string()),
            ("WINDLASS_SHIM_DIR", self.directory.clone().into_os_string()),
            ("WINDLASS_SHIM_CONTROL", self.control.clone().into_os_string()),
        ];
        variables.extend(self.trace.iter().map(|trace| ("WINDLASS_SHIM_TRACE", trace.clone().into_os_string())));
        variables
    }

    /// Sets the active faults, effective from the child process's next file operation.
    ///
    /// # Errors
    /// Fails if the control file cannot be replaced.
    pub fn set(&self, faults: &Faults) -> Result<()> {
        let aside = self.control.with_extension("new");
        fs::write(&aside, faults.text()).with_context(|| format!("failed to write {}", aside.display()))?;
        fs::rename(&aside, &self.control).with_context(|| format!("failed to replace {}", self.control.display()))
    }
}

impl Faults {
    fn text(&self) -> String {
        let mut text = format!("fsync_ms={}\nfsync_fail={}\n", self.fsync.as_millis(), u8::from(self.fsync_fails));
        match self.full {
            Full::Not => {}
            Full::Growth => text.push_str("full=growth\n"),
            Full::All => text.push_str("full=all\n"),
        }
        if let Some(bytes) = self.full_after {
            text.push_str(&format!("full_after={bytes}\n"));
        }
        text
    }
}

/// Returns the path of the disk fault library, compiling it once per version of its source.
///
/// # Errors
/// Fails if there is no C compiler (`cc`, or the one in `CC`).
pub fn library() -> Result<PathBuf> {
    compiled("disk", SOURCE)
}

/// Compiles a C source into a shared library next to the current executable, unless it is cached, and returns its path.
fn compiled(name: &str, source: &str) -> Result<PathBuf> {
    let executable = std::env::current_exe().context("failed to find the path of the current executable")?;
    let beside = executable.parent().context("the current executable has no parent directory")?;
    compiled_in(name, source, &beside.join("windlass-shim")).or_else(|error| {
        // The directory of an installed executable may be read-only.
        let own = std::env::temp_dir().join(format!("windlass-shim-{}", std::process::id()));
        compiled_in(name, source, &own).map_err(|_| error)
    })
}

fn compiled_in(name: &str, text: &str, folder: &Path) -> Result<PathBuf> {
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    let path = folder.join(format!("{name}-{:016x}.so", hasher.finish()));
    if path.is_file() {
        return Ok(path);
    }
    fs::create_dir_all(folder).with_context(|| format!("failed to create {}", folder.display()))?;
    // Several test processes may compile at once, so each uses a unique name and renames the result.
    let thread = std::thread::current().id();
    let own = format!("{name}-{}-{thread:?}", std::process::id());
    let (source, object) = (folder.join(format!("{own}.c")), folder.join(format!("{own}.so")));
    fs::write(&source, text).with_context(|| format!("failed to write {}", source.display()))?;
    let compiler = std::env::var_os("CC").unwrap_or_else(|| "cc".into());
    let output = Command::new(&compiler)
        .args(["-shared", "-fPIC", "-O2", "-o"])
        .arg(&object)
        .arg(&source)
        .arg("-lpthread")
        .output()
        .with_context(|| format!("failed to run the C compiler {}", compiler.display()))?;
    ensure!(output.status.success(), "failed to compile {name}.c:\n{}", String::from_utf8_lossy(&output.stderr));
    fs::rename(&object, &path).with_context(|| format!("failed to rename {}", object.display()))?;
    fs::remove_file(&source).with_context(|| format!("failed to remove {}", source.display()))?;
    Ok(path)
}

const SOURCE: &str = include_str!("../shim/disk.c");

#[cfg(test)]
mod tests {
    use super::*;

    struct Shell {
        folder: tempfile::TempDir,
        disk: Disk,
    }

    impl Shell {
        fn new() -> Self {
            let folder = tempfile::tempdir().unwrap();
            let data = folder.path().join("data");
            let disk = Disk::new(&data, &folder.path().join("control")).unwrap();
            let disk = disk.recording(&folder.path().join("trace"));
            Self { folder, disk }
        }

        /// Runs a script in the data directory. Returns whether it succeeded, and its standard error.
        fn run(&self, script: &str) -> (bool, String) {
            let mut command = Command::new("sh");
            command.args(["-c", script]).current_dir(self.folder.path().join("data")).envs(self.disk.environment());
            let output = command.output().unwrap();
            (output.status.success(), String::from_utf8(output.stderr).unwrap())
        }

        fn trace(&self) -> Vec<Event> {
            read_trace(&self.folder.path().join("trace")).unwrap()
        }
    }

    #[test]
    fn records_only_changes_under_the_directory() {
        let shell = Shell::new();
        let script = "mkdir d; printf one > d/a; printf two >> d/a; mv d/a d/b; sync d/b; sync d; echo x > ../else";
        assert_eq!(shell.run(script), (true, String::new()));
        Marker::open(&shell.folder.path().join("trace")).unwrap().mark("acknowledged").unwrap();
        assert_eq!(shell.run("rm d/b; rmdir d"), (true, String::new()));
        let kinds: Vec<String> = shell.trace().iter().map(|event| event.to_string()).collect();
        let expected = [
            "mkdir d",
            "create d/a",
            "write +0 3",
            "write +3 3",
            "rename d/a d/b",
            "sync",
            "sync folder d",
            "mark acknowledged",
            "unlink d/b",
            "rmdir d",
        ];
        let data = shell.folder.path().join("data").canonicalize().unwrap();
        let short: Vec<String> = kinds.iter().map(|kind| kind.replace(&format!("{}/", data.display()), "")).collect();
        assert_eq!(short, expected);
    }

    #[test]
    fn a_full_disk_truncates_writes_until_space_is_freed() {
        let shell = Shell::new();
        assert!(shell.run("printf 0123456789 > a").0);
        shell.disk.set(&Faults { full: Full::Growth, ..Faults::default() }).unwrap();
        assert!(shell.run("printf new 1<> a").0, "overwriting works");
        assert!(!shell.run("printf more >> a").0);
        assert!(shell.run("echo > b").1.contains("o space left"));
        shell.disk.set(&Faults { full: Full::All, ..Faults::default() }).unwrap();
        assert!(!shell.run("printf new 1<> a").0);
        shell.disk.set(&Faults { full_after: Some(4), ..Faults::default() }).unwrap();
        assert!(!shell.run("printf 0123456789 >> a").0);
        let text = fs::read_to_string(shell.folder.path().join("data/a")).unwrap();
        assert_eq!(text, "new34567890123", "the write must be truncated");
        shell.disk.set(&Faults::default()).unwrap();
        assert!(shell.run("echo > b").0);
    }

    #[test]
    fn a_sync_may_be_slow_or_fail() {
        let shell = Shell::new();
        assert!(shell.run("echo > a").0);
        shell.disk.set(&Faults { fsync: Duration::from_millis(300), ..Faults::default() }).unwrap();
        let start = std::time::Instant::now();
        assert!(shell.run("sync a").0);
        assert!(start.elapsed() >= Duration::from_millis(300));
        shell.disk.set(&Faults { fsync_fails: true, ..Faults::default() }).unwrap();
        assert!(!shell.run("sync a").0);
    }
}

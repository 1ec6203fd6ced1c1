//! The disks and the clocks of hubs and agents, which an episode can fill and set.
//!
//! A disk is a `tmpfs` in a mount namespace of the episode, so no file system of the host fills up, and no mount
//! outlives the story. A clock is a file that libfaketime reads.

use std::{
    env,
    fs::{self, File},
    io::{self, ErrorKind, Read as _},
    path::{self, Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, bail, ensure};
use windlass_test_host::{Process, START_DEADLINE};

/// The sizes of a disk in MiB. A `tmpfs` takes only as much memory as its files.
const NORMAL_MIB: u64 = 2_048;
/// This is less than the space that a hub reserves for its log.
const LOW_MIB: u64 = 200;
const FULL_MIB: u64 = 48;

/// The free space of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Space {
    Plenty,
    Low,
    Nothing,
}

/// The source of an episode's machines. By default, they use the host's disk and clock.
#[derive(Debug)]
pub(crate) struct Machines {
    root: PathBuf,
    /// The process that keeps the mount namespace alive.
    namespace: Option<Process>,
    faketime: Option<PathBuf>,
}

impl Machines {
    pub(crate) fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), namespace: None, faketime: None }
    }

    /// Gives later machines their own disks. Fails if the host does not allow that.
    pub(crate) async fn enable_disks(&mut self) -> Result<()> {
        let mut command = Command::new("unshare");
        let script = r#"mkdir "$0" && mount -t tmpfs probe "$0" && echo mounted && exec cat"#;
        command.args(["--map-root-user", "--mount", "sh", "-c", script]).arg(self.root.join("probe"));
        let mut namespace = Process::start_with_open_stdin("mounts", &self.root, command)?;
        namespace.wait_for_line("mounted", START_DEADLINE).await?;
        let probe = Machine { disk: self.root.join("probe"), namespace: namespace.pid(), clock: None };
        probe.set_space(Space::Low)?;
        self.namespace = Some(namespace);
        Ok(())
    }

    /// Gives later machines their own clocks. Fails without libfaketime.
    pub(crate) fn enable_clocks(&mut self) -> Result<()> {
        let library = env::var_os("WINDLASS_LIBFAKETIME").map(PathBuf::from).filter(|path| path.is_file());
        self.faketime = Some(library.context("WINDLASS_LIBFAKETIME does not name libfaketime")?);
        Ok(())
    }

    pub(crate) fn add(&self, name: &str) -> Result<Machine> {
        let clock =
            self.faketime.clone().map(|library| Clock { library, file: self.root.join(format!("{name}.clock")) });
        let namespace = self.namespace.as_ref().and_then(Process::pid);
        let machine = Machine { disk: self.root.join(name), namespace, clock };
        fs::create_dir(&machine.disk)?;
        if namespace.is_some() {
            machine.mount(&format!("size={NORMAL_MIB}m,mode=700"))?;
        }
        if machine.clock.is_some() {
            machine.set_clock(0)?;
        }
        Ok(machine)
    }
}

#[derive(Debug)]
struct Clock {
    library: PathBuf,
    file: PathBuf,
}

/// The disk and the clock of a hub, or of the replicas of an agent.
#[derive(Debug)]
pub(crate) struct Machine {
    disk: PathBuf,
    /// The ID of a process in the mount namespace that contains the disk.
    namespace: Option<u32>,
    clock: Option<Clock>,
}

impl Machine {
    /// Returns the path of a file on the disk, as the machine's processes see it.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.disk.join(name)
    }

    /// Returns the path of a file on the disk, as the story sees it.
    pub(crate) fn outside_path(&self, name: &str) -> PathBuf {
        let path = self.path(name);
        self.namespace.map_or_else(|| path.clone(), |id| format!("/proc/{id}/root{}", path.display()).into())
    }

    /// Returns a command that runs `program` on this machine.
    pub(crate) fn command(&self, program: &Path) -> Result<Command> {
        let mut command = self.enter(&path::absolute(program)?);
        if let Some(Clock { library, file }) = &self.clock {
            command.env("LD_PRELOAD", library).env("FAKETIME_TIMESTAMP_FILE", file).env("TZ", "UTC");
            let switches =
                ["FAKETIME_CACHE_DURATION", "FAKETIME_DONT_FAKE_MONOTONIC", "FAKETIME_DISABLE_SHM", "NO_FAKE_STAT"];
            command.envs(switches.map(|name| (name, "1"))).env("FAKETIME_FORCE_MONOTONIC_FIX", "0");
        }
        Ok(command)
    }

    fn enter(&self, program: &Path) -> Command {
        let mut command = Command::new(if self.namespace.is_some() { Path::new("nsenter") } else { program });
        if let Some(id) = self.namespace {
            command.args(["--target", &id.to_string(), "--user", "--mount", "--preserve-credentials"]).arg(program);
        }
        // No variable of the caller may point the process at a real cluster or a proxy.
        command.env_clear().envs(env::var_os("PATH").map(|path| ("PATH", path)));
        command
    }

    /// Sets the clock's difference from the true time. Processes notice it within a second.
    pub(crate) fn set_clock(&self, minutes: i64) -> Result<()> {
        let file = &self.clock.as_ref().context("the machine has no clock of its own")?.file;
        let draft = file.with_extension("draft");
        fs::write(&draft, format!("{minutes:+}m\n"))?;
        Ok(fs::rename(draft, file)?)
    }

    pub(crate) fn set_space(&self, space: Space) -> Result<()> {
        let size = match space {
            Space::Plenty => NORMAL_MIB,
            Space::Low => LOW_MIB,
            Space::Nothing => FULL_MIB,
        };
        self.mount(&format!("remount,size={size}m"))?;
        let mut filler = File::create(self.outside_path("filler"))?;
        if space != Space::Nothing {
            return Ok(());
        }
        match io::copy(&mut io::repeat(0).take((FULL_MIB + 1) << 20), &mut filler) {
            Err(error) if error.kind() == ErrorKind::StorageFull => Ok(()),
            result => bail!("failed to fill {}: {result:?}", self.disk.display()),
        }
    }

    fn mount(&self, options: &str) -> Result<()> {
        ensure!(self.namespace.is_some(), "the machine has no disk of its own");
        let arguments = ["--options-mode", "ignore", "-t", "tmpfs", "-o", options, "disk"];
        run(self.enter(Path::new("mount")).args(arguments).arg(&self.disk)).map(drop)
    }
}

/// Runs a command that must succeed, and returns its output.
pub(crate) fn run(command: &mut Command) -> Result<String> {
    let name = format!("{:?} {:?}", command.get_program(), Vec::from_iter(command.get_args()));
    let output = command.output().with_context(|| format!("failed to run {name}"))?;
    ensure!(output.status.success(), "{name} failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Replaces the directory `target` with a copy of `source`.
pub(crate) fn copy_directory(source: &Path, target: &Path) -> Result<()> {
    if target.exists() {
        fs::remove_dir_all(target)?;
    }
    run(Command::new("cp").arg("-a").arg(source).arg(target)).map(drop)
}

//! A child process of a test, with its output in a log file.
//!
//! Output goes directly to the file, so no pipe can fill up and nothing is lost when the process is killed. The process
//! never outlives the test: it is killed on drop, or by a watchdog if the test process itself is killed.

use std::{
    collections::BTreeMap,
    fmt::{self, Display},
    fs::{self, File, OpenOptions},
    io::Write as _,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Child, ChildStdin, Command, ExitStatus, Stdio},
    sync::{Mutex, OnceLock, PoisonError},
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};

use super::{scenario::save_log_tail, wait_until};

/// The number of log lines to print after a failure.
const TAIL_LINES: usize = 40;

/// The number of log lines to print for a supporting process, which is rarely the cause and writes long lines.
const PEER_TAIL_LINES: usize = 8;

/// The time a process is given to exit after SIGTERM.
const END_DEADLINE: Duration = Duration::from_secs(30);

/// A child process with a log. Dropping it kills it.
#[derive(Debug)]
pub struct Process {
    name: String,
    command: Command,
    child: Option<Child>,
    log: PathBuf,
    /// The length of the log in bytes when the process was last started.
    started_at: usize,
    input: StdinMode,
    tail_lines: usize,
}

/// The standard input of a child process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StdinMode {
    Nothing,
    /// A pipe that stays open and empty, for a process that exits when its standard input closes.
    Leash,
}

/// A signal that can be sent to a [`Process`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Signal {
    /// Requests a graceful shutdown (SIGTERM).
    Terminate,
    /// Kills the process immediately (SIGKILL).
    Kill,
    /// Suspends the process, which simulates a stalled machine (SIGSTOP).
    Pause,
    /// Resumes a suspended process (SIGCONT).
    Resume,
}

impl Process {
    /// Starts `command` with empty standard input and appends its output to `<name>.log` in `directory`.
    pub fn start(name: &str, directory: &Path, command: Command) -> Result<Self> {
        Self::start_with(name, directory, command, StdinMode::Nothing)
    }

    /// Like [`Self::start`], but keeps standard input open, for a process that exits when it closes.
    pub fn start_with_open_stdin(name: &str, directory: &Path, command: Command) -> Result<Self> {
        Self::start_with(name, directory, command, StdinMode::Leash)
    }

    /// Marks this as a supporting process that is not under test, so that less of its log is printed on failure.
    #[must_use]
    pub fn into_peer(mut self) -> Self {
        self.tail_lines = PEER_TAIL_LINES;
        self
    }

    fn start_with(name: &str, directory: &Path, command: Command, input: StdinMode) -> Result<Self> {
        let mut process = Self {
            name: name.to_owned(),
            command,
            child: None,
            log: directory.join(format!("{name}.log")),
            started_at: 0,
            input,
            tail_lines: TAIL_LINES,
        };
        process.spawn()?;
        Ok(process)
    }

    /// Starts it again with the same command and the same log; kills it first if it runs.
    pub fn restart(&mut self) -> Result<()> {
        self.kill()?;
        self.spawn()
    }

    /// Returns the name that the process was started with.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the process ID, or `None` after the process was killed or terminated through this handle.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Returns the output of the process since its last start.
    pub fn log(&self) -> Result<String> {
        let bytes = fs::read(&self.log).with_context(|| format!("failed to read {}", self.log.display()))?;
        let recent = bytes.get(self.started_at..).unwrap_or_default();
        Ok(String::from_utf8_lossy(recent).into_owned())
    }

    /// Waits for a log line since the last start that contains `text`, and returns it. Fails immediately if the process
    /// exits without printing one.
    pub async fn wait_for_line(&mut self, text: &str, deadline: Duration) -> Result<String> {
        let what = format!("{} to log a line containing {text:?}", self.name);
        let found = wait_until(deadline, what, async || {
            let ended = self.exit_status()?;
            // Read the log after the exit status, so that it is complete if the process has exited.
            let log = self.log()?;
            let line = log.lines().find(|line| line.contains(text)).map(str::to_owned);
            if let (None, Some(status)) = (&line, ended) {
                return Ok(Some(Err(status)));
            }
            let last = log.lines().last().unwrap_or("the log is empty").to_owned();
            ensure!(line.is_some(), "{last}");
            Ok(line.map(Ok))
        });
        match found.await? {
            Ok(line) => Ok(line),
            Err(status) => {
                bail!("{} exited ({status}) without logging a line containing {text:?}:\n{}", self.name, self.tail())
            }
        }
    }

    /// Waits until the process exits and returns its exit status.
    pub async fn wait_for_exit(&mut self, deadline: Duration) -> Result<ExitStatus> {
        let what = format!("{} to exit", self.name);
        wait_until(deadline, what, async || self.exit_status()).await
    }

    pub fn is_running(&mut self) -> Result<bool> {
        Ok(self.child.is_some() && self.exit_status()?.is_none())
    }

    /// Returns an error with the last log lines if the process has exited.
    pub fn ensure_running(&mut self) -> Result<()> {
        ensure!(self.is_running()?, "{} exited:\n{}", self.name, self.tail());
        Ok(())
    }

    /// Sends a signal without waiting for its effect.
    pub fn signal(&mut self, signal: Signal) -> Result<()> {
        let pid = self.pid().with_context(|| format!("{} is not running", self.name))?;
        ensure!(self.is_running()?, "{} has exited", self.name);
        let status = Command::new("kill")
            .args(["-s", signal.name(), &pid.to_string()])
            .status()
            .context("failed to run `kill`")?;
        ensure!(status.success(), "failed to send {signal} to {}", self.name);
        Ok(())
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub async fn terminate(&mut self) -> Result<ExitStatus> {
        self.signal(Signal::Terminate)?;
        let status = self.wait_for_exit(END_DEADLINE).await?;
        self.forget();
        Ok(status)
    }

    /// Kills the process and reaps it. Does nothing if it has already been reaped.
    pub fn kill(&mut self) -> Result<()> {
        if let Some(child) = self.child.as_mut() {
            child.kill().with_context(|| format!("failed to kill {}", self.name))?;
            child.wait().with_context(|| format!("failed to wait for {}", self.name))?;
            self.forget();
        }
        Ok(())
    }

    /// Returns the current and peak resident memory in KiB (`VmRSS` and `VmHWM`).
    pub fn memory_kib(&self) -> Result<(u64, u64)> {
        let status = self.read_status()?;
        let field = |name| status_field(&status, name);
        field("VmRSS:").zip(field("VmHWM:")).context("the process status in /proc lacks VmRSS or VmHWM")
    }

    /// Returns the resident memory that no file backs, in KiB (`RssAnon`). It excludes the mapped binary.
    pub fn anonymous_kib(&self) -> Result<u64> {
        status_field(&self.read_status()?, "RssAnon:").context("the process status in /proc lacks RssAnon")
    }

    /// Returns how often each running thread has gone to sleep, by thread ID.
    pub fn wakeups(&self) -> Result<BTreeMap<u32, u64>> {
        let pid = self.pid().with_context(|| format!("{} is not running", self.name))?;
        let threads = fs::read_dir(format!("/proc/{pid}/task")).context("failed to list the threads in /proc")?;
        let read = |thread: fs::DirEntry| {
            let status = fs::read_to_string(thread.path().join("status")).ok()?;
            Some((thread.file_name().to_str()?.parse().ok()?, status_field(&status, "voluntary_ctxt_switches:")?))
        };
        Ok(threads.flatten().filter_map(read).collect())
    }

    fn read_status(&self) -> Result<String> {
        let pid = self.pid().with_context(|| format!("{} is not running", self.name))?;
        fs::read_to_string(format!("/proc/{pid}/status")).context("failed to read the process status from /proc")
    }

    /// Returns the CPU time used by the process and its exited children.
    pub fn cpu_time(&self) -> Result<Duration> {
        let pid = self.pid().with_context(|| format!("{} is not running", self.name))?;
        sum_cpu_times(&pid.to_string(), 14..=17)
    }

    /// Returns the CPU time used by the children of the current process that have exited and been reaped.
    pub fn cpu_time_of_children() -> Result<Duration> {
        sum_cpu_times("self", 16..=17)
    }

    /// Returns the last lines of the log.
    #[must_use]
    pub fn tail(&self) -> String {
        let text = fs::read(&self.log).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().collect();
        let skipped = lines.len().saturating_sub(self.tail_lines);
        lines.get(skipped..).unwrap_or_default().join("\n")
    }

    fn exit_status(&mut self) -> Result<Option<ExitStatus>> {
        match self.child.as_mut() {
            Some(child) => {
                child.try_wait().with_context(|| format!("failed to check whether {} has exited", self.name))
            }
            None => Ok(None),
        }
    }

    fn spawn(&mut self) -> Result<()> {
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.log)
            .with_context(|| format!("failed to open {}", self.log.display()))?;
        self.started_at = length(&log)?;
        let input = match self.input {
            StdinMode::Nothing => Stdio::null(),
            StdinMode::Leash => Stdio::piped(), // the child handle keeps the pipe open
        };
        let child = self
            .command
            .stdin(input)
            .stdout(log.try_clone().context("failed to duplicate the log file handle")?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("failed to start {}", self.command.get_program().display()))?;
        watch("add", child.id());
        self.child = Some(child);
        Ok(())
    }

    fn forget(&mut self) {
        if let Some(child) = self.child.take() {
            watch("del", child.id());
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Keep the log even if the kill fails.
        let _ = self.kill();
        save_log_tail(&self.name, self.tail());
    }
}

impl Signal {
    const fn name(self) -> &'static str {
        match self {
            Self::Terminate => "TERM",
            Self::Kill => "KILL",
            Self::Pause => "STOP",
            Self::Resume => "CONT",
        }
    }
}

impl Display for Signal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "SIG{}", self.name())
    }
}

/// Returns the number in a line of a `status` file in `/proc`.
fn status_field(status: &str, name: &str) -> Option<u64> {
    status.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

fn length(file: &File) -> Result<usize> {
    let length = file.metadata().context("failed to read the size of the log file")?.len();
    usize::try_from(length).context("the log is too long")
}

/// Adds a process ID to the watchdog's list (`add`) or removes it (`del`).
///
/// The watchdog is a shell that kills all listed processes when its input closes. The kernel closes that input however
/// the test process exits.
fn watch(verb: &str, pid: u32) {
    static WATCHDOG: OnceLock<Mutex<Option<ChildStdin>>> = OnceLock::new();
    let watchdog = WATCHDOG.get_or_init(|| Mutex::new(start_watchdog()));
    let mut input = watchdog.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(input) = input.as_mut() {
        // If the watchdog is gone, dropping the handle still kills the process.
        let _ = writeln!(input, "{verb} {pid}");
    }
}

fn start_watchdog() -> Option<ChildStdin> {
    Command::new("sh")
        .args(["-c", WATCHDOG])
        .process_group(0) // Ctrl-C in the terminal must not kill the watchdog first
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .ok()
        .and_then(|child| child.stdin)
}

const WATCHDOG: &str = r#"
pids=" "
while read -r verb pid; do
    case $verb in
        add) pids="$pids$pid " ;;
        del) pids="${pids%% $pid *} ${pids#* $pid }" ;;
    esac
done
for pid in $pids; do kill -9 "$pid"; done
"#;

/// Returns the sum of some fields of `/proc/PROCESS/stat`. The fields 14 to 17 are utime, stime, cutime and cstime.
fn sum_cpu_times(process: &str, numbers: std::ops::RangeInclusive<usize>) -> Result<Duration> {
    /// Clock ticks per second (`USER_HZ`), which is the same on every Linux system.
    const TICKS: u64 = 100;
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).context("failed to read the CPU time from /proc")?;
    // The second field is the process name in parentheses, which may contain spaces.
    let fields = (3..).zip(stat.rsplit_once(')').map(|(_, rest)| rest).unwrap_or_default().split_whitespace());
    let ticks: u64 =
        fields.filter(|(number, _)| numbers.contains(number)).filter_map(|(_, field)| field.parse::<u64>().ok()).sum();
    Ok(Duration::from_millis(ticks * 1_000 / TICKS))
}

#[cfg(test)]
mod tests {
    use std::{thread, time::Instant};

    use super::*;
    use crate::Workdir;

    const DEADLINE: Duration = Duration::from_secs(20);

    fn shell(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        command
    }

    #[tokio::test]
    async fn waits_for_lines_and_restarts() {
        let dir = Workdir::new("process").unwrap();
        let mut process = Process::start("echo", dir.path(), shell("echo up $$; exec sleep 60")).unwrap();
        let first = process.wait_for_line("up", DEADLINE).await.unwrap();
        process.kill().unwrap();
        assert!(!process.is_running().unwrap());
        process.restart().unwrap();
        let second = process.wait_for_line("up", DEADLINE).await.unwrap();
        assert_ne!(first, second, "the line of the first run must not be found again");
        let status = process.terminate().await.unwrap();
        assert!(!status.success());
    }

    #[tokio::test]
    async fn an_early_exit_is_reported_with_the_log() {
        let dir = Workdir::new("process").unwrap();
        let mut process = Process::start("fails", dir.path(), shell("echo no such disk; exit 3")).unwrap();
        let error = process.wait_for_line("ready", DEADLINE).await.unwrap_err().to_string();
        assert!(error.contains("no such disk") && error.contains("exit status: 3"), "{error}");
    }

    #[test]
    fn the_watchdog_kills_what_is_left() {
        let mut kept = shell("exec sleep 60").spawn().unwrap();
        let mut left = shell("exec sleep 60").spawn().unwrap();
        let mut watchdog = shell(WATCHDOG).stdin(Stdio::piped()).spawn().unwrap();
        let mut input = watchdog.stdin.take().unwrap();
        writeln!(input, "add {}\nadd {}\ndel {}", kept.id(), left.id(), kept.id()).unwrap();
        drop(input);
        watchdog.wait().unwrap();
        assert!(!left.wait().unwrap().success());
        assert!(kept.try_wait().unwrap().is_none(), "a process that was removed from the list must not be killed");
        kept.kill().unwrap();
        kept.wait().unwrap();
    }

    #[test]
    fn dropping_kills_the_process() {
        let dir = Workdir::new("process").unwrap();
        let process = Process::start("sleep", dir.path(), shell("exec sleep 60")).unwrap();
        let pid = process.pid().unwrap();
        drop(process);
        let end = Instant::now() + DEADLINE;
        while Path::new(&format!("/proc/{pid}")).exists() {
            assert!(Instant::now() < end, "the process still exists");
            thread::yield_now();
        }
    }
}

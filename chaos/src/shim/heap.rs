//! The live heap of a child process, read by preloading `chaos/shim/heap.c`.

use std::{
    ffi::OsString,
    io,
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};

/// A meter for the heap of one child process that uses glibc's allocator.
#[derive(Debug, Clone)]
pub struct HeapMeter {
    library: PathBuf,
    socket: PathBuf,
}

impl HeapMeter {
    /// Creates a meter whose process listens on the Unix socket `socket`.
    ///
    /// # Errors
    /// Fails if there is no C compiler, or glibc is older than 2.33.
    pub fn new(socket: &Path) -> Result<Self> {
        Ok(Self { library: super::compiled("heap", SOURCE)?, socket: socket.to_path_buf() })
    }

    /// Returns the environment variables that make a child process report to this meter.
    #[must_use]
    pub fn environment(&self) -> Vec<(&'static str, OsString)> {
        vec![
            ("LD_PRELOAD", self.library.clone().into_os_string()),
            ("WINDLASS_SHIM_HEAP", self.socket.clone().into_os_string()),
        ]
    }

    /// Returns the bytes that the process has allocated and not freed, including the allocator's headers.
    ///
    /// # Errors
    /// Fails if the process is not running.
    pub fn read(&self) -> Result<u64> {
        let text = UnixStream::connect(&self.socket).and_then(io::read_to_string);
        let text = text.with_context(|| format!("failed to read the heap size from {}", self.socket.display()))?;
        text.parse().with_context(|| format!("the process reported the invalid heap size {text:?}"))
    }
}

const SOURCE: &str = include_str!("../../shim/heap.c");

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead as _, BufReader, Write as _},
        process::{Command, Stdio},
    };

    use super::*;

    #[test]
    fn the_meter_follows_allocations() {
        let folder = tempfile::tempdir().unwrap();
        let meter = HeapMeter::new(&folder.path().join("heap")).unwrap();
        let mut shell = Command::new("bash");
        shell.envs(meter.environment()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut shell = shell.spawn().unwrap();
        let (mut input, output) = (shell.stdin.take().unwrap(), shell.stdout.take().unwrap());
        let mut lines = BufReader::new(output).lines();
        let [before, after] = [":", "printf -v kept %1000000s"].map(|command| {
            writeln!(input, "{command}; echo").unwrap();
            lines.next().unwrap().unwrap();
            meter.read().unwrap()
        });
        drop(input);
        shell.wait().unwrap();
        assert!(after >= before + 1_000_000, "{before} bytes, then {after}");
    }
}

//! Wall clock jumps, injected by preloading `chaos/shim/clock.c` and controlled through a memory-mapped file.

use std::{
    ffi::OsString,
    fs::{self, OpenOptions},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};

/// An adjustable wall clock for child processes. Several processes can share it.
#[derive(Debug, Clone)]
pub struct Clock {
    library: PathBuf,
    offset: PathBuf,
}

impl Clock {
    /// Creates a clock with an offset of zero, stored in the file `offset`.
    ///
    /// # Errors
    /// Fails if there is no C compiler or the file cannot be written.
    pub fn new(offset: &Path) -> Result<Self> {
        fs::write(offset, 0_i64.to_ne_bytes()).with_context(|| format!("failed to write {}", offset.display()))?;
        Ok(Self { library: super::compiled("clock", SOURCE)?, offset: offset.to_path_buf() })
    }

    /// Returns the environment variables that make a child process use this clock.
    #[must_use]
    pub fn environment(&self) -> Vec<(&'static str, OsString)> {
        vec![
            ("LD_PRELOAD", self.library.clone().into_os_string()),
            ("WINDLASS_SHIM_CLOCK", self.offset.clone().into_os_string()),
        ]
    }

    /// Sets the offset from the real time in seconds, with immediate effect.
    ///
    /// # Errors
    /// Fails if the offset file cannot be written.
    pub fn set(&self, seconds: i64) -> Result<()> {
        // Write in place, because child processes have the file mapped.
        let file = OpenOptions::new().write(true).open(&self.offset);
        let file = file.with_context(|| format!("failed to open {}", self.offset.display()))?;
        file.write_all_at(&seconds.to_ne_bytes(), 0)
            .with_context(|| format!("failed to write {}", self.offset.display()))
    }
}

const SOURCE: &str = include_str!("../../shim/clock.c");

#[cfg(test)]
mod tests {
    use std::{process::Command, time::SystemTime};

    use super::*;

    fn shown(clock: &Clock) -> u64 {
        let output = Command::new("date").arg("+%s").envs(clock.environment()).output().unwrap();
        String::from_utf8(output.stdout).unwrap().trim().parse().unwrap()
    }

    #[test]
    fn jumps_both_ways() {
        let folder = tempfile::tempdir().unwrap();
        let clock = Clock::new(&folder.path().join("offset")).unwrap();
        let now = || SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
        for offset in [0, 7_200, -7_200] {
            clock.set(offset).unwrap();
            let (before, seen, after) = (now(), shown(&clock), now());
            let range = before.saturating_add_signed(offset)..=after.saturating_add_signed(offset);
            assert!(range.contains(&seen), "{seen} not in {range:?}");
        }
    }
}

//! The readiness probe. The agent needs no open port, so it publishes its readiness as a file in its data directory.
//!
//! The agent locks the file, so that a file that a crashed process left behind does not make its successor Ready.

use std::{
    fs::{self, File, TryLockError},
    io::ErrorKind,
    path::{Path, PathBuf},
};

use tokio::sync::watch;

use super::SharedWriter;

/// The file that exists while the agent is Ready.
const FILE: &str = "ready";

/// Returns whether the agent that uses this data directory is Ready.
#[must_use]
pub fn is_ready(data: &Path) -> bool {
    File::open(data.join(FILE)).is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Keeps the file up to date, and removes it when dropped. An agent with a `disk_error` is not Ready.
pub(crate) async fn publish(data: &Path, writer: &SharedWriter, mut disk_error: watch::Receiver<Option<String>>) -> ! {
    let mut file = ReadyFile { path: data.join(FILE), locked: None };
    loop {
        let is_ready = writer.read(|writer, _| writer.is_ready());
        file.set(disk_error.borrow_and_update().is_none() && is_ready);
        tokio::select! {
            () = writer.until(|writer| writer.is_ready() != is_ready) => {}
            Ok(()) = disk_error.changed() => {}
        }
    }
}

struct ReadyFile {
    path: PathBuf,
    locked: Option<File>,
}

impl ReadyFile {
    fn set(&mut self, is_ready: bool) {
        self.locked = None;
        let result = if is_ready {
            // A probe keeps its own lock only for an instant.
            File::create(&self.path).and_then(|file| self.locked.insert(file).lock())
        } else {
            fs::remove_file(&self.path)
        };
        if let Some(error) = result.err().filter(|error| is_ready || error.kind() != ErrorKind::NotFound) {
            tracing::warn!(path = %self.path.display(), %error, "failed to update the file of the readiness probe");
        }
    }
}

impl Drop for ReadyFile {
    fn drop(&mut self) {
        self.set(false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_of_a_crashed_process_does_not_pass_the_probe() {
        let data = tempfile::tempdir().unwrap();
        let mut file = ReadyFile { path: data.path().join(FILE), locked: None };
        file.set(true);
        assert!(is_ready(data.path()));
        file.locked = None;
        assert!(file.path.is_file() && !is_ready(data.path()));
    }
}

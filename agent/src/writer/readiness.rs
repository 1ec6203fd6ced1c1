//! The readiness probe. The agent needs no open port, so it publishes its readiness as a file in its data directory.

use std::{
    convert::Infallible,
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
};

use super::SharedWriter;

/// The file that exists while the agent is Ready.
const FILE: &str = "ready";

/// Returns whether the agent that uses this data directory is Ready.
#[must_use]
pub fn is_ready(data: &Path) -> bool {
    data.join(FILE).is_file()
}

/// Keeps the file up to date, and removes it when dropped.
pub(crate) async fn publish(data: &Path, writer: &SharedWriter) -> Infallible {
    let file = ReadyFile(data.join(FILE));
    loop {
        let is_ready = writer.read(|writer, _| writer.is_ready());
        file.set(is_ready);
        writer.until(|writer| writer.is_ready() != is_ready).await;
    }
}

struct ReadyFile(PathBuf);

impl ReadyFile {
    fn set(&self, is_ready: bool) {
        let result = if is_ready { fs::write(&self.0, "") } else { fs::remove_file(&self.0) };
        if let Some(error) = result.err().filter(|error| is_ready || error.kind() != ErrorKind::NotFound) {
            tracing::warn!(path = %self.0.display(), %error, "failed to update the file of the readiness probe");
        }
    }
}

impl Drop for ReadyFile {
    fn drop(&mut self) {
        self.set(false);
    }
}

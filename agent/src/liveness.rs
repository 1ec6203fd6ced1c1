//! The liveness probe. The agent's main task touches a file in the data directory, and the probe reads the file's age.
//!
//! The heartbeat depends on neither a hub nor the API server, because a restart would bring neither back.

use std::{
    fs::{self, File},
    io,
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use tokio::time::sleep;

use crate::clock;

/// The file whose modification time is the last heartbeat.
const FILE: &str = "heartbeat";
/// The time between two heartbeats.
const INTERVAL: Duration = Duration::from_secs(10);
/// The age at which a heartbeat shows that the agent hangs.
const AGE_MAX: Duration = Duration::from_secs(60);

/// Returns whether the heartbeat in this data directory has stopped.
///
/// An agent without a heartbeat file is not reported: it is starting, or its disk is full, and a restart helps in neither case.
#[must_use]
pub fn is_hung(data: &Path) -> bool {
    let Ok(last) = fs::metadata(data.join(FILE)).and_then(|file| file.modified()) else { return false };
    // If the clock was set back, a working agent replaces the future time with its next heartbeat.
    now().duration_since(last).unwrap_or_else(|ahead| ahead.duration()) > AGE_MAX
}

/// Writes heartbeats until the caller drops the future.
pub(crate) async fn beat(data: &Path) -> ! {
    let path = data.join(FILE);
    loop {
        // At the first start, the checkpoint has not created the directory yet.
        if let Err(error) = touch(&path, now()) {
            tracing::debug!(path = %path.display(), %error, "failed to update the file of the liveness probe");
        }
        sleep(INTERVAL).await;
    }
}

fn touch(path: &Path, time: SystemTime) -> io::Result<()> {
    File::options().create(true).append(true).open(path)?.set_modified(time)
}

fn now() -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(clock::wall().0)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn only_a_stopped_heartbeat_fails_the_probe() {
        let data = tempfile::tempdir().unwrap();
        assert!(!is_hung(data.path()));
        for stopped_at in [now() - AGE_MAX * 10, now() + AGE_MAX * 10] {
            touch(&data.path().join(FILE), stopped_at).unwrap();
            assert!(is_hung(data.path()));
            assert!(beat(data.path()).now_or_never().is_none());
            assert!(!is_hung(data.path()));
        }
    }
}

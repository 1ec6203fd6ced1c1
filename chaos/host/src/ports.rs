//! Free loopback ports for binaries that cannot report a port that they chose themselves.
//!
//! The ports are below the kernel's ephemeral range, so an outgoing connection cannot take one before the binary binds
//! it. Each process takes its ports from blocks that it has locked, so a concurrent test cannot take one either, for
//! example while a killed hub restarts.

use std::{
    fs::{self, File},
    net::{Ipv4Addr, TcpListener, UdpSocket},
    ops::Range,
    path::Path,
    sync::{Mutex, PoisonError},
};

use anyhow::{Context as _, Result};

const PORTS: Range<u16> = 20_000..32_000;
/// The number of ports behind one lock, which costs a file descriptor until the process exits.
const BLOCK_PORTS: u16 = 50;

/// The ports that one process has reserved.
struct PortBlocks {
    locks: Vec<File>,
    unused: Range<u16>,
}

impl PortBlocks {
    const fn new() -> Self {
        Self { locks: Vec::new(), unused: PORTS.start..PORTS.start }
    }

    fn take(&mut self, directory: &Path) -> Result<u16> {
        let is_free = |port: &u16| {
            let address = (Ipv4Addr::LOCALHOST, *port);
            TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok()
        };
        loop {
            if let Some(port) = self.unused.find(is_free) {
                return Ok(port);
            }
            fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
            let lock_block = |first: u16| {
                let file = File::create(directory.join(first.to_string())).ok()?;
                file.try_lock().ok().map(|()| (first, file))
            };
            let (first, lock) =
                (self.unused.end..PORTS.end).step_by(BLOCK_PORTS.into()).find_map(lock_block).with_context(|| {
                    format!("cannot reserve a loopback port: no file in {} can be locked", directory.display())
                })?;
            self.locks.push(lock);
            self.unused = first..first + BLOCK_PORTS;
        }
    }
}

/// Returns a loopback port that is free for both TCP and UDP. No other call returns it while this process runs.
pub fn free_port() -> Result<u16> {
    static BLOCKS: Mutex<PortBlocks> = Mutex::new(PortBlocks::new());
    let directory = std::env::temp_dir().join(format!("windlass-ports-{}", std::env::var("USER").unwrap_or_default()));
    BLOCKS.lock().unwrap_or_else(PoisonError::into_inner).take(&directory)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn concurrent_owners_never_get_the_same_port() {
        let directory = tempfile::tempdir().unwrap();
        let mut owners = [PortBlocks::new(), PortBlocks::new()];
        let mut ports = BTreeSet::new();
        for turn in 0..3 * usize::from(BLOCK_PORTS) {
            assert!(ports.insert(owners[turn % 2].take(directory.path()).unwrap()));
        }
    }
}

//! Finds the hub that owns a UDP port by looking up each hub's sockets in `/proc`.

use std::{collections::BTreeMap, fs};

/// The peer ports and process IDs of the hubs, which are identified by zero-based index.
#[derive(Debug)]
pub(super) struct PortOwners {
    /// The hub index for each peer port. A hub may also send from that port.
    peer_ports: BTreeMap<u16, usize>,
    /// Each hub's current process ID and start count.
    processes: BTreeMap<usize, (u32, u64)>,
}

impl PortOwners {
    pub(super) fn new(peer_ports: &[u16]) -> Self {
        let peer_ports = peer_ports.iter().enumerate().map(|(hub, port)| (*port, hub)).collect();
        Self { peer_ports, processes: BTreeMap::new() }
    }

    pub(super) fn started(&mut self, hub: usize, process: u32) {
        let entry = self.processes.entry(hub).or_default();
        *entry = (process, entry.1 + 1);
    }

    /// Returns how many times a hub has been started.
    pub(super) fn generation(&self, hub: usize) -> u64 {
        self.processes.get(&hub).map_or(0, |(_, generation)| *generation)
    }

    /// Returns the index and start count of the hub that has a socket on `port`.
    pub(super) fn of(&self, port: u16) -> Option<(usize, u64)> {
        if let Some(hub) = self.peer_ports.get(&port) {
            return Some((*hub, self.generation(*hub)));
        }
        let inodes = inodes(port);
        let holder = self.processes.iter().find(|(_, (process, _))| has_socket(*process, &inodes));
        holder.map(|(hub, (_, generation))| (*hub, *generation))
    }
}

/// Returns the inodes of the UDP sockets that are bound to `port`.
fn inodes(port: u16) -> Vec<String> {
    let wanted = format!(":{port:04X}");
    let mut found = Vec::new();
    for table in ["/proc/net/udp", "/proc/net/udp6"] {
        let text = fs::read_to_string(table).unwrap_or_default();
        for line in text.lines().skip(1) {
            // sl local_address rem_address st queues tr:when retrnsmt uid timeout inode ...
            let mut fields = line.split_whitespace();
            let local = fields.nth(1).unwrap_or_default();
            if local.ends_with(&wanted)
                && let Some(inode) = fields.nth(7)
            {
                found.push(format!("socket:[{inode}]"));
            }
        }
    }
    found
}

/// Returns whether `process` has one of these sockets open.
fn has_socket(process: u32, inodes: &[String]) -> bool {
    let Ok(files) = fs::read_dir(format!("/proc/{process}/fd")) else { return false };
    files.flatten().any(|file| {
        let target = fs::read_link(file.path()).unwrap_or_default();
        inodes.iter().any(|inode| target.as_os_str() == inode.as_str())
    })
}

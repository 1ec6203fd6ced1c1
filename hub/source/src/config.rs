//! Limits and intervals for fetching repositories, with their defaults.

use std::{path::PathBuf, sync::Arc, time::Duration};

use windlass_outgoing::Addresses;

use crate::{IdentityEnvironment, metrics::SourceMetrics};

/// Whether repositories on the hub's own disk may be used (`file://` and absolute paths).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LocalAccess {
    /// Any path that the hub process can read is allowed.
    Allowed,
    /// Local repositories are rejected with an error. Use this if tenants write their own Applications.
    Refused,
}

/// The configuration of [`Sources`](super::Sources).
#[derive(Debug, Clone)]
pub struct SourceConfig {
    /// The directory for cached sources. Git mirrors are in `<data_dir>/git`, and chart archives in
    /// `<data_dir>/charts`.
    pub data_dir: PathBuf,
    /// The interval between two polls of a Git reference or chart version.
    pub poll_period: Duration,
    /// The maximum jitter that is added to each poll interval, so that pollers do not all run at once.
    pub poll_jitter: Duration,
    /// The delay after the first failed poll. It doubles with each failure, up to `poll_period`. Rejected credentials
    /// are only retried after a full `poll_period`, because servers lock accounts after a few failed attempts.
    pub retry_delay: Duration,
    /// The maximum number of concurrent list and fetch operations of one project. A quarter as many again are reserved
    /// for other projects. More than a few only compete for disk and memory.
    pub max_concurrent: usize,
    /// The timeout of one list or fetch operation.
    pub operation_timeout: Duration,
    /// The period of waiting on the network in which at least `stall_min_bytes` must arrive. Git servers send a
    /// keep-alive every 5 s and progress text while they prepare a pack, so a working server meets this limit.
    pub stall_window: Duration,
    /// The minimum number of bytes that must arrive in each `stall_window`.
    pub stall_min_bytes: u64,
    /// The maximum size of a Git mirror on disk, which also limits a single fetch.
    pub max_repository_bytes: u64,
    /// The maximum download size of a list of Git references, a Helm index or a registry's tag list.
    pub max_listing_bytes: u64,
    /// The maximum size of a Git object that is decoded. This protects against decompression bombs.
    pub max_object_bytes: u64,
    /// The number of pack files above which a mirror is cloned again. Each pack slows down lookups, and gix cannot
    /// repack. A commit from a local repository counts as one pack.
    pub max_packs: usize,
    /// The maximum size of a file that a [`CommitTree`](super::CommitTree) reads.
    pub max_file_bytes: u64,
    /// The maximum number of directory entries that a [`CommitTree`](super::CommitTree) decodes.
    pub max_tree_entries: usize,
    /// The maximum number of references that are polled at the same time.
    pub max_pollers: usize,
    /// The minimum interval between two attempts to replace a damaged or oversized mirror with a new clone.
    pub rebuild_interval: Duration,
    /// The time after which an unused mirror is deleted when the hub starts.
    pub unused_mirror_age: Duration,
    /// The time after which an unused mirror is deleted while the hub runs. Otherwise, mirrors of the forks behind pull
    /// requests would fill the disk.
    pub idle_mirror_age: Duration,
    /// Whether repositories on the hub's own disk are allowed.
    pub local: LocalAccess,
    /// The directories in which no repository may be, because they contain the data of all projects.
    pub private_directories: Vec<PathBuf>,
    /// The IP addresses that the hub may connect to.
    pub addresses: Addresses,
    /// The variables that describe the hub's cloud identities.
    pub identities: IdentityEnvironment,
    /// The metrics that operations are recorded in.
    pub metrics: Arc<SourceMetrics>,
}

/// The default interval between two polls, the same as in Argo CD.
pub const POLL_PERIOD: Duration = Duration::from_secs(120);
/// The default poll jitter. At half the poll interval, it spreads out pollers that start together within a few rounds.
pub const POLL_JITTER: Duration = Duration::from_secs(60);

impl SourceConfig {
    /// Returns the default configuration, with mirrors stored under `data_dir`.
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        Self {
            data_dir: data_dir.into(),
            poll_period: POLL_PERIOD,
            poll_jitter: POLL_JITTER,
            retry_delay: Duration::from_secs(5),
            max_concurrent: 8,
            operation_timeout: Duration::from_secs(600),
            stall_window: Duration::from_secs(60),
            stall_min_bytes: 1024,
            max_repository_bytes: 4 << 30,
            max_listing_bytes: 64 << 20,
            max_object_bytes: 256 << 20,
            max_packs: 200,
            max_file_bytes: 16 << 20,
            max_tree_entries: 200_000,
            max_pollers: 20_000,
            rebuild_interval: Duration::from_secs(600),
            unused_mirror_age: Duration::from_secs(14 * 24 * 3600),
            idle_mirror_age: Duration::from_secs(24 * 3600),
            local: LocalAccess::Allowed,
            private_directories: Vec::new(),
            addresses: Addresses::default(),
            identities: IdentityEnvironment::default(),
            metrics: Arc::default(),
        }
    }
}

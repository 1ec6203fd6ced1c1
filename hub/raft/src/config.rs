//! Settings of a Raft node and the reasons for their defaults.

use std::{path::PathBuf, time::Duration};

/// Timeouts and limits of one Raft node.
#[derive(Debug, Clone)]
pub struct RaftConfig {
    /// Directory for snapshot files. It is created if it does not exist.
    pub snapshots: PathBuf,
    /// Interval between the leader's heartbeats. The default of 100 ms lets followers detect a lost leader after three
    /// missed heartbeats.
    pub heartbeat: Duration,
    /// Lower bound of the random election timeout, after which a follower without a leader starts an election. The
    /// default of 300 ms tolerates a slow fsync or three lost heartbeats.
    pub election_min: Duration,
    /// Upper bound of the random election timeout. The default of 600 ms gives enough spread to make split votes rare.
    pub election_max: Duration,
    /// Number of log entries after which a snapshot is taken. The default of 20,000 limits the replay at startup to
    /// seconds.
    pub compact_entries: u64,
    /// Log size in bytes after which a snapshot is taken, if `compact_entries` is not reached first. The default is 64
    /// MiB. A small state gets its snapshots earlier.
    ///
    /// Expect twice this size on disk: the log since the previous snapshot is kept in case the newest one is damaged.
    pub compact_bytes: u64,
    /// Number of object changes after which a snapshot is taken, since one entry can change hundreds of objects. The
    /// default of 100,000 limits the replay at startup to seconds.
    pub compact_changes: u64,
    /// Maximum size of one command in bytes. The default is 1 MiB.
    pub command_bytes_max: usize,
    /// Maximum number of pending proposals on this node. Further proposals fail as overloaded. The default is 4,096.
    pub in_flight_max: usize,
    /// Maximum total size of pending proposals in bytes. The default is 64 MiB.
    pub in_flight_bytes_max: usize,
    /// Timeout for a proposal or a linearizable read. The default is 10 s. A proposal waits longer while a majority
    /// responds.
    pub request_timeout: Duration,
    /// Time after which the receiver aborts a snapshot transfer that makes no progress. The next transfer resumes where
    /// it stopped. The default is 60 s.
    pub snapshot_timeout: Duration,
    /// The runtime whose blocking threads write snapshots. By default it is Raft's own, whose CPU time they then share.
    pub snapshot_runtime: Option<tokio::runtime::Handle>,
}

impl RaftConfig {
    /// The defaults, with snapshots in `snapshots`.
    #[must_use]
    pub fn new(snapshots: PathBuf) -> Self {
        Self {
            snapshots,
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(300),
            election_max: Duration::from_millis(600),
            compact_entries: 20_000,
            compact_bytes: 64 << 20,
            compact_changes: 100_000,
            command_bytes_max: 1 << 20,
            in_flight_max: 4_096,
            in_flight_bytes_max: 64 << 20,
            request_timeout: Duration::from_secs(10),
            snapshot_timeout: Duration::from_secs(60),
            snapshot_runtime: None,
        }
    }

    pub(super) fn to_openraft(&self) -> Result<openraft::Config, String> {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        openraft::Config {
            cluster_name: "windlass".into(),
            heartbeat_interval: millis(self.heartbeat),
            election_timeout_min: millis(self.election_min),
            election_timeout_max: millis(self.election_max),
            install_snapshot_timeout: millis(self.snapshot_timeout),
            // The log store also limits messages by size. This many small entries fit into one round trip.
            max_payload_entries: 1_024,
            // Must exceed the distance between two snapshots, or a follower could still lag too far after installing
            // one.
            replication_lag_threshold: self.compact_entries.saturating_mul(2).saturating_add(1_000),
            snapshot_policy: openraft::SnapshotPolicy::LogsSinceLast(self.compact_entries),
            // Disable openraft's purging. The compaction task keeps the log back to the previous snapshot, which
            // openraft cannot be configured to do.
            max_in_snapshot_log_to_keep: u64::MAX,
            ..openraft::Config::default()
        }
        .validate()
        .map_err(|error| error.to_string())
    }
}

//! Named fault scenarios for a hub cluster, each of which checks one invariant.
//!
//! Each scenario starts its own hub cluster under load and ends with the same checks: all acknowledged writes are
//! present, the history is linearizable, and the replicas are equal. The help text of each scenario describes its
//! additional checks.

mod disks;
mod fleet;
mod leader;
mod members;
mod network;
mod regions;

use std::time::Duration;

use anyhow::Result;
use clap::Subcommand;

pub use self::regions::SlowLinksOptions;
use super::group::{GroupOptions, Network};
use crate::cli::examples;

/// A fault scenario to run against a hub cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Subcommand)]
pub enum Scenario {
    /// Kill the leader and check that another hub takes over and writes continue
    #[command(after_help = examples(&[("Run with three hubs", "cluster leader-killed")]))]
    LeaderKilled,
    /// Pause the leader for 5 s and check that reads and writes stay linearizable when it resumes
    #[command(after_help = examples(&[("Run with three hubs", "cluster leader-paused")]))]
    LeaderPaused,
    /// Isolate the leader and check that it is replaced and serves no linearizable reads or writes
    #[command(after_help = examples(&[("Run with three hubs", "cluster leader-partitioned")]))]
    LeaderPartitioned,
    /// Block traffic from the leader, then to the leader, and check that writes continue
    #[command(after_help = examples(&[("Run with three hubs", "cluster one-way-partition")]))]
    OneWayPartition,
    /// Delay each fsync on the leader by 1 s and check that writes continue and none is lost
    #[command(after_help = examples(&[("Run with three hubs", "cluster slow-disk-leader")]))]
    SlowDiskLeader,
    /// Delay each fsync on a follower by 3 s and check that writes do not wait for it
    #[command(after_help = examples(&[("Run with three hubs", "cluster slow-disk-follower")]))]
    SlowDiskFollower,
    /// Fill the leader's disk and check that writes continue and the hub recovers once space is freed
    #[command(after_help = examples(&[("Run with three hubs", "cluster full-disk")]))]
    FullDisk,
    /// Isolate an agent's hub from its peers and check that the agent moves to another hub within 15 s
    #[command(after_help = examples(&[("Run with three hubs", "cluster agent-moves")]))]
    AgentMoves,
    /// Kill an agent's hub and check that another hub serves the agent within 16 s
    #[command(after_help = examples(&[("Run with three hubs", "cluster agent-hub-killed")]))]
    AgentHubKilled,
    /// Remove a cluster while its agent's hub is isolated and check that the session closes within 8 s
    #[command(after_help = examples(&[("Run with three hubs", "cluster revocation")]))]
    Revocation,
    /// Kill all hubs but one and check that writes fail, reads are marked stale and agents still self-heal
    #[command(after_help = examples(&[("Run with three hubs", "cluster quorum-lost")]))]
    QuorumLost,
    /// Kill all hubs at once and check that the state survives and agents reapply nothing
    #[command(after_help = examples(&[("Run with three hubs", "cluster all-killed")]))]
    AllKilled,
    /// Replace one hub, kill another, and check that the remaining hubs have all rendered manifests
    #[command(after_help = examples(&[("Run with three hubs", "cluster node-replaced")]))]
    NodeReplaced,
    /// Drop 30 % of datagrams, delay, duplicate and reorder others, and check that writes continue
    #[command(after_help = examples(&[("Run with three hubs", "cluster rough-links")]))]
    RoughLinks,
    /// Limit the links to 2 Mbit/s, 150 ms and 1 % loss, and check that large writes and backlogs cause no election
    #[command(after_help = examples(&[("Also send a snapshot and large manifests", "cluster slow-links --long")]))]
    SlowLinks(SlowLinksOptions),
    /// Shift the leader's clock by an hour each way and check that the leader, writes and agent are unaffected
    #[command(after_help = examples(&[("Run with three hubs", "cluster clock-jump")]))]
    ClockJump,
    /// Restart the hubs one at a time under load and check that clients with retries see no error
    #[command(after_help = examples(&[("Run with three hubs", "cluster rolling-restart")]))]
    RollingRestart,
}

impl Scenario {
    /// Returns whether the scenario needs proxies between the hubs or direct connections.
    #[must_use]
    pub const fn network(self) -> Network {
        match self {
            Self::LeaderPartitioned
            | Self::OneWayPartition
            | Self::AgentMoves
            | Self::Revocation
            | Self::RoughLinks
            | Self::SlowLinks(_) => Network::Proxied,
            Self::LeaderKilled
            | Self::LeaderPaused
            | Self::SlowDiskLeader
            | Self::SlowDiskFollower
            | Self::FullDisk
            | Self::AgentHubKilled
            | Self::QuorumLost
            | Self::AllKilled
            | Self::NodeReplaced
            | Self::ClockJump
            | Self::RollingRestart => Network::Direct,
        }
    }

    /// Runs the scenario and returns a summary of its measurements.
    pub async fn run(self, options: &GroupOptions) -> Result<String> {
        match self {
            Self::LeaderKilled => leader::killed(options).await,
            Self::LeaderPaused => leader::paused(options).await,
            Self::LeaderPartitioned => network::leader_partitioned(options).await,
            Self::OneWayPartition => network::one_way(options).await,
            Self::RoughLinks => network::rough(options).await,
            Self::SlowLinks(slow) => Box::pin(regions::slow_links(options, slow)).await,
            Self::SlowDiskLeader => disks::slow_leader(options).await,
            Self::SlowDiskFollower => disks::slow_follower(options).await,
            Self::FullDisk => disks::full(options).await,
            Self::ClockJump => disks::clock_jump(options).await,
            Self::AgentMoves => fleet::agent_moves(options).await,
            Self::AgentHubKilled => fleet::hub_killed(options).await,
            Self::Revocation => fleet::revocation(options).await,
            Self::QuorumLost => fleet::quorum_lost(options).await,
            Self::AllKilled => fleet::all_killed(options).await,
            Self::NodeReplaced => members::replaced(options).await,
            Self::RollingRestart => members::rolling_restart(options).await,
        }
    }
}

/// The default duration of a fault, long enough for several leader elections.
const FAULT: Duration = Duration::from_secs(3);

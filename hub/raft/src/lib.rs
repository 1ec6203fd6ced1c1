//! The Raft log that replicates the hub's state, and the QUIC transport between hubs ([`peers`]).
//!
//! ```text
//! propose() -> batcher -> openraft core -> log store -> store committer (one sync per group)
//!                              |  ^
//!                              v  | PeerLink (opaque bytes; QUIC in production, memory in tests)
//!                     state machine adapter -> Replicated::apply (in log order)
//!                              |
//!                              v
//!                     snapshot files (checksummed blocks) -> compaction of the log
//! ```
//!
//! Other crates use [`RaftNode`] and implement [`Replicated`] for their state. A transport implements [`PeerNetwork`]
//! and [`PeerLink`].
//!
//! This crate never interprets commands or their results: both are opaque bytes. It never exposes openraft, so no other
//! crate depends on it, and it never assumes that the Raft cluster has a single node. Raft data on disk and on the wire
//! is versioned and encoded by [`codec`], never by openraft's derived serialization.

#[cfg(test)]
extern crate self as windlass_raft;

mod candidacy;
mod codec;
mod compaction;
mod config;
mod contact;
mod leadership;
mod log;
mod majority;
mod members;
#[cfg(test)]
mod memory_network;
mod network;
mod node;
pub mod peers;
mod propose;
mod read;
mod replicated;
mod restored;
mod runtime;
mod serve;
mod snapshot;
mod state_machine;
mod status;
#[cfg(test)]
#[path = "../../store/src/testing.rs"]
mod testing;
#[cfg(test)]
mod tests;
mod types;
mod wire;

pub use self::config::RaftConfig;
pub use self::leadership::Leadership;
pub use self::log::{LogError, StoredLog};
pub use self::majority::Majority;
pub use self::members::MembersError;
pub use self::network::{LinkError, NoPeers, PeerFuture, PeerLink, PeerNetwork, SnapshotStream};
pub use self::node::{BootstrapError, RaftNode, StartError};
pub use self::propose::{PROPOSAL_TIME_MAX, ProposeError};
pub use self::read::ReadError;
pub use self::replicated::{Replicated, RestoreError, SnapshotSource};
pub use self::restored::write_initial_snapshot;
pub use self::serve::{OpenSnapshot, ServeError, SnapshotGate};
pub use self::snapshot::SnapshotError;
pub use self::state_machine::InstallError;
pub use self::status::{Role, Status};
pub use self::types::{NodeId, Peer};

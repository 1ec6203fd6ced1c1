//! One hub's access to the replicated state: reading it, proposing changes, and storing the blobs and keys that it
//! refers to.
//!
//! | module | purpose |
//! |---|---|
//! | [`live`], [`events`] | The newest applied state, and recent changes for watches |
//! | [`replica`], [`peer_requests`], [`membership`] | Proposing commands, requests to other hubs, and leadership |
//! | [`wake`] | How the hub's loops wait for changes, deadlines and the leadership |
//! | [`batch_pace`] | The interval between batches of status reports |
//! | [`fitness`] | The facts from which the problems of the hubs are computed |
//! | [`blobs`] | Rendered manifests by digest, replicated to a majority |
//! | [`sealing`], [`trust`] | Encryption at rest; the root certificate and this hub's keys |
//! | [`repositories`] | Repository credentials and signature rules, read from the state |
//! | [`clock`], [`calendar`] | The wall-clock time; schedules and time zones for sync windows |
//!
//! This crate never defines what a command does (`windlass-hub-core` does), never accepts connections from API clients
//! or agents, and never generates or renders Applications.
//!
//! # Replication and keys
//!
//! - A snapshot is a checksummed file that is sent as one resumable stream. Each hub keeps two snapshots, and the log
//!   since the older one.
//! - A snapshot counts as installed, and a learner becomes a voter, only when the hub has every manifest that the state
//!   refers to.
//! - A majority of the hubs stores a blob before its digest is proposed. Bundles that are ready at the same time share
//!   one file and one fsync.
//! - The state lists the member hubs, and Raft's configuration follows that list.
//! - Raft and the QUIC endpoint between hubs have their own threads, so that a burst of agent connections cannot cause
//!   an election.
//! - A hub without a leader disconnects its agents, because it could not pass on revocations or released bundles.
//! - Each hub has its own issuing key, signed by the root key. The root key is in the state, encrypted with the
//!   operator key.
//! - The state identifies the current operator key. After a rotation, the leader re-encrypts the Secrets, and each hub
//!   re-encrypts its disk (`hub/src/group/keys.rs`). The key material for blob names is fixed in the state, so no
//!   digest changes. Until its disk is re-encrypted, a hub stores its older keys (`trust/rekeying.rs`), encrypted with
//!   the newest.
//! - `recover` applies one hub's whole log and then the command of a restore. The hub keeps its node ID and issuing
//!   key, so old members authenticate it when it tells them to stop (`hub/raft/src/peers/succession.rs`).
//! - No write depends on an orderly shutdown, so a separate thread (`hub/src/stop.rs`) ends the process at a fixed time
//!   after SIGTERM.

mod activity;
pub mod batch_pace;
pub mod blobs;
pub mod calendar;
pub mod clock;
pub mod events;
pub mod fitness;
pub mod live;
pub mod membership;
#[cfg(test)]
#[path = "../../raft/src/peers/tests/fixture.rs"]
#[allow(dead_code, reason = "shared with the tests of another crate")]
mod peer_fixture;
pub mod peer_requests;
mod recent_writes;
pub mod replica;
pub mod repositories;
pub mod sealing;
#[cfg(test)]
#[path = "../../store/src/testing.rs"]
mod testing;
pub mod trust;
pub mod wake;

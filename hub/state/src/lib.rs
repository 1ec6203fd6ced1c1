//! One hub's access to the replicated state: reading it, proposing changes, and storing the blobs and keys that it
//! refers to.
//!
//! | module | purpose |
//! |---|---|
//! | [`live`], [`events`] | The newest applied state, and recent changes for watches |
//! | [`replica`], [`peer_requests`], [`membership`] | Proposing commands, requests to other hubs, and leadership |
//! | [`blobs`] | Rendered manifests by digest, replicated to a majority |
//! | [`sealing`], [`trust`] | Encryption at rest; the root certificate and this hub's keys |
//! | [`repositories`] | Repository credentials and signature rules, read from the state |
//! | [`calendar`] | Schedules and time zones for sync windows |
//!
//! This crate never defines what a command does (`windlass-hub-core` does), never accepts connections from API clients
//! or agents, and never generates or renders Applications.

pub mod blobs;
pub mod calendar;
pub mod events;
pub mod live;
pub mod membership;
#[cfg(test)]
#[path = "../../raft/src/peers/tests/fixture.rs"]
#[allow(dead_code, reason = "shared with the tests of another crate")]
mod peer_fixture;
pub mod peer_requests;
pub mod replica;
pub mod repositories;
pub mod sealing;
#[cfg(test)]
#[path = "../../store/src/testing.rs"]
mod testing;
pub mod trust;

//! Manages the hub cluster: requests between hubs, joins, and Raft membership.
//!
//! | module | purpose |
//! |---|---|
//! | [`service`] | Handles requests from other hubs |
//! | [`join`] | Exchanges a new hub's join token for a node ID and an issuing certificate |
//! | [`announce`] | Publishes this hub's addresses and version |
//! | [`members`] | Adds, promotes and removes Raft members, and raises the state version |
//! | `authors` | Stores the limits of objects from before state version 8 |
//! | [`clock`] | Publishes this hub's wall-clock time |
//! | [`elections`] | Warns about frequent leader elections |
//! | [`majority`] | Queries the leader while a slow link delays commits |
//! | `keys` | Re-encrypts stored data after an operator key rotation |
//! | [`compare`] | Compares state hashes, and stops a hub whose state has diverged |
//!
//! The replicated state defines the membership. The leader reconciles Raft's configuration with it one step at a time,
//! so a new leader can finish an interrupted change.

pub mod announce;
pub(crate) mod authors;
pub mod clock;
pub mod compare;
pub mod elections;
pub mod join;
pub(crate) mod keys;
pub mod majority;
pub mod members;
mod service;
#[cfg(test)]
mod tests;

pub use self::service::GroupService;

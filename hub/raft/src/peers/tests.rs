//! Tests of the peer transport over loopback QUIC: Raft replication, request limits, joins and rejected peers.

mod calls;
pub(crate) mod fixture;
mod group;
mod joining;
mod refusals;

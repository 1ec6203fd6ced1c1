//! The API as its clients see it: requests through the router, over a replica with a real Raft node of one.
//!
//! Nothing sleeps: watches are read until the expected event is there.

mod access;
mod argo;
mod ask;
mod deletes;
mod fixture;
mod hub_problems;
mod objects;
mod page;
mod reading;
mod serving;
mod settings;
mod sign_in;
mod tenants;
mod validation;
mod watches;

//! Tests of the notification rules through their public API.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a panic fails the test")]

mod catalogue;
mod fleet;
mod harness;
mod migration;
mod properties;
mod recorded;
mod settings;
#[path = "../../../../tests/harness/skip.rs"]
mod skip;
mod subscriptions;
mod templates;

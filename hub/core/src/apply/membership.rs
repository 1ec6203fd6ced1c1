//! Commands that change the hubs, the agents and their keys.

mod air_gap;
pub(crate) mod bootstrap;
mod cluster_status;
pub(crate) mod disconnection;
mod fleet_tokens;
pub mod hubs;
pub(crate) mod identity;
pub(super) mod keys;
mod version_label;

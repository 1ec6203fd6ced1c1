//! The hub's control loops: ApplicationSet generation, rendering, planning, timers and garbage collection.
//!
//! Each loop runs on a signal and periodically, reads the current state, and proposes the Raft commands that are
//! needed. Blob collection and repair run on every hub; the other loops act only on the leader. [`rendering`] is the
//! pool of render workers with its cache, [`providers`] polls SCM providers and plugins, and [`previews`] limits
//! ApplicationSet previews. [`change_plan`] computes the effect of an unmerged change, on any hub.
//!
//! This crate never changes the replicated state except by proposing a command, and never serves clients or agents.

pub mod change_plan;
mod collect;
mod connectivity;
mod events;
pub mod generator_trees;
mod joins;
pub mod metrics;
mod owners;
mod plan;
pub mod polls;
pub mod previews;
pub mod providers;
pub mod rendering;
mod repair;
mod rollouts;
mod tick;

pub use self::{
    collect::collect_garbage, connectivity::monitor_agents, events::write_events, joins::JoinRenderer,
    owners::collect_owned, plan::Planner, repair::repair_blobs, rollouts::RolloutLoop, tick::tick,
};

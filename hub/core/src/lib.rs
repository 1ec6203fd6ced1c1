//! The hub's replicated state machine and its decision logic: state, commands, planning and rollouts.
//!
//! Every hub applies the same [`Envelope`]s in the same order to its [`State`] and ends up with identical bytes. A
//! planner on the Raft leader reads the state and the rendered sources, and proposes commands. `apply` checks every
//! precondition and safety rule again, so a command from an outdated planner is rejected. [`Effect`]s notify the hub's
//! I/O code of changes.
//!
//! This crate never reads a clock, a socket, a disk or a random number. Times, names, UIDs and nonces arrive in the
//! envelope.

pub mod access;
pub mod adoption;
pub mod agent_upgrade;
pub mod air_gap;
pub mod app_of_apps;
pub mod apply;
pub mod audit;
pub mod change_plan;
mod changes;
pub mod command;
pub mod deletion_safeguard;
pub mod dependencies;
pub mod desired;
pub mod effect;
pub mod event_messages;
pub mod explain;
pub mod feature;
pub mod fleet_tokens;
pub mod gating;
pub mod legacy;
pub mod notifications;
pub mod parameters;
pub mod planner;
pub mod projects;
pub mod rollouts;
pub mod rules;
pub mod secret_mirror;
mod set_projects;
pub mod settings;
pub mod snapshot;
pub mod state;
pub mod status;
pub mod status_inputs;
pub mod summary;
pub mod validate;
pub mod windows;
pub mod wording;

pub use self::{
    command::{Command, Envelope, Precondition, Rejection, Reply},
    effect::{Change, ChangeType, Effect},
    state::{ObjectKey, ObjectRecord, State},
};

/// The newest state version that this build supports. The state version selects how `apply` behaves, and a command
/// raises it once every hub supports the new one.
///
/// During an upgrade, old and new hubs apply the same log entries and must compute identical bytes. Every change to
/// `apply`, including the statuses that it writes, must therefore be guarded by a [`feature::Feature`]. The Windlass
/// version in `.ci/released` has state version 6, so new changes belong to 7.
pub const STATE_VERSION: u32 = 7;
/// The oldest state version that this build can read. New hub clusters start at this version, so raising it changes how
/// old logs are replayed.
pub const STATE_VERSION_MIN: u32 = 5;

//! The pure, replicated brain of the hub: state, commands, planning and rollouts.
//!
//! Every node applies the same [`Envelope`]s in the same order to the same [`State`] and gets the same bytes. A planner on the
//! leader reads the state and what the shell has observed, and proposes commands; `apply` checks every precondition and safety
//! rule itself, so a wrong planner on a wrong leader can only be refused. Effects say what shells may be asked to do.
//!
//! This crate never reads a clock, a socket, a disk or a random number: times, names, uids and nonces arrive in the envelope.

pub mod access;
pub mod agent_upgrade;
pub mod app_of_apps;
pub mod apply;
pub mod audit;
pub mod brake;
mod changes;
pub mod command;
pub mod desired;
pub mod effect;
pub mod explain;
pub mod feature;
pub mod gating;
pub mod notes;
pub mod planner;
pub mod projects;
pub mod rules;
pub mod settings;
pub mod snapshot;
pub mod standing;
pub mod state;
pub mod status;
pub mod summary;
pub mod validate;
pub mod windows;
pub mod wording;

pub use self::{
    command::{Command, Envelope, Precondition, Rejection, Reply},
    effect::{Change, ChangeType, Effect},
    state::{ObjectKey, ObjectRecord, State},
};

/// Version of the state's meaning; raised by command once every member announces it. Until then hubs of both builds apply the same
/// entries and must get the same bytes: whatever a new version changes in `apply`, statuses included, is a [`feature::Feature`] and done
/// only where the state has it. The release in `.ci/released` has 6, so changes belong to 7.
pub const STATE_VERSION: u32 = 7;
/// The oldest version that this build reads. New groups begin with it, so that raising it changes how old logs are replayed.
pub const STATE_VERSION_MIN: u32 = 5;

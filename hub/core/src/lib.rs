//! The hub's replicated state machine: the state, commands, [`State::apply`] and snapshots.
//!
//! Every hub applies the same [`Envelope`]s in the same order to its [`State`] and ends up with identical bytes, so each
//! release freezes the results of this crate. Put new rules in `windlass-decide`, which runs on the leader and proposes
//! commands. `apply` checks their preconditions, so a command from an outdated leader is rejected. [`Effect`]s notify
//! the hub's I/O code of changes.
//!
//! This crate never reads a clock, a socket, a disk or a random number. Times, names, UIDs and nonces arrive in the
//! envelope.
//!
//! # Where decisions are made
//!
//! | decision | file |
//! |---|---|
//! | whether a command may change the state | `apply.rs`, which also rejects the commands of an outdated planner or leader |
//! | which namespace contains the settings | `state/control_namespace.rs`; the constant `CONTROL_NAMESPACE` is only its default |
//! | what the audit log records | `audit.rs`, `apply/audit.rs` |
//! | whether an ApplicationSet's deletions need approval | `deletion_safeguard.rs` |
//! | when a deletion is sent, and whether it can be cancelled or keeps the resources | `state/deletions.rs`, whose module states the invariants |
//! | whether an Application's status is Unknown | `status_inputs.rs` |
//! | which operation times a status shows | `status/operation/times.rs` |
//! | whether a cluster is paused | `cluster_modes/pause.rs` |
//! | which policy applies to a change | `gating/governed.rs` |
//! | which steps could select an Application | `gating/plan.rs`; `gating/rolling.rs` for an ApplicationSet's own steps |
//! | whether a policy is invalid or misleading | `gating/spec.rs`, `gating/advice.rs` |
//! | how many Applications a bad commit can reach | `gating/reach.rs` |
//! | when a step's window opens | `gating/window.rs`; only the leader evaluates the schedule, because hubs can have different time zone data |
//! | whether a Rollout without a policy has finished | `apply/rollout/lifecycle.rs`; it has no decisions, so `apply` releases it with the plan |
//! | what a hold forgets, and which release an Application has after it | `state/holds.rs`, whose module states the invariant |
//! | whether an agent may open a session | `apply/membership/identity.rs` |
//! | whether an absent cluster is on schedule or disconnected | `state/sites.rs`, evaluated by `hub/decide/src/planner/reachability.rs` |
//! | whether a fleet token may register a Cluster | `fleet_tokens.rs`, whose module states the invariants |
//! | which hubs are members, and which of them vote | `apply/membership/hubs.rs`, then `hub/src/group/members.rs` |
//!
//! # Dependencies between Applications
//!
//! The invariant is in `protocol/src/dependencies.rs`. Commits have no order, so the hub orders bundles by their
//! position in the log.
//!
//! - `State::apply` resolves the annotations (`dependencies/refresh.rs`) of a cluster when one of its Applications
//!   changes, but not for status reports.
//! - A dependant's bundle gets its position only when every dependency shows the same commit for the references that
//!   they share. For an unchanged dependency, that relies on the `RevisionSweep`. A bundle without a position waits.
//! - The hub releases a dependant regardless of its dependencies, and only the agent
//!   (`agent/engine/src/sync/decision/dependencies.rs`) delays the sync. One export can therefore carry both, and no hub is
//!   needed in between.
//! - Status reports are a released type, so the hub derives from them (`dependencies/progress.rs`) whether the agent
//!   waits. If in doubt, it assumes so, and suspends the deadline.

pub mod air_gap;
pub mod app_of_apps;
pub mod applications;
pub mod apply;
pub mod audit;
pub mod changes;
pub mod cluster_modes;
pub mod command;
pub mod deletion_safeguard;
pub mod dependencies;
pub mod effect;
mod feature;
pub mod fleet_tokens;
pub mod gating;
pub mod key_groups;
mod legacy;
pub mod names;
pub mod notifications;
pub mod operations;
pub mod ownership;
pub mod rollouts;
pub mod snapshot;
pub mod state;
pub mod status;
pub mod status_inputs;
pub mod summary;
#[cfg(feature = "testing")]
pub mod testing;
mod upgrade;
pub mod work;

pub use self::{
    command::{Command, Envelope, Precondition, Rejection, Reply},
    effect::{Change, ChangeType, Effect},
    state::{ObjectKey, ObjectRecord, State, deletions, freeze, holds, restraint},
};

/// The newest state version that this build supports. The state version selects how `apply` behaves, and a command
/// raises it once every hub supports the new one.
///
/// During an upgrade, old and new hubs apply the same log entries and must compute identical bytes. Every change to
/// `apply`, including the statuses that it writes, must therefore be guarded by a [`feature::Feature`]. The Windlass
/// version in `.ci/released` has state version 8, so the next such change must raise this to 9.
pub const STATE_VERSION: u32 = 9;
/// The oldest state version that this build can read. New hub clusters start at this version, so raising it changes how
/// old logs are replayed.
pub const STATE_VERSION_MIN: u32 = 5;

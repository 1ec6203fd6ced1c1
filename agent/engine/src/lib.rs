//! Reconciliation of one cluster as pure code on JSON objects: pairing, comparison, health, order, pruning, and the state machine
//! that turns an assignment into actions.
//!
//! The shell (the agent, the hub for its own API, the simulator) performs [`Action`]s and brings back outcomes and changes of
//! live objects; this crate decides. It never opens a socket, reads a clock, draws a random number or touches a disk.
//!
//! ```text
//! assignment, bundles, kinds, live objects, outcomes  --handle_*-->  Reconciler  --poll_action-->  Action
//!                                                                        |
//!                                                                        +--status--> StatusView (receipt, detail)
//! ```

pub mod action;
pub mod actions;
pub mod customizations;
pub mod diff;
pub mod discovery;
pub mod drift;
pub mod extension;
pub mod health;
pub mod hook;
pub mod metadata;
pub mod neighbours;
pub mod normalize;
pub mod options;
pub mod order;
pub mod outage;
pub mod packed;
pub mod pair;
pub mod prepare;
pub mod prune;
pub mod quantity;
pub mod resume;
pub mod scope;
pub mod settings;
pub mod sim;
pub mod status;
pub mod sync;
pub mod takeover;
pub mod writer;

pub use self::{
    action::{
        Action, ActionId, Apply, ApplyMode, DryRun, Failure, FailureReason, LiveChange, Outcome, Propagation, Work,
    },
    customizations::Customizations,
    discovery::{GroupKind, Kinds, Scope},
    extension::{Extension, NoExtension},
    metadata::Metadata,
    outage::Outage,
    packed::Packed,
    resume::ResumePoint,
    settings::{Environment, Settings},
    status::{End, StatusView},
    sync::Reconciler,
};

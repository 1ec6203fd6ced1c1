//! The sync engine for one cluster: resource tracking, diffing, health checks, sync order, pruning, and the state
//! machine that turns an Application's desired state into actions.
//!
//! This crate makes decisions but does no I/O: it uses no socket, clock, disk or random numbers. Its caller (the agent,
//! the hub for app-of-apps, or the simulator) performs the [`Action`]s and passes back their outcomes and the changes
//! of live objects.
//!
//! An *assignment* is one Application on one cluster, and a *bundle* is its rendered manifests. The *target* bundle is
//! compared with the cluster. The *released* bundle is the one that the hub allows the agent to apply.
//!
//! ```text
//! assignment, bundles, kinds, live objects, outcomes  --handle_*-->  Reconciler  --poll_action-->  Action
//!                                                                        |
//!                                                                        +--status--> StatusView (receipt, detail)
//! ```

pub mod action;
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
pub mod prepare;
pub mod prune;
pub mod quantity;
pub mod resource_actions;
pub mod resume;
pub mod scope;
pub mod settings;
pub mod sim;
pub mod site;
pub mod status;
pub mod sync;
pub mod takeover;
pub mod tracking;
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
    status::{DeletionProgress, StatusView},
    sync::Reconciler,
};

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
//!
//! # Where decisions are made
//!
//! | decision | file |
//! |---|---|
//! | which resources were already unhealthy | `sync/decision/baseline_health.rs` |
//! | whether a sync starts or stops | `sync/operation/start.rs` |
//! | which guards apply to a sync, a delayed prune or a Job check | `guards.rs`, from the facts of `sync/decision/permits.rs` |
//! | what an observed cluster's agent does instead of syncing | `sync/operation/start/observe_mode.rs` |
//! | the order in which resources are applied | `order.rs`, `sync/operation/runner/run.rs` |
//! | whether a resource is in sync | `sync/comparison/verdict.rs`, from the record in `applied.rs` and the fields that `diff.rs` finds |
//! | which Application tracks an object | `tracking.rs` |
//! | which fields a write removes, although other writers own them | `takeover/earlier.rs` |
//! | whether a resource is deleted and created again | `recreate.rs` |
//! | which settings apply to a kind | `customizations.rs` |
//! | whether an object is pruned or deleted | `may_delete.rs`, from the facts that the next files supply |
//! | what the hub predicts for each resource | `forecast.rs`, with the same functions |
//! | whether an object's own options allow pruning | `prune.rs` |
//! | whether a hook with data is replaced | `hook/deletion.rs` |
//! | whether an object moved to another Application | `neighbours.rs` |
//! | whether a rollback or a restore needs an object | `sync/decision/rollback_grace.rs`, `sync/decision/hub_restore.rs`, `sync/decision/strays.rs` |
//! | whether an air-gapped site rolls back, and to which version | `sync/decision/site_rollback.rs` |
//! | whether a release is undone because no hub can be reached | `sync/decision/confirmation.rs` |
//! | what an import changes at such a site | `site/plan.rs` |
//! | whether an object is healthy | `health.rs`; the checks for custom resources are tables in `health/rules` |
//! | when drift is self-healed again | `drift.rs` |
//! | how manifests and live objects are kept in memory | `packed.rs` |
//! | whether an agent process may write to its cluster | `writer.rs`, enforced for every write by `agent/src/writer/gate.rs` |
//! | when a new agent Pod takes over, and when it is Ready | `writer/trial.rs` |

pub mod action;
pub mod applied;
pub mod claims;
pub mod customizations;
pub mod diff;
pub mod discovery;
pub mod drift;
pub mod extension;
pub mod forecast;
mod guards;
pub mod health;
pub mod helm;
pub mod hook;
pub mod may_delete;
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
pub mod recreate;
pub mod resource_actions;
pub mod resume;
mod retries;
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
    applied::RecordKey,
    customizations::Customizations,
    discovery::{GroupKind, Kinds, Scope},
    extension::{Extension, NoExtension},
    metadata::Metadata,
    outage::Outage,
    packed::{Packed, WeakPacked},
    resume::ResumePoint,
    settings::{Environment, Settings},
    status::{DeletionProgress, StatusView},
    sync::Reconciler,
};

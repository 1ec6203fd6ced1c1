//! The Windlass agent, of which each cluster has one. It connects to a hub, stores the assigned manifests on its own
//! disk, applies them, corrects drift, and reports status.
//!
//! ```text
//!            uplink ──DesiredChange──► executor ──Action──► cluster port ──► API server
//!              │  ▲                      │  ▲                    │
//!              ▼  └────receipts── reporter◄─┘  └──────changes────┘
//!          checkpoint ◄──resume points───┘
//! ```
//!
//! `windlass-engine` determines which actions are needed, and this crate performs them. The agent works the same
//! whether or not a hub is reachable: the executor starts from the checkpoint before the uplink (the hub connection) is
//! established. The executor runs only while this process is the active agent (see `term`), and each write needs a
//! permit (see `writer`). Every delete request passes `deletion`, which requires and logs its cause.
//!
//! # Where decisions are made
//!
//! | decision | file |
//! |---|---|
//! | whether a check passes | `checks.rs` only queries; the leader calls `hub/ledger/src/checks.rs` |
//! | which blob is the base of a delta | `checkpoint/download.rs`, verified by `hub/state/src/blobs/read.rs` |
//! | when the checkpoint can be written again after a disk failure | `checkpoint/recovery.rs` |
//! | which objects are watched | `executor/watches.rs` |
//! | whether an Application fits into the agent's memory | `executor/memory.rs` |
//! | whether a new binary may replace the agent, and whether it has started | `commands/install/upgrade.rs` |
//! | which clock the agent uses for the time of day | `clock/source.rs` |
//!
//! # Commands at a site
//!
//! The subcommands of `windlass-agent` (`commands.rs`) open the user's files, and send requests over the control
//! channel (`control.rs`). The handlers work on a `Site`. They run in the agent, or in the command's own process if no
//! agent is running.
//!
//! - An import (`site/import.rs`) is verified by the handler, never by the command. It stores blobs first, and then the
//!   rules, the desired state and the export's order in one batch. The executor receives the same messages as from a
//!   session.
//! - The uplink is paused (`uplink/air_gap.rs`) during that batch, because both write the identity and the checkpoint.
//! - Blobs that a report lists (`checkpoint/import.rs`) are exempt from garbage collection, so that an export can omit
//!   them.

mod agent;
mod ask;
mod checkpoint;
pub mod checks;
mod clock;
pub mod cluster;
mod cluster_values;
pub mod commands;
pub mod config;
mod control;
mod deletion;
mod executor;
pub mod flags;
mod hold;
mod identity;
mod journal;
mod journal_recorder;
mod kit_keys;
pub mod limits;
mod liveness;
mod metrics;
pub mod reporter;
mod site;
pub mod telemetry;
mod term;
mod uplink;
mod writer;

pub use self::{
    agent::{run, run_with_cluster},
    config::Config,
    flags::Flags,
    liveness::is_hung,
    writer::readiness::is_ready,
};

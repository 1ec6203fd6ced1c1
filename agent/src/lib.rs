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
//! permit (see `writer`).

mod agent;
mod ask;
mod checkpoint;
pub mod checks;
mod clock;
pub mod cluster;
pub mod commands;
pub mod config;
mod control;
mod executor;
mod hold;
mod identity;
mod journal;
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
    config::{Config, Flags},
    liveness::is_hung,
    writer::readiness::is_ready,
};

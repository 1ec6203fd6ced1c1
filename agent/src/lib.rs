//! The Windlass agent: one per cluster. Dials the hub, keeps what it assigns on its own disk, applies it, heals drift, and
//! reports.
//!
//! ```text
//!            uplink ──DesiredChange──► executor ──Action──► cluster port ──► API server
//!              │  ▲                      │  ▲                    │
//!              ▼  └────receipts── reporter◄─┘  └──────changes────┘
//!          checkpoint ◄──resume points───┘
//! ```
//!
//! What to do is decided by `windlass-engine`; this crate does it. It works the same whether a hub answers or not: the
//! executor starts from the checkpoint before the uplink has dialled. It runs only while this process is the active agent
//! (`term`), and each of its writes passes the gate of `writer`.

mod agent;
mod ask;
mod checkpoint;
pub mod checks;
mod clock;
pub mod cluster;
pub mod config;
mod executor;
mod identity;
pub mod limits;
mod reporter;
pub mod telemetry;
mod term;
mod uplink;
mod writer;

pub use self::{
    agent::{run, run_with_cluster},
    config::{Config, Flags},
    writer::readiness::is_ready,
};

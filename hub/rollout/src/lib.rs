//! The rollout model: which version each Application may run, given a policy and the reports of agents.
//!
//! The [`Ledger`] is the replicated record of all gated rollouts. On the Raft leader, [`decide`] reads one [`Scope`]
//! of it together with the facts about the [`Fleet`], and returns a [`Transition`]: a list of records to store. Hubs
//! store a transition without evaluating any rule, so the rules can change without a new state version.
//!
//! ```text
//!             ┌────────── next step ──────────┐
//!             ▼                               │
//! start ─► Waiting ── gates are open ──► Running ── last step passed ──► Succeeded
//!             │                           │   │                             │
//!             │ a newer rollout           │   └─ failure ─► Halted          │ rollback
//!             ▼ takes the step            ▼ failure, revert    │            │
//!         Superseded                   Undoing ◄───────────────┴────────────┘
//!                                         └─► RolledBack
//! ```
//!
//! This crate reads no clock, socket, disk or random number, and contains no message for users.
//!
//! # Where decisions are made
//!
//! | decision | file |
//! |---|---|
//! | what is released, verified, rolled back or quarantined | the rollout rules (`.github/ROLLOUTS.md`) |
//! | how a rollout treats an Application that a guard stops | `permits.rs` |
//! | which step of another ApplicationSet a step waits for | `order.rs` |
//! | which fields a version keeps of a change that was rolled back | `fields.rs` |

mod facts;
mod fields;
mod losses;
mod order;
mod pass;
mod permits;
mod track_state;

pub use windlass_ledger::*;

pub use self::{
    facts::{Comparison, Facts, Fleet, ImageGate, ImageVersion, Link, Repetition, Report, SiteFacts},
    fields::{KeptFields, kept_fields},
    losses::{MAX_LOST, Presence, has_lost_clusters, is_lost},
    order::{Order, Peer, PeerApplication, Precedence},
    pass::{
        DEGRADED_MAX, Decided, Event, EventKind, FINISHED_MAX, JoinRequest, KeptChange, RENDER_WAIT_MAX, Transition,
        WAITING_MAX, decide, has_waived_gates, is_chosen_by_user, preview,
    },
    track_state::final_block,
};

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
//! | whether the sync rules of an Application fit into its record | `spec.rs` |
//! | which step of another ApplicationSet a step waits for | `order.rs` |
//! | whether a version keeps part of a change that a user rolled back | `fields.rs` |
//! | which rollout commands are currently possible | `action.rs` |

mod action;
mod checks;
mod commits;
mod cursor;
mod facts;
mod fields;
pub mod fleet_map;
mod ledger;
mod member;
mod order;
mod pass;
mod removal;
mod rollout;
mod rules;
mod spec;
mod stored;
mod track;
mod version;

pub use windlass_model::resource::CheckState;
pub use windlass_protocol::sync_rules::{IgnoreRule, IgnoredField, Relaxation, SyncRules};

pub use self::{
    action::{Action, Refusal, Request, refusal},
    checks::{CHECK_RESULTS_MAX, CheckOutcome, CheckProgress, CheckRules},
    commits::CommitLog,
    cursor::Cursor,
    facts::{Comparison, DependencyState, Facts, Fleet, Link, Repetition, Report, Restrained, SiteFacts},
    fields::keeps_change,
    ledger::{Deploy, Ledger, Record, Scope, ScopeHeader, ScopeId, Write},
    member::{Failure, FailureReason, Hold, Member, MemberClass, MemberExtension, MemberState, Rejection},
    order::{AwaitedStep, Order, Peer, PeerApplication, PeerState, Precedence},
    pass::{
        DEGRADED_MAX, Decided, Event, EventKind, FINISHED_MAX, JoinRequest, RENDER_WAIT_MAX, Transition, WAITING_MAX,
        decide, preview,
    },
    removal::{GateHistory, Removal, RemovalGates, RemovalRelease},
    rollout::{
        Cause, DecisionRecord, Halt, IdleReason, IdleStep, Outcome, Pause, Rollout, RolloutExtension, RolloutId, Stage,
        StepRun, Unverified, Wait,
    },
    rules::{Misconfiguration, OnFailure, Plan, Rules, Share, Step},
    spec::{IGNORED_BYTES_MAX, OPTIONS_BYTES_MAX, OversizedRules, ReleaseSpec, Sources},
    stored::Named,
    track::{Block, BlockCause, Entry, Guard, HISTORY_MAX, Track, TrackExtension},
    version::{
        INPUTS_MAX, Input, Inputs, JoinRender, PinnedRevision, Placement, Recipe, Render, Version, VersionExtension,
        VersionKey,
    },
};

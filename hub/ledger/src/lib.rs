//! The replicated records of gated rollouts, and the queries on them.
//!
//! `State::apply` stores these records, so a release freezes their layout. The rules that write them are in
//! `windlass-rollout`, and can change without rebuilding the state machine.
//!
//! This crate reads no clock, socket, disk or random number, and contains no message for users.
//!
//! # Where decisions are made
//!
//! | decision | file |
//! |---|---|
//! | whether the sync rules of an Application fit into its record | `spec.rs` |
//! | which rollout commands are currently possible | `action.rs` |

mod action;
mod checks;
mod cluster_values;
pub mod commits;
mod cursor;
mod evidence;
pub mod fleet_map;
mod ledger;
mod member;
mod released;
mod removal;
mod rollout;
mod rules;
mod spec;
mod stored;
mod track;
mod version;
mod waits;

pub use windlass_model::resource::CheckState;
pub use windlass_protocol::{
    rules::{ApprovedSwap, SWAP_BYTES_MAX},
    sync_rules::{IgnoreRule, IgnoredField, Relaxation, SyncRules},
};

pub use self::{
    action::{Action, Refusal, Request, refusal},
    checks::{CHECK_RESULTS_MAX, CheckOutcome, CheckProgress, CheckRules},
    commits::CommitLog,
    cursor::Cursor,
    evidence::{Evidence, PassedStep, StepResult, Witnesses},
    ledger::{Deploy, Ledger, Record, Scope, ScopeHeader, ScopeId, Write},
    member::{
        Failure, FailureReason, LinkHistory, Member, MemberClass, MemberExtension, MemberState, QuarantineScope,
        Rejection,
    },
    removal::{GateHistory, Removal, RemovalGates, RemovalRelease},
    rollout::{
        Cause, DecisionRecord, Halt, IdleReason, IdleStep, Outcome, Pause, Rollout, RolloutExtension, RolloutId, Stage,
        StepRun, Unverified, Wait,
    },
    rules::{Misconfiguration, OnFailure, Plan, Rules, Share, Step},
    spec::{IGNORED_BYTES_MAX, OPTIONS_BYTES_MAX, OversizedRules, ReleaseSpec, Sources, rule_inputs},
    stored::Named,
    track::{Block, BlockCause, Entry, Guard, HISTORY_MAX, Track, TrackExtension},
    version::{
        INPUTS_MAX, Input, Inputs, JoinRender, PinnedRevision, Placement, Recipe, Render, Version, VersionExtension,
        VersionKey,
    },
    waits::{AwaitedStep, DependencyState, PeerState},
};

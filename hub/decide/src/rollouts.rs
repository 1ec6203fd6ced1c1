//! Connects the rollout model ([`windlass_rollout`]) to the hub's state.
//!
//! On the leader, the [`Controller`] collects the facts about each scope, runs the rules and returns commands.
//! `State::apply` only stores them. The other modules turn the ledger into statuses and messages when it is read.
//!
//! [`freezes`] describes freezes, [`images`] finds the versions that each step has verified, and [`step_coverage`] finds
//! steps that select no Application.

mod advice;
mod agents;
mod applications;
pub(crate) mod bypasses;
mod causes;
mod confirmation;
mod controller;
mod dependencies;
mod diff;
mod evidence;
mod explain;
mod fleet;
pub mod freezes;
pub(crate) mod guards;
pub(crate) mod heading;
pub(crate) mod holds;
mod hotfixes;
mod image_checks;
pub mod images;
mod jobs;
mod kept_changes;
mod kept_fields;
mod losses;
mod messages;
mod objects;
mod orders;
mod outlook;
mod passed_steps;
mod peers;
mod refusals;
mod removals;
mod rollbacks;
mod rule_limits;
mod sites;
pub mod step_coverage;
mod swaps;
mod view;
mod wanted_removals;
mod withdrawal;

pub(crate) use self::{
    agents::{add_agent_rules, has_no_attributed_failure, site_rules},
    applications::{add_current_wait, blocker, placement_rejection},
    confirmation::confirmation_rules,
    controller::Preview,
    diff::diff_identity,
    explain::explain,
    hotfixes::{MERGE_ADVICE, release_under_hotfix},
    messages::some,
    peers::scope_title,
    rule_limits::oversized_rules_message,
    swaps::offer_rollout_approval,
};
pub use self::{
    applications::{ChangeGroup, is_tracked_at, step_of},
    bypasses::Bypass,
    causes::HealthQuestion,
    controller::{Controller, JoinWork, Work},
    diff::{DiffBuilder, DiffGroup, DiffMember, ResourceDiff, RolloutDiff, States, changed_resources, rule_states},
    heading::Delay,
    image_checks::ImageMemory,
    outlook::Outlook,
    rollbacks::{ApplicationNames, RollbackGroup, RollbackPreview, RollbackStatus, StepRollback},
    view::{PendingChange, RequestOutcome, RolloutView},
    wanted_removals::WantedRemovals,
};

#[cfg(test)]
pub(crate) mod tests;

//! Commands and transitions of gated Rollouts.

mod audit;
mod candidates;
pub(super) mod checks;
mod decisions;
mod emergency;
mod gates;
mod joining;
mod members;
mod quarantine;
mod releases;
mod rollback_retry;
mod skip_abort;
mod status;
mod successors;
mod unreachable;
mod unrelated_failure;
mod verification;

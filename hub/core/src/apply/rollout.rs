//! Commands and transitions of Rollouts.

pub(crate) mod candidates;
pub(crate) mod checks;
pub(crate) mod decisions;
pub(crate) mod emergency;
pub(crate) mod gates;
pub(crate) mod joining;
pub(crate) mod lifecycle;
pub(crate) mod quarantine;
pub(crate) mod releases;
pub(crate) mod rollback_retry;
pub(crate) mod skip_abort;
pub(crate) mod successors;
pub(crate) mod unreachable;
pub(crate) mod unrelated_failure;
pub(crate) mod verification;

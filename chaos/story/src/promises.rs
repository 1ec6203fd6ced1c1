//! The promises that the product makes to its users, one in each file, as functions of the history.
//!
//! A promise must never fail on a correct product, however slow the machine is. It therefore compares the order of
//! events, and stays silent where the history leaves any doubt.

mod advice;
mod app_rollback;
mod approval;
mod arrival;
mod blame;
mod blockers;
mod canary;
mod cancelled_deletion;
mod checks;
mod cluster_values;
mod commands;
mod convergence;
mod data;
mod deliveries;
mod dependency;
mod deployments;
mod direction;
mod dry_run;
mod evidence;
#[cfg(test)]
mod example;
mod fitness;
mod freeze;
mod gated_healing;
mod healing;
mod hooks;
mod moves;
mod named_data;
mod observed_deletion;
mod operations;
mod pauses;
mod plan;
#[cfg(test)]
mod plant_example;
mod platform_secret;
mod progress;
mod quarantine;
mod restore;
mod review;
mod rollback;
mod rollback_preview;
mod rollout_diff;
mod signed_charts;
mod site_drives;
mod site_dry_run;
mod site_history;
mod site_reports;
mod site_rollback;
mod site_state;
mod site_status;
mod status;
mod succeeded;
mod tolerance;
mod unseen;
mod untouched;
mod volume;

use std::time::Duration;

use self::moves::Move;
pub(crate) use self::{advice::recommended_command, convergence::is_converged, restore::held_tenants};
use crate::history::{History, Request};

/// The time that the system has to keep a promise of the kind [`Timing::Eventually`]. It covers an agent's longest
/// delay between two attempts to reconnect, on a busy machine.
pub(crate) const OBLIGATION_DEADLINE: Duration = Duration::from_secs(90);

pub(crate) const PROMISES: &[Promise] = &[
    restore::PROMISE,
    review::PROMISE,
    freeze::PROMISE,
    fitness::PROMISE,
    untouched::PROMISE,
    unseen::PROMISE,
    platform_secret::PROMISE,
    named_data::PROMISE,
    signed_charts::PROMISE,
    deliveries::PROMISE,
    direction::PROMISE,
    approval::PROMISE,
    evidence::PROMISE,
    checks::PROMISE,
    hooks::PROMISE,
    canary::PROMISE,
    pauses::PROMISE,
    dependency::PROMISE,
    data::PROMISE,
    volume::PROMISE,
    cancelled_deletion::PROMISE,
    observed_deletion::PROMISE,
    quarantine::PROMISE,
    blame::PROMISE,
    tolerance::PROMISE,
    rollback::PROMISE,
    app_rollback::PROMISE,
    deployments::PROMISE,
    healing::PROMISE,
    gated_healing::PROMISE,
    status::PROMISE,
    succeeded::PROMISE,
    plan::PROMISE,
    dry_run::PROMISE,
    operations::PROMISE,
    rollback_preview::PROMISE,
    rollout_diff::PROMISE,
    site_rollback::PROMISE,
    site_drives::PROMISE,
    site_dry_run::PROMISE,
    site_reports::PROMISE,
    site_state::PROMISE,
    site_status::PROMISE,
    site_history::PROMISE,
    advice::PROMISE,
    cluster_values::PROMISE,
    commands::PROMISE,
    progress::PROMISE,
    arrival::PROMISE,
    blockers::PROMISE,
    convergence::PROMISE,
];

#[derive(Debug)]
pub(crate) struct Promise {
    pub(crate) name: &'static str,
    pub(crate) rule: &'static str,
    pub(crate) timing: Timing,
    /// Returns the first violation.
    pub(crate) check: fn(&Record<'_>) -> Option<Violation>,
    /// Continues an example that has converged. With `true`, a planted bug breaks the promise.
    #[cfg(test)]
    example: fn(&mut example::Example, bool),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Timing {
    /// A violation is final.
    Always,
    /// A violation must end by a deadline, if no further action is played.
    Eventually,
}

#[derive(Debug)]
pub(crate) struct Violation {
    /// The affected tenants. An empty list stands for all.
    pub(crate) tenants: Vec<String>,
    pub(crate) message: String,
}

impl Violation {
    fn of_tenant(tenant: &str, message: String) -> Self {
        Self { tenants: vec![tenant.to_owned()], message }
    }

    const fn of_all(message: String) -> Self {
        Self { tenants: Vec::new(), message }
    }
}

/// A history, and the changes that agents have made in it since the first version was installed.
#[derive(Debug)]
pub(crate) struct Record<'a> {
    history: &'a History,
    moves: Vec<Move>,
    /// The moment before which no move is checked against the gates.
    start: usize,
}

impl<'a> Record<'a> {
    pub(crate) fn new(history: &'a History, start: usize) -> Self {
        Self { history, moves: moves::find(history), start }
    }

    /// Returns the moves that only a rollout can have caused, each with the oldest version that explains it.
    fn gated_moves(&self) -> impl Iterator<Item = (&Move, usize)> {
        let gated = self.moves.iter().filter(|it| it.moment >= self.start && !it.is_return && !it.is_manual);
        gated.filter_map(|it| Some((it, it.version?)))
    }
}

/// Returns whether a tenant's Application may have been missing or in deletion at some time from `start` to `end`.
/// Without a tenant, returns the same for the ApplicationSets.
pub(crate) fn was_removed(history: &History, tenant: Option<&str>, start: usize, end: usize) -> bool {
    let start = history.last_converged(start).unwrap_or_default();
    let is_deletion =
        |request: &Request| matches!(request, Request::Delete(it) if it.is_none() || it.as_deref() == tenant);
    let mut blueprints = history.blueprints(history.version_at(start), end);
    history.commands_between(start, end).any(|command| is_deletion(&command.request))
        || blueprints.any(|(_, it)| !tenant.map_or(it.has_sets, |tenant| it.has_application(tenant)))
}

#[cfg(test)]
mod tests {
    use super::{example::Example, *};

    fn violation(promise: &Promise, is_planted: bool) -> Option<Violation> {
        let mut example = Example::converged();
        (promise.example)(&mut example, is_planted);
        (promise.check)(&Record::new(&example.history, 0))
    }

    #[test]
    fn every_promise_detects_its_planted_bug() {
        let silent = PROMISES.iter().filter(|promise| violation(promise, true).is_none());
        assert_eq!(Vec::from_iter(silent.map(|promise| promise.name)), [""; 0]);
    }

    #[test]
    fn no_promise_fails_without_its_planted_bug() {
        let failures = PROMISES.iter().filter_map(|promise| Some((promise.name, violation(promise, false)?.message)));
        assert_eq!(Vec::from_iter(failures), []);
    }
}

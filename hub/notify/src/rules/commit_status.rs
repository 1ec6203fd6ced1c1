//! Decides which built-in trigger sets the commit status of an Application.
//!
//! The built-in templates share one label, and GitHub shows only its newest status. While a destination has been told
//! about a problem, the triggers of a lower rank therefore wait. They send again when the problem has ended.

use super::routes::Route;
use crate::{
    catalogue::{HEALTH_DEGRADED, HEALTH_RECOVERED},
    keys::{KeyLedger, KeyScope, RANKED},
    services::ServiceKind,
    subscriptions::Destination,
};

/// The triggers whose status is red, the highest rank first.
const PROBLEMS: [&str; 2] = ["on-sync-failed", HEALTH_DEGRADED];
/// The trigger that sets no status. An Application does not record which commit has failed to render.
const SYNC_UNKNOWN: &str = "on-sync-status-unknown";
/// The triggers whose status is pending or green.
const PROGRESS: [&str; 4] = ["on-sync-running", "on-sync-succeeded", "on-deployed", HEALTH_RECOVERED];

/// Returns the position of a route that sets the built-in commit status. Routes must be evaluated in this order.
pub(super) fn rank(route: &Route<'_>) -> Option<usize> {
    let position = PROBLEMS.into_iter().chain(PROGRESS).position(|name| name == route.name)?;
    let sets_status = route.trigger.is_built_in
        && route.subscribers.keys().any(|destination| is_github(route, destination))
        && has_built_in_templates(route);
    sets_status.then_some(position)
}

/// Returns whether a route sets the built-in commit status at a destination.
pub(super) fn is_ranked(route: &Route<'_>, destination: &Destination) -> bool {
    is_github(route, destination) && rank(route).is_some()
}

fn has_built_in_templates(route: &Route<'_>) -> bool {
    route.trigger.conditions.iter().all(|condition| {
        route.settings.find_templates(&condition.send).is_ok_and(|found| found.iter().all(|it| it.is_built_in))
    })
}

/// Returns whether a route must wait for the end of a problem of `revision`, which is empty if it is unknown. If so, its
/// keys are removed, so that it sends again. A route of [`SYNC_UNKNOWN`] with built-in templates never sends.
pub(super) fn postpone(
    route: &Route<'_>,
    all: &[Route<'_>],
    destination: &Destination,
    revision: &str,
    ledger: &mut KeyLedger,
) -> bool {
    if !is_github(route, destination) {
        return false;
    }
    if route.name == SYNC_UNKNOWN {
        return has_built_in_templates(route);
    }
    let Some(own) = rank(route) else { return false };
    let tenant = route.settings.tenant();
    let keys_of = |trigger: &str| {
        let suffix = KeyScope { tenant, trigger, destination }.built_in_suffix();
        ledger.find(|key| key.ends_with(&suffix))
    };
    let is_outranked = all.iter().any(|other| {
        other.settings.tenant() == tenant
            && other.subscribers.contains_key(destination)
            && rank(other).is_some_and(|position| position < own.min(PROBLEMS.len()))
            && keys_of(&other.name).iter().any(|key| key.trim_start_matches(RANKED).starts_with(revision))
    });
    // The keys of the recovery also record that there was an outage.
    if is_outranked && route.name != HEALTH_RECOVERED {
        let sent = keys_of(&route.name);
        sent.iter().for_each(|key| ledger.reset(key));
    }
    is_outranked
}

fn is_github(route: &Route<'_>, destination: &Destination) -> bool {
    route.settings.service(&destination.service).is_some_and(|service| service.kind() == ServiceKind::Github)
}

//! Makes new bundles and deletions wait for other Applications on the same cluster.
//!
//! The caller copies the [`crate::sync::DependencyStatus`] of each Application in [`crate::Reconciler::awaited_applications`] to the waiting
//! reconciler, before each poll and whenever another reconciler was polled or removed. No hub is involved.
//!
//! Only the start of a sync waits. Self-heal continues with the applied bundle, and rollbacks start at once.

use windlass_formats::command;
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::{BY_STEP_OPTION, OVERRIDE_OPTION},
    status::blocker::{Blocker, Reason},
};
use windlass_protocol::{
    dependencies::DependencyRules,
    message::{BundleRef, Cascade, Operation as RequestedOperation},
};

use crate::sync::{
    comparison::view::View,
    inputs::{Inputs, record::Record},
};

/// The maximum number of Applications that one message names.
const NAMED_MAX: usize = 3;

/// Returns the Applications whose status the next poll needs.
pub(crate) fn awaited<'a>(view: View<'a>, record: &Record) -> &'a [NamespacedName] {
    let Some(rules) = view.inputs.rules.dependencies.as_deref() else { return &[] };
    let requested = view.inputs.pending_request(record).is_some();
    let is_new =
        view.inputs.assignment.released.as_ref().is_some_and(|released| is_update(view, record, released.digest));
    match record.ending {
        Some(_) => &rules.deleted_after,
        None if requested || is_new => &rules.requires,
        None => &[],
    }
}

/// Returns the applied bundle, unless only the hub's memory of an earlier cluster says that it is applied.
pub(crate) fn installed<'a>(view: View<'_>, record: &'a Record) -> Option<&'a BundleRef> {
    record.applied.as_ref().filter(|_| record.sequence > 0 || view.cache.ours().next().is_some())
}

/// Returns whether syncing `bundle` deploys something new, as opposed to repeating a sync or rolling back.
fn is_update(view: View<'_>, record: &Record, bundle: Digest) -> bool {
    let last_good = view.inputs.assignment.last_good.as_ref().map(|good| good.digest);
    installed(view, record).is_none_or(|installed| {
        ![Some(installed.digest), view.inputs.rules.rollback_target, last_good].contains(&Some(bundle))
            && !record.is_rolled_back_at_site()
    })
}

/// Returns why an update to `bundle` must wait.
pub(crate) fn sync_obstacle(view: View<'_>, rules: &DependencyRules, bundle: Digest) -> Option<Blocker> {
    let command = command!("windlass app sync {} --override", view.inputs.assignment.application).to_string();
    let wait = |message: String| Some(Blocker::new(Reason::Dependency, message).ended_by(command));
    if !rules.blocked.is_empty() {
        return wait(format!("waiting for dependencies: {}", rules.blocked));
    }
    let Some(position) = rules.position_of(bundle) else {
        return wait("waiting for the hub to render the dependencies at the same commit".to_owned());
    };
    let obstacles = rules.requires.iter().filter_map(|name| {
        let absent = || Some("has not arrived on the cluster".to_owned());
        let why = view.inputs.dependencies.get(name).map_or_else(absent, |status| status.obstacle(position))?;
        Some(format!("{name} {why}"))
    });
    wait(format!("waiting for dependencies: {}", listed(obstacles)?))
}

/// Returns the released bundle, if it is an update whose first automated sync has yet to start.
pub(crate) fn released_update(view: View<'_>, record: &Record) -> Option<Digest> {
    let released = view.inputs.assignment.released.as_ref()?.digest;
    let is_attempted = record.attempt.as_ref().is_some_and(|attempt| attempt.digest == released);
    if (is_attempted && record.sequence > 0) || !is_update(view, record, released) { None } else { Some(released) }
}

/// Returns the bundle of a requested sync, if it is an update without `--override`.
pub(crate) fn requested_update(view: View<'_>, record: &Record, requested: &RequestedOperation) -> Option<Digest> {
    let has = |wanted: &str| requested.sync_options.iter().any(|option| option == wanted);
    let bundle = requested.bundle.as_ref().or(view.inputs.assignment.released.as_ref())?.digest;
    let is_target = view.inputs.assignment.target.as_ref().is_some_and(|target| target.digest == bundle);
    let is_rollback =
        requested.bundle.is_some() && !is_target && !has(BY_STEP_OPTION) && installed(view, record).is_some();
    if requested.dry_run || is_rollback || has(OVERRIDE_OPTION) || !is_update(view, record, bundle) {
        None
    } else {
        Some(bundle)
    }
}

/// Returns why the deletion of the Application's resources must wait.
pub(crate) fn deletion_obstacle(inputs: &Inputs, record: &Record) -> Option<String> {
    let rules = inputs.rules.dependencies.as_deref().filter(|_| record.ending != Some(Cascade::Orphan))?;
    let remaining = rules.deleted_after.iter().filter(|name| inputs.dependencies.contains_key(*name));
    let names = listed(remaining.map(ToString::to_string))?;
    Some(format!(
        "deletion waits for the dependants of this Application: {names}. Delete them, or remove the dependency"
    ))
}

/// Joins the first items and counts the rest. Returns `None` if there are none.
fn listed(mut items: impl Iterator<Item = String>) -> Option<String> {
    let named: Vec<String> = items.by_ref().take(NAMED_MAX).collect();
    let list = Some(named.join(", ")).filter(|list| !list.is_empty())?;
    Some(match items.count() {
        0 => list,
        more => format!("{list} and {more} more"),
    })
}

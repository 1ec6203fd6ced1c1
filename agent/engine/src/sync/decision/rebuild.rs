//! Finds out whether the cluster was rebuilt, after an agent without a checkpoint has recalled the hub's last status report.
//!
//! That report can describe a cluster that no longer exists. Its sync attempt is then forgotten, so that automated sync
//! runs again with its hooks. The applied bundle is kept, because a freeze lets a cluster return to the version that it ran.
//! A rollout step requests its sync only once, so the agent repeats that too.
//!
//! Invariant: an attempt is forgotten only if the Application tracks no object, and there is evidence of a loss. An empty
//! cluster alone is none: hooks and finished Jobs remove themselves, and a user may have deleted the resources earlier.

use std::collections::BTreeSet;

use windlass_formats::{json, time::Millis};
use windlass_model::manifest::ResourceKey;
use windlass_protocol::{message::BundleRef, rules::LastReportedStatus};

use crate::{
    resume::RebuildCheck,
    scope::ResolvedManifest,
    sync::{
        comparison::{
            observe::{self, system_namespace},
            view::View,
        },
        inputs::{live_cache::CacheLookup, record::Record},
    },
};

/// Starts the check for a reconciler that has recalled `last`.
pub(crate) fn recall(record: &mut Record, last: &LastReportedStatus) {
    let mut missing: BTreeSet<ResourceKey> = last.resources.differing.iter().cloned().collect();
    for key in &last.resources.modified {
        missing.remove(key);
    }
    record.edit().rebuild_check = Some(RebuildCheck {
        was_installed: last.applied.is_some() || last.resources.desired.iter().any(|key| !missing.contains(key)),
        missing,
        synced_at: last.operation.as_ref().map(|operation| operation.finished_at.unwrap_or(operation.started_at)),
        needs_cluster_age: false,
        is_synced_by_steps: last.is_synced_by_steps,
    });
}

/// Ends the check once the cluster has been read. Returns the key of an object that must be read before it can end.
pub(crate) fn update(view: View<'_>, record: &mut Record) -> Option<ResourceKey> {
    let check = record.rebuild_check.as_ref()?;
    let is_manual = view.inputs.assignment.policy.automated.is_none() && !check.is_synced_by_steps;
    if is_manual || view.cache.ours().next().is_some() {
        record.edit().rebuild_check = None;
        return None;
    }
    let released = view.inputs.assignment.released.as_ref()?.digest;
    if record.running.is_some() || !observe::is_ready(view, record, released) {
        return None;
    }
    let comparison = view.bundles.comparison(released)?;
    let items = comparison.placed.items.values().map(|item| &**item);
    let is_absent = |item: &&ResolvedManifest| matches!(view.cache.find(&item.key), CacheLookup::Absent);
    let absent: Vec<&ResolvedManifest> = items.filter(is_absent).collect();
    let is_lost = |item: &&ResolvedManifest| !check.missing.contains(&*item.key) && !may_remove_itself(item);
    let is_rebuilt = (check.was_installed && absent.iter().any(is_lost)) || is_newer_than_sync(view, check);
    let has_absent = !absent.is_empty() || !comparison.jobs.removed.is_empty();
    if has_absent && is_rebuilt {
        // A release that the old cluster never synced waits for its own request.
        let repeats_step = check.is_synced_by_steps && record.attempt.as_ref().is_some_and(|it| it.digest == released);
        let point = record.edit();
        point.repeats_step = repeats_step;
        point.expiring_jobs.clear();
        (point.attempt, point.rebuild_check, point.first_sync) = (None, None, Some(released));
    } else if has_absent && check.synced_at.is_some() && !check.needs_cluster_age {
        record.edit().rebuild_check.as_mut()?.needs_cluster_age = true;
        return Some(system_namespace());
    } else if comparison.is_known() {
        record.edit().rebuild_check = None;
    }
    None
}

/// Returns the released bundle, if a rebuilt cluster must now repeat the sync of its rollout step.
pub(crate) fn due_step_sync(view: View<'_>, record: &Record) -> Option<BundleRef> {
    let released = view.inputs.assignment.released.as_ref()?;
    let is_due = record.repeats_step
        && record.first_sync == Some(released.digest)
        && record.attempt.is_none()
        && view.inputs.pending_request(record).is_none()
        && observe::is_ready(view, record, released.digest);
    is_due.then(|| released.clone())
}

/// Returns whether the cluster was created after the Application's last operation.
fn is_newer_than_sync(view: View<'_>, check: &RebuildCheck) -> bool {
    let Some(system) = view.cache.object(&system_namespace()) else { return false };
    let system = system.parse_fields(&["metadata"]);
    let created_at = Millis::parse_rfc3339(json::text(&system, &["metadata", "creationTimestamp"]));
    created_at.zip(check.synced_at).is_some_and(|(created_at, synced_at)| created_at > synced_at)
}

/// Returns whether Kubernetes deletes the resource after it has finished.
fn may_remove_itself(item: &ResolvedManifest) -> bool {
    match (item.key.group.as_str(), item.key.kind.as_str()) {
        ("batch", "Job") => {
            json::at(&item.manifest.parse_fields(&["spec"]), &["spec", "ttlSecondsAfterFinished"]).is_some()
        }
        ("", "Pod") => true,
        _ => false,
    }
}

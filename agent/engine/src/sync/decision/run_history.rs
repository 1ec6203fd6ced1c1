//! Reports which Jobs and hooks have run, and recalls that for an agent without a checkpoint. The cluster does not show it, and
//! the manifests that ran may have left the assignment by then.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use windlass_model::manifest::ResourceKey;
use windlass_protocol::rules::LastReportedStatus;

use crate::{
    applied::Fingerprint,
    resume::{AppliedHooks, ExpiringJob},
    site::NOT_INSTALLED,
    sync::inputs::record::Record,
};

/// The reported part of the resume point. Its fingerprints are keyed, so they reveal no secret value.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct RunHistory {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    jobs: Vec<ExpiringJob>,
    /// The hooks of the last successful sync, if they are known.
    #[serde(skip_serializing_if = "Option::is_none")]
    hooks: Option<BTreeSet<Fingerprint>>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_of_release: bool,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    skipped_hooks: BTreeSet<ResourceKey>,
    /// The run IDs of the hooks that the running operation has completed, once an attempt has failed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    done: Vec<String>,
}

/// Returns the history as JSON.
pub(crate) fn report(record: &Record) -> String {
    let is_current = |known: &&AppliedHooks| record.applied.as_ref().is_none_or(|it| it.digest == known.bundle);
    let hooks = record.applied_hooks.as_ref().filter(is_current);
    let retried = record.running.as_ref().filter(|it| it.retries > 0 || it.failure.is_some());
    let history = RunHistory {
        jobs: record.expiring_jobs.clone(),
        hooks: hooks.map(|it| it.hooks.clone()),
        is_of_release: hooks.is_some_and(|it| it.is_of_release),
        skipped_hooks: record.skipped_hooks.clone(),
        done: retried.map(|it| it.done.clone()).unwrap_or_default(),
    };
    // These types always serialize.
    serde_json::to_string(&history).unwrap_or_default()
}

/// Restores the history from the last report that the hub received. The running operation must have been recalled already.
pub(crate) fn recall(record: &mut Record, last: &LastReportedStatus) {
    let history: RunHistory = serde_json::from_str(&last.resources.comparison.runs).unwrap_or_default();
    let RunHistory { jobs, hooks, is_of_release, skipped_hooks, mut done } = history;
    // If the report has a bundle that was not synced, and no hooks, every hook may have changed.
    let was_behind = last.applied.zip(last.target).is_some_and(|(applied, target)| applied != target);
    let bundle = last.applied.unwrap_or(*NOT_INSTALLED);
    let point = record.edit();
    point.applied_hooks =
        hooks.or_else(|| was_behind.then(BTreeSet::new)).map(|hooks| AppliedHooks { bundle, hooks, is_of_release });
    (point.expiring_jobs, point.skipped_hooks) = (jobs, skipped_hooks);
    if let Some(running) = &mut point.running {
        // The hub can have the details of an earlier operation.
        let operation = format!("{}/{}/", point.uid, running.run);
        done.retain(|run| run.starts_with(&operation));
        running.done = done;
    }
}

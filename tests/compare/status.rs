//! Watches the status that a product shows for its Applications, and records when each one last became Synced and Healthy.

use std::{
    collections::HashMap,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Instant,
};

use anyhow::{Context as _, Result, ensure};
use futures::StreamExt as _;
use kube::{Api, api::DynamicObject};
use kube_runtime::{WatchStreamExt as _, watcher};
use serde_json::Value;
use tokio::task::JoinSet;
use windlass_tests::wait_until;

use crate::observer::STEP_TIMEOUT;

/// The part of a status that a pipeline waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Status {
    /// Whether an Application is Synced and Healthy and its hooks have finished, or whether a Kustomization is Ready.
    pub(crate) is_settled: bool,
    commit: String,
}

impl Status {
    pub(crate) fn of_application(object: &Value) -> Self {
        let read = |pointer: &str| object.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
        let is_settled = (read("/status/sync/status"), read("/status/health/status")) == ("Synced", "Healthy")
            && read("/status/operationState/phase") != "Running";
        Self { is_settled, commit: read("/status/sync/revision").to_owned() }
    }

    pub(crate) fn of_kustomization(object: &Value) -> Self {
        let is = |condition: &Value, field: &str, value: &str| condition.get(field).is_some_and(|it| it == value);
        let mut conditions = object.pointer("/status/conditions").and_then(Value::as_array).into_iter().flatten();
        let is_settled = conditions.any(|it| is(it, "type", "Ready") && is(it, "status", "True"));
        // A revision has the form `main@sha1:COMMIT`.
        let revision = object.pointer("/status/lastAppliedRevision").and_then(Value::as_str).unwrap_or_default();
        Self { is_settled, commit: revision.rsplit(':').next().unwrap_or_default().to_owned() }
    }
}

/// The status with which a step ends.
pub(crate) struct ExpectedStatus<'a> {
    /// The Applications that the step affects.
    pub(crate) applications: &'a [String],
    /// The commit that they must show, if the step has one.
    pub(crate) commit: Option<&'a str>,
}

/// The latest status of one Application, and the times at which its parts last changed.
#[derive(Debug)]
struct ShownStatus {
    status: Status,
    settled_at: Instant,
    commit_at: Instant,
}

/// The statuses by the name of their Application.
#[derive(Debug, Default)]
struct Statuses(HashMap<String, ShownStatus>);

impl Statuses {
    fn record(&mut self, name: String, status: Status, now: Instant) {
        let first = || ShownStatus { status: status.clone(), settled_at: now, commit_at: now };
        let shown = self.0.entry(name).or_insert_with(first);
        if shown.status.is_settled != status.is_settled {
            shown.settled_at = now;
        }
        if shown.status.commit != status.commit {
            shown.commit_at = now;
        }
        shown.status = status;
    }

    /// Returns the time since which all Applications have shown the expected status, but no time before `earliest`.
    fn shown_since(&self, expected: &ExpectedStatus<'_>, earliest: Instant) -> Result<Instant> {
        let mut latest = earliest;
        for name in expected.applications {
            let shown = self.0.get(name).with_context(|| format!("{name} does not exist"))?;
            let has_commit = expected.commit.is_none_or(|commit| commit == shown.status.commit);
            ensure!(shown.status.is_settled && has_commit, "{name} has {:?}", shown.status);
            latest = latest.max(shown.settled_at);
            if expected.commit.is_some() {
                latest = latest.max(shown.commit_at);
            }
        }
        Ok(latest)
    }
}

/// The watches on a product's API, which stop when this value is dropped.
pub(crate) struct StatusObserver {
    statuses: Arc<Mutex<Statuses>>,
    _watches: JoinSet<()>,
}

impl StatusObserver {
    /// Starts one watch on each API. `read` returns the status of an object.
    pub(crate) fn start(apis: Vec<Api<DynamicObject>>, read: fn(&Value) -> Status) -> Self {
        let (statuses, mut watches) = (Arc::default(), JoinSet::new());
        for api in apis {
            watches.spawn(record(api, read, Arc::clone(&statuses)));
        }
        Self { statuses, _watches: watches }
    }

    /// Waits for a status, and returns the time since which it has been shown, but no time before `earliest`.
    pub(crate) async fn wait_for(&self, expected: &ExpectedStatus<'_>, earliest: Instant) -> Result<Instant> {
        wait_until(STEP_TIMEOUT, "the status of the Applications", async || {
            lock(&self.statuses).shown_since(expected, earliest).map(Some)
        })
        .await
    }
}

fn lock(statuses: &Mutex<Statuses>) -> MutexGuard<'_, Statuses> {
    statuses.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn record(api: Api<DynamicObject>, read: fn(&Value) -> Status, statuses: Arc<Mutex<Statuses>>) {
    let mut objects = pin!(watcher(api, watcher::Config::default()).default_backoff().applied_objects());
    while let Some(object) = objects.next().await {
        match object {
            Ok(object) => {
                let status = read(&object.data);
                lock(&statuses).record(object.metadata.name.unwrap_or_default(), status, Instant::now());
            }
            Err(error) => {
                eprintln!("warning: the watch of the status failed, so the current time may be too high: {error}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::*;

    #[test]
    fn a_step_ends_when_its_applications_have_last_reached_the_expected_status() {
        let (start, mut statuses, applications) = (Instant::now(), Statuses::default(), ["shop".to_owned()]);
        let mut show = |second: u64, name: &str, is_settled: bool, commit: &str| {
            let status = Status { is_settled, commit: commit.to_owned() };
            statuses.record(name.to_owned(), status, start + Duration::from_secs(second));
            [Some("new"), None].map(|commit| {
                let since = statuses.shown_since(&ExpectedStatus { applications: &applications, commit }, start);
                since.ok().map(|since| (since - start).as_secs())
            })
        };
        assert_eq!(show(1, "other", true, "new"), [None, None]);
        assert_eq!(show(2, "shop", true, "old"), [None, Some(2)]);
        assert_eq!(show(3, "shop", true, "new"), [Some(3), Some(2)]);
        assert_eq!(show(4, "shop", false, "new"), [None, None]);
        assert_eq!(show(5, "shop", true, "new"), [Some(5), Some(5)]);
        assert_eq!(show(6, "shop", true, "new"), [Some(5), Some(5)]);
        assert_eq!(show(7, "other", false, "new"), [Some(5), Some(5)]);
    }

    #[test]
    fn a_kustomization_is_settled_while_it_is_ready() {
        for (ready, is_settled) in [("True", true), ("Unknown", false)] {
            let conditions = json!([{"type": "Reconciling", "status": "True"}, {"type": "Ready", "status": ready}]);
            let object = json!({"status": {"conditions": conditions, "lastAppliedRevision": "main@sha1:abc"}});
            assert_eq!(Status::of_kustomization(&object), Status { is_settled, commit: "abc".to_owned() });
        }
    }
}

//! Enforces a rollout's `minReady`: detects a container that the release started and that restarts too early.
//!
//! A workload without a readiness probe looks available between restarts, so its Pods are listed. The times that are
//! compared come from the cluster where possible, because the agent's clock can differ.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::Value;
use windlass_formats::{
    json::{self, text},
    time::Millis,
};
use windlass_model::{manifest::ResourceKey, status::HealthStatus};

use crate::{
    action::{Action, Work},
    resume::{Cause, StartedWorkloads},
    sync::{
        comparison::{
            findings::ResourceComparison,
            pod_list::{WORKLOAD_KINDS, selected_by},
            view::View,
        },
        inputs::{
            Inputs,
            record::Record,
            schedule::{Purpose, Schedule},
        },
    },
    takeover::last_written,
    tracking,
};

/// The interval at which a workload's Pods are listed while its containers are new.
const LIST_INTERVAL: Millis = Millis(1_000);
/// The interval once a workload has been healthy for `minReady`, or if its Pods cannot be listed.
const IDLE_LIST_INTERVAL: Millis = Millis(30_000);
/// The shortest time between two lists of one Application, however many workloads it has.
const LIST_GAP_MIN: Millis = Millis(100);

/// The schedule for listing the Pods of the workloads that the release started.
#[derive(Debug, Default)]
pub(crate) struct RestartChecks {
    workloads: BTreeMap<ResourceKey, RestartCheck>,
    /// The earliest time for the next list of any workload.
    next_list: Millis,
}

/// The schedule for listing one workload's Pods.
#[derive(Clone, Copy, Debug, Default)]
struct RestartCheck {
    next: Millis,
    healthy_since: Option<Millis>,
}

impl RestartChecks {
    /// Forgets the started workloads once their release has been replaced or has passed its step. Returns whether an
    /// early restart was forgotten with them.
    pub(crate) fn expire(&mut self, inputs: &Inputs, record: &mut Record) -> bool {
        let is_over =
            |it: &StartedWorkloads| it.ordinal != inputs.assignment.ordinal || inputs.rules.min_ready.is_none();
        if !record.started.as_ref().is_some_and(is_over) {
            return false;
        }
        self.workloads.clear();
        record.edit().started.take().is_some_and(|expired| expired.early_restart.is_some())
    }

    /// Returns a request for the Pods of the started workload whose check has been due the longest.
    pub(crate) fn poll(
        &mut self,
        view: View<'_>,
        record: &mut Record,
        schedule: &mut Schedule,
        now: Millis,
    ) -> Option<Action> {
        let min_ready = view.inputs.rules.min_ready?;
        let started = record.started.as_ref().filter(|started| started.early_restart.is_none())?;
        let comparison = view.bundles.comparison(view.inputs.assignment.released.as_ref()?.digest)?;
        if schedule.in_flight().any(|purpose| matches!(purpose, Purpose::Restarts(_))) {
            return None;
        }
        // A workload that is out of sync has not been written yet, so it has only older Pods.
        let written =
            started.workloads.iter().filter(|key| comparison.verdict(key) == Some(&ResourceComparison::Synced));
        let next = |key: &ResourceKey| self.workloads.get(key).map_or(Millis(0), |check| check.next);
        let (due, owner) = written.map(|key| (next(key), key)).min()?;
        let (due, owner) = (due.max(self.next_list), owner.clone());
        if now < due {
            schedule.wake(due);
            return None;
        }
        let is_healthy = view.status_of(&owner) == Some(HealthStatus::Healthy);
        let check = self.workloads.entry(owner.clone()).or_default();
        check.healthy_since = is_healthy.then(|| check.healthy_since.unwrap_or(now));
        let is_idle = check.healthy_since.is_some_and(|since| now.since(since) > min_ready.plus(LIST_INTERVAL));
        check.next = now.plus(if is_idle { IDLE_LIST_INTERVAL } else { LIST_INTERVAL });
        self.next_list = now.plus(LIST_GAP_MIN);
        let live = view.cache.object(&owner)?.parse();
        if owner.kind == "Pod" {
            note_early_restart(record, find_early_restart(&live, min_ready));
            schedule.wake(self.next_list);
            return None;
        }
        let (uid, selector) =
            (tracking::uid(&live).to_owned(), selected_by(&live, &["spec", "selector", "matchLabels"]));
        Some(schedule.start(Work::Pods { owner: owner.clone(), uid, selector }, Purpose::Restarts(owner)))
    }

    /// Evaluates the Pods of a started workload. `pods` is `None` if they could not be listed.
    pub(crate) fn settle(
        &mut self,
        view: View<'_>,
        record: &mut Record,
        key: &ResourceKey,
        pods: Option<&[Arc<Value>]>,
        now: Millis,
    ) {
        // Without a check, the list was requested for an earlier release.
        let Some((check, min_ready)) = self.workloads.get_mut(key).zip(view.inputs.rules.min_ready) else { return };
        let Some(pods) = pods else {
            check.next = now.plus(IDLE_LIST_INTERVAL);
            return;
        };
        let Some(workload) = view.cache.object(key).map(|live| live.parse_fields(&["metadata"])) else { return };
        // An admission webhook can remove `managedFields`.
        let written = last_written(&workload).or_else(|| record.started.as_ref().map(|started| started.since));
        let is_new = |pod: &Value| time(pod, &["metadata", "creationTimestamp"]) >= written;
        let mut started = pods.iter().filter(|pod| is_new(pod) && is_pod_of(pod, key));
        note_early_restart(record, started.find_map(|pod| find_early_restart(pod, min_ready)));
    }
}

/// Records the workloads that a sync of the released bundle is about to change. `changed` are all resources that it
/// changes.
pub(crate) fn note_started_workloads<'a>(
    inputs: &Inputs,
    record: &mut Record,
    changed: impl Iterator<Item = &'a ResourceKey>,
) {
    let Some(running) = record.running.as_ref().filter(|it| !matches!(it.cause, Cause::Heal(_))) else {
        return;
    };
    let is_released = inputs.assignment.released.as_ref().is_some_and(|it| it.digest == running.bundle.digest);
    if !is_released || inputs.rules.min_ready.is_none() || !inputs.environment.settings.looks_at_pods {
        return;
    }
    // Kubernetes truncates timestamps to seconds.
    let (ordinal, since) = (inputs.assignment.ordinal, Millis::from_secs(running.started_at.as_secs()));
    for key in changed.filter(|key| runs_containers(key)) {
        record.update(|point| {
            let new = || StartedWorkloads { ordinal, since, ..StartedWorkloads::default() };
            point.started.get_or_insert_with(new).workloads.insert(key.clone())
        });
    }
}

/// Returns the description of a container of the current release that restarted too early.
pub(crate) fn early_restart<'a>(inputs: &Inputs, record: &'a Record) -> Option<&'a str> {
    let started = record.started.as_ref().filter(|started| started.ordinal == inputs.assignment.ordinal)?;
    inputs.rules.min_ready.and(started.early_restart.as_deref())
}

fn note_early_restart(record: &mut Record, found: Option<String>) {
    record.update(|point| {
        let Some(started) = point.started.as_mut().filter(|_| found.is_some()) else { return false };
        started.early_restart = found;
        true
    });
}

/// Returns whether the resource keeps containers running. The containers of a Job are meant to exit.
fn runs_containers(key: &ResourceKey) -> bool {
    match key.group.as_str() {
        "apps" => WORKLOAD_KINDS.contains(&key.kind.as_str()),
        "argoproj.io" => key.kind == "Rollout",
        "" => key.kind == "Pod",
        _ => false,
    }
}

/// Returns whether the workload owns the Pod, directly or through a ReplicaSet. Its selector can also match the Pods of
/// hooks and of other workloads.
fn is_pod_of(pod: &Value, workload: &ResourceKey) -> bool {
    items(pod, &["metadata", "ownerReferences"]).any(|owner| match (text(owner, &["kind"]), text(owner, &["name"])) {
        (kind, name) if kind == workload.kind => name == workload.name,
        ("ReplicaSet", name) => name.rsplit_once('-').is_some_and(|(prefix, _)| prefix == workload.name),
        _ => false,
    })
}

/// Describes a container of the Pod that ran for at most `min_ready` and was restarted, or is about to be.
fn find_early_restart(pod: &Value, min_ready: Millis) -> Option<String> {
    if tracking::is_terminating(pod) || matches!(text(pod, &["status", "phase"]), "Succeeded" | "Failed") {
        return None;
    }
    // The spec is absent from the Pods of workloads, whose policy is always `Always`.
    let always_restarts = matches!(text(pod, &["spec", "restartPolicy"]), "" | "Always");
    let init = items(pod, &["status", "initContainerStatuses"]).map(|container| (container, false));
    let main = items(pod, &["status", "containerStatuses"]).map(|container| (container, always_restarts));
    init.chain(main).find_map(|(container, restarts_after_exit)| {
        let current = json::at(container, &["state", "terminated"]).filter(|_| restarts_after_exit);
        let mut exits = json::at(container, &["lastState", "terminated"]).into_iter().chain(current);
        let exit = exits.find(|exit| run_time(exit) <= min_ready)?;
        let code = json::at(exit, &["exitCode"]).and_then(Value::as_i64).unwrap_or_default();
        Some(format!(
            "container {} of Pod {} restarted within minReady ({} s), the time for which a rollout watches for \
             restarts: it exited with code {code} after {} s",
            text(container, &["name"]),
            text(pod, &["metadata", "name"]),
            min_ready.as_secs(),
            run_time(exit).as_secs(),
        ))
    })
}

/// Returns how long a terminated container ran. A container that failed to start has no start time, or the Unix epoch.
fn run_time(exit: &Value) -> Millis {
    let started = time(exit, &["startedAt"]).filter(|started| *started > Millis(0));
    started.zip(time(exit, &["finishedAt"])).map_or(Millis(0), |(started, finished)| finished.since(started))
}

fn time(object: &Value, path: &[&str]) -> Option<Millis> {
    Millis::parse_rfc3339(text(object, path))
}

fn items<'a>(object: &'a Value, path: &[&str]) -> std::slice::Iter<'a, Value> {
    json::at(object, path).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default().iter()
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use windlass_model::manifest::FIELD_MANAGER;

    use super::*;

    #[test]
    fn only_the_agents_own_write_dates_a_workload() {
        let entry = |manager: &str, seconds| json!({"manager": manager, "time": Millis::from_secs(seconds).rfc3339()});
        let workload = json!({"metadata": {"managedFields": [entry(FIELD_MANAGER, 5), entry("kubectl", 9)]}});
        assert_eq!(last_written(&workload), Some(Millis(5_000)));
    }

    #[test]
    fn an_exit_counts_only_if_the_container_will_be_restarted() {
        let exited = json!([{"name": "main", "state": {"terminated": {"exitCode": 0}}}]);
        for (pod, counts) in [
            (json!({"status": {"containerStatuses": exited}}), true),
            (json!({"status": {"initContainerStatuses": exited}}), false),
            (json!({"status": {"phase": "Failed", "containerStatuses": exited}}), false),
            (json!({"spec": {"restartPolicy": "Never"}, "status": {"containerStatuses": exited}}), false),
        ] {
            assert_eq!(find_early_restart(&pod, Millis(10_000)).is_some(), counts, "{pod}");
        }
    }
}

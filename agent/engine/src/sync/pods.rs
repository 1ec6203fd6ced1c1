//! Inspects the Pods of workloads that do not become ready. A crashing container or an image that cannot be pulled
//! makes the workload Degraded in status reports. Sync waves use only the workload's own health.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::Value;
use windlass_protocol::{
    json::{self, text},
    manifest::ResourceKey,
    status::{Health, HealthStatus},
    time::Millis,
};

use super::{Reconciler, outcome::Purpose};
use crate::{
    action::{Action, Work},
    pair,
};

/// The result of inspecting one workload's Pods.
#[derive(Clone, Debug, Default)]
pub(super) struct Seen {
    looks: u32,
    next: Millis,
    /// The time since which a container has been failing, and its error.
    failing: Option<(Millis, Failing)>,
    /// The manual step that is needed before Kubernetes continues the update.
    advice: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Failing {
    message: String,
    restarts: i64,
}

impl Reconciler {
    /// Returns a request for the Pods of a workload whose next inspection is due.
    pub(super) fn poll_pods(&mut self, now: Millis) -> Option<Action> {
        if !self.environment.settings.looks_at_pods {
            return None;
        }
        let waits = |health: Option<&Health>| health.is_some_and(|health| health.status == HealthStatus::Progressing);
        let waiting = self.world.ours().filter(|(key, live)| {
            KINDS.contains(&&*key.kind) && key.group == "apps" && waits(live.health.as_ref().map(|(health, _)| health))
        });
        let waiting: Vec<ResourceKey> = waiting.map(|(key, _)| key.clone()).collect();
        self.pods.retain(|key, _| waiting.contains(key));
        let (mut due, mut wake) = (None, None);
        for key in waiting {
            let seen =
                self.pods.entry(key.clone()).or_insert_with(|| Seen { next: now.plus(FIRST_LOOK), ..Seen::default() });
            if seen.next > now {
                wake = Some(wake.map_or(seen.next, |known: Millis| known.min(seen.next)));
            } else if due.is_none() {
                seen.looks = seen.looks.saturating_add(1);
                seen.next = now.plus(Millis((FIRST_LOOK.0 << seen.looks.min(4)).min(LOOK_EVERY_MAX.0)));
                due = Some(key);
            }
        }
        if let Some(wake) = wake {
            self.wake(wake);
        }
        let Some(owner) = due else { return self.poll_endpoints(now) };
        let live = self.world.object(&owner)?;
        let (uid, selector) =
            (pair::uid(live).to_owned(), selected_by(&live.parse(), &["spec", "selector", "matchLabels"]));
        Some(self.act(Work::Pods { owner: owner.clone(), uid, selector }, Purpose::Look(owner)))
    }

    /// Records the result of listing the Pods of a workload or Service.
    pub(super) fn settle_look(&mut self, key: &ResourceKey, pods: &[Arc<Value>], now: Millis) {
        self.settle_endpoints(key, pods);
        let Some(seen) = self.pods.get_mut(key) else { return };
        let set = self.world.object(key).filter(|_| key.kind == "StatefulSet");
        seen.advice = set.and_then(|set| advice(&set.parse(), pods));
        let found = newest(pods).into_iter().find_map(failing);
        seen.failing = found.map(|found| (seen.failing.as_ref().map_or(now, |(since, _)| *since), found));
        if let Some((since, _)) = seen.failing {
            let judged = since.plus(PATIENCE);
            self.wake(judged.max(now));
        }
    }

    /// Returns a workload's or Service's health, adjusted for the state of its Pods.
    pub(super) fn with_pods(&self, key: &ResourceKey, health: Health) -> Health {
        let failing = self.pods.get(key).and_then(|seen| seen.failing.as_ref());
        let advice = self.pods.get(key).and_then(|seen| seen.advice.as_deref());
        let advice = advice.filter(|_| health.status == HealthStatus::Progressing);
        let health = match failing.filter(|_| health.status == HealthStatus::Progressing) {
            Some((since, failing)) if failing.restarts >= RESTARTS || self.seen_at.since(*since) >= PATIENCE => {
                Health::new(HealthStatus::Degraded, &*failing.message)
            }
            Some((_, failing)) => Health::new(HealthStatus::Progressing, &*failing.message),
            None => self.with_endpoints(key, health),
        };
        match advice {
            // The advice comes first because status reports truncate long messages.
            Some(advice) => Health::new(health.status, format!("{advice}; {}", health.message)),
            None => health,
        }
    }
}

/// Returns the command that unblocks a StatefulSet's update. Kubernetes replaces none of its Pods while one is unready,
/// not even the unready one.
fn advice(set: &Value, pods: &[Arc<Value>]) -> Option<String> {
    let wanted = text(set, &["status", "updateRevision"]);
    let partition = json::at(set, &["spec", "updateStrategy", "rollingUpdate", "partition"]).and_then(Value::as_u64);
    let pod = pods.iter().find(|pod| {
        let revision = text(pod, &["metadata", "labels", "controller-revision-hash"]);
        let number = text(pod, &["metadata", "name"]).rsplit('-').next().and_then(|it| it.parse::<u64>().ok());
        let mut conditions = json::at(pod, &["status", "conditions"]).and_then(Value::as_array).into_iter().flatten();
        let is_ready = conditions.any(|it| text(it, &["type"]) == "Ready" && text(it, &["status"]) == "True");
        let is_outdated = !wanted.is_empty() && !revision.is_empty() && revision != wanted && number >= partition;
        is_outdated && !is_ready && !pair::is_terminating(pod)
    })?;
    let (name, namespace) = (text(pod, &["metadata", "name"]), text(set, &["metadata", "namespace"]));
    Some(format!(
        "run `kubectl delete pod {name} -n {namespace}`: Kubernetes does not replace an unready pod of another revision"
    ))
}

/// Returns the label map at `path` as a label selector string.
pub(super) fn selected_by(live: &Value, path: &[&str]) -> String {
    let labels = json::at(live, path).and_then(Value::as_object);
    let labels = labels.into_iter().flatten().filter_map(|(key, value)| Some(format!("{key}={}", value.as_str()?)));
    labels.collect::<Vec<_>>().join(",")
}

/// Returns the Pods of the latest revision that are not terminating.
fn newest(pods: &[Arc<Value>]) -> Vec<&Value> {
    let revision = |pod: &Value| {
        let label = |name: &str| text(pod, &["metadata", "labels", name]).to_owned();
        (label("pod-template-hash"), label("controller-revision-hash"))
    };
    let mut revisions: BTreeMap<&str, (String, String)> = BTreeMap::new();
    for pod in pods {
        revisions.insert(text(pod, &["metadata", "creationTimestamp"]), revision(pod));
    }
    let Some(last) = revisions.into_values().next_back() else { return Vec::new() };
    pods.iter().map(|pod| &**pod).filter(|pod| !pair::is_terminating(pod) && revision(pod) == last).collect()
}

/// Returns the error of the first container in the Pod that is crash-looping or cannot start.
fn failing(pod: &Value) -> Option<Failing> {
    let containers = ["initContainerStatuses", "containerStatuses"].into_iter().filter_map(|field| {
        let list = json::at(pod, &["status", field])?.as_array()?;
        Some(list.iter())
    });
    containers.flatten().find_map(|container| {
        let waiting = json::at(container, &["state", "waiting"])?;
        let reason = text(waiting, &["reason"]);
        if !(reason.ends_with("BackOff") || reason.starts_with("Err") || reason.ends_with("Error") || INVALID == reason)
        {
            return None;
        }
        let restarts = json::at(container, &["restartCount"]).and_then(Value::as_i64).unwrap_or(0);
        let words = match text(waiting, &["message"]) {
            "" => reason.to_owned(),
            message => format!("{reason}: {message}"),
        };
        let (pod, name) = (text(pod, &["metadata", "name"]), text(container, &["name"]));
        Some(Failing { message: format!("container {name} of {pod}: {words}"), restarts })
    })
}

/// The kinds in the `apps` group that keep Pods running.
const KINDS: [&str; 4] = ["Deployment", "StatefulSet", "DaemonSet", "ReplicaSet"];
/// The waiting reason of a container whose image name is invalid.
const INVALID: &str = "InvalidImageName";
/// The number of restarts at which a crash-looping container makes its workload Degraded.
const RESTARTS: i64 = 3;
/// How long a container may fail before its workload is Degraded. This tolerates a short registry outage.
const PATIENCE: Millis = Millis(60_000);
/// The delay before a workload's Pods are first inspected. Later inspections back off exponentially.
const FIRST_LOOK: Millis = Millis(2_000);
const LOOK_EVERY_MAX: Millis = Millis(15_000);

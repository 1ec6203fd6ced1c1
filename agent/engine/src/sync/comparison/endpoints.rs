//! Checks the Pods that a Service selects. If there are Pods but none is ready, the Service is reported as Progressing.
//! Sync waves ignore this and use only the Service's own health.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::Value;
use windlass_formats::{
    backoff::Backoff,
    json::{self, text},
    time::Millis,
};
use windlass_model::{
    manifest::ResourceKey,
    status::{Health, HealthStatus},
};

use super::pod_list::selected_by;
use crate::{
    action::{Action, Work},
    metadata::Metadata as _,
    sync::inputs::{
        live_cache::LiveCache,
        schedule::{Purpose, Schedule},
    },
    tracking,
};

/// The readiness of the Pods that each Service selects.
#[derive(Debug, Default)]
pub(crate) struct ServiceChecks {
    services: BTreeMap<ResourceKey, ServicePodCheck>,
}

/// The state of the readiness check for one Service's Pods.
#[derive(Clone, Debug, Default)]
struct ServicePodCheck {
    /// The Service's `resourceVersion`. The check restarts when it changes.
    version: String,
    checks: u32,
    /// The time of the next check, or `None` if no further check is needed.
    next: Option<Millis>,
    is_unready: bool,
}

impl ServiceChecks {
    /// Returns a request for the Pods of a Service whose check is due. A Service with a ready Pod is not checked again
    /// until the next resync.
    pub(crate) fn poll(&mut self, cache: &LiveCache, schedule: &mut Schedule, now: Millis) -> Option<Action> {
        let services = cache.ours_of_kind("", "Service").filter(|(_, live)| live.facts.needs_ready_pods);
        let services: Vec<(ResourceKey, String)> =
            services.map(|(key, live)| (key.clone(), live.object.resource_version().to_owned())).collect();
        self.services.retain(|key, _| services.iter().any(|(known, _)| known == key));
        let (mut due, mut wake) = (None, None);
        for (key, version) in services {
            let check = self.services.entry(key.clone()).or_default();
            if check.version != version {
                *check =
                    ServicePodCheck { version, next: Some(now.plus(FIRST_CHECK_DELAY)), ..ServicePodCheck::default() };
            }
            match check.next {
                Some(next) if next <= now && due.is_none() => {
                    check.checks = check.checks.saturating_add(1);
                    check.next =
                        Some(now.plus(Backoff::doubling(FIRST_CHECK_DELAY, CHECK_INTERVAL_MAX).delay(check.checks)));
                    due = Some(key);
                }
                Some(next) => wake = Some(wake.map_or(next, |known: Millis| known.min(next))),
                None => {}
            }
        }
        if let Some(wake) = wake {
            schedule.wake(wake.max(now));
        }
        let owner = due?;
        let live = cache.object(&owner)?;
        let (uid, selector) =
            (tracking::uid(live).to_owned(), selected_by(&live.parse_fields(&["spec"]), &["spec", "selector"]));
        Some(schedule.start(Work::Pods { owner: owner.clone(), uid, selector }, Purpose::InspectPods(owner)))
    }

    /// Records whether any of a Service's Pods is ready.
    pub(crate) fn settle(&mut self, key: &ResourceKey, pods: &[Arc<Value>]) {
        let Some(check) = self.services.get_mut(key) else { return };
        let finished = |pod: &Value| matches!(text(pod, &["status", "phase"]), "Succeeded" | "Failed");
        let mut running = pods.iter().filter(|pod| !finished(pod)).peekable();
        check.is_unready = running.peek().is_some() && !running.any(|pod| is_ready(pod));
        if !check.is_unready {
            check.next = None;
        }
    }

    /// Changes a Healthy Service to Progressing if none of its Pods is ready.
    pub(crate) fn adjust_health(&self, key: &ResourceKey, health: Health) -> Health {
        let is_unready = self.services.get(key).is_some_and(|check| check.is_unready);
        if is_unready && health.status == HealthStatus::Healthy {
            return Health::new(HealthStatus::Progressing, "none of the Pods that the Service selects is ready");
        }
        health
    }
}

fn is_ready(pod: &Value) -> bool {
    let conditions = json::at(pod, &["status", "conditions"]).and_then(Value::as_array);
    let ready = |condition: &Value| text(condition, &["type"]) == "Ready" && text(condition, &["status"]) == "True";
    !tracking::is_terminating(pod) && conditions.is_some_and(|conditions| conditions.iter().any(ready))
}

/// The delay before a Service's Pods are first checked. Later checks back off exponentially.
const FIRST_CHECK_DELAY: Millis = Millis(2_000);
const CHECK_INTERVAL_MAX: Millis = Millis(60_000);

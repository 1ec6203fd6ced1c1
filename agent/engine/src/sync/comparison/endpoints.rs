//! Checks the Pods that a Service selects. If there are Pods but none is ready, the Service is reported as Progressing.
//! Sync waves ignore this and use only the Service's own health.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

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

use crate::{
    metadata::Metadata as _,
    sync::inputs::{live_cache::LiveCache, live_objects::Live, schedule::Schedule},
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
    /// Adds the Services whose check is due to `due`. One with a ready Pod is not checked again until the next resync.
    pub(super) fn collect_due(
        &mut self,
        cache: &LiveCache,
        schedule: &mut Schedule,
        now: Millis,
        due: &mut VecDeque<ResourceKey>,
    ) {
        let mut count = 0;
        for (key, live) in cache.ours_of_kind("", "Service").filter(|(_, live)| live.facts.needs_ready_pods) {
            count += 1;
            let version = live.object.resource_version();
            let Some(check) = self.services.get_mut(key).filter(|check| check.version == version) else {
                let next = now.plus(FIRST_CHECK_DELAY);
                let check = ServicePodCheck { version: version.to_owned(), next: Some(next), ..Default::default() };
                self.services.insert(key.clone(), check);
                schedule.wake(next);
                continue;
            };
            match check.next {
                Some(next) if next <= now => {
                    check.checks = check.checks.saturating_add(1);
                    check.next =
                        Some(now.plus(Backoff::doubling(FIRST_CHECK_DELAY, CHECK_INTERVAL_MAX).delay(check.checks)));
                    due.push_back(key.clone());
                }
                Some(next) => schedule.wake(next),
                None => {}
            }
        }
        if count < self.services.len() {
            let is_checked = |live: &Live| live.owner == tracking::Owner::Ours && live.facts.needs_ready_pods;
            self.services.retain(|key, _| cache.get(key).is_some_and(is_checked));
        }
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

//! Assesses the health of live objects with Argo CD's built-in checks, or from generic conditions for kinds without a
//! check.
//!
//! Each check reads only one object. Custom Lua checks are supplied through [`crate::Extension`].

pub(crate) mod cause;
mod conditions;
mod rules;
mod workload;

use serde_json::Value;
use windlass_formats::json;
use windlass_model::{
    kinds, manifest,
    status::{Health, HealthStatus},
};

use crate::{extension::Extension, metadata::Metadata, tracking};

/// The annotation that excludes a resource from the Application's health.
pub const IGNORE_ANNOTATION: &str = "argocd.argoproj.io/ignore-healthcheck";
/// The annotation that makes a sync wave wait for the `Ready` condition of a resource without a health check.
pub const WAIT_READY_ANNOTATION: &str = "windlass.io/wait-ready";
/// The annotation with which the hub presents a child Application to its parent's reconciler. With `false`, no sync wave waits
/// for the child. With `ignored`, the child has no health at all.
pub const AWAITED_ANNOTATION: &str = "windlass.io/awaited";

/// The source of a health result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HealthSource {
    /// A built-in or custom health check for the kind.
    Rule,
    /// The `status.conditions` of a kind without a health check. A sync wave waits for such a resource only if it was
    /// Ready before or has the `windlass.io/wait-ready` annotation.
    Conditions,
}

/// Returns the health of a live object, or `None` if its kind has no health status.
#[must_use]
pub fn assess(live: &Value, extension: &dyn Extension) -> Option<(Health, HealthSource)> {
    if tracking::is_terminating(live) {
        return Some((progressing(pending_deletion(live)), HealthSource::Rule));
    }
    if let Some(health) = extension.health(live) {
        return Some((health, HealthSource::Rule));
    }
    let (group, _) = manifest::group_version(live);
    let health = match (group, manifest::kind(live)) {
        ("argoproj.io", "Application") if manifest::annotation(live, AWAITED_ANNOTATION) == Some("ignored") => {
            return None;
        }
        ("", "Pod") => workload::pod(live),
        ("apps" | "extensions", "Deployment") => workload::deployment(live),
        ("apps", "StatefulSet") => workload::stateful_set(live),
        ("apps" | "extensions", "DaemonSet") => workload::daemon_set(live),
        ("apps" | "extensions", "ReplicaSet") => workload::replica_set(live),
        ("batch", "Job") => workload::job(live),
        ("batch", "CronJob") => workload::cron_job(live),
        ("autoscaling", "HorizontalPodAutoscaler") => workload::autoscaler(live),
        _ => return assess_other(&conditions::without_outdated(live), group),
    };
    Some((health, HealthSource::Rule))
}

/// Returns the health of an object that is no workload.
fn assess_other(live: &Value, group: &str) -> Option<(Health, HealthSource)> {
    match rules::assess(live) {
        Some(health) => Some((health, HealthSource::Rule)),
        None if kinds::is_built_in_group(group) => None,
        None => conditions::generic(live).map(|health| (health, HealthSource::Conditions)),
    }
}

fn pending_deletion(live: &Value) -> String {
    let finalizers = manifest::finalizers(live);
    if finalizers.is_empty() {
        return "Pending deletion".to_owned();
    }
    format!("Pending deletion: the resource waits for the finalizers {}", finalizers.join(", "))
}

/// Returns whether a resource is included in the Application's health.
#[must_use]
pub fn affects_application_health(object: &impl Metadata) -> bool {
    object.control_annotation(IGNORE_ANNOTATION) != Some("true")
}

/// Returns the worst of the statuses, or Healthy if there are none.
#[must_use]
pub fn worst(all: impl IntoIterator<Item = HealthStatus>) -> HealthStatus {
    all.into_iter().max().unwrap_or(HealthStatus::Healthy)
}

fn healthy(message: impl Into<String>) -> Health {
    Health::new(HealthStatus::Healthy, message)
}

fn progressing(message: impl Into<String>) -> Health {
    Health::new(HealthStatus::Progressing, message)
}

fn degraded(message: impl Into<String>) -> Health {
    Health::new(HealthStatus::Degraded, message)
}

fn suspended(message: impl Into<String>) -> Health {
    Health::new(HealthStatus::Suspended, message)
}

fn unknown(message: impl Into<String>) -> Health {
    Health::new(HealthStatus::Unknown, message)
}

/// Returns the integer at `path`, or 0 if there is none.
fn number(object: &Value, path: &[&str]) -> i64 {
    optional_number(object, path).unwrap_or(0)
}

fn optional_number(object: &Value, path: &[&str]) -> Option<i64> {
    json::at(object, path).and_then(Value::as_i64)
}

/// Returns the elements of the list `status.FIELD`.
fn list<'a>(object: &'a Value, field: &str) -> impl Iterator<Item = &'a Value> {
    json::at(object, &["status", field]).and_then(Value::as_array).into_iter().flatten()
}

/// Returns the elements of `status.conditions`.
fn conditions(object: &Value) -> impl Iterator<Item = &Value> {
    json::at(object, &["status", "conditions"]).and_then(Value::as_array).into_iter().flatten()
}

fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    conditions(object).find(|condition| json::text(condition, &["type"]) == kind)
}

/// Returns whether the condition of type `kind` has this status (`True`, `False` or `Unknown`).
fn condition_is(object: &Value, kind: &str, status: &str) -> bool {
    condition(object, kind).is_some_and(|condition| json::text(condition, &["status"]) == status)
}

/// Returns whether the controller has observed the latest generation. Without `status.observedGeneration`, this is true
/// only if the object has no generation.
fn is_observed(object: &Value) -> bool {
    let seen = json::at(object, &["status", "observedGeneration"]);
    is_newest(object, seen).unwrap_or_else(|| number(object, &["metadata", "generation"]) == 0)
}

/// Returns whether an `observedGeneration` value has reached `metadata.generation`, or `None` if the value is missing.
fn is_newest(object: &Value, observed: Option<&Value>) -> Option<bool> {
    let seen = observed.and_then(generation_number)?;
    Some(number(object, &["metadata", "generation"]) <= seen)
}

/// Returns a generation as a number. Some controllers write it as a string.
fn generation_number(value: &Value) -> Option<i64> {
    value.as_i64().or_else(|| value.as_str()?.parse().ok())
}

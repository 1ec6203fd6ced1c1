//! Status fields that Argo CD's clients read, and that are derived from other fields when an object is read.

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::{
    application_status::ApplicationStatus,
    status::{HealthStatus, conditions::DELETION_PENDING},
};

/// Adds `controllerNamespace` to an Application's status, and names the revision and the source in an operation that
/// was requested without them.
pub fn complete_application(value: &mut Value, control_namespace: &str) {
    let result = ApplicationStatus::of(value).operation_state().as_json().and_then(|state| state.get("syncResult"));
    let fields = match result {
        Some(result) if result.get("sources").is_some() => ["revisions", "sources"],
        _ => ["revision", "source"],
    };
    let used = fields.map(|field| result.and_then(|result| result.get(field)).filter(|it| !it.is_null()).cloned());
    let Some(status) = value.get_mut("status").filter(|status| status.is_object()) else { return };
    json::set(status, &["controllerNamespace"], json!(control_namespace));
    for (field, used) in fields.into_iter().zip(used) {
        let path = ["operationState", "operation", "sync", field];
        if let Some(used) = used.filter(|_| json::at(status, &path).is_none_or(|it| it.is_null() || it == "")) {
            json::set(status, &path, used);
        }
    }
}

/// Sets an ApplicationSet's `status.health` from its conditions.
pub fn add_set_health(value: &mut Value) {
    let Some(conditions) = json::at(value, &["status", "conditions"]).and_then(Value::as_array) else { return };
    let by_priority = [
        ("ErrorOccurred", HealthStatus::Degraded),
        ("RolloutProgressing", HealthStatus::Progressing),
        ("ResourcesUpToDate", HealthStatus::Healthy),
    ];
    let found = by_priority.into_iter().find_map(|(kind, health)| {
        let is_it = |it: &&Value| json::text(it, &["type"]) == kind && json::text(it, &["status"]) == "True";
        Some(json!({"status": health.as_str(), "message": json::text(conditions.iter().find(is_it)?, &["message"])}))
    });
    let found = found.or_else(|| {
        let waiting = conditions.iter().find(|it| json::text(it, &["reason"]) == DELETION_PENDING)?;
        Some(json!({"status": HealthStatus::Healthy.as_str(), "message": json::text(waiting, &["message"])}))
    });
    let health = found.unwrap_or_else(|| json!({"status": HealthStatus::Unknown.as_str()}));
    json::set(value, &["status", "health"], health);
}

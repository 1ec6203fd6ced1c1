//! Removes from an agent's status report the information that readers of the Application must not see.
//!
//! Agents without scope enforcement report the health and the differing fields of any object that a manifest names, and copy the API
//! server's messages about Secrets. The hub corrects these reports when it serves them.

use serde_json::Value;
use windlass_model::{
    application_status::{ApplicationStatus, ApplicationStatusMut},
    secrets,
    status::{
        Health, HealthStatus, ResourceStatus, SyncStatus,
        blocker::{Blocker, Reason},
        conditions,
    },
};
use windlass_protocol::message::Detail;

/// The redactions made to an agent's detailed report that must also be applied to the Application's status.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Corrections {
    /// The Application's health without the live state of denied objects; `None` if the detail revealed no such state.
    health: Option<Health>,
    /// Whether a message quoted a Secret.
    has_redactions: bool,
}

/// Returns whether the JSON of an agent's detailed report may need redaction. Most reports do not, and are served
/// without being parsed.
#[must_use]
pub fn may_need_corrections(detail: &str) -> bool {
    // The name of this reason is also the start of its condition type.
    detail.contains(Reason::InvalidSpec.as_str()) || detail.contains("\"SyncFailed\"")
}

/// Reports every denied object as missing, and redacts messages about Secrets. `denial` returns the reason if an object
/// is denied.
pub fn correct(detail: &mut Detail, denial: impl Fn(&ResourceStatus) -> Option<String>) -> Corrections {
    let missing = Health::new(HealthStatus::Missing, "");
    let mut revealed = None;
    detail.resources.retain_mut(|line| {
        let Some(reason) = denial(line) else { return true };
        let is_neutral = line.status == SyncStatus::OutOfSync
            && line.health.as_ref() == Some(&missing)
            && (line.message.is_empty() || line.message == reason);
        if !is_neutral {
            revealed.get_or_insert_with(|| format!("{}: {reason}", line.key()));
        }
        (line.status, line.health, line.message) = (SyncStatus::OutOfSync, Some(missing.clone()), reason);
        !line.requires_pruning && !line.hook
    });
    if revealed.is_some() {
        // These name the Application that owns an object, and do not identify the object in a field.
        detail.conditions.retain(|condition| condition.kind != conditions::SHARED_RESOURCE_WARNING);
    }
    let health = revealed.map(|message| worst_health(detail).unwrap_or(Health { message, ..missing }));
    Corrections { health, has_redactions: redact_secrets(detail) }
}

/// Returns the worst health of a desired object, if it is worse than `Missing`.
fn worst_health(detail: &Detail) -> Option<Health> {
    let desired = detail.resources.iter().filter(|line| !line.requires_pruning && !line.hook);
    let assessed = desired.filter_map(|line| Some((line, line.health.as_ref()?)));
    let (line, worst) = assessed.max_by_key(|(_, health)| health.status)?;
    let message = format!("{}: {}", line.key(), worst.message);
    (worst.status > HealthStatus::Missing).then(|| Health::new(worst.status, message))
}

fn redact_secrets(detail: &mut Detail) -> bool {
    let lines = detail.resources.iter_mut().map(|line| (&line.group, &line.kind, &mut line.message));
    let results = detail.sync_result.iter_mut().map(|line| (&line.group, &line.kind, &mut line.message));
    let mut has_redactions = false;
    for (.., message) in lines.chain(results).filter(|(group, kind, _)| group.is_empty() && *kind == "Secret") {
        let redacted = secrets::redact(message, &[]);
        has_redactions |= redacted != *message;
        *message = redacted;
    }
    let warnings = detail.conditions.iter_mut().map(|it| &mut it.message);
    for message in warnings.chain(detail.blockers.iter_mut().map(|it| &mut it.message)).filter(|_| has_redactions) {
        *message = secrets::redact(message, &[]);
    }
    if let Some(long) = detail.sync_message.as_mut().filter(|_| has_redactions) {
        (long.short, long.whole) = (secrets::redact(&long.short, &[]), secrets::redact(&long.whole, &[]));
    }
    has_redactions
}

impl Corrections {
    /// Applies the same redactions to blockers, which can quote the message of an operation.
    pub fn redact(&self, blockers: &mut [Blocker]) {
        for blocker in blockers.iter_mut().filter(|_| self.has_redactions) {
            blocker.message = secrets::redact(&blocker.message, &[]);
        }
    }

    /// Applies the same redactions to the Application's status, which summarizes the detailed report.
    pub fn apply(&self, application: &mut Value) {
        if let Some(health) = &self.health {
            if ApplicationStatus::of(application).sync().status() == Some(SyncStatus::Synced) {
                ApplicationStatusMut::of(application).set_sync_status(SyncStatus::OutOfSync);
            }
            if ApplicationStatus::of(application).health().status() != Some(HealthStatus::Unknown) {
                let mut status = ApplicationStatusMut::of(application);
                status.set_health_status(health.status);
                status.set_health_message(&health.message);
            }
        }
        if self.has_redactions {
            ApplicationStatusMut::of(application).rewrite_messages(|message| secrets::redact(message, &[]));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn corrected(resource: &Value, mut status: Value) -> (Value, Value) {
        let own = json!({"kind": "Pod", "namespace": "shop", "status": "Synced", "health": {"status": "Healthy"}});
        let mut detail: Detail = serde_json::from_value(json!({"resources": [own, resource]})).unwrap();
        let corrections = correct(&mut detail, |line| (line.namespace == "bank").then(|| "denied".to_owned()));
        status = json!({"status": status});
        corrections.apply(&mut status);
        (json!(detail), status)
    }

    #[test]
    fn a_denied_object_looks_the_same_in_every_live_state() {
        let report = |sync: &str, health: &str, message: &str| {
            let health = json!({"status": health, "message": message});
            let line =
                json!({"kind": "Pod", "namespace": "bank", "status": sync, "health": health, "message": message});
            corrected(&line, json!({"sync": {"status": sync}, "health": health}))
        };
        let expected = report("Synced", "Healthy", "");
        assert_eq!(expected.1["status"]["health"], json!({"status": "Missing", "message": "Pod bank/: denied"}));
        assert_eq!(expected.0["resources"][0]["health"]["status"], "Healthy");
        assert_eq!(report("OutOfSync", "Degraded", "image vault:7 cannot be pulled"), expected);
        assert_eq!(report("OutOfSync", "Healthy", "differs: /spec/replicas"), expected);
        assert_eq!(report("OutOfSync", "Missing", "").0, expected.0);
    }

    #[test]
    fn a_quoted_secret_value_is_removed_from_every_message() {
        let message = ".stringData.pin: expected string, got &value.valueUnstructured{Value:907311}";
        let line = json!({"kind": "Secret", "namespace": "shop", "message": message});
        let quoting = json!({"message": format!("failed: {message}")});
        let status = json!({"health": quoting, "operationState": quoting, "conditions": [quoting]});
        let text = format!("{:?}", corrected(&line, status));
        assert!(!text.contains("907311") && text.matches(".stringData.pin: expected string").count() == 4, "{text}");
    }
}

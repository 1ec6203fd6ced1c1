//! Preserves the live `spec.replicas` of a workload that an autoscaler targets, whether or not the autoscaler is in the
//! same Application.

use serde_json::Value;
use windlass_formats::json;
use windlass_model::manifest;

use super::respect::{WriteMethod, is_reset_if_omitted};

/// The JSON pointer to a workload's replica count.
pub const REPLICAS: &str = "/spec/replicas";

/// Returns whether an autoscaler of a workload decides its replica count, given the workload's manifest and live object.
#[must_use]
pub fn controls_replicas(autoscaler: &Value, manifest: &Value, live: &Value) -> bool {
    !stops_at_zero(autoscaler) || !(has_no_replicas(manifest) || has_no_replicas(live))
}

/// Returns whether an autoscaler neither scales to zero nor from it. Zero is how users switch a HorizontalPodAutoscaler off.
pub(crate) fn stops_at_zero(autoscaler: &Value) -> bool {
    manifest::kind(autoscaler) == "HorizontalPodAutoscaler"
        && json::at(autoscaler, &["spec", "minReplicas"]).and_then(Value::as_u64) != Some(0)
}

pub(crate) fn has_no_replicas(workload: &Value) -> bool {
    workload.pointer(REPLICAS).and_then(Value::as_u64) == Some(0)
}

/// Copies the live replica count into the manifest. Omitting the field is not enough, because some write methods reset
/// omitted fields.
pub fn keep_replicas(manifest: &mut Value, live: &Value) {
    if let Some(replicas) = live.pointer(REPLICAS) {
        json::set(manifest, &["spec", "replicas"], replicas.clone());
    }
}

/// Edits the manifest so that the write does not change the autoscaler's replica count. If possible the field is
/// omitted, so that a concurrent scaling is not reverted, and the count does not look like a field from Git. Otherwise the live
/// count is copied.
pub(crate) fn leave_replicas(manifest: &mut Value, live: &Value, writing: WriteMethod) {
    if writing == WriteMethod::Apply && !is_reset_if_omitted(live, REPLICAS, writing) {
        json::remove(manifest, &["spec", "replicas"]);
    } else {
        keep_replicas(manifest, live);
    }
}

/// Returns whether a write would change the replica count, either explicitly or by omitting the field.
pub(crate) fn changes_replicas(manifest: &Value, live: &Value, writing: WriteMethod) -> bool {
    let Some(replicas) = live.pointer(REPLICAS) else { return false };
    match manifest.pointer(REPLICAS) {
        Some(wanted) => wanted != replicas,
        None => replicas.as_u64() != Some(DEFAULT) && is_reset_if_omitted(live, REPLICAS, writing),
    }
}

/// The replica count that Kubernetes uses if `spec.replicas` is not set.
const DEFAULT: u64 = 1;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_write_does_not_claim_a_count_that_has_no_owner_in_the_cache() {
        let mut manifest = json!({"spec": {"paused": true}});
        leave_replicas(&mut manifest, &json!({"spec": {"replicas": 7}}), WriteMethod::Apply);
        assert_eq!(manifest, json!({"spec": {"paused": true}}));
    }
}

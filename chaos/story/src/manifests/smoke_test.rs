//! The shop's smoke test: the Job template in its chart, and the check of the policy.

use serde_json::{Value, json};

use super::Policy;

/// Returns the template, whose Jobs fail while their namespace runs an image that is broken for users.
pub(super) fn template() -> Value {
    json!({"apiVersion": "batch/v1", "kind": "Job",
        "metadata": {"name": "smoke", "annotations": {"windlass.io/check": "smoke"}},
        "spec": {"template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": "smoke:1"}]}}}})
}

/// Returns the policy's checks. Half of the policies with a check run the Job, and the others send an HTTP request.
pub(super) fn checks(policy: &Policy) -> Option<Value> {
    policy.has_check.then(|| match policy.has_canary {
        true => json!([{"name": "smoke", "job": "smoke"}]),
        false => json!([{"name": "smoke", "endpoint": "shop", "path": "/healthz"}]),
    })
}

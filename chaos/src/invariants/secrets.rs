//! Invariant: no Secret of the platform reaches a tenant's cluster. The tenant controls the agent's disk, so a stored
//! manifest is a leak even if it is never applied.

use serde_json::Value;
use windlass_model::manifest::ResourceKey;

use super::InvariantViolation;

/// Checks a blob that the agent of a tenant's cluster has received. Every simulated Secret belongs to the platform.
pub(crate) fn check_tenant_content(cluster: &str, blob: &[u8]) -> Result<(), InvariantViolation> {
    // The index of a bundle is not JSON.
    let key = ResourceKey::of(&serde_json::from_slice::<Value>(blob).unwrap_or_default());
    if key.kind != "Secret" {
        return Ok(());
    }
    Err(InvariantViolation {
        invariant: "tenants get no platform Secret",
        rule: "a cluster that a tenant has registered receives no Secret of the platform, even after the tenant is deleted",
        message: format!("the agent of {cluster} received the Secret {}", key.name),
    })
}

//! What a tenant may use of the hub itself: its plugins, and the private networks around it.
//!
//! Invariant: a project that becomes a tenant gets neither until an administrator lists them. Tenants that an upgrade finds
//! keep their access, because their Applications may depend on it.

use serde_json::Value;
use windlass_formats::json;
use windlass_hub_core::State;
use windlass_model::{
    manifest,
    resource::{Kind, is_tenant},
};

/// The annotation of an AppProject with the hosts in private networks that its members may make the hub connect to.
pub const PRIVATE_HOSTS_ANNOTATION: &str = "windlass.io/private-hosts";
/// The annotation of a tenant for which a missing list of plugins or private hosts means none. Only the hub sets it.
pub const RESTRICTED_TENANT_ANNOTATION: &str = "windlass.io/restricted-tenant";

/// Sets [`RESTRICTED_TENANT_ANNOTATION`] on an AppProject, whatever value the writer has sent.
pub(crate) fn mark_restricted_tenant(old: Option<&Value>, new: &mut Value) {
    let path = ["metadata", "annotations", RESTRICTED_TENANT_ANNOTATION];
    let is_from_upgrade = old.is_some_and(|old| is_tenant(old) && json::at(old, &path).is_none());
    if is_tenant(new) && !is_from_upgrade {
        json::set(new, &path, "true".into());
    } else if json::at(new, &path).is_some() {
        json::remove(new, &path);
    }
}

/// Returns the list in one of a project's annotations, or `None` if the project has no such limit.
#[must_use]
pub fn limiting_list(project: &Value, annotation: &str) -> Option<String> {
    match json::at(project, &["metadata", "annotations", annotation]) {
        Some(listed) => Some(listed.as_str().unwrap_or_default().to_owned()),
        None => manifest::annotation(project, RESTRICTED_TENANT_ANNOTATION).map(|_| String::new()),
    }
}

/// Returns the private hosts that the generators and notification services in a hub namespace may reach, or `None` for all.
#[must_use]
pub fn private_hosts_of_namespace(state: &State, namespace: &str) -> Option<String> {
    let project = state.object(&state.control_key(Kind::AppProject, namespace))?.value();
    if is_tenant(&project) { limiting_list(&project, PRIVATE_HOSTS_ANNOTATION) } else { None }
}

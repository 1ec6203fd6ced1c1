//! Describes the resources of a bundle that its project does not permit.

use windlass_formats::command;
use windlass_model::kinds::ManifestKind;
use windlass_protocol::message::AssignmentPolicy;

use super::resource_denial;

/// Returns an error for each kind or namespace that the project does not permit. `destination` is the default
/// namespace.
pub(super) fn denied_kinds(policy: &AssignmentPolicy, destination: &str, kinds: &[ManifestKind]) -> Vec<String> {
    let mut denied: Vec<String> = kinds
        .iter()
        .filter_map(|ManifestKind { group, kind, namespace, scope }| {
            Some(
                resource_denial(&policy.permitted, destination, [group, kind, namespace].map(String::as_str), *scope)?
                    .to_string(),
            )
        })
        .collect();
    denied.sort();
    denied.dedup();
    denied.extend(tenant_parent_rule(policy, destination).filter(|_| !denied.is_empty()));
    denied
}

/// Returns what an Application may contain if it is a tenant's app-of-apps.
pub(super) fn tenant_parent_rule(policy: &AssignmentPolicy, destination: &str) -> Option<String> {
    let tenant =
        policy.permitted.hub_namespace().filter(|it| *it == destination && !policy.permitted.permits_namespace(it))?;
    Some(format!(
        "a tenant's app-of-apps can contain only Applications, ApplicationSets and RolloutPolicies in the namespace \
         {tenant}. Create its Secrets and ConfigMaps with `{}`",
        command!("windlass apply -n {}", tenant)
    ))
}

//! Finds the writes that a parent would be denied, so that its condition names the missing grant before a sync fails.

use windlass_decide::access::check_sync;
use windlass_engine::{
    StatusView,
    hook::{self, Role},
    prepare::prepare,
};
use windlass_hub_core::{Change, app_of_apps};
use windlass_hub_state::blobs::BundleError;
use windlass_model::{
    manifest::ResourceKey,
    resource::{Kind, SETTINGS_CONFIG_MAP},
    status::{Condition, conditions},
};
use windlass_protocol::message::Assignment;

use super::port::{self, HubApiAdapter};

/// Returns whether a change can affect the grants of a parent's project.
pub(super) fn changes_grants(parent: &Assignment, change: &Change) -> bool {
    let (kind, name) = (change.key.kind, &change.key.name.name);
    (kind == Kind::ConfigMap && name == SETTINGS_CONFIG_MAP)
        || (kind == Kind::AppProject && *name == parent.policy.permitted.project)
}

/// Returns whether a change to one of a parent's objects can affect the permission to write it. A new status cannot.
pub(super) fn changes_permission(change: &Change) -> bool {
    !matches!(change.key.kind, Kind::Application | Kind::ApplicationSet)
        || change.change == windlass_hub_core::ChangeType::Deleted
        || change.previous.as_ref().is_none_or(|previous| previous.generation != change.object.generation)
}

/// Returns the condition of a parent that may not apply its target manifests or prune its other objects.
pub(super) async fn find(
    port: &HubApiAdapter,
    parent: &Assignment,
    view: &StatusView,
) -> Result<Option<Condition>, BundleError> {
    let Some(target) = &parent.target else { return Ok(None) };
    let (all, state) = (port.bundles.manifests(&target.digest).await?, port.replica.state());
    // The engine reports the resources that the project does not permit.
    let permitted =
        |key: &ResourceKey| port::object_key(key).ok().filter(|_| parent.policy.permitted.check_key(key).is_ok());
    let own = all.iter().filter(|it| app_of_apps::is_hub_object(it, &parent.namespace, state.control_namespace()));
    let applied = own.filter(|it| hook::role(it) != Role::Skipped).filter_map(|manifest| {
        let mut key = ResourceKey::of(manifest);
        if key.namespace.is_empty() {
            key.namespace.clone_from(&parent.namespace);
        }
        Some((permitted(&key)?, prepare(manifest, &key, &parent.tracking_name)))
    });
    let manifests: Vec<_> = applied.collect();
    let prunes = view.resources.iter().filter(|line| line.requires_pruning);
    let prunes: Vec<_> = prunes.filter_map(|line| permitted(&line.key())).collect();
    let checked = check_sync(&state, &parent.application, (&manifests, &prunes), |key| {
        port::live(&port.sealer, &state, key).map(|live| (*live.object).clone())
    });
    Ok(checked.err().map(|denied| Condition::new(conditions::WRITE_DENIED_WARNING, denied.to_string())))
}

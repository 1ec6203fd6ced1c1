//! Determines what a sync does with each resource, by the agent's rules for pruning and deletion.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use windlass_decide::change_plan::{ChangedResource, Finding, ProblemType, ResourceAction};
use windlass_engine::{
    hook::{self, Role},
    may_delete::{Consent, DeleteAction, may_delete},
    options::SyncOptions,
    prune::{self, DeletionPermission, PruneForecast, PruneScope},
    recreate::{ForceRequest, RecreateFacts, is_binding, may_recreate},
};
use windlass_hub_core::app_of_apps;
use windlass_model::{
    argo_cd::{Component, is_controller},
    data_kinds::{DataKinds, spec_has_data},
    helm_release::{CarriedChart, is_carrier},
    kinds::KnownScopes,
    manifest::{self, ResourceKey, Scope},
    resource::{Kind, RESOURCES_FINALIZER},
    status::blocker::Reason,
};
use windlass_rollout::Version;

use super::applications::Comparison;

type Resources<'a> = BTreeMap<ResourceKey, &'a Value>;

/// Returns the resources before and after a change, without hooks, and with the destination namespace filled in.
pub(super) fn by_key(comparison: &Comparison) -> (Resources<'_>, Resources<'_>) {
    let scopes = known_scopes(comparison);
    let after: Resources<'_> = with_keys(&comparison.after, comparison.to.as_deref(), &scopes).into_iter().collect();
    let unpruned =
        with_keys(&comparison.unpruned, None, &scopes).into_iter().filter(|(key, _)| !after.contains_key(key));
    (unpruned.chain(with_keys(&comparison.before, comparison.from.as_deref(), &scopes)).collect(), after)
}

/// Returns the scopes for both sides of a change, so that a resource keeps its key if its CRD is added or removed.
fn known_scopes(comparison: &Comparison) -> KnownScopes<'_> {
    KnownScopes::of(comparison.before.iter().chain(&comparison.after))
}

/// Returns a warning for each resource that only the new manifests contain more than once.
pub(super) fn new_duplicates(comparison: &Comparison) -> Vec<Finding> {
    let scopes = known_scopes(comparison);
    let before = duplicates(&comparison.before, comparison.from.as_deref(), &scopes);
    let after = duplicates(&comparison.after, comparison.to.as_deref(), &scopes);
    let warn = |key: &ResourceKey| {
        Finding::new(
            ProblemType::Warning,
            format!("Resource {key} appeared more than once among application resources."),
        )
    };
    after.difference(&before).map(warn).collect()
}

/// Returns a warning for each changed chart whose diff is only a preview.
pub(super) fn inexact_previews(comparison: &Comparison) -> Vec<Finding> {
    let changed = comparison.after.iter().filter(|it| is_carrier(it) && !comparison.before.contains(it));
    let warn = |chart: CarriedChart| {
        let message = format!(
            "the diff of Helm release {} is a preview. The cluster decides {}",
            chart.release,
            chart.cluster_fields.join("; ")
        );
        (!chart.cluster_fields.is_empty()).then(|| Finding::new(ProblemType::Warning, message))
    };
    changed.filter_map(CarriedChart::of).filter_map(warn).collect()
}

fn duplicates(manifests: &[Value], version: Option<&Version>, scopes: &KnownScopes<'_>) -> BTreeSet<ResourceKey> {
    let mut seen = BTreeSet::new();
    let keys = with_keys(manifests, version, scopes).into_iter().map(|(key, _)| key);
    keys.filter(|key| !key.name.is_empty() && !seen.insert(key.clone())).collect()
}

fn with_keys<'a>(
    manifests: &'a [Value],
    version: Option<&Version>,
    scopes: &KnownScopes<'_>,
) -> Vec<(ResourceKey, &'a Value)> {
    with_role(manifests, version, scopes, &Role::Resource)
}

fn with_role<'a>(
    manifests: &'a [Value],
    version: Option<&Version>,
    scopes: &KnownScopes<'_>,
    role: &Role,
) -> Vec<(ResourceKey, &'a Value)> {
    let namespace = version.map_or("", |version| &version.placement.namespace);
    let keyed = manifests.iter().filter(|object| hook::role(*object) == *role).map(|object| {
        let mut key = ResourceKey::of(object);
        if scopes.scope(&key.group, &key.kind) == Some(Scope::Cluster) {
            key.namespace.clear();
        } else if key.namespace.is_empty() {
            namespace.clone_into(&mut key.namespace);
        }
        (key, object)
    });
    keyed.collect()
}

/// Returns the resources that would be created, updated or removed.
pub(super) fn changes(comparison: &Comparison) -> Vec<ChangedResource> {
    let (before, after) = by_key(comparison);
    let clusters = [&comparison.from, &comparison.to].map(|it| it.as_ref().map(|it| it.placement.cluster.as_str()));
    let is_moved =
        matches!(clusters, [Some(old), Some(new)] if old != new && ![old, new].contains(&app_of_apps::CLUSTER));
    let options = SyncOptions::new(&comparison.policy.sync_options);
    let describe = |key: &ResourceKey, object: &Value, action| ChangedResource {
        key: key.clone(),
        action,
        may_hold_data: contains_data(&comparison.data_kinds, key, object),
    };
    let applied = after.iter().filter_map(|(key, object)| match before.get(key).filter(|_| !is_moved) {
        None => Some(describe(key, object, ResourceAction::Create)),
        Some(old) if old == object => None,
        Some(old) => {
            let is_data = contains_data(&comparison.data_kinds, key, old);
            Some(describe(key, object, update(key, old, object, &options, is_data)))
        }
    });
    let spared = spared(comparison, &before);
    let removed: Resources<'_> = before
        .iter()
        .filter(|(key, _)| is_moved || !after.contains_key(*key))
        .map(|(key, it)| (key.clone(), *it))
        .collect();
    let candidates =
        removed.iter().filter(|(_, it)| prune::prune_permission(**it, &options) != DeletionPermission::Kept);
    let scope = PruneScope {
        removed: &candidates.map(|(key, _)| key.clone()).collect(),
        created: &Vec::from_iter(after.keys().filter(|key| !before.contains_key(*key))),
        managed: before.len(),
        is_data: &|key| comparison.data_kinds.is_data(key, before.get(key).is_some_and(|it| spec_has_data(it))),
    };
    let forecast = PruneForecast::new(&scope, after.keys());
    let removed = removed.iter().map(|(key, object)| {
        // Resources on the previous cluster are left unmanaged.
        let is_kept = is_moved || spared.contains(key);
        describe(
            key,
            object,
            if is_kept { ResourceAction::Keep } else { removal(comparison, &forecast, (key, object), &options) },
        )
    });
    applied.chain(removed).collect()
}

/// Returns the resources that no sync deletes: those that the new manifests skip, and those of a skipped Argo CD.
fn spared(comparison: &Comparison, before: &Resources<'_>) -> BTreeSet<ResourceKey> {
    let skipped = with_role(&comparison.after, comparison.to.as_deref(), &known_scopes(comparison), &Role::Skipped);
    let mut keys: BTreeSet<ResourceKey> = skipped.into_iter().map(|(key, _)| key).collect();
    let Some(namespace) = comparison.argo_cd_namespace.as_deref() else { return keys };
    let has_controller = before.iter().any(|(key, object)| key.namespace == namespace && is_controller(object));
    for (key, object) in before {
        let is_namespace = key.group.is_empty() && key.kind == "Namespace" && key.name == namespace;
        let is_installed = |it: Component| it.is_installed(&key.kind, key.namespace == namespace, has_controller);
        if is_namespace || Component::of(object).is_some_and(is_installed) {
            keys.insert(key.clone());
        }
    }
    keys
}

fn update(key: &ResourceKey, old: &Value, new: &Value, options: &SyncOptions, is_data: bool) -> ResourceAction {
    let facts = RecreateFacts {
        key,
        manifest: new,
        live: old,
        options,
        is_data,
        is_frozen: false,
        request: ForceRequest::None,
    };
    match may_recreate(&facts) {
        Ok(permit) if permit.is_unconditional => ResourceAction::Recreate,
        Ok(_) if is_binding(key) && old.get("roleRef") != new.get("roleRef") => ResourceAction::Recreate,
        Ok(_) if may_change_immutable_field(old, new) => ResourceAction::RecreateIfRefused,
        Ok(_) | Err(_) => ResourceAction::Update,
    }
}

/// Some kinds have immutable fields outside `spec`, such as the type of a Secret or the parameters of a StorageClass.
fn may_change_immutable_field(old: &Value, new: &Value) -> bool {
    let mut fields = [old, new].into_iter().filter_map(Value::as_object).flat_map(|object| object.keys());
    fields.any(|field| match field.as_str() {
        _ if old.get(field) == new.get(field) => false,
        "apiVersion" | "metadata" | "rules" | "subjects" | "webhooks" => false,
        "data" | "binaryData" | "stringData" => old.get("immutable") == Some(&Value::Bool(true)),
        _ => true,
    })
}

fn removal(
    comparison: &Comparison,
    forecast: &PruneForecast<'_>,
    (key, object): (&ResourceKey, &Value),
    options: &SyncOptions,
) -> ResourceAction {
    let automated = comparison.policy.automated.as_ref();
    let prunes = automated.is_some_and(|it| it.prune && (it.allow_empty || !comparison.after.is_empty()));
    let (action, option) = match comparison.to {
        None if !comparison.cascades => return ResourceAction::Keep,
        None => (DeleteAction::Cascade, prune::delete_permission(object, options)),
        Some(_) => (DeleteAction::Prune, prune::prune_permission(object, options)),
    };
    let facts = forecast.facts(key, Some(option), prunes);
    match may_delete(&facts, action, Consent::default()).map_err(|all| all.first().map(|first| first.reason)) {
        _ if facts.is_needed => ResourceAction::Keep,
        Ok(_) => ResourceAction::Delete,
        Err(Some(Reason::Protected)) => ResourceAction::Keep,
        Err(Some(Reason::PruneDisabled)) => ResourceAction::DeleteWhenPruned,
        Err(_) => ResourceAction::DeleteAfterConfirmation,
    }
}

/// Returns whether deleting an Application also deletes its resources.
pub(super) fn cascades(application: &Value) -> bool {
    manifest::finalizers(application).iter().any(|name| name.starts_with(RESOURCES_FINALIZER))
}

fn contains_data(kinds: &DataKinds, key: &ResourceKey, object: &Value) -> bool {
    match Kind::of(manifest::api_version(object), manifest::kind(object)) {
        Some(Kind::Application) => cascades(object),
        Some(Kind::AppProject | Kind::RolloutPolicy) => false,
        _ => kinds.is_data(key, spec_has_data(object)),
    }
}

#[cfg(test)]
mod tests;

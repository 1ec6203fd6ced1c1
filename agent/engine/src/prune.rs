//! Reads the sync options that protect a resource from deletion, and measures the size of a prune.

use std::collections::BTreeSet;

use windlass_model::{
    data_kinds::{is_claim, may_own_data},
    manifest::ResourceKey,
    resource::DELETION_APPROVED_ANNOTATION,
};

pub use crate::may_delete::DeletionPermission;
use crate::{may_delete::DeleteFacts, metadata::Metadata, options::SyncOptions, settings::Settings, tracking};

/// Returns whether a resource that is no longer in Git may be pruned, according to its own and the sync's options.
#[must_use]
pub fn prune_permission(live: &impl Metadata, sync: &SyncOptions) -> DeletionPermission {
    if tracking::is_controlled(live) || helm_keeps(live) {
        return DeletionPermission::Kept;
    }
    match sync.value_for(live, "Prune") {
        Some("false") => DeletionPermission::Kept,
        Some("confirm") if !is_approved(live) => DeletionPermission::NeedsConfirmation,
        _ => DeletionPermission::Allowed,
    }
}

/// Returns whether a resource may be deleted together with its Application. As in Argo CD, CRDs are kept, because
/// deleting one deletes every custom resource of its kind.
#[must_use]
pub fn delete_permission(live: &impl Metadata, sync: &SyncOptions) -> DeletionPermission {
    let defines = live.kind() == "CustomResourceDefinition";
    if tracking::is_controlled(live) || helm_keeps(live) || defines {
        return DeletionPermission::Kept;
    }
    match sync.value_for(live, "Delete") {
        Some("false") => DeletionPermission::Kept,
        Some("confirm") if !is_approved(live) => DeletionPermission::NeedsConfirmation,
        _ => DeletionPermission::Allowed,
    }
}

fn helm_keeps(live: &impl Metadata) -> bool {
    live.control_annotation("helm.sh/resource-policy") == Some("keep")
}

/// Returns whether the resource has `compare-options: IgnoreExtraneous`, so that it does not affect the sync status
/// when it is not in Git.
#[must_use]
pub fn ignores_extraneous(live: &impl Metadata) -> bool {
    let options = live.control_annotation("argocd.argoproj.io/compare-options").unwrap_or_default();
    options.split(',').any(|option| option.trim() == "IgnoreExtraneous")
}

/// Returns whether `PruneLast=true` applies to the resource.
#[must_use]
pub fn is_last(live: &impl Metadata, sync: &SyncOptions) -> bool {
    sync.is(live, "PruneLast", "true")
}

/// Returns whether pruning `pruned` of `managed` resources in one sync requires approval. With a claim among them, the
/// minimum count does not apply.
#[must_use]
pub fn is_over_budget(settings: &Settings, pruned: &BTreeSet<ResourceKey>, managed: usize) -> bool {
    (pruned.len() > settings.prune_budget || pruned.iter().any(is_claim))
        && pruned.len().saturating_mul(100) > managed.saturating_mul(settings.prune_percent)
}

/// Returns the key of a generated ConfigMap or Secret without Kustomize's hash suffix, or `None` for any other resource.
#[must_use]
pub fn generated_stem(key: &ResourceKey) -> Option<(&str, &str, &str)> {
    let (stem, suffix) = key.name.rsplit_once('-')?;
    let is_hash = suffix.len() == 10 && suffix.chars().all(|it| "2456789bcdfghkmt".contains(it));
    let is_generated = is_hash && key.group.is_empty() && matches!(key.kind.as_str(), "ConfigMap" | "Secret");
    is_generated.then_some((key.kind.as_str(), key.namespace.as_str(), stem))
}

/// The facts about a prune that follow from the keys of the manifests alone, for a preview without access to the cluster.
#[derive(Debug)]
pub struct PruneForecast<'a> {
    /// The namespaces in which the new manifests have resources.
    namespaces: BTreeSet<&'a str>,
    large: BTreeSet<ResourceKey>,
}

impl<'a> PruneForecast<'a> {
    /// Measures the prune of `removed`, of `managed` resources in all, against the default limits.
    #[must_use]
    pub fn new<'k>(
        removed: impl Iterator<Item = &'k ResourceKey>,
        desired: impl Iterator<Item = &'a ResourceKey> + Clone,
        managed: usize,
    ) -> Self {
        let generated: BTreeSet<_> = desired.clone().filter_map(generated_stem).collect();
        let (replaced, mut large): (BTreeSet<_>, BTreeSet<_>) =
            removed.cloned().partition(|key| generated_stem(key).is_some_and(|stem| generated.contains(&stem)));
        if !is_over_budget(&Settings::default(), &large, managed.saturating_sub(replaced.len())) {
            large.clear();
        }
        Self { namespaces: desired.map(|key| key.namespace.as_str()).collect(), large }
    }

    /// Returns the facts about a resource. `option` is `None` without its manifest. A forecast assumes no obstacle for
    /// each fact that it lacks, so it may show a deletion that will wait. Print
    /// [`windlass_model::status::FORECAST_LIMITS`] with the result.
    #[must_use]
    pub fn facts(&self, key: &ResourceKey, option: Option<DeletionPermission>, prunes: bool) -> DeleteFacts {
        const NOT_CHECKED: bool = false;
        DeleteFacts {
            is_data: may_own_data(key),
            option: option.unwrap_or(DeletionPermission::Allowed),
            is_prune_disabled: !prunes,
            is_in_large_prune: self.large.contains(key),
            is_needed: key.group.is_empty() && key.kind == "Namespace" && self.namespaces.contains(key.name.as_str()),
            is_kept_after_restore: NOT_CHECKED,
            may_be_taken_over: NOT_CHECKED,
            is_kept_for_rollback: NOT_CHECKED,
            is_kept_since_upgrade: NOT_CHECKED,
            is_bundle_incomplete: NOT_CHECKED,
            is_replaced_claim: NOT_CHECKED,
            is_frozen: NOT_CHECKED,
            has_unknown_receiver: NOT_CHECKED,
            has_broken_receiver: NOT_CHECKED,
        }
    }
}

fn is_approved(live: &impl Metadata) -> bool {
    live.control_annotation(DELETION_APPROVED_ANNOTATION).is_some_and(|time| !time.is_empty())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn options_and_owners_keep_objects() {
        let none = SyncOptions::default();
        let with = |text: &str| json!({"metadata": {"annotations": {crate::options::OPTIONS_ANNOTATION: text}}});
        assert_eq!(prune_permission(&json!({}), &none), DeletionPermission::Allowed);
        assert_eq!(prune_permission(&with("Prune=false"), &none), DeletionPermission::Kept);
        assert_eq!(prune_permission(&with("Prune=confirm"), &none), DeletionPermission::NeedsConfirmation);
        assert_eq!(
            prune_permission(&json!({"metadata": {"ownerReferences": [{"controller": true}]}}), &none),
            DeletionPermission::Kept
        );
        assert_eq!(delete_permission(&with("Delete=false"), &none), DeletionPermission::Kept);
        let kept = json!({"metadata": {"annotations": {"helm.sh/resource-policy": "keep"}}});
        assert_eq!(
            (prune_permission(&kept, &none), delete_permission(&kept, &none)),
            (DeletionPermission::Kept, DeletionPermission::Kept)
        );
        let definition = json!({"kind": "CustomResourceDefinition"});
        assert_eq!(
            (prune_permission(&definition, &none), delete_permission(&definition, &none)),
            (DeletionPermission::Allowed, DeletionPermission::Kept)
        );
    }

    #[test]
    fn approval_is_required_only_above_both_count_and_percentage() {
        let settings = Settings::default();
        let is_over = |kind: &str, pruned: usize, managed| {
            let key = |name: usize| ResourceKey { kind: kind.into(), name: name.to_string(), ..ResourceKey::default() };
            is_over_budget(&settings, &(0..pruned).map(key).collect(), managed)
        };
        assert!(!is_over("Service", 5, 5) && is_over("Service", 6, 6));
        assert!(!is_over("Service", 6, 12) && is_over("Service", 7, 13));
        assert!(!is_over("PersistentVolumeClaim", 1, 2) && is_over("PersistentVolumeClaim", 2, 3));
    }
}

//! Reads the sync options that protect a resource from deletion, and measures the size of a prune.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde_json::{Value, json};
use windlass_model::{
    data_kinds::{is_claim, is_container, may_own_data},
    ids::Digest,
    manifest::{REPLACES_ANNOTATION, ResourceKey},
    resource::{DELETION_APPROVED_ANNOTATION, KINDS},
};
use windlass_protocol::{message::Protection, rules::ApplicationRules};

pub use crate::may_delete::DeletionPermission;
use crate::{
    may_delete::DeleteFacts,
    metadata::Metadata,
    options::{self, SyncOptions},
    settings::Settings,
    tracking,
};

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

/// Returns whether a user has marked a resource to stay after its Application is deleted. Its Namespace must then stay too.
#[must_use]
pub fn outlives_application(live: &impl Metadata, sync: &SyncOptions) -> bool {
    (helm_keeps(live) || sync.value_for(live, "Delete") == Some("false")) && !tracking::is_terminating(live)
}

const HELM_POLICY_ANNOTATION: &str = "helm.sh/resource-policy";

fn helm_keeps(live: &impl Metadata) -> bool {
    live.control_annotation(HELM_POLICY_ANNOTATION) == Some("keep")
}

/// Returns everything that [`prune_permission`] and [`delete_permission`] read from an object's metadata.
pub(crate) fn protection(object: &impl Metadata) -> Protection {
    // Only `false` and `confirm` have a meaning, and an annotation can be long.
    let option = |name| {
        options::on_object(object, name)
            .map(|value| if matches!(value, "false" | "confirm") { value } else { "true" }.to_owned())
    };
    Protection {
        prune: option("Prune"),
        delete: option("Delete"),
        is_kept_by_helm: helm_keeps(object),
        is_controlled: tracking::is_controlled(object),
        is_confirmed: is_approved(object),
    }
}

/// Returns an object of a resource's kind that has this [`protection`].
pub(crate) fn with_protection(key: &ResourceKey, protection: &Protection) -> Value {
    let options = [("Prune", &protection.prune), ("Delete", &protection.delete)];
    let options = options.iter().filter_map(|(name, value)| Some(format!("{name}={}", value.as_ref()?)));
    json!({"kind": key.kind, "metadata": {
        "annotations": {
            options::OPTIONS_ANNOTATION: Vec::from_iter(options).join(","),
            HELM_POLICY_ANNOTATION: if protection.is_kept_by_helm { "keep" } else { "" },
            DELETION_APPROVED_ANNOTATION: if protection.is_confirmed { "true" } else { "" },
        },
        "ownerReferences": [{"controller": protection.is_controlled}],
    }})
}

/// Returns whether the resource has `compare-options: IgnoreExtraneous`, so that it does not affect the sync status
/// when it is not in Git.
#[must_use]
pub fn ignores_extraneous(live: &impl Metadata) -> bool {
    let options = live.control_annotation("argocd.argoproj.io/compare-options").unwrap_or_default();
    options.split(',').any(|option| option.trim() == "IgnoreExtraneous")
}

/// The annotation with which the hub presents a deleted child to its parent's reconciler, while the child's deletion waits
/// for a broken receiver.
pub const AWAITS_RECEIVER_ANNOTATION: &str = "windlass.io/awaits-receiver";

/// Returns whether a pruned child remains only because of another Application's problem.
pub(crate) fn awaits_receiver(live: &impl Metadata) -> bool {
    tracking::is_terminating(live) && live.control_annotation(AWAITS_RECEIVER_ANNOTATION).is_some()
}

/// Returns whether `PruneLast=true` applies to the resource.
#[must_use]
pub fn is_last(live: &impl Metadata, sync: &SyncOptions) -> bool {
    sync.is(live, "PruneLast", "true")
}

/// The resources that one sync prunes and creates.
pub struct PruneScope<'a> {
    pub removed: &'a BTreeSet<ResourceKey>,
    pub created: &'a [&'a ResourceKey],
    /// The number of the Application's resources before the sync.
    pub managed: usize,
    pub is_data: &'a dyn Fn(&ResourceKey) -> bool,
}

impl fmt::Debug for PruneScope<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PruneScope").field("removed", self.removed).finish_non_exhaustive()
    }
}

impl PruneScope<'_> {
    /// Returns the resources whose prune needs an approval, because it is large.
    #[must_use]
    pub fn large_prune(&self, settings: &Settings) -> BTreeSet<ResourceKey> {
        let mut data = self.removed.clone();
        data.retain(|key| self.is_own_data(key));
        let lost = self.removed.len().saturating_sub(self.count_renamed());
        // The contents of a Namespace or CRD are checked before its prune, so it does not make a small prune wait.
        let has_data = data.iter().any(|key| !is_container(key));
        if (lost > settings.prune_budget || has_data) && self.is_most(settings, lost) {
            self.removed.clone()
        } else if self.is_most(settings, self.removed.len()) {
            data
        } else {
            BTreeSet::new()
        }
    }

    /// Returns the large prune, if the resources of an earlier one are still `waiting`. `is_partly_approved` is whether a user's
    /// approval has left them out.
    pub(crate) fn large_prune_after(
        &self,
        mut waiting: BTreeSet<ResourceKey>,
        is_partly_approved: bool,
        settings: &Settings,
    ) -> BTreeSet<ResourceKey> {
        let mut removed = self.removed.clone();
        // The rest of a large prune is an ordinary one, for example after another Application has taken over the claim.
        // That does not apply to data, or to the resources that a user's approval has left out.
        let is_harmless = !is_partly_approved && !waiting.iter().any(self.is_data);
        if is_harmless && waiting.len() <= settings.prune_budget {
            removed.append(&mut waiting);
        }
        // An approval that nobody gives does not stop the small prunes of later commits.
        let managed = self.managed.saturating_sub(waiting.len());
        let scope = PruneScope { removed: &removed, created: self.created, managed, is_data: self.is_data };
        waiting.append(&mut scope.large_prune(settings));
        waiting
    }

    /// Returns the data for which the sync creates empty copies. A resource `has_volumes` if it is a claim, or a workload with
    /// claim templates.
    pub(crate) fn swapped_data(
        &self,
        settings: &Settings,
        has_volumes: &dyn Fn(&ResourceKey) -> bool,
    ) -> BTreeSet<ResourceKey> {
        let mut found = self.replaced_data(settings);
        if self.removed.iter().any(has_volumes) && self.created.iter().any(|key| has_volumes(key)) {
            found.extend(self.removed.iter().filter(|key| has_volumes(key)).cloned());
        }
        found
    }

    /// Returns the data that is pruned while most resources are replaced by others of their kind, in any namespace.
    fn replaced_data(&self, settings: &Settings) -> BTreeSet<ResourceKey> {
        let replaced = self.pair(self.removed.iter(), |key| (&key.group, &key.kind, ""));
        if !self.is_most(settings, replaced) {
            return BTreeSet::new();
        }
        self.removed.iter().filter(|key| self.is_own_data(key)).cloned().collect()
    }

    /// The hub's objects have their own guards, and a renamed Application takes over the resources of its predecessor.
    fn is_own_data(&self, key: &ResourceKey) -> bool {
        let is_of_hub = KINDS.iter().any(|it| it.group == key.group && it.name == key.kind);
        (self.is_data)(key) && (!is_of_hub || is_container(key))
    }

    /// Counts the resources without data for which the sync creates one of the same kind in the same namespace.
    fn count_renamed(&self) -> usize {
        let stateless = self.removed.iter().filter(|key| !self.is_own_data(key));
        self.pair(stateless, |key| (&key.group, &key.kind, &key.namespace))
    }

    /// Counts the `old` resources that have a created one in their `class`, one for one.
    fn pair<'k>(
        &'k self,
        old: impl Iterator<Item = &'k ResourceKey>,
        class: fn(&ResourceKey) -> (&str, &str, &str),
    ) -> usize {
        let mut unpaired: BTreeMap<_, usize> = BTreeMap::new();
        for key in self.created {
            *unpaired.entry(class(key)).or_default() += 1;
        }
        let mut pairs = 0;
        for key in old {
            if let Some(left @ 1..) = unpaired.get_mut(&class(key)) {
                *left -= 1;
                pairs += 1;
            }
        }
        pairs
    }

    const fn is_most(&self, settings: &Settings, count: usize) -> bool {
        count.saturating_mul(100) > self.managed.saturating_mul(settings.prune_percent)
    }
}

/// Removes the `old` resources of a swap that a rollout's approval of `bundle` names, or an annotation of an `unsynced`
/// manifest. An annotation that has done its work stays in Git, and must not approve a later swap.
pub(crate) fn remove_approved_swaps<'a, M: Metadata + 'a>(
    old: &mut BTreeSet<ResourceKey>,
    rules: &ApplicationRules,
    bundle: Digest,
    unsynced: impl Iterator<Item = (&'a ResourceKey, &'a M)>,
) {
    let approval = rules.approved_swap.iter().filter(|approval| approval.bundles.contains(&bundle));
    for selector in approval.flat_map(|approval| &approval.resources).filter_map(|it| ResourceKey::from_selector(it)) {
        old.retain(|key| !selector.selects(key));
    }
    for (new, manifest) in unsynced {
        let Some(names) = manifest.control_annotation(REPLACES_ANNOTATION) else { continue };
        for name in names.split(',').map(str::trim) {
            let mut named = ResourceKey::from_selector(name)
                .unwrap_or_else(|| ResourceKey { name: name.to_owned(), ..new.clone() });
            if !old.remove(&named) && named.namespace.is_empty() {
                named.namespace.clone_from(&new.namespace);
                old.remove(&named);
            }
        }
    }
}

/// Returns whether Kubernetes deletes `other` together with a Namespace or CRD. `kind` is the one that a CRD defines. If it is
/// unknown, every kind of the group counts.
pub(crate) fn encloses(container: &ResourceKey, kind: Option<&str>, other: &ResourceKey) -> bool {
    if container.group.is_empty() {
        return is_container(container) && other.namespace == container.name;
    }
    is_container(container)
        && container.name.split_once('.').is_some_and(|(_, group)| group == other.group)
        && kind.is_none_or(|kind| kind == other.kind)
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
    /// Measures a prune against the default limits. `desired` are the resources of the new manifests.
    #[must_use]
    pub fn new(scope: &PruneScope<'_>, desired: impl Iterator<Item = &'a ResourceKey> + Clone) -> Self {
        let generated: BTreeSet<_> = desired.clone().filter_map(generated_stem).collect();
        let mut removed = scope.removed.clone();
        removed.retain(|key| generated_stem(key).is_none_or(|stem| !generated.contains(&stem)));
        let managed = scope.managed.saturating_sub(scope.removed.len() - removed.len());
        let scope = PruneScope { removed: &removed, created: scope.created, managed, is_data: scope.is_data };
        let mut large = scope.large_prune(&Settings::default());
        if scope.created.iter().any(|key| is_claim(key)) {
            large.extend(removed.iter().filter(|key| is_claim(key)).cloned());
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
            is_restored_data: NOT_CHECKED,
            is_leftover: NOT_CHECKED,
            may_be_taken_over: NOT_CHECKED,
            is_kept_for_rollback: NOT_CHECKED,
            is_kept_since_upgrade: NOT_CHECKED,
            is_bundle_incomplete: NOT_CHECKED,
            is_replaced_data: NOT_CHECKED,
            is_frozen: NOT_CHECKED,
            has_unknown_receiver: NOT_CHECKED,
            has_broken_receiver: NOT_CHECKED,
            is_unconfirmed: NOT_CHECKED,
        }
    }
}

fn is_approved(live: &impl Metadata) -> bool {
    live.control_annotation(DELETION_APPROVED_ANNOTATION).is_some_and(|time| !time.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_and_owners_keep_objects() {
        let none = SyncOptions::default();
        let with = |text: &str| json!({"metadata": {"annotations": {options::OPTIONS_ANNOTATION: text}}});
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

    /// Returns the large prune and the replaced data. A resource is `KIND/NAMESPACE/NAME`, and a `Database` is data.
    fn measure(removed: &str, created: &str, managed: usize) -> (usize, usize) {
        let keys = |text: &str| -> BTreeSet<ResourceKey> {
            let key = |word: &str| {
                let [kind, namespace, name] = word.split('/').collect::<Vec<_>>()[..] else { panic!("{word}") };
                let group = if kind == "Application" { "argoproj.io" } else { "" }.to_owned();
                ResourceKey { group, kind: kind.into(), namespace: namespace.into(), name: name.into() }
            };
            text.split_whitespace().map(key).collect()
        };
        let (removed, created) = (keys(removed), keys(created));
        let is_data = |key: &ResourceKey| matches!(key.kind.as_str(), "Database" | "Application" | "Namespace");
        let scope = PruneScope { removed: &removed, created: &Vec::from_iter(&created), managed, is_data: &is_data };
        (scope.large_prune(&Settings::default()).len(), scope.replaced_data(&Settings::default()).len())
    }

    fn many(prefix: &str, count: usize) -> String {
        (0..count).map(|number| format!("{prefix}{number} ")).collect()
    }

    #[test]
    fn a_prune_is_large_above_both_the_count_and_the_share() {
        let large = |count, managed| measure(&many("Service/a/", count), "", managed).0;
        assert_eq!([large(5, 5), large(6, 6), large(6, 12), large(7, 13)], [0, 6, 0, 7]);
        assert_eq!(measure("Database/a/one", "", 2).0, 0);
        assert_eq!(measure("Database/a/one Service/a/one", "", 3).0, 2);
        assert_eq!(measure("Namespace//a Service/a/one", "", 3).0, 1);
    }

    #[test]
    fn only_a_new_resource_of_the_same_kind_and_namespace_is_a_rename() {
        let large = |created: &str, count| measure(&many("Service/a/old", 7), &many(created, count), 7).0;
        assert_eq!([large("Service/a/new", 7), large("Service/a/new", 2)], [0, 0]);
        assert_eq!([large("Service/a/new", 1), large("Service/typo/old", 7), large("Secret/a/new", 7)], [7, 7, 7]);
    }

    #[test]
    fn data_waits_if_most_resources_are_replaced() {
        let (old, new) = ("Database/a/old Service/a/old Secret/a/old", "Database/a/new Service/a/new Secret/a/new");
        assert_eq!(measure(old, new, 3), (1, 1));
        assert_eq!(measure(old, new, 6), (0, 0));
        assert_eq!(measure(old, &old.replace("/a/", "/b/"), 3), (3, 1));
        assert_eq!(measure("Application/argocd/old", "Application/argocd/new", 1), (0, 0));
    }
}

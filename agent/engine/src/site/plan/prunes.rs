//! Finds the resources that a sync may prune, for the site's dry run and for the hub's check of an export.

use std::collections::BTreeSet;

use windlass_model::{data_kinds::DataKinds, manifest::ResourceKey};

use crate::{
    may_delete::{Consent, DeleteAction, may_delete},
    neighbours::Disposal,
    prune::{PruneForecast, PruneScope},
};

/// Returns a line for each of an Application's `live` resources that a sync of its `bundles` for the destination
/// `namespace` may prune, with the safeguard that applies.
#[must_use]
pub fn prune_preview(live: BTreeSet<ResourceKey>, namespace: &str, bundles: &[BTreeSet<ResourceKey>]) -> Vec<String> {
    let removed = extraneous_resources(live.clone(), namespace, bundles);
    // An earlier bundle may lack the resources that need a Namespace.
    let desired = bundles.iter().flatten().filter(|key| bundles.iter().all(|other| other.contains(*key)));
    let placed = desired.clone().map(|key| place(key, namespace, &live));
    let created: Vec<ResourceKey> = placed.filter(|key| !live.contains(key)).collect();
    let scope = PruneScope {
        removed: &removed,
        created: &Vec::from_iter(&created),
        managed: live.len(),
        is_data: &|key| DataKinds::default().contains(key),
    };
    let forecast = PruneForecast::new(&scope, desired);
    let line =
        |key: &ResourceKey| match may_delete(&forecast.facts(key, None, true), DeleteAction::Prune, Consent::default())
        {
            Ok(permit) => (permit.disposal() == Disposal::Delete).then(|| key.to_string()),
            Err(_) => Some(format!("{key} (only with --approve-prune)")),
        };
    removed.iter().filter_map(line).collect()
}

/// Returns the key that a manifest gets in the cluster. The `live` resources show which kinds have no namespace.
fn place(key: &ResourceKey, namespace: &str, live: &BTreeSet<ResourceKey>) -> ResourceKey {
    let first = ResourceKey { namespace: String::new(), name: String::new(), ..key.clone() };
    let is_of_kind = |other: &ResourceKey| (&other.group, &other.kind) == (&key.group, &key.kind);
    let is_global = live.range(first..).next().is_some_and(|other| is_of_kind(other) && other.namespace.is_empty());
    let namespace = match key.namespace.as_str() {
        _ if is_global => "",
        "" => namespace,
        own => own,
    };
    ResourceKey { namespace: namespace.to_owned(), ..key.clone() }
}

fn extraneous_resources(
    mut live: BTreeSet<ResourceKey>,
    namespace: &str,
    bundles: &[BTreeSet<ResourceKey>],
) -> BTreeSet<ResourceKey> {
    live.retain(|key| bundles.iter().any(|manifests| !has_resource(manifests, namespace, key)));
    live
}

/// Returns whether manifests for the destination `namespace` contain a live resource, or need it as their namespace.
fn has_resource(manifests: &BTreeSet<ResourceKey>, namespace: &str, live: &ResourceKey) -> bool {
    let is_namesake = |key: &ResourceKey| (&key.group, &key.kind, &key.name) == (&live.group, &live.kind, &live.name);
    manifests.contains(live)
        || (live.namespace == namespace
            && manifests.contains(&ResourceKey { namespace: String::new(), ..live.clone() }))
        || (live.namespace.is_empty() && manifests.iter().any(is_namesake))
        || (live.kind == "Namespace" && live.name == namespace)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_is_extraneous_in_the_previous_namespace_and_if_any_bundle_lacks_it() {
        let claim = |namespace: &str| ResourceKey {
            kind: "PersistentVolumeClaim".to_owned(),
            namespace: namespace.to_owned(),
            name: "orders".to_owned(),
            ..ResourceKey::default()
        };
        let (live, manifests) = (BTreeSet::from([claim("mall"), claim("shop")]), BTreeSet::from([claim("")]));
        let bundles = [manifests, BTreeSet::new()];
        assert_eq!(extraneous_resources(live.clone(), "mall", &bundles[..1]), BTreeSet::from([claim("shop")]));
        assert_eq!(extraneous_resources(live.clone(), "mall", &bundles), live);
    }
}

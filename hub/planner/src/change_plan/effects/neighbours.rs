//! Finds the resources that an agent gives up without deleting them, because another Application of the cluster needs them.
//!
//! Only the indexes of the other bundles are read, and only if the action deletes something.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
};

use tokio::sync::OnceCell;
use windlass_decide::change_plan::{ChangedResource, deployed};
use windlass_engine::forecast::{Effect, ResourceEffect, UntrackCause};
use windlass_hub_core::{ObjectKey, State};
use windlass_model::{
    data_kinds::is_container,
    ids::{Digest, NamespacedName},
    kinds::KnownScopes,
    manifest::{ResourceKey, Scope},
    status::blocker::Reason,
};

use super::{EffectReader, lock, prediction::Prediction};
use crate::change_plan::{
    living,
    resources::{action_of, explain},
};

type Keys = Arc<BTreeSet<ResourceKey>>;
type Cells<K, T> = Mutex<BTreeMap<K, Arc<OnceCell<T>>>>;

#[derive(Default)]
pub(super) struct NeighbourCache {
    /// The keys in a bundle, by its digest and its destination namespace.
    keys: Cells<(Digest, String), Keys>,
    /// The bundles of the Applications that stay in a cluster, by its UID.
    clusters: Cells<String, Arc<[(NamespacedName, Keys)]>>,
    /// The bundles of a commit that the planner has yet to find.
    upcoming: Mutex<BTreeMap<NamespacedName, Digest>>,
}

fn cell<K: Ord, T>(cells: &Cells<K, T>, key: K) -> Arc<OnceCell<T>> {
    Arc::clone(lock(cells).entry(key).or_default())
}

/// Returns whether the agent looks at the other Applications before it carries out an effect.
const fn depends_on_others(effect: Effect) -> bool {
    matches!(
        effect,
        Effect::Delete | Effect::DeleteLater(_) | Effect::Keep(Reason::KeptContents | Reason::ForeignContents)
    )
}

fn needs(keys: &BTreeSet<ResourceKey>, resource: &ResourceEffect) -> bool {
    keys.contains(&resource.key) || (is_container(&resource.key) && keys.iter().any(|key| resource.encloses(key)))
}

impl EffectReader {
    /// Records the bundle that an Application gets as soon as the hub polls its repository.
    pub(in crate::change_plan) fn add_upcoming(&self, name: &NamespacedName, bundle: Digest) {
        lock(&self.neighbours.upcoming).insert(name.clone(), bundle);
    }

    /// Returns whether the bundle `old` has a resource that `new` lacks.
    pub(in crate::change_plan) async fn removes_resources(&self, old: Digest, new: Digest) -> bool {
        old != new && !self.read_keys(old, "").await.is_subset(&*self.read_keys(new, "").await)
    }

    /// Returns the resources of a prediction, with a move in place of each deletion that a neighbour prevents.
    pub(super) async fn without_moves(
        &self,
        prediction: &Prediction,
        (live, draft): (&State, &State),
        name: &NamespacedName,
    ) -> Arc<[ChangedResource]> {
        let mut resources = Arc::clone(&prediction.resources);
        let asks = prediction.effects.iter().any(|resource| depends_on_others(resource.effect));
        let Some(record) = deployed(live, name).filter(|_| asks) else { return resources };
        let agent = live.on_agent(name).map(|share| &share.cluster).filter(|cluster| **cluster != record.cluster);
        for cluster in std::iter::once(&record.cluster).chain(agent) {
            let cell = cell(&self.neighbours.clusters, cluster.clone());
            let neighbours = cell.get_or_init(|| self.read_cluster(draft, cluster)).await;
            for (index, resource) in prediction.effects.iter().enumerate() {
                if depends_on_others(resource.effect)
                    && neighbours.iter().any(|(other, keys)| other != name && needs(keys, resource))
                    && let Some(changed) = Arc::make_mut(&mut resources).get_mut(index)
                {
                    let effect = Effect::Untrack(UntrackCause::Moved);
                    (changed.action, changed.reason) = (action_of(effect), explain(effect));
                }
            }
        }
        resources
    }

    async fn read_cluster(&self, draft: &State, cluster: &str) -> Arc<[(NamespacedName, Keys)]> {
        let stays = |name: &NamespacedName| {
            living(draft, &ObjectKey::application(name)).is_some()
                && draft.ledger().track(name).is_none_or(|(.., track)| !track.is_leaving())
        };
        let mut bundles = BTreeSet::new();
        for (name, record) in draft.assignments_of(cluster).filter(|(name, _)| stays(name)) {
            bundles.extend(record.target.iter().chain(&record.released).map(|it| (name, it.digest, &record.namespace)));
            bundles.extend(lock(&self.neighbours.upcoming).get(name).map(|it| (name, *it, &record.namespace)));
        }
        let mut found = Vec::new();
        for (name, bundle, namespace) in bundles {
            let cell = cell(&self.neighbours.keys, (bundle, namespace.clone()));
            found.push((name.clone(), Arc::clone(cell.get_or_init(|| self.read_keys(bundle, namespace)).await)));
        }
        found.into()
    }

    /// An unreadable bundle has no keys, so the forecast shows a deletion that may not happen.
    pub(super) async fn read_keys(&self, bundle: Digest, namespace: &str) -> Keys {
        let rendered = lock(&self.rendered).get(&bundle).cloned();
        let keys: Vec<ResourceKey> = match rendered {
            Some(manifests) => manifests.iter().map(ResourceKey::of).collect(),
            None => {
                let index = self.services.renderer.index(bundle).await.unwrap_or_default();
                index.iter().map(|resource| resource.key.clone()).collect()
            }
        };
        let (scopes, mut placed) = (KnownScopes::default(), BTreeSet::new());
        for key in keys {
            let scope = scopes.scope(&key.group, &key.kind);
            // A custom kind can have either scope.
            if scope != Some(Scope::Namespaced) {
                placed.insert(ResourceKey { namespace: String::new(), ..key.clone() });
            }
            if scope != Some(Scope::Cluster) {
                let namespace = if key.namespace.is_empty() { namespace.to_owned() } else { key.namespace.clone() };
                placed.insert(ResourceKey { namespace, ..key });
            }
        }
        Arc::new(placed)
    }
}

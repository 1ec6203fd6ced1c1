//! Finds the resources in a destination namespace that belong to no Application, for projects with `orphanedResources`.
//!
//! Invariant: an Application is shown only resources that its project permits, and that its service account may list. A watch of
//! every kind would cost more memory than the rest of the agent, so each namespace is listed once per resync period.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_engine::{Customizations, Metadata as _, Packed, StatusView, tracking};
use windlass_formats::{json, time::Millis};
use windlass_model::{
    orphans::OrphanRules,
    status::{Condition, conditions},
};
use windlass_protocol::{ask::TreeNode, rules::SyncIdentity};

use super::{Executor, Key, TaskResult, search::skip_unlistable, slot::Slot};
use crate::cluster::{ClusterError, ClusterPort, Discovery};

/// The maximum number of orphaned resources that are kept for one Application. The condition counts all of them.
const LISTED_MAX: usize = 1_000;

/// A namespace, and the user that is impersonated to list it.
type ScannedNamespace = (String, Option<String>);

/// The objects without an owner reference in each namespace, reduced to their metadata.
pub(super) type UnownedObjects = BTreeMap<ScannedNamespace, Vec<Packed>>;

/// The schedule of the scans, and their last result.
#[derive(Debug, Default)]
pub(super) struct OrphanMonitor {
    is_scanning: bool,
    /// The time of the next scan. Set it to zero to request one.
    pub(super) due: Millis,
    scanned: BTreeMap<Key, ScannedNamespace>,
    found: BTreeMap<Key, Orphans>,
}

#[derive(Debug, PartialEq)]
struct Orphans {
    count: usize,
    warns: bool,
    nodes: Vec<TreeNode>,
}

impl OrphanMonitor {
    pub(super) fn nodes(&self, key: &Key) -> Vec<TreeNode> {
        self.found.get(key).map(|orphans| orphans.nodes.clone()).unwrap_or_default()
    }

    pub(super) fn add_condition(&self, key: &Key, view: &mut StatusView) {
        if let Some(Orphans { count, .. }) = self.found.get(key).filter(|orphans| orphans.warns && orphans.count > 0) {
            let message = format!("Application has {count} orphaned resources");
            view.warnings.push(Condition::new(conditions::ORPHANED_RESOURCE_WARNING, message));
        }
    }
}

impl Executor {
    /// Starts a scan if one is due, or if the monitored Applications have changed.
    pub(super) fn scan_for_orphans(&mut self) {
        let Some(discovery) = self.discovery.clone().filter(|_| !self.orphans.is_scanning) else { return };
        let wanted = self.slots.iter().filter_map(|(key, slot)| Some((key.clone(), self.monitored(key, slot)?.0)));
        let (wanted, now): (BTreeMap<Key, ScannedNamespace>, Millis) = (wanted.collect(), self.clock.now());
        if wanted == self.orphans.scanned && (wanted.is_empty() || now < self.orphans.due) {
            return;
        }
        let namespaces: BTreeSet<ScannedNamespace> = wanted.values().cloned().collect();
        (self.orphans.is_scanning, self.orphans.scanned) = (true, wanted);
        self.orphans.due = now.plus(Millis::from_secs(self.limits.resync_seconds));
        let (port, customizations) = (Arc::clone(&self.port), Arc::clone(&self.environment.customizations));
        self.tasks.spawn(async move { TaskResult::Unowned(scan(port, &discovery, &customizations, namespaces).await) });
    }

    fn monitored(&self, key: &Key, slot: &Slot) -> Option<(ScannedNamespace, &OrphanRules)> {
        let assignment = slot.reconciler.assignment();
        let rules = self.rules.orphans.get(&assignment.policy.permitted.project)?;
        let user = match self.rules.of(&key.0, &key.1).acts_as {
            Some(SyncIdentity::Nobody(_)) => return None,
            Some(SyncIdentity::User(user)) => Some(user),
            None => None,
        };
        (!assignment.namespace.is_empty()).then(|| ((assignment.namespace.clone(), user), rules))
    }

    pub(super) fn handle_unowned(&mut self, unowned: Result<UnownedObjects, ClusterError>) {
        self.orphans.is_scanning = false;
        let unowned = match unowned {
            Ok(unowned) => unowned,
            Err(error) => {
                tracing::warn!(%error, "cannot search for orphaned resources; keeping the previous result");
                self.orphans.due = Millis(0);
                return;
            }
        };
        let names: BTreeSet<&str> =
            self.slots.values().map(|slot| slot.reconciler.assignment().tracking_name.as_str()).collect();
        let of_slot = |(key, slot): (&Key, &Slot)| {
            let (namespace, rules) = self.monitored(key, slot)?;
            let is_orphan = |object: &&Packed| {
                let key = object.key();
                !tracking::tracked_by(*object).is_some_and(|name| names.contains(name))
                    && !slot.reconciler.has_own(&key)
                    && !rules.ignores(&key)
                    && slot.reconciler.assignment().policy.permitted.check_key(&key).is_ok()
            };
            let orphans: Vec<&Packed> = unowned.get(&namespace)?.iter().filter(is_orphan).collect();
            let nodes = orphans.iter().copied().take(LISTED_MAX).map(node).collect();
            Some((key.clone(), Orphans { count: orphans.len(), warns: rules.warn, nodes }))
        };
        let found: BTreeMap<Key, Orphans> = self.slots.iter().filter_map(of_slot).collect();
        let now = self.clock.now();
        for (key, slot) in &mut self.slots {
            if found.get(key) != self.orphans.found.get(key) {
                slot.report_at = Some(now);
                self.dirty.insert(key.clone());
            }
        }
        self.orphans.found = found;
        self.scan_for_orphans();
    }
}

fn node(object: &Packed) -> TreeNode {
    TreeNode {
        key: object.key(),
        version: object.group_version().1.to_owned(),
        uid: object.uid().to_owned(),
        created_at: json::text(&object.parse(), &["metadata", "creationTimestamp"]).to_owned(),
        is_orphaned: true,
        ..TreeNode::default()
    }
}

async fn scan(
    port: Arc<dyn ClusterPort>,
    discovery: &Discovery,
    customizations: &Customizations,
    namespaces: BTreeSet<ScannedNamespace>,
) -> Result<UnownedObjects, ClusterError> {
    let mut unowned = UnownedObjects::new();
    for (namespace, user) in namespaces {
        let port = user.as_ref().map_or_else(|| Arc::clone(&port), |user| port.acting_as(user));
        let mut objects = Vec::new();
        for resource in discovery.preferred() {
            // Kubernetes creates these for other resources, without an owner reference.
            let is_derived = matches!(
                (resource.group.as_str(), resource.kind.as_str()),
                ("" | "events.k8s.io", "Event") | ("", "Endpoints")
            );
            if !resource.namespaced
                || !resource.watchable
                || is_derived
                || customizations.excludes(&resource.group, &resource.kind)
            {
                continue;
            }
            let listed = port.list_packed(resource, &namespace, "", |object| object.without_content()).await;
            objects.extend(skip_unlistable(resource, listed)?.into_iter().filter(|object| !has_owner(object)));
        }
        drop_claims_of_stateful_sets(&mut objects);
        unowned.insert((namespace, user), objects);
    }
    Ok(unowned)
}

fn has_owner(object: &Packed) -> bool {
    json::at(&object.parse(), &["metadata", "ownerReferences"])
        .and_then(serde_json::Value::as_array)
        .is_some_and(|owners| !owners.is_empty())
}

/// Removes the claims named `TEMPLATE-SET-ORDINAL`, which a StatefulSet creates without an owner reference.
fn drop_claims_of_stateful_sets(objects: &mut Vec<Packed>) {
    let sets: Vec<String> =
        objects.iter().filter(|object| object.kind() == "StatefulSet").map(|set| format!("-{}", set.name())).collect();
    objects.retain(|object| {
        let stem = object.name().rsplit_once('-').filter(|(_, ordinal)| ordinal.parse::<u32>().is_ok());
        object.kind() != "PersistentVolumeClaim"
            || !stem.is_some_and(|(stem, _)| sets.iter().any(|set| stem.ends_with(set)))
    });
}

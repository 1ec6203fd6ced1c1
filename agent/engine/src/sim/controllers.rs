//! The controllers of the simulated cluster. Each pass reconciles the objects that the store has marked as stale.
//!
//! Time jumps from one scheduled event to the next, so the result does not depend on how often the caller advances it.

mod workloads;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde_json::{Value, json};
use windlass_formats::{
    json::{at, text},
    time::Millis,
};
use windlass_model::manifest::{self, ResourceKey};

use super::{Delays, SimulatedCluster, store};
use crate::{
    action::Propagation,
    discovery::{self, GroupKind, Scope},
    tracking,
};

/// The scheduled work of the controllers.
#[derive(Clone, Debug, Default)]
pub(super) struct Schedule {
    /// The delays from which `timers` were computed.
    delays: Delays,
    /// The time at which each object must be reconciled even if nothing has changed.
    timers: BTreeMap<ResourceKey, Millis>,
    /// The number of objects that passes have visited.
    #[cfg(test)]
    pub(super) visits: usize,
}

/// Advances the virtual time to `now`, running the controllers at each scheduled event.
pub(super) fn advance(cluster: &mut SimulatedCluster, now: Millis) {
    settle(cluster);
    for _ in 0..MOMENTS_MAX {
        match next_event_at(cluster).filter(|next| *next <= now && *next > cluster.store.now) {
            Some(next) => cluster.store.now = next,
            None => break,
        }
        settle(cluster);
    }
    if now > cluster.store.now {
        cluster.store.now = now;
        settle(cluster);
    }
}

/// The maximum number of scheduled events that one call to [`advance`] steps through individually.
const MOMENTS_MAX: usize = 10_000;
/// The maximum number of controller passes at one point in time. Ownership chains are only a few levels deep.
const PASSES_MAX: usize = 32;

/// Returns the time of the next scheduled event, such as a Pod becoming ready.
pub(super) fn next_event_at(cluster: &SimulatedCluster) -> Option<Millis> {
    if cluster.store.stale.is_empty() && cluster.schedule.delays == cluster.delays {
        return cluster.schedule.timers.values().min().copied();
    }
    let due = cluster.store.iter().filter_map(|(key, object)| due(cluster, key, object));
    due.filter(|due| *due > cluster.store.now).min()
}

fn due(cluster: &SimulatedCluster, key: &ResourceKey, object: &Value) -> Option<Millis> {
    let born = cluster.store.born(object);
    let delays = &cluster.delays;
    match (&*key.group, &*key.kind) {
        ("", "Pod") if !workloads::is_bad(object) => Some(born.plus(delays.ready)),
        ("batch", "Job") if workloads::is_without_image(object) => None,
        ("batch", "Job") => {
            let ends = born.plus(delays.job);
            if ends > cluster.store.now { Some(ends) } else { workloads::leaves_at(cluster, object) }
        }
        ("apps", "ReplicaSet") => Some(born.plus(workloads::deadline(cluster, object))),
        ("apiextensions.k8s.io", "CustomResourceDefinition") => Some(born.plus(delays.crd)),
        ("", "Service" | "PersistentVolumeClaim") | ("networking.k8s.io", "Ingress") => {
            Some(born.plus(delays.provision))
        }
        _ => None,
    }
}

/// Runs all controllers at the current time until nothing changes.
fn settle(cluster: &mut SimulatedCluster) {
    mark_due(cluster);
    for _ in 0..PASSES_MAX {
        if cluster.store.stale.is_empty() {
            break;
        }
        let stale = std::mem::take(&mut cluster.store.stale);
        collect_garbage(cluster, &stale);
        for key in stale {
            reconcile(cluster, key);
        }
    }
}

/// Marks the objects whose timers have expired, or all objects if the delays have changed.
fn mark_due(cluster: &mut SimulatedCluster) {
    let SimulatedCluster { store, schedule, delays, .. } = cluster;
    if std::mem::replace(&mut schedule.delays, *delays) != *delays {
        let all: Vec<ResourceKey> = store.iter().map(|(key, _)| key.clone()).collect();
        store.stale.extend(all);
    }
    let now = store.now;
    for (key, _) in schedule.timers.iter().filter(|(_, at)| **at <= now) {
        if let Some(object) = store.get(key).cloned() {
            store.mark_stale(key, &object);
        }
    }
}

/// Runs the controller of one object, which may have been deleted, and updates its timer.
fn reconcile(cluster: &mut SimulatedCluster, key: ResourceKey) {
    #[cfg(test)]
    {
        cluster.schedule.visits += 1;
    }
    cluster.schedule.timers.remove(&key);
    let Some(object) = cluster.store.get(&key).cloned() else { return };
    if !tracking::is_terminating(&object) {
        control(cluster, &key, &object);
    }
    if let Some(at) = due(cluster, &key, &object).filter(|at| *at > cluster.store.now) {
        cluster.schedule.timers.insert(key, at);
    }
}

/// Runs the controllers after a write. If the written object cannot affect others, only its own controller runs.
pub(super) fn notice(cluster: &mut SimulatedCluster, key: &ResourceKey, written: &Arc<Value>) {
    if affects_other_objects(key, written) {
        settle(cluster);
        return;
    }
    control(cluster, key, written);
    cluster.store.stale.remove(key);
}

fn affects_other_objects(key: &ResourceKey, object: &Value) -> bool {
    let is_data = match &*key.group {
        "" => matches!(&*key.kind, "ConfigMap" | "Namespace" | "Secret" | "ServiceAccount"),
        "rbac.authorization.k8s.io" => true,
        _ => false,
    };
    !is_data || tracking::is_terminating(object) || !store::owner_uids(object).is_empty()
}

/// Returns the Pods that an object controls. A Job's Pod is synthesized here, because it is not stored.
pub(super) fn pods_of(cluster: &SimulatedCluster, owner: &ResourceKey, uid: &str) -> Vec<Arc<Value>> {
    let owned =
        cluster.store.dependents_of_uid(uid).into_iter().filter(|key| key.group.is_empty() && key.kind == "Pod");
    let job = cluster.store.get(owner).filter(|owner| manifest::kind(owner) == "Job");
    owned
        .filter_map(|key| cluster.store.get(&key).cloned())
        .chain(job.map(|job| Arc::new(workloads::pod_of_job(job))))
        .collect()
}

fn control(cluster: &mut SimulatedCluster, key: &ResourceKey, object: &Arc<Value>) {
    match (&*key.group, &*key.kind) {
        ("", "Pod") => workloads::pod(cluster, key, object),
        ("apps", "Deployment") => workloads::deployment(cluster, key, object),
        ("apps", "ReplicaSet") => workloads::replica_set(cluster, key, object),
        ("apps", "StatefulSet") => workloads::stateful_set(cluster, key, object),
        ("apps", "DaemonSet") => workloads::daemon_set(cluster, key, object),
        ("batch", "Job") => workloads::job(cluster, key, object),
        ("batch", "CronJob") if object.get("status").is_none() => cluster.store.put_status(key, json!({})),
        ("", "Namespace") => cluster.store.put_status(key, json!({"phase": "Active"})),
        ("", "PersistentVolumeClaim") => provision(cluster, key, object, json!({"phase": "Bound"})),
        ("", "Service") if text(object, &["spec", "type"]) == "LoadBalancer" => {
            provision(cluster, key, object, json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}))
        }
        ("networking.k8s.io", "Ingress") => {
            provision(cluster, key, object, json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.2"}]}}))
        }
        ("apiextensions.k8s.io", "CustomResourceDefinition") => definition(cluster, key, object),
        _ => {}
    }
}

fn provision(cluster: &mut SimulatedCluster, key: &ResourceKey, object: &Value, status: Value) {
    if cluster.store.now >= cluster.store.born(object).plus(cluster.delays.provision) {
        cluster.store.put_status(key, status);
    }
}

/// Reconciles a CRD. Its names are accepted immediately, and its kind is served after a delay.
fn definition(cluster: &mut SimulatedCluster, key: &ResourceKey, object: &Value) {
    let Some((kind, scope)) = discovery::defined_by(object) else { return };
    let served = cluster.store.now >= cluster.store.born(object).plus(cluster.delays.crd);
    if served {
        serve(cluster, object, &kind, scope);
    }
    let (established, reason) = if served { ("True", "InitialNamesAccepted") } else { ("False", "Installing") };
    let conditions = json!([
        {"type": "NamesAccepted", "status": "True", "reason": "NoConflicts"},
        {"type": "Established", "status": established, "reason": reason},
    ]);
    cluster.store.put_status(key, json!({"conditions": conditions}));
}

fn serve(cluster: &mut SimulatedCluster, definition: &Value, kind: &GroupKind, scope: Scope) {
    let versions = at(definition, &["spec", "versions"]).and_then(Value::as_array);
    for version in versions.into_iter().flatten() {
        let name = text(version, &["name"]);
        if !name.is_empty() && !cluster.kinds.serves(kind, name) {
            cluster.serve(kind.clone(), scope, name);
        }
    }
}

/// Deletes the objects whose owner, namespace or CRD was deleted. Only a `stale` object can have lost its owner.
fn collect_garbage(cluster: &mut SimulatedCluster, stale: &BTreeSet<ResourceKey>) {
    let abandoned: Vec<&ResourceKey> = stale.iter().filter(|key| cluster.store.is_abandoned(key)).collect();
    for key in abandoned {
        cluster.store.delete(key, Propagation::Background);
    }
    let leaving: Vec<(ResourceKey, Arc<Value>)> =
        cluster.store.terminating().map(|(key, object)| (key.clone(), Arc::clone(object))).collect();
    for (key, object) in leaving {
        let finalizers = manifest::finalizers(&object);
        if finalizers.contains(&store::FOREGROUND) {
            finish(cluster, &key, cluster.store.dependents(&object), store::FOREGROUND);
        }
        if finalizers.contains(&store::NAMESPACE) {
            let content = cluster.store.iter().filter(|(it, _)| it.namespace == manifest::name(&object));
            let content: Vec<ResourceKey> = content.map(|(key, _)| key.clone()).collect();
            finish(cluster, &key, content, store::NAMESPACE);
        }
    }
    drop_undefined(cluster);
}

/// Deletes the dependents in `before`, and removes `finalizer` from the object once none are left.
fn finish(cluster: &mut SimulatedCluster, key: &ResourceKey, before: Vec<ResourceKey>, finalizer: &str) {
    if before.is_empty() {
        cluster.store.release(key, finalizer);
    }
    for dependent in before {
        cluster.store.delete(&dependent, Propagation::Foreground);
    }
}

/// Stops serving the kinds whose CRD was deleted, and deletes their objects.
fn drop_undefined(cluster: &mut SimulatedCluster) {
    let defined: BTreeSet<GroupKind> = cluster
        .store
        .of_kind("apiextensions.k8s.io", "CustomResourceDefinition")
        .filter_map(|(_, object)| discovery::defined_by(object).map(|(kind, _)| kind))
        .collect();
    let stale: Vec<GroupKind> = cluster.custom.iter().filter(|kind| !defined.contains(*kind)).cloned().collect();
    for kind in &stale {
        cluster.custom.remove(kind);
        Arc::make_mut(&mut cluster.kinds).remove(kind);
        for object in cluster.list(kind) {
            cluster.store.delete(&ResourceKey::of(&object), Propagation::Background);
        }
    }
    for kind in defined {
        cluster.custom.insert(kind);
    }
}

//! Finds what a resume would let an agent do, apart from the difference between its release and Git's manifests.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use windlass_hub_core::{ObjectKey, State, holds::AgentReport};
use windlass_model::{
    manifest::ResourceKey,
    resource::Kind,
    status::{ResourceStatus, SyncStatus},
    windows::Moment,
};

use crate::agents::rules::CommonRules;

/// The warning for an Application in the result of [`with_other_rules`].
pub(super) const OTHER_RULES: &str = "its agent has another pause, freeze, sync window, mode, identity or argocd-cm setting \
     than the hub, and gets the hub's";

/// Returns the held Applications among `keys` whose agents would get other rules than they have.
pub(super) fn with_other_rules(state: &State, keys: &[ObjectKey], moment: Moment<'_>) -> BTreeSet<ObjectKey> {
    let mut by_cluster = BTreeMap::<&str, Vec<_>>::new();
    for key in keys.iter().filter(|key| key.kind == Kind::Application) {
        if let Some((hold, record)) = state.hold(key).zip(state.on_agent(&key.name))
            && let AgentReport::Runs(running) = &hold.agent
        {
            by_cluster.entry(record.cluster.as_str()).or_default().push((key, &hold.uid, running.permissions));
        }
    }
    let (common, mut found) = (CommonRules::new(state), BTreeSet::new());
    for (cluster, held) in by_cluster {
        let rules = common.document(state, cluster, moment).ok().and_then(|document| document.rules().ok());
        for (key, uid, own) in held {
            let is_same = rules.as_ref().is_some_and(|rules| {
                let is_paused = rules.hold.as_ref().is_some_and(|hold| hold.paused.contains(uid));
                rules.write_permissions(&key.name, uid, is_paused) == own
            });
            found.extend((!is_same).then(|| key.clone()));
        }
    }
    found
}

/// Returns whether the agent of a held Application has a release that it has not applied.
pub(super) fn is_unapplied(state: &State, key: &ObjectKey) -> bool {
    let Some(AgentReport::Runs(running)) = state.hold(key).map(|hold| &hold.agent) else { return false };
    let released = running.assignment.released.as_ref().map(|bundle| bundle.digest);
    // A hold makes the last status Unknown, so any other status is a new one.
    let status = state.on_agent(&key.name).and_then(|record| record.receipt.as_ref());
    running.applied != released && !status.is_some_and(|it| it.sync != SyncStatus::Unknown && it.applied == released)
}

/// Returns a stub of each live resource that waits to be pruned and is in none of `manifests`.
pub(super) fn leftovers<'a>(live: &[ResourceStatus], manifests: impl Iterator<Item = &'a Value>) -> Vec<Value> {
    // A manifest can omit its namespace.
    let known: BTreeSet<ResourceKey> = manifests.map(ResourceKey::of).collect();
    let is_known =
        |key: ResourceKey| known.contains(&key) || known.contains(&ResourceKey { namespace: String::new(), ..key });
    let stub = |ResourceStatus { group, version, kind, namespace, name, .. }: &ResourceStatus| {
        let api_version = if group.is_empty() { version.clone() } else { format!("{group}/{version}") };
        json!({"apiVersion": api_version, "kind": kind, "metadata": {"namespace": namespace, "name": name}})
    };
    live.iter().filter(|it| it.requires_pruning && !it.hook && !is_known(it.key())).map(stub).collect()
}

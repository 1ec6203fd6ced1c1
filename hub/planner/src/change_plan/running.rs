//! Determines what a cluster runs now, which can differ from the manifests of the base branch.

use std::sync::Arc;

use serde::Deserialize as _;
use serde_json::{Value, json};
use windlass_decide::change_plan::{Finding, ProblemType};
use windlass_hub_core::{ObjectKey, State};
use windlass_model::{ids::NamespacedName, manifest::ResourceKey, status::ResourceStatus};
use windlass_protocol::message::{AssignmentPolicy, Detail};
use windlass_rollout::{QuarantineScope, Relaxation, SyncRules, Track, Version};

use super::PlanRun;

fn track<'a>(live: &'a State, name: &NamespacedName) -> Option<&'a Track> {
    let (.., track) = live.ledger().track(name)?;
    live.assignment(name).is_some_and(|record| record.uid == track.uid).then_some(track)
}

/// Returns the version that rollouts have given an Application. Without a policy, it is the newest one.
pub(super) fn running_version(live: &State, name: &NamespacedName) -> Option<Arc<Version>> {
    match track(live, name) {
        Some(track) => track.running().map(|entry| Arc::clone(&entry.version)),
        None => live.newest_version(name),
    }
}

/// Returns the warning that the base branch has changes, or a deletion, that have not reached the Application.
pub(super) fn behind_base(live: &State, name: &NamespacedName) -> Option<Finding> {
    let track = track(live, name)?;
    if track.is_leaving() {
        let message = "the Application was removed from Git, and a rollout will delete it. It gets this change only if \
                       you add it to Git again";
        return Some(Finding::new(ProblemType::Warning, message));
    }
    let is_rolled_back = live.quarantine(&ObjectKey::application(name), &track.pending()?.bundle.digest).is_some();
    let why = if is_rolled_back || track.block.is_some() {
        "failed, or were rolled back or aborted"
    } else {
        "wait for their rollout"
    };
    let message = format!(
        "the diff starts from revision {}, which the cluster runs. The base branch has later changes that {why}",
        track.running()?.version.bundle.revision
    );
    Some(Finding::new(ProblemType::Warning, message))
}

/// Returns whether a quarantine compares an Application's new manifests with earlier ones.
pub(super) fn has_own_quarantine(live: &State, name: &NamespacedName) -> bool {
    live.ledger().track(name).is_some_and(|(_, scope, _)| {
        let mut members = scope.rollouts().filter_map(|(id, _)| scope.member(id, name));
        members.any(|member| {
            matches!(member.hold, Some(QuarantineScope::Own { .. })) || member.extension.rejection.is_some()
        })
    })
}

/// Returns whether `requested` lets an Application's agent prune resources that it has to keep now.
pub(super) fn prunes_more(live: &State, name: &NamespacedName, requested: &AssignmentPolicy) -> bool {
    let Some(record) = live.assignment(name) else { return false };
    let is_pruning = |relaxation: &Relaxation| match relaxation {
        Relaxation::Automated | Relaxation::Prune | Relaxation::AllowEmpty => true,
        Relaxation::SyncOption { name, .. } => name == "Prune",
        Relaxation::SelfHeal | Relaxation::IgnoreRuleRemoved(_) | Relaxation::DependencyRemoved(_) => false,
    };
    requested.automated.is_some_and(|automated| automated.prune)
        && SyncRules::of(requested, "").relaxations(&SyncRules::of(&record.policy, "")).iter().any(is_pruning)
}

impl PlanRun {
    /// Returns the resources that an Application still owns although Git no longer has them, as its agent reports them.
    pub(super) async fn unpruned_resources(&self, name: &NamespacedName) -> Result<Vec<Value>, Finding> {
        let live = self.live.state.as_ref();
        let Some(digest) = live.assignment(name).and_then(|it| it.receipt.as_ref()?.detail) else {
            return Ok(Vec::new());
        };
        let detail = self.services.renderer.detail(digest).await.and_then(|it| Detail::deserialize(it).ok());
        let mut lines = detail.map(|detail| detail.resources).ok_or_else(|| {
            Finding::new(ProblemType::Warning, "its status cannot be read, so the plan may omit deleted resources")
        })?;
        lines.retain(|line| line.requires_pruning);
        // An earlier manifest has the annotations that can keep a resource from being deleted.
        let mut found = Vec::new();
        for entry in track(live, name).map(|track| track.history.as_slice()).unwrap_or_default().iter().rev() {
            if lines.is_empty() {
                break;
            }
            for manifest in self.services.renderer.manifests(&entry.version.bundle.digest).await.unwrap_or_default() {
                let key = ResourceKey::of(&manifest);
                let namespace =
                    if key.namespace.is_empty() { &entry.version.placement.namespace } else { &key.namespace };
                let index = lines.iter().position(|line| {
                    (&line.group, &line.kind, &line.name) == (&key.group, &key.kind, &key.name)
                        && (line.namespace.is_empty() || line.namespace == *namespace)
                });
                found.extend(index.map(|index| with_identity(manifest, &lines.swap_remove(index))));
            }
        }
        found.extend(lines.iter().map(|line| with_identity(json!({}), line)));
        Ok(found)
    }
}

fn with_identity(
    mut manifest: Value,
    ResourceStatus { group, version, kind, namespace, name, .. }: &ResourceStatus,
) -> Value {
    let api_version = if group.is_empty() { version.clone() } else { format!("{group}/{version}") };
    let fields: [(&[&str], &String); 4] = [
        (&["apiVersion"], &api_version),
        (&["kind"], kind),
        (&["metadata", "namespace"], namespace),
        (&["metadata", "name"], name),
    ];
    fields.into_iter().for_each(|(path, text)| windlass_formats::json::set(&mut manifest, path, json!(text)));
    manifest
}

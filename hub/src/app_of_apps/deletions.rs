//! Follows a parent's deletions of its children: records those that wait, and cancels those that it has taken back.

use std::collections::BTreeSet;

use windlass_decide::planner::deletions::record_wanted;
use windlass_engine::hook::{self, Role};
use windlass_hub_core::{
    ObjectKey, State, app_of_apps,
    deletions::{DeletionCommand, DeletionRecord},
    state::AssignmentRecord,
};
use windlass_hub_state::blobs::BundleError;
use windlass_model::{
    ids::{Digest, NamespacedName},
    manifest,
    resource::Kind,
    status::ResourceStatus,
};

use super::{RETRY, Syncer};

impl Syncer {
    /// Cancels the unsent deletions of the children that their parent has again.
    pub(super) async fn cancel_deletions(&mut self, state: &State) {
        let mut upheld = BTreeSet::new();
        for (uid, record) in state.deletions().filter(|(uid, _)| state.may_parent_cancel(uid)) {
            let Some(parent) = record.parent() else { continue };
            let Some(assignment) = state.assignment(&parent).filter(|it| it.cluster == app_of_apps::CLUSTER) else {
                continue;
            };
            if !state.has_fresh_target(&parent) {
                continue;
            }
            let target = assignment.target.as_ref().map(|bundle| bundle.digest);
            let inputs = (uid.clone(), assignment.ordinal, target);
            let is_back = match self.upheld_deletions.contains(&inputs) {
                true => Ok(false),
                false => self.has_child_again(assignment, record, self.held.contains_key(&parent)).await,
            };
            let error = match is_back {
                Ok(false) => {
                    upheld.insert(inputs);
                    continue;
                }
                Ok(true) => {
                    let command = DeletionCommand::Cancel { object: record.object.clone(), uid: uid.clone() };
                    let proposed =
                        self.port.replica.propose(&record.deleted_by, "app-of-apps", Vec::new(), command.into());
                    let Err(error) = proposed.await else { continue };
                    error.to_string()
                }
                Err(error) => error.to_string(),
            };
            tracing::warn!(%parent, child = %record.object, error, "failed to check or cancel the deletion of a child; retrying");
            self.reload_at = self.reload_at.min(self.clock.now().plus(RETRY));
        }
        self.upheld_deletions = upheld;
    }

    /// Returns whether a parent's release has a child that it deleted. A held parent has only a target.
    async fn has_child_again(
        &self,
        parent: &AssignmentRecord,
        record: &DeletionRecord,
        is_held: bool,
    ) -> Result<bool, BundleError> {
        // A sync of selected resources prunes by the target, and leaves the release as it was.
        let target = parent.target.as_ref().filter(|_| is_held || record.parent_ordinal == Some(parent.ordinal));
        let bundles: BTreeSet<Digest> = parent.released.iter().chain(target).map(|bundle| bundle.digest).collect();
        for bundle in &bundles {
            let manifests = self.port.bundles.manifests(bundle).await?;
            let has_child = manifests.iter().any(|it| {
                let namespace = Some(manifest::namespace(it)).filter(|own| !own.is_empty());
                let name = NamespacedName::new(namespace.unwrap_or(&parent.namespace), manifest::name(it));
                Kind::of(manifest::api_version(it), manifest::kind(it)) == Some(record.object.kind)
                    && name == record.object.name
                    && hook::role(it) == Role::Resource
            });
            if !has_child {
                return Ok(false);
            }
        }
        Ok(parent.released.is_some() || (is_held && target.is_some()))
    }

    /// Records the children that parents with a new status are waiting to prune.
    pub(super) async fn record_wanted_deletions(&mut self) {
        let (state, now) = (self.port.replica.state(), self.clock.now());
        for ((parent, _), slot) in self.slots.iter_mut().filter(|(_, slot)| slot.is_report_due(now)) {
            let Some(assignment) = state.assignment(parent) else { continue };
            let prunes = assignment.policy.automated.is_some_and(|it| it.prune)
                || assignment.operation.as_ref().is_some_and(|it| it.prune);
            let resources = slot.reconciler().status().resources;
            let wanted = resources.iter().filter(|it| prunes && it.requires_pruning).filter_map(child_key);
            // A reconciler that has just started lists nothing, so only a listed child counts as kept.
            let kept = resources.iter().filter(|it| !it.requires_pruning).filter_map(child_key);
            let kept: BTreeSet<ObjectKey> = kept.collect();
            let commands = record_wanted(&state, &ObjectKey::application(parent), wanted, |key| kept.contains(key));
            for command in commands {
                if let Err(error) = self.port.replica.propose("hub", "app-of-apps", Vec::new(), command).await {
                    tracing::warn!(%parent, %error, "failed to record the children that wait to be pruned; retrying");
                    slot.report_again(now.plus(RETRY));
                }
            }
        }
    }
}

/// Returns the key of a resource that is an Application or an ApplicationSet.
fn child_key(resource: &ResourceStatus) -> Option<ObjectKey> {
    let is_it = |kind: &Kind| kind.info().group == resource.group && kind.info().name == resource.kind;
    let kind = [Kind::Application, Kind::ApplicationSet].into_iter().find(is_it)?;
    Some(ObjectKey::new(kind, resource.namespace.as_str(), resource.name.as_str()))
}

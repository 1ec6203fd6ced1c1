//! Decides when a sync may delete a resource in order to create it again. The agent and `windlass plan` both call
//! [`may_recreate`].
//!
//! Invariant: recreating is deleting, so every [`Recreation`] has a permit from [`may_delete`].

use windlass_model::{
    data_kinds::is_container, deletion_cause::DeletionCause, manifest::ResourceKey, status::blocker::Reason,
};

use crate::{
    may_delete::{Consent, DeleteAction, DeleteFacts, DeletePermit, DeletionPermission, may_delete},
    metadata::Metadata,
    options::{self, SyncOptions},
    prune,
};

/// The facts about an existing resource and the sync that writes it.
#[derive(Debug)]
pub struct RecreateFacts<'a, O> {
    pub key: &'a ResourceKey,
    pub manifest: &'a O,
    pub live: &'a O,
    pub options: &'a SyncOptions,
    pub is_data: bool,
    /// Whether the sync is a self-heal during a freeze.
    pub is_frozen: bool,
    pub request: ForceRequest,
}

/// The use of `--force` in a sync's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForceRequest {
    None,
    /// The request also covers other resources.
    Unnamed,
    /// The request selects only this resource, with `--resource`.
    Named,
}

/// The permission to recreate one resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecreatePermit {
    pub deletion: DeletePermit,
    /// Whether every write recreates the resource. Otherwise only a change of an immutable field does.
    pub is_unconditional: bool,
    /// Whether the resource's annotation or a user asks for it.
    pub is_requested: bool,
}

/// A request to delete one object and create it again. The caller deletes it only if the API server would admit the replacement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recreation {
    /// The UID of the object for which the permit was given.
    pub uid: String,
    pub permit: RecreatePermit,
    pub cause: DeletionCause,
}

/// The reason why a resource is not recreated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecreateRefusal {
    #[error("no sync option allows it")]
    NotForced,
    #[error("Kubernetes would delete its contents")]
    Container,
    #[error("it may contain data")]
    Data,
    #[error("it is protected from deletion")]
    Protected,
    #[error("the Application is frozen")]
    Frozen,
}

/// Returns the permit to recreate a resource.
///
/// # Errors
/// Returns the reason why the resource may only be updated.
pub fn may_recreate<O: Metadata>(facts: &RecreateFacts<'_, O>) -> Result<RecreatePermit, RecreateRefusal> {
    let is_annotated = options::on_object(facts.manifest, "Force") == Some("true");
    let is_requested = is_annotated || facts.request != ForceRequest::None;
    // The only immutable field of a binding is its role, and the manifest restores all of a binding.
    let is_singled_out = is_annotated || facts.request == ForceRequest::Named || is_binding(facts.key);
    if !is_requested && !is_singled_out && !facts.options.is(facts.manifest, "Force", "true") {
        return Err(RecreateRefusal::NotForced);
    }
    if is_container(facts.key) {
        return Err(RecreateRefusal::Container);
    }
    // An option of the whole Application or sync is usually meant for a Job, and not for the database next to it.
    if facts.is_data && !is_singled_out {
        return Err(RecreateRefusal::Data);
    }
    let option = match prune::delete_permission(facts.live, facts.options) {
        _ if is_singled_out => DeletionPermission::Allowed,
        DeletionPermission::Allowed => prune::prune_permission(facts.live, facts.options),
        protection => protection,
    };
    let deletion = DeleteFacts {
        is_data: facts.is_data,
        option,
        is_frozen: facts.is_frozen,
        // Git still contains the resource, so it is neither pruned nor moved.
        is_prune_disabled: false,
        is_kept_after_restore: false,
        is_restored_data: false,
        is_leftover: false,
        may_be_taken_over: false,
        is_kept_for_rollback: false,
        is_kept_since_upgrade: false,
        is_bundle_incomplete: false,
        is_in_large_prune: false,
        is_replaced_data: false,
        has_unknown_receiver: false,
        has_broken_receiver: false,
        is_needed: false,
    };
    match may_delete(&deletion, DeleteAction::Recreate, Consent::default()) {
        Ok(deletion) => {
            // A replace gives these the same content. Deleting one invalidates tokens, and can lock the agent out.
            let grants_access =
                facts.key.group == RBAC || (facts.key.group.is_empty() && facts.key.kind == "ServiceAccount");
            let is_unconditional =
                is_requested && !grants_access && facts.options.is(facts.manifest, "Replace", "true");
            Ok(RecreatePermit { deletion, is_unconditional, is_requested })
        }
        Err(blockers) if blockers.iter().all(|blocker| blocker.reason == Reason::Frozen) => {
            Err(RecreateRefusal::Frozen)
        }
        Err(_) => Err(RecreateRefusal::Protected),
    }
}

/// Returns whether the resource is a RoleBinding or a ClusterRoleBinding.
#[must_use]
pub fn is_binding(key: &ResourceKey) -> bool {
    key.group == RBAC && matches!(key.kind.as_str(), "RoleBinding" | "ClusterRoleBinding")
}

const RBAC: &str = "rbac.authorization.k8s.io";

//! Decides when a sync may delete a resource in order to create it again. The agent and the hub's forecasts both call
//! [`may_recreate`].
//!
//! Invariant: recreating is deleting, so every [`Recreation`] has a permit from [`may_delete`].

use windlass_model::{
    data_kinds::is_container, deletion_cause::DeletionCause, manifest::ResourceKey, status::blocker::Reason,
};
use windlass_protocol::message::Operation;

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
    /// Whether the request has confirmed deletions, and the resource is not among them.
    pub is_unconfirmed: bool,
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

impl ForceRequest {
    pub(crate) fn of(request: &Operation, key: &ResourceKey) -> Self {
        match request.resources.as_slice() {
            _ if !request.force => Self::None,
            // The CLIs expand wildcards, exclusions and labels to lists, so a longer list does not show that a user named it.
            [only] if only.selects(key) => Self::Named,
            _ => Self::Unnamed,
        }
    }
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
    #[error("the sync was confirmed without its deletion")]
    Unconfirmed,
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
    // Git still contains the resource, so it is neither pruned nor moved.
    let deletion = DeleteFacts {
        is_frozen: facts.is_frozen,
        is_unconfirmed: facts.is_unconfirmed,
        ..DeleteFacts::without_history(facts.is_data, option)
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
        Err(blockers) if blockers.iter().all(|blocker| blocker.reason == Reason::Unconfirmed) => {
            Err(RecreateRefusal::Unconfirmed)
        }
        Err(_) => Err(RecreateRefusal::Protected),
    }
}

/// Returns whether the resource is a Job that runs in every sync, as a hook does. Argo CD's manual recommends its options for
/// that purpose.
pub(crate) fn runs_in_every_sync(key: &ResourceKey, manifest: &impl Metadata, options: &SyncOptions) -> bool {
    runs_once(key) && options::on_object(manifest, "Force") == Some("true") && options.is(manifest, "Replace", "true")
}

/// Returns whether a resource runs to completion. Its spec is immutable, so a needless write can only fail or run it again.
pub(crate) fn runs_once(key: &ResourceKey) -> bool {
    matches!((key.group.as_str(), key.kind.as_str()), ("batch", "Job") | ("", "Pod") | ("argoproj.io", "Workflow"))
}

/// Returns whether the resource is a RoleBinding or a ClusterRoleBinding.
#[must_use]
pub fn is_binding(key: &ResourceKey) -> bool {
    key.group == RBAC && matches!(key.kind.as_str(), "RoleBinding" | "ClusterRoleBinding")
}

const RBAC: &str = "rbac.authorization.k8s.io";

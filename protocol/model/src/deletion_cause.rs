//! The cause of a deletion in a cluster: the reason, the commit or user, and the approvals.
//!
//! All types are JSON with named fields. Their text is built where they are logged or shown.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The cause of one resource's deletion. Every delete request needs one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeletionCause {
    pub reason: DeletionReason,
    #[serde(flatten)]
    pub origin: DeletionOrigin,
    /// Whether a user approved pruning most of the Application's resources (`--approve-prune`).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub prune_approved: bool,
    /// The time of the confirmation that `Prune=confirm` or `Delete=confirm` requires for this resource.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub confirmed_at: String,
}

/// The kind of work that deletes a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeletionReason {
    /// The manifests no longer contain the resource.
    Prune,
    /// A rollback restores manifests that do not contain the resource.
    Rollback,
    /// A forced sync creates the resource again.
    Recreate,
    /// The hook of an earlier run makes way for a new one.
    HookReplacement,
    /// The hook has finished and its delete policy applies, or its operation was stopped.
    HookCleanup,
    /// The Application is being deleted.
    ApplicationDeletion,
    /// A user requested the deletion of this resource.
    UserRequest,
    /// A reason that a newer Windlass version added.
    #[serde(other)]
    Unknown,
}

/// The commit or user behind a deletion. A field is empty if it does not apply, or if an older hub has not sent it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DeletionOrigin {
    /// The user who requested the sync or the deletion.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// The ApplicationSet or parent Application that deleted the Application, as `KIND NAMESPACE/NAME`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub owner: String,
    /// The revision that is being synced, or that removed the Application.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub revision: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub approval: Option<StepApproval>,
}

/// A user's approval or promotion of the rollout step that contains the Application.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StepApproval {
    pub user: String,
    pub rollout: String,
    pub step: String,
}

impl DeletionCause {
    /// Returns a cause without a prune approval or a confirmation.
    #[must_use]
    pub const fn new(reason: DeletionReason, origin: DeletionOrigin) -> Self {
        Self { reason, origin, prune_approved: false, confirmed_at: String::new() }
    }
}

impl fmt::Display for DeletionOrigin {
    /// Writes the continuation of a phrase, such as `, revision 3f2a1c, requested by alice`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { user, owner, revision, approval } = self;
        let owner_label = if user.is_empty() { "requested by" } else { "through" };
        for (label, value) in [("revision", revision), ("requested by", user), (owner_label, owner)] {
            if !value.is_empty() {
                write!(f, ", {label} {value}")?;
            }
        }
        if let Some(StepApproval { user, rollout, step }) = approval {
            write!(f, ", step {step} of rollout {rollout} approved by {user}")?;
        }
        Ok(())
    }
}

impl fmt::Display for DeletionCause {
    /// Writes a phrase such as `removed from the manifests, revision 3f2a1c, requested by alice`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.reason {
            DeletionReason::Prune => "removed from the manifests",
            DeletionReason::Rollback => "removed by a rollback",
            DeletionReason::Recreate => "recreated by a forced sync",
            DeletionReason::HookReplacement => "hook of an earlier run",
            DeletionReason::HookCleanup => "hook cleanup",
            DeletionReason::ApplicationDeletion => "deletion of the Application",
            DeletionReason::UserRequest => "deletion of this resource",
            DeletionReason::Unknown => "unknown reason",
        })?;
        write!(f, "{}", self.origin)?;
        if self.prune_approved {
            f.write_str(", approved with --approve-prune")?;
        }
        if !self.confirmed_at.is_empty() {
            write!(f, ", confirmed at {}", self.confirmed_at)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_cause_names_its_commit_and_approval() {
        let stored = json!({
            "reason": "Prune", "revision": "3f2a1c", "pruneApproved": true,
            "approval": {"user": "alice", "rollout": "shop-7", "step": "production"},
        });
        let cause: DeletionCause = serde_json::from_value(stored.clone()).unwrap();
        assert_eq!(
            cause.to_string(),
            "removed from the manifests, revision 3f2a1c, step production of rollout shop-7 approved by alice, \
             approved with --approve-prune"
        );
        assert_eq!(serde_json::to_value(&cause).unwrap(), stored);
    }

    #[test]
    fn an_inherited_cause_has_one_requester() {
        let text = |user: &str| {
            let owner = "ApplicationSet argocd/shop".to_owned();
            let origin = DeletionOrigin { user: user.to_owned(), owner, ..DeletionOrigin::default() };
            DeletionCause::new(DeletionReason::ApplicationDeletion, origin).to_string()
        };
        assert_eq!(text(""), "deletion of the Application, requested by ApplicationSet argocd/shop");
        assert_eq!(text("bob"), "deletion of the Application, requested by bob, through ApplicationSet argocd/shop");
    }

    #[test]
    fn the_cause_of_a_newer_agent_can_be_read() {
        let cause: DeletionCause = serde_json::from_value(json!({"reason": "Later", "user": "bob", "x": 1})).unwrap();
        assert_eq!((cause.reason, cause.origin.user.as_str()), (DeletionReason::Unknown, "bob"));
    }
}

//! Decides what resuming the held Applications and ApplicationSets would change, and which of them a resume keeps held.
//!
//! Invariant: without `force`, an object is resumed only if its change is known, and no owner would still rewrite its spec.
//! A deletion always needs a confirmation.

mod agents;
mod credentials;
mod effect;
mod owners;
mod revert;
mod reviewer;
mod selection;

use serde::Serialize;
use windlass_hub_core::ObjectKey;

pub use self::{
    credentials::{NOTIFICATIONS_CREDENTIAL, RestoredCredentials},
    effect::ResumeEffect,
    owners::would_prune,
    revert::RevertEvidence,
    reviewer::{Manifests, Reviewer},
    selection::{HeldSelection, SelectionError},
};
pub use crate::planner::sets::held::{ObjectChange, awaits_owner, set_changes};
use crate::rollouts::RolloutDiff;

/// The held objects, with the most harmful effect first, and their diffs in the same order.
#[derive(Clone, Debug, Default, Serialize)]
pub struct RecoveryReview {
    pub items: Vec<HeldItem>,
    pub diffs: Vec<EffectDiff>,
    /// Whether the caller's permissions may hide held objects.
    pub partial: bool,
    /// The valid and suspended credentials, for an administrator. No hub can tell which of them were revoked in a lost history.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credentials: Option<RestoredCredentials>,
}

/// The diffs of the held objects of one kind that have the same effect.
#[derive(Clone, Debug, Serialize)]
pub struct EffectDiff {
    pub effect: ResumeEffect,
    pub kind: &'static str,
    #[serde(flatten)]
    pub diff: RolloutDiff,
}

/// A held Application or ApplicationSet.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct HeldItem {
    #[serde(skip)]
    pub key: ObjectKey,
    /// Whether the object can delete Applications or resources, and its changes are unknown.
    #[serde(skip)]
    has_unknown_deletions: bool,
    pub kind: &'static str,
    pub name: String,
    pub cluster: String,
    pub effect: ResumeEffect,
    pub running_revision: String,
    pub target_revision: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<Obstacle>,
    pub message: String,
    /// A change that the diff does not show.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub warning: &'static str,
    pub resumed: bool,
}

/// The reason why a resume keeps an object held.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Obstacle {
    /// The ApplicationSet or parent of the object, or one above it, has yet to write its changes.
    OwnerPending,
    /// The agent has a freeze that the hub does not know.
    FreezeLost,
    /// The hub has not rendered or generated the object since the hold began.
    SourceUnread,
    /// No agent has reported the release that the cluster runs.
    AgentSilent,
    /// The agent has no record of the Application.
    NotOnAgent,
    /// The hub cannot reproduce the manifests that the cluster runs.
    ManifestsUnknown,
    /// The agent has not applied its release, and a resume could let it.
    ReleaseUnapplied,
    /// The review reached its time limit before it had compared the object.
    NotCompared,
    /// The agent is suspended, and would get a Secret.
    AgentSuspended,
    DeletionUnconfirmed,
    Forbidden,
    /// The object changed during the resume.
    Outdated,
}

impl Obstacle {
    /// Returns the cause and the next step.
    #[must_use]
    pub const fn message(self) -> &'static str {
        match self {
            Self::OwnerPending => {
                "its spec may be outdated: resume or sync its ApplicationSet or parent first, or pass --force"
            }
            Self::FreezeLost => {
                "its agent has a freeze that the hub has lost: run `windlass freeze` again, or pass --force to end it"
            }
            Self::SourceUnread => {
                "the hub has not read its source, which a pause or an error prevents: check its conditions, or pass --force"
            }
            Self::AgentSilent => {
                "the hub cannot know what the cluster runs, because its agent is disconnected, air-gapped or older than \
                 the hub: wait for its report, upgrade an older agent, or pass --force"
            }
            Self::NotOnAgent => {
                "the hub cannot know what the cluster runs: the agent has lost its checkpoint, or the Application was \
                 deleted or moved after the backup. Check the cluster, then pass --force"
            }
            Self::ManifestsUnknown => {
                "the hub cannot reproduce the manifests that the cluster runs, so an edit of the Application may be \
                 lost: repeat the edit, or pass --force"
            }
            Self::ReleaseUnapplied => {
                "the cluster does not run its last release yet, and the diff omits that release. Resuming may deploy it: \
                 repeat the lost edit that stopped it, or pass --force"
            }
            Self::NotCompared => "the review reached its time limit: repeat the command, or select fewer objects",
            Self::AgentSuspended => {
                "its new manifests contain a Secret, and its cluster may have been removed after the backup: remove the \
                 cluster again, or confirm it with --credential agent/CLUSTER or --confirm-credentials"
            }
            Self::DeletionUnconfirmed => {
                "resuming can delete Applications or data, even if that was cancelled after the backup: pass \
                 --confirm-deletions"
            }
            Self::Forbidden => {
                "permission denied: resuming requires `sync` and `override` on an Application, or `update` on an \
                 ApplicationSet, and confirming a deletion also requires `delete`"
            }
            Self::Outdated => "it changed during the resume",
        }
    }
}

/// The risks that a user accepts with a resume.
#[derive(Clone, Copy, Debug, Default)]
pub struct ResumeConsent {
    pub confirms_deletions: bool,
    pub is_forced: bool,
}

impl HeldItem {
    /// Returns whether a resume can delete Applications or data, which an unknown change may do.
    #[must_use]
    pub fn may_delete(&self) -> bool {
        self.effect == ResumeEffect::Deletion || self.has_unknown_deletions
    }

    /// Returns the reason why a resume with this consent keeps the object held.
    #[must_use]
    pub fn obstacle_for(&self, consent: ResumeConsent) -> Option<Obstacle> {
        match self.obstacle {
            Some(firm @ (Obstacle::NotCompared | Obstacle::AgentSuspended)) => Some(firm),
            Some(other) if other != Obstacle::DeletionUnconfirmed && !consent.is_forced => Some(other),
            Some(_) | None => {
                (self.may_delete() && !consent.confirms_deletions).then_some(Obstacle::DeletionUnconfirmed)
            }
        }
    }

    /// Records an obstacle with its message, or that there is none.
    pub fn set_obstacle(&mut self, obstacle: Option<Obstacle>) {
        self.obstacle = obstacle;
        obstacle.map(Obstacle::message).unwrap_or_default().clone_into(&mut self.message);
    }
}

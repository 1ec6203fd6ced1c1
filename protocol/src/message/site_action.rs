//! The requests that users make at an air-gapped site, for the hub's audit log.

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_model::ids::NamespacedName;

/// The maximum size in bytes of the name and of the revision in an action.
const ACTION_TEXT_BYTES_MAX: usize = 2_048;

/// A request that a user made at the site, and that the agent accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SiteAction {
    /// The identifier by which the hub recognizes an action of an earlier report. It is not a counter, because a site
    /// can lose its data directory.
    pub id: u64,
    /// The time on the site's clock, for display only.
    pub at: Millis,
    pub kind: SiteActionKind,
    pub application: NamespacedName,
    /// The revision that the action deploys.
    pub revision: String,
}

/// The type of a [`SiteAction`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum SiteActionKind {
    Sync {
        prune: bool,
        approve_prune: bool,
    },
    /// The confirmation for the resources with `Prune=confirm` in the running sync.
    ConfirmPrune,
    Rollback,
    CancelRollback,
}

impl SiteActionKind {
    /// Returns the verb for the audit log.
    #[must_use]
    pub const fn verb(self) -> &'static str {
        match self {
            Self::Sync { .. } => "sync",
            Self::ConfirmPrune => "confirm-prune",
            Self::Rollback => "rollback",
            Self::CancelRollback => "cancel-rollback",
        }
    }
}

impl SiteAction {
    /// Returns the actions that follow the one with the identifier `last`, or all of them if none has it.
    #[must_use]
    pub fn after(actions: &[Self], last: Option<u64>) -> &[Self] {
        actions.rsplit(|action| Some(action.id) == last).next().unwrap_or_default()
    }

    #[must_use]
    pub fn is_within_limits(&self) -> bool {
        self.application.to_string().len().max(self.revision.len()) <= ACTION_TEXT_BYTES_MAX
    }

    /// Returns the revision, the options and the time of the action. The audit log stores this text.
    #[must_use]
    pub fn detail(&self) -> String {
        let options = match self.kind {
            SiteActionKind::Sync { prune: true, approve_prune: true } => " with --prune --approve-prune",
            SiteActionKind::Sync { prune: true, .. } => " with --prune",
            SiteActionKind::Sync { approve_prune: true, .. } => " with --approve-prune",
            _ => "",
        };
        format!(
            "{}, revision {}{options}, at {} by the site's clock",
            self.application,
            self.revision,
            self.at.rfc3339()
        )
    }
}

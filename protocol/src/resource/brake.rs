//! Annotations, settings and words of the brake: what a person says about ApplicationSets that take Applications away.

/// On an ApplicationSet: how many Applications its generators may take away or move in 24 hours, `10%` or a number.
pub const DELETION_BUDGET_ANNOTATION: &str = "windlass.io/deletion-budget";
/// On an ApplicationSet: how long an Application that its generators no longer make can be brought back with everything that it
/// runs, such as `5m`; `0` deletes at once, as Argo CD does.
pub const UNDELETE_HOLD_ANNOTATION: &str = "windlass.io/undelete-hold";
/// On an ApplicationSet, written by the hub: names the changes that wait for an approval.
pub const WITHHELD_ANNOTATION: &str = "windlass.io/withheld";
/// On an ApplicationSet, written by a person: the value of [`WITHHELD_ANNOTATION`] that may happen.
pub const APPROVED_ANNOTATION: &str = "windlass.io/approved";
/// On an ApplicationSet, written by the hub: how many sets of parameters each generator gave, and since when, as JSON.
pub const GENERATORS_ANNOTATION: &str = "windlass.io/generators";
/// On an Application that a person brought back: when. Its set leaves it alone until it makes it again.
pub const UNDELETED_ANNOTATION: &str = "windlass.io/undeleted";
/// Finalizer of an Application that its set took away and that can still be brought back.
pub const HELD_FINALIZER: &str = "windlass.io/held-for-undelete";

/// ConfigMap of the control namespace with the settings of the whole hub.
pub const SETTINGS_CONFIG_MAP: &str = "argocd-cm";
/// Its key for sets without [`DELETION_BUDGET_ANNOTATION`].
pub const DELETION_BUDGET_SETTING: &str = "windlass.deletion-budget";
/// Its key for sets without [`UNDELETE_HOLD_ANNOTATION`].
pub const UNDELETE_HOLD_SETTING: &str = "windlass.undelete-hold";

/// Sync option of one operation: it may prune beyond the agent's budget, this bundle only.
pub const APPROVE_PRUNE_OPTION: &str = "ApprovePrune=true";
/// Sync option of one operation: it deploys what a Rollout went back from.
pub const OVERRIDE_OPTION: &str = "Override=true";

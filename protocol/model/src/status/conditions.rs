//! The condition types of an Application. Windlass uses Argo CD's type wherever one exists.

/// Windlass only: no agent has joined the destination cluster yet, so the Application cannot be synced.
pub const AGENT_PENDING: &str = "AgentPending";
/// Windlass only: the hub is not sending changes to the agent, because it lacks a feature that the Application needs.
pub const AGENT_UPGRADE_REQUIRED: &str = "AgentUpgradeRequired";
/// Windlass only: resources were compared without the dry run that an exact result needs.
pub const APPROXIMATE_COMPARISON: &str = "ApproximateComparison";
/// The desired and live state cannot be compared, because the source cannot be read or rendered, or the cluster cannot
/// be read.
pub const COMPARISON_ERROR: &str = "ComparisonError";
/// The Application's deletion is blocked, for example by a hook or a missing permission.
pub const DELETION_ERROR: &str = "DeletionError";
/// Windlass only: no agent or export has the Application's deletion yet, so it can be cancelled.
pub const DELETION_NOT_SENT: &str = "DeletionNotSent";
/// Windlass only: the deletion of the Application, or of one that it prunes, is waiting for a rollout.
pub const DELETION_PENDING: &str = "DeletionPending";
/// Windlass only: the Application's dependencies are invalid, missing or form a cycle, so new revisions are not synced.
pub const DEPENDENCY_ERROR: &str = "DependencyError";
/// The source contains a resource that the resource exclusion settings ignore.
pub const EXCLUDED_RESOURCE_WARNING: &str = "ExcludedResourceWarning";
/// Windlass only: a user has frozen the Application, so it is not updated, pruned or deleted automatically.
pub const FORMER_CLUSTER_WARNING: &str = "FormerClusterWarning";
pub const FROZEN: &str = "Frozen";
/// Windlass only: the hub may be behind the agent, as after a restore, so it sends nothing for the Application.
pub const HELD: &str = "Held";
/// The Application's spec is invalid or not permitted by its project.
pub const INVALID_SPEC_ERROR: &str = "InvalidSpecError";
/// Windlass only: the destination cluster is in observe mode, so the Application is compared but never synced.
pub const OBSERVE_MODE: &str = "ObserveMode";
/// The destination namespace has resources that belong to no Application.
pub const ORPHANED_RESOURCE_WARNING: &str = "OrphanedResourceWarning";
/// Windlass only: the agent has finished a sync without a prune that would destroy other resources, or that must wait.
pub const PRUNE_BLOCKED: &str = "PruneBlocked";
/// Windlass only: no resource is pruned yet, because the change that removed it also broke a related Application.
pub const PRUNE_DELAYED: &str = "PruneDelayed";
/// Windlass only: resources with data are not pruned yet, because they may have moved to an Application that the hub has
/// not evaluated at the same commit.
pub const PRUNE_PENDING: &str = "PrunePending";
/// Windlass only: the target revision was rolled back and will not be synced automatically.
pub const QUARANTINED: &str = "Quarantined";
/// Windlass only: the Application or its Cluster has the annotation `skip-reconcile`.
pub const RECONCILE_SKIPPED: &str = "ReconcileSkipped";
/// Windlass only: a Windlass upgrade changed the rendered manifests, and the change waits for a manual sync or a
/// commit.
pub const RENDERING_CHANGED: &str = "RenderingChanged";
/// The source contains the same resource more than once.
pub const REPEATED_RESOURCE_WARNING: &str = "RepeatedResourceWarning";
/// Windlass only: a parent was rolled back, but its frozen children keep what they run.
pub const ROLLBACK_INCOMPLETE: &str = "RollbackIncomplete";
/// Windlass only: the agent of an air-gapped cluster has rolled back the released revision.
pub const ROLLED_BACK_AT_SITE: &str = "RolledBackAtSite";
/// Windlass only: the target revision is waiting for its rollout step.
pub const ROLLOUT_PENDING: &str = "RolloutPending";
/// Windlass only: a Secret keeps the last value of a reference, because its source gives none.
pub const SECRET_REFERENCE_WARNING: &str = "SecretReferenceWarning";
/// Windlass only: a setting is invalid or has no effect.
pub const SETTINGS_WARNING: &str = "SettingsWarning";
/// A resource is also managed by another Application.
pub const SHARED_RESOURCE_WARNING: &str = "SharedResourceWarning";
/// Windlass only: the source was rendered, but part of it was ignored.
pub const SOURCE_WARNING: &str = "SourceWarning";
/// Windlass only: the status is from the cluster's last contact, because the cluster is not always connected.
pub const STATUS_OUTDATED: &str = "StatusOutdated";
/// A sync has failed, was blocked by a safeguard, or is missing for the revision that the resources match.
pub const SYNC_ERROR: &str = "SyncError";
/// Windlass only: a sync is waiting, for example for a sync window or another Application.
pub const SYNC_PENDING: &str = "SyncPending";
/// Windlass only: the hub renders the project's changes in the background, because they take longer than its turn.
pub const THROTTLED: &str = "Throttled";
/// Windlass only: resources lack edits of a revision that counts as synced, and wait for a manual sync or their next change.
pub const UNAPPLIED_EDITS: &str = "UnappliedEdits";
/// Windlass only: the spec uses a field or option that Windlass ignores.
pub const UNSUPPORTED_WARNING: &str = "UnsupportedWarning";
/// Windlass only: a revision is not deployed, because it has not passed the project's signature verification.
pub const UNVERIFIED_SIGNATURE: &str = "UnverifiedSignature";
/// Windlass only: an app-of-apps parent lacks the right to write one of its objects on the hub.
pub const WRITE_DENIED_WARNING: &str = "WriteDeniedWarning";

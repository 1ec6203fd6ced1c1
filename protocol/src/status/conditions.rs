//! Types of the conditions of an Application. Where Argo CD has one for it, it is that one.

/// Windlass only: the hub withholds work, because the agent lacks a feature that the Application needs.
pub const AGENT_UPGRADE_REQUIRED: &str = "AgentUpgradeRequired";
/// Windlass only: the agent does the work, but lacks a safeguard of newer agents.
pub const AGENT_VERSION_WARNING: &str = "AgentVersionWarning";
/// What Git holds cannot be compared with the cluster: it cannot be read or rendered, or the cluster cannot be seen.
pub const COMPARISON_ERROR: &str = "ComparisonError";
/// A hook or a right holds the deletion.
pub const DELETION_ERROR: &str = "DeletionError";
/// Objects that the settings exclude.
pub const EXCLUDED_RESOURCE_WARNING: &str = "ExcludedResourceWarning";
/// The spec, or the project, does not allow it.
pub const INVALID_SPEC_ERROR: &str = "InvalidSpecError";
/// Ours: the target was taken back, and is not tried again.
pub const QUARANTINED: &str = "Quarantined";
/// Ours: an upgrade of Windlass changed the rendered manifests, and they wait for a manual sync or a commit.
pub const RENDERING_CHANGED: &str = "RenderingChanged";
/// An object is there more than once.
pub const REPEATED_RESOURCE_WARNING: &str = "RepeatedResourceWarning";
/// Ours: the target waits for its step.
pub const ROLLOUT_PENDING: &str = "RolloutPending";
/// Ours: something in the settings has no effect.
pub const SETTINGS_WARNING: &str = "SettingsWarning";
/// Another Application has the object.
pub const SHARED_RESOURCE_WARNING: &str = "SharedResourceWarning";
/// Ours: the source gives manifests, but something in it was left out.
pub const SOURCE_WARNING: &str = "SourceWarning";
/// An automated sync has failed.
pub const SYNC_ERROR: &str = "SyncError";
/// Ours: a sync waits, for its window or for another Application.
pub const SYNC_PENDING: &str = "SyncPending";
/// Ours: the spec names what does nothing.
pub const UNSUPPORTED_WARNING: &str = "UnsupportedWarning";

//! The usual remedy for each reason, and the role of its command.

use super::Reason;

/// The role of [`super::Blocker::command`].
#[derive(Clone, Copy)]
pub(super) enum CommandRole {
    /// The command is the whole remedy. The instruction is for a blocker without a safe command.
    Suffices,
    /// The command ends the wait once the user has followed the instruction.
    Follows,
    /// The command defeats the safeguard, with this risk.
    Overrides(&'static str),
}

/// Returns the instruction for a reason, and the role of its command.
#[rustfmt::skip]
pub(super) const fn of(reason: Reason) -> (&'static str, CommandRole) {
    use CommandRole::{Follows, Overrides, Suffices};
    match reason {
        Reason::InvalidSpec => ("correct the Application or its AppProject", Follows),
        Reason::ComparisonFailed => ("fix the source, its credentials or the agent, as the message describes", Follows),
        Reason::UnverifiedSignature => ("push a revision that is signed with a key that the project trusts", Overrides("deploys an unverified revision")),
        Reason::InvalidDependency => ("create the missing dependency, or correct the list of dependencies", Overrides(SKIPS_DEPENDENCIES)),
        Reason::SyncFailed => ("fix or revert the commit. If the cause is outside Git, remove it", Follows),
        Reason::SyncRetrying => ("fix or revert the commit, or remove the cause in the cluster", Follows),
        Reason::Quarantined => ("fix or revert the commit", Overrides("deploys a revision that has failed or was rolled back, without any rollout step or approval")),
        Reason::Aborted => ("push a commit that changes the manifests", Overrides("deploys a revision that was stopped, without any rollout step or approval")),

Reason::Hotfix => ("merge the hotfix", Overrides("overwrites the hotfix")),
        Reason::RolledBackAtSite => ("fix or revert the commit. If an outage was the cause, retry the rollout", Overrides("deploys the revision that the site has rolled back")),
        Reason::Paused => ("finish the work for which reconciliation was paused", Follows),
        Reason::Held => ("compare Git with the cluster in `windlass recovery review`, and correct Git or decide to resume", Overrides("deploys and prunes from the restored state, which may be older than the cluster")),
        Reason::Frozen => ("wait until the freeze ends, or ask the user who set it", Overrides(UNFREEZES)),
        Reason::ObserveMode => ("review the Application's diff. Without Argo CD, end the mode with `windlass cluster set CLUSTER --observe=false`. Otherwise, stop Argo CD from managing the cluster", Follows),
        Reason::AgentPending => ("install the agent in the cluster", Follows),
        Reason::AgentDisconnected => ("start the agent or repair its connection, unless it connects on a schedule", Follows),
        Reason::ExportNeeded => ("take an export to the site, and import the site's report", Suffices),
        Reason::AgentTooOld => ("upgrade the cluster's agent", Follows),
        Reason::OwnerPending | Reason::OwnerFailing => ("resolve the error or wait of the ApplicationSet or parent, or revert the change", Suffices),
        Reason::OwnerPaused => ("resume the parent after the work for which it was paused", Follows),
        Reason::Throttled => ("wait until the hub has rendered the change", Follows),
        Reason::RenderingChanged | Reason::UnappliedEdits => ("review the Application's diff", Follows),
        Reason::RolloutStep => ("wait for the rollout", Overrides(SKIPS_GATES)),
        Reason::RolloutDecision => ("correct the rollout policy, or make the decision that the message names", Suffices),
        Reason::UnverifiedImage => ("roll out the image to the earlier step first, or revert the commit", Overrides("deploys an image that no earlier step has verified")),
        Reason::SyncPending => ("wait until the cause in the message has ended", Overrides("starts the sync before the agent is ready")),
        Reason::SyncWindow => ("wait until the project's sync windows allow the sync", Overrides("deploys outside the sync windows")),
        Reason::Dependency => ("wait until the dependency is synced and healthy. Sync it if it has no automated sync, and fix it if it fails", Overrides(SKIPS_DEPENDENCIES)),
        Reason::LocalHold => ("ask the user at the site to end the local hold", Overrides("lets all waiting updates start at the site, where you must run it")),
        Reason::DataSwap => ("restore the old names in Git, unless you no longer need the data", Overrides("starts the workloads on empty data, and lets pruning delete the old resources")),
        Reason::GeneratedValue => ("add the sync option HelmLifecycle=true, or set the live value in the chart's values", Overrides("discards the live value, which a database may still expect")),
        Reason::EmptyManifests => ("restore the manifests in Git, or correct the source's path", Overrides("deletes all resources of the Application, with their data")),
        Reason::ManualSync => ("sync the Application", Suffices),
        Reason::SyncRunning => ("wait for the sync, and fix any resource or hook that keeps it from finishing", Follows),
        Reason::Drift => ("make Git match the cluster, or remove the cause that the message or the diff shows", Suffices),
        Reason::DeletionBlocked => ("wait for the deletion, and remove any obstacle that the message names", Overrides(DELETES)),
        Reason::DeletionNotSent => ("connect the cluster's agent, or wait until the cause in the message has ended", Overrides(DELETES)),
        Reason::DeletionPending => ("let the rollout delete the Application, or revert the change that removed it", Suffices),
        Reason::Protected => ("restore the resources in Git, or remove their protection if you no longer need them", Overrides(DELETES)),
        Reason::PruneDisabled => ("check that you no longer need the resources", Follows),
        Reason::KeptAfterRestore | Reason::KeptSinceUpgrade | Reason::LeftByArgoCd | Reason::RestoredData => ("restore the resources in Git if you still need them", Overrides(DELETES)),
        Reason::MayBeTakenOver => ("add the resources to Git if you still need them", Overrides("deletes resources that may have existed before the Application")),
        Reason::KeptForRollback => ("let the rollout finish, or fix or revert a commit that has failed", Overrides("deletes data that a rollback cannot restore")),
        Reason::StillInGit => ("fix or revert a commit that was rolled back, or let the newest revision deploy. Until then, `windlass app delete-resource` deletes a resource", Overrides(DELETES)),
        Reason::Unconfirmed => ("check that you no longer need the resources. Automated pruning deletes them with the next revision", Follows),
        Reason::IncompleteBundle => ("fix the invalid manifest or the resource exclusions", Overrides(DELETES)),
        Reason::LargePrune | Reason::Confirmation => ("restore the resources in Git, unless you intend to delete them", Overrides(DELETES)),
        Reason::ReplacedClaim => ("restore the old name in Git, unless you have copied the data", Overrides("deletes the old resources with their data")),
        Reason::UnknownReceiver | Reason::BrokenReceiver => ("fix the Application or ApplicationSet that the message names, or restore the resources in Git", Overrides(DELETES_MOVED)),
        Reason::EarlierStep => ("resolve the waiting prune in the earlier rollout step", Overrides(DELETES_MOVED)),
        Reason::ReceiverLoading => ("wait until the agent has the other Application's manifests, and fix that Application if it fails", Overrides(DELETES_MOVED)),
        Reason::KeptContents | Reason::ForeignContents => ("restore the resource in Git, or move the contents that the message names", Overrides("deletes the Namespace, CRD or volume with all its contents")),
        Reason::Terminating => ("wait for the finalizers, and repair their controller if they remain", Overrides(DELETES)),
        Reason::RemovedFromGit => ("restore the Application in Git, or let its parent prune it", Overrides(DELETES)),
        Reason::Unknown => ("resolve the cause that the message names", Overrides("may defeat a safeguard that this Windlass version does not know")),
    }
}

pub(super) const DELETES: &str = "deletes the resources, with any data in them";
pub(super) const SKIPS_GATES: &str = "deploys the change before the rollout has verified it";
pub(super) const UNFREEZES: &str = "ends the freeze for all its Applications, and lets their waiting changes deploy";
const DELETES_MOVED: &str = "deletes resources that may have moved to another Application, with any data in them";
const SKIPS_DEPENDENCIES: &str = "deploys the change before its dependencies are ready";

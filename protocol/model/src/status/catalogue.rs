//! The meaning of each Application condition type and Cluster warning, and the next step for the user.
//!
//! The manual's conditions reference is generated from these entries by `tests/it/reference`, which adds the conditions
//! that the hub crates define. The texts are Markdown, and links are relative to `deploy/docs/reference`.

use super::{API_SERVER_ERROR, DISK_ERROR, LEASE_WARNING, WRITES_BLOCKED, conditions};

/// The documentation of one condition type, reason or other status value.
#[derive(Clone, Copy, Debug)]
pub struct CatalogueEntry {
    /// The value as it appears in an object's status.
    pub name: &'static str,
    pub meaning: &'static str,
    /// The action that a user should take.
    pub next_step: &'static str,
}

/// The Application condition types that are defined in [`conditions`].
pub const APPLICATION_CONDITIONS: &[CatalogueEntry] = &[
    CatalogueEntry {
        name: conditions::AGENT_PENDING,
        meaning: "No agent has joined the destination cluster yet, so the Application cannot be synced.",
        next_step: "[Start the agent](../how-to/add-clusters.md), and check that it can reach the hub over UDP or TCP.",
    },
    CatalogueEntry {
        name: conditions::AGENT_UPGRADE_REQUIRED,
        meaning: "The agent lacks a feature that the Application needs, so the hub does not send it changes to this \
                  Application.",
        next_step: "[Upgrade the agent](../how-to/upgrade.md#older-agents), or remove the setting that needs the \
                    feature.",
    },
    CatalogueEntry {
        name: conditions::AGENT_VERSION_WARNING,
        meaning: "The agent can sync the Application, but lacks a safeguard that newer agents have.",
        next_step: "[Upgrade the agent](../how-to/upgrade.md#older-agents).",
    },
    CatalogueEntry {
        name: conditions::APPROXIMATE_COMPARISON,
        meaning: "Some resources were [compared](sync.md#comparison) without a dry run, so a small difference may be missed.",
        next_step: "Wait for the dry runs, or resolve the cause that the message names. A sync makes the result exact.",
    },
    CatalogueEntry {
        name: conditions::COMPARISON_ERROR,
        meaning: "The desired and live state cannot be compared. The source cannot be read or rendered, the cluster \
                  cannot be read, or the agent is disconnected.",
        next_step: "Fix the [cause that the message names](../how-to/troubleshoot.md#the-status-is-unknown).",
    },
    CatalogueEntry {
        name: conditions::DELETION_ERROR,
        meaning: "The Application's deletion is waiting or blocked, for example by a hook or a missing permission.",
        next_step: "Fix the [cause that the message \
                    names](../how-to/troubleshoot.md#an-application-stays-in-terminating).",
    },
    CatalogueEntry {
        name: conditions::DELETION_NOT_SENT,
        meaning: "The Application is deleted, but its agent is not connected and no export has the deletion yet.",
        next_step: "Wait for the agent or export the cluster, or [cancel the \
                    deletion](../how-to/deletion-safeguard.md#cancel-a-deletion-that-was-not-sent).",
    },
    CatalogueEntry {
        name: conditions::DELETION_PENDING,
        meaning: "Git no longer contains the Application, or a child that it prunes. The deletion is waiting for its \
                  rollout step, or for the end of the undelete period.",
        next_step: "Run the command that the message names, or restore the Application in Git.",
    },
    CatalogueEntry {
        name: conditions::DEPENDENCY_ERROR,
        meaning: "`windlass.io/depends-on` is invalid, refers to a missing Application or forms a cycle, so new \
                  revisions are not synced.",
        next_step: "Create the dependency, or [correct the annotation](../how-to/order-applications.md#fix-a-dependencyerror).",
    },
    CatalogueEntry {
        name: conditions::EXCLUDED_RESOURCE_WARNING,
        meaning: "The source contains a resource that the resource exclusion settings ignore.",
        next_step: "Remove the resource from the source, or change `resource.exclusions` or `resource.inclusions` in \
                    `argocd-cm`.",
    },
    CatalogueEntry {
        name: conditions::FROZEN,
        meaning: "A user has frozen the Application, so it is not updated, pruned or deleted automatically.",
        next_step: "Wait, or [end the freeze](../how-to/freeze.md#end-a-freeze).",
    },
    CatalogueEntry {
        name: conditions::HELD,
        meaning: "The hub was restored, recovered or reverted, and may be behind the agent. It sends no release or \
            deletion for the Application.",
        next_step: "Run `windlass recovery review`, then `windlass recovery resume`.",
    },
    CatalogueEntry {
        name: conditions::INVALID_SPEC_ERROR,
        meaning: "The Application's spec is invalid, or its project does not permit it.",
        next_step: "Correct the field that the message names, or permit the source and destination in the AppProject.",
    },
    CatalogueEntry {
        name: conditions::OBSERVE_MODE,
        meaning: "The destination Cluster is in observe mode, so the Application is compared but never synced.",
        next_step: "Run `windlass migrate cutover CLUSTER` when Windlass should manage the cluster.",
    },
    CatalogueEntry {
        name: conditions::ORPHANED_RESOURCE_WARNING,
        meaning: "The destination namespace has resources that belong to no Application.",
        next_step: "List them with `windlass app resources NAME --orphaned`.",
    },
    CatalogueEntry {
        name: conditions::PRUNE_BLOCKED,
        meaning: "The agent [keeps a resource](pruning.md#prunes-that-wait) that Git no longer contains, such as a \
                  Namespace with other claims.",
        next_step: "Follow the message, which names the resource and the cause.",
    },
    CatalogueEntry {
        name: conditions::PRUNE_DELAYED,
        meaning: "Pruning waits for at most an hour, because the removed resources may have moved to an Application that \
                  [is broken](pruning.md#moves-to-a-broken-application), or that the hub is still evaluating.",
        next_step: "Fix that Application. `windlass app explain NAME` shows the override and its risk.",
    },
    CatalogueEntry {
        name: conditions::PRUNE_PENDING,
        meaning: "Resources that may contain data are not pruned yet, because they may have [moved to another \
                  Application](pruning.md#moves-to-a-broken-application).",
        next_step: "Wait. If the condition stays, fix the object that it names, or run the command in the message.",
    },
    CatalogueEntry {
        name: conditions::QUARANTINED,
        meaning: "The target revision was rolled back, or its rollout was aborted. That revision is not synced \
            automatically.",
        next_step: "Push a commit that fixes the manifests, or [allow the revision again](rollouts.md#quarantine).",
    },
    CatalogueEntry {
        name: conditions::RENDERING_CHANGED,
        meaning: "A Windlass upgrade changed the rendered manifests. The change is not deployed automatically.",
        next_step: "[Review the change and sync](../how-to/upgrade.md#applications-that-render-differently).",
    },
    CatalogueEntry {
        name: conditions::REPEATED_RESOURCE_WARNING,
        meaning: "The Application's sources contain the same resource more than once.",
        next_step: "Remove the duplicate, unless one source is meant to override another.",
    },
    CatalogueEntry {
        name: conditions::ROLLBACK_INCOMPLETE,
        meaning: "The parent was rolled back, but its frozen children keep what they run.",
        next_step: "Run `windlass app rollback` for each child, or end the freeze.",
    },
    CatalogueEntry {
        name: conditions::ROLLED_BACK_AT_SITE,
        meaning: "The agent has rolled back the released revision, at an air-gapped site or because it [could no longer reach a hub](../how-to/network-changes.md).",
        next_step: "Fix or revert the commit. An air-gapped site then needs [a new export](../how-to/air-gapped-sites.md). If an outage was the cause, run `windlass rollout retry NAME`.",
    },
    CatalogueEntry {
        name: conditions::ROLLOUT_PENDING,
        meaning: "The target revision is waiting for its rollout step, or its RolloutPolicy is missing or invalid.",
        next_step: "Run `windlass rollout explain NAME` to see the reason for the wait.",
    },
    CatalogueEntry {
        name: conditions::SECRET_REFERENCE_WARNING,
        meaning: "A Secret keeps the last value of a [reference](annotations.md#secret-references), because its source gives none.",
        next_step: "Restore the source, or remove the reference.",
    },
    CatalogueEntry {
        name: conditions::SETTINGS_WARNING,
        meaning: "A setting that applies to the Application is invalid or has no effect.",
        next_step: "Correct the setting that the message names.",
    },
    CatalogueEntry {
        name: conditions::SHARED_RESOURCE_WARNING,
        meaning: "Another Application also manages one of this Application's resources.",
        next_step: "Remove the resource from one of the two Applications.",
    },
    CatalogueEntry {
        name: conditions::SOURCE_WARNING,
        meaning: "The source was rendered, but the result may not be as intended. For example, part of the source was \
                  ignored.",
        next_step: "Correct the file or setting that the message names.",
    },
    CatalogueEntry {
        name: conditions::STATUS_OUTDATED,
        meaning: "The cluster is not always connected, so the status is from its last contact. The message has its age.",
        next_step: "Wait for the cluster's next contact.",
    },
    CatalogueEntry {
        name: conditions::SYNC_ERROR,
        meaning: "A sync failed, a safeguard blocked an automated sync, or the resources match a revision whose sync has \
                  not finished or not run.",
        next_step: "Fix the resource or sync the revision that the message names, or [approve the \
                    prune](../how-to/deletion-safeguard.md#approve-a-large-prune).",
    },
    CatalogueEntry {
        name: conditions::SYNC_PENDING,
        meaning: "A sync is waiting, for example for a sync window or a valid commit signature.",
        next_step: "Wait, or resolve the cause that the message names.",
    },
    CatalogueEntry {
        name: conditions::THROTTLED,
        meaning: "The project's changes take longer to render than its [turn](limits.md#shares-of-projects), and continue \
                  in the background. An ApplicationSet with slow generators has this condition too.",
        next_step: "Wait, or make the project's charts and generators faster.",
    },
    CatalogueEntry {
        name: conditions::UNAPPLIED_EDITS,
        meaning: "Some older changes in Git never reached the cluster. They date from before the agent's upgrade or the \
                  cutover, so self-heal does not deploy them.",
        next_step: "[Review the edits, and sync](../how-to/upgrade.md#deploy-edits-that-never-arrived).",
    },
    CatalogueEntry {
        name: conditions::UNSUPPORTED_WARNING,
        meaning: "The spec uses a field or option that Windlass ignores.",
        next_step: "Remove the field, or replace it with a [supported setting](argo-cd-compatibility.md).",
    },
    CatalogueEntry {
        name: conditions::UNVERIFIED_SIGNATURE,
        meaning: "A revision is not deployed, because it has not passed the project's signature verification.",
        next_step: "[Sign the revision](../how-to/verify-charts.md#resolve-a-refused-version), or follow the message.",
    },
    CatalogueEntry {
        name: conditions::WRITE_DENIED_WARNING,
        meaning: "The parent may not write one of its objects on the hub, so a sync that changes that object fails.",
        next_step: "Add [the grant](../how-to/app-of-apps.md#grant-permissions-to-the-parent) that the message names.",
    },
];

/// The keys of a Cluster's `status.facts` that report a problem with its agent.
pub const CLUSTER_WARNINGS: &[CatalogueEntry] = &[
    CatalogueEntry {
        name: API_SERVER_ERROR,
        meaning: "The agent cannot reach the cluster's API server.",
        next_step: "Check the API server and the agent's credentials.",
    },
    CatalogueEntry {
        name: DISK_ERROR,
        meaning: "The agent cannot store the desired state on its disk.",
        next_step: "Check the free space and the permissions of the agent's data directory.",
    },
    CatalogueEntry {
        name: LEASE_WARNING,
        meaning: "The agent is running without a leader election Lease.",
        next_step: "Grant the agent [permission to use Leases](agent.md#without-permission-for-leases).",
    },
    CatalogueEntry {
        name: crate::site::LOCAL_HOLD,
        meaning: "A user at the site has put updates on hold.",
        next_step: "Run [`windlass-agent resume`](../how-to/edge-sites.md#hold-updates-at-a-site) at the site.",
    },
    CatalogueEntry {
        name: WRITES_BLOCKED,
        meaning: "The agent is connected, but is currently not allowed to write to the cluster.",
        next_step: "Read the reason in the value of this field, and see [failover](agent.md#failover).",
    },
];

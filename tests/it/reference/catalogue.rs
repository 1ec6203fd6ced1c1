//! The meaning of each warning of an Application or a Cluster, and the next step for the user.
//!
//! The texts are Markdown, and links are relative to `deploy/docs/reference`.

use windlass_model::status::{API_SERVER_ERROR, DISK_ERROR, LEASE_WARNING, WRITES_BLOCKED, conditions};

/// The documentation of one condition type, reason or other status value.
#[derive(Clone, Copy, Debug)]
pub(super) struct CatalogueEntry {
    /// The value as it appears in an object's status.
    pub(super) name: &'static str,
    pub(super) meaning: &'static str,
    /// The action that a user should take.
    pub(super) next_step: &'static str,
}

/// The Application condition types in [`conditions`] that mirror no blocker.
pub(super) const APPLICATION_CONDITIONS: &[CatalogueEntry] = &[
    CatalogueEntry {
        name: conditions::APPROXIMATE_COMPARISON,
        meaning: "Some resources were [compared](sync.md#comparison) without a dry run, and are Unknown unless they evidently differ.",
        next_step: "Wait for the dry runs, or resolve the cause that the message names. A sync makes the result exact.",
    },
    CatalogueEntry {
        name: conditions::EXCLUDED_RESOURCE_WARNING,
        meaning: "The source contains a resource that the resource exclusion settings ignore.",
        next_step: "Remove the resource from the source, or change `resource.exclusions` or `resource.inclusions` in \
                    `argocd-cm`.",
    },
    CatalogueEntry {
        name: conditions::FORMER_CLUSTER_WARNING,
        meaning: "The Application has [moved to another cluster](sync.md#destinations-and-projects), and left resources behind.",
        next_step: "Delete the resources in the former cluster. The condition ends after 30 days, or with that Cluster.",
    },
    CatalogueEntry {
        name: conditions::ORPHANED_RESOURCE_WARNING,
        meaning: "The destination namespace has resources that belong to no Application.",
        next_step: "List them with `windlass app resources NAME --orphaned`.",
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
        name: conditions::SECRET_REFERENCE_WARNING,
        meaning: "A Secret keeps the last value of a [reference](../how-to/cluster-values.md#secret-values), because its source gives none.",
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
        name: conditions::UNSUPPORTED_WARNING,
        meaning: "The spec uses a field or option that Windlass ignores.",
        next_step: "Remove the field, or replace it with a [supported setting](argo-cd-compatibility.md).",
    },
    CatalogueEntry {
        name: conditions::WRITE_DENIED_WARNING,
        meaning: "The parent may not write one of its objects on the hub, so a sync that changes that object fails.",
        next_step: "Add [the grant](../how-to/app-of-apps.md#grant-permissions-to-the-parent) that the message names.",
    },
];

/// The keys of a Cluster's `status.facts` that report a problem with its agent.
pub(super) const CLUSTER_WARNINGS: &[CatalogueEntry] = &[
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
        next_step: "Grant the agent [permission to use Leases](agent.md#failover).",
    },
    CatalogueEntry {
        name: windlass_model::site::LOCAL_HOLD,
        meaning: "A user at the site has put updates on hold.",
        next_step: "Run [`windlass-agent resume`](../how-to/edge-sites.md#hold-updates-at-a-site) at the site.",
    },
    CatalogueEntry {
        name: WRITES_BLOCKED,
        meaning: "The agent is connected, but is currently not allowed to write to the cluster.",
        next_step: "Read the reason in the value of this field, and see [failover](agent.md#failover).",
    },
];

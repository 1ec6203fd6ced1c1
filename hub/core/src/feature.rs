//! Named changes in the behaviour of `State::apply`, each enabled from a certain state version.
//!
//! During an upgrade, hubs of two Windlass versions apply the same log entries and must compute identical bytes. New
//! behaviour therefore checks [`State::has`] first, and the old behaviour remains until every hub is upgraded. Entirely
//! new commands are versioned in [`Command::since_version`](crate::Command::since_version).

use crate::State;

/// A behaviour that is enabled only from a certain state version onwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// Changes are rolled out according to a RolloutPolicy or the steps of an ApplicationSet.
    Policies,
    /// An ApplicationSet reports errors in its rollout configuration as a condition.
    SetObstacles,
    /// The conditions of an ApplicationSet are cleared when its spec changes.
    FreshSetConditions,
    /// An ApplicationSet with reverse deletion order is kept until the Applications in its steps are deleted.
    ReversedDeletion,
    /// An Application may have multiple sources, and its status lists them with their revisions.
    SeveralSources,
    /// Annotations on a Rollout are interpreted as commands, such as pause or abort.
    Decisions,
    /// The spec of a Rollout is immutable.
    FixedRollouts,
    /// Writes by users and by Applications are recorded in the audit log.
    Audit,
    /// The status of a Rollout includes the time at which it finished.
    FinishTimes,
    /// A Rollout does not wait for a cluster that was removed.
    LostClusters,
    /// A cluster that is added to an ApplicationSet first gets the revision that the other clusters have completed.
    Newcomers,
    /// A deployed bundle can be verified as good although the Application is OutOfSync with a newer target.
    ProvenOutOfSync,
    /// A manual sync selects the bundle that the agent may apply and that self-heal restores.
    ReleaseByHand,
    /// An Application with a pending rollback request is not synced to the newest bundle first.
    GoingBack,
    /// Replaced bundles are remembered, because agents may still report on them.
    ReplacedBundles,
    /// An Application has a condition that explains why its change is waiting for a rollout.
    WaitingReasons,
    /// An operation appears in the status from the moment it is requested until it finishes.
    ShownOperations,
    /// Operation numbers keep increasing across cluster changes, rejected operations and restores.
    LastingOperationNumbers,
    /// A finished operation is not sent to the agent again.
    EndedOperations,
    /// An Application keeps its full status while its deletion is in the undelete hold.
    WholeHeldStatus,
    /// An Application whose deletion waits for a disconnected agent has the status Unknown.
    UnknownWhileAway,
    /// A deletion approval is valid only if it was given after the deletion started.
    DeletionConsent,
    /// The data that an agent needs to delete an Application is kept until the deletion has finished.
    Endings,
    /// A deletion in progress is abandoned when the Application is removed without waiting for its agent.
    GivenUpEnds,
    /// Only the Application's own cluster can report that its deletion has failed.
    OwnEnds,
    /// Agents that stay disconnected are marked as unreachable.
    Silences,
    /// Agents report the results of the checks in rollout steps.
    CheckAnswers,
    /// An agent's certificate stays valid until its replacement has been used.
    LastingCertificates,
    /// Replies that are cached for retried requests omit the object bodies.
    ShortAnswers,
    /// An invalid deletion budget is treated as zero, so every deletion needs an approval.
    UnreadableBudgets,
    /// A restored hub cluster derives its epoch from the wall clock.
    TimedEpochs,
    /// An ApplicationSet can adopt an Application that another ApplicationSet has just stopped generating.
    MovesBetweenSets,
    /// Unused join tokens are revoked when their cluster moves to another project.
    MovedClusters,
    /// A Rollout has a label that identifies the projects of its Applications.
    RolloutProjects,
    /// Manifests that changed only because Windlass was upgraded are not deployed automatically.
    DeferredRenderings,
    /// The start and end times of an operation are converted to the hub's clock.
    StampedOperations,
    /// Notifications are sent, and their delivery is recorded.
    Notifications,
    /// Finished syncs are counted for metrics.
    SyncCounts,
    /// The names of removed Clusters are remembered, so that a fleet token needs approval to reuse one.
    RemovedClusterNames,
    /// A Cluster with a connection schedule is not disconnected between two connections.
    ScheduledSites,
    /// A Cluster can request a label with its Kubernetes version.
    VersionLabels,
    /// A Cluster can be air-gapped, and its status has the age key of its agent.
    AirGaps,
    /// `status.sync.revision` follows commits that do not change the manifests.
    FollowedRevisions,
    /// Trusted projects, global projects and the keys of `argocd-cmd-params-cm` take effect.
    ArgoSettings,
    /// A Cluster can be in observe mode.
    ObserveMode,
    /// Applications are ordered by `windlass.io/depends-on`.
    Dependencies,
    /// The initial status of an Application with `skip-reconcile` does not replace a status that a client has written.
    ClientStatuses,
    /// Applications get a new resource version when their cluster is paused or observed, or stops being so.
    WatchedClusterModes,
    /// A `ComparisonError` from the planner is stored with the code of its reason.
    ComparisonReasons,
    /// A dependant waits for a dependency that reads the same Git repository over another protocol.
    RepositoryIdentities,
    /// A string in an unrelated field is not mistaken for an annotation, and a server URL that JSON escapes is found in other Clusters.
    ExactLookups,
    /// The records of gated rollouts have extensions with named fields.
    LedgerExtensions,
    /// A gated Application gets only the sync rules that were released to it, and history entries name the deployed sources.
    ReleaseSpecs,
    /// Deletions are recorded, and get a tombstone only when their cluster has a session or is exported.
    DeletionRecords,
    /// The stored status of an Application lists the agent features that its target needs.
    NeededAgentFeatures,
    /// Every hub that can become the leader verifies the signatures of charts.
    ChartSignatures,
    /// The checks of a RolloutPolicy can run Jobs.
    JobChecks,
    /// The decision annotation of a Rollout can request the rollback of a step.
    StepRollbacks,
    /// The run of a plugin records the versions of the remote inputs of the other sources.
    PluginRemotes,
    /// Parents can contain themselves, and the settings for their routes and sync waves apply. A change of an Application's
    /// spec stores the `reconciledAt` that a read returned until then.
    ParentSettings,
    /// The report of a clock that the other hubs outvote does not move the replicated wall-clock time.
    OutvotedClocks,
    /// A parent owns a hub object through a binding to its UID, and a setting only through a grant of its project.
    BoundParents,
    /// The ConfigMap of a key group identifies each member by its UID and age key.
    BoundKeyGroups,
    /// The problems of hubs are subjects of notifications.
    HubProblems,
    /// Incidents have records, so that they are repeated, and are sent again after a failed delivery.
    Incidents,
    /// Applications are held after a restore, and the generations of clusters have tags.
    Holds,
    /// The leader resolves `windlass.io/depends-on`, and the affected Applications wait until it has.
    LeaderDependencies,
    /// The values in an agent's facts are stored in `status.values` of its Cluster.
    ClusterValues,
    /// Users can freeze Applications.
    Freezes,
    /// A dry run with `--approve-prune` stores no approval.
    HarmlessDryRuns,
    /// An air-gapped site needs an export when its description changes, and its key and statuses belong to one agent.
    SiteDeliveries,
    /// The interval of a connection schedule may be given in days.
    IntervalsInDays,
    /// An object gets a new resource version at the next ticks after a change of its computed status.
    WatchedComputedStatuses,
    /// Log entries and snapshot records have named fields.
    NamedFields,
    /// The Applications of a cluster get a new resource version when its agent reports another version.
    AgentVersions,
    /// An upgrade also marks the Applications without a target, and a mark lasts until the cluster's agent is upgraded.
    WiderRenderingChecks,
    /// The report of a finished deletion does not cover an Application that has returned to the cluster since.
    ReturnedApplications,
    /// A release that its agent has not begun is taken back with its sync, and keeps no ungated Rollout open.
    UnstartedReleases,
}

impl Feature {
    /// Returns whether the feature is enabled at this state version.
    #[must_use]
    pub const fn is_in(self, version: u32) -> bool {
        version >= self.since()
    }

    #[expect(clippy::too_many_lines, reason = "a table with one line for each feature")]
    const fn since(self) -> u32 {
        match self {
            Self::Policies
            | Self::SetObstacles
            | Self::FreshSetConditions
            | Self::ReversedDeletion
            | Self::SeveralSources
            | Self::Decisions
            | Self::FixedRollouts
            | Self::Audit
            | Self::FinishTimes
            | Self::LostClusters
            | Self::Newcomers
            | Self::ProvenOutOfSync
            | Self::ReleaseByHand
            | Self::GoingBack
            | Self::ReplacedBundles
            | Self::WaitingReasons
            | Self::ShownOperations
            | Self::LastingOperationNumbers
            | Self::EndedOperations
            | Self::WholeHeldStatus
            | Self::UnknownWhileAway
            | Self::DeletionConsent
            | Self::Endings
            | Self::GivenUpEnds
            | Self::OwnEnds
            | Self::Silences
            | Self::CheckAnswers
            | Self::LastingCertificates
            | Self::ShortAnswers
            | Self::UnreadableBudgets
            | Self::TimedEpochs
            | Self::MovesBetweenSets
            | Self::MovedClusters
            | Self::RolloutProjects => 6,
            Self::DeferredRenderings
            | Self::StampedOperations
            | Self::Notifications
            | Self::SyncCounts
            | Self::ScheduledSites
            | Self::VersionLabels
            | Self::AirGaps
            | Self::FollowedRevisions
            | Self::ArgoSettings
            | Self::ObserveMode
            | Self::Dependencies
            | Self::ClientStatuses
            | Self::WatchedClusterModes
            | Self::RemovedClusterNames => 7,
            Self::DeletionRecords
            | Self::ComparisonReasons
            | Self::RepositoryIdentities
            | Self::ExactLookups
            | Self::OutvotedClocks
            | Self::BoundParents
            | Self::BoundKeyGroups
            | Self::HubProblems
            | Self::Incidents
            | Self::Holds
            | Self::LeaderDependencies
            | Self::ClusterValues
            | Self::Freezes
            | Self::HarmlessDryRuns
            | Self::SiteDeliveries
            | Self::NeededAgentFeatures
            | Self::IntervalsInDays
            | Self::WatchedComputedStatuses
            | Self::JobChecks
            | Self::ChartSignatures
            | Self::LedgerExtensions
            | Self::ReleaseSpecs
            | Self::ParentSettings
            | Self::PluginRemotes
            | Self::StepRollbacks => 8,
            Self::NamedFields
            | Self::AgentVersions
            | Self::WiderRenderingChecks
            | Self::ReturnedApplications
            | Self::UnstartedReleases => 9,
        }
    }
}

impl State {
    /// Returns whether the feature is enabled, which means that every hub supports it.
    #[must_use]
    pub fn has(&self, feature: Feature) -> bool {
        feature.is_in(self.meta().version)
    }
}

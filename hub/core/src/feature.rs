//! What each version of the state has changed in the meaning of commands, by name.
//!
//! While a group is upgraded, hubs of two releases apply the same entries and must get the same bytes. Wherever a release does something
//! else than the one before, it asks [`State::has`] first, and goes on as before until every hub can do the new. Commands that are new
//! altogether have their versions in [`Command::since_version`](crate::Command::since_version).

use crate::State;

/// Something that is done only from a version of the state on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// Changes follow a RolloutPolicy, or the steps of an ApplicationSet.
    Policies,
    /// An ApplicationSet says what is wrong with its steps.
    SetObstacles,
    /// Conditions of an ApplicationSet go when its spec changes.
    FreshSetConditions,
    /// An ApplicationSet that deletes in reverse stays until the Applications of its steps are gone.
    ReversedDeletion,
    /// An Application may have several sources, and its status lists them and their revisions.
    SeveralSources,
    /// Annotations of a Rollout are decisions about it.
    Decisions,
    /// The spec of a Rollout cannot be changed.
    FixedRollouts,
    /// What people and Applications write is recorded.
    Audit,
    /// A Rollout says when it ended.
    FinishTimes,
    /// A Rollout does not wait for a cluster that was removed.
    LostClusters,
    /// A cluster that joins a set gets what the others have completed.
    Newcomers,
    /// A bundle is proven although a newer target differs from what runs.
    ProvenOutOfSync,
    /// A sync by hand decides what is released, and what self-heal repairs to.
    ReleaseByHand,
    /// Who asks to go back is not given the newest bundle first.
    GoingBack,
    /// Bundles that were replaced are remembered: agents may still speak of them.
    ReplacedBundles,
    /// An Application says what its change waits for.
    WaitingReasons,
    /// An operation is shown from the moment in which it is asked for, and until its end.
    ShownOperations,
    /// Numbers of operations grow across clusters, refusals and restores.
    LastingOperationNumbers,
    /// An operation that has ended is not told to its agent again.
    EndedOperations,
    /// A deletion that is held leaves the rest of the status as it is.
    WholeHeldStatus,
    /// An Application whose end waits for an agent that is away is Unknown.
    UnknownWhileAway,
    /// Consent to a deletion counts only once it has begun.
    DeletionConsent,
    /// What an agent has to know to end an Application is kept until that is done.
    Endings,
    /// An end under way is given up when somebody lets the Application go.
    GivenUpEnds,
    /// Only its own cluster can say that the end of an Application has failed.
    OwnEnds,
    /// Agents that say nothing are noted.
    Silences,
    /// Agents answer the checks of steps.
    CheckAnswers,
    /// The certificate in use stays good until its successor was used.
    LastingCertificates,
    /// Answers are remembered without the objects that they held.
    ShortAnswers,
    /// A deletion budget that cannot be read lets nothing go without an approval.
    UnreadableBudgets,
    /// A restored group takes its epoch from the clock.
    TimedEpochs,
    /// What one ApplicationSet has let go, another one may take as it is.
    MovesBetweenSets,
    /// Join tokens that nobody has used end when their cluster moves to another project.
    MovedClusters,
    /// A Rollout says in a label which projects it is about.
    RolloutProjects,
    /// Manifests that only an upgrade has changed are not released automatically.
    HeldRenderings,
    /// The start and end of an operation are shown in the hub's time.
    StampedOperations,
}

impl Feature {
    /// Whether a state of this version has it.
    #[must_use]
    pub const fn is_in(self, version: u32) -> bool {
        version >= self.since()
    }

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
            Self::HeldRenderings | Self::StampedOperations => 7,
        }
    }
}

impl State {
    /// Whether every hub of the group does this by now.
    #[must_use]
    pub fn has(&self, feature: Feature) -> bool {
        feature.is_in(self.meta().version)
    }
}

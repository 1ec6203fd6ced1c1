//! Deliberate bugs that verify that the simulation's invariants detect real mistakes.
//!
//! They are always compiled in, but enabled only by `--plant`. Each is a plausible mistake in the hub's or agent's IO
//! code, or in a replica.

use clap::ValueEnum;

/// A deliberate bug that is active for the whole simulation run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Plant {
    /// The agent deletes every assignment that is missing from a full state update
    AbsenceDeletes,
    /// The planner omits the UID, revision and ordinal preconditions from its proposals
    NoPreconditions,
    /// A gateway computes updates from an outdated state but labels them with the latest generation
    OlderGeneration,
    /// After a restart, the agent's disk reverts to the previous checkpoint
    DiskRollsBack,
    /// A replica uses its own clock when it applies log entries
    OwnTime,
    /// The agent treats a resume point as durable before it is written
    ForgetsOperations,
    /// The gateway acknowledges status reports before they are committed
    AcknowledgesEarly,
    /// The gateway proposes a session's status reports concurrently, so a later batch acknowledges a lost one
    PipelinesReceipts,
    /// A gateway permanently refuses an agent based on a replica that lags behind the log
    RefusesFromMemory,
    /// A restarted replica skips one log entry
    SkipsEntry,
    /// The agent prunes resources even if the sync policy disables pruning
    PrunesAlways,
    /// The planner deletes generated Applications under a user's name, which bypasses the deletion safeguard
    BorrowsNames,
    /// The gateway accepts an agent's status reports for Applications on other clusters
    BelievesReceipts,
    /// Hubs do not report their clocks, so the latest timestamp from any hub is trusted
    TrustsAnyClock,
    /// A hub issues tokens and certificates using only its own clock
    IssuesByOwnClock,
    /// The gateway attributes a health report for the previous bundle to the latest bundle
    CountsOldHealth,
    /// Replicas treat a rollout check without a result as passed
    TakesSilenceForGood,
    /// Replicas ignore failed rollout check results
    ForgetsBadAnswers,
    /// The agent accepts a healthy dependency at any commit
    AcceptsAnyCommit,
    /// A restored hub holds nothing, and no hub compares histories
    TrustsBackups,
    /// The renderer leaves out a file that it cannot parse, instead of failing
    SkipsBrokenFiles,
    /// The API stores a tenant's cluster without its project
    ForgetsOwners,
}

impl Plant {
    pub const ALL: [Self; 22] = [
        Self::AbsenceDeletes,
        Self::NoPreconditions,
        Self::OlderGeneration,
        Self::DiskRollsBack,
        Self::OwnTime,
        Self::ForgetsOperations,
        Self::AcknowledgesEarly,
        Self::PipelinesReceipts,
        Self::RefusesFromMemory,
        Self::SkipsEntry,
        Self::PrunesAlways,
        Self::BorrowsNames,
        Self::BelievesReceipts,
        Self::TrustsAnyClock,
        Self::IssuesByOwnClock,
        Self::CountsOldHealth,
        Self::TakesSilenceForGood,
        Self::ForgetsBadAnswers,
        Self::AcceptsAnyCommit,
        Self::TrustsBackups,
        Self::SkipsBrokenFiles,
        Self::ForgetsOwners,
    ];

    /// Returns the value of `--plant` that selects this bug.
    #[must_use]
    pub fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

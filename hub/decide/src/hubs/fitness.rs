//! The problems of the hubs, as a function of measured facts.
//!
//! `hub status`, the metrics, notifications and the web UI all show the list that [`HubFacts::problems`] returns, and
//! [`Handover`] acts on it.
//!
//! To add a problem, add a [`Problem`] with its message, its [`ProblemReason`], the fact in [`LocalFacts`], and the rule in
//! [`HubFacts::own_problems`].

mod handover;
mod lag;
mod problem;
#[cfg(test)]
mod tests;
mod upgrade;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_hub_core::{STATE_VERSION, state::CLOCKS_DIFFER_MAX};

pub use self::{
    handover::{AgentHandover, Handover, HandoverDecision, HandoverView, RedirectedAgents, Suitability},
    lag::{LAG_ENTRIES_MAX, LogHistory},
    problem::{HubProblem, Problem, ProblemReason},
    upgrade::{PendingUpgrade, UpgradeHandover},
};

/// The disk space that a hub needs in addition to the reserve of the Raft log. With less, ordinary fetches fail.
const DISK_BYTES_MIN: u64 = 16 << 20;
/// The remaining lifetime below which a certificate is a problem. It leaves time to rotate the root in a whole fleet.
const CERTIFICATE_LIFE_MIN: Millis = Millis::from_secs(30 * 24 * 3600);

/// The facts that a hub measures periodically, because reading them takes time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalFacts {
    /// The free bytes above the reserve of the Raft log, or `None` before the first measurement. It is zero for a disk that
    /// accepts no new files.
    pub disk_available: Option<u64>,
    /// A value of `disk_available` that was too small for a recent fetch.
    pub disk_lacked: Option<u64>,
    /// The number of missing or damaged manifests that a repair has not restored.
    pub missing_manifests: usize,
    /// The name and the remaining lifetime of each certificate that the hubs issue themselves.
    pub certificates: Vec<(&'static str, Millis)>,
    /// The cause and the remedy, if the API's custom certificate cannot be reloaded or has expired.
    pub tls_certificate: Option<String>,
    /// The time at which a scheduled backup was due, if it is overdue.
    pub backup_overdue_since: Option<Millis>,
    /// The number of held Applications and ApplicationSets.
    pub held: usize,
}

/// The result of the last request to another hub.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberFacts {
    Unreachable,
    Reachable {
        /// The number of log entries that the hub had not applied, if [`LogHistory`] found it lagging.
        lag: Option<u64>,
        /// The difference between the system clocks of the two hubs.
        clock_difference: Millis,
        /// The hub's own findings.
        report: FitnessReport,
    },
}

/// The findings that a hub sends to other hubs. It is sent as JSON, so it can gain fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FitnessReport {
    pub problems: Vec<HubProblem>,
    /// The sender's own assessment, which also covers problems that the receiver does not know.
    pub suitability: Suitability,
    /// The newest state version that the sender supports. It is zero for Windlass 0.4.0.
    #[serde(default)]
    pub state_version: u32,
}

/// Everything that one hub knows about the fitness of itself and the other hubs.
#[derive(Clone, Debug, Default)]
pub struct HubFacts {
    pub node: u64,
    pub local: LocalFacts,
    pub has_lost_majority: bool,
    /// Whether this hub is in contact with a majority and has the current operator key.
    pub can_serve: bool,
    /// The number of log entries that this hub has not applied, if [`LogHistory`] finds it lagging.
    pub lag: Option<u64>,
    /// The cause and the remedy for each hub whose operator key file is unusable. They are known for stopped hubs too.
    pub key_files: Vec<(u64, String)>,
    /// The other hubs. A hub has no entry until its first request has ended.
    pub members: BTreeMap<u64, MemberFacts>,
    pub upgrade: Option<PendingUpgrade>,
}

impl HubFacts {
    /// Returns the problems of all hubs, ordered by reason, with at most one for each reason and hub.
    #[must_use]
    pub fn problems(&self) -> Vec<HubProblem> {
        let mut problems = self.report().problems;
        problems.extend(self.key_files.iter().map(|(node, cause)| Problem::OperatorKeyFile(cause.clone()).on(*node)));
        for (node, member) in &self.members {
            match member {
                MemberFacts::Unreachable => problems.push(Problem::Unreachable.on(*node)),
                MemberFacts::Reachable { lag, report, .. } => {
                    problems.extend(lag.map(|entries| Problem::Lagging { entries }.on(*node)));
                    problems.extend(report.problems.iter().cloned());
                }
            }
        }
        problems.sort_by_key(|problem| (problem.reason, problem.node));
        let mut listed = BTreeSet::new();
        problems.retain(|problem| problem.reason == ProblemReason::Other || listed.insert(problem.subject()));
        problems
    }

    /// Returns the findings about this hub that other hubs cannot make themselves.
    #[must_use]
    pub fn report(&self) -> FitnessReport {
        let problems: Vec<HubProblem> = self.own_problems().map(|problem| problem.on(self.node)).collect();
        let suitability = if problems.iter().any(|problem| problem.reason.causes_handover()) {
            Suitability::Unfit
        } else if self.can_serve {
            Suitability::Fit
        } else {
            Suitability::Unknown
        };
        FitnessReport { problems, suitability, state_version: STATE_VERSION }
    }

    /// Returns the suitability of each other hub.
    pub fn suitabilities(&self) -> impl Iterator<Item = (u64, Suitability)> {
        self.members.iter().map(|(node, member)| {
            let suitability = match member {
                MemberFacts::Reachable { lag: Some(_), .. } => Suitability::Unfit,
                MemberFacts::Reachable { report, .. } => report.suitability,
                MemberFacts::Unreachable => Suitability::Unknown,
            };
            (*node, suitability)
        })
    }

    fn own_problems(&self) -> impl Iterator<Item = Problem> {
        let local = &self.local;
        let expiring = local.certificates.iter().copied().min_by_key(|(_, life)| *life);
        let problems = [
            self.has_lost_majority.then_some(Problem::MajorityLost),
            local.tls_certificate.clone().map(Problem::TlsCertificate),
            local
                .disk_available
                .filter(|available| available.saturating_sub(local.disk_lacked.unwrap_or_default()) < DISK_BYTES_MIN)
                .map(|_| Problem::DiskSpace),
            self.clock_problem(),
            (local.missing_manifests > 0).then_some(Problem::MissingManifests { count: local.missing_manifests }),
            self.lag.map(|entries| Problem::Lagging { entries }),
            expiring
                .filter(|(_, life)| *life < CERTIFICATE_LIFE_MIN)
                .map(|(certificate, life)| Problem::CertificateExpiring { certificate, life }),
            local.backup_overdue_since.map(|due| Problem::BackupOverdue { due }),
            (local.held > 0).then_some(Problem::HeldApplications { count: local.held }),
            self.upgrade_problem(),
        ];
        problems.into_iter().flatten()
    }

    /// A clock is trusted if most of the known clocks agree with it. Of two clocks that differ, neither is.
    fn clock_problem(&self) -> Option<Problem> {
        let differences = self.members.values().filter_map(|member| match member {
            MemberFacts::Reachable { clock_difference, .. } => Some(*clock_difference),
            MemberFacts::Unreachable => None,
        });
        let (far, near): (Vec<Millis>, Vec<Millis>) = differences.partition(|apart| *apart > CLOCKS_DIFFER_MAX);
        let difference = far.iter().copied().min()?;
        (far.len() > near.len()).then_some(Problem::Clock { difference })
    }
}

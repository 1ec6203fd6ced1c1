//! Persistent misbehaviours that a simulation can add to its random faults. They must not affect the rest of the fleet.

use clap::ValueEnum;

/// A misbehaviour that lasts for the whole simulation run, selected with `--trouble`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Trouble {
    /// One of 100 agents keeps sending oversized, out-of-order and forged messages
    BadAgent,
    /// One hub's clock is a year ahead, and the hub cluster is later restored from a backup
    WrongClock,
    /// Some commits crash on every cluster, and the fleet is updated by gated rollouts
    BadCommits,
    /// Like bad-commits, but all clusters share one source directory and new clusters join during rollouts
    Newcomers,
    /// Like bad-commits, with a second Application on each cluster that depends on the first
    Dependencies,
    /// The hubs are restored from an earlier backup or, with an even seed, their data directories are reverted
    Restores,
    /// Like bad-commits, and the hubs are restored from an earlier backup
    RestoredRollouts,
    /// The platform's Applications have claims and Secrets, and one cluster belongs to a tenant that comes and goes
    Tenants,
}

impl Trouble {
    /// Returns whether users only run gated rollouts to one fleet, instead of the general workload.
    pub(crate) const fn is_in_rings(self) -> bool {
        matches!(self, Self::BadCommits | Self::Newcomers | Self::Dependencies | Self::RestoredRollouts)
    }

    /// Returns the value of `--trouble` that selects this misbehaviour.
    #[must_use]
    pub fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

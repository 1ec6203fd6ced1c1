//! Dependencies between the Applications of one cluster, as the hub describes them to the agent.
//!
//! Invariant: a sync of a new bundle starts only while every dependency is synced and healthy with the bundle that was
//! its target at the same commit, or with a later one.
//!
//! Commits and digests have no order, so the hub orders bundles by [`LogPosition`]. Each dependency has the periods in
//! which its bundles were its target. Each bundle of a dependant has the position at which the hub had rendered the
//! dependant and all of its dependencies from the same commit.

use serde::{Deserialize, Serialize};
use windlass_model::ids::{Digest, NamespacedName};

/// The Application annotation that lists its dependencies.
pub const DEPENDS_ON_ANNOTATION: &str = "windlass.io/depends-on";
/// The AppProject annotation that lists the projects whose Applications may depend on this project's Applications.
pub const ALLOW_DEPENDANTS_ANNOTATION: &str = "windlass.io/allow-dependants";

/// The number of entries that the hub had applied when something happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct LogPosition(pub u64);

impl LogPosition {
    /// The position of a bundle that works with every bundle of its dependencies.
    pub const ANY: Self = Self(0);
}

/// A period in which a bundle was the target of a dependency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetPeriod {
    pub bundle: Digest,
    pub from: LogPosition,
    /// The end of the period, exclusive. It is `None` for the current target.
    pub until: Option<LogPosition>,
}

/// Returns whether a dependency that runs `bundle` satisfies a dependant that was rendered at `position`.
///
/// An earlier bundle does not, even if a revert has made it the target again: the same revert may replace the
/// dependant's bundle.
#[must_use]
pub fn satisfies(targets: &[TargetPeriod], bundle: Digest, position: LogPosition) -> bool {
    let mut periods = targets.iter().filter(|period| period.bundle == bundle);
    let is_later = periods.clone().next().is_some_and(|first| first.from > position);
    position == LogPosition::ANY
        || is_later
        || periods.any(|period| period.from <= position && period.until.is_none_or(|until| position < until))
}

/// The part that one Application has in the dependencies of its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DependencyRules {
    /// The Applications that must be synced and healthy before this one syncs a new bundle.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub requires: Vec<NamespacedName>,
    /// The position of each bundle for which the hub has rendered the dependencies. Other bundles wait.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub positions: Vec<(Digest, LogPosition)>,
    /// The reason why no new bundle may be synced, such as a cycle. Empty if there is none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub blocked: String,
    /// The recent targets of this Application, oldest first, if others depend on it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub targets: Vec<TargetPeriod>,
    /// The dependants that must be gone before this Application's resources are deleted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deleted_after: Vec<NamespacedName>,
}

impl DependencyRules {
    /// Returns whether new bundles of the Application have to wait for anything.
    #[must_use]
    pub const fn is_dependant(&self) -> bool {
        !self.requires.is_empty() || !self.blocked.is_empty()
    }

    #[must_use]
    pub fn position_of(&self, bundle: Digest) -> Option<LogPosition> {
        self.positions.iter().find(|(known, _)| *known == bundle).map(|(_, position)| *position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks every history of four targets against a model that indexes the history directly.
    #[test]
    fn only_the_target_of_the_time_and_new_later_ones_satisfy() {
        let digest = |content: u8| Digest::of(&[content]);
        for code in 0..=255_u8 {
            let history = [code & 3, code >> 2 & 3, code >> 4 & 3, code >> 6];
            let period = |(from, content): (u64, u8)| TargetPeriod {
                bundle: digest(content),
                from: LogPosition(from),
                until: (from < 4).then_some(LogPosition(from + 1)),
            };
            let targets: Vec<_> = (1..).zip(history).map(period).collect();
            for (position, index) in (1..).zip(0..4) {
                for running in 0..5 {
                    let is_new = history[index + 1..].contains(&running) && !history[..index].contains(&running);
                    let expected = history[index] == running || is_new;
                    let found = satisfies(&targets, digest(running), LogPosition(position));
                    assert_eq!(found, expected, "{history:?} at {index} with {running}");
                }
            }
        }
    }
}

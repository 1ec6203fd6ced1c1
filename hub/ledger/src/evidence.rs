//! The evidence with which a step passes.
//!
//! Invariant: a pass names at least one Application. [`Witnesses`] cannot be built from an empty list, so a step or a check that
//! has tested nothing has no [`Evidence`].

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_model::ids::NamespacedName;

/// The number of Applications that one piece of evidence names. It keeps the record of a large rollout small.
const NAMED_MAX: usize = 5;

/// The Applications on which something was observed. There is at least one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Witnesses {
    first: Vec<NamespacedName>,
    count: usize,
}

impl Witnesses {
    /// Returns `None` if there is no Application.
    pub fn of<'a>(mut applications: impl Iterator<Item = &'a NamespacedName>) -> Option<Self> {
        let first: Vec<NamespacedName> = applications.by_ref().take(NAMED_MAX).cloned().collect();
        if first.is_empty() {
            return None;
        }
        Some(Self { count: first.len() + applications.count(), first })
    }

    /// Returns the first few of the Applications.
    #[must_use]
    pub fn named(&self) -> &[NamespacedName] {
        &self.first
    }

    #[must_use]
    pub const fn count(&self) -> usize {
        self.count
    }
}

/// The observations about the versions of one step's members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evidence {
    /// The Applications that were healthy with their version.
    pub healthy: Witnesses,
    /// The Applications on which each check has passed, by the name of the check.
    pub checks: BTreeMap<String, Witnesses>,
}

/// The reason why a step lets the rollout continue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum StepResult {
    /// The step has completed its soak and its checks.
    Verified(Evidence),
    /// A user has promoted or skipped the step, which had this evidence by then.
    Waived(Option<Evidence>),
    /// The step had no change that it could deploy.
    Untested,
}

/// The record of a step that has passed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PassedStep {
    pub step: usize,
    /// The wall-clock time.
    pub at: Millis,
    pub result: StepResult,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn witnesses_need_an_application_and_count_those_that_they_do_not_name() {
        let names: Vec<_> = (0..8).map(|index| NamespacedName::new("argocd", format!("shop-{index}"))).collect();
        assert_eq!(Witnesses::of(names.iter().take(0)), None);
        let all = Witnesses::of(names.iter()).unwrap();
        assert_eq!((all.named().len(), all.count()), (NAMED_MAX, 8));
    }
}

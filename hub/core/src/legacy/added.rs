//! Combines nested policies. A policy on an Application or ApplicationSet adds gates to the steps of the outer policy
//! and never removes any.

use std::collections::BTreeSet;

use crate::gating::{Policy, StepCandidate, StepRules};

impl Policy {
    /// Adds this policy's gates to each step in `cohorts` that contains an Application that refers to it. `named` are
    /// the indices of those Applications in `members`.
    pub(super) fn add_to(
        &self,
        cohorts: &mut [(StepRules, Vec<usize>)],
        members: &[StepCandidate<'_>],
        named: &[usize],
    ) {
        let own: Vec<StepCandidate<'_>> = named.iter().filter_map(|index| members.get(*index).copied()).collect();
        for (gates, taken) in self.cohorts(&own, |_| true) {
            let taken: BTreeSet<&usize> = taken.iter().filter_map(|index| named.get(*index)).collect();
            let shared = cohorts.iter_mut().filter(|(_, step)| step.iter().any(|index| taken.contains(index)));
            shared.for_each(|(rules, _)| rules.add(&gates));
        }
    }
}

impl StepRules {
    fn add(&mut self, other: &Self) {
        // A step can have only one window, so two different windows require an approval instead.
        let has_two = self.window.is_some() && other.window.is_some() && self.window != other.window;
        self.approval |= other.approval || has_two;
        self.window = self.window.take().or_else(|| other.window.clone());
        self.soak = self.soak.max(other.soak);
        self.max_update = self.max_update.into_iter().chain(other.max_update).min();
        self.skips_unreachable &= other.skips_unreachable;
        for check in &other.checks {
            let mut check = check.clone();
            // Check results are identified by name, so names must be unique.
            while self.checks.iter().any(|known| known.question.name == check.question.name && *known != check) {
                check.question.name.push('+');
            }
            if !self.checks.contains(&check) {
                self.checks.push(check);
            }
        }
    }
}

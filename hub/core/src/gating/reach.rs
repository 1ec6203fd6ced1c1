//! Computes the worst-case blast radius of a bad commit under a rollout policy.
//!
//! There are two cases. If no member becomes healthy, a step updates `maxUpdate` members plus one for each of
//! `maxFailures`. If members report healthy once and fail soon after, the commit spreads up to the first step that
//! soaks, has checks, or is followed by a manually started step.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    iter::Sum,
};

use windlass_ledger::Step;

use super::{ParsedStep, Policy, StepCandidate, StepRules};
use crate::deletion_safeguard::Budget;

/// A number of Applications. If the fleet is unknown, it is a sum of a count and percentages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FleetShare {
    members: u64,
    /// A percentage of all Applications in the rollout.
    percent: u64,
    /// Percentages of groups whose size depends on labels, each with a description of the group.
    others: Vec<(u64, String)>,
}

/// The worst-case blast radius of a bad commit that first fails in one step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlastRadius {
    /// The name of the step.
    pub step: String,
    pub members: FleetShare,
    /// The Applications that get a commit with which no member of this step becomes healthy.
    pub never_healthy: FleetShare,
    /// The Applications, from this step onwards, that get a commit that is healthy at first and fails soon after.
    pub healthy_at_first: FleetShare,
}

/// A step with its size, as input for the blast radius.
struct SizedStep {
    name: String,
    members: FleetShare,
    never_healthy: FleetShare,
    /// Whether a soak or a check stops a commit that fails soon after becoming healthy.
    holds: bool,
    /// Whether a user must start the step.
    is_manual: bool,
}

impl Policy {
    /// Returns each step's blast radius for an unknown fleet, in the counts and percentages that the policy uses.
    #[must_use]
    pub fn reach(&self) -> Vec<BlastRadius> {
        let steps = self.steps.iter().enumerate();
        let steps = steps.map(|(index, step)| (self.steps.get(..index).unwrap_or_default(), step));
        let sized = steps.filter(|(earlier, step)| step.why_empty(earlier).is_none()).map(|(earlier, step)| {
            let members = step.extent(earlier);
            let never_healthy = match step.max_update {
                None => members.clone(),
                Some(most) => members.part(most, &step.rules),
            };
            let is_manual = step.rules.approval || step.max_update.is_some_and(is_nothing);
            SizedStep {
                name: step.rules.name.clone(),
                members,
                never_healthy,
                holds: step.rules.detects_late_failures(),
                is_manual,
            }
        });
        reach(sized.collect())
    }

    /// Returns each step's blast radius as exact counts for members that all read the same inputs.
    #[must_use]
    pub fn reach_among(&self, members: &[StepCandidate<'_>]) -> Vec<BlastRadius> {
        self.reach_with_inputs(members, &[])
    }

    /// Returns each step's blast radius as exact counts. `inputs` are the names of the files that each member reads.
    /// In the worst case a commit changes all of them, so a step with `take` grows until it exercises each shared one.
    #[must_use]
    pub fn reach_with_inputs(&self, members: &[StepCandidate<'_>], inputs: &[BTreeSet<String>]) -> Vec<BlastRadius> {
        let labels: Vec<_> = members.iter().map(|member| (member.cluster, member.application)).collect();
        let plan = self.plan(&labels, &|_| true);
        let mut seen = BTreeSet::new();
        let shared: BTreeSet<&String> = inputs.iter().flatten().filter(|input| !seen.insert(*input)).collect();
        let (mut left, mut sized) = (plan.selections.iter().enumerate().collect::<Vec<_>>(), Vec::new());
        let mut drawn: BTreeMap<usize, usize> = BTreeMap::new();
        for (index, Step { name, origin, take, rules, .. }) in plan.steps.iter().enumerate() {
            let (drawn, mut covered) = (drawn.entry(*origin).or_default(), BTreeSet::new());
            let taken = left.extract_if(.., |(member, steps)| {
                let read = || inputs.get(*member).into_iter().flatten().filter(|input| shared.contains(input));
                let is_wanted =
                    take.is_none_or(|take| *drawn < take.of(members.len())) || read().any(|it| !covered.contains(it));
                let is_taken = steps.contains(&index) && is_wanted;
                if is_taken {
                    covered.extend(read());
                    *drawn += 1;
                }
                is_taken
            });
            let size = taken.count();
            let reached = match rules.max_update.map(|most| most.of(size)) {
                Some(0) => 0,
                Some(most) => size.min(most.saturating_add(rules.max_failures)),
                None => size,
            };
            sized.extend((size > 0).then(|| SizedStep {
                name: name.clone(),
                members: FleetShare::members(size),
                never_healthy: FleetShare::members(reached),
                holds: rules.soak.0 > 0 || !rules.checks.is_empty(),
                is_manual: rules.approval || rules.is_manual(),
            }));
        }
        reach(sized)
    }

    /// Returns whether any step selects or groups by Cluster labels.
    #[must_use]
    pub fn reads_clusters(&self) -> bool {
        self.steps.iter().any(|step| step.clusters.is_some() || !step.group_by.is_empty())
    }

    /// Returns whether any step selects by Application labels.
    #[must_use]
    pub fn reads_applications(&self) -> bool {
        self.steps.iter().any(|step| step.applications.is_some())
    }
}

/// Computes the blast radius of each step, including the later steps that a commit reaches if it passes this one.
fn reach(steps: Vec<SizedStep>) -> Vec<BlastRadius> {
    let (mut found, mut later, mut is_held) = (Vec::new(), FleetShare::default(), true);
    for step in steps.into_iter().rev() {
        let SizedStep { name, members, never_healthy, holds, is_manual } = step;
        let next = if holds || is_held { FleetShare::default() } else { later };
        // With `maxUpdate: 0`, no member gets the commit automatically.
        let own = if never_healthy == FleetShare::default() { FleetShare::default() } else { members.clone() };
        let healthy_at_first: FleetShare = [own, next].into_iter().sum();
        later = healthy_at_first.clone();
        is_held = is_manual;
        found.push(BlastRadius { step: name, members, never_healthy, healthy_at_first });
    }
    found.reverse();
    found
}

impl StepRules {
    fn detects_late_failures(&self) -> bool {
        self.soak.0 > 0 || !self.checks.is_empty()
    }
}

impl ParsedStep {
    /// Returns the size of this step as far as the policy alone determines it.
    fn extent(&self, earlier: &[Self]) -> FleetShare {
        let name = &self.rules.name;
        match self.take {
            Some(Budget::Count(members)) => return FleetShare { members, ..FleetShare::default() },
            Some(Budget::Percent(percent)) if percent < 100 => return FleetShare { percent, ..FleetShare::default() },
            _ => {}
        }
        if !self.group_by.is_empty() && (self.rules.detects_late_failures() || self.rules.approval) {
            return FleetShare::all_of(format!("one {} of step {name}", self.group_by));
        }
        if self.selects() || earlier.iter().any(Self::selects) {
            return FleetShare::all_of(format!("step {name}"));
        }
        let taken = earlier.iter().map(|step| if let Some(Budget::Percent(share)) = step.take { share } else { 0 });
        FleetShare { percent: 100_u64.saturating_sub(taken.sum()), ..FleetShare::default() }
    }
}

impl FleetShare {
    fn members(count: usize) -> Self {
        Self { members: u64::try_from(count).unwrap_or(u64::MAX), ..Self::default() }
    }

    fn all_of(whole: String) -> Self {
        Self { others: vec![(100, whole)], ..Self::default() }
    }

    /// Returns the exact number of Applications, or `None` if it depends on the size of the fleet.
    #[must_use]
    pub fn number(&self) -> Option<u64> {
        (self.percent == 0 && self.others.is_empty()).then_some(self.members)
    }

    /// Returns how many members of a step of this size have been updated when `maxFailures` is exceeded.
    fn part(&self, at_once: Budget, rules: &StepRules) -> Self {
        let failures = u64::try_from(rules.max_failures).unwrap_or(u64::MAX);
        match (at_once, self.number()) {
            (most, _) if is_nothing(most) => Self::default(),
            (most, Some(size)) => Self { members: size.min(most.of(size).saturating_add(failures)), ..Self::default() },
            (Budget::Percent(share), None) => Self {
                members: failures,
                percent: self.percent.saturating_mul(share).div_ceil(100),
                others: self.others.iter().map(|(_, whole)| (share, whole.clone())).collect(),
            },
            (most, None) => Self { members: most.of(0).saturating_add(failures), ..Self::default() },
        }
    }
}

fn is_nothing(share: Budget) -> bool {
    share.of(u64::MAX) == 0
}

impl Sum for FleetShare {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Self::default(), |sum, part| Self {
            members: sum.members.saturating_add(part.members),
            percent: sum.percent.saturating_add(part.percent),
            others: [sum.others, part.others].concat(),
        })
    }
}

impl fmt::Display for FleetShare {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.percent >= 100 {
            return f.write_str("100 %");
        }
        let share = (self.percent > 0).then(|| format!("{} %", self.percent));
        let others = self.others.iter().map(|(share, whole)| format!("{share} % of {whole}"));
        let members = (self.members > 0 || self.number().is_some()).then(|| self.members.to_string());
        f.write_str(&share.into_iter().chain(others).chain(members).collect::<Vec<_>>().join(" + "))
    }
}

//! Rollout policies: which changes follow a policy, and how a policy divides the members of a Rollout into steps.

mod advice;
mod checks;
mod endpoints;
mod governed;
mod plan;
mod problems;
mod promql;
mod reach;
mod rolling;
mod spec;
mod window;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_model::resource::{LabelExpression, LabelOperator, LabelSelector, StepWindow};

pub use self::governed::{named_by, obstacle_of_set};
use self::spec::ALL;
pub use self::{
    advice::{Advice, Topic},
    checks::{CheckOutcome, CheckRules},
    governed::PolicyIndex,
    reach::{BlastRadius, FleetShare},
    rolling::Rolling,
    window::Opening,
};
use crate::deletion_safeguard::Budget;

/// The default time that a rollout member may stay unhealthy before it counts as failed.
const DEADLINE: Millis = Millis::from_secs(600);
/// The default time within which no new container may restart.
const MIN_READY: Millis = Millis::from_secs(10);
/// The maximum number of steps in a policy and in a Rollout.
const STEPS_MAX: usize = 100;

/// The settings of one rollout step. They are copied from the policy when the Rollout is created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepRules {
    /// The step's name, as shown in messages and used in commands.
    pub name: String,
    /// Whether a user must approve the step before it starts.
    pub approval: bool,
    /// The time window in which the step may start.
    pub window: Option<StepWindow>,
    /// How long all members must stay healthy before the step passes.
    pub soak: Millis,
    /// How long a member may stay unhealthy before it counts as failed.
    pub deadline: Millis,
    /// The maximum number of members that are updated at once, or `None` for no limit.
    pub max_update: Option<usize>,
    /// The number of members that may fail without failing the step.
    pub max_failures: usize,
    /// Whether the step continues without members whose agent is unreachable. They get the change when it reconnects.
    pub skips_unreachable: bool,
    /// The action to take when more than `max_failures` members fail.
    pub failure: FailureAction,
    /// The reason why the rollout stops at this step until a user intervenes, or empty if it does not.
    pub blocked_by: String,
    /// The metric and HTTP checks that must pass during the soak, in addition to health.
    pub checks: Vec<CheckRules>,
}

/// The action to take when too many members of a step fail. This enum is stored, so only append variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureAction {
    /// Pause the rollout until a user intervenes.
    Pause,
    /// Roll back every Application that the rollout has updated.
    Rollback,
    /// Wait until the failed members become healthy, as Argo CD's RollingSync does.
    Wait,
}

/// A parsed and validated RolloutPolicy.
#[derive(Clone, Debug, Default)]
pub struct Policy {
    steps: Vec<ParsedStep>,
    /// Whether the steps come from an ApplicationSet's RollingSync, where percentages include unchanged Applications.
    is_rolling: bool,
}

#[derive(Clone, Debug)]
struct ParsedStep {
    clusters: Option<LabelSelector>,
    applications: Option<LabelSelector>,
    group_by: String,
    order: Vec<String>,
    take: Option<Budget>,
    max_update: Option<Budget>,
    max_lost: Option<Budget>,
    is_optional: bool,
    min_ready: Millis,
    rules: StepRules,
}

/// The properties of an Application that determine its rollout step.
#[derive(Clone, Copy, Debug)]
pub struct StepCandidate<'a> {
    pub cluster: &'a BTreeMap<String, String>,
    pub application: &'a BTreeMap<String, String>,
    /// Whether the Application is healthy now. Healthy members are preferred as canaries.
    pub is_healthy: bool,
    pub role: MemberRole<'a>,
}

/// The part that an Application plays in a Rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberRole<'a> {
    /// The Application gets new manifests.
    Changes,
    /// The Application has failed at its current revision, and must become healthy before others are updated.
    MustRecover,
    /// The Application's newest revision was rolled back, for this reason. Later steps are blocked.
    RolledBack(&'a str),
    /// The Application cannot get the change, for this reason. Its step blocks the rollout if most of the step's
    /// Applications cannot.
    Missing(&'a str),
}

impl<'a> MemberRole<'a> {
    /// Returns the reason why the Application is excluded from the Rollout, if it is.
    const fn absence(self) -> Option<&'a str> {
        match self {
            Self::Changes | Self::MustRecover => None,
            Self::RolledBack(why) | Self::Missing(why) => Some(why),
        }
    }
}

impl Policy {
    /// Returns the policy for changes without a RolloutPolicy: a single step with no gates.
    #[must_use]
    pub fn open() -> Self {
        let rules = StepRules {
            name: ALL.to_owned(),
            approval: false,
            window: None,
            soak: Millis::default(),
            deadline: DEADLINE,
            max_update: None,
            max_failures: usize::MAX,
            skips_unreachable: true,
            failure: FailureAction::Pause,
            blocked_by: String::new(),
            checks: Vec::new(),
        };
        Self { steps: vec![ParsedStep::of_all(rules)], is_rolling: false }
    }

    /// Returns whether every step updates its members automatically, which a step with `maxUpdate: 0` does not.
    #[must_use]
    pub fn updates_automatically(&self) -> bool {
        self.steps.iter().all(|step| step.max_update.is_none_or(|most| most.of(1) > 0))
    }

    /// Divides `members` into rollout steps, and returns each step's rules with the indices of its members.
    ///
    /// A step is empty only if it blocks later steps. A member is omitted only if no RollingSync step selects it.
    /// `exists` returns whether any cluster matches a label selector.
    #[must_use]
    pub fn cohorts(
        &self,
        members: &[StepCandidate<'_>],
        exists: impl Fn(&LabelSelector) -> bool,
    ) -> Vec<(StepRules, Vec<usize>)> {
        let mut left: BTreeSet<usize> = (0..members.len()).collect();
        let fleet = members.iter().filter(|member| member.role == MemberRole::Changes).count();
        let mut cohorts = Vec::new();
        for step in &self.steps {
            let member = |index: &usize| members.get(*index);
            let role = |index: &usize| member(index).map_or(MemberRole::Changes, |member| member.role);
            let mut taken: Vec<usize> = left
                .iter()
                .copied()
                .filter(|index| member(index).is_some_and(|member| step.takes(member.cluster, member.application)))
                .collect();
            if let Some(share) = step.take {
                taken.retain(|index| role(index).absence().is_none());
                let is_healthy = |index: &usize| member(index).is_some_and(|member| member.is_healthy);
                taken.sort_by_key(|index| (role(index) != MemberRole::MustRecover, !is_healthy(index), *index));
                taken.truncate(usize::try_from(share.of(fleet as u64)).unwrap_or(usize::MAX));
                taken.sort_unstable();
            }
            left.retain(|index| taken.binary_search(index).is_err());
            let rules = &step.rules;
            if taken.is_empty() && step.clusters.as_ref().is_some_and(|selector| !exists(selector)) {
                let blocked_by = "no cluster has the labels that it selects".to_owned();
                cohorts.push((StepRules { blocked_by, ..rules.clone() }, Vec::new()));
            }
            let values = taken.iter().filter_map(|index| member(index)?.cluster.get(&step.group_by));
            if let Some(blocked_by) = step.mistyped(values, &exists).filter(|_| !taken.is_empty()) {
                cohorts.push((StepRules { blocked_by, ..rules.clone() }, Vec::new()));
            }
            let mut groups: BTreeMap<(usize, &str), Vec<usize>> = BTreeMap::new();
            for index in taken {
                let value = member(&index).and_then(|member| member.cluster.get(&step.group_by));
                groups.entry(step.group_order(value)).or_default().push(index);
            }
            for ((_, group), mut taken) in groups {
                let name = if group.is_empty() { rules.name.clone() } else { format!("{}-{group}", rules.name) };
                let absent: Vec<MemberRole<'_>> =
                    taken.iter().map(role).filter(|role| role.absence().is_some()).collect();
                taken.retain(|index| role(index).absence().is_none());
                let is_held =
                    |role: &&MemberRole<'_>| matches!(role, MemberRole::RolledBack(_)) || absent.len() > taken.len();
                let held = absent.iter().find(is_held).and_then(|role| role.absence());
                let most = step.max_update.map(|share| share.of(taken.len() as u64));
                let max_update = most.map(|most| usize::try_from(most).unwrap_or(usize::MAX));
                let blocked_by = held.unwrap_or_default().to_owned();
                cohorts.push((StepRules { name, max_update, blocked_by, ..rules.clone() }, taken));
            }
        }
        // Empty steps at the end have nothing to block.
        while cohorts.last().is_some_and(|(_, taken)| taken.is_empty()) {
            cohorts.pop();
        }
        cohorts
    }
}

impl ParsedStep {
    /// Creates a step that selects all Applications.
    const fn of_all(rules: StepRules) -> Self {
        Self {
            clusters: None,
            applications: None,
            group_by: String::new(),
            order: Vec::new(),
            take: None,
            max_update: None,
            max_lost: None,
            is_optional: false,
            min_ready: Millis(0),
            rules,
        }
    }

    fn takes(&self, cluster: &BTreeMap<String, String>, application: &BTreeMap<String, String>) -> bool {
        let matches = |selector: &Option<LabelSelector>, labels: &BTreeMap<String, String>| {
            selector.as_ref().is_none_or(|selector| selector.matches(|key| labels.get(key).map(String::as_str)))
        };
        matches(&self.clusters, cluster) && matches(&self.applications, application)
    }

    /// Returns a message if `groupBy` or `order` seems to contain a typo that would update members all at once or out
    /// of order. `values` are the members' values of the `groupBy` label.
    fn mistyped<'a>(
        &self,
        mut values: impl Iterator<Item = &'a String>,
        exists: impl Fn(&LabelSelector) -> bool,
    ) -> Option<String> {
        let key = Some(&self.group_by).filter(|key| !key.is_empty())?;
        let has = |operator, values| {
            let match_expressions = vec![LabelExpression { key: key.clone(), operator, values }];
            exists(&LabelSelector { match_expressions, ..LabelSelector::default() })
        };
        if !has(LabelOperator::Exists, Vec::new()) {
            return Some(format!("no cluster has the label {key} of its groupBy"));
        }
        let unlisted = values.find(|value| !self.order.contains(value))?;
        let unknown = self.order.iter().find(|value| !has(LabelOperator::In, vec![(*value).clone()]))?;
        Some(format!("its order names {key}={unknown}, which no cluster has, and not {unlisted}"))
    }

    /// Returns the sort key of a `groupBy` value: values in `order` come first, then others by name, then clusters
    /// without the label.
    fn group_order<'a>(&self, value: Option<&'a String>) -> (usize, &'a str) {
        if self.group_by.is_empty() {
            return (0, "");
        }
        let Some(value) = value else { return (usize::MAX, "") };
        let place = self.order.iter().position(|known| known == value);
        (place.unwrap_or(self.order.len()), value)
    }
}

/// Formats a duration as in a RolloutPolicy, such as `1h30m`. `apply` stores the result, so the format must not change.
pub fn duration(time: Millis) -> String {
    let seconds = time.as_secs();
    let parts = [(seconds / 3_600, "h"), (seconds / 60 % 60, "m"), (seconds % 60, "s")];
    parts.iter().filter(|(count, _)| *count > 0).map(|(count, unit)| format!("{count}{unit}")).collect()
}

#[cfg(test)]
mod tests;

//! Which changes wait for the steps of a policy, and what steps it makes of the members of a Rollout.

mod added;
mod advice;
mod checks;
mod governed;
mod lead;
mod promql;
mod reach;
mod rolling;
pub(crate) mod slips;
mod spec;
mod window;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use windlass_protocol::{
    resource::{LabelExpression, LabelOperator, LabelSelector, StepWindow},
    time::Millis,
};

pub(crate) use self::governed::obstacle_of_set;
use self::spec::ALL;
pub use self::{
    advice::{Advice, Topic},
    checks::{CheckRules, Verdict},
    governed::Governed,
    lead::lead,
    reach::{Extent, Reach},
    rolling::Rolling,
    window::Opening,
};
use crate::brake::Budget;

/// Time that a member may spend not healthy, unless the policy says otherwise.
const DEADLINE: Millis = Millis::from_secs(600);
/// Of a policy, and of the Rollouts that follow it.
const STEPS_MAX: usize = 100;

/// The rules of one step, frozen when its Rollout is made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepRules {
    /// For people and commands.
    pub name: String,
    /// A person must say yes before it starts.
    pub approval: bool,
    /// When it may start.
    pub window: Option<StepWindow>,
    /// How long all members must have been healthy.
    pub soak: Millis,
    /// Time that a member may spend not healthy.
    pub deadline: Millis,
    /// Members on their way at a time; all when `None`.
    pub max_update: Option<usize>,
    /// Members that may fail.
    pub max_failures: usize,
    /// Members whose agent cannot be reached get the change when they are back.
    pub skips_unreachable: bool,
    /// What follows when too many fail.
    pub failure: Failure,
    /// Why nothing comes after it before a person decides; empty for nothing.
    pub blocked_by: String,
    /// What has to hold, besides health, while it soaks.
    pub checks: Vec<CheckRules>,
}

/// What follows when too many members of a step fail. Stored: it grows at its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Failure {
    /// A person decides.
    Pause,
    /// Everyone touched goes back.
    Rollback,
    /// The step goes on when they are healthy, and does not end with any that is not: Argo CD's RollingSync.
    Wait,
}

/// A RolloutPolicy that was read whole.
#[derive(Clone, Debug, Default)]
pub struct Policy {
    steps: Vec<Step>,
    /// The steps are those of an ApplicationSet, whose shares count all that it made.
    is_rolling: bool,
}

#[derive(Clone, Debug)]
struct Step {
    clusters: Option<LabelSelector>,
    applications: Option<LabelSelector>,
    group_by: String,
    order: Vec<String>,
    take: Option<Budget>,
    max_update: Option<Budget>,
    rules: StepRules,
}

/// What decides to which step a member belongs.
#[derive(Clone, Copy, Debug)]
pub struct Member<'a> {
    pub cluster: &'a BTreeMap<String, String>,
    pub application: &'a BTreeMap<String, String>,
    /// It can prove something: a canary is drawn among such members first.
    pub is_healthy: bool,
    pub role: Role<'a>,
}

/// What a Rollout is to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role<'a> {
    /// It gets something new.
    Changes,
    /// It failed with what it runs: it has to prove that before others get anything.
    Doubtful,
    /// It went back from its newest commit, for this reason: nobody after it gets anything.
    Held(&'a str),
    /// It cannot get the change, for this reason: it proves nothing, and more of its step have to.
    Missing(&'a str),
}

impl<'a> Role<'a> {
    /// Why it is no member of the Rollout, if it is none.
    const fn absence(self) -> Option<&'a str> {
        match self {
            Self::Changes | Self::Doubtful => None,
            Self::Held(why) | Self::Missing(why) => Some(why),
        }
    }
}

impl Policy {
    /// Without a policy: one step, without gates.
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
            failure: Failure::Pause,
            blocked_by: String::new(),
            checks: Vec::new(),
        };
        Self { steps: vec![Step::of_all(rules)], is_rolling: false }
    }

    /// Whether no step leaves its members to people.
    #[must_use]
    pub fn releases_by_itself(&self) -> bool {
        self.steps.iter().all(|step| step.max_update.is_none_or(|most| most.of(1) > 0))
    }

    /// The steps of a Rollout: the rules of each, and the numbers of its members. None is empty but for one that holds the others; a
    /// member is left out only where Argo CD's steps do not take it. `exists` says whether any cluster has the labels that a step selects.
    #[must_use]
    pub fn cohorts(
        &self,
        members: &[Member<'_>],
        exists: impl Fn(&LabelSelector) -> bool,
    ) -> Vec<(StepRules, Vec<usize>)> {
        let mut left: BTreeSet<usize> = (0..members.len()).collect();
        let fleet = members.iter().filter(|member| member.role == Role::Changes).count();
        let mut cohorts = Vec::new();
        for step in &self.steps {
            let member = |index: &usize| members.get(*index);
            let role = |index: &usize| member(index).map_or(Role::Changes, |member| member.role);
            let mut taken: Vec<usize> = left
                .iter()
                .copied()
                .filter(|index| member(index).is_some_and(|member| step.takes(member.cluster, member.application)))
                .collect();
            if let Some(share) = step.take {
                taken.retain(|index| role(index).absence().is_none());
                let is_healthy = |index: &usize| member(index).is_some_and(|member| member.is_healthy);
                taken.sort_by_key(|index| (role(index) != Role::Doubtful, !is_healthy(index), *index));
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
                groups.entry(step.place(value)).or_default().push(index);
            }
            for ((_, group), mut taken) in groups {
                let name = if group.is_empty() { rules.name.clone() } else { format!("{}-{group}", rules.name) };
                let absent: Vec<Role<'_>> = taken.iter().map(role).filter(|role| role.absence().is_some()).collect();
                taken.retain(|index| role(index).absence().is_none());
                let is_held = |role: &&Role<'_>| matches!(role, Role::Held(_)) || absent.len() > taken.len();
                let held = absent.iter().find(is_held).and_then(|role| role.absence());
                let most = step.max_update.map(|share| share.of(taken.len() as u64));
                let max_update = most.map(|most| usize::try_from(most).unwrap_or(usize::MAX));
                let blocked_by = held.unwrap_or_default().to_owned();
                cohorts.push((StepRules { name, max_update, blocked_by, ..rules.clone() }, taken));
            }
        }
        // What holds nobody is no step.
        while cohorts.last().is_some_and(|(_, taken)| taken.is_empty()) {
            cohorts.pop();
        }
        cohorts
    }
}

impl Step {
    /// One that takes everybody.
    const fn of_all(rules: StepRules) -> Self {
        Self {
            clusters: None,
            applications: None,
            group_by: String::new(),
            order: Vec::new(),
            take: None,
            max_update: None,
            rules,
        }
    }

    fn takes(&self, cluster: &BTreeMap<String, String>, application: &BTreeMap<String, String>) -> bool {
        let matches = |selector: &Option<LabelSelector>, labels: &BTreeMap<String, String>| {
            selector.as_ref().is_none_or(|selector| selector.matches(|key| labels.get(key).map(String::as_str)))
        };
        matches(&self.clusters, cluster) && matches(&self.applications, application)
    }

    /// What looks like a slip in `groupBy` or `order`, by which members with these values would go all at once, or out of their turn.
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

    /// Where a group comes: as `order` says, then by name, those without the label last.
    fn place<'a>(&self, value: Option<&'a String>) -> (usize, &'a str) {
        if self.group_by.is_empty() {
            return (0, "");
        }
        let Some(value) = value else { return (usize::MAX, "") };
        let place = self.order.iter().position(|known| known == value);
        (place.unwrap_or(self.order.len()), value)
    }
}

#[cfg(test)]
mod tests;

//! Applies a policy to a list of Applications: the steps of their rollout, and which steps could select each one.

use std::collections::{BTreeMap, BTreeSet};

use windlass_ledger::{Misconfiguration, OnFailure, Plan, Rules, Share, Step};
use windlass_model::resource::{LabelExpression, LabelOperator, LabelSelector};

use super::{FailureAction, ParsedStep, Policy, StepRules};
use crate::deletion_safeguard::Budget;

type Labels = BTreeMap<String, String>;

/// The labels of an Application's Cluster, and its own.
pub(crate) type Selected<'a> = (&'a Labels, &'a Labels);

impl Policy {
    /// Returns whether any step selects an Application with these labels. Only RollingSync can leave one out.
    pub fn has_step_for(&self, labels: &Labels) -> bool {
        !self.is_rolling || self.steps.iter().any(|step| step.takes(labels, labels))
    }

    /// Returns the plan for these Applications. `exists` returns whether any cluster matches a label selector.
    pub fn plan(&self, members: &[Selected<'_>], exists: &dyn Fn(&LabelSelector) -> bool) -> Plan {
        let mut plan = Plan { steps: Vec::new(), selections: vec![Vec::new(); members.len()] };
        let mut left: Vec<(usize, Selected<'_>)> = members.iter().copied().enumerate().collect();
        for (origin, step) in self.steps.iter().enumerate() {
            // The group without a value always exists, so that a cluster that joins later finds the step's gates.
            let mut groups = BTreeMap::from([(step.group_order(None), Vec::new())]);
            for (index, (cluster, _)) in left.iter().filter(|(_, (cluster, own))| step.takes(cluster, own)) {
                groups.entry(step.group_order(cluster.get(&step.group_by))).or_default().push(*index);
            }
            let new = |name: String, take, misconfiguration| Step {
                name,
                origin,
                take,
                rules: step.gates(),
                misconfiguration,
            };
            if let Some(mistake) = step.misconfiguration(&groups, exists) {
                plan.steps.push(new(step.rules.name.clone(), None, Some(mistake)));
            }
            for ((_, group), selected) in groups {
                let name =
                    if group.is_empty() { step.rules.name.clone() } else { format!("{}-{group}", step.rules.name) };
                for index in selected {
                    plan.selections.get_mut(index).into_iter().for_each(|steps| steps.push(plan.steps.len()));
                }
                plan.steps.push(new(name, step.take.map(share), None));
            }
            left.retain(|(_, (cluster, own))| step.take.is_some() || !step.takes(cluster, own));
        }
        plan
    }

    /// Returns the step from which a rollout's step comes. If an edit has removed it, the policy's last step stands in.
    fn origin_of(&self, step: &Step) -> Option<&ParsedStep> {
        let by_name = self.steps.iter().find(|own| own.rules.name == step.name);
        by_name.or_else(|| self.steps.get(step.origin)).or_else(|| self.steps.last())
    }

    pub fn max_lost(&self, step: &Step) -> Option<Share> {
        self.origin_of(step)?.max_lost.map(share)
    }

    pub fn is_optional(&self, step: &Step) -> bool {
        self.origin_of(step).is_some_and(|step| step.is_optional)
    }

    /// Returns the name of the first step with a gate that would apply nowhere if this policy only added its gates. `is_filled`
    /// returns whether any Application passes a test of its Cluster's labels and its own.
    pub fn unfilled_step(&self, is_filled: impl Fn(&dyn Fn(&Labels, &Labels) -> bool) -> bool) -> Option<&str> {
        let mut gated =
            self.steps.iter().filter(|step| step.selects() && !step.is_optional && step.gates().blocks_if_empty(true));
        gated.find(|step| !is_filled(&|cluster, own| step.takes(cluster, own))).map(|step| step.rules.name.as_str())
    }

    /// Adds this policy's gates to every step of `plan` that could select one of the Applications that refer to it.
    /// `named` are their indices in `members`.
    pub fn add_gates(&self, plan: &mut Plan, members: &[Selected<'_>], named: &[usize]) {
        let selected: Vec<Selected<'_>> = named.iter().filter_map(|index| members.get(*index).copied()).collect();
        let own = self.plan(&selected, &|_| true);
        let mut pairs = BTreeSet::new();
        for (index, inner) in named.iter().zip(&own.selections) {
            let outer = plan.selections.get(*index).into_iter().flatten();
            pairs.extend(outer.flat_map(|outer| inner.iter().map(move |inner| (*outer, *inner))));
        }
        for (outer, inner) in pairs {
            let size = plan.selections.iter().filter(|steps| steps.contains(&outer)).count();
            if let Some((outer, inner)) = plan.steps.get_mut(outer).zip(own.steps.get(inner)) {
                outer.rules.tighten(&inner.rules, size);
            }
        }
    }
}

impl ParsedStep {
    fn gates(&self) -> Rules {
        Rules { min_ready: self.min_ready, max_update: self.max_update.map(share), ..Rules::from(&self.rules) }
    }

    /// Returns the probable typo that would update Applications all at once or out of order.
    fn misconfiguration(
        &self,
        groups: &BTreeMap<(usize, &str), Vec<usize>>,
        exists: &dyn Fn(&LabelSelector) -> bool,
    ) -> Option<Misconfiguration> {
        if groups.values().all(Vec::is_empty) {
            return self
                .clusters
                .as_ref()
                .is_some_and(|selector| !exists(selector))
                .then_some(Misconfiguration::NoCluster);
        }
        let label = Some(self.group_by.clone()).filter(|label| !label.is_empty())?;
        let has = |operator, values| {
            let match_expressions = vec![LabelExpression { key: label.clone(), operator, values }];
            exists(&LabelSelector { match_expressions, ..LabelSelector::default() })
        };
        if !has(LabelOperator::Exists, Vec::new()) {
            return Some(Misconfiguration::NoLabel { label });
        }
        let (_, omitted) = groups.keys().find(|(place, _)| *place == self.order.len())?;
        let unknown = self.order.iter().find(|value| !has(LabelOperator::In, vec![(*value).clone()]))?.clone();
        Some(Misconfiguration::Order { label, unknown, omitted: (*omitted).to_owned() })
    }
}

impl From<&StepRules> for Rules {
    fn from(rules: &StepRules) -> Self {
        Self {
            approval: rules.approval,
            window: rules.window.clone(),
            soak: rules.soak,
            min_ready: windlass_formats::time::Millis(0),
            deadline: rules.deadline,
            max_update: rules.max_update.map(Share::Count),
            max_failures: rules.max_failures,
            skips_unreachable: rules.skips_unreachable,
            on_failure: match rules.failure {
                FailureAction::Pause => OnFailure::Pause,
                FailureAction::Rollback => OnFailure::Rollback,
                FailureAction::Wait => OnFailure::Wait,
            },
            checks: rules.checks.clone(),
        }
    }
}

fn share(budget: Budget) -> Share {
    let size = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
    match budget {
        Budget::Count(count) => Share::Count(size(count)),
        Budget::Percent(percent) => Share::Percent(size(percent)),
        Budget::Unlimited => Share::Percent(100),
    }
}

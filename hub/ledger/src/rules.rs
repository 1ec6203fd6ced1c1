//! The steps of a rollout and their gates, as a policy defines them.

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_model::resource::StepWindow;

use crate::CheckRules;

/// The gates of one step. They are copied from the policy when a rollout starts, and follow a
/// stricter policy until the step starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rules {
    pub approval: bool,
    /// The time window in which the step may start.
    pub window: Option<StepWindow>,
    pub soak: Millis,
    /// The time for which each Application must be healthy without a container restart. It runs during the soak.
    pub min_ready: Millis,
    /// The time that an Application may stay unhealthy before it fails.
    pub deadline: Millis,
    pub max_update: Option<Share>,
    pub max_failures: usize,
    /// Whether the step continues without disconnected clusters.
    pub skips_unreachable: bool,
    pub on_failure: OnFailure,
    pub checks: Vec<CheckRules>,
}

impl Rules {
    /// Returns whether users sync the step's Applications themselves (`maxUpdate: 0`).
    #[must_use]
    pub fn is_manual(&self) -> bool {
        self.max_update.is_some_and(|most| most.of(1) == 0)
    }

    #[must_use]
    pub fn has_job_checks(&self) -> bool {
        self.checks.iter().any(|check| check.question.job().is_some())
    }

    /// Returns whether a step with these rules blocks the later steps while it selects no Application. `is_tried` is whether an
    /// earlier step has deployed the change. A typo in a selector must not remove a gate, or send a change everywhere at once.
    #[must_use]
    pub const fn blocks_if_empty(&self, is_tried: bool) -> bool {
        !is_tried || self.approval || self.window.is_some() || self.soak.0 > 0 || !self.checks.is_empty()
    }

    /// Returns whether a deletion needs a user. A step that updates nothing automatically deletes nothing automatically.
    #[must_use]
    pub fn needs_approval_to_delete(&self) -> bool {
        self.approval || self.is_manual()
    }

    /// Adds the gates of another policy to a step of `size` Applications. No gate is ever removed.
    pub fn tighten(&mut self, other: &Self, size: usize) {
        // A step can have only one window, so two different windows require an approval instead.
        let has_two = self.window.is_some() && other.window.is_some() && self.window != other.window;
        self.approval |= other.approval || has_two;
        self.window = self.window.take().or_else(|| other.window.clone());
        (self.soak, self.min_ready) = (self.soak.max(other.soak), self.min_ready.max(other.min_ready));
        self.max_update = self.max_update.into_iter().chain(other.max_update).min_by_key(|most| most.of(size));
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

/// The reaction to failed Applications.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OnFailure {
    Rollback,
    /// Stop and wait for a user's decision.
    Pause,
    /// Wait until the Applications are healthy, as RollingSync does without a policy. Nothing is quarantined, and a
    /// newer commit takes over at once.
    Wait,
}

/// A number of Applications, as a count or a percentage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Share {
    Count(usize),
    Percent(usize),
}

impl Share {
    /// Returns the share of `total`. A percentage above zero is rounded down, but never below one.
    #[must_use]
    pub fn of(self, total: usize) -> usize {
        match self {
            Self::Count(count) => count,
            Self::Percent(percent) => (total.saturating_mul(percent) / 100).max(percent.min(1)),
        }
    }
}

/// One step of a rollout. A policy step with `groupBy` becomes one of these for each label value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    pub name: String,
    /// The index of the policy step that this one comes from.
    pub origin: usize,
    /// The minimum number of canaries in all steps with this origin, or `None` if the step takes every Application
    /// that it selects.
    pub take: Option<Share>,
    pub rules: Rules,
    /// The mistake in the policy that stops the rollout at this step.
    pub misconfiguration: Option<Misconfiguration>,
}

/// A probable typo in a policy, which would otherwise update Applications too early.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Misconfiguration {
    /// No cluster matches the step's selector.
    NoCluster,
    /// No cluster has the label of `groupBy`.
    NoLabel { label: String },
    /// `order` lists a value that no cluster has, and omits one that a cluster has.
    Order { label: String, unknown: String, omitted: String },
    /// This step of a policy that only adds gates selects nothing, so its gates would apply nowhere.
    AddedStep { name: String },
}

/// A policy applied to a list of Applications.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    pub steps: Vec<Step>,
    /// For each Application, the steps that could select it, in order. The last one is the step that it belongs to
    /// unless an earlier one takes it as a canary. The list is empty if no step selects it.
    pub selections: Vec<Vec<usize>>,
}

impl Plan {
    /// Puts a step without Applications in front, at which a rollout stops for this mistake.
    pub fn block(&mut self, mistake: Misconfiguration) {
        let Some(first) = self.steps.first() else { return };
        self.steps.insert(0, Step { take: None, misconfiguration: Some(mistake), ..first.clone() });
        for step in self.selections.iter_mut().flatten() {
            *step += 1;
        }
    }
}

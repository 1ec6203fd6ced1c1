//! Explains the Rollouts of state versions 5 and 6, with their gates and the changes that are waiting for them.

mod members;

use std::collections::BTreeSet;

use windlass_hub_core::{
    gating::{CheckOutcome, StepRules},
    legacy::{BlockedCommit, GatesRecord, Stage},
    state::{MemberState, Owner, RolloutRecord, State, Wait},
};
use windlass_model::{
    ids::NamespacedName,
    resource::{Decision, RolloutMember, RolloutPhase, RolloutStep},
};

use crate::status::explain::{
    CheckReport, CheckState, Explainer, Explanation, MEMBERS_MAX, MemberProgress, MemberReport, StepReport, StepState,
    gates_of,
};

/// The maximum number of listed Applications that are waiting for a later Rollout. Explaining each one reads all
/// policies.
const OUTSIDERS_MAX: usize = 50;

/// Returns the explanation of a Rollout, or `None` from state version 7.
pub(crate) fn explain(common: Explainer<'_>, name: &NamespacedName) -> Option<Explanation> {
    let Explainer { state, rollout, .. } = common;
    if !state.has_legacy_rollouts() {
        return None;
    }
    let gates = state.gates(name);
    let moves = gates.is_some_and(|gates| gates.stage == Stage::Releasing && gates.paused_by.is_empty());
    let exits = [
        (Decision::Rollback, "takes everyone back now"),
        (Decision::Skip, "continues without this Application, regardless of its health"),
    ];
    let offer = |wait: Wait, (decision, effect)| wait.offer(state, name, decision, effect);
    let explainer = GatedExplainer {
        state,
        name,
        rollout,
        gates,
        own: state.wait(name),
        exits: exits.into_iter().filter(|_| moves).fold(Wait::default(), offer),
        stuck: gates
            .filter(|_| state.is_effective(name, Decision::Skip))
            .into_iter()
            .flat_map(|gates| state.stuck(name, gates, rollout))
            .collect(),
        held: state.blocked_commits().remove(name),
        common,
    };
    let mut members: Vec<MemberReport> = Vec::new();
    for (number, step) in rollout.spec.steps.iter().enumerate() {
        members.extend(step.members.iter().map(|member| explainer.member(number, member)));
    }
    members.extend(explainer.outsiders());
    members.sort_by_key(|member| member.state);
    let more = members.len().saturating_sub(MEMBERS_MAX);
    members.truncate(MEMBERS_MAX);
    let steps = rollout.spec.steps.iter().enumerate().map(|(number, step)| explainer.step(number, step));
    let (whole, unreadable) = common.with_unreadable(explainer.whole());
    Some(Explanation {
        pipeline: Vec::new(),
        phase: rollout.phase.as_str(),
        rollout: whole,
        steps: steps.collect(),
        members,
        more,
        checks: explainer.checks(),
        decisions: Decision::ALL.into_iter().filter(|decision| state.is_effective(name, *decision)).collect(),
        held: explainer.held.map(|held| held.revision).or(unreadable),
    })
}

struct GatedExplainer<'a> {
    state: &'a State,
    name: &'a NamespacedName,
    rollout: &'a RolloutRecord,
    gates: Option<&'a GatesRecord>,
    /// The Rollout's own status message. This field and `exits` are computed once and reused for thousands of members.
    own: Wait,
    /// The commands that end the wait for an Application that is in progress. Empty unless a step is updating
    /// Applications.
    exits: Wait,
    stuck: BTreeSet<&'a NamespacedName>,
    held: Option<BlockedCommit>,
    common: Explainer<'a>,
}

impl GatedExplainer<'_> {
    fn whole(&self) -> Wait {
        let wait = self.gates.map_or_else(|| self.common.ungated(), |_| self.own.clone());
        match (&self.held, self.gates) {
            (Some(held), _) => wait.and(&held.wait),
            (None, Some(gates)) => self.with_newer(wait, gates),
            (None, None) => wait,
        }
    }

    /// Extends the message if a newer commit, which may be a fix, is waiting for this Rollout to finish.
    fn with_newer(&self, wait: Wait, gates: &GatesRecord) -> Wait {
        if gates.stage != Stage::Releasing {
            return wait;
        }
        let revision =
            |application: &NamespacedName| Some(self.state.assignment(application)?.target.as_ref()?.revision.as_str());
        let mut newer = self.waiting().filter_map(revision).filter(|revision| *revision != self.rollout.spec.revision);
        let Some(newer) = newer.find(|newer| !gates.gives_way_to(self.rollout, Some(newer))) else { return wait };
        let why = format!("{}; commit {newer} waits for this rollout to finish", wait.why);
        Wait { why, ..wait }.offer(self.state, self.name, Decision::Abort, "lets the newer commit start")
    }

    fn rules(&self, step: usize) -> Option<&StepRules> {
        self.gates.and_then(|gates| gates.rule(step))
    }

    fn step_name(&self, step: usize) -> String {
        self.rules(step).map_or_else(|| step.saturating_add(1).to_string(), |rules| rules.name.clone())
    }

    fn step(&self, number: usize, step: &RolloutStep) -> StepReport {
        let is = |states: &[MemberState]| {
            let stand = |member: &&RolloutMember| {
                self.rollout.done.get(&member.application).is_some_and(|state| states.contains(&state))
            };
            step.members.iter().filter(stand).count()
        };
        let gone = is(&[MemberState::Gone]);
        let has_failed = |member: &&RolloutMember| {
            let words = self.gates.and_then(|gates| gates.failed.get(&member.application));
            match self.rollout.done.get(&member.application) {
                Some(MemberState::Gone) => false,
                stands => words.is_some() || stands == Some(MemberState::Failed),
            }
        };
        let is_on_way = |member: &&RolloutMember| match self.gates {
            Some(gates) => gates.open.contains_key(&member.application),
            None => self.rollout.done.get(&member.application).is_none(),
        };
        let is_over = self.rollout.phase.is_final();
        let goes_back = self.goes_back();
        StepReport {
            name: self.step_name(number),
            state: match number.cmp(&self.rollout.step) {
                std::cmp::Ordering::Less => StepState::Done,
                std::cmp::Ordering::Equal if self.rollout.phase == RolloutPhase::Succeeded => StepState::Done,
                std::cmp::Ordering::Equal if is_over || goes_back => StepState::Stopped,
                std::cmp::Ordering::Equal => StepState::Current,
                std::cmp::Ordering::Greater if is_over || goes_back => StepState::Dropped,
                std::cmp::Ordering::Greater => StepState::Later,
            },
            members: step.members.len().saturating_sub(gone),
            // During a rollback, `Proven` means healthy at the previous revision.
            proven: if goes_back { 0 } else { is(&[MemberState::Proven]) },
            on_way: step.members.iter().filter(is_on_way).count(),
            failed: step.members.iter().filter(has_failed).count(),
            left_out: is(&[MemberState::Unreached, MemberState::Skipped]),
            gates: self.rules(number).map(gates_of).unwrap_or_default(),
            max_failures: self.rules(number).map(|rules| rules.max_failures).filter(|most| *most < usize::MAX),
        }
    }

    fn checks(&self) -> Vec<CheckReport> {
        let now = self.state.meta().now;
        let Some(rules) = self.rules(self.rollout.step) else { return Vec::new() };
        let pairs = self.state.checked_by(self.name).flat_map(|(application, record)| {
            record.checks.iter().zip(&rules.checks).map(move |(check, rules)| (application, check, rules))
        });
        let mut reports: Vec<CheckReport> = pairs
            .map(|(application, checked, rules)| CheckReport {
                job: None,
                check: rules.question.name.clone(),
                application: application.to_string(),
                value: checked.answer.as_ref().map(ToString::to_string).unwrap_or_default(),
                limits: rules.limits(),
                state: match checked.verdict {
                    _ if checked.has_failed() => CheckState::Failed,
                    CheckOutcome::Outside => CheckState::Outside,
                    CheckOutcome::Within if checked.is_good(now) => CheckState::Within,
                    CheckOutcome::Within | CheckOutcome::Open => CheckState::Waiting,
                },
            })
            .collect();
        reports.sort_by_key(|report| report.state);
        reports.truncate(MEMBERS_MAX);
        reports
    }

    fn goes_back(&self) -> bool {
        self.gates.is_some_and(|gates| matches!(gates.stage, Stage::Returning | Stage::RolledBack))
    }

    fn member(&self, step: usize, member: &RolloutMember) -> MemberReport {
        let (state, wait) = self.place(step, member);
        let cluster = self.state.cluster(&member.cluster).map_or(member.cluster.as_str(), |cluster| &cluster.name);
        MemberReport {
            application: member.application.to_string(),
            cluster: cluster.to_owned(),
            step: self.step_name(step),
            state,
            stuck: self.stuck.contains(&member.application),
            wait,
        }
    }

    /// Returns the Applications of the same owner that are waiting for a Rollout and are not members of this one.
    fn outsiders(&self) -> impl Iterator<Item = MemberReport> {
        let waiting = self.waiting().filter(|name| !self.rollout.has(name));
        waiting.take(OUTSIDERS_MAX).filter_map(|application| {
            let record = self.state.assignment(application)?;
            let revision = record.target.as_ref().map(|target| target.revision.as_str()).unwrap_or_default();
            let cluster = self.state.cluster(&record.cluster).map_or(record.cluster.as_str(), |cluster| &cluster.name);
            Some(MemberReport {
                application: application.to_string(),
                cluster: cluster.to_owned(),
                step: String::new(),
                state: MemberProgress::Waiting,
                stuck: false,
                wait: Wait::new(format!("commit {revision} {}", self.state.why_waiting(application))),
            })
        })
    }

    /// Returns the Applications of the same owner whose change is waiting for a Rollout.
    fn waiting(&self) -> impl Iterator<Item = &NamespacedName> {
        let is_ours = |owner: &Owner| owner.has(self.gates, self.rollout);
        let own = self.state.candidates().filter(move |(_, owner)| is_ours(owner)).map(|(name, _)| name);
        own.filter(|application| self.state.is_waiting(application))
    }
}

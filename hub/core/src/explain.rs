//! Explains the progress of a Rollout as a whole, for each step and for each Application, with the commands that
//! unblock it.
//!
//! The explanation is computed on request. Its overall message is the one in the Rollout's status.

mod members;

use std::collections::BTreeSet;

use serde::Serialize;
use windlass_protocol::{
    ids::NamespacedName,
    resource::{Decision, Kind, RolloutMember, RolloutPhase, RolloutStep},
    time::Millis,
};

use crate::{
    gating::{CheckOutcome, StepRules},
    state::{BlockedCommit, GatesRecord, MemberState, Owner, RolloutRecord, Stage, State, TriedOutcome, Wait},
    windows::{self, Moment},
    wording,
};

/// The maximum number of members in an explanation. Those that need attention come first.
const MEMBERS_MAX: usize = 1_000;
/// The maximum number of listed Applications that are waiting for a later Rollout. Explaining each one reads all
/// policies.
const OUTSIDERS_MAX: usize = 50;

/// The progress of a Rollout, with the reasons why it and its Applications are waiting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Explanation {
    pub phase: &'static str,
    /// What the Rollout as a whole is doing or waiting for.
    pub rollout: Wait,
    /// A newer commit for which no Rollout can start. The message in `rollout` gives the reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held: Option<String>,
    pub steps: Vec<StepReport>,
    /// The Applications of the Rollout, with the failed and unfinished ones first.
    pub members: Vec<MemberReport>,
    /// The number of members that were omitted because of the size limit.
    pub more: usize,
    /// The checks of the current step while it soaks, with the failing ones first.
    pub checks: Vec<CheckReport>,
    /// The decisions that a user can currently make about the Rollout.
    pub decisions: Vec<Decision>,
}

impl Explanation {
    /// Returns the explanation with its stored phrases translated to plain English.
    #[must_use]
    pub fn translated(mut self) -> Self {
        for wait in self.members.iter_mut().map(|member| &mut member.wait).chain([&mut self.rollout]) {
            wait.why = wording::translate(&wait.why).into_owned();
            wait.ways.iter_mut().for_each(|way| way.effect = wording::translate_effect(way.effect));
        }
        self
    }
}

/// The latest result of one check for one Application.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct CheckReport {
    pub check: String,
    pub application: String,
    /// The latest result, or empty before the first.
    pub value: String,
    /// The limits that the result must meet, such as `at most 0.01`.
    pub limits: String,
    pub state: CheckState,
}

/// The state of a check. Checks are listed in the order of these variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum CheckState {
    /// The result was outside the limits too many times in a row, so the Application has failed.
    Failed,
    /// The latest result is outside the limits.
    Outside,
    /// There is no recent result, so the soak is blocked.
    Waiting,
    Within,
}

/// The progress of one step of a Rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct StepReport {
    pub name: String,
    pub state: StepState,
    pub members: usize,
    pub proven: usize,
    /// The number of Applications that are updated but not verified yet.
    pub on_way: usize,
    pub failed: usize,
    /// The number of Applications that a user skipped or that are unreachable.
    pub left_out: usize,
    /// A summary of the step's gates, such as `approval, soak 10m`. Empty if it has none.
    pub gates: String,
    /// The number of Applications that may fail in this step, or `None` if there is no limit.
    pub max_failures: Option<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum StepState {
    Done,
    Current,
    Later,
    /// The Rollout ended or started rolling back in this step.
    Stopped,
    /// The Rollout ended or started rolling back before this step.
    Dropped,
}

/// The state of one Application in a Rollout, and the reason why it is waiting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberReport {
    pub application: String,
    /// The name of the Application's cluster, or its UID if the Cluster was deleted.
    pub cluster: String,
    /// The name of the Application's step.
    pub step: String,
    pub state: MemberProgress,
    /// Whether `windlass rollout skip` would continue without this Application.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stuck: bool,
    #[serde(flatten)]
    pub wait: Wait,
}

/// The state of an Application in a Rollout. Applications are listed in the order of these variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum MemberProgress {
    Failed,
    Progressing,
    Unreachable,
    Skipped,
    Waiting,
    /// A newer change has replaced this one, or the Application was deleted.
    Superseded,
    /// The Application was rolled back to its previous revision.
    Returned,
    Proven,
}

/// Returns the explanation of a Rollout, or `None` if the Rollout does not exist.
#[must_use]
pub fn explain(state: &State, name: &NamespacedName, moment: Moment<'_>) -> Option<Explanation> {
    let rollout = state.rollout(name)?;
    let has_windows = state.objects(Kind::AppProject, None).any(|(_, project)| windows::has_any(project));
    let gates = state.gates(name);
    let moves = gates.is_some_and(|gates| gates.stage == Stage::Releasing && gates.paused_by.is_empty());
    let exits = [
        (Decision::Rollback, "takes everyone back now"),
        (Decision::Skip, "continues without this Application, regardless of its health"),
    ];
    let offer = |wait: Wait, (decision, effect)| wait.offer(state, name, decision, effect);
    let explainer = Explainer {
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
        moment,
        has_windows,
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
    let (whole, unreadable) = explainer.with_unreadable(explainer.whole());
    Some(Explanation {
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

struct Explainer<'a> {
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
    moment: Moment<'a>,
    /// Whether any project has sync windows. If none has, the lookup is skipped for each member.
    has_windows: bool,
}

impl Explainer<'_> {
    fn whole(&self) -> Wait {
        let wait = self.gates.map_or_else(|| self.ungated(), |_| self.own.clone());
        match (&self.held, self.gates) {
            (Some(held), _) => wait.and(&held.wait),
            (None, Some(gates)) => self.with_newer(wait, gates),
            (None, None) => wait,
        }
    }

    fn ungated(&self) -> Wait {
        let left = self.rollout.members().count().saturating_sub(self.rollout.done.len());
        match self.rollout.phase {
            RolloutPhase::Progressing => Wait::new(format!(
                "all Applications are updated at once, because there is no rollout policy; {left} are still \
                     in progress"
            )),
            RolloutPhase::Degraded => Wait::new(
                "some Applications have failed; they are not rolled back automatically, because there is no \
                 rollout policy",
            ),
            RolloutPhase::Superseded => Wait::new("a newer change took its place"),
            RolloutPhase::Pending
            | RolloutPhase::Paused
            | RolloutPhase::Succeeded
            | RolloutPhase::RolledBack
            | RolloutPhase::Aborted => Wait::default(),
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

    /// Extends the message if a newer commit cannot be rendered for some members, and also returns that commit. Such a
    /// commit starts no Rollout for them, so a user would otherwise wait forever.
    fn with_unreadable(&self, wait: Wait) -> (Wait, Option<String>) {
        let unreadable = |member: &&RolloutMember| {
            let tried = self.state.tried(&member.application).filter(|tried| tried.outcome == TriedOutcome::Failed);
            let uid = self.state.assignment(&member.application).map(|record| &record.uid);
            tried.is_some_and(|tried| Some(&tried.uid) == uid)
        };
        let mut members = self.rollout.spec.steps.iter().flat_map(|step| &step.members).filter(unreadable);
        let Some(RolloutMember { application, .. }) = members.next() else { return (wait, None) };
        let count = members.count().saturating_add(1);
        let revision = self.state.tried(application).map(|tried| tried.revision.as_str()).unwrap_or_default();
        let commit =
            if revision.is_empty() { "the current Git revision".to_owned() } else { format!("commit {revision}") };
        let before = if wait.why.is_empty() { String::new() } else { format!("{}; ", wait.why) };
        let why = format!(
            "{before}{commit} cannot be rendered for {count} of the rollout's Applications and is not deployed to \
             them"
        );
        let wait = Wait { why, ..wait }.or(format!("windlass app get {application}"), "shows the error");
        (wait, Some(revision.to_owned()))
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

/// Returns a summary of a step's gates, using the field names of a RolloutPolicy.
fn gates_of(rules: &StepRules) -> String {
    let mut gates = Vec::new();
    if rules.approval {
        gates.push("approval".to_owned());
    }
    if let Some(window) = &rules.window {
        let zone = if window.time_zone.is_empty() { "UTC" } else { &window.time_zone };
        gates.push(format!("window {} for {} {zone}", window.schedule, window.duration));
    }
    if let Some(most) = rules.max_update {
        gates.push(format!("maxUpdate {most}"));
    }
    if rules.soak > Millis(0) {
        gates.push(format!("soak {}", duration(rules.soak)));
    }
    if !rules.checks.is_empty() {
        let names: Vec<&str> = rules.checks.iter().map(|check| check.question.name.as_str()).collect();
        gates.push(format!("checks {}", names.join(" ")));
    }
    gates.join(", ")
}

/// Formats a duration as in a RolloutPolicy, such as `1h30m`. `apply` stores the result, so the format must not change.
pub(crate) fn duration(time: Millis) -> String {
    let seconds = time.as_secs();
    let parts = [(seconds / 3_600, "h"), (seconds / 60 % 60, "m"), (seconds % 60, "s")];
    parts.iter().filter(|(count, _)| *count > 0).map(|(count, unit)| format!("{count}{unit}")).collect()
}

//! Why a Rollout does not move: as a whole, step by step, and member by member, each with what ends it.
//!
//! Computed when somebody asks. The sentence of the whole is the one that the Rollout's status has.

mod members;

use std::collections::BTreeSet;

use serde::Serialize;
use windlass_protocol::{
    ids::NamespacedName,
    resource::{Decision, Kind, RolloutMember, RolloutPhase, RolloutStep},
    time::Millis,
};

use crate::{
    gating::{StepRules, Verdict},
    state::{GatesRecord, Held, MemberState, Owner, RolloutRecord, Stage, State, TriedOutcome, Wait},
    windows::{self, Moment},
    wording,
};

/// Members that are named: those that need a person come first.
const MEMBERS_MAX: usize = 1_000;
/// Applications that wait for another Rollout and are named: each takes a look at all policies.
const OUTSIDERS_MAX: usize = 50;

/// Where a Rollout stands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Explanation {
    pub phase: &'static str,
    /// What it does or waits for as a whole.
    pub rollout: Wait,
    /// The commit that came after it and that no Rollout can take, for the reason that stands above.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held: Option<String>,
    pub steps: Vec<StepReport>,
    /// Those that do not move first.
    pub members: Vec<MemberReport>,
    /// Members beyond the limit.
    pub more: usize,
    /// Those of the current step, while it soaks; what is not within its limits first.
    pub checks: Vec<CheckReport>,
    /// What a person can decide about it now.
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

/// What is known of a check of one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct CheckReport {
    pub check: String,
    pub application: String,
    /// The newest answer; empty before the first.
    pub value: String,
    /// What it has to be.
    pub limits: String,
    pub state: CheckState,
}

/// In the order in which they are told.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum CheckState {
    /// Outside of its limits too often: its member has failed.
    Failed,
    /// Outside of its limits.
    Outside,
    /// Without a fresh answer: the soak stands still.
    Waiting,
    Within,
}

/// How far a step is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct StepReport {
    pub name: String,
    pub state: StepState,
    pub members: usize,
    pub proven: usize,
    /// Released, and not proven yet.
    pub on_way: usize,
    pub failed: usize,
    /// Left out: by a person, or because nobody can reach them.
    pub left_out: usize,
    /// What holds before and after it, in words; empty for nothing.
    pub gates: String,
    /// Members that may fail; `None` where nobody counts them.
    pub max_failures: Option<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum StepState {
    Done,
    Current,
    Later,
    /// The Rollout ended in it.
    Stopped,
    /// The Rollout ended before it.
    Dropped,
}

/// Where one member stands, and why it does not move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberReport {
    pub application: String,
    /// Its name, or its uid where it is gone.
    pub cluster: String,
    /// Name of its step.
    pub step: String,
    pub state: Place,
    /// `skip` would go on without it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stuck: bool,
    #[serde(flatten)]
    pub wait: Wait,
}

/// Where a member stands; in the order in which they are told.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Place {
    Failed,
    Progressing,
    Unreachable,
    Skipped,
    Waiting,
    /// A newer change took over, or it is gone.
    Superseded,
    /// It runs again what ran before.
    Returned,
    Proven,
}

/// Explains a Rollout; `None` for one that is not there.
#[must_use]
pub fn explain(state: &State, name: &NamespacedName, moment: Moment<'_>) -> Option<Explanation> {
    let rollout = state.rollout(name)?;
    let has_windows = state.objects(Kind::AppProject, None).any(|(_, project)| windows::has_any(project));
    let gates = state.gates(name);
    let moves = gates.is_some_and(|gates| gates.stage == Stage::Releasing && gates.paused_by.is_empty());
    let exits = [
        (Decision::Rollback, "takes everyone back now"),
        (Decision::Skip, "goes on without it, whatever it has shown"),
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
            .filter(|_| state.is_of_use(name, Decision::Skip))
            .into_iter()
            .flat_map(|gates| state.stuck(name, gates, rollout))
            .collect(),
        held: state.held().remove(name),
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
        decisions: Decision::ALL.into_iter().filter(|decision| state.is_of_use(name, *decision)).collect(),
        held: explainer.held.map(|held| held.revision).or(unreadable),
    })
}

struct Explainer<'a> {
    state: &'a State,
    name: &'a NamespacedName,
    rollout: &'a RolloutRecord,
    gates: Option<&'a GatesRecord>,
    /// What the whole does or waits for by itself; with the next, found once for thousands of members.
    own: Wait,
    /// The commands that go on without a member that is on its way; none where there are no steps.
    exits: Wait,
    stuck: BTreeSet<&'a NamespacedName>,
    held: Option<Held>,
    moment: Moment<'a>,
    /// Whether any project has sync windows: thousands of members need not be looked at for them.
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
            RolloutPhase::Progressing => {
                Wait::new(format!("without a policy, all are released; {left} are on their way"))
            }
            RolloutPhase::Degraded => Wait::new("members have failed; without a policy nothing goes back by itself"),
            RolloutPhase::Superseded => Wait::new("a newer change took its place"),
            RolloutPhase::Pending
            | RolloutPhase::Paused
            | RolloutPhase::Succeeded
            | RolloutPhase::RolledBack
            | RolloutPhase::Aborted => Wait::default(),
        }
    }

    /// Says that a newer commit, which may mend this one, waits for its end.
    fn with_newer(&self, wait: Wait, gates: &GatesRecord) -> Wait {
        if gates.stage != Stage::Releasing {
            return wait;
        }
        let revision =
            |application: &NamespacedName| Some(self.state.assignment(application)?.target.as_ref()?.revision.as_str());
        let mut newer = self.waiting().filter_map(revision).filter(|revision| *revision != self.rollout.spec.revision);
        let Some(newer) = newer.find(|newer| !gates.gives_way_to(self.rollout, Some(newer))) else { return wait };
        let why = format!("{}; commit {newer} waits for its end", wait.why);
        Wait { why, ..wait }.offer(self.state, self.name, Decision::Abort, "lets the newer commit begin")
    }

    /// Says that a newer commit gives members no manifests: it makes no Rollout for them, and who waits for one would wait for ever.
    /// Gives that commit, too.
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
        let commit = if revision.is_empty() { "what Git has now".to_owned() } else { format!("commit {revision}") };
        let before = if wait.why.is_empty() { String::new() } else { format!("{}; ", wait.why) };
        let why = format!("{before}{commit} gives {count} of its members no manifests, and is not released to them");
        let wait = Wait { why, ..wait }.or(format!("windlass app get {application}"), "tells the mistake");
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
            // Who went back has proven what ran before.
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
                    Verdict::Outside => CheckState::Outside,
                    Verdict::Within if checked.is_good(now) => CheckState::Within,
                    Verdict::Within | Verdict::Open => CheckState::Waiting,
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

    /// Applications of the same owner that wait, and are not in this Rollout.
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
                state: Place::Waiting,
                stuck: false,
                wait: Wait::new(format!("commit {revision} {}", self.state.why_waiting(application))),
            })
        })
    }

    /// Applications of the same owner whose change waits for a Rollout.
    fn waiting(&self) -> impl Iterator<Item = &NamespacedName> {
        let is_ours = |owner: &Owner| owner.has(self.gates, self.rollout);
        let own = self.state.candidates().filter(move |(_, owner)| is_ours(owner)).map(|(name, _)| name);
        own.filter(|application| self.state.is_waiting(application))
    }
}

/// What a step holds, as it is written in a policy.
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

/// A time as policies write it: `1h30m`.
pub(crate) fn duration(time: Millis) -> String {
    let seconds = time.as_secs();
    let parts = [(seconds / 3_600, "h"), (seconds / 60 % 60, "m"), (seconds % 60, "s")];
    parts.iter().filter(|(count, _)| *count > 0).map(|(count, unit)| format!("{count}{unit}")).collect()
}

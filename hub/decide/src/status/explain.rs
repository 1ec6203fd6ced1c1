//! Explains the progress of a Rollout as a whole, for each step and for each Application, with the commands that
//! unblock it.
//!
//! The explanation is computed on request. Its overall message is the one in the Rollout's status.

mod members;

use serde::Serialize;
use windlass_formats::command;
use windlass_hub_core::state::{MemberState, RolloutRecord, State, TriedOutcome, Wait};
use windlass_model::{
    ids::NamespacedName,
    resource::{Decision, Kind, RolloutMember, RolloutPhase, RolloutStep, WaitingFor},
    windows::Moment,
};

pub use windlass_model::resource::{CheckState, MemberProgress, StepState};

pub(crate) use self::members::{MemberExplainer, reported_message};
use crate::{projects::windows, rollouts, status::wording};

/// The maximum number of members in an explanation. Those that need attention come first.
pub(crate) const MEMBERS_MAX: usize = 1_000;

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
    /// The checks of the current step while it soaks, and the finished Jobs, with the failing ones first.
    pub checks: Vec<CheckReport>,
    /// The decisions that a user can currently make about the Rollout.
    pub decisions: Vec<Decision>,
    /// The revisions in each step, across all rollouts of the same Applications. Empty without a policy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pipeline: Vec<PipelineStep>,
}

/// The revisions that run in one step, and those that are in it or waiting for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PipelineStep {
    pub name: String,
    pub running: Vec<RunningRevision>,
    /// The unfinished rollouts whose current step this is, newest first.
    pub rollouts: Vec<WaitingRevision>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RunningRevision {
    pub revision: String,
    pub applications: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct WaitingRevision {
    pub rollout: String,
    pub revision: String,
    /// Whether the step has started for this rollout.
    pub started: bool,
    /// The rollout's `status.waitingFor`.
    pub waiting_for: WaitingFor,
}

impl Explanation {
    /// Returns the explanation with its stored phrases translated to plain English.
    #[must_use]
    pub fn translated(mut self) -> Self {
        for wait in self.members.iter_mut().map(|member| &mut member.wait).chain([&mut self.rollout]) {
            *wait = wording::translate_wait(std::mem::take(wait));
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
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<JobReport>,
}

/// The Job of a check. Its namespace and name are empty until it is created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct JobReport {
    pub outcome: windlass_model::job_checks::JobOutcome,
    pub namespace: String,
    pub name: String,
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
    /// Whether the Rollout deletes the Application.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub deletes: bool,
    #[serde(flatten)]
    pub wait: Wait,
}

/// Returns the explanation of a Rollout, or `None` if the Rollout does not exist.
#[must_use]
pub fn explain(state: &State, name: &NamespacedName, moment: Moment<'_>) -> Option<Explanation> {
    let has_windows = state.objects(Kind::AppProject, None).any(|(_, project)| windows::has_any(project));
    let members = MemberExplainer { state, moment, has_windows };
    if let Some(view) = rollouts::RolloutView::find(state, name) {
        return Some(rollouts::explain(&view, members));
    }
    Some(Explainer { state, rollout: state.rollout(name)?, members }.explain_ungated())
}

/// A view of one Rollout without gates.
#[derive(Clone, Copy)]
struct Explainer<'a> {
    state: &'a State,
    rollout: &'a RolloutRecord,
    members: MemberExplainer<'a>,
}

impl Explainer<'_> {
    /// Returns the explanation of a Rollout without gates.
    fn explain_ungated(&self) -> Explanation {
        let steps = || self.rollout.spec.steps.iter().enumerate();
        let members =
            steps().flat_map(|(number, step)| step.members.iter().map(move |member| self.member(number, member)));
        let mut members: Vec<MemberReport> = members.collect();
        members.sort_by_key(|member| member.state);
        let more = members.len().saturating_sub(MEMBERS_MAX);
        members.truncate(MEMBERS_MAX);
        let (rollout, held) = self.with_unreadable(self.ungated());
        Explanation {
            phase: self.rollout.phase.as_str(),
            rollout,
            held,
            steps: steps().map(|(number, step)| self.step(number, step)).collect(),
            members,
            more,
            checks: Vec::new(),
            decisions: Vec::new(),
            pipeline: Vec::new(),
        }
    }

    /// Returns the overall message of a Rollout without gates.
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
        let reason = crate::projects::verification::reason_suffix(self.state, application);
        let why = format!(
            "{before}{commit} cannot be rendered for {count} of the rollout's Applications and is not deployed to \
             them{reason}"
        );
        let wait = Wait { why, ..wait }.or(command!("windlass app get {}", application).to_string(), "shows the error");
        (wait, Some(revision.to_owned()))
    }

    /// Returns the progress of the only step of a Rollout without gates.
    fn step(&self, number: usize, step: &RolloutStep) -> StepReport {
        let count = |state: Option<MemberState>| {
            step.members.iter().filter(|member| self.rollout.done.get(&member.application) == state).count()
        };
        StepReport {
            name: number.saturating_add(1).to_string(),
            state: match self.rollout.phase {
                RolloutPhase::Succeeded => StepState::Done,
                phase if phase.is_final() => StepState::Stopped,
                _ => StepState::Current,
            },
            members: step.members.len().saturating_sub(count(Some(MemberState::Gone))),
            proven: count(Some(MemberState::Proven)),
            on_way: count(None),
            failed: count(Some(MemberState::Failed)),
            left_out: count(Some(MemberState::Unreached)) + count(Some(MemberState::Skipped)),
            gates: String::new(),
            max_failures: None,
        }
    }

    fn member(&self, step: usize, member: &RolloutMember) -> MemberReport {
        let (state, wait) = self.place(member);
        let cluster = self.state.cluster(&member.cluster).map_or(member.cluster.as_str(), |cluster| &cluster.name);
        MemberReport {
            application: member.application.to_string(),
            cluster: cluster.to_owned(),
            step: step.saturating_add(1).to_string(),
            state,
            stuck: false,
            deletes: false,
            wait,
        }
    }
}

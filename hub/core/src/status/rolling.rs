//! Argo CD's view of a RollingSync: `status.applicationStatus` and the conditions of an ApplicationSet that has steps.

use std::sync::Arc;

use serde::Deserialize;
use serde_json::{Value, json};
use windlass_generate::ApplicationSetCondition;
use windlass_protocol::{
    ids::NamespacedName,
    json,
    message::BundleRef,
    resource::Kind,
    status::{HealthStatus, OperationPhase, SyncStatus},
};

use crate::{
    gating::{Governed, Rolling},
    state::{AssignmentRecord, GatesRecord, ObjectKey, ObjectRecord, RolloutRecord, State, Wait},
};

/// Conditions that are computed when somebody reads.
const PROGRESSING: &str = "RolloutProgressing";
const INVALID: &str = "InvalidRolloutConfig";

/// What a set with steps does, looked up once for all its Applications.
#[derive(Debug)]
pub struct RollingView<'a> {
    state: &'a State,
    /// `None` where they cannot be read.
    rolling: Option<Rolling>,
    /// Why nothing can follow the steps.
    problem: Option<String>,
    /// When somebody last wrote what they are read from.
    written_at: String,
    running: Vec<(&'a NamespacedName, &'a GatesRecord, &'a RolloutRecord)>,
    /// Applications that do not run their newest commit, or have none.
    behind: usize,
}

/// How far an Application is with its newest commit, in Argo CD's words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    /// For its step, or for a commit that it can have.
    Waiting,
    /// It is released, and its agent has not begun.
    Pending,
    Progressing,
    Healthy,
}

impl Progress {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Waiting => "Waiting",
            Self::Pending => "Pending",
            Self::Progressing => "Progressing",
            Self::Healthy => "Healthy",
        }
    }
}

impl<'a> RollingView<'a> {
    /// `None` for a set without steps, and while older hubs are among the members.
    #[must_use]
    pub fn of(state: &'a State, key: &ObjectKey, set: &ObjectRecord) -> Option<Self> {
        if !Rolling::governs(state, set) {
            return None;
        }
        let rolling = Rolling::of(set);
        let applications = state.objects(Kind::Application, Some(&key.name.namespace));
        let own: Vec<_> = applications.filter(|(_, record)| record.owners.contains(&set.uid)).collect();
        let is_behind = |name: &NamespacedName| {
            let digest = |bundle: &Option<BundleRef>| bundle.as_ref().map(|bundle| bundle.digest);
            let assignment = state.assignment(name).filter(|assignment| assignment.target.is_some());
            assignment.is_none_or(|assignment| digest(&assignment.target) != digest(&assignment.released))
        };
        let steps = rolling.as_ref().ok().and_then(Option::as_ref).filter(|rolling| rolling.has_steps());
        let has_step = |record: &ObjectRecord| steps.is_none_or(|rolling| rolling.step(&record.labels).is_some());
        let behind = own.iter().filter(|(key, record)| has_step(record) && is_behind(&key.name)).count();
        let (problem, policy) = match own.first() {
            Some((first, _)) => {
                let governed = Governed::of(state);
                let policy = governed.of_application(state, &first.name).and_then(|(_, policy)| policy);
                (governed.policy_for(state, &first.name).err().map(|why| why.to_string()), policy)
            }
            None => (rolling.as_ref().err().map(ToString::to_string), None),
        };
        let written_at = written_at(state, set, policy.as_ref());
        let is_own = |rollout: &RolloutRecord| {
            rollout.spec.owner == key.name && rollout.spec.owner_kind == Kind::ApplicationSet.info().name
        };
        let running = state.gated().filter(|(_, _, rollout)| is_own(rollout)).collect();
        Some(Self { state, rolling: rolling.ok().flatten(), problem, written_at, running, behind })
    }

    /// One entry of `status.applicationStatus`.
    pub(super) fn application(&self, name: &NamespacedName, record: &Arc<ObjectRecord>) -> Value {
        let step = self.rolling.as_ref().and_then(|rolling| rolling.step(&record.labels));
        let standing = self.state.standing(name, &record.uid);
        // Where the set has none, those of its policy take everybody.
        let has_step = step.is_some() || !self.rolling.as_ref().is_some_and(Rolling::has_steps);
        let (progress, message) = match standing.assignment {
            Some(assignment) if assignment.target.is_some() => self.progress(name, assignment, has_step),
            _ => (Progress::Waiting, "It has no manifests yet: see its conditions".to_owned()),
        };
        let revisions = windlass_protocol::sources::split(standing.revision().unwrap_or_default());
        json!({
            "application": name.name,
            // As Argo CD: the first step is 1, and who has none is in step -1.
            "step": step.map_or_else(|| "-1".to_owned(), |step| step.saturating_add(1).to_string()),
            "status": progress.as_str(),
            "message": message,
            "targetRevisions": revisions,
            "lastTransitionTime": Told::by(record).since(progress),
        })
    }

    fn progress(&self, name: &NamespacedName, record: &AssignmentRecord, has_step: bool) -> (Progress, String) {
        let digest = |bundle: &Option<BundleRef>| bundle.as_ref().map(|bundle| bundle.digest);
        let (target, released) = (digest(&record.target), digest(&record.released));
        let standing = self.state.standing(name, &record.uid);
        if target != released {
            let rollout = self.running.iter().find(|(_, _, rollout)| rollout.has(name));
            let message = match (standing.left_commit(), &self.problem, rollout) {
                (Some(commit), ..) => format!("It went back from commit {commit}"),
                _ if self.state.has_held_target(name) => {
                    "An upgrade of Windlass changed its manifests: it waits for a manual sync or a commit".to_owned()
                }
                (None, Some(problem), _) => format!("Its changes are held: {problem}"),
                (None, None, _) if !has_step => "No step takes it: nobody syncs it but people".to_owned(),
                (None, None, Some((rollout, ..))) => format!("It waits for its step in rollout {rollout}"),
                (None, None, None) => "It waits for the next rollout".to_owned(),
            };
            return (Progress::Waiting, message);
        }
        let receipt = record.receipt.as_ref();
        let operation = receipt.and_then(|receipt| receipt.operation.as_ref());
        let operation = operation.filter(|operation| Some(operation.bundle) == released);
        if receipt.is_none_or(|receipt| receipt.applied != released) {
            return match operation {
                Some(operation) if operation.phase == OperationPhase::Succeeded => {
                    (Progress::Progressing, "It is synced, and not compared yet".to_owned())
                }
                Some(operation) => {
                    (Progress::Progressing, format!("Its sync is {}: {}", operation.phase.as_str(), operation.message))
                }
                None => (Progress::Pending, "It is released, and its agent has not begun".to_owned()),
            };
        }
        let (sync, health) = (standing.sync(), standing.health());
        if sync != SyncStatus::Unknown && health == HealthStatus::Healthy {
            return (Progress::Healthy, format!("It runs the newest commit and is {} and Healthy", sync.as_str()));
        }
        let why = standing.message();
        let why = if why.is_empty() { String::new() } else { format!(": {why}") };
        (Progress::Progressing, format!("It is {} and {}{why}", sync.as_str(), health.as_str()))
    }

    /// Adds what only a look at the rollouts tells to the conditions of the set; `since` is when the last of its Applications changed.
    pub fn add_conditions(&self, value: &mut Value, since: Option<String>) {
        let problem = self.problem.as_ref().map(|why| invalid(why, self.written_at.clone()));
        add(value, std::iter::once(self.progressing(since)).chain(problem));
    }

    fn progressing(&self, since: Option<String>) -> ApplicationSetCondition {
        let object = |name: &NamespacedName| self.state.object(&ObjectKey { kind: Kind::Rollout, name: name.clone() });
        let running = self.running.first();
        // Its own words are stored: what is computed anew would name another second each time.
        let told = running.and_then(|(name, ..)| object(name)).map(|rollout| Told::by(rollout)).unwrap_or_default();
        let mut condition = match (&self.problem, running) {
            (_, Some((_, gates, rollout))) => {
                let step = gates.rule(rollout.step).map(|rules| rules.name.as_str()).unwrap_or_default();
                let message = format!("ApplicationSet is performing rollout of step {step}: {}", told.status.message);
                ApplicationSetCondition::new(PROGRESSING, true, "ApplicationSetModified", message)
            }
            (Some(problem), None) => {
                ApplicationSetCondition::new(PROGRESSING, false, "ApplicationSetRolloutError", problem)
            }
            (None, None) if self.behind > 0 => {
                let message = format!("{} Applications do not run their newest commit: each says why", self.behind);
                ApplicationSetCondition::new(PROGRESSING, false, "ApplicationSetRolloutIncomplete", message)
            }
            (None, None) => {
                let message = "ApplicationSet Rollout has completed";
                ApplicationSetCondition::new(PROGRESSING, false, "ApplicationSetRolloutComplete", message)
            }
        };
        let since = since.unwrap_or_else(|| self.written_at.clone());
        condition.last_transition_time = Some(if running.is_some() { told.metadata.creation_timestamp } else { since });
        condition
    }
}

/// Says of a set without steps why nothing can follow its policy, and since when.
pub(super) fn add_obstacle(value: &mut Value, obstacle: &Wait, since: String) {
    add(value, std::iter::once(invalid(&obstacle.to_string(), since)));
}

fn invalid(why: &str, since: String) -> ApplicationSetCondition {
    let condition = ApplicationSetCondition::new(INVALID, true, INVALID, why);
    ApplicationSetCondition { last_transition_time: Some(since), ..condition }
}

/// When somebody last wrote a set or its policy: a mistake in them came with that, or before.
pub(super) fn written_at(state: &State, set: &ObjectRecord, policy: Option<&NamespacedName>) -> String {
    let key = policy.map(|name| ObjectKey { kind: Kind::RolloutPolicy, name: name.clone() });
    let policy = key.and_then(|key| state.object(&key)).map(|record| Told::by(record).written_at());
    Told::by(set).written_at().max(policy.unwrap_or_default())
}

/// Adds conditions in the place of those that said so before.
fn add(value: &mut Value, new: impl Iterator<Item = ApplicationSetCondition>) {
    let known = json::at(value, &["status", "conditions"]).and_then(Value::as_array).cloned().unwrap_or_default();
    let is_own = |condition: &Value| [PROGRESSING, INVALID].contains(&json::text(condition, &["type"]));
    let known = known.into_iter().filter(|condition| !is_own(condition));
    let conditions = known.chain(new.map(|condition| json!(condition))).collect();
    json::set(value, &["status", "conditions"], Value::Array(conditions));
}

/// What an object says itself; its times are all in one form, so that they are compared as text.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Told {
    metadata: Metadata,
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    creation_timestamp: String,
    managed_fields: Vec<Written>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Written {
    time: String,
    subresource: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    message: String,
    reconciled_at: String,
    health: Health,
    operation_state: Operation,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Health {
    last_transition_time: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Operation {
    started_at: String,
    finished_at: String,
}

impl Told {
    fn by(record: &ObjectRecord) -> Self {
        serde_json::from_str(&record.body).unwrap_or_default()
    }

    /// When somebody last wrote more of it than its status.
    fn written_at(self) -> String {
        let Metadata { creation_timestamp, managed_fields } = self.metadata;
        let writes = managed_fields.into_iter().filter(|entry| entry.subresource.is_empty());
        writes.map(|entry| entry.time).fold(creation_timestamp, String::max)
    }

    /// Since when an Application is so far.
    fn since(self, progress: Progress) -> String {
        let Status { reconciled_at, health, operation_state, .. } = self.status;
        let newest = match progress {
            Progress::Waiting | Progress::Pending => reconciled_at,
            Progress::Progressing => operation_state.started_at.max(health.last_transition_time),
            Progress::Healthy => operation_state.finished_at.max(health.last_transition_time),
        };
        newest.max(self.metadata.creation_timestamp)
    }
}

//! Derives the fleet events from the replicated state: of rollouts, ApplicationSets, clusters, hubs and backups.
//!
//! This module does no I/O and reads no clock.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde_json::Value;
use windlass_decide::{
    rollouts::{
        ResourceDiff, RolloutView,
        freezes::{self, FreezeView},
    },
    status::wording,
};
use windlass_formats::{json, time::Millis};
use windlass_hub_core::{ObjectKey, ObjectRecord, State, notifications::Subject};
use windlass_model::{
    ids::NamespacedName,
    resource::{Kind, RolloutPhase, WITHHELD_ANNOTATION},
};
use windlass_notify::{EventSubject, FleetEvent, FreezeInfo, RolloutInfo};

use super::{hubs::HubIncidents, settings::strings};
use crate::backup::BACKUP_OBJECT;

/// The maximum number of resources that the summary of an approval names.
const RESOURCES_LISTED_MAX: usize = 10;
/// The time that agents get to confirm a freeze before it is announced.
const FREEZE_CONFIRMATION_TIME: Millis = Millis::from_secs(5);
/// The maximum number of clusters that the event of a freeze names.
const UNCONFIRMED_LISTED_MAX: usize = 20;

/// The current situation of one subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Signal {
    /// `event` is announced once to each destination, for as long as `id` stays the same.
    Active { id: String, event: FleetEvent },
    /// The situation has ended. The event is announced if the situation was.
    Ended(Option<FleetEvent>),
    /// There is nothing to announce and nothing to forget.
    Unchanged,
}

impl Signal {
    fn incident(is_active: bool, problem: FleetEvent, recovery: FleetEvent) -> Self {
        if is_active { Self::Active { id: String::new(), event: problem } } else { Self::Ended(Some(recovery)) }
    }
}

/// Returns the situation of a Rollout. The end of a rollout is news only if `has_just_ended`.
pub(super) fn rollout(state: &State, name: &NamespacedName, object: &Value, has_just_ended: bool) -> Signal {
    let status = |field| json::text(object, &["status", field]);
    let has_ended_as = |phase: RolloutPhase| has_just_ended && status("phase") == phase.as_str();
    let info = || rollout_info(state, name, object);
    let cause = || wording::translate(status("message")).into_owned();
    let (id, event) = if status("waitingFor") == "Approval" {
        let step = status("stepName").to_owned();
        (format!("approval {step}"), FleetEvent::ApprovalNeeded { rollout: info(), step, changes: String::new() })
    } else if status("waitingFor") == "Decision" {
        (format!("decision {}", status("stepName")), FleetEvent::DecisionNeeded { rollout: info(), cause: cause() })
    } else if has_ended_as(RolloutPhase::RolledBack) {
        ("rolled back".to_owned(), FleetEvent::RolloutRolledBack { rollout: info(), cause: cause() })
    // A Rollout also succeeds if all its Applications wait for a manual sync, although it has deployed nothing.
    } else if has_ended_as(RolloutPhase::Succeeded) && count(object, "proven") > 0 {
        ("succeeded".to_owned(), FleetEvent::RolloutSucceeded { rollout: info() })
    } else {
        return Signal::Unchanged;
    };
    Signal::Active { id, event }
}

/// Returns the situation of a Rollout whose rollback is stuck. It is news again after each decision of a user.
pub(super) fn stuck_rollback(state: &State, name: &NamespacedName) -> Option<Signal> {
    RolloutView::find(state, name).filter(|view| view.stuck_rollbacks() > 0)?;
    let object = state.object(&ObjectKey::new(Kind::Rollout, &name.namespace, &name.name))?.value();
    let decisions = json::at(&object, &["status", "decisions"]).and_then(Value::as_array).map_or(0, Vec::len);
    let cause = wording::translate(json::text(&object, &["status", "message"])).into_owned();
    let event = FleetEvent::DecisionNeeded { rollout: rollout_info(state, name, &object), cause };
    Some(Signal::Active { id: format!("stuck rollback {decisions}"), event })
}

fn count(rollout: &Value, field: &str) -> u64 {
    json::at(rollout, &["status", field]).and_then(Value::as_u64).unwrap_or_default()
}

fn rollout_info(state: &State, name: &NamespacedName, object: &Value) -> RolloutInfo {
    let gated = RolloutView::find(state, name).into_iter().flat_map(|view| view.members_and_removals());
    let gated = gated.filter_map(|(_, member)| Some(&member.version.as_ref()?.placement.cluster));
    let steps = state.rollout(name).into_iter().flat_map(|record| &record.spec.steps);
    let clusters: BTreeSet<&String> = steps.flat_map(|step| &step.members).map(|it| &it.cluster).chain(gated).collect();
    RolloutInfo {
        namespace: name.namespace.clone(),
        name: name.name.clone(),
        owner: json::text(object, &["spec", "owner", "name"]).to_owned(),
        revision: json::text(object, &["spec", "revision"]).to_owned(),
        applications: count(object, "members"),
        clusters: u64::try_from(clusters.len()).unwrap_or(u64::MAX),
    }
}

pub(super) fn application_set(name: &NamespacedName, set: &Value) -> Signal {
    let id = json::text(set, &["metadata", "annotations", WITHHELD_ANNOTATION]).to_owned();
    if id.is_empty() {
        return Signal::Ended(None);
    }
    let mut conditions = json::at(set, &["status", "conditions"]).and_then(Value::as_array).into_iter().flatten();
    let error = conditions.find(|condition| json::text(condition, &["type"]) == "ErrorOccurred");
    let reason = wording::translate(error.map_or("", |condition| json::text(condition, &["message"]))).into_owned();
    let NamespacedName { namespace, name } = name.clone();
    Signal::Active { id, event: FleetEvent::DeletionAwaitingApproval { namespace, name, reason } }
}

pub(super) fn cluster(state: &State, name: &str, uid: &str) -> Signal {
    let cluster = || name.to_owned();
    let is_down = state.silent(uid).is_some();
    let recovery = |air_gapped| FleetEvent::ClusterReconnected { cluster: cluster(), removed: false, air_gapped };
    if state.offline_site(uid).is_some() {
        return Signal::Ended(Some(recovery(true)));
    }
    // A cluster whose agent was revoked is no longer marked, but it has not reconnected either.
    if !is_down && state.cluster(uid).is_none_or(|record| record.session.is_none()) {
        return Signal::Unchanged;
    }
    let problem = FleetEvent::ClusterDisconnected { cluster: cluster() };
    Signal::incident(is_down, problem, recovery(false))
}

/// Returns the situation of a hub, of one of its problems, of a freeze, or of the backups.
pub(super) fn of_hubs(state: &State, subject: &Subject, hubs: &HubIncidents) -> Signal {
    let incident = hubs.get(subject).map(Option::as_deref);
    match subject {
        Subject::Hub(node) => hub(state, *node, incident.map(|message| message.is_none())),
        Subject::HubProblem { node, reason } => hub_problem(state, *node, reason, incident),
        Subject::Freeze(id) => freeze(state, id),
        Subject::Backup => backup(state),
        Subject::Object(_) => Signal::Unchanged,
    }
}

fn hub(state: &State, node: u64, is_up: Option<bool>) -> Signal {
    let Some(record) = state.hub(node) else { return Signal::Ended(None) };
    let hub = || hub_name(state, node);
    let recovery = FleetEvent::HubRecovered { hub: hub(), removed: record.removed };
    match is_up {
        _ if record.removed => Signal::Ended(Some(recovery)),
        Some(is_up) => Signal::incident(!is_up, FleetEvent::HubDown { hub: hub() }, recovery),
        None => Signal::Unchanged,
    }
}

/// Returns the situation of one type of problem. `incident` is `None` while it is uncertain, and otherwise contains the
/// message if the problem exists.
fn hub_problem(state: &State, node: Option<u64>, reason: &str, incident: Option<Option<&str>>) -> Signal {
    let removed = node.is_some_and(|node| state.hub(node).is_none_or(|record| record.removed));
    let (hub, reason) = (node.map(|node| hub_name(state, node)).unwrap_or_default(), reason.to_owned());
    match if removed { Some(None) } else { incident } {
        None => Signal::Unchanged,
        Some(None) => Signal::Ended(Some(FleetEvent::HubProblemResolved { hub, reason, removed })),
        Some(Some(message)) => {
            let event = FleetEvent::HubProblem { hub, reason, message: message.to_owned() };
            Signal::Active { id: String::new(), event }
        }
    }
}

fn hub_name(state: &State, node: u64) -> String {
    describe_hub(node, state.hub(node).map(|record| record.name.as_str()))
}

/// Returns the name of a hub in events and in the keys of incidents.
pub(super) fn describe_hub(node: u64, name: Option<&str>) -> String {
    name.filter(|name| !name.is_empty()).map_or_else(|| node.to_string(), |name| format!("{node} ({name})"))
}

/// Returns the IDs of the freezes whose agents have had time to confirm them.
pub(super) fn announced_freezes(state: &State) -> BTreeSet<String> {
    let is_due = |at: Millis| windlass_hub_core::state::apart(at, state.meta().wall) >= FREEZE_CONFIRMATION_TIME;
    state.freezes().filter(|(_, freeze)| is_due(freeze.at)).map(|(id, _)| id.clone()).collect()
}

fn freeze(state: &State, id: &str) -> Signal {
    let is_covered = |name: &NamespacedName| state.frozen(name).is_some_and(|frozen| frozen.freezes.contains_key(id));
    let Some(view) = freezes::views(state, is_covered).into_iter().find(|view| view.id == id) else {
        return Signal::Ended(Some(FleetEvent::FreezeEnded { id: id.to_owned() }));
    };
    let FreezeView { id, by, reason, until, selector, project, application_count, unconfirmed, .. } = view;
    let freeze = FreezeInfo {
        by,
        reason,
        until: until.unwrap_or_default(),
        selector,
        project,
        applications: application_count,
        unconfirmed_count: unconfirmed.len(),
        unconfirmed: unconfirmed.into_iter().take(UNCONFIRMED_LISTED_MAX).map(|agent| agent.cluster).collect(),
    };
    Signal::Active { id: String::new(), event: FleetEvent::FreezeStarted { id, freeze } }
}

pub(super) fn backup_key(state: &State) -> ObjectKey {
    ObjectKey::new(Kind::ConfigMap, state.control_namespace(), BACKUP_OBJECT)
}

fn backup(state: &State) -> Signal {
    // Without a schedule, no backup clears the last error, and only deleting the status ends the incident.
    let Some(status) = state.object(&backup_key(state)).map(|record| record.value()) else {
        return Signal::Ended(None);
    };
    let error = json::text(&status, &["data", "lastError"]).to_owned();
    Signal::incident(!error.is_empty(), FleetEvent::BackupFailed { error }, FleetEvent::BackupRecovered)
}

/// Returns the labels and annotations that subscribe to an object's events: its own and those of its project. A Rollout
/// uses those of its owner.
pub(super) fn event_subject(state: &State, key: &ObjectKey, object: &Value) -> EventSubject {
    let owner = (key.kind == Kind::Rollout).then(|| owner_of(state, object)).flatten().map(ObjectRecord::value);
    let object = owner.as_ref().unwrap_or(object);
    let own_project = rendered_project(state, object);
    let project =
        own_project.and_then(|name| state.object(&ObjectKey::new(Kind::AppProject, state.control_namespace(), name)));
    let annotations = |object: &Value| strings(object, &["metadata", "annotations"]);
    let is_project = json::text(object, &["kind"]) == Kind::AppProject.info().name;
    let name = if is_project { Some(json::text(object, &["metadata", "name"])) } else { own_project };
    EventSubject {
        project: name.unwrap_or_default().to_owned(),
        labels: strings(object, &["metadata", "labels"]),
        annotations: std::iter::once(annotations(object)).chain(project.map(|it| annotations(&it.value()))).collect(),
    }
}

/// Returns the project of an object. If an ApplicationSet has a template for it, that is the project that all its
/// Applications share.
fn rendered_project<'a>(state: &'a State, object: &'a Value) -> Option<&'a str> {
    let written = project_of(object)?;
    if !written.contains("{{") {
        return Some(written);
    }
    let [uid, namespace] = ["uid", "namespace"].map(|field| json::text(object, &["metadata", field]));
    let mut projects = state.applications_owned_by(uid, namespace).map(|(_, record)| record.project());
    let first = projects.next()?;
    projects.all(|other| other == first).then_some(first)
}

fn project_of(object: &Value) -> Option<&str> {
    ["/spec/project", "/spec/template/spec/project"].into_iter().find_map(|path| object.pointer(path)?.as_str())
}

/// Returns the lane in which the events of an object are queued. Those of a project's ApplicationSets and Rollouts wait
/// neither for another project's nor for the messages about its Applications.
pub(super) fn lane(state: &State, key: &ObjectKey, object: &Value) -> String {
    let project = match key.kind {
        Kind::Rollout if json::text(object, &["spec", "ownerKind"]) == Kind::AppProject.info().name => {
            Some(json::text(object, &["spec", "owner", "name"]))
        }
        Kind::Rollout => owner_of(state, object).map(|owner| &*owner.footprint().project),
        Kind::ApplicationSet => project_of(object),
        _ => None,
    };
    project.map(|project| format!("{project}/events")).unwrap_or_default()
}

fn owner_of<'a>(state: &'a State, rollout: &Value) -> Option<&'a ObjectRecord> {
    let kinds = [Kind::ApplicationSet, Kind::AppProject, Kind::Application];
    let kind = kinds.into_iter().find(|kind| kind.info().name == json::text(rollout, &["spec", "ownerKind"]))?;
    let [namespace, name] = ["namespace", "name"].map(|field| json::text(rollout, &["spec", "owner", field]));
    state.object(&ObjectKey::new(kind, namespace, name)).map(|record| &**record)
}

/// The names of the resources that an approval would change. It contains none of their values.
#[derive(Debug)]
pub(super) struct ChangeSummary {
    applications: usize,
    compared: usize,
    /// The number of Applications for each kind, name and type of change.
    resources: BTreeMap<(String, String, &'static str), usize>,
}

impl ChangeSummary {
    pub(super) const fn new(applications: usize) -> Self {
        Self { applications, compared: 0, resources: BTreeMap::new() }
    }

    /// Adds the diff that a number of Applications share.
    pub(super) fn add(&mut self, resources: &[ResourceDiff], applications: usize) {
        self.compared += applications;
        let describe = |ResourceDiff { key, states, .. }: &ResourceDiff| {
            let change = match (states.before.is_null(), states.after.is_null()) {
                (true, _) => "added",
                (_, true) => "removed",
                _ => "changed",
            };
            (key.kind.clone(), key.name.clone(), change)
        };
        for resource in resources.iter().map(describe).collect::<BTreeSet<_>>() {
            *self.resources.entry(resource).or_default() += applications;
        }
    }
}

impl fmt::Display for ChangeSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let applications = |count| format!("{count} Application{}", if count == 1 { "" } else { "s" });
        let mut resources: Vec<_> = self.resources.iter().collect();
        // Removals come first, because they are the changes that a reviewer must not overlook.
        resources.sort_by_key(|((.., change), count)| (*change != "removed", std::cmp::Reverse(**count)));
        let listed = resources.iter().take(RESOURCES_LISTED_MAX);
        let mut lines: Vec<String> = listed
            .map(|((kind, name, change), count)| format!("{kind} {name}: {change} in {}", applications(**count)))
            .collect();
        if resources.len() > RESOURCES_LISTED_MAX {
            lines.push(format!("and {} more resources", resources.len() - RESOURCES_LISTED_MAX));
        }
        if self.compared < self.applications {
            lines.push(format!("not compared: {}", applications(self.applications - self.compared)));
        }
        f.write_str(&lines.join("\n"))
    }
}

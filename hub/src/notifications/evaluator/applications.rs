//! Evaluates the triggers of one state of an Application, and queues their notifications.

use std::sync::Arc;

use serde_json::{Value, json};
use windlass_decide::status::wording;
use windlass_formats::{json, time::Millis};
use windlass_hub_core::{
    Change, ChangeType, ObjectKey, ObjectRecord,
    notifications::{Destination, Subject},
};
use windlass_model::{application_status::ApplicationStatus, manifest, resource::Kind, status::HealthStatus};
use windlass_notify::{
    ApplicationInput, CONFIG_MAP, Evaluation, Keys, Mode, NAME_TAKEN, NOTIFIED_ANNOTATION, Notification, Problem,
    ProblemKind, StringMap, TenantTurn,
    services::{Message, ServiceKind},
};

use super::{About, Evaluator, Inputs, SUBSCRIPTION_PREFIX, destination, incidents::Observation};
use crate::notifications::{
    incidents::is_recovered,
    outbox::{Outbox, WARNINGS_MAX, shorten},
    settings::strings,
};

const OPERATION: [&str; 2] = ["status", "operationState"];
/// The length of a queue from which repeated commit statuses wait for the next sweep, so that they do not delay new ones
/// for hours. GitHub accepts this many between two sweeps.
const REPEATED_STATUSES_MAX: usize = 80;

/// One state of an Application.
#[derive(Clone, Copy)]
struct Snapshot<'a> {
    key: &'a ObjectKey,
    record: &'a ObjectRecord,
    /// A change to the object that turns it into the state to evaluate.
    adjust: &'a dyn Fn(&mut Value),
    mode: Mode,
    clears_failures: bool,
}

impl Evaluator {
    pub(super) fn follow_application(&mut self, inputs: &Inputs, change: &Change, outbox: &mut Outbox) {
        let (key, record) = (&change.key, &*change.object);
        let snapshot = Snapshot { key, record, adjust: &|_| {}, mode: Mode::Send, clears_failures: false };
        let Some(previous) = &change.previous else { return self.evaluate(inputs, snapshot, outbox) };
        if outbox.progress_mut().baseline.is_some_and(|baseline| previous.revision <= baseline) {
            self.evaluate(inputs, Snapshot { record: previous, mode: Mode::Baseline, ..snapshot }, outbox);
        }
        if change.change == ChangeType::Deleted {
            // An Application without finalizers is removed at once, and never has a deletion timestamp.
            let time = json!(outbox.wall.rfc3339());
            let adjust = |object: &mut Value| json::set(object, &["metadata", "deletionTimestamp"], time.clone());
            if !record.deleting {
                self.evaluate(inputs, Snapshot { adjust: &adjust, ..snapshot }, outbox);
            }
            return;
        }
        let (before, after) = (previous.value(), record.value());
        if has_skipped_running(&before, &after) {
            self.evaluate(
                inputs,
                Snapshot { adjust: &|object| rewind_to_running(object, &before), ..snapshot },
                outbox,
            );
        }
        let clears_failures = subscriptions(&before) != subscriptions(&after);
        self.evaluate(inputs, Snapshot { clears_failures, ..snapshot }, outbox);
    }

    pub(super) fn visit_application(
        &mut self,
        inputs: &Inputs,
        key: &ObjectKey,
        record: &ObjectRecord,
        mode: Mode,
        outbox: &mut Outbox,
    ) {
        // A change after the upgrade has already been compared with the state before it.
        let is_old = outbox.progress_mut().baseline.is_some_and(|baseline| record.revision <= baseline);
        let mode = if is_old || self.gap.is_some() { mode } else { Mode::Send };
        let snapshot = Snapshot { key, record, adjust: &|_| {}, mode, clears_failures: self.clears_failures };
        self.evaluate(inputs, snapshot, outbox);
    }

    /// Returns the state of an Application's outage, or `None` if its namespace must wait for its turn. `health`
    /// replaces the Application's own.
    pub(super) fn observe_application(
        &mut self,
        inputs: &Inputs,
        key: &ObjectKey,
        record: &ObjectRecord,
        health: Option<&str>,
        now: Millis,
    ) -> Option<Observation> {
        let (state, namespace) = (&inputs.state, key.name.namespace.as_str());
        if self.shares.turn(namespace) == TenantTurn::Later {
            return None;
        }
        let project = state.object(&ObjectKey::new(Kind::AppProject, state.control_namespace(), record.project()));
        let (mut object, project) = (inputs.sources.application(state, key, record), project.map(|it| it.value()));
        normalize(&mut object);
        if let Some(health) = health {
            json::set(&mut object, &["status", "health", "status"], json!(health));
        }
        let repository = Arc::clone(&inputs.sources) as _;
        let input =
            ApplicationInput { application: &object, project: project.as_ref(), now, mode: Mode::Send, repository };
        let health = self.settings.rules(namespace).observe_health(&input);
        self.shares.charge(namespace, health.tenant_steps);
        let subscribers = health.subscribers.into_iter().map(|((tenant, to), opening)| {
            let opening = opening.map(|it| Notification { cluster: cluster_name(inputs, key), ..it });
            (Destination { tenant, service: to.service, recipient: to.recipient }, opening)
        });
        Some(Observation { subscribers: subscribers.collect(), has_ended: health.is_healthy })
    }

    /// Adds the facts that the Application itself does not contain.
    fn complete(&self, inputs: &Inputs, key: &ObjectKey, record: &ObjectRecord, notification: &mut Notification) {
        notification.cluster = cluster_name(inputs, key);
        let is_for_github = self.settings.kind(&destination(notification)) == Some(ServiceKind::Github);
        if is_for_github && is_name_taken(inputs, key, record) {
            json::set(&mut notification.variables, &[NAME_TAKEN], json!(true));
        }
    }

    fn evaluate(&mut self, inputs: &Inputs, snapshot: Snapshot<'_>, outbox: &mut Outbox) {
        let Snapshot { key, record, adjust, mode, clears_failures } = snapshot;
        let (subject, namespace) = (Subject::Object(key.clone()), key.name.namespace.as_str());
        let mut stored = outbox.subject(&subject, &record.uid);
        let project =
            inputs.state.object(&ObjectKey::new(Kind::AppProject, inputs.state.control_namespace(), record.project()));
        let (plain, project) = (record.value(), project.map(|project| project.value()));
        let (rules, annotations) =
            (self.settings.rules(namespace), |it: &Value| strings(it, &["metadata", "annotations"]));
        let of_project = project.as_ref().map(annotations).unwrap_or_default();
        let is_subscribed = rules.has_application_subscribers(&record.labels, &annotations(&plain), &of_project);
        if clears_failures || !is_subscribed {
            stored.failures.clear();
        }
        if !is_subscribed {
            // The keys stay, so that recreating the ConfigMap does not announce the whole fleet again.
            stored.problems.clear();
            return outbox.set_subject(&subject, stored);
        }
        let turn = self.shares.turn(namespace);
        let evaluate = |mut object: Value| {
            adjust(&mut object);
            normalize(&mut object);
            let repository = Arc::clone(&inputs.sources) as _;
            let input = ApplicationInput {
                application: &object,
                project: project.as_ref(),
                now: outbox.wall,
                mode,
                repository,
            };
            rules.evaluate_in_turn(&input, &stored.keys, turn)
        };
        // The details are in a file, which is read only if a trigger or a message can need them. They can also
        // change the health Missing.
        let is_missing = ApplicationStatus::of(&plain).health().status() == Some(HealthStatus::Missing);
        let quick = (!is_missing && !self.settings.reads_details(namespace)).then(|| evaluate(translated(plain)));
        let quick_steps = quick.as_ref().filter(|it| !it.notifications.is_empty()).map_or(0, |it| it.tenant_steps);
        let quick = quick.filter(|evaluation| evaluation.notifications.is_empty());
        let mut evaluation = quick.unwrap_or_else(|| evaluate(inputs.sources.application(&inputs.state, key, record)));
        self.shares.charge(namespace, quick_steps + evaluation.tenant_steps);
        let about = About { subject: &subject, uid: &record.uid, project: record.project() };
        for notification in &mut evaluation.notifications {
            self.complete(inputs, key, record, notification);
        }
        self.enqueue_all(about, &mut evaluation, &stored.keys, outbox);
        self.open_missing_incidents(inputs, key, record, &evaluation, outbox);
        evaluation.triggers.iter().for_each(|(trigger, is_true)| self.counters.count_evaluation(trigger, *is_true));
        if evaluation.is_incomplete {
            self.deferred.insert(subject.clone());
        }
        let is_shown =
            |problem: &&Problem| problem.is_error() || matches!(problem.kind, ProblemKind::MissingSecret { .. });
        let errors = evaluation.problems.iter().filter(is_shown).take(WARNINGS_MAX);
        // A postponed evaluation finds only some problems, and each change of them causes another evaluation.
        if turn == TenantTurn::Now {
            stored.problems = errors.map(|problem| shorten(&problem.to_string())).collect();
        }
        if self.shares.is_throttled(namespace) {
            let warning = Problem { key: CONFIG_MAP.to_owned(), kind: ProblemKind::Throttled }.to_string();
            if !stored.problems.contains(&warning) {
                stored.problems.push(warning);
            }
        }
        stored.keys = evaluation.keys;
        outbox.set_subject(&subject, stored);
    }

    /// Queues the notifications of an evaluation. The keys of those that must wait return to their `previous` state.
    fn enqueue_all(&mut self, about: About<'_>, evaluation: &mut Evaluation, previous: &Keys, outbox: &mut Outbox) {
        for notification in &evaluation.notifications {
            let is_busy =
                || outbox.records().queue(&destination(notification)).nth(REPEATED_STATUSES_MAX - 1).is_some();
            if let Some((earlier, time)) = notification.repeated_status(previous).filter(|_| is_busy()) {
                evaluation.keys.remove(&notification.key);
                evaluation.keys.insert(earlier, time);
            } else if !self.enqueue(about, notification, outbox) {
                match previous.get(&notification.key) {
                    Some(time) => evaluation.keys.insert(notification.key.clone(), *time),
                    None => evaluation.keys.remove(&notification.key),
                };
            }
        }
    }

    /// Opens the incidents of a lasting outage that no trigger will open, because its message was already sent.
    fn open_missing_incidents(
        &mut self,
        inputs: &Inputs,
        key: &ObjectKey,
        record: &ObjectRecord,
        evaluation: &Evaluation,
        outbox: &mut Outbox,
    ) {
        if inputs.state.object(key).is_none_or(|current| current.uid != record.uid) {
            return;
        }
        let subject = Subject::Object(key.clone());
        let outages = evaluation.unsent_outages.iter().cloned();
        let missing: Vec<Destination> = outages
            .map(|(tenant, to)| Destination { tenant, service: to.service, recipient: to.recipient })
            .filter(|to| outbox.records().incident(&subject, to).is_none_or(|it| !it.is_open || is_recovered(it)))
            .collect();
        if missing.is_empty() {
            return;
        }
        let Some(observation) = self.observe_application(inputs, key, record, None, outbox.wall) else { return };
        let about = About { subject: &subject, uid: &record.uid, project: record.project() };
        for to in &missing {
            let Some(Some(opening)) = observation.subscribers.get(to) else { continue };
            // An earlier state version has stored its incidents as threads.
            let message = Message { incident: opening.incident.clone(), ..Message::default() };
            let thread = self.settings.kind(to).and_then(|kind| message.state_key(kind, &to.recipient));
            if thread.is_some_and(|thread| outbox.records().thread(to, &thread).is_none()) {
                self.enqueue(about, opening, outbox);
            }
        }
    }
}

fn cluster_name(inputs: &Inputs, application: &ObjectKey) -> Option<String> {
    let assignment = inputs.state.assignment(&application.name)?;
    inputs.state.cluster(&assignment.cluster).map(|cluster| cluster.name.clone())
}

/// Returns whether an older Application in another namespace has the same name. The oldest keeps the short label of its
/// commit status, which a branch protection may require.
fn is_name_taken(inputs: &Inputs, key: &ObjectKey, record: &ObjectRecord) -> bool {
    let namespaces = inputs.state.objects(Kind::Namespace, None).map(|(namespace, _)| namespace.name.name.as_str());
    namespaces.filter(|namespace| *namespace != key.name.namespace).any(|namespace| {
        let other = inputs.state.object(&ObjectKey::new(Kind::Application, namespace, key.name.name.as_str()));
        other.is_some_and(|other| (other.created_at(), namespace) < (record.created_at(), key.name.namespace.as_str()))
    })
}

fn translated(mut object: Value) -> Value {
    wording::translate_status(Kind::Application, &mut object);
    object
}

pub(super) fn subscriptions(object: &Value) -> StringMap {
    let mut annotations = strings(object, &["metadata", "annotations"]);
    annotations.retain(|name, _| name.starts_with(SUBSCRIPTION_PREFIX));
    annotations
}

/// Removes the differences from Argo CD's status that would make a trigger fire or wait by mistake.
fn normalize(object: &mut Value) {
    let has = |path: &[&str]| json::at(object, path).is_some();
    // Argo CD has no status until the first comparison, where the hub has Unknown.
    let is_new = json::text(object, &["status", "sync", "status"]) == "Unknown"
        && !has(&["status", "sync", "comparedTo"])
        && !has(&["status", "conditions"])
        && !has(&OPERATION);
    if is_new {
        json::set(object, &["status"], json!({}));
    }
    // Agents report the health together with the end of an operation, so the health is never older than that end.
    let time = |path: &[&str]| Millis::parse_rfc3339(json::text(object, path));
    let (finished, reconciled) = (time(&["status", "operationState", "finishedAt"]), time(&["status", "reconciledAt"]));
    if let Some(finished) = finished.filter(|finished| Some(*finished) > reconciled) {
        json::set(object, &["status", "reconciledAt"], json!(finished.rfc3339()));
    }
}

/// Returns whether a whole operation has run between two states. Agents merge the reports of a fast sync, but triggers
/// such as `phase == 'Succeeded'` must be false in between to fire again.
fn has_skipped_running(before: &Value, after: &Value) -> bool {
    let fields = ["/startedAt", "/syncResult/revision", "/syncResult/revisions"];
    let [old, new] = [before, after].map(|it| json::at(it, &OPERATION).map(|state| fields.map(|at| state.pointer(at))));
    // The operation in an imported status has run long ago.
    let is_imported = old.is_none() && manifest::annotation(after, NOTIFIED_ANNOTATION).is_some();
    let is_running = |object| ApplicationStatus::of(object).operation_state().is_in_progress();
    new.is_some() && new != old && !is_imported && !is_running(before) && !is_running(after)
}

/// Turns an Application whose operation has finished into the Application at the start of that operation.
fn rewind_to_running(object: &mut Value, before: &Value) {
    for field in ["health", "sync"] {
        if let Some(earlier) = json::at(before, &["status", field]) {
            json::set(object, &["status", field], earlier.clone());
        }
    }
    json::set(object, &["status", "operationState", "phase"], json!("Running"));
    json::remove(object, &["status", "operationState", "finishedAt"]);
    json::remove(object, &["status", "operationState", "message"]);
}

//! Records the incidents that a lost history may have opened, after a restore or a detected revert.
//!
//! Each possible incident is recorded as open, so it is resolved as soon as its problem is known to be absent. The
//! services ignore the end of an unknown incident. Chat, mail and webhooks have no incidents, and get nothing.
//!
//! The keys of lost objects are unknown, and the credentials of a service cannot list them. Each recipient therefore gets
//! an alert that tells users where to look, and each service that keeps its incidents for ever is listed as failed.

use std::{collections::BTreeSet, sync::Arc};

use windlass_decide::fitness::ProblemReason;
use windlass_formats::time::Millis;
use windlass_hub_core::{
    State,
    notifications::{Destination, IncidentRecord, IncidentReview, MessageHeader, Subject},
};
use windlass_model::resource::Kind;
use windlass_notify::{
    CONFIG_MAP, EventSubject, FleetEvent, INCIDENTS_UNWATCHED, Notification, Repository, services::ServiceKind,
};

use super::{About, Evaluator, Inputs, destination};
use crate::notifications::{
    fleet,
    outbox::{INCIDENTS_LOST, NoRoom, Outbox},
};

/// The time that agents get to replace the restored statuses, and that Git gets to bring back newer Applications.
const REVIEW_DELAY: Millis = Millis::from_secs(300);
/// The number of subjects in one pass, and of waiting alerts at which the review pauses for the real ones.
const REVIEW_BATCH: usize = 20;
/// The maximum number of services of one namespace whose lost incidents are reported.
const REPORTED_SERVICES_MAX: usize = 50;
/// The maximum number of recipients of one namespace that get an alert about them. They fit into one batch.
const ALERTED_RECIPIENTS_MAX: usize = 400;

impl Evaluator {
    pub(super) fn review_incidents(&mut self, inputs: &Inputs, outbox: &mut Outbox) {
        let review = outbox.records().review().filter(|it| outbox.now().since(it.since) >= REVIEW_DELAY).cloned();
        let Some(mut review) = review else { return };
        // A tenant's service that is down must not delay the review of others.
        let is_busy = outbox.records().destinations().any(|(to, size)| {
            size.messages >= REVIEW_BATCH && to.tenant.is_none() && self.settings.endpoint(to).is_some()
        });
        if is_busy || !outbox.has_spare_incidents() {
            return;
        }
        let subjects = next_subjects(&inputs.state, &review);
        let is_finished = subjects.is_empty();
        for subject in subjects {
            let Some(openings) = self.possible_openings(inputs, &subject, &review, outbox.wall) else { break };
            self.distrust(&subject, review.since, outbox);
            for opening in &openings {
                self.suspect(inputs, &subject, opening, outbox);
            }
            if outbox.is_full() || !self.alert_recipients(&inputs.state, &subject, outbox) {
                break;
            }
            self.report_lost_incidents(&inputs.state, &subject, outbox);
            review.after = Some(subject);
        }
        outbox.set_review((!is_finished).then_some(review));
    }

    /// Queues an alert for each recipient that can have a lost incident, if the subject is their ConfigMap. Returns `false`
    /// if the remaining ones need the next batch.
    fn alert_recipients(&self, state: &State, subject: &Subject, outbox: &mut Outbox) -> bool {
        let Subject::Object(key) = subject else { return true };
        let Some(record) = state.object(key).filter(|_| key.kind == Kind::ConfigMap) else { return true };
        let tenant = (key.name.namespace != state.control_namespace()).then(|| key.name.namespace.clone());
        let scope = Destination { tenant, ..Destination::default() };
        let Some(settings) = self.settings.of(&scope) else { return true };
        let mut endpoints = BTreeSet::new();
        for name in settings.service_names() {
            let all = settings.service(name).map(|service| service.incident_endpoints("")).unwrap_or_default();
            for (recipient, endpoint) in all {
                if endpoints.len() >= ALERTED_RECIPIENTS_MAX || !endpoints.insert(endpoint) {
                    continue;
                }
                let written = windlass_notify::Destination { service: name.to_owned(), recipient };
                let alert =
                    Notification::unwatched_incidents(scope.tenant.clone(), written, subject.to_string(), outbox.wall);
                let to = destination(&alert);
                let is_queued = outbox.records().queue(&to).any(|(_, it)| it.header.trigger == INCIDENTS_UNWATCHED);
                let about = About { subject, uid: &record.uid, project: "" };
                // A full queue must not stop the review. The incidents themselves have a note about restores.
                if !is_queued && self.try_enqueue(about, &alert, outbox) == Err(NoRoom::Batch) {
                    return false;
                }
            }
        }
        true
    }

    /// Lists a failed delivery for each service that can keep a lost incident, if the subject is their ConfigMap.
    fn report_lost_incidents(&self, state: &State, subject: &Subject, outbox: &mut Outbox) {
        let Subject::Object(key) = subject else { return };
        let Some(record) = state.object(key).filter(|_| key.kind == Kind::ConfigMap) else { return };
        let tenant = (key.name.namespace != state.control_namespace()).then(|| key.name.namespace.clone());
        let scope = Destination { tenant, ..Destination::default() };
        let Some(settings) = self.settings.of(&scope) else { return };
        let services = settings.service_names().map(|name| Destination { service: name.to_owned(), ..scope.clone() });
        let lasting = services
            .filter(|to| matches!(self.settings.kind(to), Some(ServiceKind::PagerDuty | ServiceKind::Opsgenie)));
        let installation = settings.installation();
        for to in lasting.take(REPORTED_SERVICES_MAX) {
            let error = format!(
                "the hubs were restored or reverted, and cannot resolve the incidents of lost objects and \
                 subscriptions. In {to}, check the open incidents whose key starts with \"{installation}/\" or comes \
                 from your template, and close those whose problem has ended"
            );
            tracing::warn!(recipient = %to, %error, "incidents from a lost history may still be open");
            let header = MessageHeader {
                subject: subject.clone(),
                uid: record.uid.clone(),
                project: String::new(),
                trigger: INCIDENTS_LOST.to_owned(),
                created_at: outbox.wall,
                attempts: 0,
                error,
            };
            outbox.report_unresolved(&to, header, false);
        }
    }

    /// Returns the notifications that a problem of the subject would cause, or `None` if it must wait for its turn.
    fn possible_openings(
        &mut self,
        inputs: &Inputs,
        subject: &Subject,
        review: &IncidentReview,
        now: Millis,
    ) -> Option<Vec<Notification>> {
        let (state, mut metadata) = (&inputs.state, EventSubject::default());
        let hub_name = |node: u64| fleet::describe_hub(node, review.hubs.get(&node).map(String::as_str));
        let event = match subject {
            Subject::Object(key) if key.kind == Kind::ConfigMap => return Some(Vec::new()),
            Subject::Object(key) => {
                let record = state.object(key)?;
                if key.kind == Kind::Application {
                    let observation = self.observe_application(inputs, key, record, Some("Degraded"), now)?;
                    return Some(observation.subscribers.into_values().flatten().collect());
                }
                metadata = fleet::event_subject(state, key, &record.value());
                FleetEvent::ClusterDisconnected { cluster: key.name.name.clone() }
            }
            Subject::Hub(node) => FleetEvent::HubDown { hub: hub_name(*node) },
            Subject::HubProblem { node, reason } => {
                let hub = node.map(hub_name).unwrap_or_default();
                FleetEvent::HubProblem { hub, reason: reason.clone(), message: String::new() }
            }
            Subject::Backup => FleetEvent::BackupFailed { error: String::new() },
            Subject::Freeze(_) => return Some(Vec::new()),
        };
        Some(self.settings.rules("").announce(&event, &metadata, now).notifications)
    }

    /// Marks the incidents that were open at `lost_at` as unacknowledged, because the lost history may have resolved
    /// them. Each is sent again if its problem lasts, and the service merges it by its key.
    fn distrust(&mut self, subject: &Subject, lost_at: Millis, outbox: &mut Outbox) {
        for (to, record) in outbox.records().incidents_of(subject) {
            if record.is_open && record.is_settled && record.is_confirmed && record.sent_at <= lost_at {
                outbox.set_incident(subject, &to, Some(IncidentRecord { is_settled: false, messages: 0, ..record }));
                self.due_incidents.insert(subject.clone());
            }
        }
    }

    /// Records the incident that `opening` would open, unless its destination has none or already has a record.
    fn suspect(&mut self, inputs: &Inputs, subject: &Subject, opening: &Notification, outbox: &mut Outbox) {
        let to = destination(opening);
        let (Some(incident), Some(endpoint)) = (&opening.incident, self.settings.endpoint(&to)) else { return };
        if outbox.is_full() || outbox.records().incident(subject, &to).is_some_and(|it| it.is_open || !it.is_settled) {
            return;
        }
        let repository: Arc<dyn Repository> = Arc::clone(&inputs.sources) as _;
        let prepared = self.settings.of(&to).and_then(|it| it.prepare(opening, outbox.wall, repository).ok());
        let object = if let Subject::Object(key) = subject { inputs.state.object(key) } else { None };
        let is_application = matches!(subject, Subject::Object(key) if key.kind == Kind::Application);
        let record = IncidentRecord {
            key: incident.key.clone(),
            uid: object.map(|it| it.uid.clone()).unwrap_or_default(),
            project: object.filter(|_| is_application).map(|it| it.project().to_owned()).unwrap_or_default(),
            is_open: true,
            since: outbox.now(),
            is_settled: true,
            identity: prepared.and_then(|it| it.message.alert_identity(it.service.kind())),
            has_expired: true,
            endpoint: Some(endpoint),
            ..IncidentRecord::default()
        };
        outbox.set_incident(subject, &to, Some(record));
        self.due_incidents.insert(subject.clone());
    }
}

/// Returns the next subjects that can have an incident, and the ConfigMaps of their services, in order.
fn next_subjects(state: &State, review: &IncidentReview) -> Vec<Subject> {
    let after = review.after.as_ref();
    let mut subjects = BTreeSet::from([Subject::Backup]);
    for kind in [Kind::Application, Kind::Cluster, Kind::ConfigMap] {
        let all = state.objects(kind, None).map(|(key, _)| key);
        let all = all.filter(|key| kind != Kind::ConfigMap || key.name.name == CONFIG_MAP);
        let later = all.filter(|key| after.is_none_or(|it| matches!(it, Subject::Object(last) if last < *key)));
        subjects.extend(later.take(REVIEW_BATCH).cloned().map(Subject::Object));
    }
    subjects.extend(state.freezes().map(|(id, _)| Subject::Freeze(id.clone())));
    for node in review.hubs.keys().copied() {
        subjects.insert(Subject::Hub(node));
        for reason in ProblemReason::ALL.into_iter().filter(|reason| *reason != ProblemReason::Unreachable) {
            let node = Some(node).filter(|_| !reason.is_cluster_wide());
            subjects.insert(Subject::HubProblem { node, reason: reason.name() });
        }
    }
    subjects.into_iter().filter(|subject| after.is_none_or(|last| last < subject)).take(REVIEW_BATCH).collect()
}

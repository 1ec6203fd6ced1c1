//! Compares the recorded incidents with the current state of their problems.

use std::collections::BTreeMap;

use windlass_hub_core::{
    ObjectKey,
    notifications::{Destination, IncidentRecord, MessageHeader, Subject},
};
use windlass_model::resource::Kind;
use windlass_notify::{
    EventSubject, FleetEvent, IncidentSubject, Notification, forget_outage,
    services::{Message, ServiceKind, StateChange},
};

use super::{About, Evaluator, Inputs, PASS_MAX, destination, review::observe_alerts};
use crate::notifications::{
    fleet::{self, Signal},
    incidents::{self, CHECK_PERIOD, Circumstances, ProblemState, Step},
    outbox::Outbox,
    repetitions::DueAlert,
};

const DESTINATION_IS_GONE: &str = "the settings no longer have a usable service or recipient with that name or key";
const END_IS_UNACKNOWLEDGED: &str = "the service has not acknowledged its end";
/// The name in place of a trigger, under which a new address or key of an open incident is listed.
const INCIDENT_MOVED: &str = "incident-moved";

/// The state of one subject's problem.
pub(super) struct Observation {
    /// The notification that would open the incident of each subscriber, or `None` if its problem has ended.
    pub(super) subscribers: BTreeMap<Destination, Option<Notification>>,
    /// Whether the problem has ended for all other destinations.
    pub(super) has_ended: bool,
}

impl Observation {
    const UNKNOWN: Self = Self { subscribers: BTreeMap::new(), has_ended: false };
    const ENDED: Self = Self { subscribers: BTreeMap::new(), has_ended: true };
}

impl Evaluator {
    /// Returns the alerts that have become due for a repetition since the last call.
    pub(in crate::notifications) fn take_due_alerts(&mut self) -> Vec<DueAlert> {
        std::mem::take(&mut self.due_alerts)
    }

    /// Makes the incidents due whose destination has a new address or key.
    pub(super) fn schedule_moved_incidents(&mut self, outbox: &Outbox) {
        for ((subject, to), record) in outbox.records().incidents() {
            if self.settings.endpoint(to).is_some_and(|endpoint| has_moved(record, &endpoint)) {
                self.due_incidents.insert(subject.clone());
            }
        }
    }

    /// Checks as many incidents as fit into the batch. All triggers must have been evaluated for the current state.
    pub(super) fn check_incidents(&mut self, inputs: &Inputs, outbox: &mut Outbox) {
        let is_periodic = self.incidents_checked_at.is_none_or(|at| inputs.now.since(at) >= CHECK_PERIOD);
        if is_periodic && self.due_incidents.is_empty() {
            self.incidents_checked_at = Some(inputs.now);
            self.inherit_incidents(inputs, outbox);
            self.due_incidents.extend(outbox.records().incidents().map(|((subject, _), _)| subject.clone()));
        }
        for _ in 0..PASS_MAX {
            if outbox.is_full() {
                return;
            }
            let Some(subject) = self.due_incidents.pop_last() else { return };
            let records = outbox.records().incidents_of(&subject);
            let is_needed = records.iter().any(|(_, record)| record.is_open);
            let observation = if is_needed { self.observe(inputs, &subject, outbox) } else { Observation::UNKNOWN };
            for (to, mut record) in records {
                self.end_earlier_alerts((&subject, &to), &mut record, outbox);
                self.check_incident(inputs, (&subject, &to), record, &observation, outbox);
            }
            if outbox.is_full() {
                self.due_incidents.insert(subject);
            }
        }
    }

    /// Repeats the end of the alerts that a replica of Alertmanager may still fire, until they have expired.
    fn end_earlier_alerts(
        &mut self,
        (subject, to): (&Subject, &Destination),
        record: &mut IncidentRecord,
        outbox: &mut Outbox,
    ) {
        if record.earlier_alerts.is_empty() {
            return;
        }
        incidents::expire_earlier_alerts(record, outbox.now());
        outbox.set_incident(subject, to, Some(record.clone()));
        let written = windlass_notify::Destination { service: to.service.clone(), recipient: to.recipient.clone() };
        let end =
            Notification::resolving(to.tenant.clone(), written, subject.to_string(), record.key.clone(), outbox.wall);
        self.due_alerts.push(DueAlert {
            subject: subject.clone(),
            destination: to.clone(),
            is_open: false,
            is_earlier: true,
            content: serde_json::to_string(&end).unwrap_or_default(),
        });
    }

    fn check_incident(
        &mut self,
        inputs: &Inputs,
        (subject, to): (&Subject, &Destination),
        mut record: IncidentRecord,
        observation: &Observation,
        outbox: &mut Outbox,
    ) {
        let is_replaced =
            matches!(subject, Subject::Object(key) if inputs.state.object(key).is_none_or(|it| it.uid != record.uid));
        let opening = observation.subscribers.get(to).map(Option::as_ref);
        let problem = match opening {
            _ if is_replaced => ProblemState::Ended,
            Some(Some(_)) => ProblemState::Lasts,
            // Its triggers have not seen the end yet, and would not announce the next start.
            _ if self.deferred.contains(subject) => ProblemState::Unreported,
            None if !observation.has_ended => ProblemState::Unreported,
            _ => ProblemState::Ended,
        };
        let written = windlass_notify::Destination { service: to.service.clone(), recipient: to.recipient.clone() };
        if record.is_open && problem == ProblemState::Ended {
            record = incidents::intend(record, false, outbox.now());
            outbox.set_incident(subject, to, Some(record.clone()));
            if let Some(mut stored) = outbox.records().subject(subject).filter(|it| it.uid == record.uid).cloned() {
                forget_outage(&mut stored.keys, to.tenant.as_deref(), &written);
                outbox.set_subject(subject, stored);
            }
        }
        let is_queued = record.message.is_some_and(|number| outbox.records().is_queued(to, number));
        let endpoint = self.settings.endpoint(to);
        let service = self.settings.kind(to).filter(|_| endpoint.is_some());
        if let Some(endpoint) = endpoint {
            record = store_endpoint((subject, to), record, endpoint, outbox);
        } else if self.hand_over((subject, to), &record, outbox) {
            return;
        }
        let circumstances = Circumstances { problem, service, is_queued, now: outbox.now() };
        let notification = opening.flatten().filter(|_| record.is_open).cloned().unwrap_or_else(|| {
            Notification::resolving(to.tenant.clone(), written, subject.to_string(), record.key.clone(), outbox.wall)
        });
        let step = incidents::next_step(&record, circumstances);
        let is_stuck = !record.is_open && !record.is_settled && (service.is_none() || step == Step::Forget);
        if is_stuck && !record.is_reported && record.identity.is_some() {
            let cause = if service.is_none() { DESTINATION_IS_GONE } else { END_IS_UNACKNOWLEDGED };
            let exists = !is_replaced && matches!(subject, Subject::Object(key) if key.kind == Kind::Application);
            outbox.report_unresolved(to, unresolved((subject, to), &record, &notification, cause), exists);
            outbox.set_incident(subject, to, Some(IncidentRecord { is_reported: true, ..record.clone() }));
        }
        match step {
            Step::Wait => {}
            Step::Forget => outbox.set_incident(subject, to, None),
            Step::Send => {
                // Without room in the queue, the next check sends it.
                let about = About { subject, uid: &record.uid, project: &record.project };
                _ = self.try_enqueue(about, &notification, outbox);
            }
            Step::Repeat => self.due_alerts.push(DueAlert {
                subject: subject.clone(),
                destination: to.clone(),
                is_open: record.is_open,
                is_earlier: false,
                content: serde_json::to_string(&notification).unwrap_or_default(),
            }),
        }
    }

    /// Moves an incident from a removed destination to one with the same address and key, and returns whether there is
    /// one. If that has another alert about the subject, the move waits for its end.
    fn hand_over(
        &mut self,
        (subject, to): (&Subject, &Destination),
        record: &IncidentRecord,
        outbox: &mut Outbox,
    ) -> bool {
        let successor = record.endpoint.as_deref().and_then(|endpoint| self.settings.successor(to, endpoint));
        let Some(successor) = successor else { return false };
        match outbox.records().incident(subject, &successor).map(|it| it.identity == record.identity) {
            Some(false) => return true,
            Some(true) => {}
            None => {
                let moved = IncidentRecord { message: None, messages: 0, ..record.clone() };
                outbox.set_incident(subject, &successor, Some(moved));
                self.due_incidents.insert(subject.clone());
            }
        }
        outbox.set_incident(subject, to, None);
        true
    }

    fn observe(&mut self, inputs: &Inputs, subject: &Subject, outbox: &Outbox) -> Observation {
        let (signal, metadata) = match subject {
            Subject::Object(key) => match inputs.state.object(key) {
                None => return Observation::ENDED,
                Some(_) if key.kind == Kind::ConfigMap => return observe_alerts(subject, outbox),
                Some(record) if key.kind == Kind::Application => {
                    return self
                        .observe_application(inputs, key, record, None, outbox.wall)
                        .unwrap_or(Observation::UNKNOWN);
                }
                Some(record) => {
                    let mut signal = fleet::cluster(&inputs.state, &key.name.name, &record.uid);
                    // A cluster whose agent was revoked starts no incident, but it does not end one either.
                    if signal == Signal::Unchanged {
                        let event = FleetEvent::ClusterDisconnected { cluster: key.name.name.clone() };
                        signal = Signal::Active { id: String::new(), event };
                    }
                    (signal, fleet::event_subject(&inputs.state, key, &record.value()))
                }
            },
            _ => (fleet::of_hubs(&inputs.state, subject, &inputs.hubs), EventSubject::default()),
        };
        match signal {
            Signal::Unchanged => Observation::UNKNOWN,
            Signal::Ended(_) => Observation::ENDED,
            Signal::Active { event, .. } => {
                let notifications = self.settings.rules("").announce(&event, &metadata, outbox.wall).notifications;
                let subscribers = notifications.into_iter().map(|it| (destination(&it), Some(it))).collect();
                Observation { subscribers, has_ended: false }
            }
        }
    }

    /// Records the incidents that an earlier state version has stored as threads. They keep their identity.
    fn inherit_incidents(&mut self, inputs: &Inputs, outbox: &mut Outbox) {
        let records = outbox.records().clone();
        for ((to, thread), _) in records.threads() {
            let is_incident = self.settings.kind(to).is_some_and(ServiceKind::tracks_incidents);
            let Some(key) = Message::incident_in(thread, &to.recipient).filter(|_| is_incident) else { continue };
            let Some((subject, record)) = subject_of(key).zip(outbox.inherited_incident(to, thread)) else { continue };
            if outbox.is_full() {
                self.incidents_checked_at = None;
                return;
            }
            if outbox.records().incident(&subject, to).is_none() {
                let object = if let Subject::Object(key) = &subject { inputs.state.object(key) } else { None };
                let uid = object.map(|it| it.uid.clone()).unwrap_or_default();
                let is_application = matches!(&subject, Subject::Object(key) if key.kind == Kind::Application);
                let project = object.filter(|_| is_application).map(|it| it.project().to_owned()).unwrap_or_default();
                outbox.set_incident(&subject, to, Some(IncidentRecord { key: key.to_owned(), uid, project, ..record }));
            }
            outbox.change_thread(to, thread, &StateChange::Remove);
        }
    }
}

fn has_moved(record: &IncidentRecord, endpoint: &str) -> bool {
    record.endpoint.as_deref().is_some_and(|known| known != endpoint)
}

/// Stores and returns the record with the current endpoint of its destination. The hub can no longer reach an earlier
/// endpoint, so it reports the incident there, and opens it again at the new one.
pub(super) fn store_endpoint(
    (subject, to): (&Subject, &Destination),
    mut record: IncidentRecord,
    endpoint: String,
    outbox: &mut Outbox,
) -> IncidentRecord {
    let is_real = record.identity.is_some() && !record.is_guess;
    if has_moved(&record, &endpoint) && is_real && (record.is_open || !record.is_settled) {
        let key = &record.key;
        let header = MessageHeader {
            subject: subject.clone(),
            uid: record.uid.clone(),
            project: record.project.clone(),
            trigger: INCIDENT_MOVED.to_owned(),
            created_at: outbox.wall,
            attempts: 0,
            error: format!(
                "the address or key of {to} has changed. If the earlier one belongs to another service, close the \
                 incident {key} there"
            ),
        };
        outbox.report_unresolved(to, header, false);
        // The hubs have not seen the problem of a recovered incident start.
        (record.is_settled, record.messages) = (incidents::is_recovered(&record), 0);
    }
    record.endpoint = Some(endpoint);
    outbox.set_incident(subject, to, Some(record.clone()));
    record
}

/// Returns the header of the failed delivery that tells users to close an incident themselves.
fn unresolved(
    (subject, to): (&Subject, &Destination),
    record: &IncidentRecord,
    end: &Notification,
    cause: &str,
) -> MessageHeader {
    let key = &record.key;
    tracing::warn!(%subject, recipient = %to, cause, "failed to resolve an incident; close it in the service");
    MessageHeader {
        subject: subject.clone(),
        uid: record.uid.clone(),
        project: record.project.clone(),
        trigger: end.trigger.clone(),
        created_at: end.created,
        attempts: 0,
        error: format!(
            "the problem has ended, but the incident {key} may still be open in {to}, because {cause}. Close it there"
        ),
    }
}

/// Returns the subject of the incident with this key.
pub(super) fn subject_of(key: &str) -> Option<Subject> {
    // The name of a hub starts with its node ID.
    let node = |hub: &str| hub.split(' ').next()?.parse::<u64>().ok();
    Some(match IncidentSubject::parse(key)? {
        IncidentSubject::Health { namespace, name } => {
            Subject::Object(ObjectKey::new(Kind::Application, namespace, name))
        }
        IncidentSubject::Cluster(name) => Subject::Object(ObjectKey::new(Kind::Cluster, "", name)),
        IncidentSubject::Hub(hub) => Subject::Hub(node(hub)?),
        IncidentSubject::HubProblem { reason, hub } => {
            Subject::HubProblem { node: node(hub), reason: reason.to_owned() }
        }
        IncidentSubject::Backup => Subject::Backup,
        IncidentSubject::Freeze(id) => Subject::Freeze(id.to_owned()),
    })
}

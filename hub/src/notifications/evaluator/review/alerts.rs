//! Tells users that a service cannot list its incidents, for as long as that lasts.
//!
//! Each alert is an incident about the service's ConfigMap, so it survives an outage and a change of the settings.

use windlass_hub_core::{
    State,
    notifications::{Destination, IncidentReview, MessageHeader, Subject},
};
use windlass_notify::Notification;

use super::{config_map, is_recent, set_mark, uid_of, unlisted_mark};
use crate::notifications::{
    evaluator::{About, Evaluator, incidents::Observation},
    incidents::intend,
    outbox::{INCIDENTS_LOST, Outbox},
    searches::SearchedService,
};

/// The maximum number of alerted recipients of one service.
const RECIPIENTS_MAX: usize = 400;

impl Evaluator {
    /// Starts the guesses for a service, alerts each recipient once, and lists a failed delivery for a `new_reason`.
    pub(super) fn report_unlisted(
        &mut self,
        state: &State,
        target: &SearchedService,
        review: &IncidentReview,
        new_reason: Option<&String>,
        outbox: &mut Outbox,
    ) {
        let (scope, subject) = (&target.scope, config_map(state, &target.scope));
        if set_mark(&subject, unlisted_mark(review, scope), true, outbox) {
            self.review.replan();
        }
        if !is_recent(review, outbox) {
            return;
        }
        let uid = uid_of(state, &subject);
        for (recipient, _) in target.service.incident_endpoints("").into_iter().take(RECIPIENTS_MAX) {
            let to = Destination { recipient, ..scope.clone() };
            let is_open = outbox.records().incident(&subject, &to).is_some_and(|record| record.is_open);
            if !is_open && outbox.take_recovery_room(&to) {
                // Without room, the next failed search sends the alert.
                let about = About { subject: &subject, uid: &uid, project: "" };
                _ = self.try_enqueue(about, &alert(&subject, &to, outbox), outbox);
            }
        }
        if let Some(reason) = new_reason {
            let error = format!("after a restore or a revert, lost incidents may stay open in {scope}: {reason}");
            let (project, trigger) = (String::new(), INCIDENTS_LOST.to_owned());
            let header = MessageHeader { subject, uid, project, trigger, created_at: outbox.wall, attempts: 0, error };
            outbox.report_unresolved(scope, header, false);
        }
    }

    /// Undoes [`Self::report_unlisted`] for a service that lists its incidents. Returns whether that fits into the batch.
    pub(super) fn withdraw_alerts(
        &mut self,
        state: &State,
        target: &SearchedService,
        review: &IncidentReview,
        outbox: &mut Outbox,
    ) -> bool {
        let subject = config_map(state, &target.scope);
        if set_mark(&subject, unlisted_mark(review, &target.scope), false, outbox) {
            self.review.replan();
        }
        for (to, record) in outbox.records().incidents_of(&subject) {
            if to.service == target.scope.service && record.is_open && !outbox.is_full() {
                outbox.set_incident(&subject, &to, Some(intend(record, false, outbox.now())));
                self.due_incidents.insert(subject.clone());
            }
        }
        !outbox.is_full()
    }
}

/// Returns the state of the alerts about the services of a ConfigMap. Only [`Evaluator::withdraw_alerts`] ends them.
pub(in crate::notifications::evaluator) fn observe_alerts(subject: &Subject, outbox: &Outbox) -> Observation {
    let is_due = outbox.records().review().is_some_and(|review| is_recent(review, outbox));
    let alerted = outbox.records().incidents_of(subject).into_iter().filter(|_| is_due);
    let subscribers = alerted.map(|(to, _)| (to.clone(), Some(alert(subject, &to, outbox)))).collect();
    Observation { subscribers, has_ended: false }
}

fn alert(subject: &Subject, to: &Destination, outbox: &Outbox) -> Notification {
    let written = windlass_notify::Destination { service: to.service.clone(), recipient: to.recipient.clone() };
    Notification::unwatched_incidents(to.tenant.clone(), written, subject.to_string(), outbox.wall)
}

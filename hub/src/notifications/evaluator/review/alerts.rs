//! Tells users that a service cannot list its incidents, for as long as that lasts.
//!
//! Each alert has the record of an incident about the service's ConfigMap, so its end survives a change of the settings.

use windlass_formats::time::Millis;
use windlass_hub_core::{
    State,
    notifications::{IncidentReview, MessageHeader},
};
use windlass_notify::{INCIDENTS_UNWATCHED, Notification};

use super::{config_map, recovered, set_mark, uid_of, unlisted_mark};
use crate::notifications::{
    evaluator::{About, Evaluator, Inputs, destination},
    incidents::intend,
    outbox::{INCIDENTS_LOST, Outbox},
    searches::SearchedService,
};

/// The time for which users are told about a service. A service that is added later is probably new.
const REPORT_TIME: Millis = Millis::from_secs(7 * 24 * 3_600);
/// The time after an alert in which a further review sends none. The agents of reverted hubs start one each.
const ALERT_PAUSE: Millis = Millis::from_secs(24 * 3_600);
/// The maximum number of alerted recipients of one service.
const RECIPIENTS_MAX: usize = 400;

impl Evaluator {
    /// Starts the guesses for a service, alerts each recipient once, and lists a failed delivery for a `new_reason`.
    pub(super) fn report_unlisted(
        &mut self,
        inputs: &Inputs,
        target: &SearchedService,
        review: &IncidentReview,
        new_reason: Option<&String>,
        outbox: &mut Outbox,
    ) {
        let (scope, subject) = (&target.scope, config_map(&inputs.state, &target.scope));
        if set_mark(&subject, unlisted_mark(review, scope), true, outbox) {
            self.review.replan();
        }
        if outbox.now().since(review.since) >= REPORT_TIME {
            return;
        }
        let uid = uid_of(&inputs.state, &subject);
        for (recipient, endpoint) in target.service.incident_endpoints("").into_iter().take(RECIPIENTS_MAX) {
            let written = windlass_notify::Destination { service: scope.service.clone(), recipient };
            let alert =
                Notification::unwatched_incidents(scope.tenant.clone(), written, subject.to_string(), outbox.wall);
            let (to, about) = (destination(&alert), About { subject: &subject, uid: &uid, project: "" });
            let known = outbox.records().incident(&subject, &to);
            let is_sent = known.is_some_and(|it| it.is_open && review.since.since(it.since) < ALERT_PAUSE);
            // Without room, the next failed search sends the alert.
            if !is_sent && outbox.take_recovery_room(&to) && self.try_enqueue(about, &alert, outbox).is_ok() {
                let record =
                    recovered(INCIDENTS_UNWATCHED.to_owned(), self.identity_of(inputs, &alert, outbox.wall), endpoint);
                self.record_recovered(&inputs.state, (&subject, &to), record, outbox);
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

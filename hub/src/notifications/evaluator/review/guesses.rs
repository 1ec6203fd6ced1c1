//! Reviews one subject at a time: sends its restored incidents again, and guesses those that no service can list.
//!
//! A guess is the incident that a problem of the subject would open. It is recorded as open, so it is resolved as soon as
//! the problem is known to be absent. The services ignore the end of an unknown incident.

use std::{collections::BTreeSet, sync::Arc};

use windlass_decide::hubs::fitness::ProblemReason;
use windlass_formats::time::Millis;
use windlass_hub_core::{
    State,
    notifications::{IncidentRecord, IncidentReview, Notifications, Subject},
};
use windlass_model::resource::Kind;
use windlass_notify::{EventSubject, FleetEvent, Notification, Repository};

use super::{config_map, fingerprint, has_mark, is_free, recovered, unlisted_mark};
use crate::notifications::{
    evaluator::{Evaluator, Inputs, PASS_MAX, destination},
    fleet,
    outbox::Outbox,
};

/// The number of incidents that one pass adds, and of waiting alerts at which the review pauses for the real ones.
const REVIEW_BATCH: usize = 20;

impl Evaluator {
    /// Returns the subjects that may need a guess, and those whose marks may be outdated.
    pub(super) fn guessed_subjects(
        &mut self,
        state: &State,
        review: &IncidentReview,
        records: &Notifications,
    ) -> BTreeSet<Subject> {
        let mut subjects: BTreeSet<Subject> = records.reviewed_subjects().cloned().collect();
        if !self.review.needs_guesses {
            return subjects;
        }
        let objects = [Kind::Application, Kind::Cluster].into_iter().flat_map(|kind| state.objects(kind, None));
        let subscribed = objects.filter(|(key, record)| self.may_be_subscribed(key.kind, record));
        subjects.extend(subscribed.map(|(key, _)| Subject::Object(key.clone())).chain([Subject::Backup]));
        for node in review.hubs.keys().copied() {
            subjects.insert(Subject::Hub(node));
            for reason in ProblemReason::ALL.into_iter().filter(|reason| *reason != ProblemReason::Unreachable) {
                let node = (!reason.is_cluster_wide()).then_some(node);
                subjects.insert(Subject::HubProblem { node, reason: reason.name() });
            }
        }
        subjects
    }

    pub(super) fn review_subjects(&mut self, inputs: &Inputs, review: &IncidentReview, outbox: &mut Outbox) {
        if self.review.due.is_empty() && self.review.restored.is_empty() {
            return;
        }
        // A tenant's service that is down must not delay the review of others.
        let is_busy = outbox.records().destinations().any(|(to, size)| {
            size.messages >= REVIEW_BATCH && to.tenant.is_none() && self.settings.endpoint(to).is_some()
        });
        if is_busy {
            return;
        }
        let (due_max, mut unfinished) = (self.due_incidents.len() + REVIEW_BATCH, Vec::new());
        for _ in 0..PASS_MAX {
            if outbox.is_full() || self.due_incidents.len() >= due_max {
                break;
            }
            if let Some(subject) = self.review.restored.pop_last() {
                self.distrust(&subject, review.since, outbox);
            } else if outbox.has_spare_incidents()
                && let Some(subject) = self.review.due.pop_last()
                && !self.guess(inputs, &subject, review, outbox)
            {
                unfinished.push(subject);
            }
        }
        self.review.due.extend(unfinished);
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

    /// Makes each guess about a subject once, and returns whether that is finished.
    fn guess(&mut self, inputs: &Inputs, subject: &Subject, review: &IncidentReview, outbox: &mut Outbox) -> bool {
        // The marks of a ConfigMap are those of its services.
        if matches!(subject, Subject::Object(key) if key.kind == Kind::ConfigMap && inputs.state.object(key).is_some())
        {
            return true;
        }
        let Some(openings) = self.possible_openings(inputs, subject, review, outbox.wall) else { return false };
        let mut marks = BTreeSet::new();
        for opening in &openings {
            let to = destination(opening);
            let (Some(incident), Some(endpoint)) = (&opening.incident, self.settings.endpoint(&to)) else { continue };
            let installation = self.settings.of(&to).map_or("", |settings| settings.installation());
            if !has_mark(outbox.records(), &config_map(&inputs.state, &to), &unlisted_mark(review, &to)) {
                continue;
            }
            if outbox.is_full() {
                return false;
            }
            let mark = fingerprint(review, &(installation, &endpoint));
            if !has_mark(outbox.records(), subject, &mark) && is_free(outbox.records(), subject, &to) {
                if !outbox.take_recovery_room(&to) {
                    self.review.deferred.insert(subject.clone());
                    continue;
                }
                let record = recovered(incident.key.clone(), self.identity_of(inputs, opening, outbox.wall), endpoint);
                self.record_recovered(
                    &inputs.state,
                    (subject, &to),
                    IncidentRecord { is_guess: true, ..record },
                    outbox,
                );
            }
            marks.insert(mark);
        }
        outbox.set_review_marks(subject, marks);
        true
    }

    /// Returns the identity of the alert that a notification opens.
    fn identity_of(&self, inputs: &Inputs, notification: &Notification, now: Millis) -> Option<String> {
        let repository: Arc<dyn Repository> = Arc::clone(&inputs.sources) as _;
        let prepared = self.settings.of(&destination(notification))?.prepare(notification, now, repository).ok()?;
        prepared.message.alert_identity(prepared.service.kind())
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
            _ if !self.review.needs_guesses => return Some(Vec::new()),
            Subject::Object(key) => {
                let Some(record) = state.object(key) else { return Some(Vec::new()) };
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
}

//! Recovers the records of the incidents that a lost history has opened, after a restore or a detected revert.
//!
//! Invariant: each service is searched until the hubs have a record of every incident that it lists for this installation.
//! A recorded incident is resolved as any other, as soon as its problem is absent.
//!
//! ```text
//! searches.rs ── listing ──> found.rs ──> records ──> incidents.rs
//!      └── no listing ──> an alert for its recipients, and guesses.rs
//! ```
//!
//! Finished steps are stored as marks: those of a service under its ConfigMap, and a guess under its subject.

mod found;
mod guesses;

use std::collections::{BTreeMap, BTreeSet};

use windlass_formats::time::Millis;
use windlass_hub_core::{
    Change, ChangeType, ObjectKey, State,
    notifications::{Destination, IncidentRecord, IncidentReview, MessageHeader, Notifications, Subject},
};
use windlass_model::{ids::Digest, resource::Kind};
use windlass_notify::{CONFIG_MAP, INCIDENTS_UNWATCHED, Notification};

use super::{About, Evaluator, Inputs, applications::subscriptions, destination, is_annotated};
use crate::notifications::{
    outbox::{INCIDENTS_LOST, Outbox},
    searches::{Search, SearchResult, SearchedService, Searches, Verdict},
};

/// The time that agents get to replace the restored statuses.
const REVIEW_DELAY: Millis = Millis::from_secs(300);
/// The time for which users are told about a service that cannot list its incidents. A later service is probably new.
const REPORT_TIME: Millis = Millis::from_secs(7 * 24 * 3_600);
/// The maximum number of searched services of one namespace.
const SERVICES_MAX: usize = 200;
/// The maximum number of marks of one ConfigMap, which are one for each searched service and each alerted recipient.
const MARKS_MAX: usize = 5_000;

/// The leader's position in a review.
#[derive(Debug, Default)]
pub(super) struct Review {
    /// The start of the review for which the fields below were planned, with the current settings and subscriptions.
    planned: Option<Millis>,
    searches: Searches,
    /// The subjects whose incidents must be reviewed.
    due: BTreeSet<Subject>,
    /// Whether a service cannot list its incidents.
    needs_guesses: bool,
}

impl Review {
    /// Makes the next pass plan again, because the services or their subscribers may have changed.
    pub(super) const fn replan(&mut self) {
        self.planned = None;
    }

    /// Reviews an object again if it is new or deleted, or may have new subscribers.
    pub(super) fn follow(&mut self, change: &Change) {
        if !self.needs_guesses || !matches!(change.kind(), Kind::Application | Kind::Cluster) {
            return;
        }
        let new = &change.object;
        let is_same = change.previous.as_ref().filter(|_| change.change != ChangeType::Deleted).is_some_and(|old| {
            (&old.labels, old.generation) == (&new.labels, new.generation)
                && (!is_annotated(new) || subscriptions(&old.value()) == subscriptions(&new.value()))
        });
        self.due.extend((!is_same).then(|| Subject::Object(change.key.clone())));
    }
}

impl Evaluator {
    pub(in crate::notifications) fn start_searches(&mut self, records: &Notifications, now: Millis) -> Vec<Search> {
        self.review.searches.start(records, now)
    }

    pub(in crate::notifications) fn finish_search(&mut self, result: SearchResult) {
        self.review.searches.finish(result);
    }

    pub(super) fn review_incidents(&mut self, inputs: &Inputs, outbox: &mut Outbox) {
        let review = outbox.records().review().filter(|it| outbox.now().since(it.since) >= REVIEW_DELAY).cloned();
        let Some(review) = review else {
            self.review = Review::default();
            return;
        };
        if self.review.planned != Some(review.since) && !outbox.is_full() {
            self.plan_review(&inputs.state, &review, outbox);
        }
        while !outbox.is_full()
            && let Some((target, result)) = self.review.searches.take_result()
        {
            let id = result.id.clone();
            let findings = self.record_found(&inputs.state, &target, result, outbox);
            match self.review.searches.conclude(&id, findings, inputs.now) {
                Verdict::Undecided => {}
                Verdict::Listed => _ = self.withdraw_alerts(inputs, &target, &review, outbox),
                Verdict::Complete if self.withdraw_alerts(inputs, &target, &review, outbox) => {
                    mark(&config_map(&inputs.state, &target.scope), id, outbox);
                }
                Verdict::Complete => self.review.replan(),
                Verdict::Unlisted { reason } => self.report_unlisted(&inputs.state, &target, &review, &reason, outbox),
            }
        }
        self.review_due_subjects(inputs, &review, outbox);
    }

    /// Selects the services and the subjects that are not finished, and removes the marks of other services.
    fn plan_review(&mut self, state: &State, review: &IncidentReview, outbox: &mut Outbox) {
        let (mut targets, mut needs_guesses) = (BTreeMap::new(), false);
        for (tenant, settings) in self.settings.namespaces() {
            let scope = Destination { tenant: tenant.cloned(), ..Destination::default() };
            let subject = config_map(state, &scope);
            let (stored, mut marks) = (outbox.records().review_marks(&subject), BTreeSet::new());
            let mut keep = |mark: String| stored.is_some_and(|all| all.contains(&mark)).then(|| marks.insert(mark));
            let services = settings.service_names().filter_map(|name| Some((name, settings.service(name)?)));
            for (name, service) in services.filter(|(_, it)| it.kind().tracks_incidents()).take(SERVICES_MAX) {
                let (endpoints, installation) = (service.incident_endpoints(""), settings.installation().to_owned());
                for (_, endpoint) in &endpoints {
                    needs_guesses |= keep(unlisted_mark(review, &installation, endpoint)).is_some();
                }
                let id = fingerprint(review, &(tenant, name, &installation, &endpoints));
                if keep(id.clone()).is_none() && !endpoints.is_empty() {
                    let scope = Destination { service: name.to_owned(), ..scope.clone() };
                    targets.insert(id, SearchedService { scope, service: service.clone(), installation });
                }
            }
            // Outdated marks have no effect, and the next plan removes them.
            if !outbox.is_full() {
                outbox.set_review_marks(&subject, marks);
            }
        }
        self.review.searches.plan(targets);
        (self.review.planned, self.review.needs_guesses) = (Some(review.since), needs_guesses);
        self.review.due = self.reviewed_subjects(state, review, outbox.records());
    }

    /// Tells each recipient of a service once that its lost incidents may stay open, and lists a failed delivery.
    fn report_unlisted(
        &mut self,
        state: &State,
        target: &SearchedService,
        review: &IncidentReview,
        reason: &str,
        outbox: &mut Outbox,
    ) {
        let (to, subject) = (&target.scope, config_map(state, &target.scope));
        let is_recent = outbox.now().since(review.since) < REPORT_TIME;
        let mut marks = outbox.records().review_marks(&subject).cloned().unwrap_or_default();
        let (known, uid) = (marks.len(), uid_of(state, &subject));
        for (recipient, endpoint) in target.service.incident_endpoints("") {
            let mark = unlisted_mark(review, &target.installation, &endpoint);
            let about = About { subject: &subject, uid: &uid, project: "" };
            // Without room in the queue, the next failed search sends the alert.
            if !marks.contains(&mark)
                && marks.len() < MARKS_MAX
                && (!is_recent || self.try_enqueue(about, &alert(target, recipient, &subject, outbox), outbox).is_ok())
            {
                marks.insert(mark);
            }
        }
        if marks.len() == known {
            return;
        }
        outbox.set_review_marks(&subject, marks);
        self.review.replan();
        if is_recent {
            tracing::warn!(recipient = %to, reason, "incidents from a lost history may still be open");
            let error = format!("after a restore or a revert, lost incidents may stay open in {to}: {reason}");
            let (project, trigger) = (String::new(), INCIDENTS_LOST.to_owned());
            let header = MessageHeader { subject, uid, project, trigger, created_at: outbox.wall, attempts: 0, error };
            outbox.report_unresolved(to, header, false);
        }
    }

    /// Resolves the alerts of [`Self::report_unlisted`], because the service now lists its incidents. Returns whether
    /// they all fit into the batch.
    fn withdraw_alerts(
        &mut self,
        inputs: &Inputs,
        target: &SearchedService,
        review: &IncidentReview,
        outbox: &mut Outbox,
    ) -> bool {
        let subject = config_map(&inputs.state, &target.scope);
        let mut marks = outbox.records().review_marks(&subject).cloned().unwrap_or_default();
        for (recipient, endpoint) in target.service.incident_endpoints("") {
            if !outbox.is_full() && marks.remove(&unlisted_mark(review, &target.installation, &endpoint)) {
                let alert = alert(target, recipient, &subject, outbox);
                let (key, identity) = (INCIDENTS_UNWATCHED.to_owned(), self.identity_of(inputs, &alert, outbox.wall));
                let record = IncidentRecord { is_open: false, is_settled: false, ..recovered(key, identity, endpoint) };
                self.record_recovered(&inputs.state, (&subject, &destination(&alert)), record, outbox);
                self.review.replan();
            }
        }
        outbox.set_review_marks(&subject, marks);
        !outbox.is_full()
    }

    /// Stores the record of an incident that the hubs have not opened themselves, and checks its problem.
    fn record_recovered(
        &mut self,
        state: &State,
        (subject, to): (&Subject, &Destination),
        record: IncidentRecord,
        outbox: &mut Outbox,
    ) {
        let application = if let Subject::Object(key) = subject { Some(key) } else { None };
        let application = application.filter(|key| key.kind == Kind::Application).and_then(|key| state.object(key));
        let earlier = outbox.records().incident(subject, to);
        let record = IncidentRecord {
            uid: uid_of(state, subject),
            project: application.map(|it| it.project().to_owned()).unwrap_or_default(),
            since: outbox.now(),
            earlier_alerts: earlier.map(|it| it.earlier_alerts.clone()).unwrap_or_default(),
            ..record
        };
        outbox.set_incident(subject, to, Some(record));
        self.due_incidents.insert(subject.clone());
    }
}

/// Returns the record of an open incident that is only resolved, and not repeated.
fn recovered(key: String, identity: Option<String>, endpoint: String) -> IncidentRecord {
    let endpoint = Some(endpoint);
    IncidentRecord { key, identity, endpoint, is_open: true, is_settled: true, has_expired: true, ..Default::default() }
}

/// Returns whether a destination can get a record for another incident about a subject.
fn is_free(records: &Notifications, subject: &Subject, to: &Destination) -> bool {
    records.incident(subject, to).is_none_or(|record| !record.is_open && record.is_settled)
}

fn alert(target: &SearchedService, recipient: String, subject: &Subject, outbox: &Outbox) -> Notification {
    let written = windlass_notify::Destination { service: target.scope.service.clone(), recipient };
    Notification::unwatched_incidents(target.scope.tenant.clone(), written, subject.to_string(), outbox.wall)
}

/// Returns the ConfigMap that defines a destination's service.
fn config_map(state: &State, to: &Destination) -> Subject {
    let namespace = to.tenant.as_deref().unwrap_or_else(|| state.control_namespace());
    Subject::Object(ObjectKey::new(Kind::ConfigMap, namespace, CONFIG_MAP))
}

fn uid_of(state: &State, subject: &Subject) -> String {
    let object = if let Subject::Object(key) = subject { state.object(key) } else { None };
    object.map(|it| it.uid.clone()).unwrap_or_default()
}

fn mark(subject: &Subject, mark: String, outbox: &mut Outbox) {
    let marks = outbox.records().review_marks(subject).into_iter().flatten().cloned().chain([mark]).collect();
    outbox.set_review_marks(subject, marks);
}

/// Returns the mark of an address and key whose incidents cannot be listed.
fn unlisted_mark(review: &IncidentReview, installation: &str, endpoint: &str) -> String {
    fingerprint(review, &("unlisted", installation, endpoint))
}

/// Returns the mark of one step. It differs between reviews.
fn fingerprint(review: &IncidentReview, step: &impl serde::Serialize) -> String {
    Digest::of(&serde_json::to_vec(&(review.since, step)).unwrap_or_default()).short()
}

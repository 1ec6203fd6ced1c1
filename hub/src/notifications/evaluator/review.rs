//! Recovers the records of the incidents that a lost history has opened, after a restore or a detected revert.
//!
//! Invariant: each service is searched until the hubs have a record of every incident that it lists for this installation.
//! A recorded incident is resolved as any other, as soon as its problem is absent.
//!
//! ```text
//! searches.rs ── listing ──> found.rs ──> records ──> incidents.rs
//!      └── no listing ──> alerts.rs and guesses.rs
//! ```
//!
//! A copy of the hubs would resolve the incidents of the original, so the review waits for the original's agents.
//!
//! Finished steps are stored as marks: those of a service under its ConfigMap, and a guess under its subject.

mod alerts;
mod found;
mod guesses;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_formats::time::Millis;
use windlass_hub_core::{
    Change, ChangeType, ObjectKey, State,
    notifications::{Destination, IncidentRecord, IncidentReview, Notifications, Subject},
    state::holds::Succession,
};
use windlass_model::{ids::Digest, resource::Kind};
use windlass_notify::CONFIG_MAP;

pub(super) use self::alerts::observe_alerts;
use super::{Evaluator, Inputs, applications::subscriptions, is_annotated};
use crate::notifications::{
    outbox::Outbox,
    searches::{Search, SearchResult, SearchedService, Searches, Verdict},
};

/// The time that agents get to replace the restored statuses.
const REVIEW_DELAY: Millis = Millis::from_secs(300);
/// The time after which a service that appears is probably new, and has no incidents of the lost history.
const RECENT_TIME: Millis = Millis::from_secs(7 * 24 * 3_600);
/// The maximum number of searched services of one namespace.
const SERVICES_MAX: usize = 200;

/// The leader's position in a review.
#[derive(Debug, Default)]
pub(super) struct Review {
    /// The review for which the fields below were planned, with the current settings and subscriptions.
    planned: Option<(Millis, Succession)>,
    searches: Searches,
    /// The subjects whose restored incidents may have to be sent again.
    restored: BTreeSet<Subject>,
    /// The subjects that may need a guess.
    due: BTreeSet<Subject>,
    /// The subjects whose guesses wait for their tenant's room.
    deferred: BTreeSet<Subject>,
    /// Whether a service cannot list its incidents.
    needs_guesses: bool,
}

impl Review {
    /// Makes the next pass plan again, because the services or their subscribers may have changed.
    pub(super) const fn replan(&mut self) {
        self.planned = None;
    }

    pub(super) fn retry(&mut self) {
        self.due.append(&mut self.deferred);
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

    /// Stores the name that the installation has in the restored state, before a user repeats a lost rename.
    pub(super) fn note_restored_name(&self, outbox: &mut Outbox) {
        if let Some(review) = outbox.records().review().filter(|review| review.installation.is_none()).cloned() {
            let installation = Some(self.settings.rules("").central.installation().to_owned());
            outbox.set_review(IncidentReview { installation, ..review });
        }
    }

    pub(super) fn review_incidents(&mut self, inputs: &Inputs, outbox: &mut Outbox) {
        let review = outbox.records().review().filter(|it| outbox.now().since(it.since) >= REVIEW_DELAY);
        let review = review.map(|review| (review.clone(), inputs.state.succession()));
        let Some((review, succession)) = review.filter(|(_, succession)| *succession != Succession::Unconfirmed) else {
            self.review = Review::default();
            return;
        };
        if self.review.planned != Some((review.since, succession)) {
            if outbox.is_full() {
                return;
            }
            self.plan_review(&inputs.state, &review, succession, outbox);
        }
        while !outbox.is_full()
            && let Some((target, result)) = self.review.searches.take_result()
        {
            let id = result.id.clone();
            let findings = self.record_found(&inputs.state, &target, result, &review, outbox);
            match self.review.searches.conclude(&id, findings, inputs.now) {
                Verdict::Undecided => {}
                Verdict::Listed => _ = self.withdraw_alerts(&inputs.state, &target, &review, outbox),
                Verdict::Complete if self.withdraw_alerts(&inputs.state, &target, &review, outbox) => {
                    set_mark(&config_map(&inputs.state, &target.scope), id, true, outbox);
                    if target.installations.len() > 1 {
                        self.review.replan();
                    }
                }
                Verdict::Complete => self.review.replan(),
                Verdict::Unlisted { reason, is_new } => {
                    self.report_unlisted(&inputs.state, &target, &review, is_new.then_some(&reason), outbox);
                }
            }
        }
        self.review_subjects(inputs, &review, outbox);
    }

    /// Selects the services and the subjects that are not finished, and removes the marks of other services.
    fn plan_review(&mut self, state: &State, review: &IncidentReview, succession: Succession, outbox: &mut Outbox) {
        let (mut targets, mut needs_guesses) = (BTreeMap::new(), false);
        let (central, is_recent) = (self.settings.rules("").central.installation(), is_recent(review, outbox));
        for (tenant, settings) in self.settings.namespaces() {
            let scope = Destination { tenant: tenant.cloned(), ..Destination::default() };
            let (subject, current) = (config_map(state, &scope), settings.installation());
            let has_earlier = current == central && succession == Succession::Confirmed;
            let earlier = review.installation.clone().filter(|earlier| has_earlier && earlier != current);
            let (stored, mut marks) = (outbox.records().review_marks(&subject), BTreeSet::new());
            let is_stored = |mark: &String| stored.is_some_and(|all| all.contains(mark));
            let services = settings.service_names().filter_map(|name| Some((name, settings.service(name)?)));
            for (name, service) in services.filter(|(_, it)| it.kind().tracks_incidents()).take(SERVICES_MAX) {
                let scope = Destination { service: name.to_owned(), ..scope.clone() };
                let (unlisted, owed) = (unlisted_mark(review, &scope), fingerprint(review, &("earlier name", name)));
                needs_guesses |= is_stored(&unlisted);
                marks.extend(Some(unlisted).filter(is_stored));
                // Another installation can take the earlier name, so only an unfinished search keeps using it.
                let earlier = earlier.clone().filter(|_| is_recent || is_stored(&owed));
                let installations: Vec<String> = std::iter::once(current.to_owned()).chain(earlier.clone()).collect();
                let id = fingerprint(review, &(&scope, &installations, service.incident_endpoints("")));
                if is_stored(&id) {
                    marks.insert(id);
                } else {
                    marks.extend(earlier.map(|_| owed));
                    targets.insert(id, SearchedService { scope, service: Arc::clone(service), installations });
                }
            }
            // Outdated marks have no effect, and the next plan removes them.
            if !outbox.is_full() {
                outbox.set_review_marks(&subject, marks);
            }
        }
        self.review.searches.plan(targets);
        (self.review.planned, self.review.needs_guesses) = (Some((review.since, succession)), needs_guesses);
        self.review.restored = outbox.records().incidents().map(|((subject, _), _)| subject.clone()).collect();
        self.review.due = self.guessed_subjects(state, review, outbox.records());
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

fn is_recent(review: &IncidentReview, outbox: &Outbox) -> bool {
    outbox.now().since(review.since) < RECENT_TIME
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

/// Returns the ConfigMap that defines a destination's service.
fn config_map(state: &State, to: &Destination) -> Subject {
    let namespace = to.tenant.as_deref().unwrap_or_else(|| state.control_namespace());
    Subject::Object(ObjectKey::new(Kind::ConfigMap, namespace, CONFIG_MAP))
}

fn uid_of(state: &State, subject: &Subject) -> String {
    let object = if let Subject::Object(key) = subject { state.object(key) } else { None };
    object.map(|it| it.uid.clone()).unwrap_or_default()
}

fn has_mark(records: &Notifications, subject: &Subject, mark: &str) -> bool {
    records.review_marks(subject).is_some_and(|marks| marks.contains(mark))
}

/// Adds or removes one mark, and returns whether that is a change.
fn set_mark(subject: &Subject, mark: String, is_set: bool, outbox: &mut Outbox) -> bool {
    let mut marks = outbox.records().review_marks(subject).cloned().unwrap_or_default();
    let is_change = if is_set { marks.insert(mark) } else { marks.remove(&mark) };
    outbox.set_review_marks(subject, marks);
    is_change
}

/// Returns the mark of a destination's service, if that cannot list its incidents.
fn unlisted_mark(review: &IncidentReview, to: &Destination) -> String {
    fingerprint(review, &("unlisted", &to.service))
}

/// Returns the mark of one step. It differs between reviews.
fn fingerprint(review: &IncidentReview, step: &impl serde::Serialize) -> String {
    Digest::of(&serde_json::to_vec(&(review.since, step)).unwrap_or_default()).short()
}

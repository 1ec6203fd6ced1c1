//! Decides which subjects to evaluate: each change in order, and all subjects after a change of the settings.
//!
//! The changes come from the buffer that watches read. Every hub has it, so a new leader continues from the replicated
//! cursor and also sees states that lasted only a moment. If the buffer no longer reaches back that far, the current
//! state of each subject is evaluated instead.

mod applications;
mod events;
mod incidents;
mod review;
mod shares;

use std::{collections::BTreeSet, sync::Arc};

use windlass_formats::{fair::Contention, time::Millis};
use windlass_hub_core::{
    Change, ChangeType, ObjectRecord, State,
    notifications::{Destination, MessageHeader, Subject},
};
use windlass_hub_state::events::{EventRing, Gone};
use windlass_model::{
    ids::{NamespacedName, StateRevision},
    resource::Kind,
};
use windlass_notify::{Mode, Notification, services::Message};

use self::{review::Review, shares::TriggerShares};
use super::{
    counters::NotificationCounters,
    fleet,
    hubs::HubIncidents,
    outbox::{NoRoom, Outbox},
    repetitions::DueAlert,
    settings::SettingsCache,
    sources::Sources,
};

/// The kinds that are subjects. Rollouts come last, because their subscriptions are on the other kinds.
const SUBJECT_KINDS: [Kind; 4] = [Kind::Application, Kind::ApplicationSet, Kind::Cluster, Kind::Rollout];
/// The common start of the names of all subscription annotations.
const SUBSCRIPTION_PREFIX: &str = "notifications.argoproj.io/subscri";
/// The maximum number of changes of one kind in a pass, and the maximum number of other evaluations.
const PASS_MAX: usize = 500;
/// The interval at which all subjects are evaluated if a trigger depends on the time.
const SWEEP_PERIOD: Millis = Millis::from_secs(60);
/// The same interval otherwise. It only guards against a missed signal.
const SLOW_SWEEP_PERIOD: Millis = Millis::from_secs(600);
/// The interval at which unfinished evaluations are repeated, and at which the cursor alone is stored.
const RETRY_PERIOD: Millis = Millis::from_secs(10);

/// The changes that follow a cursor.
#[derive(Debug)]
pub(super) struct RecentChanges {
    /// The changes of the relevant kinds, in order.
    changes: Vec<Arc<Change>>,
    /// The revision up to which `changes` is complete.
    end: StateRevision,
}

impl RecentChanges {
    pub(super) fn read(ring: &EventRing, cursor: StateRevision, state: &State) -> Result<Self, Gone> {
        let (mut changes, mut end) = (Vec::new(), state.meta().revision);
        for kind in SUBJECT_KINDS.into_iter().chain([Kind::AppProject, Kind::ConfigMap]) {
            let of_kind = ring.after(kind, cursor, PASS_MAX)?;
            end = of_kind.get(PASS_MAX - 1).map_or(end, |last| end.min(last.revision));
            changes.extend(of_kind);
        }
        changes.retain(|change| change.revision <= end);
        changes.sort_by_key(|change| change.revision);
        Ok(Self { changes, end })
    }
}

/// The inputs of one pass.
pub(super) struct Inputs {
    pub(super) state: Arc<State>,
    pub(super) changes: Result<RecentChanges, Gone>,
    pub(super) sources: Arc<dyn Sources>,
    pub(super) hubs: HubIncidents,
    /// The leader's monotonic time.
    pub(super) now: Millis,
}

/// The leader's position in the evaluation. Only its cursor is replicated.
#[derive(Debug)]
pub(super) struct Evaluator {
    settings: SettingsCache,
    counters: NotificationCounters,
    shares: TriggerShares,
    /// The revision up to which all changes are evaluated.
    cursor: StateRevision,
    is_behind: bool,
    /// The start of the changes that were no longer buffered, until all subjects have been evaluated.
    gap: Option<StateRevision>,
    /// The subjects whose current state must be evaluated.
    due: BTreeSet<Subject>,
    /// The subjects that wait for a repository lookup, for room in the queue, or for their namespace's turn.
    deferred: BTreeSet<Subject>,
    /// The Rollouts among them whose end has not been announced to all destinations.
    unfinished_rollouts: BTreeSet<NamespacedName>,
    /// Whether the subscriptions have changed, so that all subjects are due and the cursor must be stored.
    are_subscriptions_new: bool,
    /// Whether the due subjects lose their conditions about failed deliveries, because the settings were edited.
    clears_failures: bool,
    has_project_subscriptions: bool,
    has_object_subscriptions: bool,
    /// Whether a change was evaluated since the cursor was stored.
    has_unstored_changes: bool,
    hubs: HubIncidents,
    /// The IDs of the freezes that were old enough to be announced in the last pass.
    freezes: BTreeSet<String>,
    has_incidents: bool,
    /// The subjects whose incidents must be compared with their problems.
    due_incidents: BTreeSet<Subject>,
    incidents_checked_at: Option<Millis>,
    due_alerts: Vec<DueAlert>,
    review: Review,
    finished_lookups: u64,
    swept_at: Option<Millis>,
    retried_at: Millis,
}

impl Evaluator {
    pub(super) fn new(state: &State, counters: NotificationCounters) -> Self {
        Self {
            settings: SettingsCache::default(),
            counters,
            shares: TriggerShares::new(),
            cursor: state.notifications().progress().cursor.unwrap_or_else(|| state.meta().revision),
            is_behind: false,
            gap: None,
            due: BTreeSet::new(),
            deferred: BTreeSet::new(),
            unfinished_rollouts: BTreeSet::new(),
            are_subscriptions_new: false,
            clears_failures: false,
            has_project_subscriptions: false,
            has_object_subscriptions: false,
            has_unstored_changes: false,
            hubs: HubIncidents::new(),
            freezes: BTreeSet::new(),
            has_incidents: false,
            due_incidents: BTreeSet::new(),
            incidents_checked_at: None,
            due_alerts: Vec::new(),
            review: Review::default(),
            finished_lookups: 0,
            swept_at: None,
            retried_at: Millis(0),
        }
    }

    pub(super) const fn cursor(&self) -> StateRevision {
        self.cursor
    }

    pub(super) const fn settings(&self) -> &SettingsCache {
        &self.settings
    }

    /// Returns whether the next pass has work to do even if nothing changes.
    pub(super) fn is_behind(&self) -> bool {
        self.is_behind || !self.due.is_empty() || !self.due_incidents.is_empty()
    }

    /// Returns whether any subject can have a subscriber. An incident is followed until its end even without one.
    pub(super) fn is_subscribed(&self) -> bool {
        self.has_incidents
            || self.has_object_subscriptions
            || self.has_project_subscriptions
            || self.settings.has_global_subscriptions()
    }

    /// Evaluates as many changes and subjects as fit into the batch.
    pub(super) fn run(&mut self, inputs: &Inputs, outbox: &mut Outbox) {
        self.shares.advance(inputs.now);
        outbox.contention = Contention::among(inputs.state.objects(Kind::AppProject, None).map(|(key, _)| key));
        self.has_incidents = outbox.records().incidents().len() > 0;
        let is_first = self.swept_at.is_none();
        let are_settings_new = self.settings.refresh(&inputs.state, inputs.sources.sealer()) && !is_first;
        self.note_restored_name(outbox);
        if let Err(gone) = &inputs.changes {
            tracing::debug!(%gone, "evaluating the current state for notifications, because changes were missed");
            self.gap = self.gap.or(Some(self.cursor));
            self.cursor = inputs.state.meta().revision;
        }
        if is_first || inputs.changes.is_err() {
            self.start_sweep(inputs);
            self.review.replan();
        }
        self.are_subscriptions_new |= are_settings_new;
        if are_settings_new {
            self.schedule_moved_incidents(outbox);
        }
        inputs.changes.iter().for_each(|recent| self.follow_changes(inputs, recent, outbox));
        self.is_behind = self.cursor < inputs.state.meta().revision;
        let mut stores_cursor = false;
        // The current state must not be evaluated before the changes that led to it.
        if !self.is_behind {
            stores_cursor = self.schedule(inputs);
            self.evaluate_due(inputs, outbox);
            if self.due.is_empty() {
                self.review_incidents(inputs, outbox);
                self.check_incidents(inputs, outbox);
            }
        }
        let is_missing = outbox.progress_mut().cursor.is_none();
        if !outbox.is_empty() || ((stores_cursor || is_missing) && self.is_subscribed()) {
            outbox.progress_mut().cursor = Some(self.cursor);
            self.has_unstored_changes = false;
        }
    }

    fn follow_changes(&mut self, inputs: &Inputs, recent: &RecentChanges, outbox: &mut Outbox) {
        for change in &recent.changes {
            if outbox.is_full() {
                return;
            }
            self.follow_change(inputs, change, outbox);
            self.cursor = change.revision;
        }
        self.cursor = self.cursor.max(recent.end);
    }

    fn follow_change(&mut self, inputs: &Inputs, change: &Change, outbox: &mut Outbox) {
        let subject = Subject::Object(change.key.clone());
        self.review.follow(change);
        match change.kind() {
            Kind::AppProject if std::iter::once(&change.object).chain(&change.previous).any(|it| is_annotated(it)) => {
                (self.are_subscriptions_new, self.has_project_subscriptions) = (true, true);
            }
            Kind::ConfigMap if change.key == fleet::backup_key(&inputs.state) && self.is_subscribed() => {
                self.due.insert(Subject::Backup);
            }
            Kind::AppProject | Kind::ConfigMap => {}
            kind if self.may_be_subscribed(kind, &change.object) || outbox.has_subject(&subject) => {
                self.has_unstored_changes = true;
                match kind {
                    Kind::Application => self.follow_application(inputs, change, outbox),
                    Kind::Rollout => self.follow_rollout(inputs, change, outbox),
                    Kind::Cluster if change.change == ChangeType::Deleted => {
                        self.follow_removal(inputs, change, outbox)
                    }
                    _ => drop(self.due.insert(subject.clone())),
                }
                if change.change == ChangeType::Deleted {
                    outbox.forget(&subject);
                    self.due_incidents.extend(self.has_incidents.then_some(subject));
                }
            }
            _ => {}
        }
    }

    /// Returns whether an object may have a subscriber, without parsing it.
    fn may_be_subscribed(&mut self, kind: Kind, record: &ObjectRecord) -> bool {
        let is_annotated = is_annotated(record);
        self.has_object_subscriptions |= is_annotated;
        is_annotated
            || self.has_project_subscriptions
            || self.settings.has_global_subscriptions()
            || (kind == Kind::Rollout && self.has_object_subscriptions)
    }

    /// Adds the subjects that have become due, and returns whether the cursor should be stored.
    fn schedule(&mut self, inputs: &Inputs) -> bool {
        let period = if self.settings.reads_clock() { SWEEP_PERIOD } else { SLOW_SWEEP_PERIOD };
        let is_periodic = self.due.is_empty() && self.swept_at.is_some_and(|at| inputs.now.since(at) >= period);
        // A later leader must not evaluate earlier changes with the new subscriptions, so the cursor is stored at once.
        let are_subscriptions_new = std::mem::take(&mut self.are_subscriptions_new);
        if are_subscriptions_new {
            self.review.replan();
        }
        if is_periodic {
            self.review.retry();
        }
        if are_subscriptions_new || (is_periodic && self.is_subscribed()) {
            self.clears_failures |= are_subscriptions_new;
            self.start_sweep(inputs);
        }
        let (is_retry, lookups) =
            (inputs.now.since(self.retried_at) >= RETRY_PERIOD, inputs.sources.finished_lookups());
        if std::mem::replace(&mut self.finished_lookups, lookups) != lookups || is_retry {
            self.due.append(&mut self.deferred);
        }
        if is_retry {
            self.retried_at = inputs.now;
        }
        if self.hubs != inputs.hubs {
            // A removed hub is only in the earlier list.
            let earlier = std::mem::replace(&mut self.hubs, inputs.hubs.clone());
            self.due.extend(earlier.keys().chain(self.hubs.keys()).cloned());
        }
        let freezes = fleet::announced_freezes(&inputs.state);
        self.due.extend(freezes.symmetric_difference(&self.freezes).cloned().map(Subject::Freeze));
        self.freezes = freezes;
        are_subscriptions_new || (is_retry && self.has_unstored_changes)
    }

    /// Makes every subject due that may have a subscriber or has a record.
    fn start_sweep(&mut self, inputs: &Inputs) {
        let state = &inputs.state;
        self.swept_at = Some(inputs.now);
        self.has_project_subscriptions = state.objects(Kind::AppProject, None).any(|(_, record)| is_annotated(record));
        self.has_object_subscriptions = false;
        for (key, record) in SUBJECT_KINDS.into_iter().flat_map(|kind| state.objects(kind, None)) {
            if self.may_be_subscribed(key.kind, record) {
                self.due.insert(Subject::Object(key.clone()));
            }
        }
        if self.is_subscribed() {
            self.due.extend(state.hubs().map(|(node, _)| Subject::Hub(node)).chain([Subject::Backup]));
            self.due.extend(inputs.hubs.keys().cloned());
            self.due.extend(self.freezes.iter().cloned().map(Subject::Freeze));
        }
        self.due.extend(state.notifications().subjects().map(|(subject, _)| subject.clone()));
    }

    fn evaluate_due(&mut self, inputs: &Inputs, outbox: &mut Outbox) {
        let mode = if outbox.progress_mut().baseline.is_some() { Mode::Baseline } else { Mode::Send };
        for _ in 0..PASS_MAX {
            if outbox.is_full() {
                return;
            }
            // Hubs and backups sort last, and must not wait for a large fleet.
            let Some(subject) = self.due.pop_last() else { break };
            match &subject {
                Subject::Object(key) => match inputs.state.object(key) {
                    Some(record) if key.kind == Kind::Application => {
                        self.visit_application(inputs, key, record, mode, outbox)
                    }
                    Some(record) => self.visit_object(inputs, key, record, mode, outbox),
                    None => outbox.forget(&subject),
                },
                Subject::Hub(_) | Subject::Backup | Subject::HubProblem { .. } | Subject::Freeze(_) => {
                    self.visit_hubs(inputs, &subject, mode, outbox)
                }
            }
        }
        if self.due.is_empty() {
            (self.gap, self.clears_failures, outbox.progress_mut().baseline) = (None, false, None);
        }
    }

    fn try_enqueue(&self, about: About<'_>, notification: &Notification, outbox: &mut Outbox) -> Result<(), NoRoom> {
        let header = MessageHeader {
            subject: about.subject.clone(),
            uid: about.uid.to_owned(),
            project: about.project.to_owned(),
            trigger: notification.trigger.clone(),
            created_at: notification.created,
            attempts: 0,
            error: String::new(),
        };
        let (to, content) = (destination(notification), serde_json::to_string(notification).unwrap_or_default());
        let kind = self.settings.kind(&to).filter(|kind| kind.tracks_incidents());
        let Some((kind, incident)) = kind.zip(notification.incident.as_ref()) else {
            return outbox.enqueue(to, header, &content);
        };
        let thread = Message { incident: Some(incident.clone()), ..Message::default() }.state_key(kind, &to.recipient);
        outbox.enqueue_incident(&to, header, &content, (incident, &thread.unwrap_or_default()))?;
        if let Some((record, endpoint)) =
            outbox.records().incident(about.subject, &to).cloned().zip(self.settings.endpoint(&to))
        {
            incidents::store_endpoint((about.subject, &to), record, endpoint, outbox);
        }
        Ok(())
    }

    /// Queues a notification, and returns whether there was room. If not, its subject is evaluated again later.
    fn enqueue(&mut self, about: About<'_>, notification: &Notification, outbox: &mut Outbox) -> bool {
        match self.try_enqueue(about, notification, outbox) {
            Ok(()) => return true,
            Err(NoRoom::Batch) => self.due.insert(about.subject.clone()),
            Err(NoRoom::Incident) => self.deferred.insert(about.subject.clone()),
            Err(NoRoom::Queue) => {
                if self.deferred.is_empty() {
                    let service = &notification.destination.service;
                    tracing::warn!(service, "the notification queue is full; further events wait until there is room");
                }
                self.deferred.insert(about.subject.clone())
            }
        };
        false
    }
}

/// The identity of the subject of a notification.
#[derive(Clone, Copy)]
struct About<'a> {
    subject: &'a Subject,
    uid: &'a str,
    project: &'a str,
}

fn destination(notification: &Notification) -> Destination {
    let windlass_notify::Destination { service, recipient } = notification.destination.clone();
    Destination { tenant: notification.tenant.clone(), service, recipient }
}

fn is_annotated(record: &ObjectRecord) -> bool {
    record.has_annotation_with_prefix(SUBSCRIPTION_PREFIX)
}

//! Keeps the records of incidents in step with the queue, and enforces their limit.

use std::collections::{BTreeMap, BTreeSet};

use windlass_formats::{fair::FairShare, time::Millis};
use windlass_hub_core::notifications::{
    Destination, IncidentRecord, IncidentReview, MessageHeader, NotificationWrite, QueuedMessage, Subject,
};
use windlass_notify::services::{INCIDENT_LIFE, Incident, IncidentAction, Message, StateChange};

use super::{NoRoom, Outbox, shorten};
use crate::notifications::incidents;

/// The maximum number of incidents. At the limit, further ones wait as they do for a full queue.
const INCIDENTS_MAX: usize = 20_000;
/// The number of incidents of one tenant's services at which no further one of a lost history is recorded. A tenant's
/// server can list any number of them.
const TENANT_RECOVERY_MAX: usize = 500;

impl Outbox {
    pub(in crate::notifications) const fn now(&self) -> Millis {
        self.now
    }

    /// Queues a message that opens or resolves an incident, and records that. `thread` is the key under which an earlier
    /// state version has stored the incident.
    pub(in crate::notifications) fn enqueue_incident(
        &mut self,
        to: &Destination,
        header: MessageHeader,
        content: &str,
        (incident, thread): (&Incident, &str),
    ) -> Result<(), NoRoom> {
        if incident.action == IncidentAction::Open && self.has_foreign_alert(to, &header) {
            return Err(NoRoom::Incident);
        }
        let (subject, uid, project) = (header.subject.clone(), header.uid.clone(), header.project.clone());
        let known = self.records.incident(&subject, to).cloned().or_else(|| self.inherited_incident(to, thread));
        if known.is_none() && incident.action == IncidentAction::Resolve {
            return self.enqueue(to.clone(), header, content);
        }
        if known.is_none() && !self.take_incident_share(&project) {
            return Err(NoRoom::Queue);
        }
        let number = self.progress.next_number;
        self.enqueue(to.clone(), header, content)?;
        let record = IncidentRecord { key: incident.key.clone(), uid, project, ..known.unwrap_or_default() };
        self.set_incident(&subject, to, Some(incidents::queued(record, incident.action, number, self.now)));
        self.change_thread(to, thread, &StateChange::Remove);
        Ok(())
    }

    /// Returns whether the alert of an earlier object of that name in another project has yet to end. A new outage would
    /// continue it, with the labels that route it to that project.
    fn has_foreign_alert(&self, to: &Destination, header: &MessageHeader) -> bool {
        let known = self.records.incident(&header.subject, to);
        known.filter(|it| it.uid != header.uid && it.project != header.project).is_some_and(|record| {
            let has_ended = !record.is_open && (record.is_settled || record.is_partly_resolved);
            let is_queued = record.message.is_some_and(|number| self.records.is_queued(to, number));
            is_queued || (record.identity.is_some() && !has_ended)
        })
    }

    /// Returns the record for an incident that an earlier state version has stored as a thread.
    pub(in crate::notifications) fn inherited_incident(
        &self,
        to: &Destination,
        thread: &str,
    ) -> Option<IncidentRecord> {
        let thread = self.records.thread(to, thread)?;
        Some(IncidentRecord {
            is_open: true,
            since: thread.used_at,
            is_settled: true,
            identity: Some(thread.value.clone()),
            is_confirmed: true,
            has_expired: self.now.since(thread.used_at) >= INCIDENT_LIFE,
            ..IncidentRecord::default()
        })
    }

    pub(in crate::notifications) fn set_incident(
        &mut self,
        subject: &Subject,
        to: &Destination,
        record: Option<IncidentRecord>,
    ) {
        if self.records.incident(subject, to) != record.as_ref() {
            self.write(NotificationWrite::incident(subject.clone(), to.clone(), record));
        }
    }

    pub(in crate::notifications) fn set_review(&mut self, review: IncidentReview) {
        self.write(NotificationWrite::Review(Some(review)));
    }

    pub(in crate::notifications) fn set_review_marks(&mut self, subject: &Subject, marks: BTreeSet<String>) {
        let marks = Some(marks).filter(|marks| !marks.is_empty());
        if self.records.review_marks(subject) != marks.as_ref() {
            self.write(NotificationWrite::ReviewMarks(subject.clone(), marks));
        }
    }

    /// Returns whether incidents that may not exist can be recorded without displacing real ones.
    pub(in crate::notifications) fn has_spare_incidents(&self) -> bool {
        self.records.incidents().len() < INCIDENTS_MAX / 2
    }

    /// Takes the room for the record of an incident from a lost history, and returns whether there was any.
    pub(in crate::notifications) fn take_recovery_room(&mut self, to: &Destination) -> bool {
        let Some(tenant) = &to.tenant else { return self.records.incidents().len() < INCIDENTS_MAX };
        let (has_spare, records) = (self.has_spare_incidents(), &self.records);
        let counts = self.tenant_incidents.get_or_insert_with(|| {
            let mut counts = BTreeMap::new();
            let tenants = records.incidents().filter_map(|((_, to), _)| to.tenant.clone());
            tenants.for_each(|tenant| *counts.entry(tenant).or_default() += 1);
            counts
        });
        let count = counts.entry(tenant.clone()).or_default();
        *count += 1;
        has_spare && *count <= TENANT_RECOVERY_MAX
    }

    /// Lists the end of an incident as a failed delivery, and sets a condition if its Application `exists`.
    pub(in crate::notifications) fn report_unresolved(
        &mut self,
        to: &Destination,
        header: MessageHeader,
        exists: bool,
    ) {
        let header = MessageHeader { error: shorten(&header.error), ..header };
        let (number, message) = (self.next_number(), QueuedMessage { header, queued_at: self.now, content: "".into() });
        self.retire(to, vec![(number, message)], &|_, _| exists);
    }

    /// Stores the state that a message needs before its first request: in its incident, or else as a thread.
    pub(super) fn identify(&mut self, to: &Destination, subject: &Subject, key: &str, state: &str) {
        match self.records.incident(subject, to).cloned() {
            Some(record) if !Message::is_status_key(key) => {
                self.set_incident(subject, to, Some(IncidentRecord { identity: Some(state.to_owned()), ..record }));
            }
            _ => self.change_thread(to, key, &StateChange::Set(state.to_owned())),
        }
    }

    /// Stores the state that the delivery of the message `number` has returned: in its incident, or else as a thread.
    pub(super) fn acknowledge(
        &mut self,
        to: &Destination,
        subject: &Subject,
        number: u64,
        (key, change): &(String, StateChange),
    ) {
        match self.records.incident(subject, to).cloned() {
            Some(record) if !Message::is_status_key(key) => {
                self.set_incident(subject, to, Some(incidents::acknowledged(record, number, change, self.now)))
            }
            _ => self.change_thread(to, key, change),
        }
    }

    /// Returns whether a project may open another incident. Those of clusters, hubs and backups have no project, and
    /// are not limited.
    fn take_incident_share(&mut self, project: &str) -> bool {
        if project.is_empty() || self.records.incidents().len() < INCIDENTS_MAX / 2 {
            return true;
        }
        let records = &self.records;
        let shares = self.incident_shares.get_or_insert_with(|| {
            let mut shares = FairShare::new(INCIDENTS_MAX);
            records.incidents().for_each(|(_, record)| shares.take(&record.project, 1));
            shares
        });
        shares.try_take(project, 1, self.contention)
    }
}

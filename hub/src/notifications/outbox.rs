//! Decides how the replicated records change when a message is queued, delivered or given up, and enforces their limits.
//!
//! This module does no I/O and reads no clock.

mod incidents;

use std::collections::BTreeMap;

use windlass_formats::{
    fair::{Contention, FairShare},
    time::Millis,
};
use windlass_hub_core::{
    Command,
    command::{ENVELOPE_BYTES_MAX, ENVELOPE_OBJECTS_MAX},
    notifications::{
        DeliveryRecord, Destination, MessageHeader, NotificationProgress, NotificationWrite, Notifications, QueueSize,
        QueuedMessage, Subject, SubjectRecord, ThreadRecord,
    },
};
use windlass_model::resource::Kind;
use windlass_notify::services::{DeliveredParts, Message, StateChange};
use windlass_protocol::codec;

const MIB: usize = 1024 * 1024;
/// The maximum size of the whole queue.
const QUEUE_MAX: QueueSize = QueueSize { messages: 20_000, bytes: 64 * MIB };
/// The maximum share of one central service, so that a service that is down leaves room for the others.
const SERVICE_QUEUE_MAX: QueueSize = QueueSize { messages: 4_000, bytes: 16 * MIB };
/// The maximum share of all self-service destinations of one namespace.
const TENANT_QUEUE_MAX: QueueSize = QueueSize { messages: 500, bytes: 2 * MIB };
/// The factor by which fleet events may exceed these limits. A storm of Application messages must not displace them.
const FLEET_HEADROOM: usize = 2;
/// The events of one project may use one of this many parts of a queue, even if messages about Applications fill it.
const RESERVED_PARTS: usize = 16;
/// The size from which a batch takes no further decision. The rest of a command is left for the one in progress.
const BATCH_BYTES_MAX: usize = ENVELOPE_BYTES_MAX / 2;
/// The number of attempts for a message that fails in a way that may be temporary.
pub(super) const ATTEMPTS_MAX: u32 = 12;
/// The number of attempts for a message that the service rejects. It is low, because later messages wait for it.
pub(super) const REJECTED_ATTEMPTS_MAX: u32 = 3;
/// The time after which a queued message is given up.
pub(super) const MESSAGE_AGE_MAX: Millis = Millis::from_secs(3_600);
/// The same time for GitHub, which accepts only 500 messages in an hour. A superseded status is skipped at its turn.
const GITHUB_AGE_MAX: Millis = Millis::from_secs(24 * 3_600);
/// The number of successful deliveries that are kept, and separately the number of failed ones.
pub(super) const DELIVERIES_MAX: usize = 500;
/// The name in place of a trigger, under which a service is listed that may have incidents of a lost history.
pub(super) const INCIDENTS_LOST: &str = "incidents-lost";
/// The maximum number of remembered Slack threads, and separately of commit statuses that await a success.
const THREADS_MAX: usize = 10_000;
/// The maximum number of conditions about one Application's subscriptions, and separately about its failed deliveries.
pub(super) const WARNINGS_MAX: usize = 10;
/// The maximum length of a stored error, in characters.
const ERROR_CHARS_MAX: usize = 500;

/// The part of the queue that has its own limits: a central service, or a tenant's namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Share {
    Service(String),
    Tenant(String),
}

impl Share {
    pub(super) fn of(destination: &Destination) -> Self {
        destination.tenant.clone().map_or_else(|| Self::Service(destination.service.clone()), Self::Tenant)
    }
}

/// The messages and bytes that each project has in one part of the queue.
#[derive(Debug)]
struct ProjectUse {
    messages: FairShare,
    bytes: FairShare,
}

impl ProjectUse {
    fn of(records: &Notifications, share: Option<&Share>, most: QueueSize) -> Self {
        let mut used = Self { messages: FairShare::new(most.messages), bytes: FairShare::new(most.bytes) };
        for (to, _) in records.destinations().filter(|(to, _)| share.is_none_or(|share| *share == Share::of(to))) {
            records.queue(to).for_each(|(_, message)| used.add(&message.header.project, message.content.len()));
        }
        used
    }

    fn add(&mut self, project: &str, bytes: usize) {
        self.messages.take(project, 1);
        self.bytes.take(project, bytes);
    }

    fn has_room(&self, project: &str, bytes: usize, contention: Contention) -> bool {
        self.messages.available(project, contention) > 0 && self.bytes.available(project, contention) >= bytes
    }
}

/// The reason why a message was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoRoom {
    /// The message fits into the next batch.
    Batch,
    Queue,
    /// The incident of an earlier object of that name must end first.
    Incident,
}

/// Consecutive messages of one project for one destination, which are sent as one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Attempt {
    pub(super) destination: Destination,
    pub(super) project: String,
    /// The number of the oldest message.
    pub(super) first: u64,
    /// The number of messages. More than one are sent as a summary.
    pub(super) messages: usize,
    /// The number of earlier attempts for the oldest message.
    pub(super) earlier: u32,
}

impl Attempt {
    /// Returns the messages of this attempt with their numbers, oldest first.
    pub(super) fn queued<'a>(&'a self, records: &'a Notifications) -> impl Iterator<Item = (u64, &'a QueuedMessage)> {
        let following = records.queue(&self.destination).skip_while(|(number, _)| *number < self.first);
        following.filter(|(_, it)| it.header.project == self.project).take(self.messages)
    }

    /// Returns the parts that earlier attempts with the same messages have delivered.
    pub(super) fn delivered_parts(&self, records: &Notifications) -> DeliveredParts {
        let stored = stored_parts(records, &self.destination, self.first);
        stored.filter(|it| it.messages == self.messages).map(|it| it.parts).unwrap_or_default()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum AttemptResult {
    /// The service accepted the message. `thread` is the key of the message's thread, and the change to it.
    Sent { thread: Option<(String, StateChange)> },
    /// The service accepted the message in another form than the settings ask for.
    Adjusted { warning: String, thread: Option<(String, StateChange)> },
    /// The attempt failed in a way that may be temporary.
    Unavailable { reason: String, retry_after: Option<Millis> },
    /// The service rejected the message, or the message cannot be rendered.
    Rejected { reason: String },
    /// The message was not sent, because a later one sets the same commit status.
    Replaced,
    /// The message was not sent yet, because the identity of its alert or the name of its commit status must be stored
    /// first. `key` is that of the message's thread.
    Identified { key: String, state: String },
}

/// The effects of an attempt in addition to its result.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AttemptEffects {
    /// The parts of a failed message that the service has acknowledged.
    pub(super) parts: DeliveredParts,
    /// Whether later messages may pass this one, because its parts are independent recipients.
    pub(super) is_set_aside: bool,
    /// The number of requests that count against GitHub's limits.
    pub(super) github_writes: usize,
}

/// The delivered parts of a queued message. They are stored as a thread under [`parts_key`].
#[derive(serde::Serialize, serde::Deserialize)]
struct StoredParts {
    /// The number of messages in the attempt. A summary of more messages is a different one.
    messages: usize,
    parts: DeliveredParts,
    #[serde(default)]
    is_set_aside: bool,
}

fn stored_parts(records: &Notifications, to: &Destination, first: u64) -> Option<StoredParts> {
    serde_json::from_str(&records.thread(to, &parts_key(first))?.value).ok()
}

/// Returns the number of messages in the attempt that starts with `first`, if later messages may pass them.
pub(super) fn set_aside_messages(records: &Notifications, to: &Destination, first: u64) -> Option<usize> {
    stored_parts(records, to, first).filter(|it| it.is_set_aside).map(|it| it.messages)
}

fn parts_key(number: u64) -> String {
    format!("parts/{number}")
}

/// A working copy of the records, and the writes that turn the replicated records into it.
#[derive(Debug)]
pub(super) struct Outbox {
    records: Notifications,
    writes: Vec<NotificationWrite>,
    bytes: usize,
    progress: NotificationProgress,
    /// The size of each share of the queue, and of the whole queue under `None`. It is computed on first use.
    sizes: Option<BTreeMap<Option<Share>, QueueSize>>,
    /// The use of the same parts by each project. It is computed only for a part that is more than half full.
    projects: BTreeMap<Option<Share>, ProjectUse>,
    /// The incidents of each project. They are counted only if there are many.
    incident_shares: Option<FairShare>,
    /// The incidents of each tenant's services. They are counted on first use.
    tenant_incidents: Option<BTreeMap<String, usize>>,
    /// Whether the hub has several projects.
    pub(super) contention: Contention,
    /// The number of messages that this batch gives up.
    abandoned: u64,
    /// The replicated clock.
    now: Millis,
    pub(super) wall: Millis,
}

impl Outbox {
    pub(super) fn new(records: &Notifications, now: Millis, wall: Millis) -> Self {
        let (records, progress) = (records.clone(), records.progress());
        Self {
            records,
            writes: Vec::new(),
            bytes: 0,
            progress,
            sizes: None,
            projects: BTreeMap::new(),
            incident_shares: None,
            tenant_incidents: None,
            contention: Contention::Alone,
            abandoned: 0,
            now,
            wall,
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= BATCH_BYTES_MAX || self.writes.len() >= ENVELOPE_OBJECTS_MAX
    }

    pub(super) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    pub(super) const fn records(&self) -> &Notifications {
        &self.records
    }

    pub(super) const fn abandoned(&self) -> u64 {
        self.abandoned
    }

    pub(super) const fn progress_mut(&mut self) -> &mut NotificationProgress {
        &mut self.progress
    }

    /// Returns the command that stores the batch, or `None` if nothing has changed.
    pub(super) fn into_command(mut self) -> Option<Command> {
        if self.writes.is_empty() && self.progress == self.records.progress() {
            return None;
        }
        self.trim_deliveries();
        self.trim_threads();
        self.writes.push(NotificationWrite::Progress(self.progress));
        Some(Command::Notifications { serial: self.progress.serial, writes: self.writes })
    }

    /// Returns the record of a subject. It is empty if there is none, or if it belongs to an earlier object of that name.
    pub(super) fn subject(&self, subject: &Subject, uid: &str) -> SubjectRecord {
        let stored = self.records.subject(subject).filter(|record| record.uid == uid).cloned();
        stored.unwrap_or_else(|| SubjectRecord { uid: uid.to_owned(), ..SubjectRecord::default() })
    }

    pub(super) fn has_subject(&self, subject: &Subject) -> bool {
        self.records.subject(subject).is_some()
    }

    /// Stores the record of a subject if it has changed. An empty record is removed.
    pub(super) fn set_subject(&mut self, subject: &Subject, record: SubjectRecord) {
        let record = Some(record).filter(|record| !record.keys.is_empty() || record.warnings().next().is_some());
        if self.records.subject(subject) != record.as_ref() {
            self.write(NotificationWrite::Subject(subject.clone(), record));
        }
    }

    pub(super) fn forget(&mut self, subject: &Subject) {
        self.set_subject(subject, SubjectRecord::default());
    }

    /// Appends a message to the queue of its destination.
    pub(super) fn enqueue(&mut self, to: Destination, mut header: MessageHeader, content: &str) -> Result<(), NoRoom> {
        let is_about_application = matches!(&header.subject, Subject::Object(key) if key.kind == Kind::Application);
        // Tenants cause these events too.
        let is_about_owner =
            matches!(&header.subject, Subject::Object(key) if matches!(key.kind, Kind::ApplicationSet | Kind::Rollout));
        // The events of one object stay in order, even if its owner is deleted or changes its project.
        if is_about_owner
            && let Some((_, earlier)) = self.records.queue(&to).find(|(_, it)| it.header.subject == header.subject)
        {
            header.project.clone_from(&earlier.header.project);
        }
        let is_shared = is_about_application || (is_about_owner && self.contention == Contention::Shared);
        let factor = if is_about_application { 1 } else { FLEET_HEADROOM };
        let share_max = if to.tenant.is_some() { TENANT_QUEUE_MAX } else { SERVICE_QUEUE_MAX };
        let limits = [(None, QUEUE_MAX), (Some(Share::of(&to)), share_max)];
        let is_batch_full = self.is_full();
        let sizes = self.sizes.get_or_insert_with(|| sizes(&self.records));
        let fits = |(share, most): &(Option<Share>, QueueSize)| {
            let size = sizes.get(share).copied().unwrap_or_default();
            size.messages < most.messages * factor && size.bytes + content.len() <= most.bytes * factor
        };
        let is_crowded = |(share, most): &&(Option<Share>, QueueSize)| {
            let size = sizes.get(share).copied().unwrap_or_default();
            is_shared && (size.messages > most.messages / 2 || size.bytes > most.bytes / 2)
        };
        let is_within_share = |(share, most): &(Option<Share>, QueueSize)| {
            let read = || ProjectUse::of(&self.records, share.as_ref(), *most);
            let used = self.projects.entry(share.clone()).or_insert_with(read);
            let (messages, bytes) = (used.messages.used_by(&header.project), used.bytes.used_by(&header.project));
            let is_small = messages < most.messages / RESERVED_PARTS && bytes < most.bytes / RESERVED_PARTS;
            (is_about_owner && is_small) || used.has_room(&header.project, content.len(), self.contention)
        };
        // A namespace has its own services to itself.
        let mut common = limits.iter().filter(|(share, _)| !matches!(share, Some(Share::Tenant(_)))).filter(is_crowded);
        if !limits.iter().all(fits) || !common.all(is_within_share) {
            return Err(NoRoom::Queue);
        }
        if is_batch_full {
            return Err(NoRoom::Batch);
        }
        for (share, _) in limits {
            self.projects.get_mut(&share).into_iter().for_each(|used| used.add(&header.project, content.len()));
            add(sizes.entry(share).or_default(), QueueSize { messages: 1, bytes: content.len() });
        }
        let message = QueuedMessage { header, queued_at: self.now, content: content.into() };
        let number = self.next_number();
        self.write(NotificationWrite::Message(to, number, Some(message)));
        Ok(())
    }

    /// Records the effects of an attempt, before its result.
    pub(super) fn note(&mut self, attempt: &Attempt, effects: &AttemptEffects) {
        let to = &attempt.destination;
        let is_current = attempt.queued(&self.records).next().is_some_and(|(number, _)| number == attempt.first);
        if is_current && !effects.parts.is_empty() {
            let parts = StoredParts {
                messages: attempt.messages,
                parts: effects.parts.clone(),
                is_set_aside: effects.is_set_aside,
            };
            let change = StateChange::Set(serde_json::to_string(&parts).unwrap_or_default());
            self.change_thread(to, &parts_key(attempt.first), &change);
        }
    }

    /// Records the result of an attempt. It has no effect if the result is already recorded. `exists` tests whether an
    /// Application still exists with a UID.
    pub(super) fn finish(&mut self, attempt: &Attempt, result: &AttemptResult, exists: Exists<'_>) {
        let to = &attempt.destination;
        let queue = attempt.queued(&self.records);
        let mut messages: Vec<(u64, QueuedMessage)> = queue.map(|(number, it)| (number, it.clone())).collect();
        let Some((_, oldest)) = messages
            .first_mut()
            .filter(|(number, it)| *number == attempt.first && it.header.attempts == attempt.earlier)
        else {
            return;
        };
        oldest.header.attempts += 1;
        let (reason, attempts_max) = match result {
            AttemptResult::Sent { thread } | AttemptResult::Adjusted { thread, .. } => {
                oldest.header.error.clear();
                thread.iter().for_each(|thread| self.acknowledge(to, &oldest.header.subject, attempt.first, thread));
                if let AttemptResult::Adjusted { warning, .. } = result {
                    // The delivery gets the next number.
                    let key = DeliveryRecord::warning_key(self.progress.next_number);
                    self.change_thread(to, &key, &StateChange::Set(shorten(warning)));
                }
                return self.retire(to, messages, exists);
            }
            AttemptResult::Replaced => return self.dequeue(to, attempt.first),
            AttemptResult::Identified { key, state } => return self.identify(to, &oldest.header.subject, key, state),
            // A service that requests a pause will accept the message later, so only its age is limited.
            AttemptResult::Unavailable { reason, retry_after: Some(_) } => (reason, u32::MAX),
            AttemptResult::Unavailable { reason, .. } => (reason, ATTEMPTS_MAX),
            AttemptResult::Rejected { reason } => (reason, REJECTED_ATTEMPTS_MAX),
        };
        // An empty error would mark the delivery as successful.
        oldest.header.error = shorten(if reason.is_empty() { "unknown error" } else { reason });
        if oldest.header.attempts < attempts_max {
            self.write(NotificationWrite::Message(to.clone(), attempt.first, Some(oldest.clone())));
        } else {
            self.retire(to, messages, exists);
        }
    }

    /// Gives up the messages that have waited for too long, except those whose project has an attempt in progress at their
    /// destination. At a destination that `takes_statuses`, messages may wait longer.
    pub(super) fn expire(
        &mut self,
        is_busy: impl Fn(&Destination, &str) -> bool,
        takes_statuses: impl Fn(&Destination) -> bool,
        exists: Exists<'_>,
    ) {
        let (records, now) = (self.records.clone(), self.now);
        for (to, _) in records.destinations() {
            let age_max = if takes_statuses(to) { GITHUB_AGE_MAX } else { MESSAGE_AGE_MAX };
            let expired = records.queue(to).take_while(|(_, it)| now.since(it.queued_at) > age_max);
            for (number, message) in expired.filter(|(_, it)| !is_busy(to, &it.header.project)) {
                if self.is_full() {
                    return;
                }
                let mut message = message.clone();
                let (minutes, last) = (age_max.as_secs() / 60, &message.header.error);
                let cause = if last.is_empty() { "earlier messages to this destination were delayed" } else { last };
                message.header.error = shorten(&format!("not delivered within {minutes} minutes: {cause}"));
                self.retire(to, vec![(number, message)], exists);
            }
        }
    }

    /// Moves messages from the queue to the list of deliveries. They have failed if the first one has an error.
    fn retire(&mut self, to: &Destination, messages: Vec<(u64, QueuedMessage)>, exists: Exists<'_>) {
        let Some(header) = messages.first().map(|(_, message)| message.header.clone()) else { return };
        let count = u32::try_from(messages.len()).unwrap_or(u32::MAX);
        let record = DeliveryRecord { header, destination: to.clone(), messages: count, finished_at: self.wall };
        let error = record.header.error.clone();
        self.abandoned += if record.has_failed() { u64::from(count) } else { 0 };
        let number = self.next_number();
        self.write(NotificationWrite::Delivery(number, Some(record)));
        for (number, QueuedMessage { header, .. }) in messages {
            self.dequeue(to, number);
            // The records of all Applications in a large summary may not fit. The delivery record covers the rest.
            if self.bytes < BATCH_BYTES_MAX && exists(&header.subject, &header.uid) {
                self.set_failure(to, &header, &error);
            }
        }
    }

    fn dequeue(&mut self, to: &Destination, number: u64) {
        self.sizes = None;
        self.projects.clear();
        self.write(NotificationWrite::Message(to.clone(), number, None));
        self.change_thread(to, &parts_key(number), &StateChange::Remove);
    }

    /// Sets the condition about a destination, or clears it if `error` is empty.
    fn set_failure(&mut self, to: &Destination, header: &MessageHeader, error: &str) {
        let mut record = self.subject(&header.subject, &header.uid);
        record.failures.remove(to);
        if !error.is_empty() && record.failures.len() < WARNINGS_MAX {
            let trigger = &header.trigger;
            let message = format!(
                "The notification {trigger} was not delivered to {to}: {error}. Check the service's settings, and run \
                 `windlass notifications list --status failed` for details"
            );
            record.failures.insert(to.clone(), message);
        }
        self.set_subject(&header.subject, record);
    }

    pub(super) fn change_thread(&mut self, to: &Destination, key: &str, change: &StateChange) {
        let known = self.records.thread(to, key).map(|thread| thread.value.clone());
        let value = match change {
            StateChange::Keep => known.clone(),
            StateChange::Set(value) => Some(value.clone()),
            StateChange::Remove => None,
        };
        if known.is_some() || value.is_some() {
            let record = value.map(|value| ThreadRecord { value, used_at: self.now });
            self.write(NotificationWrite::Thread(to.clone(), key.to_owned(), record));
        }
    }

    fn trim_deliveries(&mut self) {
        let records = self.records.clone();
        let mut counts: BTreeMap<(bool, Option<bool>), usize> = BTreeMap::new();
        for (number, record) in records.deliveries().rev() {
            // Reports of lost incidents are displaced only by later ones, and the central ones not by those of tenants.
            let is_report = record.header.trigger == INCIDENTS_LOST && record.header.attempts == 0;
            let class = (record.has_failed(), is_report.then_some(record.destination.tenant.is_some()));
            let count = counts.entry(class).or_default();
            *count += 1;
            if *count > DELIVERIES_MAX {
                self.write(NotificationWrite::Delivery(number, None));
                self.change_thread(&record.destination, &DeliveryRecord::warning_key(number), &StateChange::Remove);
            }
        }
    }

    fn trim_threads(&mut self) {
        let records = self.records.clone();
        if records.threads().len() <= THREADS_MAX {
            return;
        }
        let (statuses, others): (Vec<_>, Vec<_>) =
            records.threads().partition(|((_, key), _)| Message::is_status_key(key));
        for mut threads in [statuses, others].into_iter().filter(|threads| threads.len() > THREADS_MAX) {
            let excess = threads.len() - THREADS_MAX;
            threads.select_nth_unstable_by_key(excess, |(_, thread)| thread.used_at);
            for ((to, key), _) in threads.into_iter().take(excess) {
                self.write(NotificationWrite::Thread(to.clone(), key.clone(), None));
            }
        }
    }

    const fn next_number(&mut self) -> u64 {
        self.progress.next_number += 1;
        self.progress.next_number - 1
    }

    fn write(&mut self, write: NotificationWrite) {
        self.bytes += codec::named_len(&write, ENVELOPE_BYTES_MAX).unwrap_or(ENVELOPE_BYTES_MAX);
        self.records.write(write.clone());
        self.writes.push(write);
    }
}

/// A test of whether a subject is an Application that exists with a UID. Only such a subject gets conditions.
pub(super) type Exists<'a> = &'a dyn Fn(&Subject, &str) -> bool;

/// Cuts a message to the length that is stored.
pub(super) fn shorten(text: &str) -> String {
    text.chars().take(ERROR_CHARS_MAX).collect()
}

fn sizes(records: &Notifications) -> BTreeMap<Option<Share>, QueueSize> {
    let mut sizes = BTreeMap::new();
    for (destination, size) in records.destinations() {
        add(sizes.entry(None).or_default(), size);
        add(sizes.entry(Some(Share::of(destination))).or_default(), size);
    }
    sizes
}

const fn add(sum: &mut QueueSize, size: QueueSize) {
    sum.messages += size.messages;
    sum.bytes += size.bytes;
}

//! The replicated record of notifications: which events were announced, which messages wait, and how deliveries ended.
//!
//! The leader makes every decision and enforces every limit. `State::apply` only stores its [`NotificationWrite`]s, so
//! the rules can change without a new state version. All types here are stored by position: only append enum variants.
//! No record contains a secret, because a message is rendered only when it is sent.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_ledger::Named;
use windlass_model::{
    ids::{NamespacedName, StateRevision},
    status::Condition,
};

use crate::state::{Map, ObjectKey, State};

/// The ConfigMap with the notification settings, in the control namespace or in a tenant's namespace.
pub const NOTIFICATIONS_CONFIG_MAP: &str = "argocd-notifications-cm";
/// The condition type for an Application whose notifications are misconfigured or could not be delivered.
pub const NOTIFICATION_WARNING: &str = "NotificationWarning";

/// The thing that a notification is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Subject {
    Object(ObjectKey),
    /// The hub with this node ID.
    Hub(u64),
    /// The scheduled backups.
    Backup,
    /// One type of problem of the hub `node`, or of the whole hub cluster. It needs `Feature::HubProblems`.
    HubProblem {
        node: Option<u64>,
        reason: String,
    },
    /// The freeze with this ID.
    Freeze(String),
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Object(key) => key.fmt(f),
            Self::Hub(node) => write!(f, "Hub {node}"),
            Self::Backup => f.write_str("Backup"),
            Self::HubProblem { node: Some(node), reason } => write!(f, "Hub {node} ({reason})"),
            Self::HubProblem { node: None, reason } => write!(f, "Hubs ({reason})"),
            Self::Freeze(id) => write!(f, "Freeze {id}"),
        }
    }
}

/// The events that were announced for one subject, and the problems of its notifications.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubjectRecord {
    /// The UID of the object, or an empty string if the subject is not an object.
    pub uid: String,
    /// The announced events, each with its Unix time in seconds.
    pub keys: BTreeMap<String, u64>,
    /// The mistakes in the subject's subscriptions.
    pub problems: Vec<String>,
    /// A message for each destination whose last delivery was given up.
    pub failures: BTreeMap<Destination, String>,
}

impl SubjectRecord {
    /// Returns the messages of the subject's conditions.
    pub fn warnings(&self) -> impl Iterator<Item = &String> {
        self.problems.iter().chain(self.failures.values())
    }
}

/// A recipient at a service. The messages for one destination are sent in order.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Destination {
    /// The namespace whose self-service settings define the service, or `None` for the central settings.
    pub tenant: Option<String>,
    pub service: String,
    pub recipient: String,
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let colon = if self.recipient.is_empty() { "" } else { ":" };
        write!(f, "{}{colon}{}", self.service, self.recipient)
    }
}

/// The part of a message that users may see in the list of deliveries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageHeader {
    pub subject: Subject,
    /// The UID of the subject, as in [`SubjectRecord::uid`].
    pub uid: String,
    /// The project of an Application, which authorizes readers after the Application is deleted. Empty for other subjects.
    pub project: String,
    pub trigger: String,
    /// The wall-clock time of the event.
    pub created_at: Millis,
    /// The number of finished attempts.
    pub attempts: u32,
    /// The reason why the last attempt failed, or an empty string.
    pub error: String,
}

/// A message that has not been delivered yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuedMessage {
    pub header: MessageHeader,
    /// `state.now` when the message was queued.
    pub queued_at: Millis,
    /// The inputs of the templates at the time of the event, as JSON.
    pub content: Arc<str>,
}

/// The data that a service needs to continue an earlier message, such as a Slack thread or the labels of a commit
/// status. Without `Feature::Incidents`, it also identifies an open incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ThreadRecord {
    /// The service's own data.
    pub value: String,
    /// `state.now` at the last use. The least recently used threads are forgotten first.
    pub used_at: Millis,
}

/// The incident of one subject at one destination, from its first message until the service has acknowledged its end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct IncidentRecord {
    /// The key of the problem, without the installation.
    pub key: String,
    /// The fields of the same names in the headers of the incident's messages.
    pub uid: String,
    pub project: String,
    /// Whether the incident should be open at the service.
    pub is_open: bool,
    /// `state.now` when `is_open` last changed.
    pub since: Millis,
    /// The number of the newest message about the incident.
    pub message: Option<u64>,
    /// Whether the service has acknowledged that message.
    pub is_settled: bool,
    /// `state.now` when that message was queued, or when the service acknowledged it.
    pub sent_at: Millis,
    /// The number of messages that were queued since `is_open` last changed.
    pub messages: u32,
    /// The labels, deduplication key or alias of the alert. It is stored before the first request.
    pub identity: Option<String>,
    /// Whether the service has acknowledged an alert with that identity, and not yet its end.
    pub is_confirmed: bool,
    /// Whether only some replicas of Alertmanager have acknowledged the end.
    pub is_partly_resolved: bool,
    /// The identities of earlier alerts whose end a replica has missed, each with `state.now` when it was replaced.
    pub earlier_alerts: BTreeMap<String, Millis>,
    /// Whether the alert may have been absent when the incident was recorded, so that it is only resolved.
    pub has_expired: bool,
    /// Whether the incident may never have existed, because its service cannot list those of a lost history.
    pub is_guess: bool,
    /// A hash of the address and the key of the destination, which finds a renamed service or recipient.
    pub endpoint: Option<String>,
    /// Whether users were told that the hub cannot resolve the incident.
    pub is_reported: bool,
}

/// The search for the incidents that a lost history may have opened. It never ends, because a lost service or
/// subscription can return at any time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentReview {
    /// `state.now` when the loss was noticed.
    pub since: Millis,
    /// The name of the installation at that time, once the leader has read it.
    pub installation: Option<String>,
    /// The names of the hubs by node ID. A restore removes their records.
    pub hubs: BTreeMap<u64, String>,
}

/// A finished delivery. It has failed if its header has an error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryRecord {
    /// The header of the message, or of the first message of a summary.
    pub header: MessageHeader,
    pub destination: Destination,
    /// The number of messages, which is more than one for a summary.
    pub messages: u32,
    pub finished_at: Millis,
}

impl DeliveryRecord {
    #[must_use]
    pub const fn has_failed(&self) -> bool {
        !self.header.error.is_empty()
    }

    /// Returns the key of the thread with the warning about the delivery `number`. The stored layout of a delivery has
    /// only the field `error`, which earlier Windlass versions read as a failure.
    #[must_use]
    pub fn warning_key(number: u64) -> String {
        format!("warning/{number}")
    }
}

/// The position from which the next leader continues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotificationProgress {
    /// The number of stored batches. It fences off the batches of an earlier leader.
    pub serial: u64,
    /// The next unused number for a queued message or a finished delivery.
    pub next_number: u64,
    /// The revision up to which all changes were evaluated. It is `None` until the first subscription.
    pub cursor: Option<StateRevision>,
    /// The revision at which a hub cluster with stored settings was upgraded to a version that sends notifications.
    /// Events up to it are recorded without being announced. It is `None` once they are all recorded.
    pub baseline: Option<StateRevision>,
}

/// A change to one record. `None` removes the record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NotificationWrite {
    Progress(NotificationProgress),
    Subject(Subject, Option<SubjectRecord>),
    Message(Destination, u64, Option<QueuedMessage>),
    Thread(Destination, String, Option<ThreadRecord>),
    Delivery(u64, Option<DeliveryRecord>),
    /// It needs `Feature::Incidents`.
    Incident(Subject, Destination, Option<Named<IncidentRecord>>),
    /// It needs `Feature::Incidents`.
    Review(Option<IncidentReview>),
    /// The steps of the review that are finished for one subject. It needs `Feature::Incidents`.
    ReviewMarks(Subject, Option<BTreeSet<String>>),
}

impl NotificationWrite {
    #[must_use]
    pub fn incident(subject: Subject, destination: Destination, record: Option<IncidentRecord>) -> Self {
        Self::Incident(subject, destination, record.map(Named))
    }

    /// Returns whether the write needs `Feature::Incidents`.
    pub(crate) const fn is_about_incidents(&self) -> bool {
        matches!(self, Self::Incident(..) | Self::Review(_) | Self::ReviewMarks(..))
    }
}

/// The number and the size of queued messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueSize {
    pub messages: usize,
    pub bytes: usize,
}

/// All notification records. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Notifications {
    progress: NotificationProgress,
    subjects: Map<Subject, SubjectRecord>,
    queue: Map<(Destination, u64), QueuedMessage>,
    /// An index of the queue, with an entry for each destination that has messages.
    sizes: Map<Destination, QueueSize>,
    threads: Map<(Destination, String), ThreadRecord>,
    deliveries: Map<u64, DeliveryRecord>,
    incidents: Map<(Subject, Destination), IncidentRecord>,
    review: Option<IncidentReview>,
    review_marks: Map<Subject, BTreeSet<String>>,
}

impl Notifications {
    #[must_use]
    pub const fn progress(&self) -> NotificationProgress {
        self.progress
    }

    #[must_use]
    pub fn subject(&self, subject: &Subject) -> Option<&SubjectRecord> {
        self.subjects.get(subject).map(|record| &**record)
    }

    pub fn subjects(&self) -> impl Iterator<Item = (&Subject, &SubjectRecord)> {
        self.subjects.iter().map(|(subject, record)| (subject, &**record))
    }

    /// Returns the number of messages that wait for all destinations.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.queue.size()
    }

    /// Returns the destinations that have messages, each with the size of its queue.
    pub fn destinations(&self) -> impl Iterator<Item = (&Destination, QueueSize)> {
        self.sizes.iter().map(|(destination, size)| (destination, **size))
    }

    /// Returns the messages for one destination with their numbers, oldest first.
    pub fn queue(&self, destination: &Destination) -> impl Iterator<Item = (u64, &QueuedMessage)> + use<'_> {
        let range = (destination.clone(), 0)..=(destination.clone(), u64::MAX);
        self.queue.range(range).map(|((_, number), message)| (*number, &**message))
    }

    #[must_use]
    pub fn thread(&self, destination: &Destination, key: &str) -> Option<&ThreadRecord> {
        self.threads.get(&(destination.clone(), key.to_owned())).map(|record| &**record)
    }

    pub fn threads(&self) -> impl ExactSizeIterator<Item = (&(Destination, String), &ThreadRecord)> {
        self.threads.iter().map(|(key, record)| (key, &**record))
    }

    /// Returns whether the message with this number still waits for its delivery.
    #[must_use]
    pub fn is_queued(&self, destination: &Destination, number: u64) -> bool {
        self.queue.contains_key(&(destination.clone(), number))
    }

    #[must_use]
    pub fn incident(&self, subject: &Subject, destination: &Destination) -> Option<&IncidentRecord> {
        self.incidents.get(&(subject.clone(), destination.clone())).map(|record| &**record)
    }

    pub fn incidents(&self) -> impl ExactSizeIterator<Item = (&(Subject, Destination), &IncidentRecord)> {
        self.incidents.iter().map(|(key, record)| (key, &**record))
    }

    #[must_use]
    pub const fn review(&self) -> Option<&IncidentReview> {
        self.review.as_ref()
    }

    #[must_use]
    pub fn review_marks(&self, subject: &Subject) -> Option<&BTreeSet<String>> {
        self.review_marks.get(subject).map(|marks| &**marks)
    }

    /// Returns the subjects that have marks of a review.
    pub fn reviewed_subjects(&self) -> impl Iterator<Item = &Subject> {
        self.review_marks.keys()
    }

    /// Returns the incidents of one subject.
    pub fn incidents_of(&self, subject: &Subject) -> Vec<(Destination, IncidentRecord)> {
        let following = self.incidents.range((subject.clone(), Destination::default())..);
        let own = following.take_while(|((other, _), _)| other == subject);
        own.map(|((_, to), record)| (to.clone(), (**record).clone())).collect()
    }

    /// Returns the recent finished deliveries with their numbers, oldest first.
    pub fn deliveries(&self) -> impl DoubleEndedIterator<Item = (u64, &DeliveryRecord)> {
        self.deliveries.iter().map(|(number, record)| (*number, &**record))
    }

    /// Returns the warning about the successful delivery `number`.
    #[must_use]
    pub fn delivery_warning(&self, destination: &Destination, number: u64) -> Option<&str> {
        self.thread(destination, &DeliveryRecord::warning_key(number)).map(|thread| thread.value.as_str())
    }

    /// Stores or removes one record.
    pub fn write(&mut self, write: NotificationWrite) {
        match write {
            NotificationWrite::Progress(progress) => self.progress = progress,
            NotificationWrite::Subject(subject, record) => set(&mut self.subjects, subject, record),
            NotificationWrite::Message(destination, number, message) => {
                self.write_message(destination, number, message);
            }
            NotificationWrite::Thread(destination, key, record) => set(&mut self.threads, (destination, key), record),
            NotificationWrite::Delivery(number, record) => set(&mut self.deliveries, number, record),
            NotificationWrite::Incident(subject, destination, record) => {
                set(&mut self.incidents, (subject, destination), record.map(|record| record.0));
            }
            NotificationWrite::Review(review) => self.review = review,
            NotificationWrite::ReviewMarks(subject, marks) => set(&mut self.review_marks, subject, marks),
        }
    }

    fn write_message(&mut self, destination: Destination, number: u64, message: Option<QueuedMessage>) {
        let mut size = self.sizes.get(&destination).map(|size| **size).unwrap_or_default();
        let key = (destination, number);
        if let Some(old) = self.queue.get(&key) {
            size = QueueSize { messages: size.messages - 1, bytes: size.bytes - old.content.len() };
        }
        if let Some(new) = &message {
            size = QueueSize { messages: size.messages + 1, bytes: size.bytes + new.content.len() };
        }
        set(&mut self.sizes, key.0.clone(), Some(size).filter(|size| size.messages > 0));
        set(&mut self.queue, key, message);
    }

    /// Returns the writes that rebuild these records. There are none before the first notification, so the snapshots of
    /// earlier state versions are unchanged.
    pub fn records(&self) -> impl Iterator<Item = NotificationWrite> {
        use NotificationWrite as Write;

        let progress = Some(self.progress).filter(|it| *it != NotificationProgress::default()).map(Write::Progress);
        let subjects = self.subjects.iter().map(|(key, it)| Write::Subject(key.clone(), Some((**it).clone())));
        let queue =
            self.queue.iter().map(|((to, number), it)| Write::Message(to.clone(), *number, Some((**it).clone())));
        let threads = self.threads().map(|((to, key), it)| Write::Thread(to.clone(), key.clone(), Some(it.clone())));
        let deliveries = self.deliveries().map(|(number, it)| Write::Delivery(number, Some(it.clone())));
        let incidents =
            self.incidents().map(|((subject, to), it)| Write::incident(subject.clone(), to.clone(), Some(it.clone())));
        let review = self.review.clone().map(|review| Write::Review(Some(review)));
        let marks = self.review_marks.iter().map(|(key, it)| Write::ReviewMarks(key.clone(), Some((**it).clone())));
        progress
            .into_iter()
            .chain(subjects)
            .chain(queue)
            .chain(threads)
            .chain(deliveries)
            .chain(incidents)
            .chain(review)
            .chain(marks)
    }
}

fn set<K: Ord, V>(map: &mut Map<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert_mut(key, Arc::new(value)),
        None => drop(map.remove_mut(&key)),
    }
}

impl State {
    #[must_use]
    pub const fn notifications(&self) -> &Notifications {
        &self.notifications
    }

    /// Returns the conditions about an Application's notifications.
    pub fn notification_conditions(&self, application: &NamespacedName) -> Vec<Condition> {
        if self.notifications.subjects.is_empty() {
            return Vec::new();
        }
        let key = ObjectKey::application(application);
        let uid = self.object(&key).map(|object| &object.uid);
        let record = self.notifications.subject(&Subject::Object(key)).filter(|record| Some(&record.uid) == uid);
        let warnings = record.into_iter().flat_map(SubjectRecord::warnings);
        warnings.map(|message| Condition::new(NOTIFICATION_WARNING, message.clone())).collect()
    }
}

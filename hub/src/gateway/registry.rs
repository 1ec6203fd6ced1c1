//! Tracks the agent sessions on this hub and delivers commands to them.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::sync::Notify;
use windlass_model::ids::{Incarnation, NamespacedName};
use windlass_protocol::message::GoAway;

use super::ask::AgentClient;

/// The maximum number of refresh and disconnect commands queued for one session. A session that exceeds it is closed.
const WAITING_MAX: usize = 64;
/// The period over which disconnections are spread when many agents must move to other hubs.
const SPREAD: Duration = Duration::from_secs(1);

/// A notification or instruction for the task that runs an agent's session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionCommand {
    /// Reread the state, because the desired state may have changed or another session may have been admitted.
    StateChanged,
    /// Reread the state, because the root certificates or hub addresses may have changed.
    Trust,
    /// Reread the state, because the agent's rules, such as sync windows and resource customizations, may have changed.
    Rules,
    /// Close the session, unless it uses the certificate `keep_serial`.
    Disconnect {
        /// The serial number of the certificate whose session stays open.
        keep_serial: Option<[u8; 16]>,
        reason: String,
    },
    /// Make the agent refresh an Application.
    Refresh {
        application: NamespacedName,
        /// Whether the agent also discards its cached API discovery.
        hard: bool,
    },
    /// Ask the agent to reconnect to another hub after the given delay.
    Leave { reason: GoAway, after: Duration },
}

/// The agent sessions on this hub, by Cluster UID.
#[derive(Debug, Default)]
pub struct Registry {
    sessions: Mutex<BTreeMap<String, Vec<Arc<Entry>>>>,
    next: AtomicU64,
    /// The number of rules documents that the sessions have computed.
    pub(crate) rules_documents: AtomicU64,
}

/// The registry's record of one session, through which other tasks reach it.
#[derive(Debug)]
pub(super) struct Entry {
    id: u64,
    /// The incarnation number of the agent process, or zero until the session is admitted.
    incarnation: AtomicU64,
    asker: Mutex<Option<AgentClient>>,
    mail: Mutex<PendingCommands>,
    wake: Notify,
}

/// The pending commands of one session. Repeated notifications collapse into flags, so an idle session needs no queue.
#[derive(Debug, Default)]
struct PendingCommands {
    look: bool,
    trust: bool,
    rules: bool,
    leave: Option<(GoAway, Duration)>,
    others: Vec<SessionCommand>,
    is_full: bool,
}

/// A session's handle for receiving commands. Dropping it removes the session from the registry.
#[derive(Debug)]
pub(super) struct Registration {
    registry: Arc<Registry>,
    cluster: String,
    entry: Arc<Entry>,
}

impl Registry {
    #[must_use]
    pub fn count(&self) -> usize {
        self.lock().values().map(Vec::len).sum()
    }

    /// Returns the number of sessions that were registered since the hub started.
    #[must_use]
    pub fn opened(&self) -> u64 {
        self.next.load(Ordering::Relaxed)
    }

    /// Adds a session for `cluster`. It is not admitted yet.
    pub(super) fn register(self: &Arc<Self>, cluster: &str) -> Registration {
        let entry = Arc::new(Entry {
            id: self.next.fetch_add(1, Ordering::Relaxed),
            incarnation: AtomicU64::new(0),
            asker: Mutex::default(),
            mail: Mutex::default(),
            wake: Notify::new(),
        });
        self.lock().entry(cluster.to_owned()).or_default().push(Arc::clone(&entry));
        Registration { registry: Arc::clone(self), cluster: cluster.to_owned(), entry }
    }

    /// Returns whether this hub has an admitted session for the cluster.
    pub(crate) fn is_connected(&self, cluster: &str) -> bool {
        self.lock().get(cluster).is_some_and(|entries| entries.iter().any(|entry| entry.incarnation().is_some()))
    }

    /// Returns the request client of the cluster's newest admitted session on this hub.
    pub(super) fn agent_client(&self, cluster: &str) -> Option<AgentClient> {
        let sessions = self.lock();
        let entries = sessions.get(cluster)?.iter();
        let newest = entries.filter(|entry| entry.incarnation().is_some()).max_by_key(|entry| entry.incarnation())?;
        newest.asker.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the clusters that have an admitted session on this hub, each with its newest agent incarnation.
    pub(super) fn admitted_sessions(&self) -> BTreeMap<String, Incarnation> {
        let sessions = self.lock();
        let newest = sessions.iter().filter_map(|(cluster, entries)| {
            let newest = entries.iter().filter_map(|entry| entry.incarnation()).max()?;
            Some((cluster.clone(), newest))
        });
        newest.collect()
    }

    /// Sends a command to every session of a cluster.
    pub fn send(&self, cluster: &str, command: &SessionCommand) {
        if let Some(entries) = self.lock().get(cluster) {
            entries.iter().for_each(|entry| entry.put(command.clone()));
        }
    }

    /// Sends a command to every session.
    pub fn send_all(&self, command: &SessionCommand) {
        self.lock().values().flatten().for_each(|entry| entry.put(command.clone()));
    }

    /// Asks agents to move to other hubs, spread over one second, and returns how many were asked.
    ///
    /// `count` limits this to that many admitted sessions. `None` selects all sessions.
    pub fn leave(&self, reason: GoAway, count: Option<usize>) -> usize {
        let sessions = self.lock();
        let entries: Vec<&Arc<Entry>> = match count {
            None => sessions.values().flatten().collect(),
            Some(count) => {
                sessions.values().flatten().filter(|entry| entry.incarnation().is_some()).take(count).collect()
            }
        };
        let total = u32::try_from(entries.len()).unwrap_or(u32::MAX).max(1);
        for (number, entry) in (0..total).zip(&entries) {
            entry.put(SessionCommand::Leave { reason, after: SPREAD * number / total });
        }
        entries.len()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Vec<Arc<Entry>>>> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Entry {
    fn incarnation(&self) -> Option<Incarnation> {
        let incarnation = self.incarnation.load(Ordering::Relaxed);
        (incarnation > 0).then_some(Incarnation(incarnation))
    }

    fn put(&self, command: SessionCommand) {
        let mut mail = self.mail.lock().unwrap_or_else(PoisonError::into_inner);
        match command {
            SessionCommand::StateChanged => mail.look = true,
            SessionCommand::Trust => mail.trust = true,
            SessionCommand::Rules => mail.rules = true,
            SessionCommand::Leave { reason, after } => {
                mail.leave.get_or_insert((reason, after));
            }
            other if mail.others.len() < WAITING_MAX => mail.others.push(other),
            _ => mail.is_full = true,
        }
        drop(mail);
        self.wake.notify_one();
    }
}

impl Registration {
    /// Marks the session as admitted, and ends the cluster's other sessions on this hub unless their process is newer.
    pub(super) fn admitted(&self, incarnation: Incarnation) {
        self.entry.incarnation.store(incarnation.0, Ordering::Relaxed);
        let sessions = self.registry.lock();
        let others = sessions.get(&self.cluster).into_iter().flatten().filter(|entry| entry.id != self.entry.id);
        for entry in others.filter(|entry| entry.incarnation().is_some_and(|other| other <= incarnation)) {
            let reason = "the agent has a newer session with this hub".to_owned();
            entry.put(SessionCommand::Disconnect { keep_serial: None, reason });
        }
    }

    /// Stores the client through which API requests are sent to this session's agent.
    pub(super) fn set_agent_client(&self, asker: AgentClient) {
        *self.entry.asker.lock().unwrap_or_else(PoisonError::into_inner) = Some(asker);
    }

    /// Waits for the next command. Returns `None` if the session's command queue has overflowed. Cancel-safe.
    pub(super) async fn next(&self) -> Option<SessionCommand> {
        loop {
            if let Some(next) = self.take() {
                return next;
            }
            self.entry.wake.notified().await;
        }
    }

    fn take(&self) -> Option<Option<SessionCommand>> {
        let mut mail = self.entry.mail.lock().unwrap_or_else(PoisonError::into_inner);
        if mail.is_full {
            return Some(None);
        }
        if !mail.others.is_empty() {
            let first = mail.others.remove(0);
            if mail.others.is_empty() {
                mail.others = Vec::new();
            }
            return Some(Some(first));
        }
        if std::mem::take(&mut mail.rules) {
            return Some(Some(SessionCommand::Rules));
        }
        if std::mem::take(&mut mail.look) {
            return Some(Some(SessionCommand::StateChanged));
        }
        if std::mem::take(&mut mail.trust) {
            return Some(Some(SessionCommand::Trust));
        }
        let (reason, after) = mail.leave.take()?;
        Some(Some(SessionCommand::Leave { reason, after }))
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut sessions = self.registry.lock();
        if let Some(entries) = sessions.get_mut(&self.cluster) {
            entries.retain(|entry| entry.id != self.entry.id);
            if entries.is_empty() {
                sessions.remove(&self.cluster);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn registered(registry: &Arc<Registry>, cluster: &str) -> Registration {
        let registration = registry.register(cluster);
        registration.admitted(Incarnation(1));
        registration
    }

    #[tokio::test]
    async fn sessions_leave_spread_over_a_second() {
        let registry = Arc::new(Registry::default());
        let sessions: Vec<Registration> = (0..10).map(|number| registered(&registry, &format!("c{number}"))).collect();
        assert_eq!(registry.leave(GoAway::NoQuorum, None), 10);
        let mut waits = Vec::new();
        for session in &sessions {
            match session.next().await {
                Some(SessionCommand::Leave { reason: GoAway::NoQuorum, after }) => waits.push(after),
                other => panic!("{other:?}"),
            }
        }
        let expected: Vec<Duration> = (0..10).map(|tenth| Duration::from_millis(100 * tenth)).collect();
        assert_eq!(waits, expected);
        assert_eq!(registry.leave(GoAway::Rebalance, Some(3)), 3);
    }

    #[tokio::test]
    async fn pending_commands_are_merged_and_bounded() {
        let registry = Arc::new(Registry::default());
        let session = registered(&registry, "c");
        for _ in 0..1_000 {
            registry.send("c", &SessionCommand::StateChanged);
        }
        assert_eq!(session.next().await, Some(SessionCommand::StateChanged));
        assert!(session.take().is_none(), "repeated notifications are merged");
        let refresh = SessionCommand::Refresh { application: NamespacedName::new("argocd", "a"), hard: false };
        for _ in 0..=WAITING_MAX {
            registry.send("c", &refresh);
        }
        assert_eq!(session.next().await, None, "a session whose queue overflows must end");
    }

    #[test]
    fn an_admission_ends_the_older_sessions_of_its_cluster() {
        let registry = Arc::new(Registry::default());
        let (older, other, unadmitted) =
            (registered(&registry, "c"), registered(&registry, "d"), registry.register("c"));
        let newer = registered(&registry, "c");
        assert!(matches!(older.take(), Some(Some(SessionCommand::Disconnect { keep_serial: None, .. }))));
        assert!([other, unadmitted, newer].iter().all(|session| session.take().is_none()));
    }

    #[test]
    fn only_admitted_sessions_are_reported_as_connected() {
        let registry = Arc::new(Registry::default());
        let waiting = registry.register("c");
        assert!(!registry.is_connected("c"));
        let held = registered(&registry, "c");
        assert!(registry.is_connected("c"));
        assert_eq!(registry.admitted_sessions(), BTreeMap::from([("c".to_owned(), Incarnation(1))]));
        drop((waiting, held));
        assert_eq!(registry.count(), 0);
    }
}

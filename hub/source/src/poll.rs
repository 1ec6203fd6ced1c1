//! Polls repositories: one owner task, one poller per (repository, credentials, reference), and any number of
//! subscribers.
//!
//! Only the owner task changes the table of pollers. A poller runs as long as it has a subscriber. It publishes its
//! state through a `watch` channel, so slow subscribers cost nothing, and a failed poll keeps the last good commit.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::{
    sync::{Notify, mpsc, oneshot, watch},
    task::JoinSet,
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use windlass_formats::backoff::Backoff;
use windlass_model::repository_url::RepositoryUrl;
use windlass_render::Tree;

use super::{Repository, SourceConfig, SourceError, SourceMetrics};
use crate::{
    credentials::repository::{Fingerprint, Remote, RepositoryLocation},
    git::{
        ancestry,
        backend::Backend,
        reference::{CommitId, TargetRevision},
        resolve::ResolvedRevision,
    },
};

/// The latest poll result for one `targetRevision`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RefState {
    /// The commit from the last successful poll, whose files are in the mirror. It is cleared if the reference no
    /// longer exists.
    pub commit: Option<CommitId>,
    /// The full name of the branch or tag that the revision resolved to. `None` for a commit ID.
    pub resolved: Option<String>,
    /// The error of the last poll, or `None` if it succeeded.
    pub error: Option<SourceError>,
    /// The start time of the last completed poll, whose result includes all earlier pushes. References that share a
    /// listing have the same time. `None` before the first poll completes.
    pub read_at: Option<Instant>,
    /// The time at which the current commit was first seen.
    pub changed_at: Option<Instant>,
}

/// A cheaply cloneable handle for polling and reading repositories. Polling stops when the last handle is dropped.
#[derive(Debug, Clone)]
pub struct Sources {
    commands: mpsc::Sender<Command>,
    backend: Arc<Backend>,
    /// Cancels the operations on blocking threads when the last handle is dropped.
    _alive: Arc<tokio_util::sync::DropGuard>,
}

impl Sources {
    /// The capacity of the owner task's command queue. Senders wait when it is full.
    const QUEUE: usize = 1024;

    /// Starts the owner task. Must be called inside a tokio runtime; the process must have installed a rustls crypto
    /// provider before the first `https` repository is polled.
    pub fn start(config: SourceConfig) -> Self {
        let shutdown = CancellationToken::new();
        let backend = Arc::new(Backend::new(config, shutdown.clone()));
        let (commands, inbox) = mpsc::channel(Self::QUEUE);
        let (pollers, idle) = (BTreeMap::new(), JoinSet::new());
        let owner = PollerSupervisor { backend: Arc::clone(&backend), commands: commands.downgrade(), pollers, idle };
        tokio::spawn(owner.run(inbox, shutdown.clone()));
        tokio::spawn(Arc::clone(&backend).remove_idle_periodically());
        Self { commands, backend, _alive: Arc::new(shutdown.drop_guard()) }
    }

    /// Starts polling a `targetRevision`, or joins the existing poller. For Git, this is a branch, a tag, a full or
    /// abbreviated commit ID, a version range of tags, or `HEAD` (also if empty). For a chart, it is a version or a
    /// version range.
    ///
    /// The receiver is notified when the commit or the error changes, and after each poll that [`Self::refresh`]
    /// triggered. Polling stops when all receivers for the same repository, credentials and reference are dropped. An
    /// invalid repository or reference returns a closed receiver that contains the error.
    pub async fn subscribe(&self, repository: &Repository, reference: &str) -> watch::Receiver<RefState> {
        let target = match self.target(repository, reference) {
            Ok(target) => target,
            Err(error) => return failed(error),
        };
        let (reply, answer) = oneshot::channel();
        let sent = self.commands.send(Command::Subscribe(Box::new(target), reply)).await;
        match (sent, answer.await) {
            (Ok(()), Ok(receiver)) => receiver,
            _ => failed(SourceError::Closed),
        }
    }

    /// Triggers an immediate poll of the revisions that a push to `reference` (`refs/heads/main` or a short name) can
    /// affect, or of all the repository's revisions if it is `None`. URLs are compared with
    /// [`RepositoryUrl::location`], because a wrong match costs only a poll. Returns the number of pollers woken.
    pub async fn refresh(&self, repository_url: &str, reference: Option<&str>) -> usize {
        let (reply, answer) = oneshot::channel();
        let command = Command::Refresh {
            repository: RepositoryUrl::new(repository_url).location(),
            reference: reference.map(str::to_owned),
            reply,
        };
        match self.commands.send(command).await {
            Ok(()) => answer.await.unwrap_or(0),
            Err(_) => 0,
        }
    }

    /// Returns the files of a commit or chart version, fetching them if needed. Reads from the tree block on disk I/O,
    /// so use it on a worker thread.
    ///
    /// A mirror may have been filled with other credentials, so the server must accept these credentials once per hub
    /// start.
    pub async fn tree(&self, repository: &Repository, commit: &CommitId) -> Result<Arc<dyn Tree>, SourceError> {
        let remote = Arc::new(self.backend.admit(repository)?);
        if let Some(chart) = &remote.chart {
            let tree = self.backend.chart_tree(&remote, chart, commit).await?;
            return Ok(tree);
        }
        let tree = self.backend.tree(&remote, commit).await?;
        Ok(tree)
    }

    /// Unpacks a gzipped tar file that a user has uploaded. Returns its digest as a revision, and its files.
    ///
    /// # Errors
    /// Returns a message if the archive does not have the SHA-256 `checksum`, is invalid or exceeds a limit.
    pub async fn unpack_upload(&self, archive: Vec<u8>, checksum: &str) -> Result<(CommitId, Arc<dyn Tree>), String> {
        let (backend, expected) = (Arc::clone(&self.backend), crate::charts::ArchiveDigest::parse(checksum));
        let unpacking =
            tokio::task::spawn_blocking(move || crate::charts::unpack_upload(archive, expected, &backend.config));
        unpacking.await.map_err(|error| error.to_string())?
    }

    /// Returns the ID of an immutable revision (a full commit ID, chart version or digest) if its files are cached and
    /// these credentials may read them. Never contacts the server.
    pub async fn cached_revision(&self, repository: &Repository, revision: &str) -> Option<CommitId> {
        let remote = Arc::new(self.backend.admit(repository).ok()?);
        if let Some(chart) = &remote.chart {
            return self.backend.cached_chart_version(&remote, chart, revision).await;
        }
        let commit = CommitId::parse(revision)?;
        self.backend.has(&remote, &commit).await.then_some(commit)
    }

    /// Returns a problem of a resolved revision that does not prevent its use.
    #[must_use]
    pub fn warning(&self, repository: &Repository, commit: &CommitId) -> Option<String> {
        repository.chart.as_ref()?;
        let remote = self.backend.admit(repository).ok()?;
        self.backend.chart_warning(&remote, remote.chart.as_ref()?, commit)
    }

    /// Converts the revision string of a rendered bundle back to a [`CommitId`]. Contacts the repository only for a
    /// chart version or digest that is not cached.
    pub async fn resolve_pinned(&self, repository: &Repository, revision: &str) -> Result<CommitId, SourceError> {
        let known = if repository.chart.is_some() {
            self.cached_revision(repository, revision).await
        } else {
            CommitId::parse(revision)
        };
        match known {
            Some(commit) => Ok(commit),
            None => self.resolve(repository, revision).await,
        }
    }

    /// Returns the paths that differ between two commits, or `None` if that cannot be determined, as for chart
    /// versions. See `CommitTree::changes_since`. This is cheap while both trees are open.
    pub async fn changes(
        &self,
        repository: &Repository,
        old: &CommitId,
        new: &CommitId,
    ) -> Result<Option<BTreeSet<String>>, SourceError> {
        let remote = Arc::new(self.backend.admit(repository)?);
        if remote.chart.is_some() {
            return Ok(None);
        }
        let (old, new) = (self.backend.tree(&remote, old).await?, self.backend.tree(&remote, new).await?);
        let comparing = tokio::task::spawn_blocking(move || new.changes_since(&old));
        let compared = comparing
            .await
            .map_err(|error| error.to_string())
            .and_then(|result| result.map_err(|error| error.to_string()));
        compared.map_err(|reason| SourceError::Damaged { repository: remote.label.clone(), reason })
    }

    /// Returns the newest commit that `commit` and `base` both contain, and fetches their recent history if that is needed.
    /// Returns `None` if it is not in that history, or if a commit cannot be read.
    pub async fn fork_point(&self, repository: &Repository, commit: &CommitId, base: &CommitId) -> Option<CommitId> {
        let remote = Arc::new(self.backend.admit(repository).ok()?);
        if remote.chart.is_some() {
            return None;
        }
        let search = || async {
            let (new, old) =
                (self.backend.tree(&remote, commit).await.ok()?, self.backend.tree(&remote, base).await.ok()?);
            let (commit, base) = (commit.object_id(), base.object_id());
            let walk = move || ancestry::fork_point(&[new.repository(), old.repository()], commit, base);
            tokio::task::spawn_blocking(walk).await.ok()?.map(CommitId::from)
        };
        let found = search().await;
        if found.is_some() || matches!(remote.location, RepositoryLocation::Local(_)) {
            return found;
        }
        let (what, heads) = (format!("the history of commits {commit} and {base}"), [commit.clone(), base.clone()]);
        self.backend.fetch_on_demand(&remote, what, move |job| job.fetch_recent_history(&heads)).await.ok()?;
        search().await
    }

    /// Resolves a reference once, without starting a poller. Used for previews and one-off commands.
    pub async fn resolve(&self, repository: &Repository, reference: &str) -> Result<CommitId, SourceError> {
        let target = self.target(repository, reference)?;
        let resolved = self.backend.resolve(&target.remote, &target.wanted).await?;
        Ok(resolved.commit)
    }

    /// Returns the keys of the repositories on which an operation of their project has been waiting long for a slot.
    pub fn awaiting_slot<'a, K>(&self, repositories: impl Iterator<Item = (K, &'a Repository)>) -> Vec<K> {
        let waiting: BTreeSet<(String, String)> = self.backend.slots().waiting().iter().cloned().collect();
        if waiting.is_empty() {
            return Vec::new();
        }
        let is_waiting = |it: &Repository| it.parse().is_ok_and(|it| waiting.contains(&(it.project, it.label)));
        repositories.filter_map(|(key, repository)| is_waiting(repository).then_some(key)).collect()
    }

    /// Waits until the result of [`Self::awaiting_slot`] may have changed. Only one task is woken.
    pub async fn slot_waits_changed(&self) {
        self.backend.slots().waiting_changed().await;
    }

    /// Returns the free disk space in bytes that was too small for a recent fetch.
    #[must_use]
    pub fn lacked_disk(&self) -> Option<u64> {
        self.backend.lacked_disk()
    }

    #[must_use]
    pub fn metrics(&self) -> &SourceMetrics {
        &self.backend.config().metrics
    }

    pub(super) fn backend(&self) -> &Arc<Backend> {
        &self.backend
    }

    fn target(&self, repository: &Repository, reference: &str) -> Result<Target, SourceError> {
        let remote = self.backend.admit(repository)?;
        let (wanted, url) = match &remote.chart {
            Some(chart) => (chart.parse_revision(reference)?, &repository.url),
            None => (TargetRevision::parse(reference)?, &remote.label),
        };
        let name = RepositoryUrl::new(url).location();
        let in_registry = remote.chart.as_ref().filter(|chart| chart.is_oci).map(|chart| {
            let below = format!("{}/{}", remote.label, chart.name.trim_matches('/'));
            vec![RepositoryUrl::new(&remote.label).location(), RepositoryUrl::new(&below).location()]
        });
        Ok(Target { wanted, name, registry_names: in_registry.unwrap_or_default(), remote: Arc::new(remote) })
    }
}

/// The repository and revision that a poller polls.
#[derive(Debug, Clone)]
struct Target {
    remote: Arc<Remote>,
    wanted: TargetRevision,
    /// The repository's normalized URL.
    name: String,
    /// The normalized URLs at which a registry can have the chart or artifact: the URL itself, and `URL/CHART`.
    registry_names: Vec<String>,
}

/// Identifies a poller: repository URL, chart name, credentials fingerprint and revision.
type PollerKey = (String, String, Fingerprint, String);

impl Target {
    fn key(&self) -> PollerKey {
        let chart = self.remote.chart.as_ref().map(|chart| chart.name.clone()).unwrap_or_default();
        (self.remote.label.clone(), chart, self.remote.fingerprint(), self.wanted.text().to_owned())
    }
}

#[derive(Debug)]
enum Command {
    Subscribe(Box<Target>, oneshot::Sender<watch::Receiver<RefState>>),
    Refresh {
        repository: String,
        reference: Option<String>,
        reply: oneshot::Sender<usize>,
    },
    /// The reference of this poller has a new commit.
    Moved(PollerKey),
}

fn failed(error: SourceError) -> watch::Receiver<RefState> {
    let state = RefState { error: Some(error), read_at: Some(Instant::now()), ..RefState::default() };
    watch::channel(state).1
}

/// The task that owns the table of pollers, and starts and stops them.
struct PollerSupervisor {
    backend: Arc<Backend>,
    /// The task's own queue, for its pollers. It is weak, so that the task ends with the last handle.
    commands: mpsc::WeakSender<Command>,
    pollers: BTreeMap<PollerKey, Poller>,
    /// One task per poller, which completes when the poller's last receiver is dropped.
    idle: JoinSet<PollerKey>,
}

struct Poller {
    target: Target,
    state: watch::Sender<RefState>,
    wake: Arc<Notify>,
    stop: CancellationToken,
}

impl PollerSupervisor {
    async fn run(mut self, mut inbox: mpsc::Receiver<Command>, shutdown: CancellationToken) {
        // Cancels every poller and operation when this task ends, even if the runtime drops it.
        let _stop = shutdown.drop_guard();
        loop {
            tokio::select! {
                command = inbox.recv() => match command {
                    Some(command) => self.handle_command(command),
                    None => return,
                },
                Some(ended) = self.idle.join_next(), if !self.idle.is_empty() => {
                    if let Ok(key) = ended {
                        self.handle_idle(key);
                    }
                }
            }
        }
    }

    fn handle_command(&mut self, command: Command) {
        match command {
            Command::Subscribe(target, reply) => {
                let receiver = self.subscribe(*target);
                // The caller may have been cancelled. The receiver is then dropped with the reply.
                let _ = reply.send(receiver);
            }
            Command::Refresh { repository, reference, reply } => {
                let mut woken = 0;
                for poller in self.pollers.values() {
                    let hit = reference.as_deref().is_none_or(|reference| poller.target.wanted.affected_by(reference));
                    let mut names = std::iter::once(&poller.target.name).chain(&poller.target.registry_names);
                    if hit && names.any(|name| *name == repository) {
                        poller.wake.notify_one();
                        woken += 1;
                    }
                }
                let _ = reply.send(woken);
            }
            Command::Moved(key) => self.wake_other_spellings(&key),
        }
    }

    /// Wakes the pollers that read the same branch or tag over another URL or with other credentials, and lack its new
    /// commit. The others already share a listing with the poller `key`.
    fn wake_other_spellings(&self, key: &PollerKey) {
        let Some(moved) = self.pollers.get(key).filter(|moved| moved.target.remote.chart.is_none()) else { return };
        let new = moved.state.borrow().clone();
        for (other_key, other) in self.pollers.iter().filter(|(_, other)| other.target.name == moved.target.name) {
            let shares_listing = (&other_key.0, &other_key.2) == (&key.0, &key.2);
            let state = other.state.borrow();
            // Only the server knows which branch HEAD points to.
            let names = state.resolved.as_deref().zip(new.resolved.as_deref());
            let may_be_same = names.is_some_and(|(own, moved)| own == moved || own == "HEAD" || moved == "HEAD");
            if !shares_listing && state.error.is_none() && may_be_same && state.commit != new.commit {
                other.wake.notify_one();
            }
        }
    }

    fn subscribe(&mut self, target: Target) -> watch::Receiver<RefState> {
        let key = target.key();
        if let Some(poller) = self.pollers.get(&key) {
            return poller.state.subscribe();
        }
        let allowed = self.backend.config().max_pollers;
        if self.pollers.len() >= allowed {
            return failed(SourceError::TooManyReferences { allowed });
        }
        let (state, receiver) = watch::channel(RefState::default());
        let poller = Poller {
            target,
            state: state.clone(),
            wake: Arc::new(Notify::new()),
            stop: self.backend.shutdown().child_token(),
        };
        let task = PollTask {
            backend: Arc::clone(&self.backend),
            commands: self.commands.clone(),
            target: poller.target.clone(),
            state: state.clone(),
            wake: Arc::clone(&poller.wake),
            failures: 0,
            polls: 0,
            refreshed_at: None,
        };
        let stop = poller.stop.clone();
        tokio::spawn(async move {
            tokio::select! {
                () = stop.cancelled() => {}
                () = task.run() => {}
            }
        });
        self.watch_idle(key.clone(), state);
        self.pollers.insert(key, poller);
        receiver
    }

    fn watch_idle(&mut self, key: PollerKey, state: watch::Sender<RefState>) {
        let stop = self.backend.shutdown().clone();
        self.idle.spawn(async move {
            tokio::select! {
                () = state.closed() => {}
                () = stop.cancelled() => {}
            }
            key
        });
    }

    fn handle_idle(&mut self, key: PollerKey) {
        if self.backend.shutdown().is_cancelled() {
            return;
        }
        let Some(poller) = self.pollers.get(&key) else { return };
        if poller.state.receiver_count() > 0 {
            // A new subscriber arrived after the last receiver was dropped.
            let state = poller.state.clone();
            self.watch_idle(key, state);
            return;
        }
        poller.stop.cancel();
        self.pollers.remove(&key);
    }
}

/// The task that polls one reference until it is stopped.
struct PollTask {
    backend: Arc<Backend>,
    commands: mpsc::WeakSender<Command>,
    target: Target,
    state: watch::Sender<RefState>,
    wake: Arc<Notify>,
    failures: u32,
    polls: u64,
    /// The time of the last requested refresh.
    refreshed_at: Option<Instant>,
}

/// The number of failures after which the retry delay stops growing. It applies only to poll periods of several days.
const RETRY_DOUBLINGS_MAX: u32 = 16;
/// How long after a requested refresh failed polls are retried without backoff. The user may still be waiting for the
/// result.
const FAST_RETRY_WINDOW: Duration = Duration::from_secs(600);

impl PollTask {
    async fn run(mut self) {
        let mirror = self.backend.mirror(&self.target.remote);
        let _follower = mirror.listings.follow(self.target.remote.fingerprint(), &self.target.wanted);
        let (mut awaited, mut since) = (PollTrigger::Automatic, Instant::now());
        loop {
            let outcome = self.backend.resolve_since(&self.target.remote, &self.target.wanted, since).await;
            self.polls += 1;
            if awaited == PollTrigger::Refresh {
                self.refreshed_at = Some(since);
            }
            let pause = self.pause(&outcome);
            let before = self.state.borrow().commit.clone();
            let has_moved = before.zip(outcome.as_ref().ok()).is_some_and(|(old, new)| old != new.commit);
            self.publish(outcome, since, awaited);
            if let Some(commands) = self.commands.upgrade().filter(|_| has_moved) {
                // If the queue is full, the other pollers keep their schedule.
                let _ = commands.try_send(Command::Moved(self.target.key()));
            }
            let sleep = async {
                match pause {
                    Some(pause) => tokio::time::sleep(pause).await,
                    None => std::future::pending().await,
                }
            };
            tokio::pin!(sleep);
            (awaited, since) = loop {
                tokio::select! {
                    () = self.wake.notified() => break (PollTrigger::Refresh, Instant::now()),
                    () = &mut sleep => break (PollTrigger::Automatic, Instant::now()),
                    () = mirror.damage.notified() => break (PollTrigger::Automatic, Instant::now()),
                    () = mirror.listings.updated.notified(), if pause.is_some() => {
                        if let Some(began) = mirror.listings.newest(self.target.remote.fingerprint()) {
                            break (PollTrigger::Automatic, began);
                        }
                    }
                }
            };
        }
    }

    /// Returns the delay before the next poll, or `None` for an immutable revision that has been fetched.
    fn pause(&mut self, outcome: &Result<ResolvedRevision, SourceError>) -> Option<Duration> {
        let config = self.backend.config();
        let period = config.poll_period;
        match outcome {
            Ok(resolved) => {
                self.failures = 0;
                resolved.name.as_ref()?;
                Some(period + self.jitter(config.poll_jitter))
            }
            Err(error) if error.is_transient() => {
                let is_awaited = self.refreshed_at.is_some_and(|asked| asked.elapsed() < FAST_RETRY_WINDOW);
                let retries = if is_awaited { 0 } else { self.failures.min(RETRY_DOUBLINGS_MAX) };
                self.failures = self.failures.saturating_add(1);
                let delay = Backoff::doubling(config.retry_delay, period).delay(retries);
                Some(delay + self.jitter(delay.min(config.poll_jitter)))
            }
            Err(_) => Some(period + self.jitter(config.poll_jitter)),
        }
    }

    /// Returns a delay of up to `most` that spreads pollers over time. It is derived from a hash, so no random number
    /// generator is needed.
    fn jitter(&self, most: Duration) -> Duration {
        let mut hasher = blake3::Hasher::new();
        hasher.update(self.target.remote.label.as_bytes());
        hasher.update(self.target.wanted.text().as_bytes());
        hasher.update(&self.polls.to_le_bytes());
        hasher.update(&std::process::id().to_le_bytes());
        let share = hasher.finalize().as_bytes().first().copied().unwrap_or_default();
        most.mul_f64(f64::from(share) / 255.0)
    }

    fn publish(&self, outcome: Result<ResolvedRevision, SourceError>, began: Instant, awaited: PollTrigger) {
        let read_at = outcome.as_ref().ok().and_then(|resolved| resolved.listed_at).unwrap_or(began);
        self.state.send_if_modified(|state| {
            let first = state.read_at.replace(read_at).is_none() || awaited == PollTrigger::Refresh;
            match outcome {
                Ok(resolved) => {
                    let same = state.error.is_none() && state.commit.as_ref() == Some(&resolved.commit);
                    if !same {
                        state.changed_at = Some(read_at);
                    }
                    state.commit = Some(resolved.commit);
                    state.resolved = resolved.name;
                    state.error = None;
                    first || !same
                }
                Err(error) => {
                    tracing::warn!(revision = self.target.wanted.text(), %error, "failed to poll a repository");
                    let same = state.error.as_ref() == Some(&error);
                    if error.is_definitive() {
                        // Clear the commit, so that a later network error does not make it look valid again.
                        state.commit = None;
                    }
                    state.error = Some(error);
                    first || !same
                }
            }
        });
    }
}

/// Whether a poll was triggered by a refresh. If so, subscribers are notified even if nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PollTrigger {
    Automatic,
    Refresh,
}

//! Handles manual syncs (the `operation` field) and refreshes (the refresh annotation).
//!
//! Both must use the state of Git at the time of the request. They wait for a fresh poll while the planner continues
//! with other work.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::time::Instant;
use windlass_hub_core::{
    Command, ObjectKey, ObjectRecord, State,
    planner::{self, PendingRequest, PreparedApplication, RenderableApplication},
    rules,
    status_inputs::StatusInputs,
    windows::{self, CHANGES_MAX, HORIZON, Moment},
};
use windlass_hub_state::{calendar, repositories::Repositories};
use windlass_protocol::{
    application_status::ApplicationStatus,
    ids::NamespacedName,
    json,
    message::{BundleRef, Operation},
    resource::{APPROVE_PRUNE_OPTION, ApplicationOperation, RetryStrategy, SKIP_RECONCILE_ANNOTATION, SyncOperation},
    sources,
    status::{Condition, conditions},
};
use windlass_source::{CommitId, RefState, SourceError};

use super::{Planner, proposals::note_tried};
use crate::rendering::{self, OpenedSource, SourceRef};

/// The sync and refresh requests that are waiting for a Git poll, each with the time at which it started waiting.
#[derive(Debug)]
pub(super) struct WaitingRequests {
    since: BTreeMap<(NamespacedName, RequestKind), Instant>,
    /// The longest wait for an unreachable repository (`git.wait_seconds`). The first fetch of a repository may take
    /// longer, because only the poll's own timeout applies to it.
    limit: Duration,
}

/// The start time and timeout of one request's wait for Git.
#[derive(Clone, Copy, Debug)]
struct GitWait {
    since: Instant,
    limit: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RequestKind {
    Operation,
    Refresh,
}

/// How long a manual rollback waits for a poll of the newest commit. It is short because a Git outage must not block a
/// rollback.
const ROLLBACK_POLL_TIMEOUT: Duration = Duration::from_secs(5);

/// The outcome of handling a sync or refresh request in this pass.
enum RequestOutcome {
    /// The request has been handled.
    Done,
    /// The request is still waiting for Git. A later pass handles it.
    Later,
}

/// The result of resolving a requested sync to the manifests that it will apply.
enum ResolvedOperation {
    /// The sync can start. The commits are present if the sync used a fresh poll of the Application's own revisions.
    Begin(Box<Operation>, Option<Vec<CommitId>>),
    /// The sync must wait for a Git poll, or for its result to be planned.
    Later,
}

impl WaitingRequests {
    pub(super) const fn new(limit: Duration) -> Self {
        Self { since: BTreeMap::new(), limit }
    }

    /// Returns whether a wait that started at `since` has timed out, so that the last known Git state must be used.
    pub(super) fn is_over(&self, since: Instant) -> bool {
        since.elapsed() >= self.limit
    }

    /// Returns the earliest future time at which a waiting request times out.
    pub(super) fn next_end(&self) -> Option<Instant> {
        let now = Instant::now();
        self.since.values().map(|since| *since + self.limit).filter(|end| *end > now).min()
    }
}

impl GitWait {
    fn is_over(self) -> bool {
        self.since.elapsed() >= self.limit
    }

    fn waited(self) -> String {
        format!("the operation waited {} s for Git (git.wait_seconds)", self.since.elapsed().as_secs())
    }
}

impl Planner {
    pub(super) async fn handle_requests(&mut self, repositories: &Repositories) {
        let state = self.replica.state();
        let mut waiting = std::mem::take(&mut self.waiting.since);
        let asking = self.application_index.asking().into_iter();
        let asked: Vec<PendingRequest> = asking
            .filter_map(|name| {
                let record = state.object(&ObjectKey::application(&name)).filter(|record| !record.deleting)?;
                Some(planner::pending_requests_of(&state, &name, record))
            })
            .flatten()
            .collect();
        for asked in asked {
            let (name, what) = match &asked {
                PendingRequest::Operation { application, .. } => (application.clone(), RequestKind::Operation),
                PendingRequest::Refresh { application, .. } => (application.clone(), RequestKind::Refresh),
                PendingRequest::Terminate { application, record } => {
                    let (application, uid) = (application.clone(), record.uid.clone());
                    let operation = planner::termination();
                    self.propose("operation", Command::Operate { application, uid, operation }).await;
                    continue;
                }
            };
            let key = (name, what);
            let since = waiting.remove(&key).unwrap_or_else(Instant::now);
            let patience = GitWait { since, limit: self.waiting.limit };
            let answer = match asked {
                PendingRequest::Operation { application, record, operation } => {
                    self.begin_operation(application, record, operation, patience, repositories).await
                }
                PendingRequest::Refresh { application, record, hard } => {
                    self.refresh(application, &record, hard, patience, repositories).await
                }
                PendingRequest::Terminate { .. } => RequestOutcome::Done,
            };
            if matches!(answer, RequestOutcome::Later) {
                self.waiting.since.insert(key, since);
            }
        }
    }

    async fn begin_operation(
        &mut self,
        application: NamespacedName,
        record: Arc<ObjectRecord>,
        asked: Result<Box<ApplicationOperation>, String>,
        patience: GitWait,
        repositories: &Repositories,
    ) -> RequestOutcome {
        let uid = record.uid.clone();
        let resolved = match asked {
            // Reject the sync now. Otherwise the agent would start it unexpectedly whenever the annotation is removed.
            _ if rules::is_skipped(&record) => Err(format!(
                "cannot sync: the Application has the annotation {SKIP_RECONCILE_ANNOTATION}; remove the \
                     annotation first"
            )),
            _ if let Some(message) = pause_message(&self.replica.state(), &application) => Err(message),
            _ if let Some(message) = sync_window_message(&self.replica.state(), &application, &record) => Err(message),
            Ok(mut asked) => {
                asked.retry = asked.retry.or_else(|| own_retry(&record));
                self.resolve(&application, &record, &asked, patience, repositories).await
            }
            Err(message) => Err(message),
        };
        let state = self.replica.state();
        let asks = |record: &Arc<ObjectRecord>| record.uid == uid && planner::may_have_request(record);
        if !state.object(&ObjectKey::application(&application)).is_some_and(asks) {
            // The request was withdrawn in the meantime.
            return RequestOutcome::Done;
        }
        let command = match resolved {
            Ok(ResolvedOperation::Begin(operation, commits)) => {
                if let Some(commits) = commits {
                    self.record_polled_revision(&application, &uid, &commits).await;
                }
                Command::Operate { application, uid, operation: *operation }
            }
            Ok(ResolvedOperation::Later) => return RequestOutcome::Later,
            Err(message) => Command::RefuseOperation { application, uid, message },
        };
        self.propose("operation", command).await;
        RequestOutcome::Done
    }

    /// Resolves a requested sync to an operation and its manifests. Returns an error message if the sync is rejected.
    async fn resolve(
        &mut self,
        application: &NamespacedName,
        record: &ObjectRecord,
        asked: &ApplicationOperation,
        patience: GitWait,
        repositories: &Repositories,
    ) -> Result<ResolvedOperation, String> {
        let sync = asked.sync.clone().unwrap_or_default();
        if !sync.manifests.is_empty() {
            return Err("syncing local manifests is not supported; commit them to Git instead".to_owned());
        }
        let state = self.replica.state();
        let other = planner::with_sources(record, &sync);
        let mut render = match repositories.applications(&state).prepare(application, other.as_ref().unwrap_or(record))
        {
            PreparedApplication::Render(render) => render,
            PreparedApplication::Blocked(change) => return Err(reasons(&change.conditions)),
        };
        let earlier_version = planner::rollback_version(&state, &record.value(), asked);
        render.state_version = earlier_version.unwrap_or(render.state_version);
        let is_as_planned = other.is_none() && earlier_version.is_none();
        let begin = |bundle, commit| Ok(ResolvedOperation::Begin(Box::new(planner::operation(asked, bundle)), commit));
        let standing = state.status_inputs(application, &record.uid);
        let target = standing.assignment.and_then(|assignment| assignment.target.as_ref());
        let revisions = sources::requested_revisions(render.sources.len(), &sync.revision, &sync.revisions);
        let revisions = revisions.map_err(|error| error.to_string())?;
        let (own, named) =
            (SourceRef::followed(&render, repositories), SourceRef::with_revisions(&render, &revisions, repositories));
        let revision = sources::join(named.iter().map(|named| named.reference.as_str()));
        let is_own = is_as_planned && named == own;
        let is_shown = is_as_planned && !standing.is_failing() && standing.revision() == Some(&revision);
        if sync.sync_options.iter().any(|option| option == APPROVE_PRUNE_OPTION) && (is_shown || is_own) {
            // A prune approval applies to the manifests that the user saw, not to ones that are released later.
            let bundle = standing.assignment.and_then(|assignment| assignment.released.clone());
            return begin(bundle, None);
        }
        let part = bundle_for_partial_sync(&standing, &sync, record);
        if is_shown {
            self.still_signed(&render, &revision, repositories).await?;
            return begin(part?, None);
        }
        if !is_own {
            if planner::has_rollback_request(record) && patience.since.elapsed() < ROLLBACK_POLL_TIMEOUT {
                // Plan the newest commit first, so that the rollback quarantines it and it is not deployed afterwards.
                if self.planned_since(application, record, &own, patience.since).await.is_none() {
                    self.watches.schedule_pass();
                    return Ok(ResolvedOperation::Later);
                }
            }
            let Some(commits) = self.commits(&named, patience).await? else { return Ok(ResolvedOperation::Later) };
            return begin(Some(self.bundle_at(&render, &named, commits, repositories).await?), None);
        }
        let read = self.planned_since(application, record, &own, patience.since).await;
        let problems = conditions(record);
        if read.is_none() && patience.is_over() && !problems.is_empty() {
            // A remote input of the render cannot be fetched.
            return Err(format!("{}; {}", reasons(&problems), patience.waited()));
        }
        let mut read = read.into_iter().flatten();
        let commits = own.iter().map(|named| commit(read.next(), self.watches.state(&named.key()), patience));
        let Some(commits) = commits.collect::<Result<Option<Vec<_>>, _>>()? else {
            return Ok(ResolvedOperation::Later);
        };
        if standing.is_failing() || target.is_none() {
            return Err(reasons(&problems));
        }
        self.still_signed(&render, &sources::join(commits.iter().map(CommitId::as_str)), repositories).await?;
        begin(part?, Some(commits))
    }

    /// Verifies the signatures of `revision` again, because the keys or the project may have changed since it was
    /// planned.
    async fn still_signed(
        &self,
        render: &RenderableApplication,
        revision: &str,
        repositories: &Repositories,
    ) -> Result<(), String> {
        let reader = repositories.reader(&self.sources, &render.rules);
        for (SourceRef { repository, reference }, commit) in
            SourceRef::followed(render, repositories).iter().zip(sources::split(revision))
        {
            if let Some(commit) =
                CommitId::parse(commit).filter(|_| render.rules.requires_signatures() && repository.chart.is_none())
            {
                reader.tree(repository, reference, &commit).await.map_err(|error| error.to_string())?;
            }
        }
        Ok(())
    }

    /// Resolves the revisions that a sync request specifies. Returns `None` while a poll is pending.
    async fn commits(&mut self, named: &[SourceRef], patience: GitWait) -> Result<Option<Vec<CommitId>>, String> {
        let mut commits = Vec::new();
        for one in named {
            commits.push(match self.sources.cached_revision(&one.repository, &one.reference).await {
                // Use the cached commit, so that a hanging poll cannot block a rollback.
                Some(commit) => Some(commit),
                None => {
                    let read = self.watches.read_since(&one.repository, &one.reference, patience.since).await;
                    commit(read, self.watches.state(&one.key()), patience)?
                }
            });
        }
        Ok(SourceRef::unify(named, &commits).into_iter().collect())
    }

    /// Returns the state of each source from a poll that started at or after `since`. Returns `None` until those polls
    /// have finished and the Application has been planned with their results.
    async fn planned_since(
        &mut self,
        application: &NamespacedName,
        record: &ObjectRecord,
        named: &[SourceRef],
        since: Instant,
    ) -> Option<Vec<RefState>> {
        let mut read = Vec::new();
        for SourceRef { repository, reference } in named {
            read.push(self.watches.read_since(repository, reference, since).await);
        }
        let read: Vec<RefState> = read.into_iter().collect::<Option<_>>()?;
        if self.planned.get(application).is_some_and(|planned| planned.is_of(record) && planned.is_at(&read)) {
            return Some(read);
        }
        self.watches.schedule_pass();
        None
    }

    /// Renders an Application at the given commits, one per source, and stores the bundle on a majority of hubs.
    pub(super) async fn bundle_at(
        &self,
        render: &RenderableApplication,
        named: &[SourceRef],
        commits: Vec<CommitId>,
        repositories: &Repositories,
    ) -> Result<BundleRef, String> {
        let opened = OpenedSource::all(&repositories.reader(&self.sources, &render.rules), named, commits)
            .await
            .map_err(|error| error.to_string())?;
        let rendered = self.renderer.render(render, &opened, repositories).await;
        let rendering = rendered.map_err(|refused| refused.problems.join("; "))?;
        // From here on, the bundle is protected from garbage collection for longer than the proposal takes.
        self.renderer.replicate(&rendering.lease).await.map_err(|error| error.to_string())?;
        Ok(rendering.observed.bundle)
    }

    /// Handles a refresh request: polls the sources, and marks the refresh as done once the Application has been
    /// planned with the result.
    async fn refresh(
        &mut self,
        application: NamespacedName,
        record: &ObjectRecord,
        hard: bool,
        patience: GitWait,
        repositories: &Repositories,
    ) -> RequestOutcome {
        let state = self.replica.state();
        if !rules::is_skipped(record)
            && pause_message(&state, &application).is_none()
            && let PreparedApplication::Render(render) = repositories.applications(&state).prepare(&application, record)
        {
            let named = SourceRef::followed(&render, repositories);
            match self.planned_since(&application, record, &named, patience.since).await {
                Some(read) => {
                    // Poll errors are reported in the Application's conditions.
                    let commits = read.into_iter().map(|read| read.commit.filter(|_| read.error.is_none()));
                    if let Some(commits) = commits.collect::<Option<Vec<_>>>() {
                        self.record_polled_revision(&application, &record.uid, &commits).await;
                    }
                }
                // After the timeout, complete the refresh with the last known state.
                None if patience.is_over() => {}
                None => return RequestOutcome::Later,
            }
        }
        let uid = record.uid.clone();
        self.propose("refresh", Command::Refreshed { application, uid, hard }).await;
        RequestOutcome::Done
    }

    /// Records the polled revision so that the Application's status shows it, even if it did not change the manifests.
    async fn record_polled_revision(&self, application: &NamespacedName, uid: &str, commits: &[CommitId]) {
        if let Some(tried) =
            planner::refreshed_revision(&self.replica.state(), application, uid, &rendering::revision(commits))
        {
            note_tried(&self.replica, vec![(application.clone(), tried)]).await;
        }
    }
}

/// Returns the newest bundle if this is a dry run or a selective sync and the newest commit was rolled back manually,
/// because a full sync would deploy that bundle too. Otherwise returns `None`. Rejects the selective sync if self-heal
/// would revert it.
fn bundle_for_partial_sync(
    standing: &StatusInputs<'_>,
    sync: &SyncOperation,
    record: &ObjectRecord,
) -> Result<Option<BundleRef>, String> {
    let Some(left) = standing.rolled_back_revision().filter(|_| sync.dry_run || !sync.resources.is_empty()) else {
        return Ok(None);
    };
    let heals = json::at(&record.value(), &["spec", "syncPolicy", "automated", "selfHeal"]) == Some(&true.into());
    if heals && !sync.dry_run {
        return Err(format!(
            "commit {left} was rolled back, so selfHeal would immediately revert a sync of individual resources; \
             sync the whole Application, or turn selfHeal off"
        ));
    }
    Ok(standing.assignment.and_then(|assignment| assignment.target.clone()))
}

/// Returns the message that rejects a sync if the Application's cluster is paused.
fn pause_message(state: &State, application: &NamespacedName) -> Option<String> {
    rules::pause::PausedCluster::of_application(state, application).map(|cluster| cluster.message())
}

/// Returns the message that rejects a manual sync if the project's sync windows currently forbid it.
fn sync_window_message(state: &State, application: &NamespacedName, record: &ObjectRecord) -> Option<String> {
    let Moment { calendar, now } = calendar::moment(state);
    let windows = windows::of_application(state, record, &application.name);
    let table = (!windows.is_empty()).then(|| windows.timetable(calendar, now, now.plus(HORIZON), CHANGES_MAX))?;
    let closed = table.at(now).filter(|closed| !closed.by_hand)?;
    Some(format!("cannot sync: {}", table.blocked_message(now.max(closed.from))))
}

/// Returns the Application's `spec.syncPolicy.retry`, which applies to operations that have no retry strategy of their
/// own.
fn own_retry(record: &ObjectRecord) -> Option<RetryStrategy> {
    let retry = record.value().pointer("/spec/syncPolicy/retry").cloned()?;
    serde_json::from_value(retry).ok()
}

/// Returns the commit for a sync request, `None` to keep waiting, or an error message. `read` is the result of a poll
/// since the request, and `known` is the last known state.
fn commit(read: Option<RefState>, known: Option<RefState>, patience: GitWait) -> Result<Option<CommitId>, String> {
    match read {
        Some(RefState { error: None, commit, .. }) => Ok(commit),
        Some(RefState { error: Some(error), commit, .. }) => {
            let was_there = commit.is_some() || !matches!(error, SourceError::NotFound { .. });
            match error.is_definitive() || !error.is_transient() || !was_there {
                true => Err(error.to_string()),
                false if patience.is_over() => Err(format!("{error}; {}", patience.waited())),
                false => Ok(None),
            }
        }
        // Do not time out the first poll of a repository, which may be a large clone.
        None if patience.is_over() && known.is_some_and(|known| known.read_at.is_some()) => {
            Err(format!("the repository is not responding; {}", patience.waited()))
        }
        None => Ok(None),
    }
}

/// Returns the Application's `ComparisonError` and `InvalidSpecError` conditions.
fn conditions(record: &ObjectRecord) -> Vec<Condition> {
    let conditions = ApplicationStatus::of(&record.value()).parse_conditions();
    conditions
        .into_iter()
        .filter(|one| matches!(one.kind.as_str(), conditions::COMPARISON_ERROR | conditions::INVALID_SPEC_ERROR))
        .collect()
}

fn reasons(conditions: &[Condition]) -> String {
    let reasons: Vec<&str> = conditions.iter().map(|condition| condition.message.as_str()).collect();
    reasons.join("; ")
}

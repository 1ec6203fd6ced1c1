//! Handles manual syncs (the `operation` field) and refreshes (the refresh annotation).
//!
//! Both must use the state of Git at the time of the request. They wait for a fresh poll while the planner continues
//! with other work.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::time::Instant;
use windlass_decide::{
    agents::{agent_upgrade, version_table::AGENT_VERSIONS},
    planner::{
        self, PendingRequest, PreparedApplication, RenderableApplication,
        requests::{self, GitWait, RequestedSync, SyncSource},
        reviewed,
    },
    rollouts,
};
use windlass_hub_core::{
    Command, ObjectKey, ObjectRecord, State, changes::sync_request::is_rollback, command::BundleNotes,
    operations::operation, status_inputs::StatusInputs,
};
use windlass_hub_state::{calendar, repositories::Repositories};
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::ApplicationOperation,
    sources,
};
use windlass_protocol::message::{BundleRef, Operation};
use windlass_source::{CommitId, RefState};

use super::{
    Planner,
    proposals::note_tried,
    tracked_refs::snapshot,
    turns::{OtherRevision, lock},
};
use crate::rendering::{self, OpenedSource, Purpose, SourceRef};

/// The longest time for which a refresh waits for a render, in addition to its wait for Git. Every render has a shorter timeout.
const RENDER_WAIT_MAX: Duration = Duration::from_secs(600);

/// The sync and refresh requests that are waiting for a Git poll, each with the time at which it started waiting.
#[derive(Debug)]
pub(super) struct WaitingRequests {
    since: BTreeMap<(NamespacedName, RequestKind), Instant>,
    /// The longest wait for an unreachable repository (`git.wait_seconds`). The first fetch of a repository may take
    /// longer, because only the poll's own timeout applies to it.
    limit: Duration,
    /// The Applications whose waiting sync accepts their deferred manifests.
    accepting: BTreeSet<NamespacedName>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RequestKind {
    Operation,
    Refresh,
}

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
    Begin(Box<Operation>, BundleNotes, Option<Vec<CommitId>>),
    /// The sync must wait for a Git poll, or for its result to be planned.
    Later,
}

impl ResolvedOperation {
    /// Returns the operation with the cluster values of the bundle that was rendered for it.
    fn with_values(
        mut self,
        sync: &RequestedSync,
        status: &StatusInputs<'_>,
        rendered: Digest,
    ) -> Result<Self, String> {
        if let Self::Begin(operation, notes, _) = &mut self {
            sync.add_values(status, rendered, (operation, notes))?;
        }
        Ok(self)
    }
}

impl WaitingRequests {
    pub(super) const fn new(limit: Duration) -> Self {
        Self { since: BTreeMap::new(), limit, accepting: BTreeSet::new() }
    }

    pub(super) fn accepts_deferred(&self, application: &NamespacedName) -> bool {
        self.accepting.contains(application)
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

    fn wait(&self, since: Instant) -> GitWait {
        GitWait { elapsed: since.elapsed(), limit: self.limit }
    }
}

/// Returns whether a request is a rollback that no pending commit can undo, so that it need not wait for one.
fn is_final_rollback(state: &State, asked: &PendingRequest) -> bool {
    let PendingRequest::Operation { application, record, .. } = asked else { return false };
    let is_manual = state.assignment(application).is_some_and(|known| known.policy.automated.is_none());
    let value = record.value();
    is_manual
        && !windlass_hub_core::applications::has_automated_sync(&value)
        && !state.is_tracked(application)
        && value.pointer("/operation/sync").is_some_and(|sync| is_rollback(&value, sync))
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
                    self.propose(
                        "operation",
                        Command::Operate { application, uid, operation, notes: BundleNotes::default() },
                    )
                    .await;
                    continue;
                }
            };
            let key = (name, what);
            if self.background.delays_requests(&key.0) && !is_final_rollback(&state, &asked) {
                self.waiting.since.extend(waiting.remove_entry(&key));
                continue;
            }
            let is_new = !waiting.contains_key(&key);
            let since = waiting.remove(&key).unwrap_or_else(Instant::now);
            let answer = match asked {
                PendingRequest::Operation { application, record, operation } => {
                    self.begin_operation(application, record, operation, since, repositories).await
                }
                PendingRequest::Refresh { application, record, hard } => {
                    if hard && is_new {
                        self.renderer.refresh_plugins(&application, &record.uid);
                    }
                    if is_new && (hard || record.status_flags().has_comparison_error) {
                        self.renderer.end_backoff(&application);
                        // Planning also stores the target's manifests again if they are missing.
                        self.tracker.invalidate(&application);
                        self.watches.schedule_pass();
                    }
                    self.refresh(application, &record, hard, since, repositories).await
                }
                PendingRequest::Terminate { .. } => RequestOutcome::Done,
            };
            if matches!(answer, RequestOutcome::Later) {
                self.waiting.since.insert(key, since);
            }
        }
        let WaitingRequests { since, accepting, .. } = &mut self.waiting;
        for name in accepting.extract_if(.., |name| !since.contains_key(&(name.clone(), RequestKind::Operation))) {
            if state.object(&ObjectKey::application(&name)).is_some_and(|record| !record.deleting) {
                // The next plan restores the automatic deployments that have waited for the request.
                self.tracker.invalidate(&name);
                self.watches.schedule_pass();
            }
        }
    }

    async fn begin_operation(
        &mut self,
        application: NamespacedName,
        record: Arc<ObjectRecord>,
        asked: Result<Box<ApplicationOperation>, String>,
        since: Instant,
        repositories: &Repositories,
    ) -> RequestOutcome {
        let uid = record.uid.clone();
        let state = self.replica.state();
        let asks = |record: &Arc<ObjectRecord>| record.uid == uid && planner::may_have_request(record);
        let is_withdrawn = |state: &State| !state.object(&ObjectKey::application(&application)).is_some_and(asks);
        if is_withdrawn(&state) {
            return RequestOutcome::Done;
        }
        let admitted = requests::admit(&state, (&application, &record), asked, calendar::moment(&state));
        let asked = match admitted {
            Ok(admitted) => admitted,
            Err(message) => {
                self.propose("operation", Command::RefuseOperation { application, uid, message }).await;
                return RequestOutcome::Done;
            }
        };
        let resolved = self.resolve(&application, &record, &asked, since, repositories).await;
        let resolved = resolved.and_then(|resolved| self.keep_to_review(&application, &record, &asked, resolved));
        let resolved = match resolved {
            Ok(ResolvedOperation::Begin(mut operation, notes, commits)) => {
                let recorded = Box::pin(self.record_agent_version(&application, &mut operation)).await;
                recorded.map(|()| ResolvedOperation::Begin(operation, notes, commits))
            }
            other => other,
        };
        let state = self.replica.state();
        if is_withdrawn(&state) {
            return RequestOutcome::Done;
        }
        let render = self.published.borrow().render(&application, &record);
        if resolved.is_ok() && !rollouts::is_tracked_at(&state, &application, &render) && !self.waiting.is_over(since) {
            self.watches.schedule_pass();
            return RequestOutcome::Later;
        }
        let started = match resolved {
            Ok(ResolvedOperation::Begin(operation, notes, commits)) => {
                requests::start(&state, (&application, &record), (*operation, notes), calendar::moment(&state))
                    .map(|command| (command, commits))
            }
            Ok(ResolvedOperation::Later) => return RequestOutcome::Later,
            Err(message) => Err(message),
        };
        let command = match started {
            Ok((command, commits)) => {
                if let Some(commits) = commits {
                    self.record_polled_revision(&application, &uid, &commits).await;
                }
                if planner::keeps_rejected_change(&record) {
                    // The sync may end the rollback that the newest manifests wait for.
                    self.tracker.invalidate(&application);
                    self.watches.schedule_pass();
                }
                command
            }
            Err(message) => Command::RefuseOperation { application, uid, message },
        };
        self.propose("operation", command).await;
        RequestOutcome::Done
    }

    /// Sets the agent version that a sync's bundle needs. A bundle from the history has only its digest.
    async fn record_agent_version(
        &self,
        application: &NamespacedName,
        operation: &mut Operation,
    ) -> Result<(), String> {
        let Some(bundle) = &mut operation.bundle else { return Ok(()) };
        bundle.min_agent_version = match self.renderer.manifests(&bundle.digest).await {
            Ok(manifests) => AGENT_VERSIONS.of_manifests(&manifests),
            Err(_) => agent_upgrade::assigned_bundle(&self.replica.state(), application, bundle)?.min_agent_version,
        };
        Ok(())
    }

    /// Rejects a sync that would apply other manifests than those that its user reviewed.
    fn keep_to_review(
        &self,
        application: &NamespacedName,
        record: &ObjectRecord,
        asked: &ApplicationOperation,
        mut resolved: ResolvedOperation,
    ) -> Result<ResolvedOperation, String> {
        if let ResolvedOperation::Begin(operation, _, commits) = &mut resolved {
            let (state, polled) = (self.replica.state(), commits.as_deref().map(rendering::revision));
            let status = state.status_inputs(application, &record.uid);
            reviewed::pin((record, &status), asked, polled.as_deref(), operation).map_err(|error| error.to_string())?;
        }
        Ok(resolved)
    }

    /// Resolves a requested sync to an operation and its manifests. Returns an error message if the sync is rejected.
    async fn resolve(
        &mut self,
        application: &NamespacedName,
        record: &ObjectRecord,
        asked: &ApplicationOperation,
        since: Instant,
        repositories: &Repositories,
    ) -> Result<ResolvedOperation, String> {
        let state = self.replica.state();
        let requested =
            RequestedSync::prepare(&state, &repositories.applications(&state), (application, record), asked)?;
        let RequestedSync { render, sync, .. } = &requested;
        let status = state.status_inputs(application, &record.uid);
        let revisions = sources::requested_revisions(render.sources.len(), &sync.revision, &sync.revisions);
        let revisions = revisions.map_err(|error| error.to_string())?;
        let own = SourceRef::followed(render, repositories);
        let named = SourceRef::with_revisions(render, &revisions, repositories);
        let revision = sources::join(named.iter().map(|named| named.reference.as_str()));
        let source = requested.source(&status, &revision, named == own);
        // The signatures of every other source are verified below.
        let requirement = render.requirement.filter(|_| !matches!(source, SyncSource::Released(_)));
        let begin = |bundle: Option<BundleRef>, commit| match requests::replaced_output_message(
            &state,
            (application, record),
            asked,
            &revision,
            bundle.as_ref(),
        ) {
            Some(message) => Err(message),
            None => {
                let begun = requests::restore_release(&state, (application, record), asked, operation(asked, bundle))?;
                let requirement = requirement.filter(|_| begun.bundle.is_some());
                let notes = BundleNotes { requirement, ..BundleNotes::default() };
                Ok(ResolvedOperation::Begin(Box::new(begun), notes, commit))
            }
        };
        let later = || Ok(ResolvedOperation::Later);
        if matches!(source, SyncSource::Shown | SyncSource::Newest)
            && (requests::takes_deferred_manifests(&state, (application, record), sync)
                || requests::takes_deferred_names(&status, record))
            && !self.accept_deferred(application, record, since)?
        {
            return later();
        }
        match source {
            SyncSource::Released(bundle) => begin(bundle, None),
            SyncSource::Shown => {
                let Some(()) = self.still_signed(render, &revision, repositories).await? else { return later() };
                begin(requested.partial_bundle(&status, record)?, None)
            }
            SyncSource::Other => {
                if self.waiting.wait(since).awaits_newest(record)
                    && self.planned_since(application, record, &own, since).await.is_none()
                {
                    self.watches.schedule_pass();
                    return later();
                }
                let found = self.other_bundle((record, asked), render, (&named, since), repositories).await?;
                let Some(bundle) = found else { return later() };
                self.check_withheld_secrets(render, &bundle).await?;
                let resolved = begin(Some(bundle.clone()), None)?;
                self.check_rollback((record, asked), render, &bundle, &resolved).await?;
                resolved.with_values(&requested, &status, bundle.digest)
            }
            SyncSource::Newest => {
                let Some(commits) = self.planned_commits(application, record, &own, since).await? else {
                    return later();
                };
                if let Some(message) = requests::unrendered_message(&status, record) {
                    return Err(message);
                }
                let newest = rendering::revision(&commits);
                let Some(()) = self.still_signed(render, &newest, repositories).await? else { return later() };
                begin(requested.partial_bundle(&status, record)?, Some(commits))
            }
        }
    }

    /// Rejects a `bundle` with Secrets that the destination must not receive.
    async fn check_withheld_secrets(&self, render: &RenderableApplication, bundle: &BundleRef) -> Result<(), String> {
        let Some(withheld) = &render.withheld else { return Ok(()) };
        let manifests = self.renderer.manifests(&bundle.digest).await.map_err(|error| error.to_string())?;
        let kinds = windlass_model::kinds::ManifestKind::of_all(&manifests);
        withheld.denial(&bundle.digest, &kinds).map_or(Ok(()), Err)
    }

    /// Rejects a rollback whose `bundle` the project denies, or that is not the one that an earlier Windlass version deployed.
    async fn check_rollback(
        &self,
        (record, asked): (&ObjectRecord, &ApplicationOperation),
        render: &RenderableApplication,
        bundle: &BundleRef,
        resolved: &ResolvedOperation,
    ) -> Result<(), String> {
        let Some(sync) = asked.sync.as_ref().filter(|sync| is_rollback(&record.value(), &serde_json::json!(sync)))
        else {
            return Ok(());
        };
        if sync.resources.is_empty() {
            let manifests = self.renderer.manifests(&bundle.digest).await.unwrap_or_default();
            planner::rollback_denial(render, &manifests).map_or(Ok(()), Err)?;
        }
        match resolved {
            ResolvedOperation::Begin(operation, ..) if operation.bundle.as_ref() == Some(bundle) => {
                self.deployed.check_rendering((&self.replica.state(), render.application(), record), asked, bundle)
            }
            // A gated Application gets the bundle of its recorded release instead.
            ResolvedOperation::Begin(..) | ResolvedOperation::Later => Ok(()),
        }
    }

    /// Returns the stored manifests of a rollback, or renders the revisions that a request names.
    async fn other_bundle(
        &mut self,
        (record, asked): (&ObjectRecord, &ApplicationOperation),
        render: &RenderableApplication,
        (named, since): (&[SourceRef], Instant),
        repositories: &Repositories,
    ) -> OtherRevision {
        if let Some(stored) = self.deployed.restore(&self.replica.state(), record, asked, render).await {
            return Ok(Some(stored));
        }
        let Some(commits) = self.commits(named, since).await? else { return Ok(None) };
        let Some(bundle) = self.bundle_at(render, named, commits, repositories).await? else { return Ok(None) };
        self.admit_revision(render, record, asked, &bundle).map(|()| Some(bundle))
    }

    /// Returns the newest commit of each source, or `None` until the Application has been planned after a fresh poll.
    async fn planned_commits(
        &mut self,
        application: &NamespacedName,
        record: &ObjectRecord,
        own: &[SourceRef],
        since: Instant,
    ) -> Result<Option<Vec<CommitId>>, String> {
        let read = self.planned_since(application, record, own, since).await;
        if read.is_none()
            && let Some(message) = self.waiting.wait(since).unplanned_message(record)
        {
            return Err(message);
        }
        let mut read = read.into_iter().flatten();
        own.iter().map(|source| self.commit(source, read.next().as_ref(), since)).collect()
    }

    /// Makes the manifests that wait since a rollback the target of an Application that a user syncs. Returns whether
    /// the sync can go on.
    fn accept_deferred(
        &mut self,
        application: &NamespacedName,
        record: &ObjectRecord,
        since: Instant,
    ) -> Result<bool, String> {
        if self.waiting.accepting.insert(application.clone()) {
            self.tracker.invalidate(application);
            self.watches.schedule_pass();
        } else if self.tracker.is_planned(application, record) {
            let state = self.replica.state();
            return requests::unrendered_message(&state.status_inputs(application, &record.uid), record)
                .map_or(Ok(true), Err);
        }
        self.waiting.wait(since).unplanned_message(record).map_or(Ok(false), Err)
    }

    /// Returns the commit of one source for a sync request, or `None` to keep waiting. `read` is the result of a poll
    /// since the request.
    fn commit(&self, source: &SourceRef, read: Option<&RefState>, since: Instant) -> Result<Option<CommitId>, String> {
        let was_polled = self.watches.state(&source.key()).is_some_and(|known| known.read_at.is_some());
        self.waiting.wait(since).commit(read.map(snapshot), was_polled)
    }

    /// Verifies the signatures of `revision` again, because the keys or the project may have changed since it was
    /// planned. Returns `None` while that continues in the background.
    async fn still_signed(
        &self,
        render: &RenderableApplication,
        revision: &str,
        repositories: &Repositories,
    ) -> Result<Option<()>, String> {
        if render.rules.charts.is_some() {
            // Only a render finds the charts that the sources depend on. Its result is normally cached.
            let (named, mut commits) = (SourceRef::followed(render, repositories), Vec::new());
            for (source, pinned) in named.iter().zip(sources::split(revision)) {
                let resolved = Box::pin(self.sources.resolve_pinned(&source.repository, pinned)).await;
                commits.push(resolved.map_err(|error| error.to_string())?);
            }
            return Ok(Box::pin(self.bundle_at(render, &named, commits, repositories)).await?.map(drop));
        }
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
        Ok(Some(()))
    }

    /// Resolves the revisions that a sync request specifies. Returns `None` while a poll is pending.
    async fn commits(&mut self, named: &[SourceRef], since: Instant) -> Result<Option<Vec<CommitId>>, String> {
        let mut commits = Vec::new();
        for one in named {
            commits.push(match self.sources.cached_revision(&one.repository, &one.reference).await {
                // Use the cached commit, so that a hanging poll cannot block a rollback.
                Some(commit) => Some(commit),
                None => {
                    let read = self.watches.read_since(&one.repository, &one.reference, since).await;
                    self.commit(one, read.as_ref(), since)?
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
        if self.tracker.is_planned_at(application, record, &read.iter().map(snapshot).collect::<Vec<_>>()) {
            return Some(read);
        }
        self.watches.schedule_pass();
        None
    }

    /// Renders an Application at the given commits, one per source, and stores the bundle on a majority of hubs.
    /// Returns `None` while a plugin runs, or the render continues in the background.
    pub(super) async fn bundle_at(
        &self,
        render: &RenderableApplication,
        named: &[SourceRef],
        commits: Vec<CommitId>,
        repositories: &Repositories,
    ) -> OtherRevision {
        let turn = (render.project.as_str(), Digest::of(format!("{render:?} {commits:?}").as_bytes()));
        let (renderer, reader) = (self.renderer.clone(), repositories.reader(&self.sources, &render.rules));
        let (render, named, repositories) = (render.clone(), named.to_vec(), repositories.clone());
        let rendering = async move {
            let opened = OpenedSource::all(&reader, &named, commits).await.map_err(|error| error.to_string())?;
            let rendered = renderer.try_render(&render, &opened, &repositories, Purpose::OtherRevision).await;
            let Some(rendering) = rendered.map_err(|refused| refused.problems.join("; "))? else { return Ok(None) };
            // From here on, the bundle is protected from garbage collection for longer than the proposal takes.
            renderer.replicate(&rendering.lease).await.map_err(|error| error.to_string())?;
            Ok(Some(rendering.observed.bundle))
        };
        self.render_in_turn(turn, Box::pin(rendering)).await
    }

    /// Rejects a sync to another revision whose manifests exceed the project's quota, unless it is a rollback.
    fn admit_revision(
        &self,
        render: &RenderableApplication,
        record: &ObjectRecord,
        asked: &ApplicationOperation,
        bundle: &BundleRef,
    ) -> Result<(), String> {
        let (content, application) = (self.renderer.stored_content(), (render.application(), &*render.project));
        let admitted = lock(self.admission()).admit_bundle(content, application, bundle.digest);
        let sync = || serde_json::to_value(&asked.sync).unwrap_or_default();
        admitted
            .or_else(|refusal| if is_rollback(&record.value(), &sync()) { Ok(()) } else { Err(refusal.to_string()) })
    }

    /// Handles a refresh request: polls the sources, and marks the refresh as done once the Application has been
    /// planned with the result.
    async fn refresh(
        &mut self,
        application: NamespacedName,
        record: &ObjectRecord,
        hard: bool,
        since: Instant,
        repositories: &Repositories,
    ) -> RequestOutcome {
        let state = self.replica.state();
        if requests::refresh_polls(&state, &application, record)
            && !self.tracker.would_reinstall(&state, &application, record)
            && let PreparedApplication::Render(render) = repositories.applications(&state).prepare(&application, record)
        {
            let named = SourceRef::followed(&render, repositories);
            match self.planned_since(&application, record, &named, since).await {
                Some(read) => {
                    // Poll errors are reported in the Application's conditions.
                    let commits = read.into_iter().map(|read| read.commit.filter(|_| read.error.is_none()));
                    if let Some(commits) = commits.collect::<Option<Vec<_>>>() {
                        self.record_polled_revision(&application, &record.uid, &commits).await;
                    }
                }
                None if self.waiting.is_over(since) => {
                    // A client takes a finished refresh without an error for proof that the status has the newest commit.
                    named.iter().for_each(|source| self.watches.mark_overdue(&source.key(), since, self.waiting.limit));
                    if !record.status_flags().has_comparison_error
                        && since.elapsed() < self.waiting.limit + RENDER_WAIT_MAX
                    {
                        return RequestOutcome::Later;
                    }
                }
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

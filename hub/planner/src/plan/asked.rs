//! What people ask for: syncs by the `operation` field, fresh comparisons by annotation. Both mean what Git holds when they are asked:
//! its answer is waited for, while the planner goes on with everything else.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::time::Instant;
use windlass_hub_core::{
    Command, ObjectKey, ObjectRecord, State,
    planner::{self, Asked, Prepared, ToRender},
    rules,
    standing::Standing,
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
use crate::rendering::{self, Named, Opened};

/// Since when each Application is asked for something that waits for Git.
#[derive(Debug)]
pub(super) struct Waiting {
    since: BTreeMap<(NamespacedName, What), Instant>,
    /// `git.wait_seconds`: Git that cannot be reached holds nobody up for longer. A repository that is read for the first time may take
    /// more: its poll has a limit of its own.
    limit: Duration,
}

/// How long somebody has waited.
#[derive(Clone, Copy, Debug)]
struct Patience {
    since: Instant,
    limit: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum What {
    Operation,
    Refresh,
}

/// Longest wait of somebody who goes back, for Git to say what is newest: Git may be what is down.
const GOING_BACK: Duration = Duration::from_secs(5);

/// What comes of a request in this pass.
enum Answer {
    /// It is answered.
    Done,
    /// A later pass will know.
    Later,
}

/// What an operation comes to.
enum Resolved {
    /// It can begin; these commits were looked at for it.
    Begin(Box<Operation>, Option<Vec<CommitId>>),
    /// Git has not answered yet.
    Later,
}

impl Waiting {
    pub(super) const fn new(limit: Duration) -> Self {
        Self { since: BTreeMap::new(), limit }
    }

    /// Whether somebody who has waited since then gets what is known.
    pub(super) fn is_over(&self, since: Instant) -> bool {
        since.elapsed() >= self.limit
    }

    /// When the patience of somebody who waits ends.
    pub(super) fn next_end(&self) -> Option<Instant> {
        let now = Instant::now();
        self.since.values().map(|since| *since + self.limit).filter(|end| *end > now).min()
    }
}

impl Patience {
    fn is_over(self) -> bool {
        self.since.elapsed() >= self.limit
    }

    fn waited(self) -> String {
        format!("the operation waited {} s for Git (git.wait_seconds)", self.since.elapsed().as_secs())
    }
}

impl Planner {
    pub(super) async fn answer_requests(&mut self, repositories: &Repositories) {
        let state = self.replica.state();
        let mut waiting = std::mem::take(&mut self.waiting.since);
        let asking = self.noticed.asking().into_iter();
        let asked: Vec<Asked> = asking
            .filter_map(|name| {
                let record = state.object(&ObjectKey::application(&name)).filter(|record| !record.deleting)?;
                Some(planner::asked_of(&state, &name, record))
            })
            .flatten()
            .collect();
        for asked in asked {
            let (name, what) = match &asked {
                Asked::Operation { application, .. } => (application.clone(), What::Operation),
                Asked::Refresh { application, .. } => (application.clone(), What::Refresh),
                Asked::Terminate { application, record } => {
                    let (application, uid) = (application.clone(), record.uid.clone());
                    let operation = planner::termination();
                    self.propose("operation", Command::Operate { application, uid, operation }).await;
                    continue;
                }
            };
            let key = (name, what);
            let since = waiting.remove(&key).unwrap_or_else(Instant::now);
            let patience = Patience { since, limit: self.waiting.limit };
            let answer = match asked {
                Asked::Operation { application, record, operation } => {
                    self.begin_operation(application, record, operation, patience, repositories).await
                }
                Asked::Refresh { application, record, hard } => {
                    self.refresh(application, &record, hard, patience, repositories).await
                }
                Asked::Terminate { .. } => Answer::Done,
            };
            if matches!(answer, Answer::Later) {
                self.waiting.since.insert(key, since);
            }
        }
    }

    async fn begin_operation(
        &mut self,
        application: NamespacedName,
        record: Arc<ObjectRecord>,
        asked: Result<Box<ApplicationOperation>, String>,
        patience: Patience,
        repositories: &Repositories,
    ) -> Answer {
        let uid = record.uid.clone();
        let resolved = match asked {
            // Its agent would begin it some day, when the annotation goes and nobody remembers.
            _ if rules::is_skipped(&record) => {
                Err(format!("the Application is left alone: it has the annotation {SKIP_RECONCILE_ANNOTATION}"))
            }
            _ if let Some(message) = pause_message(&self.replica.state(), &application) => Err(message),
            _ if let Some(message) = closed(&self.replica.state(), &application, &record) => Err(message),
            Ok(mut asked) => {
                asked.retry = asked.retry.or_else(|| own_retry(&record));
                self.resolve(&application, &record, &asked, patience, repositories).await
            }
            Err(message) => Err(message),
        };
        let state = self.replica.state();
        let asks = |record: &Arc<ObjectRecord>| record.uid == uid && planner::may_ask(record);
        if !state.object(&ObjectKey::application(&application)).is_some_and(asks) {
            // Somebody took it back in the meantime.
            return Answer::Done;
        }
        let command = match resolved {
            Ok(Resolved::Begin(operation, commits)) => {
                if let Some(commits) = commits {
                    self.look_at(&application, &uid, &commits).await;
                }
                Command::Operate { application, uid, operation: *operation }
            }
            Ok(Resolved::Later) => return Answer::Later,
            Err(message) => Command::RefuseOperation { application, uid, message },
        };
        self.propose("operation", command).await;
        Answer::Done
    }

    /// The operation, or why it cannot be.
    async fn resolve(
        &mut self,
        application: &NamespacedName,
        record: &ObjectRecord,
        asked: &ApplicationOperation,
        patience: Patience,
        repositories: &Repositories,
    ) -> Result<Resolved, String> {
        let sync = asked.sync.clone().unwrap_or_default();
        if !sync.manifests.is_empty() {
            return Err("syncing local manifests is not supported: commit them".to_owned());
        }
        let state = self.replica.state();
        let other = planner::with_sources(record, &sync);
        let mut render = match repositories.applications(&state).prepare(application, other.as_ref().unwrap_or(record))
        {
            Prepared::Render(render) => render,
            Prepared::Blocked(change) => return Err(reasons(&change.conditions)),
        };
        let earlier_version = planner::rollback_version(&state, &record.value(), asked);
        render.state_version = earlier_version.unwrap_or(render.state_version);
        let is_as_planned = other.is_none() && earlier_version.is_none();
        let begin = |bundle, commit| Ok(Resolved::Begin(Box::new(planner::operation(asked, bundle)), commit));
        let standing = state.standing(application, &record.uid);
        let target = standing.assignment.and_then(|assignment| assignment.target.as_ref());
        let revisions = sources::asked(render.sources.len(), &sync.revision, &sync.revisions);
        let revisions = revisions.map_err(|error| error.to_string())?;
        let (own, named) = (Named::followed(&render, repositories), Named::asked(&render, &revisions, repositories));
        let revision = sources::join(named.iter().map(|named| named.reference.as_str()));
        let is_own = is_as_planned && named == own;
        let is_shown = is_as_planned && !standing.is_failing() && standing.revision() == Some(&revision);
        if sync.sync_options.iter().any(|option| option == APPROVE_PRUNE_OPTION) && (is_shown || is_own) {
            // An approval is for what its author saw, not for what may be released until it is applied.
            let bundle = standing.assignment.and_then(|assignment| assignment.released.clone());
            return begin(bundle, None);
        }
        let part = part_of_newest(&standing, &sync, record);
        if is_shown {
            self.still_signed(&render, &revision, repositories).await?;
            return begin(part?, None);
        }
        if !is_own {
            if planner::asks_to_go_back(record) && patience.since.elapsed() < GOING_BACK {
                // What is newest now is what they go back from: it is known before, so that it is not deployed after.
                if self.planned_since(application, record, &own, patience.since).await.is_none() {
                    self.watches.look_again();
                    return Ok(Resolved::Later);
                }
            }
            let Some(commits) = self.commits(&named, patience).await? else { return Ok(Resolved::Later) };
            return begin(Some(self.bundle_at(&render, &named, commits, repositories).await?), None);
        }
        let read = self.planned_since(application, record, &own, patience.since).await;
        let problems = conditions(record);
        if read.is_none() && patience.is_over() && !problems.is_empty() {
            // Something that is needed cannot be fetched.
            return Err(format!("{}; {}", reasons(&problems), patience.waited()));
        }
        let mut read = read.into_iter().flatten();
        let commits = own.iter().map(|named| commit(read.next(), self.watches.state(&named.key()), patience));
        let Some(commits) = commits.collect::<Result<Option<Vec<_>>, _>>()? else { return Ok(Resolved::Later) };
        if standing.is_failing() || target.is_none() {
            return Err(reasons(&problems));
        }
        self.still_signed(&render, &sources::join(commits.iter().map(CommitId::as_str)), repositories).await?;
        begin(part?, Some(commits))
    }

    /// Keys and project may have changed since a revision was planned.
    async fn still_signed(&self, render: &ToRender, revision: &str, repositories: &Repositories) -> Result<(), String> {
        let reader = repositories.reader(&self.sources, &render.rules);
        for (Named { repository, reference }, commit) in
            Named::followed(render, repositories).iter().zip(sources::split(revision))
        {
            if let Some(commit) =
                CommitId::parse(commit).filter(|_| render.rules.has_demands() && repository.chart.is_none())
            {
                reader.tree(repository, reference, &commit).await.map_err(|error| error.to_string())?;
            }
        }
        Ok(())
    }

    /// The commits that somebody has named; `None` while one is awaited.
    async fn commits(&mut self, named: &[Named], patience: Patience) -> Result<Option<Vec<CommitId>>, String> {
        let mut commits = Vec::new();
        for one in named {
            commits.push(match self.sources.held(&one.repository, &one.reference).await {
                // A poll that hangs holds up nobody who goes back.
                Some(commit) => Some(commit),
                None => {
                    let read = self.watches.read_since(&one.repository, &one.reference, patience.since).await;
                    commit(read, self.watches.state(&one.key()), patience)?
                }
            });
        }
        Ok(Named::agreed(named, &commits).into_iter().collect())
    }

    /// What an Application's sources name, as Git had it at `since` or later, once the Application is planned for it.
    async fn planned_since(
        &mut self,
        application: &NamespacedName,
        record: &ObjectRecord,
        named: &[Named],
        since: Instant,
    ) -> Option<Vec<RefState>> {
        let mut read = Vec::new();
        for Named { repository, reference } in named {
            read.push(self.watches.read_since(repository, reference, since).await);
        }
        let read: Vec<RefState> = read.into_iter().collect::<Option<_>>()?;
        if self.seen.get(application).is_some_and(|planned| planned.is_of(record) && planned.is_at(&read)) {
            return Some(read);
        }
        self.watches.look_again();
        None
    }

    /// Renders an Application at commits that somebody asked for, one for each source.
    pub(super) async fn bundle_at(
        &self,
        render: &ToRender,
        named: &[Named],
        commits: Vec<CommitId>,
        repositories: &Repositories,
    ) -> Result<BundleRef, String> {
        let opened = Opened::all(&repositories.reader(&self.sources, &render.rules), named, commits)
            .await
            .map_err(|error| error.to_string())?;
        let rendered = self.renderer.render(render, &opened, repositories).await;
        let rendering = rendered.map_err(|refused| refused.problems.join("; "))?;
        // Kept from collection from here on, longer than the proposal takes.
        self.renderer.secure(&rendering.lease).await.map_err(|error| error.to_string())?;
        Ok(rendering.observed.bundle)
    }

    /// Polls the source, and says that the refresh is done once the Application is planned for what the poll found.
    async fn refresh(
        &mut self,
        application: NamespacedName,
        record: &ObjectRecord,
        hard: bool,
        patience: Patience,
        repositories: &Repositories,
    ) -> Answer {
        let state = self.replica.state();
        if !rules::is_skipped(record)
            && pause_message(&state, &application).is_none()
            && let Prepared::Render(render) = repositories.applications(&state).prepare(&application, record)
        {
            let named = Named::followed(&render, repositories);
            match self.planned_since(&application, record, &named, patience.since).await {
                Some(read) => {
                    // Of an error the conditions tell.
                    let commits = read.into_iter().map(|read| read.commit.filter(|_| read.error.is_none()));
                    if let Some(commits) = commits.collect::<Option<Vec<_>>>() {
                        self.look_at(&application, &record.uid, &commits).await;
                    }
                }
                // Who waits long enough gets what is known.
                None if patience.is_over() => {}
                None => return Answer::Later,
            }
        }
        let uid = record.uid.clone();
        self.propose("refresh", Command::Refreshed { application, uid, hard }).await;
        Answer::Done
    }

    /// Who asks sees the commit that was looked at, also where it gives nothing new.
    async fn look_at(&self, application: &NamespacedName, uid: &str, commits: &[CommitId]) {
        if let Some(tried) = planner::looked_at(&self.replica.state(), application, uid, &rendering::revision(commits))
        {
            note_tried(&self.replica, vec![(application.clone(), tried)]).await;
        }
    }
}

/// The newest bundle for a dry run or a sync of single objects while a person has gone back from it: a sync of everything would deploy
/// that, too.
fn part_of_newest(
    standing: &Standing<'_>,
    sync: &SyncOperation,
    record: &ObjectRecord,
) -> Result<Option<BundleRef>, String> {
    let Some(left) = standing.left_commit().filter(|_| sync.dry_run || !sync.resources.is_empty()) else {
        return Ok(None);
    };
    let heals = json::at(&record.value(), &["spec", "syncPolicy", "automated", "selfHeal"]) == Some(&true.into());
    if heals && !sync.dry_run {
        return Err(format!(
            "somebody went back from commit {left}, and selfHeal would take single objects of it back at once: sync the whole Application, \
             or turn selfHeal off"
        ));
    }
    Ok(standing.assignment.and_then(|assignment| assignment.target.clone()))
}

/// Returns the reason why an Application is not synced if its cluster is paused.
fn pause_message(state: &State, application: &NamespacedName) -> Option<String> {
    rules::pause::PausedCluster::of_application(state, application).map(|cluster| cluster.message())
}

/// Why nobody may sync an Application now, if its project's windows say so.
fn closed(state: &State, application: &NamespacedName, record: &ObjectRecord) -> Option<String> {
    let Moment { calendar, now } = calendar::moment(state);
    let windows = windows::of_application(state, record, &application.name);
    let table = (!windows.is_empty()).then(|| windows.timetable(calendar, now, now.plus(HORIZON), CHANGES_MAX))?;
    let closed = table.at(now).filter(|closed| !closed.by_hand)?;
    Some(format!("cannot sync: {}", table.sentence(now.max(closed.from))))
}

/// `spec.syncPolicy.retry`, which holds for operations that say nothing about it.
fn own_retry(record: &ObjectRecord) -> Option<RetryStrategy> {
    let retry = record.value().pointer("/spec/syncPolicy/retry").cloned()?;
    serde_json::from_value(retry).ok()
}

/// The commit that a reference names, from what was read since somebody asked and what was known before; `None` while it is worth
/// waiting.
fn commit(read: Option<RefState>, known: Option<RefState>, patience: Patience) -> Result<Option<CommitId>, String> {
    match read {
        Some(RefState { error: None, commit, .. }) => Ok(commit),
        Some(RefState { error: Some(error), commit, .. }) => {
            let was_there = commit.is_some() || !matches!(error, SourceError::NotFound { .. });
            match error.is_answer() || !error.is_transient() || !was_there {
                true => Err(error.to_string()),
                false if patience.is_over() => Err(format!("{error}; {}", patience.waited())),
                false => Ok(None),
            }
        }
        // What was never read may be large.
        None if patience.is_over() && known.is_some_and(|known| known.read_at.is_some()) => {
            Err(format!("the repository does not answer; {}", patience.waited()))
        }
        None => Ok(None),
    }
}

/// What stands against an Application, as its status says.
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

//! Renders the Applications that may have changed, and proposes their new manifests.
//!
//! An Application is planned again when its object, project, destination or commit changes.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use tokio::time::Instant;
use windlass_hub_core::{
    ObjectKey, ObjectRecord, State,
    command::TargetChange,
    planner::{
        self, ApplicationRender, Applications, OutdatedTarget, PreparedApplication, RenderableApplication,
        SourceResolution,
    },
    rules,
    state::Rerendered,
};
use windlass_hub_state::repositories::Repositories;
use windlass_protocol::{
    ids::{Digest, NamespacedName},
    message::BundleRef,
    resource::Kind,
    sources,
    status::{Condition, UNREAD, conditions},
};
use windlass_source::{CommitId, RefState, Repository, SourceError, Sources};
use windlass_store::blobs::BlobLease;

use super::{
    Planner,
    proposals::{self, Proposals},
    tracked_refs::{PlannedInputs, PlannedSource, RefSnapshot},
};
use crate::rendering::{self, OpenedSource, Renderer, SourceRef};

/// The maximum number of Applications that are being rendered or stored at one time. It far exceeds the number of
/// workers, so that many bundles share one fsync.
const IN_FLIGHT: usize = 512;
/// The approximate number of Applications that are planned as one group. Once it is reached, the Applications of other
/// owners wait for the next group.
const GROUP: usize = 1_000;

/// The time within which all pollers of a repository are expected to have read a shared reference listing.
const SHARED_WITHIN: Duration = Duration::from_millis(150);

struct PlanResult {
    name: NamespacedName,
    record: Arc<ObjectRecord>,
    /// The inputs that the Application was planned with. `None` if planning is incomplete, so that the next pass
    /// retries it.
    seen: Option<PlannedInputs>,
    change: Option<(TargetChange, SourceResolution)>,
    lease: Option<BlobLease>,
    rerendered: Option<Rerendered>,
    /// The result for the rollout controller, if the Application was rendered.
    rendered: Option<ApplicationRender>,
}

impl Planner {
    pub(super) async fn plan_applications(&mut self, repositories: &Arc<Repositories>) {
        let state = self.replica.state();
        let (applications, context) = self.cluster_cache.applications(&state, repositories);
        let mut wanted = self.applications_to_plan(&state, context);
        wanted.extend(self.applications_with_new_commits(repositories).await);
        let mut unplanned = self.defer_for_new_applications(&state, &applications, &mut wanted, repositories).await;
        unplanned.extend(self.defer_for_stale_references(&mut wanted, repositories).await);
        self.incomplete.extend(unplanned.iter().cloned());
        if wanted.is_empty() {
            proposals::release(&self.replica, &self.renderer, &unplanned).await;
            return;
        }
        let has_newcomer = wanted.iter().any(|name| state.assignment(name).is_none());
        unplanned.extend(wanted.iter().cloned());
        for group in planner::groups(&state, wanted, GROUP) {
            if self.plan_group(&state, &applications, &group, repositories).await {
                for name in &group {
                    unplanned.remove(name);
                }
            }
            self.publish();
            if has_newcomer {
                // A new Application triggers a fresh poll, so other Applications may now be planned at an outdated
                // commit.
                unplanned.extend(self.outdated_applications());
            }
            proposals::release(&self.replica, &self.renderer, &unplanned).await;
        }
        self.follow(repositories).await;
    }

    /// Removes from `wanted` and returns the existing Applications that use a repository for which a new Application
    /// still awaits a poll. If a commit moves resources to the new Application, the old one must not prune them first.
    async fn defer_for_new_applications(
        &mut self,
        state: &State,
        applications: &Applications,
        wanted: &mut BTreeSet<NamespacedName>,
        repositories: &Repositories,
    ) -> BTreeSet<NamespacedName> {
        let is_known = |name: &NamespacedName| state.assignment(name).is_some();
        let new: Vec<NamespacedName> = wanted.iter().filter(|name| !is_known(name)).cloned().collect();
        if new.len() == wanted.len() {
            return BTreeSet::new();
        }
        let mut awaited = BTreeSet::new();
        for name in new {
            let Some(record) =
                state.object(&ObjectKey::application(&name)).filter(|record| self.is_fresh(&name, record))
            else {
                continue;
            };
            let PreparedApplication::Render(render) = applications.prepare(&name, record) else { continue };
            let since = *self.fresh.entry(name).or_insert_with(Instant::now);
            for source in SourceRef::followed(&render, repositories) {
                if self.read_source(record, &source, Some(since)).await.is_none() {
                    awaited.insert(source.repository.url);
                }
            }
        }
        if awaited.is_empty() {
            return BTreeSet::new();
        }
        wanted.extract_if(.., |name| is_known(name) && self.follows_any(name, &awaited)).collect()
    }

    /// Removes from `wanted` and returns the Applications that use a repository in which one reference has moved since
    /// another was last polled. If resources move from one branch to another, they must not be pruned before the other
    /// branch is planned.
    async fn defer_for_stale_references(
        &mut self,
        wanted: &mut BTreeSet<NamespacedName>,
        repositories: &Repositories,
    ) -> BTreeSet<NamespacedName> {
        let followed = wanted.iter().filter_map(|name| self.planned.get(name)).flat_map(PlannedInputs::repositories);
        let followed: BTreeSet<String> = followed.map(str::to_owned).collect();
        let mut early = BTreeSet::new();
        for url in followed {
            let Some((since, older)) = self.older_references(&url) else { continue };
            tracing::debug!(
                url,
                older = older.len(),
                elapsed_ms = since.elapsed().as_millis(),
                "polling the other branches and tags of a repository, because one of them has a new commit"
            );
            // Their pollers normally reuse the same listing. Trigger a poll only if they have missed it.
            if since.elapsed() > SHARED_WITHIN {
                for (origin, reference) in older {
                    self.watches.read_since(&repositories.at(&origin), &reference, since).await;
                }
            }
            early.insert(url);
        }
        if early.is_empty() {
            return BTreeSet::new();
        }
        self.watches.schedule_pass();
        wanted.extract_if(.., |name| self.follows_any(name, &early)).collect()
    }

    /// Returns the state of a source. If `since` is set, returns `None` until a poll has started after that time.
    async fn read_source(
        &mut self,
        record: &ObjectRecord,
        source: &SourceRef,
        since: Option<Instant>,
    ) -> Option<RefState> {
        // An Application that a new commit has just generated belongs to that commit. Waiting for another poll would
        // leave its ApplicationSet behind for as long as commits keep arriving.
        let mut generated_from = record.owners.iter().filter_map(|set| self.generated_from.get(set));
        match since.filter(|_| !generated_from.any(|references| references.contains(&source.key()))) {
            Some(since) => self.read_fresh(&source.repository, &source.reference, since).await,
            None => Some(self.watches.watch_ref(&source.repository, &source.reference).await),
        }
    }

    fn follows_any(&self, name: &NamespacedName, urls: &BTreeSet<String>) -> bool {
        self.planned.get(name).is_some_and(|seen| seen.repositories().any(|url| urls.contains(url)))
    }

    /// Returns whether an Application was created or modified under this leader and has not been planned since.
    fn is_fresh(&self, name: &NamespacedName, record: &ObjectRecord) -> bool {
        !self.planned.get(name).is_some_and(|seen| seen.is_of(record)) && self.is_recent(record)
    }

    /// Renders a group of Applications and proposes the changes. Returns whether all changes were committed.
    async fn plan_group(
        &mut self,
        state: &Arc<State>,
        applications: &Applications,
        group: &[NamespacedName],
        repositories: &Arc<Repositories>,
    ) -> bool {
        let (mut rendering, mut names) = (FuturesUnordered::new(), group.iter());
        let mut proposals = Proposals::new(&self.replica, &self.renderer, Arc::clone(state));
        // Failures are committed first, so that no other Application prunes resources that a failed Application may now
        // want.
        let mut failures = Proposals::new(&self.replica, &self.renderer, Arc::clone(state));
        let (mut planned, mut results) = (Vec::new(), Vec::new());
        loop {
            while rendering.len() < IN_FLIGHT
                && let Some(name) = names.next()
            {
                // Yield regularly, so that thousands of Applications do not block a runtime thread.
                tokio::task::consume_budget().await;
                let Some(record) = state.object(&ObjectKey::application(name)) else { continue };
                if rules::is_skipped(record) || applications.stays_paused(state, name, record) {
                    // Forget it, so that it is planned again when it is no longer skipped or paused.
                    self.planned.remove(name);
                    self.renders.record(name, record, ApplicationRender::failed(record));
                    if let Some(change) = planner::initial_skipped_status(name, record) {
                        proposals.add(record, change, &SourceResolution::Nothing, None).await;
                    }
                    continue;
                }
                let job = match applications.prepare(name, record) {
                    PreparedApplication::Blocked(change) => {
                        Job::Known(Box::new((*change, SourceResolution::Nothing)), Vec::new())
                    }
                    PreparedApplication::Render(render) => self.job(name, record, render, repositories).await,
                };
                rendering.push(job.run(name.clone(), Arc::clone(record), self.renderer.clone()));
            }
            let Some(PlanResult { name, record, seen, change, lease, rerendered, rendered }) = rendering.next().await
            else {
                break;
            };
            proposals.add_rerendered(rerendered);
            if let Some((change, found)) = change {
                let to = if change.target.is_some() { &mut proposals } else { &mut failures };
                to.add(&record, change, &found, lease).await;
                results.push((name.clone(), Arc::clone(&record), result_of(&record, rendered, seen.as_ref())));
            }
            if let Some(seen) = seen {
                self.fresh.remove(&name);
                planned.push((name, seen));
            } else {
                self.incomplete.insert(name);
            }
        }
        // Record Applications as planned only after their changes are committed.
        let others = match failures.finish().await {
            Some(_) => proposals.finish().await,
            None => None,
        };
        let Some(others) = others else {
            self.incomplete.extend(group.iter().cloned());
            return false;
        };
        self.planned.extend(planned);
        results.into_iter().for_each(|(name, record, result)| self.renders.record(&name, &record, result));
        self.incomplete.extend(others);
        true
    }

    /// Returns the Applications to plan: those that changed or whose planning is incomplete, or all of them if
    /// `context` changed.
    fn applications_to_plan(&mut self, state: &State, context: Digest) -> BTreeSet<NamespacedName> {
        let mut open = std::mem::take(&mut self.incomplete);
        let changed = self.application_index.take_changed();
        let living = |record: &ObjectRecord| !record.deleting;
        if self.context.replace(context) != Some(context) {
            let all = state.objects(Kind::Application, None).filter(|(_, record)| living(record));
            self.planned
                .retain(|name, _| state.object(&ObjectKey::application(name)).is_some_and(|record| living(record)));
            self.renders.remove_deleted_applications(state);
            return all.map(|(key, _)| key.name.clone()).collect();
        }
        for name in changed {
            match state.object(&ObjectKey::application(&name)).filter(|record| living(record)) {
                Some(record) if self.planned.get(&name).is_some_and(|seen| seen.is_of(record)) => {}
                Some(_) => drop(open.insert(name)),
                None => {
                    self.planned.remove(&name);
                    self.renders.remove(&name);
                    self.fresh.remove(&name);
                }
            }
        }
        open
    }

    async fn job(
        &mut self,
        name: &NamespacedName,
        record: &ObjectRecord,
        render: Box<RenderableApplication>,
        repositories: &Arc<Repositories>,
    ) -> Job {
        let named = SourceRef::followed(&render, repositories);
        let since = self.is_fresh(name, record).then(|| *self.fresh.entry(name.clone()).or_insert_with(Instant::now));
        let mut states = Vec::new();
        // Start the polls of all sources before returning early for a pending one.
        for source in &named {
            states.push(self.read_source(record, source, since).await);
        }
        let (mut places, mut commits) = (Vec::with_capacity(named.len()), Vec::new());
        let (mut errors, mut found) = (Vec::new(), SourceResolution::Unread);
        for (one, state) in named.iter().zip(SourceRef::unify(&named, &states)) {
            let Some(state) = state else { return Job::Pending };
            places.push(self.shared.of(one.key(), RefSnapshot::of(&state)));
            match (state.commit, state.error) {
                (None, None) => return Job::Pending,
                (_, Some(error)) if error.is_definitive() => {
                    found = SourceResolution::Nothing;
                    errors.push(error.to_string());
                }
                (commit, error) => {
                    errors.extend(error.map(|error| unreadable_source_message(&error, commit.as_ref())));
                    commits.extend(commit);
                }
            }
        }
        errors.dedup();
        // Never render with a source missing, because that source's resources would be pruned.
        if commits.len() < named.len() {
            return Job::Known(Box::new((render.finish(Err(errors)), found)), places);
        }
        let deployed = self.replica.state().assignment(name).and_then(|known| known.target.clone());
        let last = deployed.map(|bundle| bundle.revision).unwrap_or_default();
        let (sources, repositories) = (self.sources.clone(), Arc::clone(repositories));
        let outdated = OutdatedTarget::of(&self.replica.state(), &render);
        Job::Render(Box::new(RenderJob { render, sources, repositories, commits, last, outdated, errors, places }))
    }
}

/// Returns an Application's result for the rollout controller. `seen` is `None` if the planner retries.
fn result_of(
    record: &ObjectRecord,
    rendered: Option<ApplicationRender>,
    seen: Option<&PlannedInputs>,
) -> ApplicationRender {
    let result = rendered.unwrap_or_else(|| ApplicationRender::failed(record));
    match seen {
        Some(seen) => result.at(seen.revisions()),
        None => result.provisional(),
    }
}

/// Returns the condition message for a source that cannot be read at the moment, naming the commit that is used
/// meanwhile.
fn unreadable_source_message(error: &SourceError, last: Option<&CommitId>) -> String {
    let stays = match last {
        Some(commit) => format!("; until it succeeds, the hub keeps using the last fetched revision, {commit}"),
        None => String::new(),
    };
    format!("{error}; {UNREAD}{stays}")
}

/// The remaining planning work for one Application.
enum Job {
    /// The result is known without rendering.
    Known(Box<(TargetChange, SourceResolution)>, Vec<PlannedSource>),
    /// A source's revision has not been resolved yet.
    Pending,
    /// The Application must be rendered.
    Render(Box<RenderJob>),
}

/// The inputs for rendering one Application.
struct RenderJob {
    render: Box<RenderableApplication>,
    sources: Sources,
    repositories: Arc<Repositories>,
    /// The resolved commit of each source.
    commits: Vec<CommitId>,
    /// The revision of the Application's current target manifests. It is empty if there are none.
    last: String,
    outdated: Option<OutdatedTarget>,
    /// The errors of sources whose last poll failed and that use their last good commit.
    errors: Vec<String>,
    places: Vec<PlannedSource>,
}

impl Job {
    async fn run(self, name: NamespacedName, record: Arc<ObjectRecord>, renderer: Renderer) -> PlanResult {
        let (change, seen) = match self {
            Self::Known(change, places) => (Some(*change), Some(PlannedInputs::new(&record, places, None))),
            Self::Pending => (None, None),
            Self::Render(job) => return job.run(name, record, &renderer).await,
        };
        PlanResult { name, seen, record, change, lease: None, rerendered: None, rendered: None }
    }
}

impl RenderJob {
    async fn run(self, name: NamespacedName, record: Arc<ObjectRecord>, renderer: &Renderer) -> PlanResult {
        let reader = self.repositories.reader(&self.sources, &self.render.rules);
        let mut found = SourceResolution::Commit(rendering::revision(&self.commits));
        let opened = match OpenedSource::all(
            &reader,
            &SourceRef::followed(&self.render, &self.repositories),
            self.commits.clone(),
        )
        .await
        {
            Ok(opened) => opened,
            Err(error @ SourceError::Unverified { .. }) => {
                let change = Some((self.render.finish(Err(vec![error.to_string()])), found));
                let seen = Some(PlannedInputs::new(&record, self.places, None));
                return PlanResult { name, record, seen, change, lease: None, rerendered: None, rendered: None };
            }
            // This error is transient. Do not record the Application as planned, so that the next pass retries.
            Err(error) => {
                let change = Some((
                    self.render.finish(Err(vec![unreadable_source_message(&error, None)])),
                    SourceResolution::Unread,
                ));
                return PlanResult { name, record, seen: None, change, lease: None, rerendered: None, rendered: None };
            }
        };
        let (outcome, lease, read, files) = match renderer.render(&self.render, &opened, &self.repositories).await {
            Ok(rendering) => match self.damaged(&rendering.unreadable).await {
                None => (Ok(rendering.observed), rendering.lease, rendering.read, rendering.inputs),
                Some(problem) => (Err(vec![problem]), None, None, Arc::default()),
            },
            Err(refused) => {
                let mut problems = refused.problems;
                if refused.is_transient || reader.is_incomplete() {
                    found = SourceResolution::Unread;
                    // This marker tells `app wait` to keep waiting instead of failing.
                    problems.iter_mut().for_each(|problem| problem.push_str(&format!("; {UNREAD}")));
                }
                (Err(problems), None, None, Arc::default())
            }
        };
        let rerendered = match &outcome {
            Ok(observed) => self.compare_versions(&observed.bundle, &opened, renderer).await,
            Err(_) => None,
        };
        // If signatures are required, every new commit must be verified, whichever files it changes.
        let read = read.filter(|_| !self.render.rules.requires_signatures());
        let sources = self.render.sources.clone();
        let mut change = self.render.finish(outcome);
        let rendered = Some(ApplicationRender::of(&record, &change, &sources, &files));
        change
            .conditions
            .extend(self.errors.into_iter().map(|error| Condition::new(conditions::COMPARISON_ERROR, error)));
        let seen =
            (found != SourceResolution::Unread).then(|| PlannedInputs::new(&record, self.places, read.as_deref()));
        PlanResult { name, record, seen, change: Some((change, found)), lease, rerendered, rendered }
    }

    /// Renders the same commits with the behaviour of the Windlass version that rendered the current target, to find
    /// out whether the upgrade alone changed the manifests.
    async fn compare_versions(
        &self,
        rendered: &BundleRef,
        opened: &[OpenedSource],
        renderer: &Renderer,
    ) -> Option<Rerendered> {
        let outdated = self.outdated.clone()?;
        let mut earlier = None;
        if let Some(state_version) = outdated.version_to_compare(rendered) {
            let mut render = self.render.clone();
            render.state_version = state_version;
            // Boxed, since it is rare and would otherwise enlarge the future of every Application.
            let rendering = Box::pin(renderer.render(&render, opened, &self.repositories)).await;
            earlier = rendering.ok().map(|rendering| rendering.observed.bundle.digest);
        }
        Some(outdated.decide(rendered, earlier))
    }

    async fn damaged(&self, unreadable: &[Vec<String>]) -> Option<String> {
        for ((source, last), files) in self.render.sources.iter().zip(sources::split(&self.last)).zip(unreadable) {
            if !files.is_empty()
                && let Some(problem) =
                    damaged(&self.sources, &self.repositories.source(source, &self.render.rules), last, files).await
            {
                return Some(problem);
            }
        }
        None
    }
}

/// Returns an error message if one of the unparsable `files` contained manifests at the deployed revision `last`.
/// Skipping such a file would prune its resources.
async fn damaged(sources: &Sources, repository: &Repository, last: &str, files: &[String]) -> Option<String> {
    let last = sources.resolve_pinned(repository, last).await.ok()?;
    // If the old revision is not in this repository, there is nothing to compare with.
    let tree = sources.tree(repository, &last).await.ok()?;
    let files = files.to_vec();
    let looking = tokio::task::spawn_blocking(move || {
        files.into_iter().find(|file| {
            let content = tree.read(file).ok().flatten();
            content.is_some_and(|content| windlass_render::contains_manifests(file, &content))
        })
    });
    let file = looking.await.ok()??;
    Some(format!(
        "{file} cannot be read as manifests, but it contained manifests in commit {last}; its resources will not \
         be pruned. Fix the file, or delete it"
    ))
}

//! Applications: renders what may have changed, and proposes what is new.
//!
//! An Application is looked at again when its object, its project, its destination or its commit is new.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use tokio::time::Instant;
use windlass_hub_core::{
    ObjectKey, ObjectRecord, State,
    command::TargetChange,
    planner::{self, Applications, Found, OutdatedTarget, Prepared, ToRender},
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
use windlass_source::{CommitId, Repository, SourceError, Sources};
use windlass_store::blobs::BlobLease;

use super::{
    Planner,
    followed::{Place, RefSeen, Seen},
    proposals::{self, Proposals},
};
use crate::rendering::{self, Named, Opened, Renderer};

/// Applications that are on their way at a time: rendered by few workers, then stored many with one sync.
const IN_FLIGHT: usize = 512;
/// From so many on, Applications of other owners wait for the next group.
const GROUP: usize = 1_000;

/// Pollers of one repository have read a listing that one of them made.
const SHARED_WITHIN: Duration = Duration::from_millis(150);

struct Planned {
    name: NamespacedName,
    record: Arc<ObjectRecord>,
    /// `None` where its planning has not ended: the next pass tries again.
    seen: Option<Seen>,
    change: Option<(TargetChange, Found)>,
    lease: Option<BlobLease>,
    rerendered: Option<Rerendered>,
}

impl Planner {
    pub(super) async fn plan_applications(&mut self, repositories: &Arc<Repositories>) {
        let state = self.replica.state();
        let (applications, context) = self.known.applications(&state, repositories);
        let mut wanted = self.wanted(&state, context);
        wanted.extend(self.moved(repositories).await);
        let mut unplanned = self.wait_for_newcomers(&state, &applications, &mut wanted, repositories).await;
        unplanned.extend(self.wait_for_siblings(&mut wanted, repositories).await);
        self.open.extend(unplanned.iter().cloned());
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
            if has_newcomer {
                // It reads Git for itself: what the others run may be the commit before.
                unplanned.extend(self.outrun());
            }
            proposals::release(&self.replica, &self.renderer, &unplanned).await;
        }
        self.follow(repositories).await;
    }

    /// Leaves out whoever follows a repository that a new Application has still to be read from: what a commit takes from one and gives
    /// to the other must not be taken first.
    async fn wait_for_newcomers(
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
            let Prepared::Render(render) = applications.prepare(&name, record) else { continue };
            let since = *self.fresh.entry(name).or_insert_with(Instant::now);
            for Named { repository, reference } in Named::followed(&render, repositories) {
                if self.read_fresh(&repository, &reference, since).await.is_none() {
                    awaited.insert(repository.url);
                }
            }
        }
        if awaited.is_empty() {
            return BTreeSet::new();
        }
        wanted.extract_if(.., |name| is_known(name) && self.follows_any(name, &awaited)).collect()
    }

    /// Leaves out whoever follows a repository of which one reference was read later than another: what moves from one branch to the other
    /// must not be taken before it is given.
    async fn wait_for_siblings(
        &mut self,
        wanted: &mut BTreeSet<NamespacedName>,
        repositories: &Repositories,
    ) -> BTreeSet<NamespacedName> {
        let followed = wanted.iter().filter_map(|name| self.seen.get(name)).flat_map(Seen::repositories);
        let followed: BTreeSet<String> = followed.map(str::to_owned).collect();
        let mut early = BTreeSet::new();
        for url in followed {
            let Some((since, older)) = self.older_references(&url) else { continue };
            tracing::debug!(url, older = older.len(), elapsed = ?since.elapsed(), "references are read again, since another one has moved");
            // Their polls go on with the same listing, unless they have just missed it.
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
        self.watches.look_again();
        wanted.extract_if(.., |name| self.follows_any(name, &early)).collect()
    }

    fn follows_any(&self, name: &NamespacedName, urls: &BTreeSet<String>) -> bool {
        self.seen.get(name).is_some_and(|seen| seen.repositories().any(|url| urls.contains(url)))
    }

    /// Whether an Application is new, or asks for something else than before.
    fn is_fresh(&self, name: &NamespacedName, record: &ObjectRecord) -> bool {
        !self.seen.get(name).is_some_and(|seen| seen.is_of(record)) && self.is_recent(record)
    }

    /// Says whether what was found for a group is committed.
    async fn plan_group(
        &mut self,
        state: &Arc<State>,
        applications: &Applications,
        group: &[NamespacedName],
        repositories: &Arc<Repositories>,
    ) -> bool {
        let (mut rendering, mut names) = (FuturesUnordered::new(), group.iter());
        let mut proposals = Proposals::new(&self.replica, &self.renderer, Arc::clone(state));
        // Known before anything is released: nobody prunes what such an Application may want now.
        let mut failures = Proposals::new(&self.replica, &self.renderer, Arc::clone(state));
        let mut planned = Vec::new();
        loop {
            while rendering.len() < IN_FLIGHT
                && let Some(name) = names.next()
            {
                // Thousands of them must not hold a thread of the runtime.
                tokio::task::consume_budget().await;
                let Some(record) = state.object(&ObjectKey::application(name)) else { continue };
                if rules::is_skipped(record) || applications.stays_paused(state, name, record) {
                    // Planned anew once it is not left alone any more.
                    self.seen.remove(name);
                    if let Some(change) = planner::left_alone(name, record) {
                        proposals.add(record, change, &Found::Nothing, None).await;
                    }
                    continue;
                }
                let job = match applications.prepare(name, record) {
                    Prepared::Blocked(change) => Job::Known(Box::new((*change, Found::Nothing)), Vec::new()),
                    Prepared::Render(render) => self.job(name, record, render, repositories).await,
                };
                rendering.push(job.run(name.clone(), Arc::clone(record), self.renderer.clone()));
            }
            let Some(Planned { name, record, seen, change, lease, rerendered }) = rendering.next().await else { break };
            proposals.add_rerendered(rerendered);
            if let Some((change, found)) = change {
                let to = if change.target.is_some() { &mut proposals } else { &mut failures };
                to.add(&record, change, &found, lease).await;
            }
            if let Some(seen) = seen {
                self.fresh.remove(&name);
                planned.push((name, seen));
            } else {
                self.open.insert(name);
            }
        }
        // What is proposed is remembered only once it is committed.
        let others = match failures.finish().await {
            Some(_) => proposals.finish().await,
            None => None,
        };
        let is_committed = others.is_some();
        if let Some(others) = others {
            self.seen.extend(planned);
            self.open.extend(others);
        } else {
            self.open.extend(group.iter().cloned());
        }
        is_committed
    }

    /// Applications that are not as they were when they were planned, and those whose planning did not end.
    fn wanted(&mut self, state: &State, context: Digest) -> BTreeSet<NamespacedName> {
        let mut open = std::mem::take(&mut self.open);
        let changed = self.noticed.take_changed();
        let living = |record: &ObjectRecord| !record.deleting;
        if self.context.replace(context) != Some(context) {
            let all = state.objects(Kind::Application, None).filter(|(_, record)| living(record));
            self.seen
                .retain(|name, _| state.object(&ObjectKey::application(name)).is_some_and(|record| living(record)));
            return all.map(|(key, _)| key.name.clone()).collect();
        }
        for name in changed {
            match state.object(&ObjectKey::application(&name)).filter(|record| living(record)) {
                Some(record) if self.seen.get(&name).is_some_and(|seen| seen.is_of(record)) => {}
                Some(_) => drop(open.insert(name)),
                None => {
                    self.seen.remove(&name);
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
        render: Box<ToRender>,
        repositories: &Arc<Repositories>,
    ) -> Job {
        let named = Named::followed(&render, repositories);
        let since = self.is_fresh(name, record).then(|| *self.fresh.entry(name.clone()).or_insert_with(Instant::now));
        let mut states = Vec::new();
        // All are asked before any is waited for.
        for Named { repository, reference } in &named {
            states.push(match since {
                Some(since) => self.read_fresh(repository, reference, since).await,
                None => Some(self.watches.watch_ref(repository, reference).await),
            });
        }
        let (mut places, mut commits) = (Vec::with_capacity(named.len()), Vec::new());
        let (mut errors, mut found) = (Vec::new(), Found::Unread);
        for (one, state) in named.iter().zip(Named::agreed(&named, &states)) {
            let Some(state) = state else { return Job::Pending };
            places.push(self.shared.of(one.key(), RefSeen::of(&state)));
            match (state.commit, state.error) {
                (None, None) => return Job::Pending,
                (_, Some(error)) if error.is_answer() => {
                    found = Found::Nothing;
                    errors.push(error.to_string());
                }
                (commit, error) => {
                    errors.extend(error.map(|error| unread(&error, commit.as_ref())));
                    commits.extend(commit);
                }
            }
        }
        errors.dedup();
        // Without one of its sources, what that gave would be pruned.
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

/// A source that cannot be read now, and what holds meanwhile.
fn unread(error: &SourceError, last: Option<&CommitId>) -> String {
    let stays = match last {
        Some(commit) => format!("; commit {commit}, the last that was read, stays in force until then"),
        None => String::new(),
    };
    format!("{error}; {UNREAD}{stays}")
}

/// One Application on its way to a change.
enum Job {
    /// Nothing to render.
    Known(Box<(TargetChange, Found)>, Vec<Place>),
    /// The reference is not resolved yet.
    Pending,
    /// To be rendered.
    Render(Box<RenderJob>),
}

/// A rendering on its way.
struct RenderJob {
    render: Box<ToRender>,
    sources: Sources,
    repositories: Arc<Repositories>,
    /// One for each source.
    commits: Vec<CommitId>,
    /// The revision whose manifests are deployed; empty where none are.
    last: String,
    outdated: Option<OutdatedTarget>,
    /// Of sources that have an error besides their last good commit.
    errors: Vec<String>,
    places: Vec<Place>,
}

impl Job {
    async fn run(self, name: NamespacedName, record: Arc<ObjectRecord>, renderer: Renderer) -> Planned {
        let (change, seen) = match self {
            Self::Known(change, places) => (Some(*change), Some(Seen::new(&record, places, None))),
            Self::Pending => (None, None),
            Self::Render(job) => return job.run(name, record, &renderer).await,
        };
        Planned { name, seen, record, change, lease: None, rerendered: None }
    }
}

impl RenderJob {
    async fn run(self, name: NamespacedName, record: Arc<ObjectRecord>, renderer: &Renderer) -> Planned {
        let reader = self.repositories.reader(&self.sources, &self.render.rules);
        let mut found = Found::Commit(rendering::revision(&self.commits));
        let opened = match Opened::all(
            &reader,
            &Named::followed(&self.render, &self.repositories),
            self.commits.clone(),
        )
        .await
        {
            Ok(opened) => opened,
            Err(error @ SourceError::Unverified { .. }) => {
                let change = Some((self.render.finish(Err(vec![error.to_string()])), found));
                let seen = Some(Seen::new(&record, self.places, None));
                return Planned { name, record, seen, change, lease: None, rerendered: None };
            }
            // Transient by nature: not remembered, so that the next pass tries again.
            Err(error) => {
                let change = Some((self.render.finish(Err(vec![unread(&error, None)])), Found::Unread));
                return Planned { name, record, seen: None, change, lease: None, rerendered: None };
            }
        };
        let (outcome, lease, read) = match renderer.render(&self.render, &opened, &self.repositories).await {
            Ok(rendering) => match self.damaged(&rendering.unreadable).await {
                None => (Ok(rendering.observed), rendering.lease, rendering.read),
                Some(problem) => (Err(vec![problem]), None, None),
            },
            Err(refused) => {
                let mut problems = refused.problems;
                if refused.is_transient || reader.is_incomplete() {
                    found = Found::Unread;
                    // Whoever waits for the Application goes on, too.
                    problems.iter_mut().for_each(|problem| problem.push_str(&format!("; {UNREAD}")));
                }
                (Err(problems), None, None)
            }
        };
        let rerendered = match &outcome {
            Ok(observed) => self.compare_versions(&observed.bundle, &opened, renderer).await,
            Err(_) => None,
        };
        // Signatures are looked at whatever a commit changes.
        let read = read.filter(|_| !self.render.rules.has_demands());
        let mut change = self.render.finish(outcome);
        change
            .conditions
            .extend(self.errors.into_iter().map(|error| Condition::new(conditions::COMPARISON_ERROR, error)));
        let seen = (found != Found::Unread).then(|| Seen::new(&record, self.places, read.as_deref()));
        Planned { name, record, seen, change: Some((change, found)), lease, rerendered }
    }

    /// Renders the same commits as the Windlass version that rendered the target, to tell whether the upgrade alone changed it.
    async fn compare_versions(
        &self,
        rendered: &BundleRef,
        opened: &[Opened],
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

/// What gives no manifests any more, and held some in the commit that is deployed: they would be pruned.
async fn damaged(sources: &Sources, repository: &Repository, last: &str, files: &[String]) -> Option<String> {
    let last = sources.recall(repository, last).await.ok()?;
    // Of another repository, or gone from this one: nobody can tell.
    let tree = sources.tree(repository, &last).await.ok()?;
    let files = files.to_vec();
    let looking = tokio::task::spawn_blocking(move || {
        files.into_iter().find(|file| {
            let content = tree.read(file).ok().flatten();
            content.is_some_and(|content| windlass_render::holds_manifests(file, &content))
        })
    });
    let file = looking.await.ok()??;
    Some(format!(
        "{file} cannot be read as manifests, and held some in commit {last}: nothing is taken away for it. Mend the file, or delete it"
    ))
}

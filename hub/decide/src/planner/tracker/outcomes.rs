//! Turns the result of resolving and rendering an Application's sources into a change to propose, and decides whether
//! the Application must be planned again.

use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
};

use windlass_hub_core::{
    command::TargetChange,
    operations::has_rollback_request,
    state::{HeadId, ObjectRecord, State},
    status::cluster_values,
};
use windlass_model::{
    ids::NamespacedName,
    resource::Kind,
    status::{
        UNREAD,
        blocker::{Blocker, Reason},
    },
};
use windlass_rollout::Input;

use super::SharedSnapshot;
use crate::planner::{
    ApplicationRender, RenderableApplication, RenderedSources, SourceResolution, allows_unresolved_secrets,
    references::{SourceTypes, unreadable_message},
};
use crate::settings::safeguards::blocking_mistake;

/// The reference of one source, and the state of that reference when the Application was planned.
#[derive(Debug)]
pub struct PlannedSource<S: SourceTypes> {
    pub(super) key: Arc<S::Key>,
    pub(super) state: SharedSnapshot<S>,
}

impl<S: SourceTypes> PlannedSource<S> {
    pub(super) fn has_key(&self, key: &Arc<S::Key>) -> bool {
        Arc::ptr_eq(&self.key, key) || self.key == *key
    }
}

/// An input that a render has fetched in addition to its sources, with the version that it has used.
#[derive(Debug)]
pub enum RemoteInput<S: SourceTypes> {
    Reference(S::Key, S::Commit),
    /// The URL of a file, and the start of its download.
    File(String, S::Time),
}

/// The inputs with which an Application was last planned.
#[derive(Debug)]
pub(super) struct PlannedInputs<S: SourceTypes> {
    uid: String,
    generation: u64,
    /// Stored separately because it comes from an annotation, which does not change the generation.
    allows_unresolved_secrets: bool,
    /// Whether a misspelt annotation blocked the Application.
    has_mistake: bool,
    /// The annotation `windlass.io/depends-on`, which is part of the rendered version.
    depends_on: Box<str>,
    /// It is empty if an invalid project or destination blocked the Application.
    pub(super) sources: Vec<PlannedSource<S>>,
    pub(super) remotes: Box<[RemoteInput<S>]>,
    /// The hashes of the paths that the render read, or `None` if the result depends on more than those paths. A hash
    /// collision only causes an extra render.
    pub(super) read: Option<Box<[u64]>>,
    /// The metadata and spec at that time, or `None` if the result can change without a commit or an edit.
    pub(super) stable_head: Option<HeadId>,
    /// The UID of the Cluster whose values the render read.
    pub(super) values_of: Option<Box<str>>,
    /// Whether the sources have failed the signature verification.
    pub(super) is_unverified: bool,
    /// Whether a refresh or a sync has discarded the result.
    pub(super) is_invalidated: bool,
}

impl<S: SourceTypes> PlannedInputs<S> {
    fn new(record: &ObjectRecord, sources: Vec<PlannedSource<S>>, read: Option<Vec<&str>>) -> Self {
        let read = read.map(|paths| {
            // `$values/a.yaml` appears as `a.yaml` in the changes of the referenced source.
            let referred = paths.iter().filter(|path| path.starts_with('$'));
            let inside = referred.map(|path| path.split_once('/').map_or("", |(_, inside)| inside));
            paths.iter().copied().chain(inside).map(hash_path).collect()
        });
        let allows_unresolved_secrets = allows_unresolved_secrets(record);
        let (uid, depends_on) = (record.uid.clone(), record.depends_on().into());
        Self {
            uid,
            generation: record.generation,
            allows_unresolved_secrets,
            has_mistake: blocking_mistake(Kind::Application, record).is_some(),
            depends_on,
            sources,
            read,
            remotes: Box::default(),
            stable_head: None,
            values_of: None,
            is_unverified: false,
            is_invalidated: false,
        }
    }

    /// Returns whether the Application is unchanged since it was planned.
    pub(super) fn is_of(&self, record: &ObjectRecord) -> bool {
        !self.is_invalidated
            && self.uid == record.uid
            && self.generation == record.generation
            && self.allows_unresolved_secrets == allows_unresolved_secrets(record)
            && *self.depends_on == *record.depends_on()
            // A new mistake need not be found before the next change, which it then blocks.
            && (!self.has_mistake || blocking_mistake(Kind::Application, record).is_some())
    }

    /// Returns the URLs of the Application's Git repositories. Charts and artifacts are omitted, because resources do
    /// not move between them in one push.
    pub(super) fn repositories(&self) -> impl Iterator<Item = &str> {
        self.sources.iter().map(|source| S::name(&source.key)).filter(|name| name.is_git).map(|name| name.url)
    }
}

/// The result of opening and rendering sources that all have a commit.
#[derive(Debug)]
pub enum RenderAttempt<'a> {
    /// A commit does not have the signature that the project requires.
    Unverified(String),
    /// A commit cannot be read at the moment.
    Unreadable(String),
    /// The manifests must not become the target, for the reason in this condition.
    Deferred(Blocker),
    Failed {
        problems: Vec<String>,
        /// Whether a retry may succeed, as when a remote input could not be fetched.
        is_transient: bool,
    },
    Rendered {
        observed: RenderedSources,
        /// The paths that the result depends on, or `None` if it depends on the commit ID.
        read: Option<Vec<&'a str>>,
        files: &'a [Input],
    },
}

/// The result of planning one Application. Propose its change, then pass it to [`Tracker::commit`].
///
/// [`Tracker::commit`]: super::Tracker::commit
#[derive(Debug)]
pub struct PlanOutcome<S: SourceTypes> {
    pub name: NamespacedName,
    pub record: Arc<ObjectRecord>,
    /// The change to propose, or `None` while a poll is pending.
    pub change: Option<(TargetChange, SourceResolution)>,
    /// `None` if planning is incomplete, so that the next pass retries it.
    pub(super) seen: Option<PlannedInputs<S>>,
    pub(super) result: Option<ApplicationRender>,
}

impl<S: SourceTypes> PlanOutcome<S> {
    /// Returns the outcome for an Application with a source that has not been polled yet.
    #[must_use]
    pub const fn pending(name: NamespacedName, record: Arc<ObjectRecord>) -> Self {
        Self { name, record, change: None, seen: None, result: None }
    }

    /// Returns the outcome for an Application that is blocked or has a source without a commit.
    #[must_use]
    pub fn unrendered(
        record: Arc<ObjectRecord>,
        change: TargetChange,
        found: SourceResolution,
        sources: Vec<PlannedSource<S>>,
    ) -> Self {
        let (seen, result) = (PlannedInputs::new(&record, sources, None), ApplicationRender::failed(&record));
        Self::new(record, (change, found), Some(seen), result)
    }

    /// Returns the outcome of a render at `revision`. `poll_errors` are those of sources that use an earlier commit.
    #[must_use]
    pub fn of_attempt(
        record: Arc<ObjectRecord>,
        render: RenderableApplication,
        (sources, revision): (Vec<PlannedSource<S>>, String),
        poll_errors: Vec<String>,
        attempt: RenderAttempt<'_>,
    ) -> Self {
        let mut found = SourceResolution::Commit(revision.clone());
        let values_of = render.cluster().filter(|_| render.cluster_values.is_some()).map(Box::from);
        let (outcome, read, files) = match attempt {
            RenderAttempt::Unverified(error) => {
                let has_git = sources.iter().any(|source| S::name(&source.key).is_git);
                let change = render.finish_unverified_at(error, &revision, has_git);
                let seen = PlannedInputs { is_unverified: true, ..PlannedInputs::new(&record, sources, None) };
                let result = ApplicationRender::failed(&record);
                return Self::new(record, (change, found), Some(seen), result);
            }
            RenderAttempt::Deferred(blocker) => {
                let mut change = render.finish(Err(poll_errors));
                change.blockers.push(blocker);
                let (seen, result) = (PlannedInputs::new(&record, sources, None), ApplicationRender::failed(&record));
                return Self::new(record, (change, found), Some(PlannedInputs { values_of, ..seen }), result);
            }
            RenderAttempt::Unreadable(error) => {
                let change = render.finish(Err(vec![unreadable_message(&error, None::<&S::Commit>)]));
                let result = ApplicationRender::failed(&record);
                return Self::new(record, (change, SourceResolution::Unread), None, result);
            }
            RenderAttempt::Failed { mut problems, is_transient } => {
                if is_transient {
                    found = SourceResolution::Unread;
                    // This marker tells `app wait` to keep waiting instead of failing.
                    problems.iter_mut().for_each(|problem| problem.push_str(&format!("; {UNREAD}")));
                }
                (Err(problems), None, <&[Input]>::default())
            }
            RenderAttempt::Rendered { observed, read, files } => (Ok(observed), read, files),
        };
        // If signatures are required, every new commit must be verified, whichever files it changes.
        let read = read.filter(|_| !render.rules.requires_signatures());
        let (specified, values) = (render.sources.clone(), render.cluster_values.clone());
        let (requirement, has_site_values) = (render.requirement, render.has_site_values);
        let mut change = render.finish(outcome);
        change.blockers.extend(poll_errors.into_iter().map(|error| Blocker::new(Reason::ComparisonFailed, error)));
        let seen = (found != SourceResolution::Unread)
            .then(|| PlannedInputs { values_of, ..PlannedInputs::new(&record, sources, read) });
        let result = ApplicationRender::of(&record, &change, &specified, files)
            .with_values(&change.application, values.as_ref());
        if change.target.is_some() {
            change.notes.cluster_values = values.as_ref().map(|values| cluster_values::encode(values, has_site_values));
            change.notes.requirement = requirement;
        }
        Self::new(record, (change, found), seen, result)
    }

    /// Records the remote inputs of the render. A remote base or file can be in the Application's own repository, where
    /// the paths that were read do not show it. Every commit therefore renders such an Application again.
    pub fn set_remotes(&mut self, remotes: Box<[RemoteInput<S>]>) {
        let is_chart = |it: &RemoteInput<S>| matches!(it, RemoteInput::Reference(key, _) if !S::name(key).is_git);
        if let Some(seen) = &mut self.seen {
            seen.read.take_if(|_| !remotes.iter().all(is_chart));
            seen.remotes = remotes;
        }
    }

    /// Leaves the deployment to the sync that has accepted these manifests. The target and the operation are separate commands,
    /// and an automatic sync between them would run the hooks too. Plan the Application again once the request is gone.
    pub fn await_sync(&mut self, state: &State) {
        let Some((change, _)) = self.change.as_mut().filter(|it| it.0.target.is_some()) else { return };
        // Under a policy or a restraint, automated sync would return only with a later release.
        let is_gated = state.is_tracked(&self.name) || state.restraint(&self.name).is_some();
        // A request that names a revision already keeps the target from being released.
        if !is_gated && !has_rollback_request(&self.record) {
            change.policy.automated = None;
        }
    }

    /// Records that the render read nothing but the spec, the settings and files of its commits.
    pub fn mark_stable(&mut self) {
        // The review finds values that changed while the render was running.
        if let Some(seen) = self.seen.as_mut().filter(|seen| seen.read.is_some() && seen.values_of.is_none()) {
            seen.stable_head = Some(self.record.head_id());
        }
    }

    fn new(
        record: Arc<ObjectRecord>,
        change: (TargetChange, SourceResolution),
        seen: Option<PlannedInputs<S>>,
        result: ApplicationRender,
    ) -> Self {
        let result = match &seen {
            Some(seen) => result.at(seen.sources.iter().filter_map(|it| it.state.pinned(S::name(&it.key)))),
            None => result.provisional(),
        };
        Self { name: change.0.application.clone(), record, change: Some(change), seen, result: Some(result) }
    }
}

/// Hashes a path. The hash is not stable across builds, so it must stay within this process.
pub(super) fn hash_path(path: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    path.hash(&mut hasher);
    hasher.finish()
}

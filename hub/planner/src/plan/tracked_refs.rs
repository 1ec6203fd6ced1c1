//! Tracks the references that Applications use. If many Applications use one reference, a new commit is first compared
//! with the previous one, and only the Applications that read a changed path are rendered.

use std::{
    collections::{BTreeMap, HashSet},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
};

use tokio::time::Instant;
use windlass_hub_core::{
    ObjectRecord,
    planner::{allows_unresolved_secrets, inputs},
};
use windlass_hub_state::repositories::Repositories;
use windlass_protocol::ids::NamespacedName;
use windlass_render::Tree;
use windlass_rollout::PinnedRevision;
use windlass_source::{CommitId, Origin, RefState};

use super::{Planner, watch::RefKey};
use crate::rendering::ReadPaths;

/// The number of Applications on one reference from which comparing two commits is cheaper than checking each
/// Application.
const COMPARED_MIN: usize = 50;

/// The inputs with which an Application was last planned.
#[derive(Debug)]
pub(super) struct PlannedInputs {
    uid: String,
    generation: u64,
    /// Stored separately because it comes from an annotation, which does not change the generation.
    allows_unresolved_secrets: bool,
    /// The reference of each source and its state. It is empty if an invalid project or destination blocked the
    /// Application.
    sources: Vec<PlannedSource>,
    /// The hashes of the paths that the render read, or `None` if the result depends on more than those paths. A hash
    /// collision only causes an extra render.
    read: Option<Box<[u64]>>,
}

/// The reference of one source, and the state of that reference when the Application was planned.
#[derive(Debug)]
pub(super) struct PlannedSource {
    source: Arc<RefKey>,
    reference: Arc<RefSnapshot>,
}

/// The parts of a [`RefState`] that affect planning: the commit and the error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RefSnapshot {
    Commit(CommitId, Option<String>),
    Failed(String),
    Pending,
}

/// A reference that at least one Application tracks.
pub(super) struct TrackedRef {
    /// The state of the reference that all its Applications were planned with. `None` if they differ.
    reference: Option<Arc<RefSnapshot>>,
    /// Keeps the commit's tree open for a widely used reference, so that comparing it with the next commit is fast.
    _tree: Option<Arc<dyn Tree>>,
}

impl PlannedInputs {
    pub(super) fn new(record: &ObjectRecord, sources: Vec<PlannedSource>, read: Option<&[ReadPaths]>) -> Self {
        let read = read.map(|read| {
            let paths = read.iter().flat_map(ReadPaths::keys).map(String::as_str);
            // `$values/a.yaml` appears as `a.yaml` in the changes of the referenced source.
            let referred = paths.clone().filter(|path| path.starts_with('$'));
            paths.chain(referred.map(|path| path.split_once('/').map_or("", |(_, inside)| inside))).map(hash).collect()
        });
        let allows_unresolved_secrets = allows_unresolved_secrets(record);
        Self { uid: record.uid.clone(), generation: record.generation, allows_unresolved_secrets, sources, read }
    }

    /// Returns whether the Application is unchanged since it was planned.
    pub(super) fn is_of(&self, record: &ObjectRecord) -> bool {
        self.uid == record.uid
            && self.generation == record.generation
            && self.allows_unresolved_secrets == allows_unresolved_secrets(record)
    }

    /// Returns whether the Application was planned with these reference states, one per source.
    pub(super) fn is_at(&self, states: &[RefState]) -> bool {
        self.sources.iter().map(|place| (*place.reference).clone()).eq(states.iter().map(RefSnapshot::of))
    }

    /// Returns the commits that the Application's sources resolved to.
    pub(super) fn revisions(&self) -> impl Iterator<Item = PinnedRevision> {
        self.sources.iter().filter_map(|place| place.reference.pinned(&place.source))
    }

    /// Returns the URLs of the Application's Git repositories. Charts and artifacts are omitted, because resources do
    /// not move between them in one push.
    pub(super) fn repositories(&self) -> impl Iterator<Item = &str> {
        self.sources
            .iter()
            .map(|place| &place.source.0)
            .filter(|origin| origin.is_git())
            .map(|origin| origin.url.as_str())
    }
}

impl RefSnapshot {
    pub(super) fn pinned(&self, (origin, reference): &RefKey) -> Option<PinnedRevision> {
        let Self::Commit(commit, _) = self else { return None };
        Some(inputs::pinned(&origin.url, &origin.chart, reference, commit.as_str()))
    }

    pub(super) fn of(state: &RefState) -> Self {
        let error = state.error.as_ref().map(ToString::to_string);
        match (&state.commit, error) {
            (Some(commit), error) => Self::Commit(commit.clone(), error),
            (None, Some(error)) => Self::Failed(error),
            (None, None) => Self::Pending,
        }
    }
}

/// Interns reference keys and states, so that thousands of [`PlannedInputs`] values share one copy and compare by pointer.
#[derive(Default)]
pub(super) struct RefInterner(BTreeMap<Arc<RefKey>, Arc<RefSnapshot>>);

impl RefInterner {
    pub(super) fn of(&mut self, source: RefKey, reference: RefSnapshot) -> PlannedSource {
        let source = self.0.get_key_value(&source).map_or_else(|| Arc::new(source), |(known, _)| Arc::clone(known));
        let known = self.0.get(&source).filter(|known| ***known == reference).cloned();
        let reference = known.unwrap_or_else(|| Arc::new(reference));
        self.0.insert(Arc::clone(&source), Arc::clone(&reference));
        PlannedSource { source, reference }
    }
}

impl Planner {
    /// Returns the Applications whose reference has changed since they were planned, and whose manifests the change may
    /// affect.
    pub(super) async fn applications_with_new_commits(&mut self, repositories: &Repositories) -> Vec<NamespacedName> {
        let mut moved = Vec::new();
        let sources: Vec<(Arc<RefKey>, Option<Arc<RefSnapshot>>)> =
            self.followed.iter().map(|(source, followed)| (Arc::clone(source), followed.reference.clone())).collect();
        for (source, planned) in sources {
            self.watches.keep(&source);
            let now = self.watches.state(&source).map_or(RefSnapshot::Pending, |state| RefSnapshot::of(&state));
            if planned.as_deref() == Some(&now) {
                continue;
            }
            let PlannedSource { source, reference: now } = self.shared.of((*source).clone(), now);
            // Keep the tree open: it is compared now, rendered from, and later compared with the next commit.
            let tree = self.tree(&source, &now, repositories).await;
            moved.extend(self.affected_applications(&source, &now, repositories).await);
            self.followed.insert(source, TrackedRef { reference: Some(now), _tree: tree });
        }
        moved
    }

    /// Returns the Applications whose reference has changed since they were planned, without checking whether the
    /// change affects them.
    pub(super) fn outdated_applications(&self) -> Vec<NamespacedName> {
        let now = |source: &Arc<RefKey>| {
            self.watches.state(source).map_or(RefSnapshot::Pending, |state| RefSnapshot::of(&state))
        };
        let moved = self.followed.iter().map(|(source, followed)| (source, now(source), &followed.reference));
        let moved: BTreeMap<&Arc<RefKey>, RefSnapshot> = moved
            .filter(|(_, now, planned)| planned.as_deref() != Some(now))
            .map(|(source, now, _)| (source, now))
            .collect();
        let is_outrun = |place: &PlannedSource| moved.get(&place.source).is_some_and(|now| *place.reference != *now);
        if moved.is_empty() {
            return Vec::new();
        }
        self.planned
            .iter()
            .filter(|(_, seen)| seen.sources.iter().any(is_outrun))
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Returns the time at which a tracked reference of this repository last moved, and the tracked references that
    /// have not been polled since. Returns `None` if there are no such references.
    pub(super) fn older_references(&self, url: &str) -> Option<(Instant, Vec<RefKey>)> {
        let is_of = |origin: &Origin| origin.is_git() && origin.url == url;
        // Skip commit IDs, which never move, and references whose poll failed, whose Applications report that error.
        let followed = self.followed.keys().filter(|key| is_of(&key.0) && CommitId::parse(&key.1).is_none());
        let states = followed.filter_map(|key| Some((key, self.watches.state(key)?)));
        let readable: Vec<_> = states.filter(|(_, state)| state.error.is_none()).collect();
        let newest = readable.iter().filter_map(|(_, state)| state.changed_at).max()?;
        let older = readable.iter().filter(|(_, state)| state.read_at.is_some_and(|read| read < newest));
        let older: Vec<RefKey> = older.map(|(key, _)| RefKey::clone(key)).collect();
        (!older.is_empty()).then_some((newest, older))
    }

    /// Returns the Applications that must be planned again because `source` changed to `now`. Unaffected Applications
    /// are marked as up to date.
    async fn affected_applications(
        &mut self,
        source: &Arc<RefKey>,
        now: &Arc<RefSnapshot>,
        repositories: &Repositories,
    ) -> Vec<NamespacedName> {
        let mut commits: BTreeMap<CommitId, usize> = BTreeMap::new();
        for place in self.planned.values().flat_map(|seen| &seen.sources).filter(|place| place.source == *source) {
            if let RefSnapshot::Commit(old, None) = place.reference.as_ref() {
                match commits.get_mut(old) {
                    Some(count) => *count += 1,
                    None => drop(commits.insert(old.clone(), 1)),
                }
            }
        }
        let mut changes = BTreeMap::new();
        if let RefSnapshot::Commit(new, None) = now.as_ref() {
            for (old, _) in commits.into_iter().filter(|(old, count)| *count >= COMPARED_MIN && old != new) {
                if let Some(changed) = self.changes(source, &old, new, repositories).await {
                    changes.insert(old, changed);
                }
            }
        }
        let (mut behind, revision) = (Vec::new(), now.pinned(source));
        for (name, seen) in &mut self.planned {
            for place in seen.sources.iter_mut().filter(|place| place.source == *source && place.reference != *now) {
                let changes = match place.reference.as_ref() {
                    RefSnapshot::Commit(old, None) => changes.get(old),
                    _ => None,
                };
                match (changes, &seen.read) {
                    (Some(changes), Some(read)) if !read.iter().any(|path| changes.contains(path)) => {
                        place.reference = Arc::clone(now);
                        revision.iter().for_each(|revision| self.renders.advance(name, revision));
                    }
                    _ => behind.push(name.clone()),
                }
            }
        }
        behind
    }

    /// Returns the hashes of the paths that differ between two commits, or `None` if they cannot be determined.
    async fn changes(
        &self,
        source: &RefKey,
        old: &CommitId,
        new: &CommitId,
        repositories: &Repositories,
    ) -> Option<HashSet<u64>> {
        let repository = repositories.at(&source.0);
        match self.sources.changes(&repository, old, new).await {
            Ok(changes) => Some(changes?.iter().map(|path| hash(path)).collect()),
            Err(error) => {
                tracing::debug!(%error, "failed to compare two commits; planning all Applications that track this branch or tag");
                None
            }
        }
    }

    async fn tree(&self, source: &RefKey, at: &RefSnapshot, repositories: &Repositories) -> Option<Arc<dyn Tree>> {
        let RefSnapshot::Commit(commit, _) = at else { return None };
        let opened = self.sources.tree(&repositories.at(&source.0), commit).await;
        opened.ok().map(|tree| tree as Arc<dyn Tree>)
    }

    /// Rebuilds the table of tracked references after a pass has planned Applications.
    pub(super) async fn follow(&mut self, repositories: &Repositories) {
        let mut followers: BTreeMap<Arc<RefKey>, (usize, Option<Arc<RefSnapshot>>)> = BTreeMap::new();
        for place in self.planned.values().flat_map(|seen| &seen.sources) {
            let source = &place.source;
            match followers.get_mut(source) {
                Some((count, reference)) => {
                    *count += 1;
                    if reference.as_ref() != Some(&place.reference) {
                        *reference = None;
                    }
                }
                None => drop(followers.insert(Arc::clone(source), (1, Some(Arc::clone(&place.reference))))),
            }
        }
        let mut followed = BTreeMap::new();
        for (source, (count, reference)) in followers {
            let tree = match reference.as_deref().filter(|_| count >= COMPARED_MIN) {
                Some(reference) => self.tree(&source, reference, repositories).await,
                None => None,
            };
            followed.insert(source, TrackedRef { reference, _tree: tree });
        }
        self.shared.0.retain(|source, _| followed.contains_key(source));
        self.followed = followed;
    }
}

/// Hashes a path. The hash is not stable across builds, so it must stay within this process.
fn hash(path: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    path.hash(&mut hasher);
    hasher.finish()
}

//! The replicated record of all gated rollouts. It changes only by storing [`Write`]s and queueing [`Request`]s.

mod index;

use std::sync::Arc;

use rpds::RedBlackTreeMapSync as Map;
use serde::{Deserialize, Serialize};
use windlass_formats::{added, time::Millis};
use windlass_model::ids::{Digest, NamespacedName, Ordinal};

use self::index::ScopeIndex;
use crate::{
    Entry, Member, MemberState, Pause, Recipe, Request, Rollout, RolloutId, Track, fleet_map::FleetMap,
    stored::StoredWrite,
};

/// The identity of the Applications that share their rollouts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ScopeId {
    /// `ApplicationSet`, `AppProject` or `Application`.
    pub kind: String,
    pub name: NamespacedName,
    /// For a project, the repository of the Applications.
    pub repository: String,
}

/// The counters and timers of a scope.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScopeHeader {
    /// The newest rollout that was started.
    pub newest: RolloutId,
    /// The time since which a change is waiting for the remaining Applications to be rendered.
    pub gathering_since: Option<Millis>,
}

/// The rollouts and Applications of one scope. It is cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Scope {
    /// A counter of changes. A transition is stored only if the counter is still the one that the leader read.
    serial: u64,
    header: ScopeHeader,
    requests: Vec<Request>,
    tracks: FleetMap<NamespacedName, Arc<Track>>,
    rollouts: Map<RolloutId, Arc<Rollout>>,
    members: Map<RolloutId, FleetMap<NamespacedName, Arc<Member>>>,
    /// The members with an absent version.
    removals: Map<RolloutId, FleetMap<NamespacedName, Arc<Member>>>,
    recipes: Map<RolloutId, Arc<Recipe>>,
    index: ScopeIndex,
}

/// All scopes, with indexes by the names of Applications and Rollout objects.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    scopes: Map<Arc<ScopeId>, Scope>,
    applications: FleetMap<NamespacedName, Arc<ScopeId>>,
    rollouts: Map<NamespacedName, (Arc<ScopeId>, RolloutId)>,
}

/// A change to one record of a scope.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredWrite", into = "StoredWrite")]
pub enum Write {
    Header(ScopeHeader),
    /// Removes this many of the oldest requests.
    Consumed(usize),
    /// Stores an Application's record. With a [`Deploy`], the hub also releases its running version to the agent.
    Track(NamespacedName, Arc<Track>, Option<Deploy>),
    RemoveTrack(NamespacedName),
    Rollout(RolloutId, Arc<Rollout>),
    /// Removes a rollout with its members and its recipe.
    RemoveRollout(RolloutId),
    Member(RolloutId, NamespacedName, Arc<Member>),
    Recipe(RolloutId, Arc<Recipe>),
}

/// The instruction to release the running version of a [`Track`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deploy {
    /// The release counter that the leader read. If a manual sync has changed it since, the user's choice stays.
    pub replaces: Ordinal,
    /// Whether to start a sync if the Application has no automated sync.
    pub syncs_manual: bool,
    /// Whether to start a sync in any case, because agents do not repeat a failed sync of the same manifests.
    pub repeats_sync: bool,
    /// Whether it takes back a release that the agent has not begun, together with the sync that its step has requested.
    #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
    pub is_withdrawal: bool,
}

/// One record of a snapshot. This enum is stored, so only append variants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    Scope { serial: u64, requests: Vec<Request> },
    Write(Write),
}

impl Write {
    /// Returns the bundles that the record refers to.
    #[must_use]
    pub fn bundles(&self) -> Vec<Digest> {
        match self {
            Self::Track(_, track, _) => track.bundles().collect(),
            Self::Member(_, _, member) => member.bundles().collect(),
            _ => Vec::new(),
        }
    }
}

impl Scope {
    #[must_use]
    pub const fn serial(&self) -> u64 {
        self.serial
    }

    #[must_use]
    pub const fn header(&self) -> ScopeHeader {
        self.header
    }

    /// Returns the actions of users that the leader has not evaluated yet.
    #[must_use]
    pub fn requests(&self) -> &[Request] {
        &self.requests
    }

    #[must_use]
    pub fn track(&self, application: &NamespacedName) -> Option<&Arc<Track>> {
        self.tracks.get(application)
    }

    pub fn tracks(&self) -> impl Iterator<Item = (&NamespacedName, &Arc<Track>)> {
        self.tracks.iter()
    }

    #[must_use]
    pub fn rollout(&self, id: RolloutId) -> Option<&Arc<Rollout>> {
        self.rollouts.get(&id)
    }

    /// Returns the rollouts, oldest first.
    pub fn rollouts(&self) -> impl DoubleEndedIterator<Item = (RolloutId, &Arc<Rollout>)> {
        self.rollouts.iter().map(|(id, rollout)| (*id, rollout))
    }

    #[must_use]
    pub fn member(&self, id: RolloutId, application: &NamespacedName) -> Option<&Arc<Member>> {
        self.members.get(&id)?.get(application)
    }

    /// Returns the members that a rollout updates, sorted by name.
    pub fn members(&self, id: RolloutId) -> impl Iterator<Item = (&NamespacedName, &Arc<Member>)> {
        self.members.get(&id).into_iter().flatten()
    }

    #[must_use]
    pub fn removal(&self, id: RolloutId, application: &NamespacedName) -> Option<&Arc<Member>> {
        self.removals.get(&id)?.get(application)
    }

    /// Returns the members that a rollout deletes, sorted by name.
    pub fn removals(&self, id: RolloutId) -> impl Iterator<Item = (&NamespacedName, &Arc<Member>)> {
        self.removals.get(&id).into_iter().flatten()
    }

    #[must_use]
    pub fn recipe(&self, id: RolloutId) -> Option<&Arc<Recipe>> {
        self.recipes.get(&id)
    }

    /// Returns the pause that stops all rollouts of the scope, with the rollout that it was requested for.
    #[must_use]
    pub fn pause(&self) -> Option<(RolloutId, &Pause)> {
        self.rollouts().find_map(|(id, rollout)| Some((id, rollout.pause.as_ref()?)))
    }

    /// Returns the releases up to the rollout `newest` that an Application's step has passed without it, newest first. Each is
    /// the entry that the Application would have.
    pub fn missed_releases(&self, application: &NamespacedName, newest: RolloutId) -> impl Iterator<Item = Entry> {
        self.rollouts().rev().filter(move |(id, _)| *id <= newest).filter_map(move |(id, rollout)| {
            let member = self.member(id, application)?;
            let is_missed = matches!(member.state, MemberState::Deferred | MemberState::Superseded)
                && member.hold.is_none()
                && member.failure.is_none()
                && member.extension.rejection.is_none();
            let version = member.version.clone().filter(|_| is_missed && rollout.offers(member.step))?;
            Some(Entry { version, rollout: id, is_healthy: false, is_settled: false, is_manual: false })
        })
    }

    /// Returns whether a rollback may return an Application to a version: it ran healthy, and has not been undone.
    #[must_use]
    pub fn can_restore(&self, application: &NamespacedName, entry: &Entry) -> bool {
        let is_undone = !entry.is_settled
            && self.member(entry.rollout, application).is_some_and(|member| member.hold.is_some())
            && self.rollout(entry.rollout).is_some_and(|rollout| rollout.rollback_cause().is_some());
        let is_rejected =
            self.rollouts().filter(|(id, it)| *id >= entry.rollout && it.quarantine.is_some()).any(|(id, _)| {
                self.member(id, application)
                    .is_some_and(|it| it.extension.rejection.is_some() && it.deploys(&entry.version))
            });
        entry.is_healthy && !is_undone && !is_rejected
    }

    pub fn store(&mut self, write: &Write) {
        match write {
            Write::Header(header) => self.header = *header,
            Write::Consumed(count) => drop(self.requests.drain(..self.requests.len().min(*count))),
            Write::Track(name, track, _) => {
                self.tracks.insert_mut(name.clone(), Arc::clone(track));
                self.index_track(name, Some(track));
            }
            Write::RemoveTrack(name) => {
                self.tracks.remove_mut(name);
                self.index_track(name, None);
            }
            Write::Rollout(id, rollout) => self.rollouts.insert_mut(*id, Arc::clone(rollout)),
            Write::RemoveRollout(id) => {
                self.rollouts.remove_mut(id);
                self.members.remove_mut(id);
                self.removals.remove_mut(id);
                self.recipes.remove_mut(id);
                self.index_removed_rollout(*id);
            }
            Write::Member(id, name, member) => self.store_member(*id, name, member),
            Write::Recipe(id, recipe) => self.recipes.insert_mut(*id, Arc::clone(recipe)),
        }
    }

    fn store_member(&mut self, id: RolloutId, application: &NamespacedName, member: &Arc<Member>) {
        let all = if member.is_removal() { &mut self.removals } else { &mut self.members };
        if !all.contains_key(&id) {
            all.insert_mut(id, FleetMap::default());
        }
        // The map is edited in place. A clone of it would copy a path of nodes for every write.
        let Some(members) = all.get_mut(&id) else { return };
        let old = members.get(application).cloned();
        members.insert_mut(application.clone(), Arc::clone(member));
        if !member.is_removal() {
            self.index_member((id, application), old.as_deref(), member);
        }
    }

    /// Returns the writes that rebuild the scope, in a fixed order.
    fn writes(&self) -> impl Iterator<Item = Write> + '_ {
        let tracks = self.tracks().map(|(name, track)| Write::Track(name.clone(), Arc::clone(track), None));
        let rollouts = self.rollouts().map(|(id, rollout)| Write::Rollout(id, Arc::clone(rollout)));
        let members = self.members.iter().chain(&self.removals).flat_map(|(id, members)| {
            members.iter().map(|(name, member)| Write::Member(*id, name.clone(), Arc::clone(member)))
        });
        let recipes = self.recipes.iter().map(|(id, recipe)| Write::Recipe(*id, Arc::clone(recipe)));
        std::iter::once(Write::Header(self.header)).chain(tracks).chain(rollouts).chain(members).chain(recipes)
    }
}

impl Ledger {
    #[must_use]
    pub fn scope(&self, id: &ScopeId) -> Option<&Scope> {
        self.scopes.get(id)
    }

    pub fn scopes(&self) -> impl Iterator<Item = (&ScopeId, &Scope)> {
        self.scopes.iter().map(|(id, scope)| (&**id, scope))
    }

    /// Returns the scope of every Application that has one, sorted by the Application's name.
    pub fn applications(&self) -> impl Iterator<Item = (&NamespacedName, &ScopeId)> {
        self.applications.iter().map(|(name, id)| (name, &**id))
    }

    /// Returns the scope that decides which version an Application runs, and its record there.
    #[must_use]
    pub fn track(&self, application: &NamespacedName) -> Option<(&ScopeId, &Scope, &Track)> {
        let id = self.applications.get(application)?;
        let scope = self.scopes.get(id)?;
        Some((id, scope, scope.track(application)?))
    }

    /// Returns the rollout that a Rollout object shows.
    #[must_use]
    pub fn find(&self, name: &NamespacedName) -> Option<(&ScopeId, &Scope, RolloutId)> {
        let (scope, id) = self.rollouts.get(name)?;
        Some((scope, self.scopes.get(scope)?, *id))
    }

    /// Stores records of one scope. Storing evaluates no rule.
    pub fn store<'a>(&mut self, id: &ScopeId, writes: impl IntoIterator<Item = &'a Write>) {
        let (id, mut scope) = self.open(id);
        for write in writes {
            self.index(&id, &scope, write);
            scope.store(write);
        }
        scope.serial += 1;
        self.scopes.insert_mut(id, scope);
    }

    /// Removes a scope that has no records left.
    pub fn remove_if_empty(&mut self, id: &ScopeId) {
        let is_empty = |scope: &Scope| scope.tracks.is_empty() && scope.rollouts.is_empty() && scope.members.is_empty();
        if self.scope(id).is_some_and(is_empty) {
            self.scopes.remove_mut(id);
        }
    }

    /// Queues a user's action for the leader. Transitions that were decided without it are then rejected.
    pub fn request(&mut self, id: &ScopeId, request: Request) {
        let (id, mut scope) = self.open(id);
        scope.requests.push(request);
        scope.serial += 1;
        self.scopes.insert_mut(id, scope);
    }

    /// Returns the records for a snapshot, in a fixed order.
    pub fn records(&self) -> impl Iterator<Item = (&ScopeId, Record)> {
        self.scopes().flat_map(|(id, scope)| {
            let own = Record::Scope { serial: scope.serial, requests: scope.requests.clone() };
            scope.writes().map(Record::Write).chain([own]).map(move |record| (id, record))
        })
    }

    /// Adds a record from a snapshot.
    pub fn load(&mut self, id: &ScopeId, record: Record) {
        match record {
            Record::Write(write) => self.store(id, [&write]),
            Record::Scope { serial, requests } => {
                let (id, scope) = self.open(id);
                self.scopes.insert_mut(id, Scope { serial, requests, ..scope });
            }
        }
    }

    /// Returns the bundles that the hubs must keep. A digest may appear more than once.
    pub fn bundles(&self) -> impl Iterator<Item = Digest> + '_ {
        self.scopes.values().flat_map(|scope| {
            let members = scope.members.values().flat_map(FleetMap::values).flat_map(|member| member.bundles());
            scope.tracks.values().flat_map(|track| track.bundles()).chain(members)
        })
    }

    /// Takes a scope out of the ledger for an edit. Its maps are then copied only if an earlier state shares them.
    fn open(&mut self, id: &ScopeId) -> (Arc<ScopeId>, Scope) {
        let known = self.scopes.get_key_value(id).map(|(id, scope)| (Arc::clone(id), scope.clone()));
        self.scopes.remove_mut(id);
        known.unwrap_or_else(|| (Arc::new(id.clone()), Scope::default()))
    }

    fn index(&mut self, id: &Arc<ScopeId>, scope: &Scope, write: &Write) {
        match write {
            Write::Track(name, ..) if scope.track(name).is_none() => {
                self.applications.insert_mut(name.clone(), Arc::clone(id));
            }
            Write::RemoveTrack(name) if self.applications.get(name) == Some(id) => {
                self.applications.remove_mut(name);
            }
            Write::Rollout(number, rollout) => {
                if let Some(name) = &rollout.name {
                    self.rollouts.insert_mut(name.clone(), (Arc::clone(id), *number));
                }
            }
            Write::RemoveRollout(number) => {
                if let Some(name) = scope.rollout(*number).and_then(|rollout| rollout.name.as_ref()) {
                    self.rollouts.remove_mut(name);
                }
            }
            _ => {}
        }
    }
}

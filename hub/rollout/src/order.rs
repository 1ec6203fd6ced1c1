//! Orders the scopes of one project that follow the same policy, such as one ApplicationSet for each environment.
//!
//! Invariant: a step starts only when the other scopes have passed the earlier steps with its change. Two changes are
//! the same if they have a commit or an input in common.
//!
//! A step waits only for a rank (a position among the project's steps) below that of everything that its own rollout
//! has yet to deploy. The ranks along a chain of waits therefore fall, and no cycle can form.

mod index;
mod progress;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_formats::time::Millis;
use windlass_model::ids::NamespacedName;

use self::{
    index::RankIndex,
    progress::{CommitState, Progress},
};
use crate::{
    AwaitedStep, Input, Member, MemberState, PeerState, PinnedRevision, Render, Rollout, RolloutId, Scope, ScopeId,
    Step, Wait,
};

/// One of the scopes that a project's policy orders.
#[derive(Debug)]
pub struct Peer<'a> {
    pub id: &'a ScopeId,
    pub scope: &'a Scope,
    /// Whether its ApplicationSet, its Applications and their parents are planned at the same commits.
    pub is_consistent: bool,
    /// Its Applications that belong to the project.
    pub applications: Vec<PeerApplication<'a>>,
}

/// The facts about an Application of a [`Peer`].
#[derive(Debug)]
pub struct PeerApplication<'a> {
    pub name: &'a NamespacedName,
    pub render: Render,
    /// The commits at which it was last planned.
    pub revisions: Arc<[PinnedRevision]>,
    /// Whether something outside rollouts forbids an automatic release.
    pub is_excluded: bool,
    /// The result of [`crate::Fleet::failed_revision`].
    pub failed_revision: Option<String>,
    /// The ranks of the steps that could select it. It belongs to the last one.
    pub selection: Vec<usize>,
    /// The Applications that must be updated before its agent starts to sync.
    pub awaited: Vec<&'a NamespacedName>,
}

/// The effect of the other scopes on one step of a rollout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Precedence {
    Free,
    Awaits(AwaitedStep),
    /// An earlier step has left out the rollout's commit in favour of a newer one, which also replaces this rollout.
    Overtaken,
    /// The project's policy is missing or invalid, so nothing shows that the earlier steps have passed.
    Unknown,
}

/// The progress of all scopes of one project through the project's steps. It is computed once for all of them.
#[derive(Debug, Default)]
pub struct Order {
    /// The step of each rank.
    steps: Vec<Step>,
    scopes: Vec<ScopeId>,
    places: BTreeMap<NamespacedName, OrderPlace>,
    /// The progress of all scopes in each rank.
    progress: BTreeMap<usize, RankIndex>,
    /// For each scope, the ranks that could select one of its Applications.
    ranks: BTreeMap<ScopeId, BTreeSet<usize>>,
    /// The policy steps that select an Application of any scope.
    origins: BTreeSet<usize>,
    /// For each dependency that a dependant is waiting for, the lowest rank of such a dependant.
    awaited: BTreeMap<NamespacedName, usize>,
    /// Whether the scopes name the policy themselves. Each then waits only for the steps that it has no Application in, so that
    /// separate services with the same policy stay independent.
    is_named_by_scopes: bool,
}

/// The position of an Application in an [`Order`].
#[derive(Debug)]
struct OrderPlace {
    scope: usize,
    selection: Vec<usize>,
    revisions: Arc<[PinnedRevision]>,
}

/// The change that one step of a rollout would deploy to the Applications of one project.
#[derive(Default)]
struct StepChange<'a> {
    scope: usize,
    commits: BTreeSet<u64>,
    /// The newest of the commits, for each Application.
    newest_commits: BTreeSet<u64>,
    new_inputs: BTreeSet<Input>,
    old_inputs: BTreeSet<Input>,
    revisions: BTreeSet<&'a PinnedRevision>,
    /// Whether Git has replaced one of the versions since.
    is_outdated: bool,
    /// The ranks in which the rollout's own members have verified all new inputs.
    verified_ranks: BTreeSet<usize>,
}

impl Order {
    /// Returns the order of `peers`. `steps` are those that the policy has for all their Applications.
    #[must_use]
    pub fn new(steps: Vec<Step>, peers: Vec<Peer<'_>>, is_named_by_scopes: bool) -> Self {
        let mut order = Self { steps, is_named_by_scopes, ..Self::default() };
        for (index, peer) in peers.into_iter().enumerate() {
            let mut ranks: BTreeMap<usize, Vec<&PeerApplication<'_>>> = BTreeMap::new();
            let mut selected = BTreeSet::new();
            for application in &peer.applications {
                selected.extend(application.selection.iter().copied());
                let last = peer.scope.track(application.name).map(|track| track.last).unwrap_or_default();
                let step = peer.scope.rollout(last).zip(peer.scope.member(last, application.name));
                let Some(rank) = order.rank(&application.selection, step.map(|(it, member)| (&**it, member.step)))
                else {
                    continue;
                };
                ranks.entry(rank).or_default().push(application);
                for dependency in &application.awaited {
                    let lowest = order.awaited.entry((*dependency).clone()).or_insert(rank);
                    *lowest = rank.min(*lowest);
                }
                let (selection, revisions) = (application.selection.clone(), Arc::clone(&application.revisions));
                order.places.insert(application.name.clone(), OrderPlace { scope: index, selection, revisions });
            }
            for (rank, all) in ranks {
                order.progress.entry(rank).or_default().add(index, Progress::of(&peer, &all));
            }
            order.origins.extend(selected.iter().filter_map(|rank| order.steps.get(*rank)).map(|step| step.origin));
            order.ranks.insert(peer.id.clone(), selected);
            order.scopes.push(peer.id.clone());
        }
        order
    }

    /// Returns the policy steps that select an Application of any scope.
    pub(crate) fn origins(&self) -> BTreeSet<usize> {
        self.origins.clone()
    }

    /// Returns whether an awaited step still selects an Application of its scope.
    pub(crate) fn has_step(&self, awaited: &AwaitedStep) -> bool {
        let mut steps = self.ranks.get(&awaited.scope).into_iter().flatten().filter_map(|rank| self.steps.get(*rank));
        steps.any(|step| step.name == awaited.step)
    }

    /// Returns an Application's rank: that of the step that a rollout has put it in, or else that of its own step.
    fn rank(&self, selection: &[usize], step: Option<(&Rollout, usize)>) -> Option<usize> {
        let name = step.and_then(|(rollout, step)| rollout.steps.get(step)).map(|step| &step.name);
        selection
            .iter()
            .rfind(|rank| self.steps.get(**rank).map(|step| &step.name) == name)
            .or_else(|| selection.last())
            .copied()
    }

    /// Returns the effect of the other scopes on a step of the rollout `id`. `order_of` returns the order that an
    /// Application takes part in.
    #[must_use]
    pub fn precedence<'a>(
        scope: &Scope,
        (id, step): (RolloutId, usize),
        order_of: &dyn Fn(&NamespacedName) -> Option<&'a Self>,
    ) -> Precedence {
        let Some(rollout) = scope.rollout(id) else { return Precedence::Free };
        let (mut lowest, mut lowest_dependant) = (usize::MAX, usize::MAX);
        let mut changes: Vec<(&Self, StepChange<'_>)> = Vec::new();
        for (name, member) in scope.members(id).filter(|(_, member)| member.step >= step) {
            let order = is_due(scope, name, member).then(|| order_of(name)).flatten();
            let Some((order, place)) = order.and_then(|it| Some((it, it.places.get(name)?))) else { continue };
            lowest = lowest.min(order.rank(&place.selection, Some((rollout, member.step))).unwrap_or(usize::MAX));
            lowest_dependant = lowest_dependant.min(order.awaited.get(name).copied().unwrap_or(usize::MAX));
            if member.step == step {
                if !changes.iter().any(|(known, _)| std::ptr::eq(*known, order)) {
                    changes.push((order, StepChange { scope: place.scope, ..StepChange::default() }));
                }
                let own = changes.iter_mut().filter(|(known, _)| std::ptr::eq(*known, order));
                own.for_each(|(_, change)| change.add(scope, (name, member), &place.revisions));
            }
        }
        // An earlier step cannot pass before its dependency is updated, so the dependency goes first.
        if lowest_dependant < lowest {
            return Precedence::Free;
        }
        // A step that has stopped continues only after a fix or a decision, and not because the hubs were upgraded.
        if rollout.wait != Wait::PeerStopped {
            for (order, change) in &mut changes {
                change.verified_ranks = order.verified_ranks(scope, id, rollout, change);
            }
        }
        let awaited = changes.iter().filter_map(|(order, change)| order.awaited_step(change, lowest));
        let is_overtaken = |(order, change): &(&Self, StepChange<'_>)| {
            let earlier = || order.earlier_ranks(change, lowest).map(|(_, index)| index);
            // A scope that was waited for may have gone straight to a newer commit, without recording this one.
            let may_be_skipped = || rollout.extension.awaited.is_some() && !earlier().any(|it| it.has_recorded(change));
            change.is_outdated && (earlier().any(|index| index.has_left_out(change)) || may_be_skipped())
        };
        match awaited.max_by_key(|awaited| awaited.state) {
            Some(awaited) if awaited.state > PeerState::Gathering => Precedence::Awaits(awaited),
            _ if changes.iter().any(is_overtaken) => Precedence::Overtaken,
            awaited => awaited.map_or(Precedence::Free, Precedence::Awaits),
        }
    }

    /// Returns the ranks in which a rollout has tested a change without the help of another scope.
    fn verified_ranks(
        &self,
        scope: &Scope,
        id: RolloutId,
        rollout: &Rollout,
        change: &StepChange<'_>,
    ) -> BTreeSet<usize> {
        if change.is_outdated || change.new_inputs.is_empty() {
            return BTreeSet::new();
        }
        let mut verified: BTreeMap<usize, BTreeSet<Input>> = BTreeMap::new();
        for (name, member) in scope.members(id).filter(|(_, member)| member.state == MemberState::Verified) {
            if let Some(place) = self.places.get(name)
                && let Some(rank) = self.rank(&place.selection, Some((rollout, member.step)))
            {
                verified.entry(rank).or_default().extend(member.changed_inputs());
            }
        }
        verified.retain(|_, inputs| inputs.is_superset(&change.new_inputs));
        verified.into_keys().collect()
    }

    /// Returns the ranks before `rank` that the scope of a change waits for.
    fn earlier_ranks(
        &self,
        change: &StepChange<'_>,
        rank: usize,
    ) -> impl DoubleEndedIterator<Item = (&usize, &RankIndex)> {
        let origin = |rank: &usize| self.steps.get(*rank).map(|step| step.origin);
        let own = self.scopes.get(change.scope).and_then(|scope| self.ranks.get(scope));
        let is_own = move |rank: &usize| own.into_iter().flatten().any(|own| origin(own) == origin(rank));
        self.progress.range(..rank).filter(move |(rank, _)| !self.is_named_by_scopes || !is_own(rank))
    }

    /// Returns the earliest of the steps before `rank` that have the most serious reason not to have passed.
    fn awaited_step(&self, change: &StepChange<'_>, rank: usize) -> Option<AwaitedStep> {
        let unpassed =
            self.earlier_ranks(change, rank).rev().filter_map(|(rank, it)| Some((rank, it.obstacle(change, *rank)?)));
        let (rank, (scope, (state, rollout))) = unpassed.max_by_key(|(_, (_, (state, _)))| *state)?;
        let (scope, step) = (self.scopes.get(scope)?.clone(), self.steps.get(*rank)?.name.clone());
        Some(AwaitedStep { scope, step, rollout, state, since: Millis(0) })
    }
}

/// Returns whether a rollout has yet to deploy manifests to a member. A deletion needs no evidence from earlier steps.
fn is_due(scope: &Scope, application: &NamespacedName, member: &Member) -> bool {
    let found = scope.track(application).zip(member.version.as_ref());
    matches!(member.state, MemberState::Waiting | MemberState::Deferred)
        && found.is_some_and(|(track, version)| !track.runs(version) && !version.extension.is_absent)
}

impl<'a> StepChange<'a> {
    fn add(&mut self, scope: &Scope, (name, member): (&NamespacedName, &Member), revisions: &'a [PinnedRevision]) {
        let Some((track, version)) = scope.track(name).zip(member.version.as_ref()) else { return };
        let settled = track.settled().map(|entry| &*entry.version);
        let commits = track.extension.commits.between(settled, version);
        self.newest_commits.extend(commits.last().copied());
        self.commits.extend(commits);
        // New Applications are not related merely because they have the same sync rules.
        let rules = version.rules().filter(|_| settled.is_none()).map(crate::rule_inputs);
        for input in member.change.iter().filter(|input| rules.is_none_or(|rules| !rules.contains(input))) {
            let inputs = if version.inputs.contains(input) { &mut self.new_inputs } else { &mut self.old_inputs };
            inputs.insert(input);
        }
        self.revisions.extend(revisions);
        self.is_outdated |= track.target.as_ref().is_some_and(|target| !target.is_same(version));
    }

    /// Returns this change's commits in one Application's history, oldest first.
    fn states(&self, history: &[(u64, CommitState)]) -> impl DoubleEndedIterator<Item = (u64, CommitState)> {
        history.iter().filter(|(commit, _)| self.commits.contains(commit)).copied()
    }
}

//! Starts a rollout for the Applications whose target no rollout is going to deploy.
//!
//! A new rollout takes along every unfinished change that it has an Application or an input in common with. It can
//! therefore replace the older rollouts without losing anything, and unrelated rollouts stay independent.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_protocol::{ids::NamespacedName, status::HealthStatus, time::Millis};

use super::{EventKind, Pass};
use crate::{
    Input, Inputs, Link, Member, MemberState, Outcome, Render, Repetition, Rollout, RolloutId, Stage, Track, Version,
    Write,
};

/// The longest time for which a change waits for the other Applications of its scope to be rendered.
pub const RENDER_WAIT_MAX: Millis = Millis::from_secs(120);
/// The maximum number of related rollouts that wait for one step. The oldest is superseded beyond that.
pub const WAITING_MAX: usize = 20;

/// The change of each Application that has one.
type Changes = BTreeMap<NamespacedName, Inputs>;

impl Pass<'_> {
    pub(super) fn start_rollouts(&mut self) {
        let mut seeds = self.seeds();
        // An Application that no step selects is only synced manually.
        let plan = (!seeds.is_empty()).then(|| self.fleet.plan(&seeds)).flatten().unwrap_or_default();
        let mut selections = plan.selections.iter();
        seeds.retain(|_| selections.next().is_some_and(|steps| !steps.is_empty()));
        if seeds.is_empty() {
            self.edit_header(|header| header.gathering_since = None);
            return self.record_baseline();
        }
        let since = self.scope.header().gathering_since.unwrap_or(self.now);
        let is_ready = self.fleet.is_consistent() && !self.scope.tracks().any(|(_, track)| track.is_joining);
        let waits = !is_ready && self.now < since.plus(RENDER_WAIT_MAX);
        self.edit_header(|header| header.gathering_since = waits.then_some(since));
        if waits {
            return;
        }
        let changes = self.changes();
        // One commit is one rollout. Applications that follow other branches get theirs from the same pass.
        while let Some(revision) = seeds.first().and_then(|first| self.target_revision(first)) {
            let own: Vec<_> =
                seeds.iter().filter(|name| self.target_revision(name).as_ref() == Some(&revision)).cloned().collect();
            let members = self.related(own, &changes);
            seeds.retain(|name| !members.contains(name));
            self.start(members.into_iter().collect(), &changes, revision);
        }
    }

    fn target_revision(&self, application: &NamespacedName) -> Option<String> {
        Some(self.scope.track(application)?.target.as_ref()?.bundle.revision.clone())
    }

    /// Returns the Applications that need a new rollout, with those first whose target is new.
    fn seeds(&self) -> Vec<NamespacedName> {
        let mut seeds = Vec::new();
        for (name, track) in self.scope.tracks().filter(|(_, track)| !track.is_joining) {
            let Some((facts, target)) = self.facts(name).zip(track.target.as_ref()) else { continue };
            let is_eligible = facts.is_governed && !facts.is_held && matches!(facts.render, Render::Done(_));
            let last = self.scope.member(track.last, name);
            let is_new = last.is_none_or(|member| !member.deploys(target));
            if !is_eligible || facts.link == Link::Paused || track.runs(target) && !is_new {
                continue;
            }
            let promised = self.promised(name, track).or_else(|| track.running().map(|entry| &entry.version));
            let is_needed = promised.is_none_or(|promised| !promised.is_same(target));
            // A change that an earlier rollout had to leave out is tried again only when it can be deployed.
            let is_due = is_new || facts.link == Link::Connected;
            if is_needed && is_due && (track.runs(target) || self.block(name, target, None).is_none()) {
                seeds.push((!is_new, name.clone()));
            }
        }
        seeds.sort();
        seeds.into_iter().map(|(_, name)| name).collect()
    }

    /// Returns the newest version that an existing rollout has yet to deploy to an Application.
    fn promised(&self, application: &NamespacedName, track: &Track) -> Option<&Arc<Version>> {
        let rollouts = self.scope.rollouts().rev().skip_while(|(id, _)| *id > track.last);
        rollouts.take_while(|(id, _)| *id >= track.reached).find_map(|(id, rollout)| {
            let member = self.scope.member(id, application)?;
            let is_promised = match member.state {
                MemberState::Waiting => rollout.is_open(),
                MemberState::Deferred | MemberState::Skipped => rollout.is_open() || rollout.offers(member.step),
                _ => false,
            };
            member.version.as_ref().filter(|_| is_promised)
        })
    }

    fn changes(&self) -> Changes {
        let settled = || self.scope.tracks().filter_map(|(_, track)| track.settled());
        let has_new = self.scope.tracks().any(|(_, track)| track.settled().is_none());
        let known: BTreeSet<Input> = settled().filter(|_| has_new).flat_map(|it| it.version.inputs.iter()).collect();
        let change = |track: &Track| {
            let inputs = &track.target.as_ref()?.inputs;
            Some(match track.settled() {
                Some(settled) => inputs.difference(&settled.version.inputs),
                // The change of a new Application is the part of its inputs that the scope does not run yet.
                None => inputs.iter().filter(|input| !known.contains(input)).collect(),
            })
        };
        let unsettled = self.scope.tracks().filter(|(_, track)| track.is_unsettled() && !track.is_joining);
        unsettled.filter_map(|(name, track)| Some((name.clone(), change(track)?))).collect()
    }

    /// Returns the seeds together with all Applications that share an unfinished rollout or a changed input with them.
    fn related(&self, seeds: Vec<NamespacedName>, changes: &Changes) -> BTreeSet<NamespacedName> {
        let mut readers: BTreeMap<Input, Vec<&NamespacedName>> = BTreeMap::new();
        for (name, change) in changes {
            change.iter().for_each(|input| readers.entry(input).or_default().push(name));
        }
        let mut rollouts: BTreeSet<RolloutId> = self.rollouts(|rollout| !rollout.has_succeeded()).into_iter().collect();
        let (mut found, mut open) = (BTreeSet::new(), seeds);
        while let Some(name) = open.pop() {
            let Some(track) = self.scope.track(&name).filter(|_| !found.contains(&name)) else { continue };
            let inputs = changes.get(&name).into_iter().flat_map(Inputs::iter);
            open.extend(inputs.filter_map(|input| readers.remove(&input)).flatten().cloned());
            let is_open = |id: RolloutId| self.scope.rollout(id).is_some_and(|rollout| rollout.is_open());
            let is_own = |id: &RolloutId| {
                if is_open(*id) {
                    self.scope.member(*id, &name).is_some()
                } else {
                    *id == track.last && track.is_unsettled()
                }
            };
            for id in rollouts.extract_if(.., is_own) {
                let is_left = |other: &NamespacedName| {
                    self.scope.track(other).is_some_and(|it| it.last == id && it.is_unsettled())
                };
                open.extend(
                    self.scope.members(id).map(|(other, _)| other).filter(|it| is_open(id) || is_left(it)).cloned(),
                );
            }
            found.insert(name);
        }
        found
    }

    fn start(&mut self, mut names: Vec<NamespacedName>, changes: &Changes, revision: String) {
        let all: Inputs = names.iter().filter_map(|name| changes.get(name)).flat_map(Inputs::iter).collect();
        names.extend(self.unrendered(&all));
        names.sort();
        names.dedup();
        names.retain(|name| self.facts(name).is_some_and(|facts| facts.is_governed && facts.link != Link::Paused));
        let Some(plan) = self.fleet.plan(&names) else { return };
        let id = RolloutId(self.scope.header().newest.0 + 1);
        self.edit_header(|header| header.newest = id);
        let rollout = Rollout::new(Some(self.fleet.rollout_name(id)), revision, plan.steps);
        let (steps, is_plain) = (rollout.steps.len(), rollout.is_plain());
        for (name, selection) in names.iter().zip(plan.selections).filter(|(_, selection)| !selection.is_empty()) {
            let Some(member) = self.new_member(id, name, selection, (changes, &all)) else { continue };
            self.put_member(id, name, member);
            self.edit_track(name, |track| track.last = id);
        }
        self.scope.store(&Write::Rollout(id, Arc::new(rollout)));
        if let Some(recipe) = self.fleet.recipe() {
            self.scope.store(&Write::Recipe(id, Arc::new(recipe)));
        }
        self.event(id, EventKind::Started);
        self.withhold_members();
        (0..steps).for_each(|step| self.draw_canaries(id, step));
        self.limit_waiting(id, is_plain);
    }

    /// Returns the Applications that could not be rendered and that the change may affect. They verify nothing.
    fn unrendered(&self, changed: &Inputs) -> Vec<NamespacedName> {
        let is_affected = |name: &NamespacedName, track: &Track| {
            // An Application that was already broken in its last rollout is known not to be broken by this change.
            let was_unrendered = self.scope.member(track.last, name).is_some_and(|member| member.version.is_none());
            !was_unrendered || track.settled().is_none_or(|settled| settled.version.inputs.overlaps(changed))
        };
        let is_rendered =
            |name: &NamespacedName| self.facts(name).is_some_and(|it| matches!(it.render, Render::Done(_)));
        let unrendered = self.scope.tracks().filter(|(name, track)| !is_rendered(name) && !track.is_joining);
        unrendered.filter(|(name, track)| is_affected(name, track)).map(|(name, _)| name.clone()).collect()
    }

    fn new_member(
        &self,
        id: RolloutId,
        name: &NamespacedName,
        selection: Vec<usize>,
        (changes, all): (&Changes, &Inputs),
    ) -> Option<Member> {
        let (track, facts) = self.scope.track(name).zip(self.facts(name))?;
        let Some(version) = track.target.clone().filter(|_| matches!(facts.render, Render::Done(_))) else {
            let known = track.settled().into_iter().flat_map(|entry| entry.version.inputs.iter());
            return Some(Member {
                change: known.filter(|it| all.contains(*it)).collect(),
                ..Member::new(None, id, selection)
            });
        };
        let last = self.scope.member(track.last, name);
        let is_carried = self
            .scope
            .rollout(track.last)
            .is_some_and(|it| it.is_open() || it.stage == Stage::Ended(Outcome::Superseded));
        let origin = last.filter(|member| is_carried && member.deploys(&version)).map_or(id, |member| member.origin);
        let previous = self.promised(name, track).or_else(|| track.running().map(|entry| &entry.version));
        let is_unproven = track.is_rolled_back || track.running().is_some_and(|entry| !entry.is_healthy);
        let is_broken = is_unproven && (facts.report.has_sync_failed || facts.report.health == HealthStatus::Degraded);
        let quarantined = self.scope.rollouts().filter(|(_, rollout)| rollout.quarantine.is_some());
        let mut failed = quarantined.filter_map(|(id, _)| {
            self.scope.member(id, name).filter(|_| track.settled().is_none_or(|it| it.rollout <= id))
        });
        Some(Member {
            previous: previous.map(|version| version.key()),
            change: changes.get(name).cloned().unwrap_or_default(),
            is_first: is_broken
                || failed
                    .any(|member| member.failure.is_some() && self.repetition(member, &version) == Repetition::Part),
            was_unhealthy: facts.report.health != HealthStatus::Healthy,
            ..Member::new(Some(Arc::clone(&version)), origin, selection)
        })
    }

    /// Supersedes the older rollouts that a new one leaves no room for. Under plain RollingSync, that is all of them.
    fn limit_waiting(&mut self, id: RolloutId, is_plain: bool) {
        let mut waiting: BTreeMap<String, usize> = BTreeMap::new();
        for older in self.rollouts(Rollout::is_open).into_iter().rev().filter(|older| *older < id) {
            let Some(rollout) = self.rollout(older) else { continue };
            let is_related = self.shares_member(older, id);
            let count = waiting.entry(rollout.step_name().to_owned()).or_default();
            *count += usize::from(is_related);
            let is_excess = *count >= WAITING_MAX && !rollout.is_active() && !rollout.run.is_approved;
            if is_related && (is_plain || is_excess) {
                self.end(older, Outcome::Superseded);
            }
        }
    }

    pub(super) fn shares_member(&self, one: RolloutId, other: RolloutId) -> bool {
        self.scope.members(one).any(|(name, _)| self.scope.member(other, name).is_some())
    }
}

//! Explains each change that an agent has made in a cluster: by a version, by a rollback, or by a manual sync.
//!
//! Where several versions explain a change, the oldest is chosen, because it is the most likely to have passed the gates.

use std::collections::BTreeMap;

use super::Violation;
use crate::{
    blueprint::{Blueprint, Field, Slot},
    history::{Event, History, Request, Verb},
    views::RolloutView,
};

/// A change of one value by a sync. Restoring a value after drift is no move.
#[derive(Clone, Debug)]
pub(super) struct Move {
    pub(super) moment: usize,
    pub(super) slot: Slot,
    pub(super) from: Option<String>,
    pub(super) to: Option<String>,
    /// The oldest version that leads forward to the new value.
    pub(super) version: Option<usize>,
    /// Whether a rollback, a revert or a user's deletion can have restored the value.
    pub(super) is_return: bool,
    /// Whether a manual sync can have deployed the value.
    pub(super) is_manual: bool,
    /// Whether the slot has never had the value.
    pub(super) is_new: bool,
}

impl Move {
    pub(super) fn violation(&self, history: &History, problem: &str) -> Violation {
        let [from, to] = [&self.from, &self.to].map(|value| value.as_deref().unwrap_or("nothing"));
        let seconds = history.time(self.moment).as_secs_f64();
        Violation::of_tenant(
            &self.slot.tenant,
            format!("at {seconds:.1} s, {} went from {from} to {to} {problem}", self.slot),
        )
    }
}

/// The past of one slot.
#[derive(Debug)]
struct Track {
    /// The values that syncs have written, starting with `None`.
    values: Vec<Option<String>>,
    /// The position in `values` of the last version that succeeded. No automatic rollback goes further back.
    floor: usize,
    /// The oldest version that the slot can be at.
    base: usize,
    /// The oldest version that can be the cause of the slot's presence or absence.
    presence: usize,
}

/// The state of the search through the history.
#[derive(Debug)]
struct Search<'a> {
    history: &'a History,
    tracks: BTreeMap<Slot, Track>,
    /// For each tenant, the moment at which the last rollout that verified it was first seen.
    verified: BTreeMap<&'a str, usize>,
}

/// Returns the moves after the first convergence.
pub(super) fn find(history: &History) -> Vec<Move> {
    let mut search = Search { history, tracks: BTreeMap::new(), verified: BTreeMap::new() };
    let (mut moves, mut is_installed) = (Vec::new(), false);
    for (moment, event) in history.before(history.now()) {
        match event {
            Event::Wrote { slot, value, is_sync: true } if Field::OF_SHOP.contains(&slot.field) => {
                moves.extend(search.write(moment, slot, value.as_ref()).filter(|_| is_installed));
            }
            Event::Rollout(name, Some(view)) if view.has_succeeded() => search.succeed(moment, name, view),
            Event::Converged => {
                is_installed = true;
                search.converge(moment);
            }
            _ => {}
        }
    }
    moves
}

impl<'a> Search<'a> {
    fn write(&mut self, moment: usize, slot: &Slot, to: Option<&String>) -> Option<Move> {
        let (history, to) = (self.history, to.cloned());
        let (is_rolled_back, is_deleted) = self.requested_returns(moment, &slot.tenant);
        let new_track = || Track { values: vec![None], floor: 0, base: 0, presence: 0 };
        let track = self.tracks.entry(slot.clone()).or_insert_with(new_track);
        let from = track.values.last().cloned().flatten();
        if from == to || (to.is_none() && is_deleted_by_user(history, moment, slot)) {
            return None;
        }
        let first = |start: usize, matches: &dyn Fn(&Blueprint) -> bool| {
            history.blueprints(start, moment).find(|(_, blueprint)| matches(blueprint)).map(|(version, _)| version)
        };
        let is_requested = is_rolled_back || is_deleted;
        let reachable = track.values.get(if is_requested { 0 } else { track.floor }..).unwrap_or_default();
        let (mut is_return, is_new) = (reachable.contains(&to), !track.values.contains(&to));
        let (version, cause) = if to.is_some() {
            // A user's rollback can return to a version that this Application has skipped.
            let start = if is_requested || is_return { 0 } else { track.base };
            let rendered = first(start, &|it| it.rendered(slot) == to);
            track.base = rendered.unwrap_or(track.base);
            if from.is_none() {
                track.presence = first(track.presence, &|it| it.wanted(slot).is_some()).unwrap_or(track.presence);
            }
            let version =
                rendered.zip(first(0, &|it| it.spec.namespace == slot.namespace)).map(|(one, other)| one.max(other));
            (version, version)
        } else {
            let absent = first(track.base.max(track.presence), &|it| it.wanted(slot).is_none());
            // A rollback keeps data until Git no longer has it.
            is_return &= slot.field != Field::Claim || absent.is_some() || is_deleted;
            let deletes = |it: &Blueprint| it.spec.prunes || !it.has_application(&slot.tenant);
            let version = absent.and_then(|absent| first(absent, &deletes));
            if let (Some(absent), false) = (absent, is_return) {
                track.presence = absent;
                track.base =
                    first(absent, &|it| it.rendered(slot).is_none()).filter(|it| *it == absent).unwrap_or(track.base);
            }
            (version, absent)
        };
        track.values.push(to.clone());
        let is_manual = cause.is_some_and(|cause| Some(cause) <= synced_version(history, moment, &slot.tenant));
        Some(Move { moment, slot: slot.clone(), from, to, version, is_return, is_manual, is_new })
    }

    /// Returns whether a user has rolled back, and whether a user has deleted, the tenant since it was last verified.
    fn requested_returns(&self, moment: usize, tenant: &str) -> (bool, bool) {
        let since = self.verified.get(tenant).copied().unwrap_or_default();
        let any = |matches: &dyn Fn(&Request) -> bool| {
            self.history.commands_between(since, moment).any(|it| matches(&it.request))
        };
        // A manual sync after a restore can use the backup's spec.
        let is_synced = any(&|it| *it == Request::Sync(tenant.to_owned())) && self.history.was_restored(since, moment);
        (
            is_synced
                || any(&|it| {
                    matches!(it, Request::Decide(Verb::Rollback, _)) || *it == Request::RollBack(tenant.to_owned())
                }),
            any(&|it| matches!(it, Request::Delete(deleted) if deleted.as_ref().is_none_or(|name| name == tenant))),
        )
    }

    /// Raises the floor of the members of a rollout that has succeeded.
    fn succeed(&mut self, moment: usize, name: &str, view: &'a RolloutView) {
        let (history, seen) = (self.history, self.history.first_seen(name));
        let Some(first) = history.version_of(&view.commit) else { return };
        let applications = history.tenants(moment);
        for tenant in view.members.iter().filter(|tenant| !view.exceptions.contains(tenant) && view.passed_over == 0) {
            if applications.get(tenant.as_str()).is_none_or(|application| application.is_deleting) {
                continue;
            }
            for (slot, track) in self.tracks.iter_mut().filter(|(slot, _)| slot.tenant == *tenant) {
                if history.was_out_of_service(&slot.cluster, seen, moment) {
                    continue;
                }
                self.verified.entry(tenant).and_modify(|at| *at = seen.max(*at)).or_insert(seen);
                let candidates: Vec<_> = history.blueprints(first, seen).map(|(_, it)| it.wanted(slot)).collect();
                let position = track.values.iter().skip(track.floor).position(|value| candidates.contains(value));
                track.floor += position.unwrap_or_default();
                // A rollback to this version can delete a ConfigMap that was left over because `prune` is off.
                if slot.field == Field::Settings && position.is_none() && candidates.contains(&None) {
                    track.values.insert(track.floor, None);
                }
            }
        }
    }

    fn converge(&mut self, moment: usize) {
        let version = self.history.version_at(moment);
        let Some(blueprint) = self.history.blueprint(version) else { return };
        for (slot, track) in &mut self.tracks {
            if blueprint.wanted(slot).is_some_and(|wanted| track.values.last() == Some(&Some(wanted))) {
                track.base = version;
            }
        }
    }
}

/// Returns whether a user or a failure can have caused a return at `moment`, since the fleet last converged before `since`.
pub(super) fn may_roll_back(history: &History, since: usize, moment: usize) -> bool {
    let calm = history.last_converged(since).unwrap_or_default();
    let is_requested = history.commands_between(calm, moment).any(|it| {
        matches!(
            it.request,
            Request::Decide(Verb::Rollback, _) | Request::RollBack(_) | Request::Delete(_) | Request::Sync(_)
        )
    });
    let is_undone = |event: &Event| {
        matches!(event, Event::Rollout(_, Some(view))
            if !view.failed.is_empty() || matches!(view.phase.as_str(), "RollingBack" | "RolledBack"))
    };
    is_requested || history.between(calm, history.now()).any(is_undone)
}

fn is_deleted_by_user(history: &History, moment: usize, slot: &Slot) -> bool {
    let running = history.commands_between(0, moment).next_back().filter(|command| command.ended > moment);
    slot.field == Field::Side && running.is_some_and(|it| it.request == Request::DeleteResource(slot.tenant.clone()))
}

/// Returns the newest version that a manual sync of the tenant can have deployed before `moment`.
pub(super) fn synced_version(history: &History, moment: usize, tenant: &str) -> Option<usize> {
    let syncs =
        history.commands_between(0, moment).filter(|command| command.request == Request::Sync(tenant.to_owned()));
    let ends = syncs.map(|command| {
        // A sync that has outlasted its command can start at any later time, until the API shows that it has ended.
        let has_ended = |at: &usize| history.tenants(*at).get(tenant).is_none_or(|it| it.operation != "Running");
        let mut actions =
            history.before(moment).skip(command.ended.min(moment)).filter(|(_, it)| matches!(it, Event::Action(_)));
        actions.find(|(at, _)| has_ended(at)).map_or(moment, |(at, _)| at)
    });
    ends.max().map(|end| history.version_at(end))
}

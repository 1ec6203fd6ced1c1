//! The leader's loop for gated rollouts. It does the I/O for the hub's own [`Controller`], which makes every decision. A
//! deposed leader can run it concurrently with the new one.

use std::{cell::Cell, collections::BTreeMap};

use windlass_decide::{
    planner::{
        Applications,
        joins::{EarlierSet, PreparedJoin, pinned_revision},
    },
    rollouts::{Controller, JoinWork, Work, images::Image},
};
use windlass_formats::time::Millis;
use windlass_generate::{GenerateLimits, generate_again};
use windlass_hub_core::{
    Command, State,
    rollouts::{JoinRender, Recipe},
};
use windlass_model::ids::{Digest, NamespacedName, uuid_v4};

use super::{
    World,
    event::Event,
    hub::Waiter,
    planner::{NoCalendar, NoSources},
};
use crate::Trouble;

/// The longest delay between a change and the pass that reads it.
const DELAY_MAX: Millis = Millis(400);

/// The state of one leader's rollout loop.
#[derive(Debug, Default)]
pub(crate) struct RolloutLoop {
    controller: Option<Controller>,
    is_due: bool,
}

impl World {
    /// Schedules a pass on a hub that considers itself the leader. Only runs with gated rollouts or holds need one.
    pub(super) fn control_soon(&mut self, hub: u64) {
        let is_needed = self.trouble.is_some_and(Trouble::is_in_rings) || self.has_restores();
        let Some(node) = self.hubs.get_mut(&hub).filter(|node| is_needed && node.up && node.leading) else { return };
        if !std::mem::replace(&mut node.rollouts.is_due, true) {
            let delay = Millis(self.time.random.between(1, DELAY_MAX.0));
            self.time.after(delay, Event::Control(hub));
        }
    }

    /// Runs one pass of the rollout controller and does the work that it returns.
    pub(super) fn control(&mut self, hub: u64) {
        let Some(node) = self.hubs.get_mut(&hub).filter(|node| node.up && node.leading) else { return };
        node.rollouts.is_due = false;
        // A proposal can fail on the proposer and still be committed, so some passes do not wait for the last one.
        let is_busy = node.waiters.values().any(|waiter| matches!(waiter, Waiter::Rollout(_)));
        if is_busy && self.time.random.chance_per_mille(700) {
            return;
        }
        let (state, applied) = (node.state.clone(), node.applied);
        let mut controller = node.rollouts.controller.take().unwrap_or_else(|| Controller::new(&state));
        let next = Cell::new(u128::from_le_bytes(self.time.random.bytes16()));
        let new_uid = || uuid_v4(next.replace(next.get().wrapping_add(1)).to_le_bytes());
        let Work { commands, comparisons, joins, questions, roll_call } =
            controller.pass(&state, &node.planner.tracker.renders, &NoCalendar, &new_uid);
        let unread = controller.images.take_unread();
        let has_answers = !comparisons.is_empty()
            || !joins.is_empty()
            || !questions.is_empty()
            || !unread.is_empty()
            || !roll_call.is_empty();
        // No simulated change cuts a cluster off.
        roll_call.into_iter().for_each(|cluster| controller.reached(cluster, state.meta().now));
        // The simulated faults are all in changed resources.
        questions.into_iter().for_each(|question| controller.answered(question, true));
        // The controller decides nothing until it knows the comparisons, and the images of a failed change.
        if comparisons.is_empty() && unread.is_empty() {
            let verdict = self.invariants.checks.decided(&state, applied, commands.iter().flatten());
            self.record_check(verdict);
        }
        for comparison in comparisons {
            let manifests: Vec<_> = Controller::bundles(&comparison).into_iter().map(|it| self.manifests(it)).collect();
            controller.remember(comparison, Controller::compare_manifests(&comparison, &manifests));
        }
        for query in unread {
            controller.images.remember(query, Some(Image::in_manifests(&self.manifests(query.bundle))));
        }
        for work in joins {
            controller.joined(&work, self.render_joins(&state, &work));
        }
        if let Some(node) = self.hubs.get_mut(&hub) {
            node.rollouts.controller = Some(controller);
        }
        commands.into_iter().for_each(|commands| self.propose_in_order(hub, commands));
        if has_answers {
            self.control_soon(hub);
        }
    }

    fn manifests(&self, bundle: Digest) -> Vec<serde_json::Value> {
        let resources = self.resources(bundle);
        resources.iter().filter_map(|it| serde_json::from_slice(self.blobs.get(&it.digest)?).ok()).collect()
    }

    /// Proposes the first of a scope's commands. The next one follows when it has been accepted.
    pub(super) fn propose_in_order(&mut self, hub: u64, commands: Vec<Command>) {
        let mut commands = commands.into_iter();
        if let Some(first) = commands.next() {
            self.propose(hub, ("hub", first), Vec::new(), Waiter::Rollout(commands.collect()));
        }
    }

    /// Renders the Applications of new clusters from the recipe of a rollout.
    fn render_joins(&mut self, state: &State, work: &JoinWork) -> Vec<(NamespacedName, JoinRender)> {
        let names: Vec<NamespacedName> = work.applications.keys().cloned().collect();
        let Some(earlier) = EarlierSet::of(state, &work.set, &work.recipe) else {
            return names.into_iter().map(|name| (name, JoinRender::Absent)).collect();
        };
        let (clusters, limits) = (earlier.clusters(state), GenerateLimits::default());
        let run = generate_again(&work.set.name, &earlier.spec, &clusters, &NoSources, &limits, &BTreeMap::new());
        let prepared = earlier.prepare(state, &Applications::new(state), &run, &names);
        names.into_iter().zip(prepared).map(|(name, one)| (name, self.render_join(one, &work.recipe))).collect()
    }

    fn render_join(&mut self, prepared: PreparedJoin, recipe: &Recipe) -> JoinRender {
        let join = match prepared {
            PreparedJoin::Absent => return JoinRender::Absent,
            PreparedJoin::Blocked(_) => return JoinRender::Failed,
            PreparedJoin::Render(join) => *join,
        };
        let Some(source) = join.render.sources.first() else { return JoinRender::Failed };
        let Some(revision) = pinned_revision(recipe, &source.repo_url, "", &source.target_revision) else {
            return JoinRender::Absent;
        };
        let rendered = usize::from_str_radix(revision, 16).ok().and_then(|it| self.render(it, &source.path).ok());
        rendered.and_then(|(observed, files)| join.finish(observed, &files).ok()).unwrap_or(JoinRender::Failed)
    }
}

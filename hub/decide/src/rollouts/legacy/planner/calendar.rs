//! Evaluates schedules on the leader and passes the results to Rollouts as commands, because `State::apply` has no time
//! zone data.

use windlass_formats::time::Millis;
use windlass_hub_core::{
    command::{Command, ENVELOPE_OBJECTS_MAX},
    gating::Opening,
    legacy::{GatesRecord, OpenMember},
    state::{ObjectKey, RolloutRecord, State},
};
use windlass_model::{
    ids::NamespacedName,
    resource::Kind,
    windows::{CHANGES_MAX, Calendar, HORIZON},
};

use crate::projects::windows;

/// How long before a rollout member's deadline the leader checks whether sync windows have blocked it.
const LOOK_AHEAD: Millis = Millis::from_secs(60);

/// Returns the next command with schedule information that a Rollout needs, if any.
pub(super) fn next_schedule_command(state: &State, calendar: &dyn Calendar) -> Option<Command> {
    opening(state, calendar).or_else(|| closures(state, calendar))
}

/// Returns a command with the opening times of a window that a rollout step is waiting for.
fn opening(state: &State, calendar: &dyn Calendar) -> Option<Command> {
    let now = state.meta().wall;
    let (name, gates, rollout) = state.gated().find(|(_, gates, _)| gates.needs_calendar(now))?;
    let opening = Opening::of(gates.rule(rollout.step)?.window.as_ref()?, calendar, now);
    Some(Command::Opening { rollout: name.clone(), step: u32::try_from(rollout.step).ok()?, opening })
}

/// Returns a command that records until when project sync windows block members whose deadline is near.
fn closures(state: &State, calendar: &dyn Calendar) -> Option<Command> {
    if !state.objects(Kind::AppProject, None).any(|(_, project)| windows::has_any(project)) {
        return None;
    }
    let mut running = state.gated().filter(|(_, gates, _)| gates.paused_by.is_empty());
    running.find_map(|(name, gates, rollout)| {
        let members = blocked_members(state, gates, rollout, calendar);
        (!members.is_empty()).then(|| Command::Closed { rollout: name.clone(), members })
    })
}

fn blocked_members(
    state: &State,
    gates: &GatesRecord,
    rollout: &RolloutRecord,
    calendar: &dyn Calendar,
) -> Vec<(NamespacedName, Millis)> {
    let Some(rules) = gates.rule(rollout.step) else { return Vec::new() };
    let is_near =
        |open: &OpenMember| open.deadline_at(rules.deadline, state.meta()) <= state.meta().now.plus(LOOK_AHEAD);
    let near = gates.open.iter().filter(|(_, open)| is_near(open));
    let news = near.filter_map(|(application, open)| {
        let until = closed_until(state, application, open, calendar)?;
        (open.closed_until != Some(until)).then(|| (application.clone(), until))
    });
    news.take(ENVELOPE_OBJECTS_MAX).collect()
}

/// Returns the end of the latest period in which sync windows blocked a member, since it was given the new revision.
fn closed_until(
    state: &State,
    application: &NamespacedName,
    open: &OpenMember,
    calendar: &dyn Calendar,
) -> Option<Millis> {
    let meta = state.meta();
    let object = state.object(&ObjectKey::application(application))?;
    let windows = windows::of_application(state, object, &application.name);
    if windows.is_empty() {
        return None;
    }
    let released = Millis(meta.wall.0.saturating_sub(meta.now.since(open.since).0));
    let table = windows.timetable(calendar, released, meta.wall.plus(HORIZON), CHANGES_MAX);
    if !table.problem.is_empty() {
        // The agent blocks syncs until the invalid window is fixed, which may take any time.
        return Some(meta.wall.plus(HORIZON));
    }
    table.closed.iter().filter(|closed| closed.from <= meta.wall).map(|closed| closed.until).max()
}

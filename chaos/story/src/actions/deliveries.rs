//! Waits for a change that a team's project allows to reach the team's cluster.

use std::time::Instant;

use anyhow::Result;

use crate::{
    history::{Condition, Event, Request},
    promises::OBLIGATION_DEADLINE,
    world::World,
};

/// Waits until `has_arrived`, and records whether the change is overdue. `path` is that of its Application. Nothing is owed
/// during a freeze, with a wrong clock, or after a restore, which may hold the team's Applications until the episode ends.
pub(super) fn expect(world: &mut World, path: &str, subject: &str, has_arrived: impl Fn() -> bool) -> Result<()> {
    let is_restore = |event: &Event| matches!(event, Event::Action("restore" | "revert-data"));
    let is_restored = world.history.between(0, world.history.now()).any(is_restore);
    if is_restored || world.is_on(&Condition::FreezeRequested) || world.is_on(&Condition::WrongClock) {
        return Ok(());
    }
    let start = Instant::now();
    while !has_arrived() && start.elapsed() < OBLIGATION_DEADLINE {
        world.tick()?;
    }
    let request = Request::Delivery { is_overdue: !has_arrived() };
    let application = world.runtime.block_on(world.hub.get(path)).unwrap_or_default();
    let output = application.pointer("/status/conditions").map(ToString::to_string).unwrap_or_default();
    world.record(Event::Began { request, line: format!("# wait for {subject}") });
    world.record(Event::Ended { code: Some(0), output, errors: String::new() });
    Ok(())
}

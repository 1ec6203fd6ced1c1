//! `windlass freeze` and `windlass unfreeze`.

use std::time::{Duration, Instant};

use anyhow::Result;
use serde_json::Value;
use windlass_test_support::Random;

use super::Kind;
use crate::{
    blueprint::tenant_of,
    history::{Condition, Request},
    views::{items, text},
    world::World,
};

/// The longest time that a user waits for the agents to confirm a freeze.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(8);
const FILTERS: [&[&str]; 4] = [&[], &[], &["--project", "shop"], &["--selector", "ring=production", "--allow-empty"]];

pub(super) const KINDS: &[Kind] = &[Kind::obstacle("freeze", switch_freeze)];

fn switch_freeze(world: &mut World, random: &mut Random) -> Result<bool> {
    if world.is_on(&Condition::FreezeRequested) {
        return unfreeze(world).map(|()| true);
    }
    // Half of the freezes meet a change that is in progress.
    if random.chance(50) {
        (super::commits::GOOD_IMAGE.play)(world, random)?;
        world.wait(Duration::from_millis(random.below_u64(2_000)))?;
    }
    if !world.run(Request::Freeze, &[&["freeze", "--reason", "story"], *random.pick(&FILTERS)].concat())? {
        let errors = world.history.commands.last().map(|it| it.errors.clone()).unwrap_or_default();
        world.unplayed.insert("freeze", errors.lines().next().unwrap_or_default().to_owned());
        return Ok(false);
    }
    world.switch(Condition::FreezeRequested, true);
    let start = Instant::now();
    loop {
        world.run(Request::Other, &["freeze", "list", "-o", "json"])?;
        let freeze = world.last_json().get(0).cloned().unwrap_or_default();
        let unconfirmed = Vec::from_iter(items(&freeze, "/unconfirmed").iter().map(|it| text(it, "/cluster")));
        let applications = world.history.tenants(world.history.now());
        let is_confirmed = |tenant: &&str| {
            applications.get(tenant).is_some_and(|it| !it.cluster.is_empty() && !unconfirmed.contains(&&*it.cluster))
        };
        let frozen = items(&freeze, "/applications").iter().filter_map(Value::as_str).filter_map(tenant_of);
        for tenant in Vec::from_iter(frozen.filter(is_confirmed)) {
            world.switch(Condition::Frozen(tenant.to_owned()), true);
        }
        if start.elapsed() >= CONFIRMATION_WAIT || !unconfirmed.iter().any(|name| world.is_running(name)) {
            return Ok(true);
        }
        world.tick()?;
    }
}

/// Ends all freezes, including one that a restore has brought back.
pub(super) fn unfreeze(world: &mut World) -> Result<()> {
    if world.history.commands.iter().any(|it| it.request == Request::Freeze && it.has_succeeded()) {
        world.switch_off(|condition, _| matches!(condition, Condition::FreezeRequested | Condition::Frozen(_)));
        world.run(Request::Other, &["unfreeze", "--all"])?;
    }
    Ok(())
}
